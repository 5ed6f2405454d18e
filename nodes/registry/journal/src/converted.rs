//! Shows readers the notes that the migration has not stored, as on a full or read-only storage, or after a backup was restored.

use std::sync::Arc;

use futures::FutureExt as _;
use roadstead_oci::Name;
use roadstead_repository::{CollectError, ConvertedNotes, ImageNote, NoteFiles};
use roadstead_storage_driver::StoreError;

use crate::Journal;
use crate::files::{JournalFiles, directory};

impl Journal {
    /// Only the first call costs a request, unless a file could not be converted: an operator may repair that at any time.
    pub async fn converted(&self) -> Result<Arc<ConvertedNotes>, StoreError> {
        let cell = Arc::clone(&self.converted.lock());
        let read = || async { ConvertedNotes::read(&*self.store).await.map(Arc::new) };
        let converted = Arc::clone(cell.get_or_try_init(read).boxed().await?);

        if converted.check_complete().is_err() {
            *self.converted.lock() = Arc::default();
        }
        Ok(converted)
    }

    /// Looks for files that a backup has brought back. Call it before removing or restoring images. Fails if one cannot be read.
    pub async fn migrate_in_memory(&self) -> Result<(), CollectError> {
        *self.converted.lock() = Arc::default();
        self.converted().await?.check_complete()
    }
}

impl NoteFiles for Journal {
    async fn stored(&self, name: &Name) -> Result<Vec<ImageNote>, CollectError> {
        let files = JournalFiles::list(&*self.store, directory(name)?).await?;
        files.read_notes(&*self.store).await
    }

    async fn store(&self, notes: &[ImageNote]) -> Result<(), StoreError> {
        Self::save_notes(&*self.store, notes).await
    }
}

#[cfg(test)]
mod tests;
