//! [`Memtable`]: the net state of the log's tail, above a [`Base`] that holds the rest; and [`Layers`],
//! which answers from both (docs/internals/drive.md).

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

use std::{cell::RefCell, sync::Arc};

use bytes::Bytes;
use holdfast_drive_api::{RotRange, member::Gap};
use itertools::{EitherOrBoth, Itertools};
use parking_lot::Mutex;

pub use self::memtable::{Memtable, MemtableEntry};
pub use crate::lsm::base::{Base, BaseError, BasePage, Depth, Missing, VersionSpan};

pub use crate::lsm::key_range::prefix_end;
use crate::{
    lsm::{
        base::DecodedPage,
        prefetched::Prefetched,
        published::{BasePublisher, PublishedBase},
        rot::RotRanges,
        runs::RottenRange,
    },
    value::{PLACE_SPACE, RegisterRecord, Value},
};

use self::{deleted::DeletedRanges, lookup_cache::LookupCache};

/// Records of one page asked from the base: a page of a list is a few of them.
const PAGE_RECORDS: usize = 1024;

/// Pages read by I/O threads at which a scan ends: well below the rounds that a request may wait.
pub(crate) const PAGES_MAX: usize = 16;

/// A request that cannot end early doubles the budget of removed keys with each further page, up
/// to this many times. Its rounds then cover ten million of them.
const BUDGET_DOUBLINGS_MAX: usize = 6;

/// A value and the batch that answers resting on it wait for.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// The value, if the key is held.
    pub value: Option<Arc<Value>>,
    /// The batch.
    pub basis: u64,
}

/// Records of a range.
#[derive(Debug, Default)]
pub struct Page {
    /// Keys, strictly rising, and values.
    pub items: Vec<(Bytes, Arc<Value>)>,
    /// Highest basis of all slots in the part of the range looked at, removed keys included.
    pub basis: u64,
    /// Where the part of the range that was not looked at begins; `None` when all was.
    pub next: Option<Bytes>,
    /// Set on a page that shows nothing: all it covers is hidden by rot.
    pub gap: Option<Gap>,
    /// Registers that end a front, rising: what their key has behind them is left out.
    pub cuts: Vec<Bytes>,
    /// About how many removed keys were read.
    pub removed: usize,
    /// Some of the removed keys, rising, each with the number of those that it stands for.
    pub removed_marks: Vec<(Bytes, usize)>,
}

impl Page {
    /// The records that it has cost, removed ones included.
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

    /// Ends the page at `next`, and adds the removed keys of the base before that.
    fn end_at(mut self, next: Option<Bytes>, below: &DecodedPage) -> Self {
        let is_inside = |(key, _): &&(Bytes, usize)| next.as_ref().is_none_or(|next| key < next);
        self.removed += below.removed.count;
        self.removed_marks.extend(below.removed.marks.iter().take_while(is_inside).cloned());
        self.removed_marks.sort();
        Self { next, ..self }
    }

    /// Takes the items and cuts in order. A cut has no value, and follows the item of its register.
    pub(crate) fn take_with_cuts(
        &mut self,
    ) -> impl Iterator<Item = (Bytes, Option<Arc<Value>>)> + use<> {
        let items = std::mem::take(&mut self.items).into_iter();
        let cuts = std::mem::take(&mut self.cuts).into_iter().map(|register| (register, None));
        items.map(|(key, value)| (key, Some(value))).merge_by(cuts, |item, cut| item.0 <= cut.0)
    }

    /// The page that says that nothing is known from `first` up to `behind`.
    fn hidden(first: &[u8], behind: Option<Bytes>, end: Option<&[u8]>) -> Self {
        let next = behind.filter(|behind| end.is_none_or(|end| behind[..] < *end));
        let end = next.clone().or_else(|| end.map(Bytes::copy_from_slice));
        let gap = Gap { first: Bytes::copy_from_slice(first), end };
        Self { next, gap: Some(gap), ..Self::default() }
    }
}

/// Memtable above flushing memtable above base.
pub(crate) struct Layers {
    memtable: Memtable,
    flushing: Option<Arc<Memtable>>,
    base: Arc<dyn Base>,
    /// While the log is replayed every removal is kept: the index that answers afterwards may be
    /// ahead of the runs that replay reads from, and hold what was removed since.
    replaying: bool,
    /// Keys that rot hides: nothing is answered for them. Replay takes what it does not show as absent.
    rot: RotRanges,
    /// Rot met since [`Self::take_met`].
    met: Mutex<Vec<RottenRange>>,
    /// What was brought up for the decision being made.
    prefetched: Prefetched,
    /// What the decision being made has looked up.
    looked_up: RefCell<LookupCache>,
    generation: u64,
    publisher: BasePublisher,
    /// The value of all pending items.
    pending: Arc<Value>,
    /// Where scans find nothing but settled tombstones.
    pub deleted: DeletedRanges,
    /// Where they find nothing but those and keys behind delete markers.
    marked: DeletedRanges,
}

impl Layers {
    /// An empty memtable above `base`. Until [`Self::set_base`] look-ups wait for the device; from
    /// then on they answer from memory, or [`BaseError::Waits`].
    #[must_use]
    pub fn new(base: Arc<dyn Base>) -> Self {
        Self {
            memtable: Memtable::default(),
            flushing: None,
            base,
            replaying: true,
            rot: RotRanges::default(),
            met: Mutex::default(),
            prefetched: Prefetched::default(),
            looked_up: RefCell::default(),
            generation: 0,
            publisher: BasePublisher::default(),
            pending: Arc::new(Value::Pending),
            deleted: DeletedRanges::default(),
            marked: DeletedRanges::default(),
        }
    }

    /// What answers below the memtable, for I/O threads, and its generation.
    #[must_use]
    pub fn base(&self) -> (Arc<dyn Base>, u64) {
        (self.base.clone(), self.generation)
    }

    /// The base and its generation, for callers that search it before they lock the drive.
    pub(crate) fn published_base(&self) -> PublishedBase {
        self.publisher.subscribe()
    }

    /// A decision begins or ends: lets it see what was loaded for it, unless that is of an earlier
    /// generation (INV-SEARCH-1). Returns what was there.
    pub(crate) fn lend(&mut self, prefetched: Prefetched) -> Prefetched {
        self.forget_lookups();
        let is_current = prefetched.generation() == self.generation;
        let current = if is_current { prefetched } else { Prefetched::default() };
        std::mem::replace(&mut self.prefetched, current)
    }

    /// No decision is being made: what was looked up is needed no more.
    pub(crate) fn forget_lookups(&mut self) {
        self.looked_up.get_mut().clear();
    }

    /// Pages that I/O threads have read for the decision being made.
    pub(crate) fn pages_prefetched(&self) -> usize {
        self.prefetched.page_count()
    }

    /// The deleted keys that walks have cached for the decision being made, in all its attempts.
    pub(crate) const fn deleted_cached(&self) -> usize {
        self.prefetched.deleted_cached
    }

    /// The memtable.
    #[must_use]
    pub const fn memtable(&self) -> &Memtable {
        &self.memtable
    }

    /// Roughly the memory of all that is in no run yet: the memtable, and the one that is being written.
    #[must_use]
    pub(crate) fn weight(&self) -> u64 {
        self.memtable.weight() + self.flushing.as_ref().map_or(0, |flushing| flushing.weight())
    }

    /// Puts or removes a key. `was_absent` tells that nothing was held for it.
    pub fn put(&mut self, key: Bytes, value: Option<Value>, basis: u64, was_absent: bool) {
        match &value {
            Some(value @ Value::Register(_)) => {
                self.deleted.note_write(&key, value, basis);
                self.marked.invalidate(&key, Some(value), basis);
            }
            None => _ = self.marked.invalidate(&key, None, basis),
            Some(_) => {}
        }
        let value = value.map(|value| match value {
            Value::Pending => self.pending.clone(),
            value => Arc::new(value),
        });
        if value.is_none() && !self.replaying && key.first() <= Some(&PLACE_SPACE) {
            // The memtable may drop the key altogether, and the base may not answer from memory.
            self.looked_up.get_mut().note(&key, &Found { value: None, basis });
        }
        self.memtable.put(key, value, basis, was_absent && !self.replaying);
    }

    /// Changes a register in place, and keeps its basis. `None` if it is not in the memtable.
    pub(crate) fn update_register<T>(
        &mut self,
        register: &Bytes,
        change: impl FnOnce(&mut RegisterRecord) -> T,
    ) -> Option<T> {
        let mut outcome = None;
        let entry = self.memtable.update(register, |value| {
            if let Value::Register(record) = value {
                outcome = Some(change(record));
            }
        })?;
        self.deleted.note_write(register, entry.value.as_deref()?, entry.basis);
        self.marked.invalidate(register, entry.value.as_deref(), entry.basis);
        outcome
    }

    /// The log holds so many bytes of a shard beside the changes: a replay has to read them.
    pub(crate) const fn logged(&mut self, bytes: u64) {
        self.memtable.logged(bytes);
    }

    /// What lies above the base in a range of keys: older values of a key first.
    pub(crate) fn above_base<'a>(
        &'a self,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = (&'a Bytes, Option<&'a Value>)> {
        let layers = self.flushing.as_deref().into_iter().chain([&self.memtable]);
        let slots = layers.flat_map(|layer| layer.range(start, Some(end)).collect::<Vec<_>>());
        slots.map(|(key, slot)| (key, slot.value.as_deref()))
    }

    /// Sets the memtable aside to be written as a run; changes go to a new one from now on.
    ///
    /// # Panics
    /// When one is set aside already.
    pub(crate) fn switch_memtable(&mut self) -> Arc<Memtable> {
        assert!(self.flushing.is_none(), "one memtable is written at a time");
        let flushing = Arc::new(std::mem::take(&mut self.memtable));
        self.flushing = Some(flushing.clone());
        flushing
    }

    /// Whether a memtable is set aside.
    #[must_use]
    pub(crate) const fn is_flushing(&self) -> bool {
        self.flushing.is_some()
    }

    /// The memtable set aside is part of the base now. It is returned, for to free it takes a while.
    ///
    /// # Panics
    /// When none is set aside.
    pub fn flushed(&mut self) -> Arc<Memtable> {
        let flushed = self.flushing.take().expect("what was written was set aside");
        self.base_changed();
        flushed
    }

    fn base_changed(&mut self) {
        self.generation += 1;
        self.publisher.publish(&self.base, self.generation);
        self.forget_lookups();
    }

    /// Replay is over: answers come from `base` from now on, which holds the same or, for keys in the
    /// memtable, what came later.
    pub(crate) fn set_base(&mut self, base: Arc<dyn Base>) {
        self.base = base;
        self.replaying = false;
        self.rot_changed();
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
        if let Some(held) = self.prefetched.key(key) {
            return Ok(held.clone());
        }
        let held = self.met_in(self.base.try_get(key))?.ok_or_else(waits)?;
        held.map(|bytes| self.base.decode(key, &bytes)).transpose()
    }

    /// The base's page of a range. Never read on the caller's thread: a page is many blocks.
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

    /// Makes sure that look-ups of all these keys will be answered.
    ///
    /// # Errors
    /// [`BaseError::Waits`] naming all that are to be brought up; others as [`Self::get`].
    pub fn ready(&self, keys: impl IntoIterator<Item: AsRef<[u8]>>) -> Result<(), BaseError> {
        Self::ready_by(keys, |key| self.get(key))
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

    /// What is held for a key.
    ///
    /// # Errors
    /// When the base cannot say.
    pub fn get(&self, key: &[u8]) -> Result<Found, BaseError> {
        if !self.replaying
            && let Some(range) = self.rot.of(key)
        {
            return Err(BaseError::Rotten(range.into()));
        }
        self.get_counted(key)
    }

    /// As [`Self::get`], of a range that is being counted anew, too: for the count.
    ///
    /// # Errors
    /// When the base cannot say.
    pub(crate) fn get_counted(&self, key: &[u8]) -> Result<Found, BaseError> {
        if let Some(entry) = self.memtables().find_map(|memtable| memtable.get(key)) {
            return Ok(entry.found());
        }
        if let Some(found) = self.looked_up.borrow().get(key) {
            return Ok(found);
        }
        let found = Found { value: self.base_get(key)?, basis: 0 };
        if !self.replaying {
            self.looked_up.borrow_mut().note(key, &found);
        }
        Ok(found)
    }

    /// Records from `start` on, below `end`: some `wanted` of them. [`Page::next`] says where to go
    /// on; a page may be empty and yet not the last. What rot hides is a page of its own, which says so
    /// ([`Page::gap`]).
    ///
    /// # Errors
    /// When the base cannot say.
    pub fn scan(&self, start: &[u8], end: Option<&[u8]>, wanted: usize) -> Result<Page, BaseError> {
        self.scan_at(Depth::All, start, end, wanted)
    }

    /// As [`Self::scan_at`], of what counts: what is open, and not filled yet, is a gap as well.
    ///
    /// # Errors
    /// When the base cannot say.
    pub(crate) fn scan_counting(
        &self,
        depth: Depth,
        start: &[u8],
        end: Option<&[u8]>,
        wanted: usize,
    ) -> Result<Page, BaseError> {
        self.scan_to(self.rot.first_unfilled_in(start, end), depth, start, end, wanted)
    }

    fn scan_to(
        &self,
        gap: Option<&RotRange>,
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
            return Ok(Page::hidden(start, hidden.behind(), end));
        }
        // Up to what is hidden; who goes on from there is told.
        let mut page = read(Some(&hidden.start[..]))?;
        page.next.get_or_insert_with(|| hidden.start.clone());
        Ok(page)
    }

    /// As [`Self::scan`], waiting for the device, and of all that layers hold, whatever is on record of
    /// them; a rotten block is a gap, and noted. For audits, and before a drive serves.
    ///
    /// # Errors
    /// When the base cannot say.
    pub(crate) fn scan_blocking(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<Page, BaseError> {
        let mut until = end.map(Bytes::copy_from_slice);
        loop {
            match self.base.scan(start, until.as_deref(), PAGE_RECORDS) {
                // The walk goes up to what is rotten, then behind it. The bound falls with each turn.
                Err(BaseError::Rotten(met)) => {
                    self.meet(met.clone());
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
        // Each layer is looked at up to some key; the page ends at the lowest of them.
        let mut next = below.next();
        let flushing = self.flushing.as_deref();
        for layer in flushing.into_iter().chain([&self.memtable]) {
            let beyond = layer.range(start, next.as_deref().or(end)).nth(limit);
            next = beyond.map(|(key, _)| key.clone()).or(next);
        }
        let until = next.as_deref().or(end);
        // Of each key that is there the newest layer's word. Keys of one bucket begin alike, which makes each
        // comparison dear: one for a key of two layers, none where only one is left.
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

/// The next key there is.
fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}
