//! Compares the images that a tag has had. Pulls ask that to choose the image for an outage, and eviction to keep it.

use roadstead_content::{Completeness, Content, RegistryError, StoredManifest, WholeImages};
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_storage_driver::{ScanContent, layout};

use crate::platform::{PlatformImage, images_of};

/// Former images of a tag that are examined, the newest first.
const HISTORY: usize = 32;

/// Entries of an index that are compared: more than an image has platforms.
const PLATFORMS: usize = 64;

/// The images that the store has of one repository.
#[derive(Clone, Copy)]
pub(crate) struct StoredImages<'a> {
    pub(crate) content: &'a Content,
    pub(crate) name: &'a Name,
}

impl StoredImages<'_> {
    /// The image that a tag gets in an outage in place of its present one: the newest of those that most clients can pull.
    ///
    /// The number of platforms does not count: clients that have pulled the present image must not go back for that.
    pub(crate) async fn fallback(
        self,
        tag: &Tag,
        present: &Digest,
    ) -> Result<Option<Digest>, RegistryError> {
        let mut best = self.completeness(present).await?;
        if best == Completeness::Whole {
            return Ok(None);
        }

        let mut fallback = None;
        for former in Box::pin(self.history(tag, present)).await? {
            let completeness = self.unblocked_completeness(&former).await?;
            if completeness > best {
                best = completeness;
                fallback = Some(former);
            }
            if best == Completeness::Whole {
                break;
            }
        }
        Ok(fallback)
    }

    /// The images of a tag's present index that no client can pull, for platforms that clients could pull of its former image.
    pub(crate) async fn lost_platforms(
        self,
        tag: &Tag,
        present: &Digest,
    ) -> Result<Vec<Digest>, RegistryError> {
        let mut before = Vec::new();
        for former in Box::pin(self.history(tag, present)).await? {
            if self.unblocked_completeness(&former).await? > Completeness::Partial {
                before = Box::pin(self.served_platforms(&former)).await?;
                break;
            }
        }
        if before.is_empty() {
            return Ok(Vec::new());
        }
        let now = Box::pin(self.served_platforms(present)).await?;

        let mut lost = self.platforms(present).await?;
        lost.retain(|image| image.has_platform_among(&before) && !image.has_platform_among(&now));
        Ok(lost.into_iter().map(|image| image.digest).collect())
    }

    pub(crate) async fn completeness(self, root: &Digest) -> Result<Completeness, RegistryError> {
        let Self { content, name } = self;
        WholeImages { content, name }.completeness(root).await
    }

    async fn platforms(self, index: &Digest) -> Result<Vec<PlatformImage>, RegistryError> {
        let stored = self.unblocked(index).await?;
        let mut images = stored.map_or_default(|stored| images_of(&stored.content));
        images.truncate(PLATFORMS);
        Ok(images)
    }

    /// The platforms of an index that some client can pull without the upstream.
    async fn served_platforms(self, index: &Digest) -> Result<Vec<PlatformImage>, RegistryError> {
        let mut served = Vec::new();
        for image in self.platforms(index).await? {
            if self.unblocked_completeness(&image.digest).await? > Completeness::Partial {
                served.push(image);
            }
        }
        Ok(served)
    }

    /// No client can pull a blocked image.
    async fn unblocked_completeness(self, image: &Digest) -> Result<Completeness, RegistryError> {
        match self.unblocked(image).await? {
            Some(_) => self.completeness(image).await,
            None => Ok(Completeness::Partial),
        }
    }

    /// `None` if the store lacks the manifest, or if it is blocked.
    async fn unblocked(self, digest: &Digest) -> Result<Option<StoredManifest>, RegistryError> {
        let reference = Reference::Digest(digest.clone());
        let stored = match Box::pin(self.content.manifests.find(self.name, &reference)).await {
            Err(RegistryError::ManifestUnknown { .. }) => return Ok(None),
            stored => stored?,
        };
        let blocklist = &self.content.backend.rules().blocked;
        let is_unblocked = blocklist.find_manifest(digest, &stored.content).is_none();
        Ok(is_unblocked.then_some(stored))
    }

    /// The former images of a tag, the newest first.
    async fn history(self, tag: &Tag, present: &Digest) -> Result<Vec<Digest>, RegistryError> {
        let algorithm = present.algorithm();
        let Ok(history) = layout::tag_indexes(self.name, tag).join(algorithm.as_str()) else {
            return Ok(Vec::new());
        };
        let links = self
            .content
            .backend
            .store
            .scan(&history, "link", ScanContent::Nothing);
        let links = links.await?.into_iter().filter_map(|entry| {
            let digest = Digest::from_parts(algorithm, &entry.name).ok()?;
            Some((entry.file?.modified, digest))
        });
        let mut former: Vec<_> = links.filter(|(_, digest)| digest != present).collect();
        former.sort_unstable();
        let newest = former.into_iter().rev().take(HISTORY);
        Ok(newest.map(|(_linked, digest)| digest).collect())
    }
}
