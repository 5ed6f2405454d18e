//! Blocks of blobs in memory. They use at most half of the buffer budget that transfers leave free.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use roadstead_oci::{Digest, Hasher};
use roadstead_util::BufferBudget;
use tokio::time::{Instant, sleep};

use crate::blob::SharedBlob;
use crate::observer::{Observer, SharingEvent};

/// The time for which a block stays after its last use: the clients of a roll-out do not start in the same second.
pub(crate) const KEPT_FOR: Duration = Duration::from_secs(10);

/// The interval at which blocks give way to transfers while no block is added.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_millis(200);

/// Memory for the entries of a block, and a share of its blob's.
const OVERHEAD: usize = 512;

/// A blob's id, and an offset in it.
type Place = (u64, u64);

/// The blobs that are being read, and their blocks.
#[derive(derive_more::Debug)]
#[debug("BlockMemory")]
pub(crate) struct BlockMemory {
    state: Mutex<MemoryState>,
    budget: &'static BufferBudget,
    pub(crate) observer: Observer,
}

#[derive(Default)]
struct MemoryState {
    /// The version that the store reported last.
    blobs: HashMap<Digest, Weak<SharedBlob>>,
    /// Blocks of a blob do not overlap.
    blocks: BTreeMap<Place, Block>,
    by_last_use: BTreeMap<u64, Place>,
    uses: u64,
    bytes: usize,
    is_swept: bool,
}

struct Block {
    bytes: Bytes,
    blob: Arc<SharedBlob>,
    /// The reader that requested it from the store.
    origin: u64,
    last_use: u64,
    used_at: Instant,
}

impl BlockMemory {
    pub(crate) fn new(budget: &'static BufferBudget, observer: Observer) -> Self {
        Self {
            state: Mutex::default(),
            budget,
            observer,
        }
    }

    pub(crate) fn blob(&self, digest: &Digest) -> Option<Arc<SharedBlob>> {
        self.state.lock().blobs.get(digest)?.upgrade()
    }

    /// Returns the known blob if it has the same version. Otherwise registers this one in its place.
    pub(crate) fn register(self: &Arc<Self>, blob: SharedBlob) -> Arc<SharedBlob> {
        let mut state = self.state.lock();
        let known = state.blobs.get(&blob.digest).and_then(Weak::upgrade);
        if let Some(known) = known.filter(|known| known.is_seen_in(&blob.opened)) {
            return known;
        }
        let blob = Arc::new(blob);
        let digest = blob.digest.clone();
        state.blobs.insert(digest, Arc::downgrade(&blob));
        self.keep_sweeping(&mut state);
        blob
    }

    /// Forgets all blobs, so that later readers fetch them again. Present readers continue.
    pub(crate) fn forget_blobs(&self) {
        self.state.lock().blobs.clear();
    }

    /// Whether the blob is in memory completely, and matches its digest. A blob that does not is forgotten.
    pub(crate) async fn has_sound(&self, blob: &SharedBlob) -> Option<bool> {
        if !blob.is_complete() {
            return None;
        }
        let hash = || async {
            let (blocks, digest) = (self.blocks_of(blob).ok_or(())?, blob.digest.clone());
            let hashing = tokio::task::spawn_blocking(move || {
                let mut hasher = Hasher::new(digest.algorithm());
                for block in &blocks {
                    hasher.update(block);
                }
                hasher.finish() == digest
            });
            hashing.await.map_err(drop)
        };
        let is_sound = *blob.is_sound.get_or_try_init(hash).await.ok()?;
        if !is_sound {
            let mut state = self.state.lock();
            let known = state.blobs.get(&blob.digest);
            if known.is_some_and(|known| std::ptr::eq(known.as_ptr(), blob)) {
                state.blobs.remove(&blob.digest);
            }
        }
        Some(is_sound)
    }

    fn blocks_of(&self, blob: &SharedBlob) -> Option<Vec<Bytes>> {
        let state = self.state.lock();
        let all = state.blocks.range((blob.id, 0)..=(blob.id, u64::MAX));
        blob.is_complete()
            .then(|| all.map(|(_, block)| block.bytes.clone()).collect())
    }

    /// The rest of the block at this offset, and the reader that requested it.
    pub(crate) fn read(&self, blob: &SharedBlob, at: u64) -> Option<(Bytes, u64)> {
        let state = &mut *self.state.lock();
        let (place, _end) = state.covering(blob.id, at)?;
        let block = state.blocks.get_mut(&place)?;
        state.uses += 1;
        state.by_last_use.remove(&block.last_use);
        state.by_last_use.insert(state.uses, place);
        (block.last_use, block.used_at) = (state.uses, Instant::now());
        Some((block.bytes.slice(distance(place.1, at)..), block.origin))
    }

    /// Keeps the bytes of a piece that no block has yet.
    pub(crate) fn keep(
        self: &Arc<Self>,
        blob: &Arc<SharedBlob>,
        start: u64,
        piece: &[u8],
        origin: u64,
    ) {
        if self.limit() < piece.len() + OVERHEAD {
            return;
        }
        // A slice would keep the whole buffer of the connection alive.
        let whole = Bytes::copy_from_slice(piece);
        let (mut at, end) = (start, start + piece.len() as u64);
        let mut state = self.state.lock();
        while at < end {
            if let Some((_, covered)) = state.covering(blob.id, at) {
                at = covered;
                continue;
            }
            let next = state.blocks.range((blob.id, at)..(blob.id, end)).next();
            let gap = at..next.map_or(end, |(place, _)| place.1);
            let bytes = if gap == (start..end) {
                whole.clone()
            } else {
                Bytes::copy_from_slice(&piece[distance(start, at)..distance(start, gap.end)])
            };
            state.insert(blob, at, bytes, origin);
            at = gap.end;
        }
        self.trim(&mut state);
        self.keep_sweeping(&mut state);
    }

    /// Blocks take no reservation, so no transfer is refused because of them.
    fn limit(&self) -> usize {
        self.budget.free() / 2
    }

    fn trim(&self, state: &mut MemoryState) {
        let (limit, now) = (self.limit(), Instant::now());
        while let Some((_, &place)) = state.by_last_use.first_key_value() {
            let is_recent = |block: &Block| now - block.used_at < KEPT_FOR;
            if state.bytes <= limit && state.blocks.get(&place).is_some_and(is_recent) {
                break;
            }
            state.by_last_use.pop_first();
            if let Some(Block { bytes, blob, .. }) = state.blocks.remove(&place) {
                state.bytes -= bytes.len() + OVERHEAD;
                blob.kept.fetch_sub(bytes.len() as u64, Ordering::Relaxed);
            }
        }
        self.observer.notify(SharingEvent::Memory(state.bytes));
    }

    /// An idle process has no timer.
    fn keep_sweeping(self: &Arc<Self>, state: &mut MemoryState) {
        if std::mem::replace(&mut state.is_swept, true) {
            return;
        }
        let memory = Arc::downgrade(self);
        tokio::spawn(async move {
            while memory.upgrade().is_some_and(|memory| memory.sweep()) {
                sleep(SWEEP_INTERVAL).await;
            }
        });
    }

    /// Returns whether anything is left.
    fn sweep(&self) -> bool {
        let mut state = self.state.lock();
        self.trim(&mut state);
        state.blobs.retain(|_, blob| blob.strong_count() > 0);
        state.is_swept = !state.blobs.is_empty() || !state.blocks.is_empty();
        state.is_swept
    }
}

impl MemoryState {
    /// The place and the end of the block that has this offset.
    fn covering(&self, blob: u64, at: u64) -> Option<(Place, u64)> {
        let (place, block) = self.blocks.range((blob, 0)..=(blob, at)).next_back()?;
        let end = place.1 + block.bytes.len() as u64;
        (at < end).then_some((*place, end))
    }

    fn insert(&mut self, blob: &Arc<SharedBlob>, at: u64, bytes: Bytes, origin: u64) {
        self.uses += 1;
        self.bytes += bytes.len() + OVERHEAD;
        blob.kept.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.by_last_use.insert(self.uses, (blob.id, at));
        let block = Block {
            bytes,
            blob: Arc::clone(blob),
            origin,
            last_use: self.uses,
            used_at: Instant::now(),
        };
        self.blocks.insert((blob.id, at), block);
    }
}

/// The bytes from one offset to a later one.
pub(crate) fn distance(from: u64, to: u64) -> usize {
    usize::try_from(to - from).unwrap_or(usize::MAX)
}
