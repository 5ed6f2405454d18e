//! Deleting a repository: all its tags, and then all its manifests.

use futures::future::join_all;
use roadstead_images::RegistryError;
use roadstead_oci::{Digest, Name};
use roadstead_repository::{list_tags, read_revisions, read_tags};
use roadstead_storage_driver::layout;

use super::Manifests;
use crate::changes::Origin;

/// Deletions at a time: most of their time is spent waiting for the disk.
const AT_ONCE: usize = 8;

impl Manifests {
    /// Removes each tag and each manifest as a separate request would, so that concurrent pushes are equally safe. Ends
    /// early if a new tag appears after the tags were removed, or if `is_stopping`; the call can be repeated.
    pub async fn delete_repository(
        &self,
        name: &Name,
        origin: &Origin,
        is_stopping: &(dyn Fn() -> bool + Send + Sync),
    ) -> Result<(), RegistryError> {
        self.backend.check_deletion()?;
        self.tags.check_repository(name).await?;
        let store = &*self.backend.store;
        let tags = list_tags(store, name, None, usize::MAX).await?;
        for tag in &tags {
            self.tags.check_deletable(name, tag)?;
        }
        for tags in tags.chunks(AT_ONCE) {
            let each = tags
                .iter()
                .map(|it| self.tags.delete(name, it, None, origin));
            check(join_all(each).await, is_stopping())?;
        }
        let mut manifests = read_revisions(store, name).await?;
        manifests.sort_unstable();
        for manifests in manifests.chunks(AT_ONCE) {
            let each = manifests
                .iter()
                .map(|it| self.remove_unless_pushed(name, &it.0, origin));
            check(join_all(each).await, is_stopping())?;
        }
        // Only empty directories go: with them, the repository disappears from the catalog.
        Ok(store.prune(&layout::manifests(name)).await?)
    }

    /// Removes a manifest, but fails if the repository has a tag again: that tag must stay, and may need any manifest.
    async fn remove_unless_pushed(
        &self,
        name: &Name,
        digest: &Digest,
        origin: &Origin,
    ) -> Result<(), RegistryError> {
        let tags = read_tags(&*self.backend.store, name).await?;
        if tags.iter().any(|it| it.tag().is_some()) {
            return Err(RegistryError::Busy(
                "the deletion has stopped, since a client pushed a tag to the repository",
            ));
        }
        self.remove(name, digest, origin, None).await.map(drop)
    }
}

fn check<T>(ended: Vec<Result<T, RegistryError>>, is_stopping: bool) -> Result<(), RegistryError> {
    let mut errors = ended.into_iter().filter_map(Result::err);
    // A missing tag or manifest is no error: another request may have deleted it first.
    match errors.find(|it| !matches!(it, RegistryError::ManifestUnknown { .. })) {
        Some(error) => Err(error),
        None if is_stopping => Err(RegistryError::Busy("the registry is stopping")),
        None => Ok(()),
    }
}
