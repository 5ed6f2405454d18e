//! The image that a tag had before. Update checkers move a tag without pulling layers: if the upstream registry fails
//! then, only the former image can be served.

use std::time::Duration;

use roadstead_content::StoredManifest;
use roadstead_oci::{Digest, Name, Reference, Tag};

use super::MirroredRepository;
use super::expiring_map::ExpiringMap;
use super::manifests::PulledManifest;
use crate::stored_images::StoredImages;

/// Time for which a result spares the store.
const KNOWN_FOR: Duration = Duration::from_secs(5);

/// The image that stands in for a tag's present one, by repository, tag and that present image.
pub(super) type FormerImages = ExpiringMap<(Name, Tag, Digest), Option<Digest>>;

impl MirroredRepository {
    /// The manifest of the tag's [fallback](StoredImages::fallback).
    pub(super) async fn former_image(&self, tag: &Tag, present: &Digest) -> Option<StoredManifest> {
        let known = &self.mirror.former_images;
        let key = (self.name.clone(), tag.clone(), present.clone());
        let mut former = known.get(&key);
        if former.is_none() {
            // A store that fails proves nothing about the present image.
            let found = Box::pin(self.stored_images().fallback(tag, present))
                .await
                .ok()?;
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

    pub(super) fn stored_images(&self) -> StoredImages<'_> {
        StoredImages {
            content: self.content(),
            name: &self.name,
        }
    }
}
