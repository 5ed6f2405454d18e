//! Bytes and inodes that are set aside on a disk, so that records and logs can be written when it is full.
//!
//! ```text
//! reserve/bytes      allocated beyond its length, so that backups do not copy them
//! reserve/0, 1, …    an inode each
//! reserve/whole      nothing is lent
//! ```
//! A write borrows little at a time, and the rest is taken back at once: another program may take all that is free.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use parking_lot::ReentrantMutex;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

/// Enough for the log and the replies of a large collection. A small disk gives a 32nd of its bytes, and a 16th of its inodes.
const BYTES: u64 = 32 << 20;
const INODES: u64 = 64;
const BLOCK: u64 = 4096;

/// Keeps other threads from taking back what a write has just borrowed. After another process did, it borrows again.
static LENDING: ReentrantMutex<()> = ReentrantMutex::new(());

/// Whether a write failed for lack of bytes or inodes.
pub fn is_disk_full(error: &io::Error) -> bool {
    [ErrorKind::StorageFull, ErrorKind::QuotaExceeded].contains(&error.kind())
}

/// The reserve in a directory, which processes may share. All calls block.
#[derive(Debug, Clone)]
pub struct Reserve(PathBuf);

impl Reserve {
    pub fn beside(file: &Path) -> Self {
        Self(file.with_file_name("reserve"))
    }

    /// Creates the reserve, or as much of it as fits on the disk.
    pub fn create(&self) {
        let _at_the_next_refill = fs::create_dir_all(&self.0).and_then(|()| self.fill());
    }

    /// Takes back what was lent. Fails only if the disk is too full for that.
    pub fn refill(&self) -> io::Result<()> {
        if self.0.join("whole").is_file() {
            return Ok(());
        }
        self.fill().err().filter(is_disk_full).map_or(Ok(()), Err)
    }

    /// As [`refill`](Self::refill), but fails only if less than half of the bytes or of the inodes is left.
    pub fn refill_half(&self) -> io::Result<()> {
        self.refill().or_else(|full| {
            let ((bytes, inodes), (_, held)) = (self.size()?, self.open_bytes()?);
            let left = fs::read_dir(&self.0)?.count() as u64;
            let is_enough = held > bytes / 2 && left > inodes / 2;
            is_enough.then_some(()).ok_or(full)
        })
    }

    /// Whether so many bytes can be written without the reserve. True if the disk does not say.
    pub fn has_room_for(&self, bytes: u64) -> bool {
        let free = statvfs(&self.0).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        self.refill().is_ok() && free.unwrap_or(u64::MAX) >= bytes
    }

    /// Runs a write of about so many bytes, and repeats it with borrowed space while the disk is full.
    pub fn lend<T, E>(
        &self,
        bytes: usize,
        is_full: fn(&E) -> bool,
        mut write: impl FnMut() -> Result<T, E>,
    ) -> Result<T, E> {
        let mut result = write();
        if !result.as_ref().is_err_and(is_full) {
            return result;
        }
        let _lending = LENDING.lock();
        for _attempt in 0..INODES {
            if !result.as_ref().is_err_and(is_full) || self.release(bytes as u64).is_err() {
                break;
            }
            result = write();
        }
        let _at_the_next_refill = self.fill();
        result
    }

    /// Frees an inode, the bytes, and a block for a directory. Fails rather than give one write most of the rest.
    fn release(&self, bytes: u64) -> io::Result<()> {
        let (file, held) = self.open_bytes()?;
        if bytes > held / 2 {
            return Err(ErrorKind::StorageFull.into());
        }
        let _lent_before = fs::remove_file(self.0.join("whole"));
        let _has_inode = (0..INODES).any(|it| fs::remove_file(self.0.join(it.to_string())).is_ok());
        // Only a file that shrinks loses blocks.
        file.set_len(held)?;
        file.set_len(held.saturating_sub(bytes.next_multiple_of(BLOCK) + 3 * BLOCK))
    }

    /// The bytes and the inodes of the whole reserve.
    fn size(&self) -> io::Result<(u64, u64)> {
        let disk = statvfs(&self.0)?;
        let bytes = BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 32);
        Ok((bytes, INODES.min(disk.f_files / 16)))
    }

    fn fill(&self) -> io::Result<()> {
        let (_lending, (size, inodes)) = (LENDING.lock(), self.size()?);
        let create = |name: &str| match File::create_new(self.0.join(name)) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            _ => Ok(()),
        };
        let bytes = self.fill_bytes(size);
        let inodes = (0..inodes).try_for_each(|it| create(&it.to_string()));
        let filled = bytes.and(inodes).and_then(|()| create("whole"));
        filled.inspect_err(|_| drop(fs::remove_file(self.0.join("whole"))))
    }

    /// In ever smaller steps, since some file systems allocate all or nothing.
    fn fill_bytes(&self, size: u64) -> io::Result<()> {
        let ((mut file, mut held), mut step) = (self.open_bytes()?, size);
        while held < size {
            step = step.min(size - held);
            match fallocate(&file, FallocateFlags::KEEP_SIZE, 0, held + step) {
                Ok(()) => held += step,
                Err(Errno::NOSPC | Errno::DQUOT) if step > BLOCK => step /= 2,
                Err(Errno::OPNOTSUPP) => {
                    let missing = size.saturating_sub(file.metadata()?.len());
                    io::copy(&mut io::repeat(1).take(missing), &mut file)?;
                    return file.sync_data();
                }
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(())
    }

    /// Returns the allocated bytes as well.
    fn open_bytes(&self) -> io::Result<(File, u64)> {
        let path = self.0.join("bytes");
        let file = File::options().append(true).create(true).open(path)?;
        let held = file.metadata()?.blocks() * 512;
        Ok((file, held))
    }
}
