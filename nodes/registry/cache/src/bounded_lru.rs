//! A map with a limit in bytes that evicts the least recently used entries.

use std::hash::Hash;

use lru::LruCache;

/// The cost of an entry besides its content: a slot in the table, two links, the headers of its allocations.
const OVERHEAD: usize = 192;

#[derive(Debug)]
pub(crate) struct BoundedLru<K: Hash + Eq, V> {
    entries: LruCache<K, (V, usize)>,
    pub(crate) bytes: usize,
    limit: usize,
    count: usize,
    pub(crate) evicted: u64,
}

impl<K: Hash + Eq, V> BoundedLru<K, V> {
    /// `limit` is in bytes, `count` in entries.
    pub(crate) fn new(limit: usize, count: Option<usize>) -> Self {
        Self {
            entries: LruCache::unbounded(),
            bytes: 0,
            limit,
            count: count.unwrap_or(usize::MAX),
            evicted: 0,
        }
    }

    pub(crate) fn get(&mut self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|(value, _)| value)
    }

    /// `weight` is the size of key and value. An entry above a quarter of the limit is ignored: it would evict too many
    /// others.
    pub(crate) fn insert(&mut self, key: K, value: V, weight: usize) {
        let weight = weight.saturating_add(OVERHEAD);
        self.remove(&key);
        if weight > self.limit / 4 {
            return;
        }
        self.entries.put(key, (value, weight));
        self.bytes += weight;
        while self.bytes > self.limit || self.entries.len() > self.count {
            let Some((_, (_, weight))) = self.entries.pop_lru() else {
                return;
            };
            self.bytes -= weight;
            self.evicted += 1;
        }
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if let Some((_, weight)) = self.entries.pop(key) {
            self.bytes -= weight;
        }
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_least_recently_used_entry_is_evicted() {
        let mut map = BoundedLru::new(4 * (OVERHEAD + 10), None);
        for key in 0..4 {
            map.insert(key, "v", 10);
        }
        assert_eq!(map.get(&0), Some(&"v"));
        map.insert(4, "v", 10);
        assert_eq!(map.get(&1), None, "the least recently used entry");
        assert_eq!(map.get(&0), Some(&"v"));
        assert_eq!(map.evicted, 1);
    }

    #[test]
    fn a_too_large_value_is_ignored_and_removes_its_predecessor() {
        let mut map = BoundedLru::new(4 * (OVERHEAD + 10), None);
        map.insert(1, "light", 10);
        map.insert(1, "heavy", 11);
        assert_eq!(map.get(&1), None);
        assert_eq!(map.bytes, 0);
    }

    #[test]
    fn the_number_of_entries_can_be_limited() {
        let mut map = BoundedLru::new(usize::MAX, Some(2));
        for key in 0..3 {
            map.insert(key, (), 0);
        }
        assert_eq!(map.get(&0), None);
        assert_eq!(map.entries.len(), 2);
    }

    proptest! {
        #[test]
        fn the_weight_is_the_sum_of_all_entries(
            steps in proptest::collection::vec((0_u8..20, 0_usize..400, any::<bool>()), 0..200)
        ) {
            let mut map = BoundedLru::new(8 * OVERHEAD, None);
            for (key, weight, put) in steps {
                if put {
                    map.insert(key, weight, weight);
                } else {
                    map.remove(&key);
                }
                let held: usize = map.entries.iter().map(|(_, (_, weight))| *weight).sum();
                prop_assert_eq!(held, map.bytes);
                prop_assert!(map.bytes <= 8 * OVERHEAD);
            }
        }
    }
}
