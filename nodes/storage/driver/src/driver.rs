//! The traits that every store implements.
//!
//! [`Driver`] is the whole: [`FileStore`] reads and writes files, [`FencedWrites`] keeps late writers out, [`UploadStore`] takes
//! uploads, and [`BulkReads`] reads many things at once. A method with a default keeps its contract by calling others, at a higher
//! cost; a driver overrides it where its store knows a cheaper way.

mod bulk;
mod fenced;
mod files;
mod uploads;

pub use bulk::{
    BulkReads, ScanContent, ScannedEntry, ScannedFile, TreeFile, TreePage, TreePosition,
};
pub use fenced::{
    Existing, Expected, FencedPut, FencedWrites, FencingToken, FileVersion, IsHeld, RemovalOutcome,
    StillAllowed,
};
pub use files::{
    ByteStream, DirectoryEntry, FileContent, FileStore, OpenFile, Put, Stat, StoreKind, UrlMethod,
};
pub use uploads::{PublishAttempt, PublishOutcome, StagedUpload, UploadStore, UploadWriter};

/// A store of files in directories, complete.
///
/// **Atomic**: a reader sees a file whole, as one writer wrote it, or not at all. **Durable**: the effect of a write survives a
/// power cut once the method returned. **Visible**: every later call of every process sees it. A dropped future may have done
/// its work or not, never half of it.
pub trait Driver: FileStore + FencedWrites + UploadStore + BulkReads {}

impl<T: FileStore + FencedWrites + UploadStore + BulkReads> Driver for T {}
