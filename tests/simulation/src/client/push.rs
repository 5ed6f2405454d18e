//! A push, step by step, so that a slow one can last for several rounds.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use roadstead_seeded::chance;

use super::{Answer, Client};
use crate::image::{Blob, Image, Repository, Tag};
use crate::model::{Change, Span};
use crate::settings::one_of;
use crate::world::clock::{self, Time};

pub(super) const BYTES: &str = "application/octet-stream";

/// How a push comes by its layers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LayerSource {
    /// Like docker: asks for each, and tries to mount base layers.
    Any,
    Upload,
    Mount(Repository),
}

pub(crate) struct Push {
    source: LayerSource,
    image: Rc<Image>,
    tag: Option<Tag>,
    /// No other push of this image has begun before.
    is_first: bool,
    /// The most chunks of a blob.
    chunks: u64,
    next_part: usize,
    upload: Option<Upload>,
    /// The last chunk was the first of its upload.
    is_upload_empty: bool,
    began: Time,
    last_step: Time,
    longest_pause: Duration,
}

struct Upload {
    location: String,
    unsent: Bytes,
    chunk_size: usize,
}

impl Push {
    pub(crate) fn new(image: Rc<Image>, tag: Option<Tag>, is_first: bool, chunks: u64) -> Self {
        Self {
            source: LayerSource::Any,
            image,
            tag,
            is_first,
            chunks,
            next_part: 0,
            upload: None,
            is_upload_empty: true,
            began: clock::now(),
            last_step: clock::now(),
            longest_pause: Duration::ZERO,
        }
    }

    pub(crate) fn with_layers_from(self, source: LayerSource) -> Self {
        Self { source, ..self }
    }

    /// Returns whether the push was acknowledged.
    pub(crate) async fn finish(mut self, client: Client<'_>) -> bool {
        loop {
            if let Some(is_acknowledged) = self.step(client).await {
                return is_acknowledged;
            }
        }
    }

    /// Returns whether the registry refused the push, or did not answer. A broken connection is the fault of the network.
    pub(crate) async fn fails_at_registry(mut self, client: Client<'_>) -> bool {
        loop {
            if let Some(answer) = self.step_with_answer(client).await {
                return answer.status != 201 && !answer.is_reset;
            }
        }
    }

    /// Stops before the last manifest, unless the last part exists already. Returns the push if it has not ended.
    pub(crate) async fn send_parts(mut self, client: Client<'_>) -> Option<Self> {
        while self.next_part < self.image.parts.len() {
            if self.step(client).await.is_some() {
                return None;
            }
        }
        Some(self)
    }

    /// Sends one chunk or manifest. At the end of the push, returns whether it was acknowledged.
    pub(crate) async fn step(&mut self, client: Client<'_>) -> Option<bool> {
        let answer = self.step_with_answer(client).await?;
        Some(answer.status == 201)
    }

    async fn step_with_answer(&mut self, client: Client<'_>) -> Option<Answer> {
        let began = clock::now();
        let ended = self.send_next(client).await;
        self.longest_pause = self
            .longest_pause
            .max(clock::now().saturating_sub(self.last_step));
        self.last_step = began;

        let answer = ended?;
        match &self.tag {
            Some(tag) => answer.note("push", format_args!("{} as {tag}", self.image.id)),
            None => answer.note("push", self.image.id),
        }
        self.check_refusal(client, &answer);
        Some(answer)
    }

    /// Returns the answer that ends the push, if one does.
    async fn send_next(&mut self, client: Client<'_>) -> Option<Answer> {
        let image = Rc::clone(&self.image);
        while let Some(part) = image.parts.get(self.next_part) {
            let has_sent = part.is_manifest() || self.upload.is_some();
            let answer = match self.upload.take() {
                Some(upload) => self.send_chunk(client, part, upload).await,
                None if part.is_manifest() => self.put_manifest(client, part, None).await,
                None => self.begin_blob(client, part).await,
            };

            match answer.status {
                200 | 201 => self.next_part += 1,
                202 => {}
                _ => return Some(answer),
            }
            if has_sent {
                return None;
            }
        }

        let change = Change::Push {
            image: image.id,
            tag: self.tag.clone(),
        };
        Some(
            client
                .change(
                    change,
                    self.put_manifest(client, &image.top, self.tag.as_ref()),
                )
                .await,
        )
    }

    /// Finds or mounts the blob, or opens an upload.
    async fn begin_blob(&mut self, client: Client<'_>, blob: &Blob) -> Answer {
        let blobs = format!("/v2/{}/blobs", self.image.repository);
        if self.source == LayerSource::Any {
            let found = client
                .ask(Method::HEAD, &format!("{blobs}/{}", blob.digest))
                .await;
            if found.status != 404 {
                return found;
            }
        }

        let mounted_from = match self.source {
            LayerSource::Any => blob.is_base_layer().then(|| one_of(&Repository::LOCAL)),
            LayerSource::Upload => None,
            LayerSource::Mount(repository) => Some(repository),
        };
        let path = match mounted_from {
            Some(repository) => format!("{blobs}/uploads/?mount={}&from={repository}", blob.digest),
            None => format!("{blobs}/uploads/"),
        };
        let opened = client.ask(Method::POST, &path).await;
        if opened.status == 202 {
            let chunks = usize::try_from(chance::within(1..self.chunks + 1)).expect("a few");
            self.upload = Some(Upload {
                location: location(&opened),
                unsent: blob.content.clone(),
                chunk_size: blob.content.len().div_ceil(chunks),
            });
        }
        opened
    }

    async fn send_chunk(&mut self, client: Client<'_>, blob: &Blob, mut upload: Upload) -> Answer {
        self.is_upload_empty = upload.unsent.len() == blob.content.len();
        if upload.unsent.len() <= upload.chunk_size {
            let path = format!("{}&digest={}", upload.location, blob.digest);
            return client.send(Method::PUT, &path, BYTES, upload.unsent).await;
        }

        let chunk = upload.unsent.split_to(upload.chunk_size);
        let answer = client
            .send(Method::PATCH, &upload.location, BYTES, chunk)
            .await;
        if answer.status == 202 {
            upload.location = location(&answer);
            self.upload = Some(upload);
        }
        answer
    }

    async fn put_manifest(&self, client: Client<'_>, manifest: &Blob, tag: Option<&Tag>) -> Answer {
        let reference = tag.map_or_else(|| manifest.digest.to_string(), |tag| tag.name.clone());
        let path = format!("/v2/{}/manifests/{reference}", self.image.repository);
        client
            .send(
                Method::PUT,
                &path,
                manifest.media_type,
                manifest.content.clone(),
            )
            .await
    }

    fn check_refusal(&self, client: Client<'_>, answer: &Answer) {
        let model = client.site.model.borrow();
        let error = String::from_utf8_lossy(&answer.body);
        let span = Span {
            began: self.began,
            ended: clock::now(),
        };
        let may_lose = |part: &Blob| {
            model.may_lose(self.image.id, part, self.is_first, span, self.longest_pause)
        };

        let is_justified = match answer.status {
            400 if error.contains("TAG_INVALID") => self.tag.as_ref().is_some_and(|tag| {
                tag.is_release() && model.may_have_other_image(tag, self.image.id)
            }),
            400 => {
                let mut missing = self
                    .image
                    .parts
                    .iter()
                    .filter(|part| error.contains(part.digest.hex()));
                missing.all(may_lose) && error.contains("BLOB_UNKNOWN")
            }
            403 => model.may_exceed_quota(self.image.repository),
            // The upload has been purged, or has expired before its first byte.
            404 => {
                let lifetime = Duration::from_hours(if self.is_upload_empty { 1 } else { 24 });
                let has_expired = self.longest_pause + model.clock_error * 2 >= lifetime;

                // A clock has stepped back, or a member with a slower one leads. Nodes learn that when they renew their lease.
                let since_renewal = Span {
                    began: span.began.saturating_sub(Duration::from_secs(10)),
                    ..span
                };
                let seems_from_the_future = self.is_upload_empty
                    && model.clock_error > Duration::from_mins(1)
                    && model.faults.overlap(since_renewal);
                may_lose(&self.image.top) || has_expired || seems_from_the_future
            }
            405 => model.may_have_only_read_only_node(answer.span),
            0 | 201 | 500.. => true,
            _ => false,
        };
        if !is_justified {
            let took = span.ended.saturating_sub(span.began);
            let id = self.image.id;
            client.site.violated(
                id,
                format_args!(
                    "the push of {id} is refused after {took:?}: {}",
                    error.trim()
                ),
            );
        }
    }
}

pub(super) fn location(answer: &Answer) -> String {
    answer
        .header("location")
        .expect("an upload has a location")
        .to_owned()
}
