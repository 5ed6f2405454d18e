//! Log and snapshot of the machine, in one file that survives a power cut at any point (redb: copy on write,
//! checksums).

use std::path::{Path, PathBuf};

use redb::backends::InMemoryBackend;
use redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition};
use roadstead_machine::{FormatError, LogEntry, Machine, decode_entry, encode_entry};
use roadstead_util::{is_disk_full, open_database};

const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
/// Key: the index of the first entry after the snapshot.
const SNAPSHOT: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("snapshot");

/// Bytes of log entries between two snapshots: at least this many, which replay in some milliseconds at start, and at
/// least the size of the last snapshot, so that snapshots cost no more than the log itself.
const SNAPSHOT_EVERY: u64 = 256 << 10;

/// Page cache of redb. The tables are small: it holds the pages that a commit touches.
const CACHE_BYTES: usize = 1 << 20;

/// Location of the log.
#[derive(Debug, Clone)]
pub enum LogLocation {
    File(PathBuf),
    /// In memory until the disk has room for this file, which has no entries. The caller keeps other processes out.
    NewFile(PathBuf),
    /// For storage that also lives in memory.
    Memory,
    /// In memory, beginning with the content of this file, which is only read.
    CopyOf(PathBuf),
    /// As `CopyOf`, but a change fails unless it reaches the file: a revocation must not seem to be saved.
    Unwritable(PathBuf),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum JournalError {
    #[error(transparent)]
    Database(Box<redb::Error>),
    #[error("another process has it open")]
    InUse,
    #[error("I/O error: {0}")]
    Full(std::io::Error),
    #[error("snapshot: {0}")]
    Snapshot(#[source] FormatError),
    #[error("log entry: {0}")]
    Entry(#[source] FormatError),
}

impl<E: Into<redb::Error>> From<E> for JournalError {
    fn from(error: E) -> Self {
        match error.into() {
            redb::Error::DatabaseAlreadyOpen => Self::InUse,
            redb::Error::Io(error) if is_disk_full(&error) => Self::Full(error),
            other => Self::Database(Box::new(other)),
        }
    }
}

/// An open log. After an error it must be reopened: whether the last batch was written is unknown.
#[derive(Debug)]
pub(crate) struct Journal {
    database: Database,
    awaited_file: Option<PathBuf>,
    next: u64,
    /// Bytes of the entries since the last snapshot, and of the snapshot.
    since_snapshot: u64,
    snapshot: u64,
}

impl Journal {
    /// Opens or creates the log, and replays it.
    pub(crate) fn open(home: &LogLocation) -> Result<(Self, Machine), JournalError> {
        let mut builder = Database::builder();
        builder.set_cache_size(CACHE_BYTES);
        let database = match home {
            LogLocation::Memory => builder.create_with_backend(InMemoryBackend::new())?,
            // The file holds the secret that signs upload sessions.
            LogLocation::File(path) => open_database(&builder, path)?,
            LogLocation::NewFile(path) => {
                let (mut journal, machine) = Self::open(&LogLocation::Memory)?;
                journal.awaited_file = Some(path.clone());
                return Ok((journal, machine));
            }
            LogLocation::CopyOf(path) | LogLocation::Unwritable(path) => {
                builder.create_with_backend(copy_of(path)?)?
            }
        };
        // Both tables are created together, once: a commit would cost each start a sync.
        if database.begin_read()?.list_tables()?.next().is_none() {
            let begin = database.begin_write()?;
            begin.open_table(LOG)?;
            begin.open_table(SNAPSHOT)?;
            begin.commit()?;
        }
        let mut journal = Self {
            database,
            awaited_file: None,
            next: 0,
            since_snapshot: 0,
            snapshot: 0,
        };
        let machine = journal.replay()?;
        Ok((journal, machine))
    }

    /// Moves a [`LogLocation::NewFile`] to the disk, if that has room now. Returns its location there.
    pub(crate) fn move_to_disk(
        &mut self,
        machine: &Machine,
    ) -> Result<Option<LogLocation>, JournalError> {
        let Some(home) = self.awaited_file.clone().map(LogLocation::File) else {
            return Ok(None);
        };
        match Self::open(&home).and_then(|(mut it, _)| it.save_snapshot(machine).map(|()| it)) {
            Err(JournalError::Full(_)) => return Ok(None),
            moved => *self = moved?,
        }
        Ok(Some(home))
    }

    fn replay(&mut self) -> Result<Machine, JournalError> {
        let read = self.database.begin_read()?;
        let mut machine = Machine::default();
        if let Some((index, bytes)) = read.open_table(SNAPSHOT)?.last()? {
            machine = Machine::decode(bytes.value()).map_err(JournalError::Snapshot)?;
            self.next = index.value();
            self.snapshot = bytes.value().len() as u64;
        }
        for item in read.open_table(LOG)?.range(self.next..)? {
            let (index, bytes) = item?;
            machine.apply(decode_entry(bytes.value()).map_err(JournalError::Entry)?);
            self.next = index.value() + 1;
            self.since_snapshot += bytes.value().len() as u64;
        }
        Ok(machine)
    }

    /// Appends entries; they are durable when it returns.
    pub(crate) fn append(&mut self, entries: &[LogEntry]) -> Result<(), JournalError> {
        let write = self.database.begin_write()?;
        let (mut next, mut appended) = (self.next, 0);
        {
            let mut log = write.open_table(LOG)?;
            for entry in entries {
                let bytes = encode_entry(entry).map_err(JournalError::Entry)?;
                log.insert(next, bytes.as_slice())?;
                next += 1;
                appended += bytes.len() as u64;
            }
        }
        write.commit()?;
        self.since_snapshot += appended;
        self.next = next;
        Ok(())
    }

    /// Replaces a long log with a snapshot.
    pub(crate) fn compact(&mut self, machine: &Machine) -> Result<(), JournalError> {
        if self.since_snapshot < SNAPSHOT_EVERY.max(self.snapshot) {
            return Ok(());
        }
        self.save_snapshot(machine)
    }

    fn save_snapshot(&mut self, machine: &Machine) -> Result<(), JournalError> {
        let bytes = machine.encode().map_err(JournalError::Snapshot)?;
        let write = self.database.begin_write()?;
        {
            let mut snapshot = write.open_table(SNAPSHOT)?;
            snapshot.retain(|_, _| false)?;
            snapshot.insert(self.next, bytes.as_slice())?;
            write.open_table(LOG)?.retain(|_, _| false)?;
        }
        write.commit()?;
        self.since_snapshot = 0;
        self.snapshot = bytes.len() as u64;
        Ok(())
    }
}

fn copy_of(path: &Path) -> std::io::Result<InMemoryBackend> {
    let (content, copy) = (std::fs::read(path)?, InMemoryBackend::new());
    redb::StorageBackend::set_len(&copy, content.len() as u64)?;
    redb::StorageBackend::write(&copy, 0, &content)?;
    Ok(copy)
}
