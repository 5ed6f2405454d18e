//! The size and the platforms of images, which lists show. They never change, so they are remembered: a list costs its
//! manifests once, and the cache for pulls is left alone.

use std::num::NonZeroUsize;
use std::sync::Arc;

use lru::LruCache;
use parking_lot::Mutex;
use roadstead_content::RegistryError;
use roadstead_garbage::ManifestKey;
use roadstead_oci::{Digest, Name};

use super::Browser;
use crate::{ArtifactKind, PageManifest};

/// Images of an index that are read for its size. Docker's official images have about ten.
const IMAGES: usize = 16;

/// About two megabytes.
const REMEMBERED: NonZeroUsize = NonZeroUsize::new(10_000).expect("more than none");

/// An image as a row of a list.
#[derive(Debug, Default)]
pub(super) struct ImageSummary {
    /// `None` if the manifest is missing or cannot be read.
    pub(super) kind: Option<ArtifactKind>,
    /// Bytes of the image, or of the largest image of an index.
    pub(super) size: Option<u64>,
    pub(super) platforms: Vec<String>,
    /// Its own and those of its platforms: a pull of any counts for the image.
    pub(super) manifests: Vec<ManifestKey>,
}

/// By repository as well, since a manifest is only readable in a repository that contains it.
#[derive(Debug)]
pub(super) struct ImageSummaries(Mutex<LruCache<(Name, Digest), Arc<ImageSummary>>>);

impl Default for ImageSummaries {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(REMEMBERED)))
    }
}

impl ImageSummaries {
    pub(super) fn known(&self, name: &Name, digest: &Digest) -> Option<Arc<ImageSummary>> {
        self.0.lock().get(&(name.clone(), digest.clone())).cloned()
    }
}

impl Browser {
    pub(super) async fn summary(
        &self,
        name: &Name,
        digest: &Digest,
    ) -> Result<Arc<ImageSummary>, RegistryError> {
        if let Some(known) = self.summaries.known(name, digest) {
            return Ok(known);
        }
        let Some(manifest) = self.page_manifest(name, digest).await? else {
            // It may come later: a mirror and a repaired store add manifests to existing tags.
            return Ok(Arc::default());
        };
        let summary = Arc::new(self.summarize(name, digest, manifest).await?);
        let key = (name.clone(), digest.clone());
        self.summaries.0.lock().put(key, Arc::clone(&summary));
        Ok(summary)
    }

    async fn summarize(
        &self,
        name: &Name,
        digest: &Digest,
        manifest: PageManifest,
    ) -> Result<ImageSummary, RegistryError> {
        let manifests = manifest
            .images
            .iter()
            .take(IMAGES)
            .map(|it| &it.digest)
            .chain([digest]);
        let manifests = manifests.map(|it| ManifestKey::of(name, it)).collect();
        let (size, platforms) = match manifest.kind {
            ArtifactKind::Index => {
                let images = manifest.images.iter();
                let images = images.filter(|image| image.platform.is_some());
                let mut largest = None;
                for image in images.clone().take(IMAGES) {
                    largest = largest.max(self.image_size(name, &image.digest).await?);
                }
                let platforms = images.filter_map(|image| image.platform.clone());
                (largest, platforms.take(IMAGES).collect())
            }
            ArtifactKind::Image => {
                let config = self.image_config(name, &manifest).await?;
                let platform = config.map(|config| config.platform);
                let platform = platform.filter(|platform| !platform.is_empty());
                (Some(manifest.size()), platform.into_iter().collect())
            }
            ArtifactKind::HelmChart | ArtifactKind::Other(_) => (Some(manifest.size()), Vec::new()),
        };
        Ok(ImageSummary {
            kind: Some(manifest.kind),
            size,
            platforms,
            manifests,
        })
    }

    /// `None` for an absent image, and for an index in an index.
    pub(super) async fn image_size(
        &self,
        name: &Name,
        digest: &Digest,
    ) -> Result<Option<u64>, RegistryError> {
        let manifest = self.page_manifest(name, digest).await?;
        let image = manifest.filter(|manifest| manifest.kind != ArtifactKind::Index);
        Ok(image.map(|image| image.size()))
    }
}
