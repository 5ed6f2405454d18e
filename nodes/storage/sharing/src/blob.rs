//! One version of a blob, as its readers share it.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_oci::Digest;
use roadstead_storage_driver::{ByteStream, Driver, OpenFile, layout};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::reader::Download;

/// The time for which a reader joins others without asking for the blob's version. Processes learn of each other's
/// repairs at the same interval.
pub(crate) const VERSION_LASTS: Duration = Duration::from_secs(2);

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// A number that no other blob or reader has.
pub(crate) fn unique_id() -> u64 {
    NEXT_ID.fetch_add(1, Ordering::Relaxed)
}

/// One version of a blob. It stays in memory while it has readers or blocks.
#[derive(Debug)]
pub(crate) struct SharedBlob {
    pub(crate) id: u64,
    pub(crate) digest: Digest,
    /// Never read itself, only duplicated.
    pub(crate) opened: OpenFile,
    store: Arc<dyn Driver>,
    /// When the store last reported this version.
    seen: Mutex<Instant>,
    /// Each reader holds a clone.
    pub(crate) readers: Arc<()>,
    pub(crate) downloads: Mutex<Vec<Weak<Download>>>,
    /// Bytes in blocks.
    pub(crate) kept: AtomicU64,
    /// Whether the blocks matched the digest, once they were complete.
    pub(crate) is_sound: OnceCell<bool>,
}

impl SharedBlob {
    pub(crate) fn new(store: Arc<dyn Driver>, digest: Digest, opened: OpenFile) -> Self {
        Self {
            id: unique_id(),
            digest,
            opened,
            store,
            seen: Mutex::new(Instant::now()),
            readers: Arc::default(),
            downloads: Mutex::default(),
            kept: AtomicU64::new(0),
            is_sound: OnceCell::new(),
        }
    }

    /// Whether `other` is the same version of the blob. If so, records that the store has just confirmed it.
    pub(crate) fn is_seen_in(&self, other: &OpenFile) -> bool {
        let own = &self.opened;
        let is_same = (own.size, own.modified, own.object.version())
            == (other.size, other.modified, other.object.version());
        if is_same {
            *self.seen.lock() = Instant::now();
        }
        is_same
    }

    pub(crate) fn reader_count(&self) -> usize {
        Arc::strong_count(&self.readers) - 1
    }

    /// Whether the blob has a reader and a recently confirmed version, so that another reader needs no request.
    pub(crate) fn is_being_read(&self) -> bool {
        self.reader_count() > 0 && self.seen.lock().elapsed() < VERSION_LASTS
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.kept.load(Ordering::Relaxed) == self.opened.size
    }

    /// Reads from the store.
    pub(crate) fn download(&self, range: Range<u64>) -> ByteStream {
        if let Some(content) = self.opened.object.duplicate() {
            return content.read(range);
        }
        let (store, path) = (Arc::clone(&self.store), layout::blob_data(&self.digest));
        let open = async move { store.open(&path).await.map(|it| it.object.read(range)) };
        stream::once(open).try_flatten().boxed()
    }
}
