//! The image that a tag had before. Update checkers move a tag without pulling layers: if the upstream registry fails
//! then, only the former image can be served.

use std::time::Duration;

use roadstead_content::{RegistryError, StoredManifest};
use roadstead_oci::{Child, Digest, Manifest, Name, Reference, Tag};
use roadstead_storage_driver::{ScanContent, layout};

use super::MirroredRepository;
use super::expiring_map::ExpiringMap;
use super::manifests::PulledManifest;

/// Former images of a tag that are examined, the newest first.
const HISTORY: usize = 32;

/// Manifests of one image that are examined: more than an index has platforms.
const MANIFESTS: usize = 64;

/// Time for which a result spares the store.
const KNOWN_FOR: Duration = Duration::from_secs(5);

/// The image that stands in for a tag's present one, by repository, tag and that present image.
pub(super) type FormerImages = ExpiringMap<(Name, Tag, Digest), Option<Digest>>;

impl MirroredRepository {
    /// The tag's last image that the store has whole, unless it has the present one whole.
    pub(super) async fn former_image(&self, tag: &Tag, present: &Digest) -> Option<StoredManifest> {
        let known = &self.mirror.former_images;
        let key = (self.name.clone(), tag.clone(), present.clone());
        let mut former = known.get(&key);
        if former.is_none() {
            // A store that fails proves nothing about the present image.
            let found = Box::pin(self.find_former(tag, present)).await.ok()?;
            if let Some(digest) = &found {
                tracing::info!(name = %self.name, %tag, %digest, "the tag's new image is not cached whole: its former image is served if the mirrored registry fails");
            }
            known.insert(key, found.clone(), KNOWN_FOR);
            former = Some(found);
        }
        let stored = self.cached_manifest(&Reference::Digest(former??)).await?;
        // The stored tag does not lead to it, so it must not be recorded as the tag's last-known image.
        let passed_on = PulledManifest {
            is_stored: false,
            ..PulledManifest::cached(&stored)
        };
        self.pulled_content(passed_on).ok()
    }

    async fn find_former(
        &self,
        tag: &Tag,
        present: &Digest,
    ) -> Result<Option<Digest>, RegistryError> {
        let algorithm = present.algorithm();
        let Ok(history) = layout::tag_indexes(&self.name, tag).join(algorithm.as_str()) else {
            return Ok(None);
        };
        let links = self.store().scan(&history, "link", ScanContent::Nothing);
        let links = links.await?.into_iter().filter_map(|entry| {
            let digest = Digest::from_parts(algorithm, &entry.name).ok()?;
            Some((entry.file?.modified, digest))
        });
        let mut former: Vec<_> = links.filter(|(_, digest)| digest != present).collect();
        if former.is_empty() || self.is_whole(present).await? {
            return Ok(None);
        }
        former.sort_unstable();
        for (_, digest) in former.into_iter().rev().take(HISTORY) {
            if self.is_whole(&digest).await? {
                return Ok(Some(digest));
            }
        }
        Ok(None)
    }

    /// Whether the store has all blobs of the image, or of one platform of the index.
    async fn is_whole(&self, root: &Digest) -> Result<bool, RegistryError> {
        let mut pending = vec![root.clone()];
        for _ in 0..MANIFESTS {
            let Some(digest) = pending.pop() else { break };
            let reference = Reference::Digest(digest);
            let stored = match self.content().manifests.find(&self.name, &reference).await {
                Err(RegistryError::ManifestUnknown { .. }) => continue,
                stored => stored?,
            };
            let manifest = Manifest::parse(&stored.content, None)?;
            let (mut blobs, before) = (Vec::new(), pending.len());
            for child in manifest.children() {
                match child {
                    Child::Blob(blob) => blobs.push(blob.digest.clone()),
                    Child::Manifest(platform) => pending.push(platform.digest.clone()),
                    Child::Foreign(_) => {}
                }
            }
            if pending.len() == before && self.has_blobs(&blobs).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn has_blobs(&self, digests: &[Digest]) -> Result<bool, RegistryError> {
        for digest in digests {
            match self.content().blobs.find(&self.name, digest).await {
                Ok(_) => {}
                Err(RegistryError::BlobUnknown { .. }) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}
