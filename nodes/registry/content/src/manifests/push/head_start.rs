//! The requests that a push sends to a bucket while it checks the manifest's references. Each saves a later round trip.

use futures::future::{join, join_all};
use roadstead_cache::CacheKey;
use roadstead_images::{RegistryError, SMALL};
use roadstead_oci::Child;
use roadstead_storage_driver::layout;

use super::ParsedPush;
use crate::manifests::Manifests;
use crate::manifests::children::AT_ONCE;
use crate::tags::moves::TagMoves;

impl Manifests {
    /// Reads the tags that the push replaces. Returns whether the bytes of the manifest are durable.
    pub(super) async fn head_start(
        &self,
        pushed: ParsedPush<'_>,
        moves: &mut TagMoves,
    ) -> Result<bool, RegistryError> {
        let (has_content, old_tags) = join(
            self.store_or_find_content(pushed),
            self.tags.read_old(moves, pushed.name, pushed.tags),
        )
        .await;

        let has_content = has_content?;
        old_tags?;
        Ok(has_content)
    }

    /// Returns whether the bucket has the manifest's bytes afterwards.
    async fn store_or_find_content(&self, pushed: ParsedPush<'_>) -> Result<bool, RegistryError> {
        if self.is_likely_accepted(pushed).await {
            self.store_content(pushed).await?;
            return Ok(true);
        }

        // A push without tags rarely brings a stored manifest, and a large one would be in memory twice.
        if pushed.tags.is_empty() || pushed.bytes.len() > SMALL {
            return Ok(false);
        }

        let path = layout::blob_data(pushed.digest);
        let store = &self.backend.store;
        let stored = store.get_settled(&path, pushed.bytes.len()).await;
        Ok(stored.is_ok_and(|stored| stored == *pushed.bytes))
    }

    /// Whether no quota applies, and the cache lists each reference. Other manifests are written only after their checks,
    /// so that a refused push leaves nothing in the bucket. If the cache is wrong, the bytes get no link, and the garbage
    /// collection removes them.
    async fn is_likely_accepted(&self, pushed: ParsedPush<'_>) -> bool {
        // In an outage the checks fail at once, unless the request has begun to write.
        if self.backend.store.health().is_degraded() {
            return false;
        }

        let children = pushed.manifest.children();
        if self.quotas.applies_to(pushed.name) || children.len() > AT_ONCE {
            return false;
        }

        let lookups = children.iter().map(|child| async move {
            let digest = &child.descriptor().digest;
            let key = match child {
                Child::Blob(_) | Child::Foreign(_) => CacheKey::blob(pushed.name, digest),
                Child::Manifest(_) => CacheKey::manifest(pushed.name, digest),
            };
            self.backend.caches.lookups.describe(&key).await
        });
        join_all(lookups).await.iter().all(Option::is_some)
    }
}
