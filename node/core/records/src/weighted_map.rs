//! The map behind the kernel's caches, which tracks the size of its entries.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// Evicts round-robin in key order. Keys are random IDs or hashes, so that is random eviction: a hit
/// needs no write, and the hit rate falls gradually once the working set no longer fits.
pub struct WeightedMap<K, V> {
    entries: BTreeMap<K, (V, usize)>,
    weight: usize,
    last_evicted: Option<K>,
}

impl<K, V> Default for WeightedMap<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), weight: 0, last_evicted: None }
    }
}

impl<K: Ord + Copy, V> WeightedMap<K, V> {
    /// The value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|(value, _)| value)
    }

    /// The number of entries.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// The sum of all weights.
    pub fn weight(&self) -> usize {
        self.weight
    }

    /// Adds or replaces an entry, and evicts nothing.
    pub fn insert(&mut self, key: K, value: V, weight: usize) {
        self.weight += weight;
        self.weight -= self.entries.insert(key, (value, weight)).map_or(0, |(_, old)| old);
    }

    /// Removes an entry, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (value, weight) = self.entries.remove(key)?;
        self.weight -= weight;
        Some(value)
    }

    /// Evicts entries until the rest weigh at most `weight_max`.
    pub fn shrink_to(&mut self, weight_max: usize) {
        while self.weight > weight_max {
            let start = self.last_evicted.map_or(Unbounded, Excluded);
            self.last_evicted = self.entries.range((start, Unbounded)).next().map(|(key, _)| *key);
            if let Some(key) = self.last_evicted {
                self.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_entry_is_weighed_once() {
        let mut map = WeightedMap::default();
        map.insert(1, "old", 5);
        map.insert(1, "new", 3);
        assert_eq!((map.weight(), map.remove(&1), map.weight()), (3, Some("new"), 0));
    }

    #[test]
    fn a_working_set_that_is_slightly_too_large_mostly_hits() {
        let (mut map, mut misses) = (WeightedMap::default(), 0);
        for key in (0..22_000_u32).map(|step| (step % 1_100).wrapping_mul(0x9e37_79b9)) {
            if map.get(&key).is_none() {
                misses += 1;
                map.shrink_to(999);
                map.insert(key, (), 1);
            }
        }
        assert_eq!(map.count(), 1_000);
        assert!(misses < 22_000 / 3, "{misses}");
    }
}
