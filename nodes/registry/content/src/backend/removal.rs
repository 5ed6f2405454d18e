//! Removing links so that no node of the cluster serves them afterwards.

use roadstead_cache::CacheKey;
use roadstead_images::RegistryError;
use roadstead_metadata_client::GcObject;
use roadstead_storage_driver::{Expected, Optional as _, StorePath, layout};

use crate::backend::Backend;
use crate::cache_invalidation::AnnouncedRemoval;

impl Backend {
    pub(crate) fn check_deletion(&self) -> Result<(), RegistryError> {
        if self.config.storage.delete_enabled {
            return Ok(());
        }
        Err(RegistryError::Unsupported(
            "deletion is disabled: set storage.delete.enabled to true",
        ))
    }

    /// Announces the removal of links to the other nodes of a cluster. Returns `None` in a single registry.
    ///
    /// A delayed write to this link, or of a tag that points to it, would undo the removal. After the announcement no such
    /// write can take effect, whether the lease of the writing node is valid or has expired.
    pub(crate) async fn announce_removal(
        &self,
        objects: Vec<GcObject>,
    ) -> Result<Option<AnnouncedRemoval>, RegistryError> {
        if self.lease.is_single_registry() {
            return Ok(None);
        }

        let invalidation = self.collection.invalidation();
        let mut announced = invalidation.announce_removal(&self.lease, objects).await?;

        // A node whose lease has expired may miss the announcement. Ending its epoch fences its writes in the store.
        self.collection.end_epochs_without_waiting().await?;
        announced.start()?;
        Ok(Some(announced))
    }

    /// Removes the directory of a link; `None` if there is no link. The cache forgets the content even if the removal
    /// fails.
    pub(crate) async fn remove_cached(
        &self,
        key: &CacheKey,
        directory: &StorePath,
        announced: Option<&AnnouncedRemoval>,
    ) -> Result<Option<()>, RegistryError> {
        let removal = self.caches.lookups.begin_removal(key).await;
        let removed = self.remove_linked(directory, announced).await;
        removal.end().await;
        removed
    }

    /// Removes the link in a directory. Returns `None` if there is no link.
    ///
    /// While this node is paused, another node may remove the same link, and a client may push it again. That new link must
    /// stay. So the store opens the directory, has the metadata service confirm this node's lease, and then empties only the
    /// directory that it opened. The new push writes to a directory that was created later.
    pub(crate) async fn remove_linked(
        &self,
        directory: &StorePath,
        announced: Option<&AnnouncedRemoval>,
    ) -> Result<Option<()>, RegistryError> {
        let link = layout::link_in(directory);
        let Some(announced) = announced else {
            return self.remove_link_alone(&link).await;
        };
        if !self.exists(&link).await? {
            return Ok(None);
        }

        let still_holds_lease = announced.lease_check();
        let directories = std::slice::from_ref(directory);
        // A link that was pushed again stays, and the removal still counts as done.
        let _outcome = self
            .store
            .remove_fenced(directories, &still_holds_lease)
            .await?;
        Ok(Some(()))
    }

    /// Removes a link in a single registry. Returns `None` if there is no link.
    async fn remove_link_alone(&self, link: &StorePath) -> Result<Option<()>, RegistryError> {
        if !self.store.kind().is_bucket() {
            return Ok(self.store.remove(link).await.optional()?);
        }

        // A bucket may carry out a plain removal after its retry, when a client has pushed the link again.
        let versions = self.store.versions(std::slice::from_ref(link)).await?;
        let Some(seen) = versions.first().filter(|seen| seen.exists()) else {
            return Ok(None);
        };
        self.store.remove_if(link, Expected::Version(seen)).await?;
        Ok(Some(()))
    }
}

/// Ends the announcement of a removal, after which no node serves the link. That is needed even if there was no link to
/// remove, since another node may still have it in its cache.
///
/// If `removed` is an error, the store may still carry the removal out later, so the announcement stays for a while.
pub(crate) async fn end_announced_removal<T>(
    announced: Option<AnnouncedRemoval>,
    removed: Result<T, RegistryError>,
) -> Result<T, RegistryError> {
    let removed = removed?;
    if let Some(announced) = announced {
        announced.end().await?;
    }
    Ok(removed)
}
