//! Data that may take longer to read than a visitor waits. A task of its own reads it, and a later view has the result.

use std::fmt;
use std::hash::Hash;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use roadstead_content::RegistryError;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// Time that a visitor waits for a reading.
pub(super) const WAIT: Duration = Duration::from_millis(1500);

/// Readings at a time. A visit that finds no room leaves the reading to a later one.
const AT_ONCE: usize = 8;

/// A slow reading is used for this many times as long as it took, but for a minute at most unless it took longer.
const REUSE: u32 = 20;
const REUSE_AT_MOST: Duration = Duration::from_mins(1);

/// How new a result must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// Read for this view, unless that has proved too slow.
    Now,
    /// The last one up to this age, and then as `Now`.
    Within(Duration),
    /// The last one, for large repositories. The view waits this long if there is none.
    Last(Duration),
    /// The data never changes.
    Any,
}

pub(super) struct Recent<K, T> {
    /// For the log.
    what: &'static str,
    entries: Mutex<LruCache<K, Arc<Entry<T>>>>,
    slots: Arc<Semaphore>,
}

struct Entry<T> {
    /// Locked while it is read.
    turn: Arc<tokio::sync::Mutex<()>>,
    last: Mutex<Option<Reading<T>>>,
}

struct Reading<T> {
    value: Arc<T>,
    ended: Instant,
    took: Duration,
}

impl<K: Hash + Eq, T: Send + Sync + 'static> Recent<K, T> {
    pub(super) fn new(what: &'static str, entries: usize) -> Self {
        let entries = NonZeroUsize::new(entries).unwrap_or(NonZeroUsize::MIN);
        Self {
            what,
            entries: Mutex::new(LruCache::new(entries)),
            slots: Arc::new(Semaphore::new(AT_ONCE)),
        }
    }

    pub(super) fn forget(&self, key: &K) {
        self.entries.lock().pop(key);
    }

    pub(super) fn clear(&self) {
        self.entries.lock().clear();
    }

    /// The last result, and whether it is recent enough to be shown without a remark.
    pub(super) async fn get(
        &self,
        key: K,
        freshness: Freshness,
        read: impl Future<Output = Result<T, RegistryError>> + Send + 'static,
    ) -> (Option<Arc<T>>, bool) {
        let asked = Instant::now();
        let entry = Arc::clone(self.entries.lock().get_or_insert(key, || {
            Arc::new(Entry {
                turn: Arc::default(),
                last: Mutex::new(None),
            })
        }));
        let usable = entry.last.lock().as_ref().and_then(|last| {
            let reuse = last
                .took
                .saturating_mul(REUSE)
                .min(REUSE_AT_MOST.max(last.took));
            let age = last.ended.elapsed();
            let (is_usable, is_current) = match freshness {
                Freshness::Any => (true, true),
                Freshness::Within(limit) if age < limit => (true, true),
                Freshness::Now | Freshness::Within(_) => (last.took > WAIT, age < reuse),
                Freshness::Last(_) => (true, age < reuse),
            };
            is_usable.then(|| (Some(Arc::clone(&last.value)), is_current))
        });
        if !matches!(usable, Some((_, true))) {
            self.begin(&entry, read);
        }
        if let Some(usable) = usable {
            return usable;
        }
        let wait = match freshness {
            Freshness::Last(wait) => wait,
            Freshness::Now | Freshness::Within(_) | Freshness::Any => WAIT,
        };
        drop(timeout(wait, entry.turn.lock()).await);
        let last = entry.last.lock();
        let is_current = last.as_ref().is_some_and(|it| it.ended >= asked);
        (last.as_ref().map(|it| Arc::clone(&it.value)), is_current)
    }

    fn begin(
        &self,
        entry: &Arc<Entry<T>>,
        read: impl Future<Output = Result<T, RegistryError>> + Send + 'static,
    ) {
        let (Ok(turn), Ok(slot)) = (
            Arc::clone(&entry.turn).try_lock_owned(),
            Arc::clone(&self.slots).try_acquire_owned(),
        ) else {
            return;
        };
        let (entry, what) = (Arc::clone(entry), self.what);
        tokio::spawn(async move {
            let began = Instant::now();
            match read.await {
                Ok(value) => {
                    *entry.last.lock() = Some(Reading {
                        value: Arc::new(value),
                        ended: Instant::now(),
                        took: began.elapsed(),
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "the web UI could not read {what}; the next visit tries again");
                }
            }
            drop((slot, turn));
        });
    }
}

impl<K, T> fmt::Debug for Recent<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Recent").field(&self.what).finish()
    }
}
