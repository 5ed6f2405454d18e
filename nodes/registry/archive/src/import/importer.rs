//! Stores the images of a batch by the push path, in the process that serves the storage.

use std::collections::HashMap;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use roadstead_commands::{ImageReply, ImageStatus, ImportBatch};
use roadstead_content::{
    Cause, Content, HistoryTurn, Immutability, Origin, PushRules, RegistryError,
};
use roadstead_http_server::body::{Body, BodyError};
use roadstead_images::{ContentId, Missing};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{ByteStream, StagedUpload, StoreError};
use roadstead_util::{OrderedOutput, REQUESTS_AT_ONCE, error_chain, run_side_by_side};
use tokio::sync::Mutex;

use super::batch::LIST_LIMIT;
use super::signatures;
use crate::error::{ArchiveError, found, refuse};
use crate::image::{Image, Part, PartKind, Root, StagedPart};
use crate::layout::stored_manifest;

/// Images that are stored at a time. Most of their requests follow each other.
const AT_ONCE: usize = 32;

/// A batch up to this size is read once, and not for each manifest.
const READ_WHOLE: usize = 32 << 20;

/// Marks the events of an import.
const USER_AGENT: &str = "roadstead-import";

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Importer {
    pub content: Arc<Content>,
    /// A server logs each manifest. The log of a command is its terminal, which already shows each image.
    pub audits: bool,
}

/// The import of one batch.
struct BatchImport<'a> {
    content: &'a Content,
    audits: bool,
    batch: &'a ImportBatch,
    /// The whole file, if it is small.
    file: Option<Bytes>,
}

/// Images take turns with the parts and tags that they share, so that each is written once.
struct Turns<'a> {
    /// With whether an image has stored the part.
    parts: HashMap<&'a Digest, Mutex<bool>>,
    tags: HashMap<&'a Tag, Mutex<()>>,
}

impl<'a> Turns<'a> {
    fn of(images: &'a [Image]) -> Self {
        let parts = images.iter().flat_map(|image| &image.parts);
        let roots = images.iter().flat_map(|image| &image.attachments);
        let tags = roots.filter_map(|root| root.tag.as_ref());
        Self {
            parts: parts.map(|it| (&it.digest, Mutex::default())).collect(),
            tags: tags.map(|tag| (tag, Mutex::default())).collect(),
        }
    }
}

/// The place of an image among those of its repository.
#[derive(Clone, Default)]
struct Place {
    tagging: HistoryTurn,
    history: HistoryTurn,
}

impl Place {
    fn next(&self) -> Self {
        Self {
            tagging: self.tagging.next(),
            history: self.history.next(),
        }
    }
}

impl Importer {
    /// Answers for each image. May be repeated, and dropped at any point.
    pub async fn store(
        &self,
        batch: &ImportBatch,
        reply: &(dyn Fn(ImageReply) + Sync),
    ) -> Result<(), ArchiveError> {
        let mut import = BatchImport {
            content: &self.content,
            audits: self.audits,
            batch,
            file: None,
        };

        let mut staged = vec![batch.staging_key.clone()];
        let stored = async {
            let images = import.read_list().await?;
            staged.extend(images.iter().flat_map(Image::staged_files).cloned());
            import.check_writable()?;
            import.store_all(&images, reply).boxed().await;
            Ok(())
        };
        let stored = Box::pin(stored).await;

        staged.sort_unstable();
        staged.dedup();
        if let Err(error) = self.content.backend.store.discard(&staged).await {
            tracing::warn!(%error, "could not remove the staged files of an import; the periodic purge of uploads removes them");
        }
        stored
    }
}

impl BatchImport<'_> {
    async fn read_list(&mut self) -> Result<Vec<Image>, ArchiveError> {
        if self.batch.list.end <= READ_WHOLE as u64 {
            let whole = self.read(&(0..self.batch.list.end), READ_WHOLE).await?;
            self.file = Some(whole.into());
        }

        let list = self.read(&self.batch.list, LIST_LIMIT).await?;
        serde_json::from_slice(&list).or_else(|_unreadable| {
            refuse("the registry cannot read the list of images; use the command of its release")
        })
    }

    /// The tags of one repository enter the history in their order, which retention relies on.
    async fn store_all(&self, images: &[Image], reply: &(dyn Fn(ImageReply) + Sync)) {
        let turns = &Turns::of(images);
        let output = OrderedOutput::new(reply);

        let mut places = HashMap::<&Name, Place>::new();
        let works = images.iter().enumerate().map(|(number, image)| {
            let section = output.section();
            let next = places.entry(&image.repository).or_default();
            let place = next.clone();
            *next = place.next();
            async move {
                let stored = self.store_image(image, turns, place).await;
                section.print(answer(number, stored));
                Ok::<_, Infallible>(())
            }
        });
        let Ok(_ended) = run_side_by_side(AT_ONCE, works).boxed().await;
    }

    /// The image's own tag comes last: a client that sees it finds the signatures, too.
    async fn store_image(
        &self,
        image: &Image,
        turns: &Turns<'_>,
        place: Place,
    ) -> Result<ImageStatus, ArchiveError> {
        let stored = Box::pin(self.store_untagged(image, turns)).await;

        // A written tag must not wait for its entry while an earlier image copies its layers.
        place.tagging.take(|| ()).await;

        let mut origin = self.origin(Cause::Import);
        origin.turn = Some(place.history.clone());
        let tagged = match stored {
            Ok(status) => Box::pin(self.tag(image, &image.root, &origin))
                .await
                .map(|()| status),
            failed => failed,
        };
        place.history.take(|| ()).await;
        tagged
    }

    /// Stores all of an image except its own tag.
    async fn store_untagged(
        &self,
        image: &Image,
        turns: &Turns<'_>,
    ) -> Result<ImageStatus, ArchiveError> {
        let status = Box::pin(self.store_parts(image, turns)).await?;
        for attachment in &image.attachments {
            if let Some(tag) = &attachment.tag {
                let _turn = turns.tags[tag].lock().await;
                Box::pin(self.tag(image, attachment, &self.origin(Cause::Import))).await?;
            }
        }
        Ok(status)
    }

    fn check_writable(&self) -> Result<(), ArchiveError> {
        if self.content.backend.is_read_only() {
            return refuse("the registry is read-only; repeat the command when it accepts pushes");
        }
        Ok(())
    }

    async fn store_parts(
        &self,
        image: &Image,
        turns: &Turns<'_>,
    ) -> Result<ImageStatus, ArchiveError> {
        self.check_writable()?;
        let status = Box::pin(check(self.content, image, self.batch.overwrite)).await?;
        if let Some((tag, list)) = image.as_referrers_list().filter(|_| self.batch.overwrite) {
            let origin = self.origin(Cause::TagReferrers);
            let rules = PushRules {
                quotas: false,
                immutability: Immutability::EnforcedByStore,
                ..PushRules::default()
            };
            Box::pin(self.push_part(image, list, Some(tag), &origin, rules)).await?;
            return Ok(status);
        }
        let sizes = image.parts.iter();
        let sizes = sizes.map(|it| (ContentId::of(&it.digest), it.size));
        let quotas = &self.content.quotas;
        let _space = Box::pin(quotas.reserve_sizes(&image.repository, sizes.collect())).await?;

        let blobs = image.blobs().map(|blob| async move {
            let mut is_stored = turns.parts[&blob.digest].lock().await;
            self.store_blob(&image.repository, blob, *is_stored).await?;
            *is_stored = true;
            Ok::<_, ArchiveError>(())
        });
        run_side_by_side(REQUESTS_AT_ONCE, blobs).boxed().await?;

        if status != ImageStatus::Unchanged {
            for manifest in image.manifests() {
                let _turn = turns.parts[&manifest.digest].lock().await;
                Box::pin(self.store_manifest(image, manifest)).await?;
            }
        }
        Ok(status)
    }

    fn origin(&self, cause: Cause) -> Origin {
        let mut origin = Origin::of(cause);
        origin.reporting.has_own_audit = !self.audits;
        origin.actor.request.user_agent = USER_AGENT.into();
        origin
    }

    async fn push_part(
        &self,
        image: &Image,
        part: &Part,
        tag: Option<&Tag>,
        origin: &Origin,
        rules: PushRules,
    ) -> Result<(), RegistryError> {
        let limit = self.content.backend.config.limits.manifest_size;
        let place = match &part.staged {
            Some(StagedPart::InBatch(place)) => place.clone(),
            Some(StagedPart::File { .. }) | None => Range::default(),
        };
        let bytes = self.read(&place, limit).await?.into();
        let (manifests, name) = (&self.content.manifests, &image.repository);
        manifests
            .push_digest((name, &part.digest, tag), bytes, origin, rules, None)
            .await
    }

    async fn store_blob(
        &self,
        name: &Name,
        part: &Part,
        is_stored: bool,
    ) -> Result<(), ArchiveError> {
        let (content, digest) = (self.content, &part.digest);
        // The command stages a file only if the storage lacks the blob.
        let is_new = !is_stored && matches!(part.staged, Some(StagedPart::File { .. }));
        if !is_new && Box::pin(content.blobs.mount(name, digest, None)).await? {
            return Ok(());
        }
        let Some(staged) = part.staged.clone() else {
            return Err(RegistryError::blob_unknown(name, digest, Missing::NoBytes).into());
        };
        content.quotas.refuse_if_full(name).await?;

        let place = &match staged {
            StagedPart::InBatch(place) => place,
            StagedPart::File {
                staging_key,
                length,
            } => {
                let staged = StagedUpload {
                    staging_key,
                    length,
                };
                return Ok(Box::pin(content.uploads.push_staged(name, digest, staged)).await?);
            }
        };
        let pieces = self.open(place).await?.map_err(|error| {
            tracing::warn!(%error, "could not read the staged file of an import");
            BodyError::Aborted
        });
        let body = Body::new(pieces, content.backend.config.limits.body_idle, false);
        Ok(Box::pin(content.uploads.push_whole(name, digest, body)).await?)
    }

    async fn store_manifest(&self, image: &Image, part: &Part) -> Result<(), ArchiveError> {
        let (content, name, digest) = (self.content, &image.repository, &part.digest);
        let gets_tag = image
            .roots()
            .any(|it| it.digest == *digest && it.tag.is_some());
        let is_quiet = gets_tag
            || content
                .backend
                .linked_manifest(name, digest)
                .await?
                .is_some();
        let origin = self.origin(Cause::Import).quiet_if(is_quiet);
        Ok(self
            .push_part(image, part, None, &origin, PushRules::default())
            .await?)
    }

    async fn tag(&self, image: &Image, root: &Root, origin: &Origin) -> Result<(), ArchiveError> {
        let content = self.content;
        let name = &image.repository;
        let digest = &root.digest;
        self.check_writable()?;

        let Some(tag) = &root.tag else { return Ok(()) };
        let current = content.backend.read_tag(name, tag).await?;
        if current.as_ref() == Some(digest) {
            return Ok(());
        }

        let manifests = &content.manifests;
        let is_immutable = content.tags.is_immutable(name, tag);
        if current.is_some() && signatures::is_list(tag) && !is_immutable {
            return Box::pin(signatures::add(content, (name, tag), digest, origin)).await;
        }
        if self.batch.overwrite || is_immutable {
            let bytes = stored_manifest(content, name, digest).await?.content.bytes;
            let tagged = (name, digest, Some(tag));
            let pushing = manifests.push_digest(tagged, bytes, origin, PushRules::default(), None);
            return Ok(pushing.await?);
        }

        // The store creates the tag only if it is absent, so a push at the same time is not undone.
        match Box::pin(manifests.tag_again(name, digest, tag, origin)).await {
            Err(RegistryError::TagTaken { current, .. }) => taken(name, tag, &current),
            tagged => Ok(tagged?),
        }
    }

    async fn open(&self, place: &Range<u64>) -> Result<ByteStream, StoreError> {
        if place.is_empty() {
            return Ok(stream::empty().boxed());
        }
        if let Some(file) = &self.file {
            let [start, end] =
                [place.start, place.end].map(|at| usize::try_from(at).unwrap_or(usize::MAX));
            let bytes = file.get(start..end).ok_or(StoreError::Damaged)?;
            return Ok(stream::iter([Ok(file.slice_ref(bytes))]).boxed());
        }

        let store = &self.content.backend.store;
        let opened = store.open_staged(&self.batch.staging_key).await?;
        if place.end > opened.size {
            return Err(StoreError::Damaged);
        }
        Ok(opened.object.read(place.clone()))
    }

    /// A manifest, or the list.
    async fn read(&self, place: &Range<u64>, limit: usize) -> Result<Vec<u8>, RegistryError> {
        if place.end.saturating_sub(place.start) > limit as u64 {
            return Err(RegistryError::ManifestTooLarge { limit });
        }
        let (mut pieces, mut whole) = (self.open(place).await?, Vec::new());
        while let Some(piece) = pieces.try_next().await? {
            whole.extend_from_slice(&piece);
        }
        Ok(whole)
    }
}

/// What an import would do with the image's tags and manifests. The command asks before it copies, and the registry
/// before it stores.
pub(super) async fn check(
    content: &Content,
    image: &Image,
    overwrite: bool,
) -> Result<ImageStatus, ArchiveError> {
    let name = &image.repository;
    if content.backend.is_mirrored(name) {
        return refuse(format!(
            "{name} mirrors another registry, and takes no pushes; choose another repository with --prefix or --to"
        ));
    }
    let mut status = ImageStatus::Unchanged;
    let roots: Vec<_> = image.roots().collect();
    for root in roots {
        let Some(tag) = &root.tag else { continue };
        match content.backend.read_tag(name, tag).await? {
            Some(current) if current == root.digest => {}
            Some(current) if content.tags.is_immutable(name, tag) => {
                return refuse(format!(
                    "tag {tag} of {name} is immutable, and has another image ({current}); delete the tag first, or import under another name with --to or --prefix"
                ));
            }
            Some(current) if signatures::is_list(tag) => {
                if !Box::pin(signatures::includes(content, name, &current, &root.digest)).await? {
                    status = ImageStatus::Imported;
                }
            }
            Some(current) if !overwrite => return taken(name, tag, &current),
            Some(current) if *root == image.root => status = ImageStatus::Replaced(current),
            _ => status = ImageStatus::Imported,
        }
    }
    for part in &image.parts {
        if status == ImageStatus::Unchanged
            && part.kind == PartKind::Manifest
            && found(stored_manifest(content, name, &part.digest).await)?.is_none()
        {
            status = ImageStatus::Imported;
        }
    }
    Ok(status)
}

fn taken<T>(name: &Name, tag: &Tag, current: &Digest) -> Result<T, ArchiveError> {
    refuse(format!(
        "tag {tag} of {name} has another image ({current}); move it with --overwrite, or import under another name with --to or --prefix"
    ))
}

fn answer(image: usize, result: Result<ImageStatus, ArchiveError>) -> ImageReply {
    use RegistryError as Error;
    let mut lacks_part = false;
    let status = result.unwrap_or_else(|error| {
        let remedy = match &error {
            ArchiveError::Registry(Error::QuotaExceeded(_)) => "; delete images, or raise the quota",
            ArchiveError::Registry(Error::ManifestTooLarge { .. }) => "; raise limits.manifestsize",
            ArchiveError::Registry(Error::Body(_)) => {
                return ImageStatus::Failed("the registry could not read the staged bytes; see its log, and repeat the import".to_owned());
            }
            ArchiveError::Registry(Error::Store(_) | Error::Metadata(_)) => "; repeat the import",
            ArchiveError::Registry(
                Error::BlobUnknown { .. }
                | Error::ManifestUnknown { .. }
                | Error::ReferencesUnknown(_)
                | Error::ReferencesDamaged(_),
            ) => {
                lacks_part = true;
                "; import a layout that has all parts, exported without --since or --partial"
            }
            _ => "",
        };
        ImageStatus::Failed(format!("{}{remedy}", error_chain(&error)))
    });
    ImageReply {
        image,
        status,
        lacks_part,
    }
}
