//! Reads that never wait for a disk: names and bytes that the kernel has in memory.
//!
//! Such a read takes a few microseconds; handing it to a blocking thread takes longer than that. Where the kernel would have
//! to wait, or does not know these calls, the result is `None`, and the caller reads on a blocking thread.

use std::fs::File;
use std::io::IoSliceMut;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use rustix::fs::{Mode, OFlags, ResolveFlags, Stat, fstat, openat2};
use rustix::io::{Errno, ReadWriteFlags, preadv2, retry_on_intr};

/// The longest file read this way. Small files are links: 71 bytes, or 135. One read takes them whole. No more than the
/// smallest page of any kernel.
const SMALL: usize = 4096;

/// Remembers whether such reads can succeed: on network file systems they never do.
#[derive(Debug)]
pub(super) struct Cached(AtomicBool);

impl Default for Cached {
    fn default() -> Self {
        Self(AtomicBool::new(true))
    }
}

impl Cached {
    /// Whether this is a local file system, as far as is known.
    pub(super) fn is_of_use(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn give_up(&self) {
        self.0.store(false, Ordering::Relaxed);
    }

    /// The content of a small file.
    pub(super) fn get(&self, root: &impl AsFd, name: &str, limit: usize) -> Option<Bytes> {
        let buffer = &mut [0; SMALL][..SMALL.min(limit + 1)];
        self.get_into(root, name, buffer)
            .map(Bytes::copy_from_slice)
    }

    /// The content of a file that is shorter than the buffer. It lies in one page, of which the kernel gives all or nothing.
    pub(super) fn get_into<'a>(
        &self,
        root: &impl AsFd,
        name: &str,
        buffer: &'a mut [u8],
    ) -> Option<&'a [u8]> {
        let file = self.open(root, name)?;
        let read = self.check_support(&file, read_at(&file, buffer, 0))?;
        (read < buffer.len()).then_some(&buffer[..read])
    }

    /// Opens the name for reading; it may be a directory.
    pub(super) fn open(&self, root: &impl AsFd, name: &str) -> Option<File> {
        self.opened(
            root,
            name,
            OFlags::RDONLY | OFlags::NOCTTY | OFlags::NONBLOCK,
        )
    }

    /// The `stat` of a name, if it exists.
    pub(super) fn stat(&self, root: &impl AsFd, name: &str) -> Option<Stat> {
        fstat(self.opened(root, name, OFlags::PATH)?).ok()
    }

    fn opened(&self, root: &impl AsFd, name: &str, flags: OFlags) -> Option<File> {
        if !self.is_of_use() {
            return None;
        }
        let flags = flags | OFlags::CLOEXEC;
        let opened = openat2(root, name, flags, Mode::empty(), ResolveFlags::CACHED);
        if matches!(opened, Err(Errno::NOSYS | Errno::INVAL | Errno::PERM)) {
            self.give_up();
        }
        opened.ok().map(File::from)
    }

    fn check_support(&self, file: &File, read: Result<usize, Errno>) -> Option<usize> {
        // Of a directory it is refused everywhere.
        if matches!(read, Err(Errno::OPNOTSUPP | Errno::NOSYS))
            && file.metadata().is_ok_and(|metadata| metadata.is_file())
        {
            self.give_up();
        }
        read.ok()
    }
}

/// These bytes of a file, if the kernel has all of them in memory.
pub fn read(file: &File, start: u64, length: usize) -> Option<Bytes> {
    let mut bytes = vec![0; length];
    let mut filled = 0;
    while let Some(free) = bytes.get_mut(filled..).filter(|free| !free.is_empty()) {
        match read_at(file, free, start + filled as u64) {
            Ok(0) | Err(_) => return None,
            Ok(read) => filled += read,
        }
    }
    Some(bytes.into())
}

fn read_at(file: &File, into: &mut [u8], at: u64) -> Result<usize, Errno> {
    let buffers = &mut [IoSliceMut::new(into)];
    retry_on_intr(|| preadv2(file, buffers, at, ReadWriteFlags::NOWAIT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_files_are_read_without_a_disk() {
        let directory = tempfile::tempdir().unwrap();
        let root = File::open(directory.path()).unwrap();
        let cached = Cached::default();
        for (size, limit, is_read) in [
            (0, 10, true),
            (71, 71, true),
            (71, 70, false),
            (SMALL - 1, SMALL, true),
            (SMALL, 2 * SMALL, false),
        ] {
            let content = vec![b'x'; size];
            std::fs::write(directory.path().join("file"), &content).unwrap();
            let expected = is_read.then(|| Bytes::from(content));
            assert_eq!(
                cached.get(&root, "file", limit),
                expected,
                "{size} of {limit}"
            );
        }
        assert_eq!(cached.get(&root, "absent", 10), None);
        assert_eq!(cached.get(&root, ".", 10), None);
        assert_eq!(cached.stat(&root, "file").unwrap().st_size, 4096);
        assert!(cached.stat(&root, "absent").is_none());
        assert!(
            cached.0.load(Ordering::Relaxed),
            "this file system can tell"
        );
    }

    #[test]
    fn cached_reads_return_all_bytes_or_none() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        std::fs::write(&path, b"0123456789").unwrap();
        let file = File::open(path).unwrap();
        assert_eq!(read(&file, 2, 5).unwrap(), "23456");
        assert_eq!(read(&file, 2, 9), None);
        assert_eq!(read(&file, 20, 1), None);
    }
}
