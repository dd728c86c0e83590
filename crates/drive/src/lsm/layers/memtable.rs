//! [`Memtable`]: net changes by key, in order.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::Bound,
    sync::Arc,
};

use bytes::Bytes;

use crate::value::Value;

use super::Found;

/// Roughly the memory of a key and its place in the tree.
const SLOT_BYTES: u64 = 96;

/// What a change costs whoever replays the log, on a processor of 2 GHz,
const REPLAY_CHANGE_MICROS: u64 = 3;

/// and what it costs more when the key's older value has to be read from a run that is in no cache (`testbed bench index --full`).
const REPLAY_READ_MICROS: u64 = 50;

/// Bytes of shards in the log that a replay reads and verifies in a microsecond.
const REPLAY_BYTES_PER_MICRO: u64 = 1_000;

/// One key of a memtable.
#[derive(Clone, Debug)]
pub struct MemtableEntry {
    /// The value; `None` when the key was removed.
    pub value: Option<Arc<Value>>,
    /// Answers that rest on it wait for this batch.
    pub basis: u64,
    /// Nothing below holds the key: when it is removed again, nothing need be remembered of it.
    pub fresh: bool,
}

impl MemtableEntry {
    /// What it answers.
    #[must_use]
    pub fn found(&self) -> Found {
        Found { value: self.value.clone(), basis: self.basis }
    }
}

/// Keys of one space in order.
type Tree = BTreeMap<Bytes, MemtableEntry>;

/// Net changes, in key order.
#[derive(Default, Debug)]
pub struct Memtable {
    /// By the first byte of their keys. Pending items come and go within a second, in trees that stay small: beside all registers
    /// and places each would cost as long a search as these.
    spaces: Vec<(u8, Tree)>,
    weight: u64,
    replay_micros: u64,
}

/// The space of a key.
fn space_of(key: &[u8]) -> u8 {
    key.first().copied().unwrap_or(0)
}

impl Memtable {
    /// What was last put or removed.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&MemtableEntry> {
        self.tree(space_of(key))?.get(key)
    }

    fn tree(&self, space: u8) -> Option<&Tree> {
        self.spaces.iter().find(|(other, _)| *other == space).map(|(_, tree)| tree)
    }

    fn tree_mut(&mut self, space: u8) -> &mut Tree {
        let at = self.spaces.partition_point(|(other, _)| *other < space);
        if self.spaces.get(at).is_none_or(|(other, _)| *other != space) {
            self.spaces.insert(at, (space, Tree::new()));
            debug_assert!(self.spaces.is_sorted_by(|a, b| a.0 < b.0), "ranges rely on the order");
        }
        &mut self.spaces[at].1
    }

    /// Puts or removes a key. `was_absent` tells that nothing was held for it. One search of the tree,
    /// whatever is to be done: keys that begin alike make it dear.
    pub fn put(&mut self, key: Bytes, value: Option<Arc<Value>>, basis: u64, was_absent: bool) {
        let key_bytes = key.len() as u64;
        let weigh =
            |value: Option<&Arc<Value>>| SLOT_BYTES + key_bytes + value.map_or(0, |v| v.weight());
        let new = weigh(value.as_ref());
        let place = self.tree_mut(space_of(&key)).entry(key);
        let is_read = !was_absent && matches!(place, Entry::Vacant(_));
        let (less, more) = match place {
            Entry::Occupied(mut held) => {
                let fresh = held.get().fresh;
                let old = weigh(held.get().value.as_ref());
                if value.is_some() || !fresh {
                    held.insert(MemtableEntry { value, basis, fresh });
                    (old, new)
                } else {
                    held.remove();
                    (old, 0)
                }
            }
            Entry::Vacant(place) if value.is_some() || !was_absent => {
                place.insert(MemtableEntry { value, basis, fresh: was_absent });
                (0, new)
            }
            Entry::Vacant(_) => (0, 0),
        };
        self.weight = self.weight + more - less;
        debug_assert_eq!(self.weight == 0, self.len() == 0, "slots alone have weight");
        self.replay_micros += REPLAY_CHANGE_MICROS + u64::from(is_read) * REPLAY_READ_MICROS;
    }

    /// The log holds so many bytes of a shard beside the changes.
    pub(super) const fn logged(&mut self, bytes: u64) {
        self.replay_micros += bytes / REPLAY_BYTES_PER_MICRO;
    }

    /// Drops the slots of a range of keys, as if they had never been put.
    pub(crate) fn drop_range(&mut self, start: &[u8], end: Option<&[u8]>) {
        let keys: Vec<Bytes> = self.range(start, end).map(|(key, _)| key.clone()).collect();
        for key in keys {
            let gone = self.tree_mut(space_of(&key)).remove(&key).and_then(|slot| slot.value);
            self.weight -= SLOT_BYTES + key.len() as u64 + gone.map_or(0, |value| value.weight());
        }
        debug_assert_eq!(
            self.weight == 0,
            self.len() == 0,
            "what is dropped takes its weight along"
        );
    }

    /// Slots in a range of keys.
    pub fn range<'a>(
        &'a self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a Bytes, &'a MemtableEntry)> {
        let is_empty = end.is_some_and(|end| end <= start);
        let (first, last) = (space_of(start), end.map_or(u8::MAX, space_of));
        let from = self.spaces.partition_point(|(space, _)| *space < first);
        let to = self.spaces.partition_point(|(space, _)| *space <= last);
        let trees = if is_empty { &[] } else { &self.spaces[from..to] };
        let range = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        trees.iter().flat_map(move |(_, tree)| tree.range::<[u8], _>(range))
    }

    /// Roughly its memory in bytes.
    #[must_use]
    pub const fn weight(&self) -> u64 {
        self.weight
    }

    /// Roughly the processor time that it takes to make it again from the log. Changes that undo each other take no memory, but
    /// they take that. What was replayed counts as read throughout, so that a long tail is written out soon after the opening.
    #[must_use]
    pub(crate) const fn replay_micros(&self) -> u64 {
        self.replay_micros
    }

    /// Keys in it.
    #[must_use]
    pub fn len(&self) -> usize {
        self.spaces.iter().map(|(_, tree)| tree.len()).sum()
    }

    /// Every slot, in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &MemtableEntry)> {
        self.spaces.iter().flat_map(|(_, tree)| tree)
    }
}
