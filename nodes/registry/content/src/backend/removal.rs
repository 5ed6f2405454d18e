//! Removing links so that no node of the cluster serves them afterwards.

use roadstead_cache::CacheKey;
use roadstead_metadata_client::GcObject;
use roadstead_storage_driver::{Optional as _, StorePath, layout};

use crate::backend::Backend;
use crate::cache_invalidation::AnnouncedRemoval;
use crate::error::RegistryError;

impl Backend {
    pub(crate) fn check_deletion(&self) -> Result<(), RegistryError> {
        if self.config.storage.delete_enabled {
            return Ok(());
        }
        Err(RegistryError::Unsupported(
            "deletion is disabled: set storage.delete.enabled to true",
        ))
    }

    /// Announces the removal of a link to the other nodes of a cluster. Afterwards no earlier write to this link, or of
    /// a tag to it, can still take effect, whether its node's lease is valid or has expired.
    pub(crate) async fn announce_removal(
        &self,
        object: GcObject,
    ) -> Result<Option<AnnouncedRemoval>, RegistryError> {
        if self.lease.is_unlimited() {
            return Ok(None);
        }
        let invalidation = self.collection.invalidation();
        let mut announced = invalidation.announce_removal(&self.lease, object).await?;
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
        let removal = self.cache.begin_removal(key).await;
        let removed = self.remove_linked(directory, announced).await;
        removal.end().await;
        removed
    }

    /// Removes the directory of a link. A slow node may come after another node removed the same link and a client
    /// pushed it again: so it empties the directory that it opened before it checked its lease in the log. A new push
    /// writes to a directory that was created later.
    pub(crate) async fn remove_linked(
        &self,
        directory: &StorePath,
        announced: Option<&AnnouncedRemoval>,
    ) -> Result<Option<()>, RegistryError> {
        let link = layout::link_in(directory);
        let Some(announced) = announced else {
            return Ok(self.store.remove(&link).await.optional()?);
        };
        if !self.exists(&link).await? {
            return Ok(None);
        }
        let still = announced.lease_check();
        let directory = std::slice::from_ref(directory);
        let _or_pushed_again = self.store.remove_fenced(directory, &still).await?;
        Ok(Some(()))
    }
}

/// Ends the announcement of a removal, also where nothing was removed: another node may still serve the link from its
/// cache. After a failure the removal may still happen, so the announcement stays for a while.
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
