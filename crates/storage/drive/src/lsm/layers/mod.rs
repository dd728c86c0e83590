//! [`Layers`]: reads the memtable, the flushing memtable and the [`Base`] as one ordered map, in
//! which the newest layer that has a key wins (docs/internals/drive.md).
//!
//! The *base* is the layer below the memtables: the sorted runs and the index. A *decision* is one
//! attempt to process a request under the drive's lock. The *basis* of a value is the log batch
//! that must be durable before a reply may depend on the value. A *removal* is the record of a
//! deleted key, which hides the key's values in older runs.
//!
//! Once replay is over, only [`Layers::scan_blocking`] waits for the device. Other reads return
//! [`BaseError::Waits`] if the base lacks something in memory. The request is then decided again
//! after an I/O thread has loaded the data.
//!
//! `lsm::corruption` defines when a corrupt range is *hidden*, *open*, *filled* or *silent*.

pub(crate) mod deleted;
mod fronts;
mod hidden;
mod key_order;
mod lookup_cache;
mod memtable;
pub(crate) mod plain;
mod slots;
#[cfg(test)]
mod tests;
mod unsettled;

use std::{cell::RefCell, sync::Arc};

use bytes::Bytes;
use holdfast_drive_api::{CorruptRange, member::Gap};
use holdfast_trace::Counter;
use holdfast_types::OperationId;
use itertools::{EitherOrBoth, Itertools};
use parking_lot::Mutex;

pub use self::memtable::{Memtable, MemtableEntry};
pub use crate::lsm::base::{Base, BaseError, BasePage, Depth, Missing, VersionSpan};

pub use crate::lsm::key_range::prefix_end;
use crate::{
    id_map::IdMap,
    lsm::{
        base::DecodedPage,
        corruption::CorruptRanges,
        prefetched::Prefetched,
        published::{BasePublisher, PublishedBase},
        runs::CorruptBlockRange,
    },
    value::{
        LOCATION_SPACE, LocationRecord, PendingPrefix, RegisterRecord, UNSETTLED_SPACE, Value,
    },
};

use self::{deleted::DeletedRanges, lookup_cache::LookupCache};

/// The most records in one page from the base. A page of a listing may need several of these.
pub(crate) const PAGE_RECORDS: usize = 1024;

/// A scan that may return a partial result ends after I/O threads have read this many pages for it.
/// That is well below the number of times that a request may wait for those threads.
pub(crate) const PAGES_MAX: usize = 16;

/// The most times that a page's *budget* doubles. The budget is the number of removed keys that the
/// page may read past. For a request that cannot end early, it doubles with each page after the
/// first [`PAGES_MAX`]. The request can then pass ten million removed keys before it reaches its
/// limit on waits for I/O threads.
const BUDGET_DOUBLINGS_MAX: usize = 6;

/// The most shard locations that are kept for Settles, in about 3 MB. A memtable is usually flushed
/// before there are that many.
const KEPT_LOCATIONS_MAX: usize = 16_384;

/// From this many keys on, looking them up under the drive's lock costs more than making the
/// request wait while an I/O thread loads them.
const BULK_KEYS_MIN: usize = 16;

/// The result of a lookup.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// The value, if the key is held.
    pub value: Option<Arc<Value>>,
    /// The batch that a reply must wait for if it depends on this result.
    pub basis: u64,
}

/// Records of a range.
#[derive(Debug, Default)]
pub struct Page {
    /// Keys and values, in strictly ascending order.
    pub items: Vec<(Bytes, Arc<Value>)>,
    /// The highest basis in the covered part of the range, including that of removed keys.
    pub basis: u64,
    /// Where the range continues; `None` if the page reaches the end of the range.
    pub next: Option<Bytes>,
    /// Set on an empty page that stands for a corrupt range.
    pub gap: Option<Gap>,
    /// The registers that end a front, in ascending order. Their keys' older versions are left out.
    pub cuts: Vec<Bytes>,
    /// About how many removed keys were read.
    pub removed: usize,
    /// A sample of the removed keys in ascending order, each with the number of removed keys that
    /// it stands for.
    pub removed_marks: Vec<(Bytes, usize)>,
}

impl Page {
    /// The number of records that were read for the page, including removed ones.
    #[must_use]
    pub const fn cost(&self) -> usize {
        self.items.len() + self.removed
    }

    /// Adds what the newest layer has for a key.
    fn add(&mut self, key: &Bytes, found: Found) {
        self.basis = self.basis.max(found.basis);
        if let Some(value) = found.value {
            self.items.push((key.clone(), value));
        } else {
            self.removed += 1;
            self.removed_marks.push((key.clone(), 1));
        }
    }

    /// Ends the page at `next`, and adds the removed keys of the base's page `below`. All of them
    /// are counted, but only the elements of `removed_marks` before `next` are kept.
    fn end_at(mut self, next: Option<Bytes>, below: &DecodedPage) -> Self {
        let is_inside = |(key, _): &&(Bytes, usize)| next.as_ref().is_none_or(|next| key < next);
        self.removed += below.removed.count;
        self.removed_marks.extend(below.removed.marks.iter().take_while(is_inside).cloned());
        self.removed_marks.sort();
        Self { next, ..self }
    }

    /// Removes `items` and `cuts` from the page, and returns them merged in key order. A cut has
    /// the value `None`, and comes after the item with the same register.
    pub(crate) fn take_with_cuts(
        &mut self,
    ) -> impl Iterator<Item = (Bytes, Option<Arc<Value>>)> + use<> {
        let items = std::mem::take(&mut self.items).into_iter();
        let cuts = std::mem::take(&mut self.cuts).into_iter().map(|register| (register, None));
        items.map(|(key, value)| (key, Some(value))).merge_by(cuts, |item, cut| item.0 <= cut.0)
    }

    /// An empty page that reports a gap from `first` up to `behind`, but not beyond `end`.
    fn hidden(first: &[u8], behind: Option<Bytes>, end: Option<&[u8]>) -> Self {
        let next = behind.filter(|behind| end.is_none_or(|end| behind[..] < *end));
        let end = next.clone().or_else(|| end.map(Bytes::copy_from_slice));
        let gap = Gap { first: Bytes::copy_from_slice(first), end };
        Self { next, gap: Some(gap), ..Self::default() }
    }
}

/// The memtable, the flushing memtable and the base, from newest to oldest.
pub(crate) struct Layers {
    memtable: Memtable,
    flushing: Option<Arc<Memtable>>,
    base: Arc<dyn Base>,
    /// Whether the log is being replayed. The memtable then keeps every removal, because the index
    /// may be ahead of the runs that replay reads, and may contain keys that were removed later.
    replaying: bool,
    /// The recorded corrupt ranges. A lookup fails if its key is in a silent range. Replay instead
    /// treats the keys of hidden ranges as absent.
    corruption: CorruptRanges,
    /// Corrupt ranges that were found since the last [`Self::take_found_corruption`].
    met: Mutex<Vec<CorruptBlockRange>>,
    /// What was loaded for the current decision.
    prefetched: Prefetched,
    /// Shard locations that earlier Accepts loaded from this generation of the base, and that their
    /// Settles will need.
    kept_locations: IdMap<OperationId, Arc<Value>>,
    /// What the current decision has looked up.
    looked_up: RefCell<LookupCache>,
    generation: u64,
    publisher: BasePublisher,
    /// The one value that all pending items share, because their keys hold all their information.
    pending: Arc<Value>,
    /// Ranges that contain only settled tombstones.
    pub deleted: DeletedRanges,
    /// Ranges that contain only settled tombstones and keys whose latest version is a settled
    /// delete marker. Among uploads, the completed ones take the place of those keys.
    pub marked: DeletedRanges,
}

impl Layers {
    /// An empty memtable above `base`, ready for replay. Lookups wait for the device until
    /// [`Self::set_base`] is called. After that they use only memory, or return
    /// [`BaseError::Waits`].
    #[must_use]
    pub fn new(base: Arc<dyn Base>) -> Self {
        Self {
            memtable: Memtable::default(),
            flushing: None,
            base,
            replaying: true,
            corruption: CorruptRanges::default(),
            met: Mutex::default(),
            prefetched: Prefetched::default(),
            kept_locations: IdMap::default(),
            looked_up: RefCell::default(),
            generation: 0,
            publisher: BasePublisher::default(),
            pending: Arc::new(Value::Pending),
            deleted: DeletedRanges::default(),
            marked: DeletedRanges::default(),
        }
    }

    /// The base and its *generation*, for I/O threads. The generation rises when replay ends, when
    /// a memtable has been flushed, and when the corrupt ranges change.
    #[must_use]
    pub fn base(&self) -> (Arc<dyn Base>, u64) {
        (self.base.clone(), self.generation)
    }

    /// The base and its generation, for callers that search it before they lock the drive.
    pub(crate) fn published_base(&self) -> PublishedBase {
        self.publisher.subscribe()
    }

    /// Starts a decision, which borrows the data that was loaded for it until
    /// [`Self::end_decision`]. Data from an earlier generation of the base is discarded
    /// (INV-SEARCH-1).
    pub(crate) fn begin_decision(&mut self, prefetched: &mut Prefetched) {
        self.forget_lookups();
        if prefetched.generation() != self.generation {
            *prefetched = Prefetched::default();
        }
        std::mem::swap(&mut self.prefetched, prefetched);
    }

    /// Ends a decision, and returns its data to where [`Self::begin_decision`] took it from.
    pub(crate) fn end_decision(&mut self, prefetched: &mut Prefetched) {
        self.forget_lookups();
        std::mem::swap(&mut self.prefetched, prefetched);
    }

    /// Keeps the location of an operation's shard for later decisions, if it was loaded for the
    /// current decision. The location comes from the base, so it is dropped when the base's
    /// generation ends (INV-SEARCH-1).
    pub(crate) fn keep_location(&mut self, operation: OperationId) {
        if let Some(Some(value)) = self.prefetched.key(&LocationRecord::key(operation))
            && self.prefetched.generation() == self.generation
            && self.kept_locations.len() < KEPT_LOCATIONS_MAX
        {
            self.kept_locations.insert(operation, value.clone());
        }
    }

    /// Clears the lookup cache, because the decision has ended or the base has changed.
    pub(crate) fn forget_lookups(&mut self) {
        self.looked_up.get_mut().clear();
    }

    /// The number of pages that I/O threads have read for the current request.
    pub(crate) const fn pages_prefetched(&self) -> usize {
        self.prefetched.page_count()
    }

    /// The start of the first segment after `position` that was loaded for the current request.
    pub(crate) fn segment_after(&self, position: &[u8]) -> Option<&Bytes> {
        self.prefetched.segment_after(position)
    }

    /// The number of deleted keys that the current request has read and cached, in all its
    /// attempts.
    pub(crate) const fn deleted_cached(&self) -> usize {
        self.prefetched.deleted_cached
    }

    /// The memtable.
    #[must_use]
    pub const fn memtable(&self) -> &Memtable {
        &self.memtable
    }

    /// The estimated memory of both memtables, in bytes.
    #[must_use]
    pub(crate) fn weight(&self) -> u64 {
        self.memtable.weight() + self.flushing.as_ref().map_or(0, |flushing| flushing.weight())
    }

    /// Puts or removes a key. `was_absent` says that no layer had a value for it.
    pub fn put(&mut self, key: Bytes, value: Option<Value>, basis: u64, was_absent: bool) {
        match &value {
            Some(value @ Value::Register(_)) => {
                self.deleted.note_write(&key, value, basis);
                self.marked.note_change(&key, Some(value), basis);
            }
            None => self.marked.note_change(&key, None, basis),
            Some(_) => {}
        }
        let value = value.map(|value| match value {
            Value::Pending => self.pending.clone(),
            value => Arc::new(value),
        });
        if value.is_none() && !self.replaying && key.first() <= Some(&LOCATION_SPACE) {
            // Cache the removal, because the memtable may drop the key altogether, and a new lookup
            // in the base might have to wait for the device.
            self.looked_up.get_mut().note(&key, &Found { value: None, basis });
        }
        self.looked_up.get_mut().note_write(&key);
        self.memtable.put(key, value, basis, was_absent && !self.replaying);
    }

    /// Adds the pending item of a register's unsettled head to the memtable's queue, which avoids
    /// building the item's key. Returns `false` during replay, for other kinds of pending items,
    /// and if the item's time is not the latest. [`Self::put`] then has to add the item.
    pub(crate) fn add_unsettled(&mut self, prefix: PendingPrefix, register: &Bytes) -> bool {
        let Some(time) = prefix.unsettled_time().filter(|_| !self.replaying) else { return false };
        self.looked_up.get_mut().note_write(&[UNSETTLED_SPACE]);
        self.memtable.add_unsettled(time, register)
    }

    /// Removes a pending item that [`Self::add_unsettled`] has queued, without building its key.
    /// Returns `false` if the item is not in the queue. [`Self::put`] then has to remove it.
    pub(crate) fn remove_unsettled(&mut self, prefix: PendingPrefix, register: &[u8]) -> bool {
        let Some(time) = prefix.unsettled_time() else { return false };
        self.looked_up.get_mut().note_write(&[UNSETTLED_SPACE]);
        self.memtable.remove_unsettled(time, register)
    }

    /// Changes a register in place, and keeps its basis. `None` if it is not in the memtable.
    pub(crate) fn update_register<T>(
        &mut self,
        register: &Bytes,
        change: impl FnOnce(&mut RegisterRecord) -> T,
    ) -> Option<T> {
        self.looked_up.get_mut().note_write(register);
        let mut outcome = None;
        let entry = self.memtable.update(register, |value| {
            if let Value::Register(record) = value {
                outcome = Some(change(record));
            }
        })?;
        self.deleted.note_write(register, entry.value.as_deref()?, entry.basis);
        self.marked.note_change(register, entry.value.as_deref(), entry.basis);
        outcome
    }

    /// Adds the bytes of an inline shard to the estimated replay time.
    pub(crate) const fn logged(&mut self, bytes: u64) {
        self.memtable.logged(bytes);
    }

    /// The items of both memtables in a range of keys, first those of the flushing one.
    pub(crate) fn above_base<'a>(
        &'a self,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = (&'a Bytes, Option<&'a Value>)> {
        let layers = self.flushing.as_deref().into_iter().chain([&self.memtable]);
        let slots = layers.flat_map(|layer| layer.range(start, Some(end)).collect::<Vec<_>>());
        slots.map(|(key, slot)| (key, slot.value.as_deref()))
    }

    /// Turns the memtable into the flushing memtable, and starts an empty one.
    ///
    /// # Panics
    /// If a flush is already in progress.
    pub(crate) fn switch_memtable(&mut self) -> Arc<Memtable> {
        assert!(self.flushing.is_none(), "one memtable is written at a time");
        let flushing = Arc::new(std::mem::take(&mut self.memtable));
        self.flushing = Some(flushing.clone());
        flushing
    }

    /// Whether there is a flushing memtable.
    #[must_use]
    pub(crate) const fn is_flushing(&self) -> bool {
        self.flushing.is_some()
    }

    /// Drops the flushing memtable from the layers, now that the base has its run. Returns the
    /// memtable so that another thread can free it, which takes a while.
    ///
    /// # Panics
    /// If no flush is in progress.
    pub fn flushed(&mut self) -> Arc<Memtable> {
        let flushed = self.flushing.take().expect("a memtable flush is in progress");
        self.base_changed();
        flushed
    }

    fn base_changed(&mut self) {
        self.generation += 1;
        self.kept_locations.clear();
        self.publisher.publish(&self.base, self.generation);
        self.forget_lookups();
    }

    /// Ends replay and switches to `base`. The new base must have the same content as the old one,
    /// except that it may have newer values for keys that are in the memtable.
    pub(crate) fn set_base(&mut self, base: Arc<dyn Base>) {
        self.base = base;
        self.replaying = false;
        self.corruption_changed();
    }

    /// The memtables, newest first.
    fn memtables(&self) -> impl Iterator<Item = &Memtable> {
        std::iter::once(&self.memtable).chain(self.flushing.as_deref())
    }

    /// The base's value of a key.
    fn base_get(&self, key: &[u8]) -> Result<Option<Arc<Value>>, BaseError> {
        if self.replaying {
            let held = self.replayed_get(key)?;
            return held.map(|bytes| self.base.decode(key, &bytes)).transpose();
        }
        let waits = || BaseError::Waits(Missing::Keys(vec![Bytes::copy_from_slice(key)]));
        if let Some(operation) = LocationRecord::operation_of(key)
            && let Some(kept) = self.kept_locations.get(&operation)
        {
            return Ok(Some(kept.clone()));
        }
        let held = self.note_if_corrupt(self.base.try_get(key))?.ok_or_else(waits)?;
        held.map(|bytes| self.base.decode(key, &bytes)).transpose()
    }

    /// The base's page of a range. After replay, only I/O threads read pages, because a page spans
    /// many blocks.
    fn base_page(
        &self,
        depth: Depth,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Arc<DecodedPage>, BaseError> {
        if self.replaying {
            return Ok(Arc::new(self.base.scan(start, end, limit)?.try_into()?));
        }
        if let Some(page) = self.prefetched.segment(start).and_then(|it| it.page(start, end, limit))
        {
            return Ok(Arc::new(page));
        }
        if let Some(page) = self.prefetched.page(start, end, depth) {
            return Ok(page.clone());
        }
        if self.base.is_empty() {
            return Ok(Arc::default());
        }
        let (start, end) = (Bytes::copy_from_slice(start), end.map(Bytes::copy_from_slice));
        let doublings = self.pages_prefetched().saturating_sub(PAGES_MAX);
        let budgets = 1 << doublings.min(BUDGET_DOUBLINGS_MAX);
        Err(BaseError::Waits(Missing::Page { start, end, limit, depth, budgets }))
    }

    /// Ensures that lookups of these keys will not wait during the current decision.
    ///
    /// # Errors
    /// [`BaseError::Waits`] with all keys that must be loaded first; otherwise as [`Self::get`].
    pub fn ready(&self, keys: impl IntoIterator<Item: AsRef<[u8]>>) -> Result<(), BaseError> {
        Self::ready_by(keys, |key| self.get(key))
    }

    /// As [`Self::ready`], but leaves the search of the base to an I/O thread if many keys need it.
    ///
    /// # Errors
    /// As [`Self::ready`].
    pub(crate) fn ready_in_bulk(&self, mut keys: Vec<Bytes>) -> Result<(), BaseError> {
        keys.retain(|key| {
            self.prefetched.key(key).is_none() && self.memtables().all(|it| it.get(key).is_none())
        });
        if keys.len() >= BULK_KEYS_MIN && !self.base.is_empty() {
            return Err(BaseError::Waits(Missing::Keys(keys)));
        }
        self.ready(keys)
    }

    /// As [`Self::ready`], for [`Self::get_counted`].
    ///
    /// # Errors
    /// As [`Self::ready`].
    pub(crate) fn ready_counted(
        &self,
        keys: impl IntoIterator<Item = Bytes>,
    ) -> Result<(), BaseError> {
        Self::ready_by(keys, |key| self.get_counted(key))
    }

    fn ready_by(
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        get: impl Fn(&[u8]) -> Result<Found, BaseError>,
    ) -> Result<(), BaseError> {
        let mut missing = Vec::new();
        for key in keys {
            match get(key.as_ref()) {
                Ok(_) => {}
                Err(BaseError::Waits(_)) => missing.push(Bytes::copy_from_slice(key.as_ref())),
                Err(error) => return Err(error),
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(BaseError::Waits(Missing::Keys(missing))) }
    }

    /// The value of a key.
    ///
    /// # Errors
    /// If the key is in a silent range or a corrupt block, is not in memory, or cannot be read.
    #[inline(always)]
    pub fn get(&self, key: &[u8]) -> Result<Found, BaseError> {
        if !self.replaying
            && let Some(range) = self.corruption.of(key)
        {
            return Err(BaseError::Corrupt(range.into()));
        }
        self.get_counted(key)
    }

    /// As [`Self::get`], but also reads ranges that are being recounted. The recount uses this.
    ///
    /// # Errors
    /// If the lookup in the base fails or has to wait.
    pub(crate) fn get_counted(&self, key: &[u8]) -> Result<Found, BaseError> {
        Counter::EntriesRead.count(1);
        let cached = self.looked_up.borrow().get(key);
        if (cached.is_none() || !self.looked_up.borrow().is_current(key))
            && let Some(entry) = self.memtable.get(key).or_else(|| self.get_flushing(key))
        {
            return Ok(entry.found());
        }
        if let Some(found) = cached {
            return Ok(found);
        }
        if let Some(held) = self.prefetched.key(key) {
            let found = Found { value: held.clone(), basis: 0 };
            self.looked_up.borrow_mut().note_if_cheap(key, &found);
            return Ok(found);
        }
        self.get_from_base(key)
    }

    fn get_flushing(&self, key: &[u8]) -> Option<&MemtableEntry> {
        self.flushing.as_deref()?.get(key)
    }

    #[inline(never)]
    fn get_from_base(&self, key: &[u8]) -> Result<Found, BaseError> {
        let found = Found { value: self.base_get(key)?, basis: 0 };
        if !self.replaying {
            self.looked_up.borrow_mut().note(key, &found);
        }
        Ok(found)
    }

    /// About `wanted` records from `start` (inclusive) to `end` (exclusive). [`Page::next`] says
    /// where to continue, and even an empty page may not be the last. A silent corrupt range gets a
    /// page of its own, with [`Page::gap`] set.
    ///
    /// # Errors
    /// If the base's page has not been loaded yet or, during replay, cannot be read.
    pub fn scan(&self, start: &[u8], end: Option<&[u8]>, wanted: usize) -> Result<Page, BaseError> {
        self.scan_at(Depth::All, start, end, wanted)
    }

    /// As [`Self::scan_at`], but for replies that count in a quorum: corrupt ranges that are still
    /// being refilled are gaps too.
    ///
    /// # Errors
    /// As [`Self::scan`].
    pub(crate) fn scan_counting(
        &self,
        depth: Depth,
        start: &[u8],
        end: Option<&[u8]>,
        wanted: usize,
    ) -> Result<Page, BaseError> {
        self.scan_to(self.corruption.first_unfilled_in(start, end), depth, start, end, wanted)
    }

    fn scan_to(
        &self,
        gap: Option<&CorruptRange>,
        depth: Depth,
        start: &[u8],
        end: Option<&[u8]>,
        wanted: usize,
    ) -> Result<Page, BaseError> {
        let limit = wanted.clamp(1, PAGE_RECORDS);
        let read = |end| {
            let below = self.base_page(depth, start, end, limit)?;
            Ok(match depth {
                Depth::All => self.merge_page(start, end, limit, &below),
                Depth::Fronts => self.merge_fronts(start, end, limit, &below),
            })
        };
        let Some(hidden) = gap.filter(|_| !self.replaying) else { return read(end) };
        if hidden.holds(start) {
            return Ok(Page::hidden(start, hidden.end_key(), end));
        }
        // The page ends before the corrupt range, and the next one reports the gap.
        let mut page = read(Some(&hidden.start[..]))?;
        page.next.get_or_insert_with(|| hidden.start.clone());
        Ok(page)
    }

    /// As [`Self::scan`], but waits for the device and also reads within recorded corrupt ranges. A
    /// corrupt block becomes a gap, and is noted. For audits, and for use before the drive serves.
    ///
    /// # Errors
    /// If the device fails, or a value is malformed.
    pub(crate) fn scan_blocking(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<Page, BaseError> {
        let mut until = end.map(Bytes::copy_from_slice);
        loop {
            match self.base.scan(start, until.as_deref(), PAGE_RECORDS) {
                // Retry up to the corrupt range. The loop ends because `until` falls each time.
                Err(BaseError::Corrupt(met)) => {
                    self.note_corrupt_range(met.clone());
                    if met.start[..] <= *start {
                        return Ok(Page::hidden(start, met.end, end));
                    }
                    until = Some(met.start);
                }
                below => {
                    let below = below?.try_into()?;
                    let mut page = self.merge_page(start, until.as_deref(), PAGE_RECORDS, &below);
                    if until.as_deref() != end {
                        page.next = page.next.or(until);
                    }
                    return Ok(page);
                }
            }
        }
    }

    fn merge_page(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
        below: &DecodedPage,
    ) -> Page {
        // Each layer is read up to some key, and the page ends at the lowest of those.
        let mut next = below.next();
        let flushing = self.flushing.as_deref();
        for layer in flushing.into_iter().chain([&self.memtable]) {
            let beyond = layer.range(start, next.as_deref().or(end)).nth(limit);
            next = beyond.map(|(key, _)| key.clone()).or(next);
        }
        let until = next.as_deref().or(end);
        // The newest layer wins. Comparisons are expensive because the keys of a bucket share a
        // long prefix, so this merge makes at most one for each key, and none once a side is
        // exhausted.
        let above = self.above(start, until);
        let inside = |key: &[u8]| next.as_ref().is_none_or(|next| key < &next[..]);
        let stored = below.items.iter().take_while(|(key, _)| inside(key));
        let mut page = Page::default();
        for held in above.merge_join_by(stored, |(key, _), (at, _)| (*key).cmp(at)) {
            match held {
                EitherOrBoth::Right(item) => page.items.push(item.clone()),
                EitherOrBoth::Left((key, slot)) | EitherOrBoth::Both((key, slot), _) => {
                    page.add(key, slot.found());
                }
            }
        }
        page.end_at(next.clone(), below)
    }
}

/// The smallest key that is greater than `key`.
fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}
