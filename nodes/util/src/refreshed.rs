//! A cache for values that are too slow to read within a request. A background task reads them for later requests.

use std::fmt::Display;
use std::hash::Hash;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

/// A value is used for this many times as long as reading it took.
const REUSE: u32 = 20;

/// [`Refreshed::get`] uses it no longer than this, unless reading took longer.
const REUSE_AT_MOST: Duration = Duration::from_mins(1);

/// How new a value must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// Read for this request, unless that has proved slower than [`WAIT`](Self::WAIT).
    Now,
    /// The last one up to this age, and then as `Now`.
    Within(Duration),
    /// The last one. The request waits this long if there is none.
    Last(Duration),
    /// The value never changes.
    Any,
}

impl Freshness {
    /// Time that a person waits for a page.
    pub const WAIT: Duration = Duration::from_millis(1500);
}

#[derive(Debug)]
pub struct Reading<V> {
    pub value: Arc<V>,
    /// The value has all changes that ended before.
    pub began: Instant,
    pub took: Duration,
}

impl<V> Reading<V> {
    /// The time since the reading ended.
    pub fn age(&self) -> Duration {
        self.began.elapsed().saturating_sub(self.took)
    }

    /// Whether the reading is too recent to repeat, compared with how long it took.
    pub fn is_fresh(&self) -> bool {
        self.age() <= self.took.saturating_mul(REUSE)
    }
}

/// Caches the last reading of each recently used key. Only one reading of a key runs at a time.
#[derive(derive_more::Debug)]
#[debug("Refreshed")]
pub struct Refreshed<K, V> {
    entries: Mutex<LruCache<K, Arc<Entry<V>>>>,
    /// Apart, so that long readings in the background keep no request waiting.
    background: Arc<Semaphore>,
    awaited: Arc<Semaphore>,
    warning: Option<Arc<str>>,
}

struct Entry<V> {
    turn: Arc<tokio::sync::Mutex<()>>,
    last: Mutex<Option<Arc<Reading<V>>>>,
}

impl<K: Hash + Eq + Clone, V: Send + Sync + 'static> Refreshed<K, V> {
    /// Up to `at_once` readings run in the background, and as many for [`read_unless`](Self::read_unless).
    pub fn new(keys: usize, at_once: usize) -> Self {
        let keys = NonZeroUsize::new(keys).unwrap_or(NonZeroUsize::MIN);
        Self {
            entries: Mutex::new(LruCache::new(keys)),
            background: Arc::new(Semaphore::new(at_once)),
            awaited: Arc::new(Semaphore::new(at_once)),
            warning: None,
        }
    }

    /// Logs each failed reading with this message.
    #[must_use]
    pub fn with_warning(mut self, message: &str) -> Self {
        self.warning = Some(message.into());
        self
    }

    pub fn last(&self, key: &K) -> Option<Arc<Reading<V>>> {
        self.entries.lock().get(key)?.last.lock().clone()
    }

    /// Forgets the value of a key, and the result of a reading that is running.
    pub fn forget(&self, key: &K) {
        self.entries.lock().pop(key);
    }

    pub fn clear(&self) {
        self.entries.lock().clear();
    }

    /// Drops the least recently used values, until the others weigh no more than `limit`.
    pub fn trim(&self, limit: usize, weigh: impl Fn(&V) -> usize) {
        // Freeing a large value takes long, so that happens without the lock.
        let entries = self.entries.lock().clone();
        let mut total = 0;
        for (_, entry) in &entries {
            let _dropped = entry.last.lock().take_if(|last| {
                total += weigh(&last.value);
                total > limit
            });
        }
    }

    /// The last value, and whether it is as new as wanted.
    pub async fn get<E: Display + Send + 'static>(
        &self,
        key: K,
        freshness: Freshness,
        read: impl Future<Output = Result<V, E>> + Send + 'static,
    ) -> (Option<Arc<V>>, bool) {
        let asked = Instant::now();
        let usable = self.last(&key).and_then(|last| {
            let is_fresh = last.is_fresh() && last.age() < REUSE_AT_MOST.max(last.took);
            let (is_usable, is_current) = match freshness {
                Freshness::Any => (true, true),
                Freshness::Within(limit) if last.age() < limit => (true, true),
                Freshness::Now | Freshness::Within(_) => (last.took > Freshness::WAIT, is_fresh),
                Freshness::Last(_) => (true, is_fresh),
            };
            is_usable.then(|| (Some(Arc::clone(&last.value)), is_current))
        });
        if !matches!(usable, Some((_, true))) {
            self.refresh(&key, read);
        }
        if let Some(usable) = usable {
            return usable;
        }
        let wait = match freshness {
            Freshness::Last(wait) => wait,
            Freshness::Now | Freshness::Within(_) | Freshness::Any => Freshness::WAIT,
        };
        let entry = self.entry(&key);
        drop(timeout(wait, entry.turn.lock()).await);
        let last = entry.last.lock().clone();
        let is_current = last.as_ref().is_some_and(|it| it.began + it.took >= asked);
        (last.map(|it| Arc::clone(&it.value)), is_current)
    }

    /// Reads in the background, unless this key or too many others are being read.
    pub fn refresh<E: Display + Send + 'static>(
        &self,
        key: &K,
        read: impl Future<Output = Result<V, E>> + Send + 'static,
    ) {
        let entry = self.entry(key);
        if let Ok(turn) = Arc::clone(&entry.turn).try_lock_owned()
            && let Ok(slot) = Arc::clone(&self.background).try_acquire_owned()
        {
            self.spawn(entry, (turn, slot), read);
        }
    }

    /// Returns a reading that `suffices` or begins after this call. `None` after `wait`; the reading then continues.
    pub async fn read_unless<E: Display + Send + 'static>(
        &self,
        key: &K,
        suffices: impl Fn(&Reading<V>) -> bool,
        wait: Duration,
        read: impl Future<Output = Result<V, E>> + Send + 'static,
    ) -> Result<Option<Arc<Reading<V>>>, E> {
        let (asked, entry) = (Instant::now(), self.entry(key));
        let usable = || {
            let last = entry.last.lock().clone();
            last.filter(|it| it.began > asked || suffices(it))
        };
        if let Some(last) = usable() {
            return Ok(Some(last));
        }
        let reading = async {
            let turn = Arc::clone(&entry.turn).lock_owned().await;
            if let Some(shared) = usable() {
                return Some(Ok(shared));
            }
            let slot = Arc::clone(&self.awaited).acquire_owned().await.ok()?;
            let task = self.spawn(Arc::clone(&entry), (turn, slot), read);
            task.await.ok()
        };
        timeout(wait, reading).await.ok().flatten().transpose()
    }

    fn entry(&self, key: &K) -> Arc<Entry<V>> {
        Arc::clone(self.entries.lock().get_or_insert(key.clone(), || {
            let (turn, last) = (Arc::default(), Mutex::default());
            Arc::new(Entry { turn, last })
        }))
    }

    fn spawn<E: Display + Send + 'static>(
        &self,
        entry: Arc<Entry<V>>,
        held: (OwnedMutexGuard<()>, OwnedSemaphorePermit),
        read: impl Future<Output = Result<V, E>> + Send + 'static,
    ) -> JoinHandle<Result<Arc<Reading<V>>, E>> {
        let warning = self.warning.clone();
        tokio::spawn(async move {
            let (_held, began) = (held, Instant::now());
            let value = read.await;
            if let (Err(error), Some(warning)) = (&value, warning) {
                tracing::warn!(%error, "{warning}");
            }
            let (value, took) = (Arc::new(value?), began.elapsed());
            let reading = Arc::new(Reading { value, began, took });
            let _earlier = entry.last.lock().replace(Arc::clone(&reading));
            Ok(reading)
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    async fn slowly(value: usize) -> Result<usize, &'static str> {
        sleep(2 * SECOND).await;
        Ok(value)
    }

    #[tokio::test(start_paused = true)]
    async fn a_reading_outlives_its_caller_and_later_callers_share_the_next() {
        let values = Refreshed::new(1, 1);
        let read = async |value, wait| {
            let reading = values.read_unless(&(), |_| false, wait, slowly(value));
            reading.await.unwrap().map(|it| *it.value)
        };
        assert_eq!(read(1, SECOND).await, None);
        let later = tokio::join!(read(2, Duration::MAX), read(3, Duration::MAX));
        assert_eq!(later, (Some(2), Some(2)));
        let failed = values.read_unless(&(), |_| false, SECOND, async { Err("failed") });
        assert!(failed.await.is_err());
        assert_eq!(*values.last(&()).unwrap().value, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn the_least_recently_used_values_make_room() {
        let values = Refreshed::new(3, 3);
        for key in 0..3 {
            values.refresh(&key, slowly(10));
        }
        sleep(3 * SECOND).await;
        values.last(&0);
        values.trim(20, |weight| *weight);
        let kept = [0, 1, 2].map(|key| values.last(&key).is_some());
        assert_eq!(kept, [true, false, true]);
    }
}
