//! Stores the images of a batch by the push path, in the process that serves the storage.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_content::{Cause, Content, ContentId, Missing, Origin, RegistryError};
use roadstead_http_server::body::{Body, BodyError};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::{ByteStream, StoreError};
use roadstead_util::error_chain;
use tokio::sync::Mutex;

use super::batch::{ImageReply, ImportBatch, LIST_LIMIT};
use super::signatures;
use crate::error::{ArchiveError, found, refuse};
use crate::image::{Image, Part, PartKind};
use crate::layout::stored_manifest;
use crate::report::ImageStatus;

/// Images that are stored at a time. They are tagged in their order, which retention relies on.
const AT_ONCE: usize = 8;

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
}

impl Importer {
    /// Answers for each image. May be repeated, and dropped at any point.
    pub async fn store(
        &self,
        batch: &ImportBatch,
        reply: &(dyn Fn(ImageReply) + Sync),
    ) -> Result<(), ArchiveError> {
        let import = BatchImport {
            content: &self.content,
            audits: self.audits,
            batch,
        };
        let stored = Box::pin(import.store_all(reply)).await;
        let store = &self.content.backend.store;
        let staged = std::slice::from_ref(&batch.staging_key);
        if let Err(error) = store.discard(staged).await {
            tracing::warn!(%error, "could not remove the staged file of an import; the periodic purge of uploads removes it");
        }
        stored
    }
}

impl BatchImport<'_> {
    async fn store_all(&self, reply: &(dyn Fn(ImageReply) + Sync)) -> Result<(), ArchiveError> {
        self.check_writable()?;
        let list = self.read(&self.batch.list, LIST_LIMIT).await?;
        let Ok(images) = serde_json::from_slice::<Vec<Image>>(&list) else {
            return refuse(
                "the registry cannot read the list of images; use the command of its release",
            );
        };
        let mut number = 0;
        for images in images.chunks(AT_ONCE) {
            // A layer that images share is uploaded once.
            let mut turns = HashMap::new();
            for part in images.iter().flat_map(|it| &it.parts) {
                turns.insert(&part.digest, Mutex::new(()));
            }
            let mut storing = Vec::new();
            for image in images {
                storing.push(Box::pin(self.store_parts(image, &turns)));
            }
            for (image, stored) in images.iter().zip(join_all(storing).await) {
                let tagged = match stored {
                    Ok(status) => Box::pin(self.tag(image)).await.map(|()| status),
                    failed => failed,
                };
                reply(answer(number, tagged));
                number += 1;
            }
        }
        Ok(())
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
        turns: &HashMap<&Digest, Mutex<()>>,
    ) -> Result<ImageStatus, ArchiveError> {
        self.check_writable()?;
        let status = Box::pin(check(self.content, image, self.batch.overwrite)).await?;
        if let Some((tag, list)) = image.as_referrers_list().filter(|_| self.batch.overwrite) {
            let origin = self.origin(Cause::TagReferrers);
            Box::pin(self.push_part(image, list, Some(tag), &origin)).await?;
            return Ok(status);
        }
        let sizes = image.parts.iter();
        let sizes = sizes.map(|it| (ContentId::of(&it.digest), it.size));
        let quotas = &self.content.quotas;
        let _space = Box::pin(quotas.reserve_sizes(&image.repository, sizes.collect())).await?;
        for part in &image.parts {
            let _turn = turns[&part.digest].lock().await;
            if part.kind != PartKind::Manifest {
                Box::pin(self.store_blob(&image.repository, part)).await?;
            } else if status != ImageStatus::Unchanged {
                Box::pin(self.store_manifest(image, part)).await?;
            }
        }
        Ok(status)
    }

    fn origin(&self, cause: Cause) -> Origin {
        let mut origin = Origin::of(cause);
        origin.has_own_audit = !self.audits;
        origin.actor.request.user_agent = USER_AGENT.into();
        origin
    }

    async fn push_part(
        &self,
        image: &Image,
        part: &Part,
        tag: Option<&Tag>,
        origin: &Origin,
    ) -> Result<(), RegistryError> {
        let limit = self.content.backend.config.limits.manifest_size;
        let place = part.staged.clone().unwrap_or_default();
        let bytes = self.read(&place, limit).await?.into();
        let (manifests, name) = (&self.content.manifests, &image.repository);
        manifests
            .push_digest((name, &part.digest, tag), bytes, origin, None)
            .await
    }

    async fn store_blob(&self, name: &Name, part: &Part) -> Result<(), ArchiveError> {
        let (content, digest) = (self.content, &part.digest);
        if Box::pin(content.blobs.mount(name, digest, None)).await? {
            return Ok(());
        }
        let Some(place) = &part.staged else {
            return Err(RegistryError::blob_unknown(name, digest, Missing::NoBytes).into());
        };
        content.quotas.refuse_if_full(name).await?;
        let pieces = self.open(place).await?.map_err(|error| {
            tracing::warn!(%error, "could not read the staged file of an import");
            BodyError::Aborted
        });
        let body = Body::new(pieces, content.backend.config.limits.body_idle, false);
        Ok(Box::pin(content.uploads.push_whole(name, digest, body)).await?)
    }

    async fn store_manifest(&self, image: &Image, part: &Part) -> Result<(), ArchiveError> {
        let (content, name, digest) = (self.content, &image.repository, &part.digest);
        let linked = content.backend.linked_manifest(name, digest).await?;
        let gets_tag = image
            .roots()
            .any(|it| it.digest == *digest && it.tag.is_some());
        let origin = self
            .origin(Cause::Import)
            .quiet_if(linked.is_some() || gets_tag);
        Ok(self.push_part(image, part, None, &origin).await?)
    }

    /// The image's own tag comes last: a client that sees it finds the signatures, too.
    async fn tag(&self, image: &Image) -> Result<(), ArchiveError> {
        let (content, name) = (self.content, &image.repository);
        self.check_writable()?;
        let roots: Vec<_> = image.roots().collect();
        for root in roots {
            let (Some(tag), digest) = (&root.tag, &root.digest) else {
                continue;
            };
            let current = content.backend.read_tag(name, tag).await?;
            if current.as_ref() == Some(digest) {
                continue;
            }
            let (manifests, origin) = (&content.manifests, &self.origin(Cause::Import));
            let is_immutable = content.tags.is_immutable(name, tag);
            if current.is_some() && signatures::is_list(tag) && !is_immutable {
                Box::pin(signatures::add(content, (name, tag), digest, origin)).await?;
            } else if self.batch.overwrite || is_immutable {
                let bytes = stored_manifest(content, name, digest).await?.content.bytes;
                manifests
                    .push_digest((name, digest, Some(tag)), bytes, origin, None)
                    .await?;
            } else {
                // The store creates the tag only if it is absent, so a push at the same time is not undone.
                match Box::pin(manifests.tag_again(name, digest, tag, origin)).await {
                    Err(RegistryError::TagTaken { current, .. }) => {
                        return taken(name, tag, &current);
                    }
                    tagged => tagged?,
                }
            }
        }
        Ok(())
    }

    async fn open(&self, place: &Range<u64>) -> Result<ByteStream, StoreError> {
        if place.is_empty() {
            return Ok(stream::empty().boxed());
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
