//! A multipart upload: aborted when it is dropped before completion, unless another request may continue it.

use std::collections::BTreeSet;
use std::sync::Arc;

use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart};
use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;

use crate::checksum;
use crate::failure::S3Failure;
use crate::plan::MOST_PARTS;
use crate::store::{Bucket, CONTENT_TYPE, with_attributes};

/// A multipart upload in progress.
#[derive(Debug)]
pub(crate) struct Multipart {
    upload: Arc<UploadHandle>,
    /// Parts at a time.
    window: usize,
    begun: i32,
    flying: JoinSet<Result<CompletedPart, S3Failure>>,
    landed: Vec<CompletedPart>,
    /// Parts of an earlier request.
    found: BTreeSet<i32>,
    /// Dropping must not abort: the upload is complete, or another request may continue it.
    stays: bool,
}

/// Identifies a multipart upload.
#[derive(Debug)]
pub(crate) struct UploadHandle {
    pub(crate) store: Arc<Bucket>,
    pub(crate) key: String,
    pub(crate) id: String,
}

impl Multipart {
    pub(crate) async fn create(
        store: &Arc<Bucket>,
        key: &str,
        window: usize,
    ) -> Result<Self, S3Failure> {
        const CREATE: &str = "CreateMultipartUpload";
        let create = store.clients.quick.create_multipart_upload();
        let create = create.bucket(&store.name).key(key);
        let create = create.content_type(CONTENT_TYPE);
        let created = with_attributes!(create, store.attributes).send().await;
        let created = created.map_err(|error| S3Failure::of(CREATE, key, &error))?;
        let id = created.upload_id;
        let id = id.ok_or_else(|| S3Failure::odd(CREATE, key, "has no upload id"))?;
        let upload = UploadHandle {
            store: Arc::clone(store),
            key: key.to_owned(),
            id,
        };
        Ok(Self::of(upload, Vec::new(), window))
    }

    /// Continues an upload with existing parts.
    pub(crate) fn of(upload: UploadHandle, landed: Vec<CompletedPart>, window: usize) -> Self {
        Self {
            upload: Arc::new(upload),
            window: window.max(1),
            begun: 0,
            flying: JoinSet::new(),
            found: landed.iter().filter_map(|part| part.part_number).collect(),
            landed,
            stays: false,
        }
    }

    /// Keeps the upload when this is dropped.
    pub(crate) fn stays(&mut self) {
        self.stays = true;
    }

    pub(crate) fn id(&self) -> &str {
        &self.upload.id
    }

    pub(crate) fn upload(&self) -> Arc<UploadHandle> {
        Arc::clone(&self.upload)
    }

    /// Whether this request uploaded all parts.
    pub(crate) fn is_ours(&self) -> bool {
        self.found.is_empty()
    }

    /// Skips the next part if it exists, and returns whether it does.
    pub(crate) fn skips(&mut self) -> bool {
        let is_there = self.found.contains(&(self.begun + 1));
        self.begun += i32::from(is_there);
        is_there
    }

    /// Begins the next part as soon as the window has room. `make` gets the part's number.
    pub(crate) async fn begin<F>(
        &mut self,
        make: impl FnOnce(Arc<UploadHandle>, i32) -> F,
    ) -> Result<(), S3Failure>
    where
        F: Future<Output = Result<CompletedPart, S3Failure>> + Send + 'static,
    {
        if i64::from(self.begun) == MOST_PARTS.cast_signed() {
            let too_many = "would have more than 10000 parts; a larger chunksize takes more";
            return Err(S3Failure::odd("UploadPart", &self.upload.key, too_many));
        }
        while self.flying.len() >= self.window {
            self.land().await?;
        }
        self.begun += 1;
        let part = make(Arc::clone(&self.upload), self.begun);
        self.flying.spawn(part);
        Ok(())
    }

    async fn land(&mut self) -> Result<(), S3Failure> {
        let lost = |error: tokio::task::JoinError| {
            S3Failure::odd("UploadPart", &self.upload.key, error.to_string())
        };
        if let Some(part) = self.flying.join_next().await {
            self.landed.push(part.map_err(lost)??);
        }
        Ok(())
    }

    /// Waits for all parts in progress.
    pub(crate) async fn landed(&mut self) -> Result<(), S3Failure> {
        while !self.flying.is_empty() {
            self.land().await?;
        }
        Ok(())
    }

    /// Completes the object, and returns its entity tag.
    pub(crate) async fn complete(&mut self, size: u64) -> Result<Option<String>, S3Failure> {
        self.landed().await?;
        let mut parts = std::mem::take(&mut self.landed);
        parts.sort_by_key(|part| part.part_number);
        let parts = CompletedMultipartUpload::builder().set_parts(Some(parts));
        let UploadHandle { store, key, id } = &*self.upload;
        let complete = store.clients.patient.complete_multipart_upload();
        let complete = complete.bucket(&store.name).key(key).upload_id(id);
        let completed = complete.multipart_upload(parts.build()).send().await;
        let etag = match completed {
            Ok(completed) => completed.e_tag,
            Err(error) => {
                let failure = S3Failure::of("CompleteMultipartUpload", key, &error);
                self.completed_before(failure, size).await?
            }
        };
        self.stays = true;
        Ok(etag)
    }

    /// An earlier attempt may have succeeded without an answer.
    async fn completed_before(
        &self,
        failure: S3Failure,
        size: u64,
    ) -> Result<Option<String>, S3Failure> {
        if failure.is_ended_upload()
            && let Ok(head) = self.upload.store.head(&self.upload.key).await
            && head.size == size
        {
            return Ok(head.etag);
        }
        Err(failure)
    }
}

impl UploadHandle {
    /// Uploads a part, and releases `room`.
    pub(crate) async fn send(
        self: Arc<Self>,
        number: i32,
        content: Bytes,
        room: OwnedSemaphorePermit,
    ) -> Result<CompletedPart, S3Failure> {
        let Self { store, key, id } = &*self;
        let part = store.clients.bulk.upload_part();
        let part = part.bucket(&store.name).key(key).upload_id(id);
        let part = part.content_md5(checksum::of(&content).await);
        let sent = part.part_number(number).body(content.into()).send().await;
        let sent = sent.map_err(|error| S3Failure::of("UploadPart", key, &error))?;
        drop(room);
        Ok(completed(number, sent.e_tag))
    }

    /// Aborts the upload. An upload that has ended is no error.
    pub(crate) async fn abort(&self) -> Result<(), S3Failure> {
        let Self { store, key, id } = self;
        let abort = store.clients.quick.abort_multipart_upload();
        let abort = abort.bucket(&store.name).key(key).upload_id(id);
        match abort
            .send()
            .await
            .map_err(|error| S3Failure::of("AbortMultipartUpload", key, &error))
        {
            Err(failure) if !failure.is_ended_upload() => Err(failure),
            _ => Ok(()),
        }
    }
}

pub(crate) fn completed(number: i32, etag: Option<String>) -> CompletedPart {
    let part = CompletedPart::builder().part_number(number);
    part.set_e_tag(etag).build()
}

impl Drop for Multipart {
    fn drop(&mut self) {
        if self.stays {
            return;
        }
        let (upload, mut flying) = (Arc::clone(&self.upload), std::mem::take(&mut self.flying));
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                // A part that arrives after the abort may stay.
                flying.shutdown().await;
                if let Err(failure) = upload.abort().await {
                    let error = failure.other();
                    tracing::warn!(%error, "could not abort a multipart upload; the periodic sweep aborts it");
                }
            });
        }
    }
}
