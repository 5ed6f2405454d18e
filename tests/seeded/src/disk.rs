//! A disk in memory that survives a crash of its process, except for data that was not synced.

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use redb::{BackendError, StorageBackend};

use crate::chance;

/// Syncs that a lying disk still carries out, so that the file can be opened.
const HONEST: u64 = 20;

/// The contents of a disk.
#[derive(Debug, Default)]
struct DiskState {
    synced: Vec<u8>,
    /// The content that the process reads.
    seen: Vec<u8>,
    /// Writes and length changes since the last sync.
    pending: Vec<Change>,
    /// Counts crashes: handles from before a crash fail.
    life: u64,
    syncs: u64,
    /// Reports syncs that it does not carry out.
    lies: bool,
}

#[derive(Debug, Clone)]
enum Change {
    Write(usize, Vec<u8>),
    Length(usize),
}

impl Change {
    fn make(&self, to: &mut Vec<u8>) {
        match self {
            Self::Write(at, bytes) => {
                let end = at + bytes.len();
                if to.len() < end {
                    to.resize(end, 0);
                }
                to[*at..end].copy_from_slice(bytes);
            }
            Self::Length(length) => to.resize(*length, 0),
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct Disk(Arc<Mutex<DiskState>>);

impl Disk {
    pub fn new(lies: bool) -> Self {
        let disk = Self::default();
        disk.state().lies = lies;
        disk
    }

    /// Loses a random part of the data that was not synced.
    pub fn crash(&self) {
        let mut state = self.state();
        let state = &mut *state;
        state.life += 1;
        for change in std::mem::take(&mut state.pending) {
            if !state.lies && chance::one_in(2) {
                change.make(&mut state.synced);
            }
        }
        state.seen.clone_from(&state.synced);
    }

    /// Opens the disk for one process.
    pub fn open(&self) -> Handle {
        let life = self.state().life;
        Handle {
            disk: self.clone(),
            life,
        }
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock()
    }
}

/// The disk, as opened by one process.
#[derive(Debug)]
pub struct Handle {
    disk: Disk,
    life: u64,
}

impl Handle {
    fn state(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.disk.state();
        if state.life == self.life {
            Ok(state)
        } else {
            Err(io::Error::other("this process has crashed"))
        }
    }

    fn change(&self, change: Change) -> io::Result<()> {
        let mut state = self.state()?;
        change.make(&mut state.seen);
        state.pending.push(change);
        Ok(())
    }
}

fn index(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

impl StorageBackend for Handle {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.state()?.seen.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let state = self.state()?;
        let at = index(offset)?;
        let found = state.seen.get(at..at + out.len());
        out.copy_from_slice(found.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.change(Change::Length(index(len)?))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut state = self.state()?;
        let state = &mut *state;
        state.syncs += 1;
        // A lying disk skips most syncs after the first ones.
        if state.lies && state.syncs > HONEST && !chance::one_in(8) {
            return Ok(());
        }
        for change in std::mem::take(&mut state.pending) {
            change.make(&mut state.synced);
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.change(Change::Write(index(offset)?, data.to_vec()))?)
    }
}
