//! [`Memtable`]: the net effect of the log's tail on each key, with a hash index and a sorted
//! index.
//!
//! Each key and its entry occupy a numbered *slot*. A *space* is all keys with the same first byte.
//! An *unsettled item* is the pending item of an unsettled head. A *removal* is the record of a
//! deleted key, which hides the key's values in older runs. An *encoded key* is a register's key
//! without the version at its end.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use bytes::Bytes;
use hashbrown::HashTable;
use holdfast_trace::Counter;
use holdfast_types::{Keyspace, VersionId};
use itertools::Either;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    lsm::front::{SCOPE_BYTES, version_of},
    value::{UNSETTLED_SPACE, Value},
};

use super::{
    Found,
    key_order::KeyOrder,
    slots::{KeySlot, Slots},
    unsettled::{PREFIX_BYTES, UnsettledQueue, time_of},
};

/// Roughly the memory of a slot (56 bytes) and of its items in both indexes.
const SLOT_BYTES: u64 = 96;

/// The time to replay one change, on a 2 GHz processor.
const REPLAY_CHANGE_MICROS: u64 = 3;

/// The extra time if the key's older value must be read from a run that is in no cache (`testbed
/// bench index --full`).
const REPLAY_READ_MICROS: u64 = 50;

/// Bytes of shards in the log that a replay reads and verifies in a microsecond.
const REPLAY_BYTES_PER_MICRO: u64 = 1_000;

/// One key of a memtable.
#[derive(Clone, Default, Debug)]
pub struct MemtableEntry {
    /// The value; `None` when the key was removed.
    pub value: Option<Arc<Value>>,
    /// Replies that depend on this entry wait for this batch.
    pub basis: u64,
    /// Whether no lower layer has the key. Deleting the key then drops this entry, and leaves no
    /// removal.
    pub fresh: bool,
}

impl MemtableEntry {
    /// The entry as the result of a lookup.
    #[must_use]
    pub fn found(&self) -> Found {
        Found { value: self.value.clone(), basis: self.basis }
    }
}

/// The indexes of the keys that begin with one byte.
#[derive(Default, Debug)]
struct SpaceIndex {
    space: u8,
    /// A hash and a slot number for each key. With the hash, the table grows without reading keys.
    by_hash: HashTable<(u32, u32)>,
    order: KeyOrder,
}

/// Net changes, in key order.
#[derive(Debug)]
pub struct Memtable {
    slots: Slots,
    /// The indexes, sorted by first byte. The index of unsettled items always exists.
    spaces: Vec<SpaceIndex>,
    /// The newest unsettled items, which have no slots and are not in any index of `spaces`.
    unsettled: UnsettledQueue,
    /// The keyspaces and buckets in which a version other than `null` was written.
    versioned: BTreeSet<[u8; SCOPE_BYTES]>,
    /// The seeds of the hash function. They are random, because clients choose the keys.
    seeds: [u64; 2],
    weight: u64,
    replay_micros: u64,
}

impl Default for Memtable {
    fn default() -> Self {
        Self {
            slots: Slots::default(),
            spaces: vec![SpaceIndex { space: UNSETTLED_SPACE, ..SpaceIndex::default() }],
            unsettled: UnsettledQueue::default(),
            versioned: BTreeSet::new(),
            seeds: [0_u8, 1].map(|index| RandomState::new().hash_one(index)),
            weight: 0,
            replay_micros: 0,
        }
    }
}

/// Repeats the hash in both halves, because the table uses both its lowest and its highest bits.
const fn widen(hash: u32) -> u64 {
    (hash as u64) << 32 | hash as u64
}

/// The keyspace and bucket of an encoded key or register; `None` for other keys.
fn scope_of(key: &[u8]) -> Option<&[u8; SCOPE_BYTES]> {
    key.first_chunk().filter(|_| Keyspace::try_from(space_of(key)).is_ok())
}

fn weight_of(key: &[u8], entry: &MemtableEntry) -> u64 {
    SLOT_BYTES + key.len() as u64 + entry.value.as_deref().map_or(0, Value::weight)
}

/// As [`weight_of`], for the unsettled item of a register.
fn weight_of_queued(register: &[u8]) -> u64 {
    SLOT_BYTES + (PREFIX_BYTES + register.len()) as u64 + Value::Pending.weight()
}

/// The first byte of a key, which selects its [`SpaceIndex`].
fn space_of(key: &[u8]) -> u8 {
    key.first().copied().unwrap_or(0)
}

impl Memtable {
    /// The entry of a key, which may be a removal.
    #[must_use]
    #[inline(always)]
    pub fn get(&self, key: &[u8]) -> Option<&MemtableEntry> {
        match self.find(key, self.hash(key)) {
            Some(slot) => Some(&self.slots[slot].entry),
            None if space_of(key) == UNSETTLED_SPACE => self.unsettled.get(key),
            None => None,
        }
    }

    /// Whether the encoded `key` is certain to have no register here other than `null`.
    pub(super) fn is_unversioned(&self, key: &[u8]) -> bool {
        scope_of(key).is_some_and(|scope| !self.versioned.contains(scope))
    }

    /// The register `null` of the encoded `key`.
    pub(super) fn null_register(&self, key: &[u8]) -> Option<(&Bytes, &MemtableEntry)> {
        let null = VersionId::NULL.0.to_be_bytes();
        let is_null = |other: &[u8]| other.split_last_chunk() == Some((key, &null));
        let hash = self.hash_parts(key, &null);
        self.find_by(space_of(key), hash, is_null).map(|slot| self.item(slot))
    }

    /// Hashes a key in two parts, split where a register's version begins, so that a register can
    /// be found from its encoded key and version without concatenating them.
    #[inline(always)]
    fn hash(&self, key: &[u8]) -> u32 {
        let (front, last) = key.split_last_chunk().unwrap_or((key, &[0; 16]));
        self.hash_parts(front, last)
    }

    /// Hashes a key that is split into `front` and its `last` 16 bytes. One seeded multiplication
    /// turns `last` into the seed with which `front` is hashed.
    #[inline(always)]
    fn hash_parts(&self, front: &[u8], last: &[u8; 16]) -> u32 {
        let last = u128::from_le_bytes(*last);
        let low = last as u64 ^ self.seeds[0];
        let high = (last >> 64) as u64 ^ self.seeds[1];
        let product = u128::from(low) * u128::from(high);
        xxh3_64_with_seed(front, product as u64 ^ (product >> 64) as u64) as u32
    }

    #[inline(always)]
    fn find(&self, key: &[u8], hash: u32) -> Option<u32> {
        self.find_by(space_of(key), hash, |other| other == key)
    }

    #[inline(always)]
    fn find_by(&self, space: u8, hash: u32, is_key: impl Fn(&[u8]) -> bool) -> Option<u32> {
        let index = self.spaces.iter().find(|index| index.space == space)?;
        let found = index.by_hash.find(
            widen(hash),
            #[inline(always)]
            |&(other, slot)| other == hash && is_key(&self.slots[slot].key),
        );
        found.map(|(_, slot)| *slot)
    }

    fn item(&self, slot: u32) -> (&Bytes, &MemtableEntry) {
        let KeySlot { key, entry } = &self.slots[slot];
        (key, entry)
    }

    /// Puts or removes a key. `was_absent` says that no layer had a value for it.
    pub fn put(&mut self, key: Bytes, value: Option<Arc<Value>>, basis: u64, was_absent: bool) {
        if let Some(time) = time_of(&key) {
            self.unsettled.note(time);
            self.index_unsettled(time);
        }
        let hash = self.hash(&key);
        let found = self.find(&key, hash);
        match found {
            Some(slot) if value.is_none() && self.slots[slot].entry.fresh => {
                self.remove(hash, slot);
            }
            Some(slot) => {
                let slot = &mut self.slots[slot];
                self.weight -= weight_of(&slot.key, &slot.entry);
                slot.entry = MemtableEntry { value, basis, fresh: slot.entry.fresh };
                self.weight += weight_of(&slot.key, &slot.entry);
            }
            None if value.is_none() && was_absent => {}
            None => {
                let entry = MemtableEntry { value, basis, fresh: was_absent };
                self.weight += weight_of(&key, &entry);
                self.insert(hash, KeySlot { key, entry });
            }
        }
        debug_assert_eq!(
            self.weight == 0,
            self.len() == 0,
            "only an empty memtable has zero weight"
        );
        let is_read = !was_absent && found.is_none();
        self.replay_micros += REPLAY_CHANGE_MICROS + u64::from(is_read) * REPLAY_READ_MICROS;
    }

    /// Adds a register's unsettled item if `time` is later than that of every earlier item. No
    /// layer may have a value for the item yet. If `time` is not the latest, this returns `false`,
    /// and [`Self::put`] has to add the item.
    pub(super) fn add_unsettled(&mut self, time: u64, register: &Bytes) -> bool {
        if !self.unsettled.note(time) {
            return false;
        }
        self.weight += weight_of_queued(register);
        self.replay_micros += REPLAY_CHANGE_MICROS;
        if let Some(evicted) = self.unsettled.push(time, register.clone()) {
            self.index_item(evicted);
        }
        true
    }

    /// Removes a register's unsettled item of this time, if it is still queued. Otherwise, this
    /// returns `false`, and [`Self::put`] has to remove it.
    pub(super) fn remove_unsettled(&mut self, time: u64, register: &[u8]) -> bool {
        if !self.unsettled.remove(time, register) {
            return false;
        }
        self.weight -= weight_of_queued(register);
        self.replay_micros += REPLAY_CHANGE_MICROS;
        true
    }

    /// Moves the queued items up to `time` into the indexes.
    fn index_unsettled(&mut self, time: u64) {
        while let Some(key) = self.unsettled.pop_through(time) {
            self.index_item(key);
        }
    }

    fn index_item(&mut self, key: Bytes) {
        self.insert(self.hash(&key), KeySlot { key, entry: self.unsettled.entry().clone() });
    }

    /// Changes a value in place, and returns its entry; `None` if the key has no value here. The
    /// value is copied first if a reader shares it.
    pub(super) fn update(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut Value),
    ) -> Option<&MemtableEntry> {
        let slot = self.find(key, self.hash(key))?;
        let entry = &mut self.slots[slot].entry;
        let value = Arc::make_mut(entry.value.as_mut()?);
        self.weight -= value.weight();
        change(value);
        self.weight += value.weight();
        self.replay_micros += REPLAY_CHANGE_MICROS;
        Some(entry)
    }

    /// The position of a space's index, which is added if it is missing.
    #[inline(always)]
    fn index_of(&mut self, space: u8) -> usize {
        let known = self.spaces.iter().position(|index| index.space == space);
        known.unwrap_or_else(|| self.add_index(space))
    }

    #[cold]
    fn add_index(&mut self, space: u8) -> usize {
        let at = self.spaces.partition_point(|index| index.space < space);
        self.spaces.insert(at, SpaceIndex { space, ..SpaceIndex::default() });
        at
    }

    #[inline(always)]
    fn insert(&mut self, hash: u32, slot: KeySlot) {
        if let Some(scope) = scope_of(&slot.key).filter(|_| !version_of(&slot.key).is_null()) {
            self.versioned.insert(*scope);
        }
        let at = self.index_of(space_of(&slot.key));
        let slot = self.slots.insert(slot);
        let index = &mut self.spaces[at];
        index.by_hash.insert_unique(widen(hash), (hash, slot), |(hash, _)| widen(*hash));
        index.order.insert(&self.slots, slot);
    }

    fn remove(&mut self, hash: u32, slot: u32) {
        let at = self.index_of(space_of(&self.slots[slot].key));
        let index = &mut self.spaces[at];
        let indexed = index.by_hash.find_entry(widen(hash), |(_, other)| *other == slot);
        indexed.expect("every slot is indexed").remove();
        index.order.remove(&self.slots, slot);
        let KeySlot { key, entry } = self.slots.remove(slot);
        self.weight -= weight_of(&key, &entry);
    }

    /// Adds the bytes of an inline shard to the estimated replay time.
    pub(super) const fn logged(&mut self, bytes: u64) {
        self.replay_micros += bytes / REPLAY_BYTES_PER_MICRO;
    }

    /// Drops the entries in a range of keys without leaving removals.
    pub(crate) fn drop_range(&mut self, start: &[u8], end: Option<&[u8]>) {
        self.index_unsettled(u64::MAX);
        let indexes = self.indexes_in(start, end);
        let slots: Vec<u32> =
            indexes.flat_map(|it| it.order.range(&self.slots, start, end)).collect();
        for slot in slots {
            self.remove(self.hash(&self.slots[slot].key), slot);
        }
        debug_assert_eq!(
            self.weight == 0,
            self.len() == 0,
            "only an empty memtable has zero weight"
        );
    }

    /// The entries from `start` (inclusive) to `end` (exclusive).
    pub fn range<'a>(
        &'a self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a Bytes, &'a MemtableEntry)> {
        self.indexes_in(start, end).flat_map(move |index| {
            let slots = index.order.range(&self.slots, start, end).map(|slot| {
                Counter::EntriesRead.count(1);
                self.item(slot)
            });
            if index.space == UNSETTLED_SPACE {
                Either::Left(slots.chain(self.unsettled.range(start, end)))
            } else {
                Either::Right(slots)
            }
        })
    }

    fn indexes_in<'a>(
        &'a self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = &'a SpaceIndex> + use<'a> {
        let spaces = space_of(start)..=end.map_or(u8::MAX, space_of);
        self.spaces.iter().filter(move |index| spaces.contains(&index.space))
    }

    /// Its estimated memory in bytes.
    #[must_use]
    pub const fn weight(&self) -> u64 {
        self.weight
    }

    /// The estimated CPU time to rebuild the memtable from the log. Changes that undo each other
    /// take no memory, but do add to this time. Each key that a replay added is charged as a read
    /// from a run. After a long replay the estimate is therefore high, and the memtable is flushed
    /// soon.
    #[must_use]
    pub(crate) const fn replay_micros(&self) -> u64 {
        self.replay_micros
    }

    /// The number of keys, including removals.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slots.len() + self.unsettled.len()
    }

    /// All entries, in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &MemtableEntry)> {
        self.range(&[], None)
    }
}
