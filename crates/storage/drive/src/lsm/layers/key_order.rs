//! [`KeyOrder`]: the numbers of a memtable's *slots*, each of which stores one key and its value,
//! sorted by key. The list is divided into short *leaves*.
//!
//! The keys of a bucket share long prefixes, and reading a key is a cache miss. Each leaf therefore
//! stores, for each key, the four bytes that follow the leaf's common prefix. This module calls
//! those bytes the key's *head*. A search reads the key itself only if the heads are equal. Each
//! leaf has a *separator*, the lowest key that it covers. The leaf for a key is found in the same
//! way, by the 16 bytes after the separators' common prefix.

use super::slots::Slots;

/// A full leaf takes 1 KiB, so an insertion moves little.
const LEAF_ITEMS_MAX: usize = 128;

/// Sorted slot numbers, in two levels.
#[derive(Debug)]
pub(super) struct KeyOrder {
    /// The leaves in key order. The first one has an empty separator, and is never removed.
    leaves: Vec<OrderLeaf>,
    /// The length of a prefix that all separators but the first share.
    prefix_len: usize,
}

#[derive(Default, Debug)]
struct OrderLeaf {
    /// The separator: the leaf covers the keys from here up to the next leaf's separator.
    separator: Box<[u8]>,
    /// The separator's head, after the prefix of [`KeyOrder::prefix_len`].
    head: u128,
    /// The length of the prefix that this leaf's separator shares with the next leaf's. All keys of
    /// this leaf have that prefix too.
    prefix_len: usize,
    items: Vec<LeafItem>,
}

#[derive(Debug)]
struct LeafItem {
    head: u32,
    slot: u32,
}

impl Default for KeyOrder {
    fn default() -> Self {
        Self { leaves: vec![OrderLeaf::default()], prefix_len: 0 }
    }
}

impl KeyOrder {
    /// Adds a slot whose key is new.
    pub(super) fn insert(&mut self, slots: &Slots, slot: u32) {
        let key = &slots[slot].key[..];
        let index = self.leaf_of(key);
        let leaf = &mut self.leaves[index];
        let head = leaf.head_of(key);
        // Try the leaf's end first. Keys that begin with a timestamp usually arrive in order, and
        // their heads are mostly equal.
        let is_last = |last: &LeafItem| last.head == head && slots[last.slot].key[..] < *key;
        let at = if leaf.items.last().is_some_and(is_last) {
            leaf.items.len()
        } else {
            leaf.count_before(slots, key, head)
        };
        leaf.items.insert(at, LeafItem { head, slot });
        if leaf.items.len() == LEAF_ITEMS_MAX {
            self.split(slots, index);
        }
    }

    fn split(&mut self, slots: &Slots, index: usize) {
        let leaf = &mut self.leaves[index];
        let mut items = Vec::with_capacity(LEAF_ITEMS_MAX);
        items.extend(leaf.items.drain(LEAF_ITEMS_MAX / 2..));
        let separator: Box<[u8]> = slots[items[0].slot].key[..].into();
        let head = u128::from_be_bytes(bytes_after(&separator, self.prefix_len));
        let upper = OrderLeaf { separator, head, prefix_len: leaf.prefix_len, items };
        self.leaves.insert(index + 1, upper);
        self.update_prefix(slots, index);
        self.update_prefix(slots, index + 1);
        let last = &self.leaves[self.leaves.len() - 1];
        let prefix_len = shared_len(&self.leaves[1].separator, &last.separator);
        if self.prefix_len != prefix_len {
            self.prefix_len = prefix_len;
            for leaf in &mut self.leaves {
                leaf.head = u128::from_be_bytes(bytes_after(&leaf.separator, prefix_len));
            }
        }
    }

    /// Removes a slot that still has its key.
    pub(super) fn remove(&mut self, slots: &Slots, slot: u32) {
        let index = self.leaf_of(&slots[slot].key);
        let items = &mut self.leaves[index].items;
        items.remove(
            items.iter().position(|item| item.slot == slot).expect("the slot was inserted"),
        );
        if index == 0 {
            return;
        }
        if items.is_empty() {
            self.leaves.remove(index);
            self.update_prefix(slots, index - 1);
        } else if items.len() * 8 < items.capacity() {
            items.shrink_to_fit();
        }
    }

    /// The slots from `start` up to, not including, `end`.
    pub(super) fn range<'a>(
        &'a self,
        slots: &Slots,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = u32> + use<'a> {
        let (first, from) = self.position(slots, start);
        let (last, to) = match end {
            Some(end) => self.position(slots, end.max(start)),
            None => (self.leaves.len() - 1, LEAF_ITEMS_MAX),
        };
        (first..=last).flat_map(move |index| {
            let items = &self.leaves[index].items;
            let from = if index == first { from } else { 0 };
            let to = if index == last { to.min(items.len()) } else { items.len() };
            items[from..to].iter().map(|item| item.slot)
        })
    }

    fn leaf_of(&self, key: &[u8]) -> usize {
        let leaves = &self.leaves[1..];
        let Some(first) = leaves.first() else { return 0 };
        let prefix = &first.separator[..self.prefix_len];
        if !key.starts_with(prefix) {
            return if key < prefix { 0 } else { leaves.len() };
        }
        let head = u128::from_be_bytes(bytes_after(key, self.prefix_len));
        count_by_head(leaves, head, |leaf| leaf.head, |leaf| *leaf.separator <= *key)
    }

    /// The leaf that covers `key`, and the number of its items before that key.
    fn position(&self, slots: &Slots, key: &[u8]) -> (usize, usize) {
        let index = self.leaf_of(key);
        let leaf = &self.leaves[index];
        (index, leaf.count_before(slots, key, leaf.head_of(key)))
    }

    /// Recomputes the heads of a leaf whose range has changed.
    fn update_prefix(&mut self, slots: &Slots, index: usize) {
        let next = self.leaves.get(index + 1).map_or(&[][..], |next| &next.separator);
        let prefix_len = shared_len(&self.leaves[index].separator, next);
        let leaf = &mut self.leaves[index];
        if leaf.prefix_len != prefix_len {
            leaf.prefix_len = prefix_len;
            for item in &mut leaf.items {
                item.head = u32::from_be_bytes(bytes_after(&slots[item.slot].key, prefix_len));
            }
        }
    }
}

impl OrderLeaf {
    fn head_of(&self, key: &[u8]) -> u32 {
        u32::from_be_bytes(bytes_after(key, self.prefix_len))
    }

    /// The number of items before `key`, which has this `head`.
    #[inline]
    fn count_before(&self, slots: &Slots, key: &[u8], head: u32) -> usize {
        count_by_head(&self.items, head, |item| item.head, |item| slots[item.slot].key[..] < *key)
    }
}

/// The number of sorted items with a head below `head`, plus those with an equal head for which
/// `is_before` holds.
#[inline]
fn count_by_head<T, H: Ord + Copy>(
    items: &[T],
    head: H,
    head_of: impl Fn(&T) -> H,
    is_before: impl Fn(&T) -> bool,
) -> usize {
    let lower = items.partition_point(|item| head_of(item) < head);
    let rest = &items[lower..];
    if rest.first().is_none_or(|item| head_of(item) != head) {
        return lower;
    }
    lower + rest.partition_point(|item| head_of(item) == head && is_before(item))
}

fn shared_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// The bytes after the prefix, padded with zeros.
#[inline]
pub(super) fn bytes_after<const N: usize>(key: &[u8], prefix_len: usize) -> [u8; N] {
    let rest = key.get(prefix_len..).unwrap_or_default();
    rest.first_chunk().copied().unwrap_or_else(|| {
        let mut padded = [0; N];
        padded[..rest.len()].copy_from_slice(rest);
        padded
    })
}
