//! Divides `maxsize` among the kinds of files, and counts the space that they take.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The unit in which common file systems allocate.
const BLOCK: u64 = 4096;
/// The cache's own directories and its tag file.
const FIXED: u64 = 8 * BLOCK;
/// Space for a file's name: in a half-empty directory, and in the list of pinned blobs.
const NAME: u64 = 512;
/// One file is allowed for so many bytes of `maxsize`. A directory never shrinks, so all names are paid for in advance.
const BYTES_FOR_A_FILE: u64 = 16 * 1024;
/// Bounds the index in memory to about 80 MB.
const MOST_FILES: u64 = 250_000;

/// The space that a file of this length takes: whole blocks, and the file system's index of those blocks.
pub(crate) fn on_disk(size: u64) -> u64 {
    let blocks = size.div_ceil(BLOCK);
    let lists = if blocks > 4 { blocks.div_ceil(256) } else { 0 };
    (blocks + lists).saturating_mul(BLOCK)
}

/// The parts of `maxsize` that each kind of file may take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// For finished and unfinished blobs.
    pub(crate) bytes: u64,
    pub(crate) files: u64,
    /// For the directory of last-known links.
    pub(crate) last_known: u64,
    /// A larger blob would displace too many others.
    pub(crate) largest: u64,
}

impl Limits {
    pub(crate) fn of(max_size: u64) -> Self {
        let files = (max_size / BYTES_FOR_A_FILE).min(MOST_FILES);
        let last_known = (max_size / 50).clamp(64 << 10, 128 << 20);
        Self {
            bytes: max_size.saturating_sub(FIXED + files * NAME + last_known),
            files,
            last_known,
            largest: max_size / 10,
        }
    }
}

/// The sum of all [`Space`]s.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    bytes: AtomicU64,
    files: AtomicU64,
}

impl Usage {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::SeqCst)
    }

    pub(crate) fn files(&self) -> u64 {
        self.files.load(Ordering::SeqCst)
    }
}

/// The space of one file. It counts until the index and all readers drop it: a removed file takes space while open.
#[derive(Debug)]
pub(crate) struct Space {
    usage: Arc<Usage>,
    bytes: AtomicU64,
}

impl Space {
    pub(crate) fn new(usage: &Arc<Usage>) -> Arc<Self> {
        usage.files.fetch_add(1, Ordering::SeqCst);
        Arc::new(Self {
            usage: Arc::clone(usage),
            bytes: AtomicU64::new(0),
        })
    }

    /// How many bytes must be freed for a file of this length.
    pub(crate) fn lacking(&self, size: u64) -> u64 {
        on_disk(size).saturating_sub(self.bytes.load(Ordering::SeqCst))
    }

    pub(crate) fn grow_to(&self, size: u64) {
        let more = self.lacking(size);
        self.bytes.fetch_add(more, Ordering::SeqCst);
        self.usage.bytes.fetch_add(more, Ordering::SeqCst);
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        let bytes = *self.bytes.get_mut();
        self.usage.bytes.fetch_sub(bytes, Ordering::SeqCst);
        self.usage.files.fetch_sub(1, Ordering::SeqCst);
    }
}
