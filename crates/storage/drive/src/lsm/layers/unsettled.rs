//! [`UnsettledQueue`]: a memtable's newest pending items of unsettled entries.
//!
//! An Accept normally adds such an item, and its Settle removes it within about 100 ms. The items'
//! keys sort by the time of the Accept, so a queue keeps them in order without the memtable's
//! indexes.
//!
//! A *space* is all keys with the same first byte, and these items have a space of their own. The
//! queue is sorted by time, and its items are newer than all keys of that space in the memtable's
//! indexes. To keep that true, the memtable indexes a key with time T only after it has moved all
//! queued items up to T into its indexes.

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;

use crate::value::{PendingPrefix, UNSETTLED_SPACE, Value};

use super::{MemtableEntry, key_order::bytes_after};

/// The most items, including removed ones: the Accepts of a quarter of a second on a busy drive.
const ITEMS_MAX: usize = 4096;

/// The bytes of a key before the register: the space and the time.
pub(super) const PREFIX_BYTES: usize = 9;

#[derive(Debug)]
pub(super) struct UnsettledQueue {
    /// Sorted by time. A removed item stays as `None` until it reaches the front.
    items: VecDeque<(u64, Option<QueuedItem>)>,
    /// The number of items that were not removed.
    len: usize,
    /// The latest time of any key of this space that the memtable was given.
    latest: u64,
    /// The memtable entry that all items share.
    entry: MemtableEntry,
}

#[derive(Debug)]
struct QueuedItem {
    register: Bytes,
    /// The item's key. It is built on demand, because most items are removed before any scan sees
    /// them.
    key: OnceLock<Bytes>,
}

impl QueuedItem {
    fn key(&self, time: u64) -> &Bytes {
        self.key.get_or_init(|| PendingPrefix::unsettled(time).key(&self.register).into())
    }
}

/// The time in the key of an unsettled item; `None` for other keys.
#[inline]
pub(super) fn time_of(key: &[u8]) -> Option<u64> {
    (key.first() == Some(&UNSETTLED_SPACE)).then(|| u64::from_be_bytes(bytes_after(key, 1)))
}

impl Default for UnsettledQueue {
    fn default() -> Self {
        let entry = MemtableEntry { value: Some(Arc::new(Value::Pending)), basis: 0, fresh: true };
        Self { items: VecDeque::new(), len: 0, latest: 0, entry }
    }
}

impl UnsettledQueue {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn entry(&self) -> &MemtableEntry {
        &self.entry
    }

    /// Records the time of a key that is added to the memtable. Returns whether it is the latest so
    /// far, so that the key may be pushed.
    pub(super) fn note(&mut self, time: u64) -> bool {
        let is_latest = time > self.latest;
        self.latest = self.latest.max(time);
        is_latest
    }

    /// Adds an item. If the queue is full, this evicts the oldest item and returns its key.
    pub(super) fn push(&mut self, time: u64, register: Bytes) -> Option<Bytes> {
        debug_assert!(
            self.items.back().is_none_or(|(last, _)| *last < time),
            "timestamps increase"
        );
        let evicted = if self.items.len() < ITEMS_MAX { None } else { self.pop_through(time) };
        self.items.push_back((time, Some(QueuedItem { register, key: OnceLock::new() })));
        self.len += 1;
        evicted
    }

    /// Removes the first item and returns its key, unless it is later than `time`.
    pub(super) fn pop_through(&mut self, time: u64) -> Option<Bytes> {
        let (first, item) = self.items.front().filter(|(first, _)| *first <= time)?;
        let key = item.as_ref()?.key(*first).clone();
        self.remove_at(0);
        Some(key)
    }

    /// Removes the item of a register. Returns `false` if it is not here.
    pub(super) fn remove(&mut self, time: u64, register: &[u8]) -> bool {
        self.find(time, register).map(|at| self.remove_at(at)).is_some()
    }

    /// The entry of a key, if it is here.
    pub(super) fn get(&self, key: &[u8]) -> Option<&MemtableEntry> {
        self.find(time_of(key)?, key.get(PREFIX_BYTES..)?).map(|_| &self.entry)
    }

    /// The items from `start` up to, not including, `end`.
    pub(super) fn range<'a>(
        &'a self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a Bytes, &'a MemtableEntry)> + use<'a> {
        let from = self.count_before(start);
        let to = end.map_or(self.items.len(), |end| self.count_before(end)).max(from);
        self.items
            .range(from..to)
            .filter_map(|(time, item)| Some((item.as_ref()?.key(*time), &self.entry)))
    }

    /// The position in `items` that separates the items below `key` from the others.
    fn count_before(&self, key: &[u8]) -> usize {
        let Some(time) = time_of(key) else {
            return if key < &[UNSETTLED_SPACE][..] { 0 } else { self.items.len() };
        };
        self.items.partition_point(|(other, item)| {
            *other < time
                || (*other == time && item.as_ref().is_some_and(|item| item.key(time)[..] < *key))
        })
    }

    fn find(&self, time: u64, register: &[u8]) -> Option<usize> {
        let at = if self.items.front()?.0 == time {
            0
        } else {
            self.items.binary_search_by_key(&time, |(time, _)| *time).ok()?
        };
        self.items[at].1.as_ref().filter(|item| item.register == register).map(|_| at)
    }

    fn remove_at(&mut self, at: usize) {
        if at == 0 {
            self.items.pop_front();
        } else {
            self.items[at].1 = None;
        }
        self.len -= 1;
        while self.items.front().is_some_and(|(_, item)| item.is_none()) {
            self.items.pop_front();
        }
    }
}
