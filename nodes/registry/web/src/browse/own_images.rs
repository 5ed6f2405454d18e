//! Tells images from attachments under tags such as `sha256-….sig`: a client may push anything under any tag.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use futures::future::try_join_all;
use parking_lot::Mutex;
use roadstead_content::{Content, RegistryError};
use roadstead_oci::{Digest, Name};
use roadstead_repository::ManifestKey;

use super::image_rows::AT_ONCE;
use crate::manifest::PageManifest;

/// Manifests of a list that are read.
const PARTS: usize = 16;

/// About eight megabytes, and more than the longest list of tags.
const REMEMBERED: usize = 400_000;

pub(super) struct OwnImages {
    content: Arc<Content>,
    known: Mutex<HashMap<ManifestKey, bool>>,
}

impl OwnImages {
    pub(super) fn new(content: &Arc<Content>) -> Self {
        Self {
            content: Arc::clone(content),
            known: Mutex::default(),
        }
    }

    /// Those of these tagged manifests that are or list images of their own.
    pub(super) async fn among(
        &self,
        name: &Name,
        manifests: &[Digest],
    ) -> Result<HashSet<Digest>, RegistryError> {
        let mut images = HashSet::new();
        for some in manifests.chunks(AT_ONCE) {
            let reads: Vec<_> = some.iter().map(|it| self.is_image(name, it)).collect();
            for (digest, is_image) in some.iter().zip(try_join_all(reads).await?) {
                images.extend(is_image.then(|| digest.clone()));
            }
            // Cached files are read without a wait, and requests share this thread.
            tokio::task::yield_now().await;
        }
        Ok(images)
    }

    async fn is_image(&self, name: &Name, digest: &Digest) -> Result<bool, RegistryError> {
        let key = ManifestKey::of(name, digest);
        let known = self.known.lock().get(&key).copied();
        if let Some(is_image) = known {
            return Ok(is_image);
        }
        // A mirror and a repaired store add manifests later, so their absence is not remembered.
        let Some(manifest) = self.manifest(digest).await? else {
            return Ok(false);
        };
        let (mut is_image, mut is_complete) = (manifest.is_product(), true);
        let parts = manifest.platforms().take(PARTS).map(|it| it.digest.clone());
        let parts: Vec<Digest> = parts.collect();
        for part in &parts {
            if is_image {
                break;
            }
            let part = self.manifest(part).await?;
            is_complete &= part.is_some();
            is_image = part.is_some_and(|it| it.is_product());
        }
        if is_image || is_complete {
            let mut known = self.known.lock();
            if known.len() >= REMEMBERED {
                known.clear();
            }
            known.insert(key, is_image);
        }
        Ok(is_image)
    }

    async fn manifest(&self, digest: &Digest) -> Result<Option<PageManifest>, RegistryError> {
        let bytes = self.content.manifests.reader.peek(digest).await?;
        Ok(bytes.and_then(|it| PageManifest::parse(&it)))
    }
}
