//! Skipping deleted keys in scans.
//!
//! An *encoded key* is a register's key without the version at its end. The *basis* of a value is
//! the log batch that must be durable before a reply may depend on the value. A *cut* is the last
//! register of a key's front in a page. The page leaves out that key's older versions.
//!
//! Tombstones cannot be purged while a drive of the set is offline, so millions may precede the
//! first live key. [`DeletedRanges`] caches the ranges in which a scan found only tombstones. A
//! [`LiveWalk`] is a scan that jumps over these ranges and adds new ones.
//!
//! ```text
//! registers   x x x x x x x x L x x x x x x x x x x L L x L     x: settled tombstone, L: other
//! ranges      [-----)[------)   [-----)[-----)[---)
//! ```
//!
//! Writing a value into a range drops that range from the cache, unless the value is a settled
//! tombstone of version `null`. Ranges are short, so the next walk rereads only a few records.
//!
//! A *removed key* is one whose newest record in a memtable or a run has no value, for example
//! after a purge. Until a merge drops that record, this module counts it as a tombstone. Walks that
//! also skip the keys whose latest version is a delete marker have a cache of their own.
//!
//! Among multipart uploads, those walks skip the *finished* ones: completed, aborted or removed.
//! Uploads are created all over a bucket and soon finish, so a new one splits its range instead of
//! dropping it, and the two halves are joined again when it finishes.

use std::{collections::BTreeMap, mem, ops::Bound, sync::Arc};

use bytes::Bytes;
use holdfast_drive_api::rollup::is_completed_upload;
use holdfast_register::Held;
use holdfast_types::{EntryKind, Keyspace, RegisterKey, VersionId, codec::Reader};
use itertools::Itertools;

use crate::{
    lsm::{
        base::STRETCH_MIN,
        front::{SCOPE_BYTES, after_key, key_of, version_of},
        rollup::CommonPrefixes,
    },
    value::Value,
};

use super::{
    BaseError, Depth, Layers, Page,
    plain::{PlainPage, PlainScan},
    successor,
};

/// The usual number of tombstones in one range. Ranges become longer when the cache is full.
const RANGE_TOMBSTONES: usize = 256;

/// The memory limit for all ranges. It covers some 5 million tombstones before ranges have to be
/// joined.
const RANGES_BYTES_MAX: usize = 4 << 20;

/// Memory of a range in addition to its keys.
const SLOT_BYTES: usize = 96;

/// While a bucket's deletes continue, the background walk over its new tombstones waits until there
/// are this many. A scan reads this many in a few milliseconds.
const DEFERRED_TOMBSTONES_MAX: usize = 16_384;

/// Buckets whose new tombstones are tracked at once.
const UNREAD_MAX: usize = 64;

/// Ranges of registers that hold nothing but settled tombstones. The cache for walks that skip
/// delete markers also covers the keys whose latest version is such a marker. In memory only.
#[derive(Default)]
pub(crate) struct DeletedRanges {
    /// The ranges by their start. They do not overlap, and each start and end begins with an
    /// encoded key.
    ranges: BTreeMap<Bytes, DeletedRange>,
    bytes: usize,
    /// The batch that replies must wait for if they depend on these ranges.
    basis: u64,
    /// New tombstones outside all ranges, one element for each bucket.
    unread: Vec<UnreadTombstones>,
}

struct DeletedRange {
    /// The end of the range, exclusive.
    end: Bytes,
    tombstones: usize,
}

/// Tombstones of one bucket that were settled outside all ranges.
pub(crate) struct UnreadTombstones {
    /// The lowest of their registers.
    pub first: Bytes,
    /// The highest.
    pub last: Bytes,
    pub count: usize,
    /// Whether more were added since the last call of [`DeletedRanges::take_unread`].
    is_growing: bool,
}

/// What a step of a walk came across.
pub(crate) enum WalkItem {
    /// A register that the walk does not skip. Its head can still be a tombstone.
    Live(Bytes, Arc<Value>),
    /// The older versions of this register's key are left out.
    Cut(Bytes),
    /// Nothing but deleted keys from `start` up to, not including, `end`.
    Deleted { start: Bytes, end: Bytes },
}

/// A walk over the registers of one bucket. It cannot report corrupt ranges, so it must not be used
/// while the drive has any.
pub(crate) struct LiveWalk {
    depth: Depth,
    /// Where the next step begins; `None` once the walk has reached its end.
    position: Option<Bytes>,
    end: Option<Bytes>,
    deleted_read: usize,
    /// Whether a key counts as deleted if its latest version is a settled delete marker.
    skips_markers: bool,
}

/// Collects the consecutive deleted keys of one page into ranges.
struct RangeBuilder<'a> {
    ranges: &'a mut DeletedRanges,
    /// Counts the keys of the ranges that were added.
    cached: &'a mut usize,
    basis: u64,
    /// The start of the current range, and what it has so far.
    current: Option<(Bytes, DeletedRange)>,
}

/// Whether a register is of version `null`, and its head is a settled tombstone. Tombstones of
/// other versions are not skipped, because readers compare the ballots of all versions of a key.
fn is_deleted(register: &[u8], value: &Value) -> bool {
    settled_head(value).is_some_and(|held| held.entry.kind == EntryKind::Tombstone)
        && register.ends_with(&VersionId::NULL.0.to_be_bytes())
}

/// Whether a register is that of a multipart upload.
fn is_upload(register: &[u8]) -> bool {
    register.first() == Some(&(Keyspace::Upload as u8))
}

/// Whether a register is an upload's, and is settled as deleted or completed (INV-LIST-7).
fn is_finished_upload(register: &[u8], value: &Value) -> bool {
    is_upload(register)
        && (is_deleted(register, value)
            || settled_head(value).is_some_and(|held| is_completed_upload(&held.entry)))
}

fn settled_head(value: &Value) -> Option<&Held> {
    let Value::Register(record) = value else { return None };
    record.state.head().filter(|held| held.settled)
}

/// Whether a walk that skips delete markers may skip a key. `front` has the key's registers, and an
/// element with the value `None` is a cut. The front must be one of these:
///
/// - A single register for which [`is_deleted`] or [`is_finished_upload`] holds.
/// - A settled delete marker, alone or with an older, settled `null` version.
///
/// A marker is not skipped if a newer version of its key is a tombstone. That tombstone may be the
/// only sign that a marker on another drive was deleted (INV-LIST-5). A marker whose version is
/// `null` is not skipped either, because walks would also skip the tombstone that deletes it.
fn is_deleted_key(front: &[(Bytes, Option<Arc<Value>>)]) -> bool {
    if let [(register, Some(value))] = front {
        return is_deleted(register, value) || is_finished_upload(register, value);
    }
    let [before @ .., (register, Some(marker)), (cut, None)] = front else { return false };
    let version = version_of(register);
    let is_older_null = |(register, value): &(Bytes, Option<Arc<Value>>)| {
        let head = value.as_deref().and_then(settled_head);
        version_of(register).is_null()
            && head.is_some_and(|held| VersionId::NULL.rank(held.entry.order) > version)
    };
    // A front can also end at a version that has since been purged. Such a cut says nothing about
    // the older versions, so the cut must be at the marker itself.
    cut == register
        && settled_head(marker).is_some_and(|held| held.entry.kind == EntryKind::DeleteMarker)
        && before.iter().all(is_older_null)
}

impl DeletedRanges {
    /// Notes that a register was written.
    pub(super) fn note_write(&mut self, register: &Bytes, value: &Value, basis: u64) {
        if !self.invalidate(register, Some(value), basis) && is_deleted(register, value) {
            self.note_unread(register);
        }
    }

    /// Notes that a register was written or removed, in the cache for skipping delete markers.
    #[inline]
    pub(super) fn note_change(&mut self, register: &Bytes, value: Option<&Value>, basis: u64) {
        if is_upload(register) {
            self.note_upload(register, value, basis);
        } else {
            self.invalidate(register, value, basis);
        }
    }

    /// Cuts an unfinished upload out of its range, or adds a finished one to the ranges beside it.
    fn note_upload(&mut self, register: &Bytes, value: Option<&Value>, basis: u64) {
        let key = Bytes::copy_from_slice(key_of(register));
        let behind = Bytes::from(after_key(register));
        let before = self.last_from(register).filter(|(_, range)| range.end >= key);
        let before = before.map(|(start, range)| (start.clone(), range.end.clone()));
        let around = before.clone().filter(|(_, end)| register < end);
        let is_finished = value.is_none_or(|value| is_finished_upload(register, value));
        // A count of 0 lets `add` join these ranges whatever their length.
        let until = |end| DeletedRange { end, tombstones: 0 };
        match around {
            Some(_) if is_finished => self.basis = self.basis.max(basis),
            Some((start, end)) => {
                self.remove(&start);
                for (start, end) in [(start, key), (behind, end)] {
                    if start < end {
                        self.insert(start, until(end));
                    }
                }
                self.limit_memory();
            }
            None if is_finished => {
                // A range that a walk has added may begin or end within this key.
                let is_free = before.is_none_or(|(_, end)| end == key)
                    && self.starting_at(&key).next().is_none_or(|(start, _)| *start >= behind);
                if is_free && self.add(key, until(behind)) {
                    self.basis = self.basis.max(basis);
                } else if value.is_some() {
                    self.note_unread(register);
                }
            }
            None => {}
        }
    }

    /// Drops the range that contains a changed register, unless the register has become a tombstone
    /// for which [`is_deleted`] holds. Returns whether the register was in a range.
    #[inline]
    fn invalidate(&mut self, register: &Bytes, value: Option<&Value>, basis: u64) -> bool {
        !self.ranges.is_empty() && self.invalidate_range(register, value, basis)
    }

    fn invalidate_range(&mut self, register: &Bytes, value: Option<&Value>, basis: u64) -> bool {
        let range = self.last_from(register).filter(|(_, range)| *register < range.end);
        let Some(start) = range.map(|(start, _)| start.clone()) else { return false };
        if value.is_some_and(|value| is_deleted(register, value)) {
            self.basis = self.basis.max(basis);
        } else {
            self.remove(&start);
        }
        true
    }

    fn note_unread(&mut self, register: &Bytes) {
        let scope = register.get(..SCOPE_BYTES);
        let mut buckets = self.unread.iter_mut();
        let Some(unread) = buckets.find(|unread| unread.first.get(..SCOPE_BYTES) == scope) else {
            if self.unread.len() >= UNREAD_MAX {
                self.unread.sort_by_key(|unread| std::cmp::Reverse(unread.count));
                self.unread.truncate(UNREAD_MAX / 2);
            }
            let first = Bytes::copy_from_slice(register);
            self.unread.push(UnreadTombstones {
                last: first.clone(),
                first,
                count: 1,
                is_growing: true,
            });
            return;
        };
        unread.count += 1;
        unread.is_growing = true;
        if *register < unread.first {
            unread.first = register.clone();
        } else if *register > unread.last {
            unread.last = register.clone();
        }
    }

    /// Takes the new tombstones of a bucket that has enough of them for a range. If a bucket has
    /// gained tombstones since the last call, it needs [`DEFERRED_TOMBSTONES_MAX`] of them. The
    /// reason is that the keys between those tombstones are often deleted next.
    pub(crate) fn take_unread(&mut self) -> Option<UnreadTombstones> {
        let at = self.unread.iter().position(|unread| {
            unread.count
                >= if unread.is_growing { DEFERRED_TOMBSTONES_MAX } else { RANGE_TOMBSTONES }
        });
        self.unread.iter_mut().for_each(|unread| unread.is_growing = false);
        Some(self.unread.remove(at?))
    }

    /// The end of the last range that begins at or before `position`, in any bucket.
    pub(crate) fn end_before(&self, position: &[u8]) -> Option<&Bytes> {
        self.last_from(position).map(|(_, range)| &range.end)
    }

    /// Drops all ranges.
    pub(super) fn clear(&mut self) {
        self.ranges.clear();
        self.bytes = 0;
    }

    fn last_from(&self, position: &[u8]) -> Option<(&Bytes, &DeletedRange)> {
        self.ranges.range::<[u8], _>((Bound::Unbounded, Bound::Included(position))).next_back()
    }

    fn starting_at(&self, position: &[u8]) -> impl Iterator<Item = (&Bytes, &DeletedRange)> {
        self.ranges.range::<[u8], _>((Bound::Included(position), Bound::Unbounded))
    }

    /// Starts at the range that contains `position`, follows the ranges that adjoin it, and returns
    /// the end of the last one. It stops at the first end that reaches `limit`. `None` if no range
    /// contains `position`.
    fn jump(&self, position: &[u8], limit: Option<&Bytes>) -> Option<Bytes> {
        let mut end = self.end_before(position).filter(|end| position < &end[..])?;
        for (start, range) in self.starting_at(end) {
            if start != end || limit.is_some_and(|limit| end >= limit) {
                break;
            }
            end = &range.end;
        }
        Some(end.clone())
    }

    /// Adds a range that overlaps no other. Returns `false`, and adds nothing, if the range is
    /// short and adjoins no other.
    fn add(&mut self, mut start: Bytes, mut range: DeletedRange) -> bool {
        let before = self.last_from(&start).filter(|(_, before)| before.end == start);
        let before = before.map(|(start, before)| (start.clone(), before.tombstones));
        let behind = self.ranges.get(&range.end).map(|behind| behind.tombstones);
        if range.tombstones < STRETCH_MIN && before.is_none() && behind.is_none() {
            return false;
        }
        let fits = |one: usize, other: usize| one + other <= RANGE_TOMBSTONES;
        if let Some((first, count)) = before.filter(|(_, count)| fits(*count, range.tombstones)) {
            self.remove(&first);
            start = first;
            range.tombstones += count;
        }
        if behind.is_some_and(|count| fits(count, range.tombstones))
            && let Some(behind) = self.remove(&range.end)
        {
            range = DeletedRange { tombstones: range.tombstones + behind.tombstones, ..behind };
        }
        // Copy the keys, because they would otherwise keep whole blocks of runs in memory.
        range.end = Bytes::copy_from_slice(&range.end);
        self.insert(Bytes::copy_from_slice(&start), range);
        self.limit_memory();
        true
    }

    fn limit_memory(&mut self) {
        if self.bytes > RANGES_BYTES_MAX {
            self.shrink();
        }
    }

    fn insert(&mut self, start: Bytes, range: DeletedRange) {
        debug_assert!(start < range.end, "a range is not empty");
        self.bytes += SLOT_BYTES + start.len() + range.end.len();
        self.ranges.insert(start, range);
    }

    fn remove(&mut self, start: &Bytes) -> Option<DeletedRange> {
        let range = self.ranges.remove(start)?;
        self.bytes -= SLOT_BYTES + start.len() + range.end.len();
        Some(range)
    }

    /// Joins adjoining ranges in pairs. Drops all ranges if that frees too little memory.
    fn shrink(&mut self) {
        let mut ranges = mem::take(&mut self.ranges).into_iter().peekable();
        self.bytes = 0;
        while let Some((start, mut range)) = ranges.next() {
            if let Some((_, next)) = ranges.next_if(|(next, _)| *next == range.end) {
                range = DeletedRange { tombstones: range.tombstones + next.tombstones, ..next };
            }
            self.insert(start, range);
        }
        if self.bytes > RANGES_BYTES_MAX / 8 * 7 {
            self.clear();
        }
    }
}

impl LiveWalk {
    /// A walk from `start`, which begins with an encoded key, up to `end` in the same bucket.
    pub(crate) fn new(depth: Depth, start: Bytes, end: Option<Bytes>) -> Self {
        let position = Some(start).filter(|start| end.as_ref().is_none_or(|end| start < end));
        Self { depth, position, end, deleted_read: 0, skips_markers: false }
    }

    /// If `skips` is set, the walk also skips keys whose latest version is a settled delete marker.
    /// This applies only to [`Depth::Fronts`].
    pub(crate) fn skipping_markers(self, skips: bool) -> Self {
        Self { skips_markers: skips && self.depth == Depth::Fronts, ..self }
    }

    const fn ranges<'a>(&self, layers: &'a Layers) -> &'a DeletedRanges {
        if self.skips_markers { &layers.marked } else { &layers.deleted }
    }

    /// Where the next step begins; `None` at the end.
    pub(crate) fn position(&self) -> Option<Bytes> {
        self.position.clone()
    }

    /// Continues at `position`, which begins with an encoded key and is not behind the walk.
    pub(crate) fn seek(&mut self, position: Bytes) {
        self.position = Some(position).filter(|at| self.end.as_ref().is_none_or(|end| at < end));
    }

    /// The number of deleted and removed keys that the walk has read instead of jumping over them.
    pub(crate) const fn deleted_read(&self) -> usize {
        self.deleted_read
    }

    /// The next `wanted` registers, or all that are left, if a [`PlainScan`] can read them. The
    /// walk stays where it is.
    ///
    /// # Errors
    /// As [`PlainScan::read`].
    pub(crate) fn peek_plain<'a>(
        &self,
        layers: &'a Layers,
        wanted: usize,
        digest: bool,
        prefixes: Option<&'a CommonPrefixes>,
    ) -> Result<Option<PlainPage<'a>>, BaseError> {
        let Some(start) = self.position() else { return Ok(None) };
        let is_skipped = self.ranges(layers).end_before(&start).is_some_and(|end| start < *end);
        // A completed upload is a plain register, but this walk skips it.
        let skips_plain = self.skips_markers && is_upload(&start);
        if is_skipped || skips_plain || self.depth != Depth::Fronts {
            return Ok(None);
        }
        let known = self.next_range(layers, &start);
        let end = known.clone().or_else(|| self.end.clone());
        let page = PlainScan { layers, start, end, wanted, digest, prefixes }.read()?;
        Ok(page.filter(|page| known.is_none() || page.registers.len() == wanted))
    }

    /// The start of the first deleted range between `position` and the end of the walk.
    fn next_range(&self, layers: &Layers, position: &[u8]) -> Option<Bytes> {
        let (start, _) = self.ranges(layers).starting_at(position).next()?;
        self.end.as_ref().is_none_or(|end| start < end).then(|| start.clone())
    }

    /// Jumps over known ranges, or reads about `wanted` records up to the next range. Returns the
    /// items that it passed, and their basis.
    ///
    /// # Errors
    /// As [`Layers::scan`]. The walk stays where it was.
    pub(crate) fn step(
        &mut self,
        layers: &mut Layers,
        wanted: usize,
    ) -> Result<(Vec<WalkItem>, u64), BaseError> {
        debug_assert!(layers.corruption().is_empty(), "a corrupt range would look empty");
        let Some(position) = self.position() else { return Ok((Vec::new(), 0)) };
        let is_inside = |next: &Bytes| self.end.as_ref().is_none_or(|end| next < end);
        let ranges = self.ranges(layers);
        if let Some(end) = ranges.jump(&position, self.end.as_ref()) {
            self.position = Some(end.clone()).filter(is_inside);
            return Ok((vec![WalkItem::Deleted { start: position, end }], ranges.basis));
        }
        let known = self.next_range(layers, &position);
        let until = known.as_deref().or(self.end.as_deref());
        let mut page = layers.scan_at(self.depth, &position, until, wanted)?;
        if self.skips_markers {
            end_between_keys(&mut page, &position);
        }
        self.position = page.next.clone().or(known);
        let ranges = if self.skips_markers { &mut layers.marked } else { &mut layers.deleted };
        // The first range starts with the page and the last ends with it, so that they adjoin
        // their neighbours.
        let empty = DeletedRange { end: position.clone(), tombstones: 0 };
        let current = Some((position.clone(), empty));
        let cached = &mut layers.prefetched.deleted_cached;
        let mut builder = RangeBuilder { ranges, cached, basis: page.basis, current };
        let passed = self.pass(&mut page, &position, &mut builder);
        // At the end of the walk, the range ends with its last tombstone, so that writes of later
        // keys do not drop it.
        builder.close(self.position());
        Ok((passed, page.basis))
    }

    /// Divides the registers of a page that begins at `from` into live and deleted ones.
    fn pass(
        &mut self,
        page: &mut Page,
        from: &Bytes,
        builder: &mut RangeBuilder<'_>,
    ) -> Vec<WalkItem> {
        let mut passed = Vec::with_capacity(page.items.len());
        // Treat a removed register as if it were at the start of its key, because the page may have
        // only the front of that key.
        let marks = mem::take(&mut page.removed_marks).into_iter();
        let mut marks = marks.map(|(register, count)| (key_start(&register), count)).peekable();
        let mut items = page.take_with_cuts().peekable();
        let mut front: Vec<(Bytes, Option<Arc<Value>>)> = Vec::new();
        loop {
            let key = items.peek().map(|(register, _)| key_start(register));
            let is_before = |(at, _): &(Bytes, usize)| key.as_ref().is_none_or(|key| at <= key);
            for (at, count) in marks.peeking_take_while(is_before) {
                self.deleted_read += count;
                if at >= *from {
                    builder.extend(&at, at.clone(), count);
                }
            }
            let Some(key) = key else { return passed };
            front.extend(items.peeking_take_while(|(register, _)| key_of(register) == key));
            // A range with delete markers must cover whole keys, so that a write to any version
            // drops it.
            let marked_end = (self.skips_markers && key >= *from && is_deleted_key(&front))
                .then(|| Bytes::from(after_key(&front[0].0)))
                .filter(|end| self.position.as_ref().is_none_or(|next| end <= next));
            if let Some(end) = marked_end {
                front.clear();
                self.skip(key, end, builder, &mut passed);
            }
            for (register, value) in front.drain(..) {
                let item = match value {
                    Some(value) if !self.skips_markers && is_deleted(&register, &value) => {
                        let end = successor(&register);
                        self.skip(register, end, builder, &mut passed);
                        continue;
                    }
                    Some(value) => WalkItem::Live(register, value),
                    None => WalkItem::Cut(register),
                };
                builder.close(None);
                passed.push(item);
            }
        }
    }

    fn skip(
        &mut self,
        start: Bytes,
        end: Bytes,
        builder: &mut RangeBuilder<'_>,
        passed: &mut Vec<WalkItem>,
    ) {
        self.deleted_read += 1;
        builder.extend(&start, end.clone(), 1);
        match passed.last_mut() {
            Some(WalkItem::Deleted { end: previous, .. }) => *previous = end,
            _ => passed.push(WalkItem::Deleted { start, end }),
        }
    }
}

impl RangeBuilder<'_> {
    /// Adds `count` deleted keys from `start` to `end`. There must be no live key between them and
    /// the keys that were added last.
    fn extend(&mut self, start: &Bytes, end: Bytes, count: usize) {
        if self.current.as_ref().is_some_and(|(_, range)| range.tombstones >= RANGE_TOMBSTONES) {
            self.close(Some(start.clone()));
        }
        let before = self.current.take().map(|(first, range)| (first, range.tombstones));
        let (first, tombstones) = before.unwrap_or_else(|| (start.clone(), 0));
        self.current = Some((first, DeletedRange { end, tombstones: tombstones + count }));
    }

    /// Ends the current range at `end`, or with its last key.
    fn close(&mut self, end: Option<Bytes>) {
        let Some((start, range)) = self.current.take() else { return };
        let range = DeletedRange { end: end.unwrap_or(range.end), ..range };
        let count = range.tombstones;
        if start < range.end && self.ranges.add(start, range) {
            *self.cached += count;
            self.ranges.basis = self.ranges.basis.max(self.basis);
        }
    }
}

/// The encoded key of a register.
fn key_start(register: &Bytes) -> Bytes {
    register.slice(..key_of(register).len())
}

/// If a page ends within a key, leaves that key to the next page, unless it is the page's first.
fn end_between_keys(page: &mut Page, from: &Bytes) {
    let Some(next) = &page.next else { return };
    let Ok(key) = RegisterKey::decode(&mut Reader::new(next)) else { return };
    let key = Bytes::from(key.encode());
    let is_whole = page.cuts.last().is_some_and(|cut| key_of(cut) == key);
    if !is_whole && key > *from {
        page.items.truncate(page.items.partition_point(|(register, _)| *register < key));
        page.removed_marks.retain(|(register, _)| *register < key);
        page.next = Some(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cache stays within its memory limit, and joining ranges neither loses nor invents a
    /// range. The test adds ten times as many ranges as fit, which adjoin except for one hole, and
    /// then as many ranges that do not adjoin.
    #[test]
    fn a_full_cache_joins_adjoining_ranges() {
        let bound = |n: u32| Bytes::from(format!("{n:0500}"));
        let range = |end| DeletedRange { end: bound(end), tombstones: RANGE_TOMBSTONES };
        let mut ranges = DeletedRanges::default();
        for n in (0..40_000).filter(|n| *n != 12_345) {
            assert!(ranges.add(bound(n), range(n + 1)) && ranges.bytes <= RANGES_BYTES_MAX);
        }
        assert_eq!(ranges.jump(&bound(0), None), Some(bound(12_345)));
        assert_eq!(ranges.jump(&bound(12_345), None), None);
        assert_eq!(ranges.jump(&bound(12_346), None), Some(bound(40_000)));
        for n in (50_000..130_000).step_by(2) {
            assert!(ranges.add(bound(n), range(n + 1)) && ranges.bytes <= RANGES_BYTES_MAX);
            assert_eq!(ranges.jump(&bound(n - 1), None), None);
        }
    }
}
