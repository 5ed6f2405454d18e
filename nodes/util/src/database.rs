//! Database files that hold secrets, and can grow on a full disk.

use std::fs::File;
use std::io;
use std::ops::Bound;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use redb::backends::FileBackend;
use redb::{BackendError, Builder, Database, DatabaseError, StorageBackend};

use crate::{Reserve, is_disk_full};

/// Opens or creates a database, and the [`Reserve`] beside it.
pub fn open_database(builder: &Builder, path: &Path) -> Result<Database, DatabaseError> {
    let reserve = Reserve::beside(path);
    reserve.create();
    let opened = reserve.lend(0, is_disk_full, || open_private(path))?;
    let is_new = opened.metadata()?.len() == 0;
    let file = FileBackend::new(opened.try_clone()?);
    let database = builder.create_with_backend(DatabaseFile { file, reserve });
    // Half of a new database could never be opened.
    if is_new && matches!(database, Err(DatabaseError::Storage(_))) {
        opened.set_len(0)?;
    }
    database
}

#[derive(Debug)]
struct DatabaseFile {
    file: FileBackend,
    reserve: Reserve,
}

macro_rules! forward {
    ($($name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $kind),*) -> $result { self.file.$name($($argument),*) })*
    };
}

#[deny(clippy::missing_trait_methods, reason = "the defaults take no locks")]
impl StorageBackend for DatabaseFile {
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let write = || self.file.write(offset, data).map_err(io::Error::from);
        Ok(self.reserve.lend(data.len(), is_disk_full, write)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.file.set_len(length)?;
        let _as_far_as_it_shrank = self.reserve.refill();
        Ok(())
    }

    forward! {
        len() -> Result<u64, BackendError>;
        read(offset: u64, out: &mut [u8]) -> Result<(), BackendError>;
        sync_data() -> Result<(), BackendError>;
        close() -> Result<(), BackendError>;
        try_lock_range(start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError>;
        try_lock_shared_range(start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError>;
        query_lock_range(start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError>;
        lock_range(start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError>;
        lock_shared_range(start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError>;
        unlock_range(start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError>;
    }
}

/// Opens or creates a file that only its owner can read. Its name survives a power cut.
pub fn open_private(path: &Path) -> io::Result<File> {
    let parent = path.parent().unwrap_or_else(|| Path::new("."));
    std::fs::create_dir_all(parent)?;
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)?;
    let is_named = |ancestor: &&Path| !ancestor.as_os_str().is_empty();
    for directory in parent.ancestors().filter(is_named).take(2) {
        File::open(directory)?.sync_all()?;
    }
    Ok(file)
}
