//! `roadstead backup`: copies a storage that may be in use, and brings the copy back into an empty one.
//!
//! The target is a plain storage. It also has a *snapshot* of each backup that it keeps: its links, its records, and the digests of its
//! blobs. `DESIGN.md` explains why no step loses a backup.

mod back_up;
mod blobs;
mod error;
mod files;
mod restore;
mod snapshot;
mod storage;
mod target;
mod verification;

pub use back_up::{Backup, BackupReport};
pub use blobs::CopiedBlobs;
pub use error::BackupError;
pub use restore::{Restore, RestoreReport};
pub use snapshot::{BackupSummary, KeptBackup, list_backups};
pub use storage::Storage;
pub use target::check_target;

/// What a backup or a restore is doing.
#[derive(Debug, Clone, Copy)]
pub enum Step {
    Listing,
    Copying { done: CopiedBlobs, all: CopiedBlobs },
    Verifying,
    Writing,
    Removing,
}
