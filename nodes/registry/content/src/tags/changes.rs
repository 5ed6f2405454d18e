//! Changes of tags, for the caches of all nodes. Whatever writes or removes a tag reports it here before it responds.

use roadstead_cache::TagChange;
use roadstead_metadata_client::relay_tags;
use roadstead_oci::{Algorithm, Digest, Name, Tag};
use roadstead_storage_driver::FileVersion;

use super::Tags;
use crate::backend::admission::revision;
use crate::backend::removal::end_announced_removal;
use crate::error::RegistryError;

impl Tags {
    /// Call it when the store has answered, also with an error, and also if the tags seemed to need no write: an earlier
    /// attempt may have ended before this call. Afterwards no node answers with what they were before.
    pub(super) async fn report_written(&self, name: &Name, tags: &[Tag], seen: &[FileVersion]) {
        self.drop_here(name, tags, TagChange::Written);
        if let Some(observer) = self.backend.on_tagged.get() {
            observer(name, tags).await;
        }
        if !self.is_relayed(tags) {
            return;
        }
        // No node trusts a tag that the store lacks. But a store without conditions lets two pushes create it.
        let are_new = !seen.is_empty() && !seen.iter().any(FileVersion::exists);
        if !(are_new && Box::pin(self.creates_once()).await.unwrap_or(false)) {
            Box::pin(relay_tags(&*self.backend.metadata, name, tags, false)).await;
        }
    }

    /// Call it when the store has answered. In a cluster, a manifest of the repository has been announced before.
    pub async fn report_removed(&self, name: &Name, tags: &[Tag]) {
        self.drop_here(name, tags, TagChange::Removed);
        if self.is_relayed(tags) {
            Box::pin(relay_tags(&*self.backend.metadata, name, tags, true)).await;
        }
    }

    /// No manifest has this digest. An announced removal of it stands for that of any tags of the repository.
    pub fn any_manifest() -> Digest {
        Digest::of(Algorithm::Sha256, b"")
    }

    /// Runs a removal of tags while no node trusts those of the repository: a push that finds one missing waits for no
    /// node.
    pub async fn while_announced<T>(
        &self,
        name: &Name,
        removal: impl Future<Output = Result<T, RegistryError>>,
    ) -> Result<T, RegistryError> {
        if !self.backend.cache.has_leases() {
            return removal.await;
        }
        let object = revision(name, &Self::any_manifest());
        let announced = self.backend.announce_removal(object).await?;
        let removed = removal.await;
        if let Some(observer) = self.backend.on_untagged.get() {
            observer().await;
        }
        end_announced_removal(announced, removed).await
    }

    fn drop_here(&self, name: &Name, tags: &[Tag], change: TagChange) {
        for tag in tags {
            self.backend.cache.drop_tag(name, tag, change);
        }
    }

    fn is_relayed(&self, tags: &[Tag]) -> bool {
        !tags.is_empty() && self.backend.cache.has_leases() && !self.backend.lease.is_unlimited()
    }
}
