//! Removes the directories of repositories that have no content left, and with them their names in the catalog.
//!
//! Only empty directories go, so this needs no fence: a push at the same time makes them again.

use roadstead_repository::CollectError;
use roadstead_repository::walk::{LAYERS, below, directory_exists};
use roadstead_storage_driver::{Driver, StorePath, layout};

/// The directories of one repository. Others belong to the repositories below it.
const OWN: [&str; 3] = [LAYERS, "_manifests", "_uploads"];

/// A failure leaves only empty directories, which the next collection finds again.
pub(crate) async fn remove_emptied(store: &dyn Driver, repositories: &[StorePath]) {
    // A bucket has no empty directories.
    if !store.kind().is_directory() {
        return;
    }

    for repository in repositories {
        if let Err(error) = remove(store, repository).await {
            tracing::debug!(%error, %repository, "garbage collection: could not remove an empty repository");
        }
    }
}

async fn remove(store: &dyn Driver, repository: &StorePath) -> Result<(), CollectError> {
    for name in OWN {
        let directory = below(repository, name)?;
        store.prune(&directory).await?;

        // A request has rescued a link since the mark, or has written one.
        if directory_exists(store, &directory).await? {
            return Ok(());
        }
    }

    // Prune only directories without any entry: an empty subdirectory may be the mount point of a missing disk.
    let mut directory = repository.clone();
    while directory != layout::repositories() && store.list(&directory, None, 1).await?.is_empty() {
        store.prune(&directory).await?;
        directory = directory.parent().unwrap_or_else(layout::repositories);
    }
    Ok(())
}
