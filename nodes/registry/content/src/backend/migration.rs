//! Runs the migration of the storage's former formats.

use roadstead_repository::migrate;
use roadstead_storage_driver::Optional as _;

use super::Backend;

impl Backend {
    /// Rewrites the files of former formats, if the storage takes writes. No failure stops the caller: until a later call
    /// succeeds, the journal converts these files in memory.
    pub async fn migrate(&self) {
        if self.is_read_only() {
            return;
        }

        let migrated = Box::pin(migrate(&*self.store, &*self.journal)).await;
        if let Err(error) = migrated.unless_refused() {
            tracing::warn!(%error, "could not rewrite the files of an earlier release; they stay valid, and the next garbage collection tries again");
        }
    }
}
