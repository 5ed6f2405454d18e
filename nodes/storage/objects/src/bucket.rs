//! A bucket or container, and this process's state for it.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use lru::LruCache;
use parking_lot::Mutex;
use roadstead_util::KeyedLocks;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

use crate::signing::SigningRight;
use crate::{ObjectInfo, ObjectKeys};

/// Concurrent requests of one call.
pub const AT_ONCE: usize = 16;
/// Finished staged objects in memory, so that publishing one needs no HEAD: a few hundred bytes each.
const REMEMBERED: NonZeroUsize = NonZeroUsize::new(4096).expect("is not zero");
/// The most memory for parts that wait only for the store, of all uploads together; or one part, if that is larger. These are
/// the parts that are read from the store and joined, and the additional parts in flight of fast uploads.
const SHARED_MEMORY: u64 = 128 << 20;
const UNIT: u64 = 1 << 20;

/// The properties of a store that the driver adapts to.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent properties")]
pub struct ServiceProfile {
    /// The name under which configurations know the driver.
    pub name: &'static str,
    /// The role that a login needs to sign URLs.
    pub signing_role: &'static str,
    /// Bytes of an upload's part, except the last.
    pub part_size: usize,
    /// The most parts of one object.
    pub most_parts: u32,
    /// The store takes a part only after the one before it.
    pub needs_parts_in_order: bool,
    /// The most sources of one [`join`](crate::ObjectService::join).
    pub most_sources: usize,
    /// Conditions on writes and deletions always work. Stores that speak S3 may refuse, ignore or misjudge them.
    pub has_strict_conditions: bool,
    /// Deleting an object that does not exist is an error.
    pub reports_missing_deletes: bool,
    /// Objects with equal versions have equal bytes, and writing the same bytes again keeps the version.
    pub versions_are_checksums: bool,
    /// The largest source of [`copy_if_absent`](crate::ObjectService::copy_if_absent), or 0 if the service lacks it.
    pub largest_conditional_copy: u64,
}

/// The state that the driver shares with its service.
#[derive(derive_more::Debug)]
#[debug("Bucket({keys:?})")]
pub struct Bucket {
    pub profile: ServiceProfile,
    pub keys: ObjectKeys,
    pub signing: SigningRight,
    /// Objects that are being published or completed.
    pub locks: KeyedLocks,
    /// Staged objects that this process finished, by key.
    pub(crate) finished: Mutex<LruCache<String, ObjectInfo>>,
    /// Whether the store honours the condition of a copy. The first publication tests it.
    pub(crate) has_conditional_copies: OnceCell<bool>,
    /// Links without a fence are refused: collections may run beside their writes.
    pub(crate) requires_fences: AtomicBool,
    /// Each range of a long list holds a permit for each millisecond that a page takes.
    pub(crate) listing_millis: Semaphore,
    /// The parts that each upload may have in flight. It depends on the link to the store, so a new chunk need not find it again.
    pub(crate) part_window: Arc<AtomicUsize>,
    memory: Arc<Semaphore>,
    memory_units: u32,
}

impl Bucket {
    pub fn new(profile: ServiceProfile, keys: ObjectKeys) -> Self {
        let memory_units = units(SHARED_MEMORY.max(profile.part_size as u64));
        Self {
            profile,
            keys,
            signing: SigningRight::new(profile.signing_role),
            locks: KeyedLocks::default(),
            finished: Mutex::new(LruCache::new(REMEMBERED)),
            has_conditional_copies: OnceCell::new(),
            requires_fences: AtomicBool::new(false),
            listing_millis: Semaphore::new(crate::list::LISTING_MILLIS.into()),
            part_window: Arc::default(),
            memory: Arc::new(Semaphore::new(memory_units as usize)),
            memory_units,
        }
    }

    /// Waits for its turn at the memory for a part of that size. The store's pace frees it, never a client's.
    pub async fn reserve_memory(&self, bytes: u64) -> OwnedSemaphorePermit {
        let units = units(bytes).min(self.memory_units);
        let permit = Arc::clone(&self.memory).acquire_many_owned(units).await;
        permit.expect("the semaphore is never closed")
    }

    /// Forgets the versions of staged objects.
    pub(crate) fn forget(&self, keys: &[String]) {
        let mut finished = self.finished.lock();
        for key in keys {
            finished.pop(key);
        }
    }
}

fn units(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX >> 4)
}

/// Runs requests, [`AT_ONCE`] at a time, until one fails. The results have the order of the requests.
pub async fn all_ordered<T, E>(
    requests: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    stream::iter(requests).buffered(AT_ONCE).try_collect().await
}

/// As [`all_ordered`], but a slow request does not hold up the others.
pub async fn all_unordered<T, E>(
    requests: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    let results = stream::iter(requests).buffer_unordered(AT_ONCE);
    results.try_collect().await
}
