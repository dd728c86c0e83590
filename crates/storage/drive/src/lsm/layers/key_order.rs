//! [`KeyOrder`]: the numbers of a memtable's slots, sorted by their keys.
//!
//! The keys of a bucket share long prefixes, and reading a key is a cache miss. Each leaf therefore
//! stores, for each key, the four bytes that follow the leaf's common prefix. This module calls
//! those bytes the key's *head*. A search reads the key itself only if the heads are equal.

use super::slots::Slots;

/// A full leaf takes 1 KiB, so an insertion moves little.
const LEAF_ITEMS_MAX: usize = 128;

/// Sorted slot numbers, in two levels.
#[derive(Debug)]
pub(super) struct KeyOrder {
    /// In order. The first one has an empty separator, and is never removed.
    leaves: Vec<OrderLeaf>,
}

#[derive(Default, Debug)]
struct OrderLeaf {
    /// The separator: the leaf covers the keys from here up to the next leaf's separator.
    separator: Box<[u8]>,
    /// The length of the prefix that both separators, and so all keys between them, share.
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
        Self { leaves: vec![OrderLeaf::default()] }
    }
}

impl KeyOrder {
    /// Adds a slot whose key is new.
    pub(super) fn insert(&mut self, slots: &Slots, slot: u32) {
        let key = &slots[slot].key;
        let (index, at) = self.position(slots, key);
        let leaf = &mut self.leaves[index];
        leaf.items.insert(at, LeafItem { head: head_of(key, leaf.prefix_len), slot });
        if leaf.items.len() == LEAF_ITEMS_MAX {
            let items = leaf.items.split_off(LEAF_ITEMS_MAX / 2);
            let separator = slots[items[0].slot].key[..].into();
            let upper = OrderLeaf { separator, prefix_len: leaf.prefix_len, items };
            self.leaves.insert(index + 1, upper);
            self.update_prefix(slots, index);
            self.update_prefix(slots, index + 1);
        }
    }

    /// Removes a slot that still has its key.
    pub(super) fn remove(&mut self, slots: &Slots, slot: u32) {
        let index = self.leaf_of(&slots[slot].key);
        let items = &mut self.leaves[index].items;
        items.remove(items.iter().position(|item| item.slot == slot).expect("it was inserted"));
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
        self.leaves[1..].partition_point(|leaf| *leaf.separator <= *key)
    }

    /// The leaf that covers `key`, and the number of its items before that key.
    fn position(&self, slots: &Slots, key: &[u8]) -> (usize, usize) {
        let index = self.leaf_of(key);
        let leaf = &self.leaves[index];
        let head = head_of(key, leaf.prefix_len);
        let is_before = |item: &LeafItem| {
            item.head < head || (item.head == head && slots[item.slot].key[..] < *key)
        };
        (index, leaf.items.partition_point(is_before))
    }

    /// Recomputes the heads of a leaf whose range has changed.
    fn update_prefix(&mut self, slots: &Slots, index: usize) {
        let next = self.leaves.get(index + 1).map_or(&[][..], |next| &next.separator);
        let pairs = self.leaves[index].separator.iter().zip(next);
        let prefix_len = pairs.take_while(|(own, next)| own == next).count();
        let leaf = &mut self.leaves[index];
        if leaf.prefix_len != prefix_len {
            leaf.prefix_len = prefix_len;
            for item in &mut leaf.items {
                item.head = head_of(&slots[item.slot].key, prefix_len);
            }
        }
    }
}

/// The four bytes after the prefix, padded with zeros.
fn head_of(key: &[u8], prefix_len: usize) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|at| key.get(prefix_len + at).copied().unwrap_or(0)))
}
