//! A map whose copies share what they have in common. Copying it takes constant time, a change
//! copies one path of a hash trie, and comparing two copies visits only the paths that differ.

use std::{
    borrow::Borrow,
    hash::{BuildHasher, Hash, RandomState},
    sync::{Arc, LazyLock},
};

/// Each level of the trie uses this many bits of a key's hash.
const LEVEL_BITS: u32 = 4;
const CHILDREN: usize = 1 << LEVEL_BITS;

/// A leaf with more entries is split.
const LEAF_ENTRIES_MAX: usize = 16;

/// All maps hash alike, so that they can be compared. The keys are random, because users choose
/// the names of their access keys.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

#[derive(Clone)]
pub(super) struct SharedMap<K, V> {
    root: TrieNode<K, V>,
    len: usize,
}

#[derive(Clone)]
enum TrieNode<K, V> {
    Empty,
    Leaf(Arc<Vec<TrieEntry<K, V>>>),
    Branch(Arc<[TrieNode<K, V>; CHILDREN]>),
}

#[derive(Clone)]
struct TrieEntry<K, V> {
    hash: u64,
    pair: Arc<(K, V)>,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self { root: TrieNode::Empty, len: 0 }
    }
}

impl<K: Clone + Hash + Ord, V: Clone> SharedMap<K, V> {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        if self.len == 0 {
            return None;
        }
        let pair = self.root.find(HASHER.hash_one(key), 0, key)?;
        Some((&pair.0, &pair.1))
    }

    /// Returns the entry that was replaced.
    pub(super) fn insert(&mut self, key: K, value: V) -> Option<Arc<(K, V)>> {
        let entry = TrieEntry { hash: HASHER.hash_one(&key), pair: Arc::new((key, value)) };
        let replaced = self.root.insert(entry, 0);
        self.len += usize::from(replaced.is_none());
        replaced
    }

    pub(super) fn remove<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        // Without this lookup, a missing key would copy a path.
        self.get(key)?;
        self.len -= 1;
        self.root.remove(HASHER.hash_one(key), 0, key).map(Arc::unwrap_or_clone)
    }

    /// All entries, in an order that differs between processes.
    pub(super) fn unsorted(&self) -> Vec<(&K, &V)> {
        let mut all = Vec::with_capacity(self.len);
        self.root.collect_unshared(&TrieNode::Empty, 0, &mut all);
        all
    }

    /// The entries that this map does not share with `other`, sorted by key. Between a map and its
    /// earlier copy, those are the entries that were inserted since.
    pub(super) fn unshared(&self, other: &Self) -> Vec<(&K, &V)> {
        let mut found = Vec::new();
        self.root.collect_unshared(&other.root, 0, &mut found);
        found.sort_unstable_by_key(|(key, _)| *key);
        found
    }
}

/// `shift` is the number of bits of the hash that lead to the node.
impl<K: Clone + Eq, V: Clone> TrieNode<K, V> {
    fn find<Q: Eq + ?Sized>(&self, hash: u64, shift: u32, key: &Q) -> Option<&Arc<(K, V)>>
    where
        K: Borrow<Q>,
    {
        match self {
            Self::Empty => None,
            Self::Leaf(entries) => Some(&entries[position(entries, hash, key)?].pair),
            Self::Branch(children) => {
                children[child(hash, shift)].find(hash, shift + LEVEL_BITS, key)
            }
        }
    }

    fn insert(&mut self, entry: TrieEntry<K, V>, shift: u32) -> Option<Arc<(K, V)>> {
        match self {
            Self::Empty => *self = Self::Leaf(Arc::new(vec![entry])),
            Self::Branch(children) => {
                let child = &mut Arc::make_mut(children)[child(entry.hash, shift)];
                return child.insert(entry, shift + LEVEL_BITS);
            }
            Self::Leaf(entries) => {
                let entries = Arc::make_mut(entries);
                if let Some(at) = position::<K, V, K>(entries, entry.hash, &entry.pair.0) {
                    return Some(std::mem::replace(&mut entries[at], entry).pair);
                }
                entries.push(entry);
                if entries.len() > LEAF_ENTRIES_MAX && shift < u64::BITS {
                    let entries = std::mem::take(entries);
                    *self = Self::Branch(Arc::new(std::array::from_fn(|_| Self::Empty)));
                    for entry in entries {
                        self.insert(entry, shift);
                    }
                }
            }
        }
        None
    }

    fn remove<Q: Eq + ?Sized>(&mut self, hash: u64, shift: u32, key: &Q) -> Option<Arc<(K, V)>>
    where
        K: Borrow<Q>,
    {
        match self {
            Self::Empty => None,
            Self::Leaf(entries) => {
                let at = position(entries, hash, key)?;
                Some(Arc::make_mut(entries).swap_remove(at).pair)
            }
            Self::Branch(children) => {
                Arc::make_mut(children)[child(hash, shift)].remove(hash, shift + LEVEL_BITS, key)
            }
        }
    }

    fn collect_unshared<'a>(&'a self, other: &Self, shift: u32, out: &mut Vec<(&'a K, &'a V)>) {
        match (self, other) {
            (Self::Empty, _) => {}
            (Self::Leaf(own), Self::Leaf(others)) if Arc::ptr_eq(own, others) => {}
            (Self::Branch(own), Self::Branch(others)) if Arc::ptr_eq(own, others) => {}
            (Self::Branch(own), _) => {
                for (at, node) in own.iter().enumerate() {
                    let other = if let Self::Branch(others) = other { &others[at] } else { other };
                    node.collect_unshared(other, shift + LEVEL_BITS, out);
                }
            }
            (Self::Leaf(own), _) => {
                for TrieEntry { hash, pair } in own.iter() {
                    let found = other.find::<K>(*hash, shift, &pair.0);
                    if !found.is_some_and(|found| Arc::ptr_eq(found, pair)) {
                        out.push((&pair.0, &pair.1));
                    }
                }
            }
        }
    }
}

const fn child(hash: u64, shift: u32) -> usize {
    (hash >> shift) as usize % CHILDREN
}

fn position<K: Borrow<Q>, V, Q: Eq + ?Sized>(
    entries: &[TrieEntry<K, V>],
    hash: u64,
    key: &Q,
) -> Option<usize> {
    entries.iter().position(|it| it.hash == hash && <K as Borrow<Q>>::borrow(&it.pair.0) == key)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_types::seam::{Random as _, SeededRandom};

    use super::*;

    /// Every value is inserted once, so entries are shared exactly if they are equal.
    #[test]
    fn copies_stay_unchanged_and_differ_as_plain_maps_do() {
        let random = SeededRandom::new(1);
        let mut map = SharedMap::<u64, u64>::default();
        let mut plain = BTreeMap::new();
        for round in 0..100 {
            let earlier = map.clone();
            let earlier_plain = plain.clone();
            for step in 0..random.next_u64() % 200 {
                let key = random.next_u64() % 3_000;
                if random.next_u64().is_multiple_of(3) {
                    assert_eq!(map.remove(&key), plain.remove_entry(&key));
                } else {
                    let value = round * 1_000 + step;
                    assert_eq!(map.insert(key, value).map(|it| it.1), plain.insert(key, value));
                }
                assert_eq!(map.get(&key), plain.get_key_value(&key));
            }
            assert_eq!((map.len(), map.unsorted().len()), (plain.len(), plain.len()));
            let pairs = [(&map, &plain), (&earlier, &earlier_plain)];
            for [(own, own_plain), (other, other_plain)] in [pairs, [pairs[1], pairs[0]]] {
                let differs = own_plain.iter().filter(|it| other_plain.get(it.0) != Some(it.1));
                assert_eq!(own.unshared(other), differs.collect::<Vec<_>>());
            }
        }
    }
}
