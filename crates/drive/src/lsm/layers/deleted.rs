//! Skipping deleted keys in scans.
//!
//! Tombstones cannot be purged while a drive of the set is offline, so millions may stand before
//! the first live key. [`DeletedRanges`] caches where a walk found nothing else, and [`LiveWalk`]
//! jumps over these ranges and adds new ones.
//!
//! ```text
//! registers   x x x x x x x x L x x x x x x x x x x L L x L     x: settled tombstone, L: other
//! ranges      [-----)[------)   [-----)[-----)[---)
//! ```
//!
//! A write into a range drops it. Ranges are short, so the next walk reads few records again.

use std::{collections::BTreeMap, mem, ops::Bound, sync::Arc};

use bytes::Bytes;
use holdfast_types::{EntryKind, VersionId};

use crate::{lsm::front::SCOPE_BYTES, value::Value};

use super::{
    BaseError, Depth, Layers,
    plain::{PlainPage, PlainScan},
    successor,
};

/// Tombstones of one range, until the cache is full.
const RANGE_TOMBSTONES: usize = 256;

/// Fewest tombstones of a range without a neighbour: reading fewer costs less than a seek.
const RANGE_TOMBSTONES_MIN: usize = 128;

/// Memory of all ranges: some 5 million tombstones before ranges are joined.
const RANGES_BYTES_MAX: usize = 4 << 20;

/// Memory of a range beside its keys.
const SLOT_BYTES: usize = 96;

/// New tombstones of a bucket that may wait for its deletes to pause: a few milliseconds of a scan.
const DEFERRED_TOMBSTONES_MAX: usize = 16_384;

/// Buckets whose new tombstones are tracked at once.
const UNREAD_MAX: usize = 64;

/// Ranges of registers that hold nothing but settled tombstones. In memory only.
#[derive(Default)]
pub(crate) struct DeletedRanges {
    /// By their start. They do not overlap, and each bound begins with an encoded key.
    ranges: BTreeMap<Bytes, DeletedRange>,
    bytes: usize,
    /// The batch that answers resting on the ranges wait for.
    basis: u64,
    /// New tombstones outside all ranges, one element for each bucket.
    unread: Vec<UnreadTombstones>,
}

struct DeletedRange {
    /// Exclusive.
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
    /// Whether more were added since the last tick.
    is_growing: bool,
}

/// What a step of a walk came across.
pub(crate) enum WalkItem {
    /// A register that is not deleted.
    Live(Bytes, Arc<Value>),
    /// The versions of a key behind this register are left out.
    Cut(Bytes),
    /// Nothing but settled tombstones from `start` up to, not including, `end`.
    Deleted { start: Bytes, end: Bytes },
}

/// A walk over the registers of one bucket. It reports no gaps, so no range may be corrupt.
pub(crate) struct LiveWalk {
    depth: Depth,
    /// `None` at the end.
    position: Option<Bytes>,
    end: Option<Bytes>,
    deleted_read: usize,
}

/// Whether a register is the settled tombstone of a key without versions. Other tombstones are not
/// skipped, because readers compare the ballots of all versions of a key.
fn is_deleted(register: &[u8], value: &Value) -> bool {
    let Value::Register(record) = value else { return false };
    let head = record.state.head();
    head.is_some_and(|held| held.settled && held.entry.kind == EntryKind::Tombstone)
        && register.ends_with(&VersionId::NULL.0.to_be_bytes())
}

impl DeletedRanges {
    /// Notes that a register was written.
    pub(super) fn note_write(&mut self, register: &Bytes, value: &Value, basis: u64) {
        let range = self.last_from(register).filter(|(_, range)| *register < range.end);
        match (range.map(|(start, _)| start.clone()), is_deleted(register, value)) {
            (Some(start), false) => drop(self.remove(&start)),
            (Some(_), true) => self.basis = self.basis.max(basis),
            (None, true) => self.note_unread(register),
            (None, false) => {}
        }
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

    /// Takes the new tombstones of a bucket that has enough of them for a range. Waits for a tick
    /// without deletes, because the keys between the tombstones are often deleted next.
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

    /// Where the adjoining ranges that hold `position` end, or the first such bound beyond `limit`.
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

    /// Adds a range that overlaps no other. False when it is too short to be of use.
    fn add(&mut self, mut start: Bytes, mut range: DeletedRange) -> bool {
        let before = self.last_from(&start).filter(|(_, before)| before.end == start);
        let before = before.map(|(start, before)| (start.clone(), before.tombstones));
        let behind = self.ranges.get(&range.end).map(|behind| behind.tombstones);
        if range.tombstones < RANGE_TOMBSTONES_MIN && before.is_none() && behind.is_none() {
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
        // Copies, because keys share the buffers of run blocks.
        range.end = Bytes::copy_from_slice(&range.end);
        self.insert(Bytes::copy_from_slice(&start), range);
        if self.bytes > RANGES_BYTES_MAX {
            self.shrink();
        }
        true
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

    /// Joins adjoining ranges in pairs. Drops all if that frees too little.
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
        Self { depth, position, end, deleted_read: 0 }
    }

    /// Where the next step begins; `None` at the end.
    pub(crate) fn position(&self) -> Option<Bytes> {
        self.position.clone()
    }

    /// Tombstones that it read one by one.
    pub(crate) const fn deleted_read(&self) -> usize {
        self.deleted_read
    }

    /// The next `wanted` registers, or all that are left, if the short path can read them. The walk
    /// stays where it is.
    ///
    /// # Errors
    /// As [`PlainScan::read`].
    pub(crate) fn peek_plain<'a>(
        &self,
        layers: &'a Layers,
        wanted: usize,
        digest: bool,
    ) -> Result<Option<PlainPage<'a>>, BaseError> {
        let Some(start) = self.position() else { return Ok(None) };
        let is_skipped = layers.deleted.end_before(&start).is_some_and(|end| start < *end);
        if is_skipped || self.depth != Depth::Fronts {
            return Ok(None);
        }
        let known = self.next_range(layers, &start);
        let end = known.clone().or_else(|| self.end.clone());
        let page = PlainScan { layers, start, end, wanted, digest }.read()?;
        Ok(page.filter(|page| known.is_none() || page.registers.len() == wanted))
    }

    /// The start of the first deleted range between `position` and the end of the walk.
    fn next_range(&self, layers: &Layers, position: &[u8]) -> Option<Bytes> {
        let (start, _) = layers.deleted.starting_at(position).next()?;
        self.end.as_ref().is_none_or(|end| start < end).then(|| start.clone())
    }

    /// Jumps over known ranges, or reads some `wanted` records up to the next one. Returns what it
    /// passed, and the batch that an answer resting on that waits for.
    ///
    /// # Errors
    /// When the base cannot say. The walk stays where it was.
    pub(crate) fn step(
        &mut self,
        layers: &mut Layers,
        wanted: usize,
    ) -> Result<(Vec<WalkItem>, u64), BaseError> {
        debug_assert!(layers.rot().is_empty(), "a gap would pass for an empty range");
        let Some(position) = self.position() else { return Ok((Vec::new(), 0)) };
        let is_inside = |next: &Bytes| self.end.as_ref().is_none_or(|end| next < end);
        if let Some(end) = layers.deleted.jump(&position, self.end.as_ref()) {
            self.position = Some(end.clone()).filter(is_inside);
            return Ok((vec![WalkItem::Deleted { start: position, end }], layers.deleted.basis));
        }
        let known = self.next_range(layers, &position);
        let until = known.as_deref().or(self.end.as_deref());
        let mut page = layers.scan_at(self.depth, &position, until, wanted)?;
        let mut passed = Vec::with_capacity(page.items.len());
        let items = page.take_with_cuts();
        self.position = page.next.or(known);
        let ranges = &mut layers.deleted;
        let mut add = |run: Option<(Bytes, usize)>, end: Option<Bytes>| {
            if let Some(((start, tombstones), end)) = run.zip(end)
                && ranges.add(start, DeletedRange { end, tombstones })
            {
                ranges.basis = ranges.basis.max(page.basis);
            }
        };
        // The start and the length of the current run of tombstones. The first starts with the
        // page and the last ends with it, so that they adjoin their neighbours.
        let mut run = Some((position, 0));
        for (register, value) in items {
            if !value.as_ref().is_some_and(|value| is_deleted(&register, value)) {
                add(run.take(), passed.last().and_then(WalkItem::deleted_end));
                passed.push(match value {
                    Some(value) => WalkItem::Live(register, value),
                    None => WalkItem::Cut(register),
                });
                continue;
            }
            if run.as_ref().is_some_and(|(_, count)| *count >= RANGE_TOMBSTONES) {
                add(run.take(), Some(register.clone()));
            }
            run.get_or_insert_with(|| (register.clone(), 0)).1 += 1;
            self.deleted_read += 1;
            let behind = successor(&register);
            match passed.last_mut() {
                Some(WalkItem::Deleted { end, .. }) => *end = behind,
                _ => passed.push(WalkItem::Deleted { start: register, end: behind }),
            }
        }
        // The last range ends with its last tombstone, so that new keys behind it do not drop it.
        add(run, self.position().or_else(|| passed.last().and_then(WalkItem::deleted_end)));
        Ok((passed, page.basis))
    }
}

impl WalkItem {
    fn deleted_end(&self) -> Option<Bytes> {
        if let Self::Deleted { end, .. } = self { Some(end.clone()) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the cache stays within its memory, and does not lose or invent a range by joining.
    /// Method: ten times as many ranges as fit, adjoining but for one hole; then as many apart.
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
