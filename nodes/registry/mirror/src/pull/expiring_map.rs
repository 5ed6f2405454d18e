//! Facts about an upstream registry that this process believes for some time.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Entries at most: some megabytes. Clients choose the names.
const CAPACITY: usize = 10_000;

/// Values that expire, and a limited number of them.
pub(super) struct ExpiringMap<K, V>(Mutex<HashMap<K, ExpiringValue<V>>>);

struct ExpiringValue<V> {
    value: V,
    expires: Instant,
}

impl<K: Eq + Hash, V: Clone> ExpiringMap<K, V> {
    pub(super) fn get(&self, key: &K) -> Option<V> {
        let entries = self.0.lock();
        let entry = entries.get(key)?;
        (Instant::now() < entry.expires).then(|| entry.value.clone())
    }

    pub(super) fn insert(&self, key: K, value: V, lifetime: Duration) {
        let now = Instant::now();
        let mut entries = self.0.lock();
        if entries.len() >= CAPACITY {
            entries.retain(|_, entry| now < entry.expires);
        }
        // Half of them at once, so that a full map costs little for each insertion.
        if entries.len() >= CAPACITY {
            let evicted = entries.extract_if(|_, _| true);
            evicted.take(CAPACITY / 2).for_each(drop);
        }
        let expires = now + lifetime;
        entries.insert(key, ExpiringValue { value, expires });
    }

    pub(super) fn remove(&self, key: &K) {
        self.0.lock().remove(key);
    }
}

impl<K, V> Default for ExpiringMap<K, V> {
    fn default() -> Self {
        Self(Mutex::new(HashMap::new()))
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
        for key in 0..3 * CAPACITY {
            map.insert(key, "", Duration::from_secs(1));
            assert_eq!(map.get(&key), Some(""), "the newest stays");
        }
        assert!(map.0.lock().len() <= CAPACITY);
        map.remove(&(3 * CAPACITY - 1));
        assert_eq!(map.get(&(3 * CAPACITY - 1)), None);
    }
}
