//! Turns former formats of the storage into today's. No other module knows them.
//!
//! A backup can bring old files back at any time. So each step can be repeated, can be interrupted, and can run at several nodes at
//! once: it makes the new files durable before it removes the old ones.

mod undo_lists;

use roadstead_oci::Name;
use roadstead_storage_driver::{Driver, StoreError};

use crate::notes::ImageNote;
use crate::refusal::{CollectError, CollectRefusal};
use undo_lists::UndoLists;

/// The part of the journal that a migration needs.
pub trait NoteFiles: Sync {
    /// The notes that the storage has for this repository, without any that are only in memory.
    fn stored(
        &self,
        name: &Name,
    ) -> impl Future<Output = Result<Vec<ImageNote>, CollectError>> + Send;

    /// Stores notes durably.
    fn store(&self, notes: &[ImageNote]) -> impl Future<Output = Result<(), StoreError>> + Send;
}

/// Rewrites the files of former formats. A file that cannot be read stays.
pub async fn migrate(store: &dyn Driver, journal: &impl NoteFiles) -> Result<(), StoreError> {
    undo_lists::move_to_journal(store, journal).await
}

/// The notes that [`migrate`] has yet to store, as on a full or read-only storage.
#[derive(Debug)]
pub struct ConvertedNotes {
    pub notes: Vec<ImageNote>,
    /// A file that is damaged, or has an unknown format.
    unreadable: Option<String>,
}

impl ConvertedNotes {
    /// Converts in memory. Call it before reading the journal: another node may move the notes there meanwhile.
    pub async fn read(store: &dyn Driver) -> Result<Self, StoreError> {
        let lists = UndoLists::read(store).await?;
        Ok(Self {
            notes: lists.notes,
            unreadable: lists.unreadable.first().map(ToString::to_string),
        })
    }

    /// Fails if a file could not be converted. It may be all that keeps an image, so nothing may be removed.
    pub fn check_complete(&self) -> Result<(), CollectError> {
        match &self.unreadable {
            Some(path) => Err(CollectRefusal::DamagedList.at(path)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
