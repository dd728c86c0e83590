//! [`FifoCache`]: a map with a memory limit, for values that are cheap to load again now and then.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
};

/// Evicts the values that were added first. Lookups change nothing, so readers can share a lock.
#[derive(Debug)]
pub struct FifoCache<K, V> {
    /// Each value with its number in `queue`.
    values: HashMap<K, (u64, V)>,
    /// Keys and the sizes of their values, numbered in the order in which they were added.
    queue: BTreeMap<u64, (K, usize)>,
    used_bytes: usize,
    capacity_bytes: usize,
}

impl<K: Clone + Eq + Hash, V> FifoCache<K, V> {
    /// An empty cache.
    #[must_use]
    pub fn new(capacity_bytes: usize) -> Self {
        Self { values: HashMap::new(), queue: BTreeMap::new(), used_bytes: 0, capacity_bytes }
    }

    /// The value of `key`, if it is cached.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.values.get(key).map(|(_, value)| value)
    }

    /// Stores `value`, whose size is `bytes`, in place of any old value of `key`. A value that is
    /// larger than the whole cache is not stored, but the old value is still removed.
    pub fn insert(&mut self, key: K, value: V, bytes: usize) {
        if let Some((number, _)) = self.values.remove(&key) {
            self.used_bytes -= self.queue.remove(&number).map_or(0, |(_, bytes)| bytes);
        }
        if bytes > self.capacity_bytes {
            return;
        }
        self.used_bytes += bytes;
        while self.used_bytes > self.capacity_bytes
            && let Some((_, (oldest, bytes))) = self.queue.pop_first()
        {
            self.values.remove(&oldest);
            self.used_bytes -= bytes;
        }
        let number = self.queue.last_key_value().map_or(0, |(last, _)| last + 1);
        self.queue.insert(number, (key.clone(), bytes));
        self.values.insert(key, (number, value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_values_are_evicted_and_replaced_ones_free_their_space() {
        let mut cache = FifoCache::new(10);
        let cached = |cache: &FifoCache<char, u8>| ['a', 'b', 'c'].map(|k| cache.get(&k).copied());
        cache.insert('a', 1, 4);
        cache.insert('b', 2, 4);
        cache.insert('a', 3, 6);
        assert_eq!(cached(&cache), [Some(3), Some(2), None]);
        cache.insert('c', 4, 1);
        assert_eq!(cached(&cache), [Some(3), None, Some(4)]);
        cache.insert('c', 5, 11);
        assert_eq!(cached(&cache), [Some(3), None, None]);
    }
}
