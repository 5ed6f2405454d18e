//! The bucket or container, and what this process knows of it.

use std::fmt;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use roadstead_objects::{ObjectKeys, ObjectLocks};
use roadstead_storage_driver::{StagedUpload, StoreError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::failure::Failure;
use crate::service::{ObjectFacts, ObjectListing, ObjectService, Source};

/// Concurrent requests of one call.
pub(crate) const AT_ONCE: usize = 16;
/// Finished places in memory, so that publishing one needs no HEAD: 100 bytes each.
const REMEMBERED: NonZeroUsize = NonZeroUsize::new(4096).expect("is not zero");
/// The most memory for parts in flight, of all uploads together.
const IN_FLIGHT: usize = 256 << 20;
const UNIT: usize = 1 << 20;

/// A bucket or a container.
pub(crate) struct Store {
    pub(crate) service: Box<dyn ObjectService>,
    pub(crate) keys: ObjectKeys,
    /// Targets of publications.
    pub(crate) locks: ObjectLocks,
    places: Mutex<LruCache<String, ObjectFacts>>,
    in_flight: Arc<Semaphore>,
    /// Links without a fence are refused: collections may run beside their writes.
    relies_on_fences: AtomicBool,
}

impl Store {
    pub(crate) fn new(service: Box<dyn ObjectService>, keys: ObjectKeys) -> Self {
        Self {
            service,
            keys,
            locks: ObjectLocks::default(),
            places: Mutex::new(LruCache::new(REMEMBERED)),
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT / UNIT)),
            relies_on_fences: AtomicBool::new(false),
        }
    }

    pub(crate) fn relies_on_fences(&self) -> bool {
        self.relies_on_fences.load(Ordering::SeqCst)
    }

    /// From now on, links need a fence.
    pub(crate) fn rely_on_fences(&self) {
        self.relies_on_fences.store(true, Ordering::SeqCst);
    }

    /// Waits for room in memory for a part of that size.
    pub(crate) async fn room(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Failure> {
        let units = bytes.min(IN_FLIGHT).div_ceil(UNIT);
        Arc::clone(&self.in_flight)
            .acquire_many_owned(u32::try_from(units).unwrap_or(u32::MAX))
            .await
            .map_err(|closed| Failure::odd("write", closed.to_string()))
    }

    /// The store's time, or a moment earlier.
    pub(crate) async fn time(&self) -> Result<SystemTime, Failure> {
        let client = self.service.client();
        if client.time().is_none() {
            let listing = ObjectListing {
                prefix: self.keys.places(),
                page: Some(1),
                ..ObjectListing::default()
            };
            self.service.list(&listing, None).await?;
        }
        let time = client.time();
        time.ok_or_else(|| Failure::odd("sign", "the store's answers have no date"))
    }

    /// Remembers a place that this process finished.
    pub(crate) fn remember(&self, place: &str, size: u64, version: String) {
        let head = ObjectFacts {
            size,
            version,
            modified: None,
        };
        self.places().put(place.to_owned(), head);
    }

    pub(crate) fn forget(&self, place: &str) {
        self.places().pop(place);
    }

    /// A place and its facts: remembered, or from the store.
    pub(crate) async fn place(&self, staged: &StagedUpload) -> Result<Source, StoreError> {
        let key = self.keys.place(&staged.place).ok_or(StoreError::Damaged)?;
        let known = self.places().get(&staged.place).cloned();
        let head = match known {
            Some(head) => head,
            None => self.service.head(&key).await.map_err(Failure::joining)?,
        };
        if head.size != staged.length {
            return Err(StoreError::Damaged);
        }
        Ok(Source { key, head })
    }

    fn places(&self) -> MutexGuard<'_, LruCache<String, ObjectFacts>> {
        self.places.lock()
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("service", &self.service)
            .field("keys", &self.keys)
            .finish_non_exhaustive()
    }
}
