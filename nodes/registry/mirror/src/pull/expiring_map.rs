//! Facts about an upstream registry that this process believes for some time.

use std::hash::Hash;
use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Entries at most: some megabytes. Clients choose the names.
const CAPACITY: NonZeroUsize = NonZeroUsize::new(10_000).expect("not zero");

/// Values that expire, and a limited number of them.
pub(super) struct ExpiringMap<K, V>(Mutex<LruCache<K, ExpiringValue<V>>>);

struct ExpiringValue<V> {
    value: V,
    expires: Instant,
}

impl<K: Eq + Hash, V: Clone> ExpiringMap<K, V> {
    pub(super) fn get(&self, key: &K) -> Option<V> {
        let mut entries = self.0.lock();
        let entry = entries.get(key)?;
        (Instant::now() < entry.expires).then(|| entry.value.clone())
    }

    pub(super) fn insert(&self, key: K, value: V, lifetime: Duration) {
        let expires = Instant::now() + lifetime;
        self.0.lock().put(key, ExpiringValue { value, expires });
    }

    pub(super) fn remove(&self, key: &K) {
        self.0.lock().pop(key);
    }
}

impl<K: Eq + Hash, V> Default for ExpiringMap<K, V> {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(CAPACITY)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn values_expire_and_are_limited_in_number() {
        let map = ExpiringMap::default();
        map.insert(1, "one", Duration::from_secs(2));
        assert_eq!(map.get(&1), Some("one"));
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(map.get(&1), None);
        for key in 0..3 * CAPACITY.get() {
            map.insert(key, "", Duration::from_secs(1));
            assert_eq!(map.get(&key), Some(""), "the newest stays");
        }
        assert!(map.0.lock().len() <= CAPACITY.get());
        map.remove(&(3 * CAPACITY.get() - 1));
        assert_eq!(map.get(&(3 * CAPACITY.get() - 1)), None);
    }
}
