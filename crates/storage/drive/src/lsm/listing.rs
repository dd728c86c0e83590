//! [`ListingLoad`]: reads the part of the base that a page of a listing needs, on an I/O thread.
//!
//! A load ends at a limit on records or on bytes. With a delimiter, it also seeks past each common
//! prefix once it has read a witness ([`holdfast_drive_api::rollup`]). The result is a list of
//! *segments*, each of which has all records of one range:
//!
//! ```text
//! base       a  b/1  b/2  b/3  c/1  c/2  d  e
//! segments   [-------)         [----)    [---)
//! ```
//!
//! Segments only predict what the scan will read. If a memtable has deleted `b/1`, the scan
//! continues at `b/2`, which no segment covers, and requests another load.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    lsm::{
        base::{
            Base, BaseError, BasePage, DecodedPage, Depth, ListingLoad, REMOVED_MAX, RemovedKeys,
        },
        front::{after_key, key_of},
        rollup::RollupCursor,
    },
    value::Value,
};

/// The records of the first read at a position: a witness, and one to show that its key has ended.
pub(crate) const FIRST_READ_RECORDS: usize = 2;

/// Each further read is this many times larger, so that a page of 1,000 keys takes four reads.
pub(crate) const READ_GROWTH: usize = 8;

/// The result of a [`ListingLoad`].
pub(crate) struct LoadedSegments {
    /// The start and the records of each segment. There is at least one.
    pub segments: Vec<(Bytes, BasePage)>,
    /// Whether the load ended only at its limit on records or at its end, and met no witness.
    pub is_ordinary: bool,
}

/// All records of the base in a range.
#[derive(Debug)]
pub(crate) struct BaseSegment {
    pub page: Arc<DecodedPage>,
    /// The end of the range, exclusive.
    pub end: Option<Bytes>,
}

/// How much a load has read.
#[derive(Default)]
struct LoadProgress {
    records: usize,
    bytes: usize,
    removed: usize,
}

impl ListingLoad {
    /// Reads the segments. Blocks.
    ///
    /// # Errors
    /// As [`Base::scan`].
    pub(crate) fn read(&self, base: &dyn Base) -> Result<LoadedSegments, BaseError> {
        let mut cursor = self.prefixes.clone().map(RollupCursor::new);
        let mut progress = LoadProgress::default();
        let mut segments = Vec::new();
        let mut start = self.start.clone();
        let mut page = BasePage::default();
        let mut position = self.start.clone();
        let mut wanted = FIRST_READ_RECORDS;
        loop {
            let count = wanted.min(self.records_left(&progress));
            let read = match self.depth {
                Depth::All => base.scan(&position, self.end.as_deref(), count)?,
                Depth::Fronts => base.scan_fronts(&position, self.end.as_deref(), count)?,
            };
            let first_skipped = self.count(&read, cursor.as_mut(), &mut progress);
            let next = self.next_after(&read);
            append(&mut page, read);
            let Some(next) = next else { break };
            let skipping = cursor.as_mut().filter(|_| progress.records >= self.unskipped);
            let skip_end = skipping.and_then(|cursor| cursor.skip_from(&next).cloned());
            if let Some(first) = first_skipped.filter(|_| skip_end.is_some()) {
                end_before(&mut page, first);
            }
            position = skip_end.clone().unwrap_or(next);
            if self.is_spent(&progress) || self.end.as_ref().is_some_and(|end| position >= *end) {
                break;
            }
            wanted = wanted.saturating_mul(READ_GROWTH);
            if let Some(skip_end) = skip_end {
                segments.push((std::mem::replace(&mut start, skip_end), std::mem::take(&mut page)));
                wanted = FIRST_READ_RECORDS;
            }
        }
        segments.push((start, page));
        let has_witness = cursor.as_ref().is_some_and(RollupCursor::has_witness);
        let is_ordinary = !has_witness && progress.bytes <= self.bytes_max;
        Ok(LoadedSegments { segments, is_ordinary })
    }

    /// Counts the records of one read. If its last records are skipped, returns the first of those.
    fn count(
        &self,
        read: &BasePage,
        mut cursor: Option<&mut RollupCursor>,
        progress: &mut LoadProgress,
    ) -> Option<Bytes> {
        progress.removed += read.removed.count;
        let mut first_skipped = None;
        for (register, stored) in &read.items {
            if let Some(cursor) = &mut cursor {
                if cursor.skip_from(register).is_some() && progress.records >= self.unskipped {
                    first_skipped = first_skipped.or(Some(register));
                    continue;
                }
                // A malformed value fails the load later, when the segment is decoded.
                cursor.add(register, || Value::decode(register, stored).ok().map(Arc::new));
                if read.cuts.binary_search(register).is_ok() {
                    cursor.end_key();
                }
            }
            first_skipped = None;
            progress.records += 1;
            progress.bytes += stored.len();
        }
        first_skipped.cloned()
    }

    /// Where the next read begins. After the end of a front, that is the next key.
    fn next_after(&self, read: &BasePage) -> Option<Bytes> {
        let next = read.next()?;
        let behind_cut = read.cuts.last().map(|cut| Bytes::from(after_key(cut)));
        Some(behind_cut.filter(|behind| *behind > next).unwrap_or(next))
    }

    /// How many more records are expected to fit, given their average size so far.
    fn records_left(&self, progress: &LoadProgress) -> usize {
        let average = progress.bytes / progress.records.max(1);
        let fitting = self.bytes_max.saturating_sub(progress.bytes) / average.max(1) + 1;
        fitting.min(self.limit.saturating_sub(progress.records)).max(1)
    }

    const fn is_spent(&self, progress: &LoadProgress) -> bool {
        progress.records >= self.limit
            || progress.bytes > self.bytes_max
            || progress.removed >= REMOVED_MAX
    }
}

/// Adds the records that follow those of `page`.
fn append(page: &mut BasePage, read: BasePage) {
    page.items.extend(read.items);
    page.cuts.extend(read.cuts);
    page.more = read.more;
    page.removed.count += read.removed.count;
    page.removed.marks.extend(read.removed.marks);
    page.removed.stopped_at = read.removed.stopped_at;
}

/// Drops the records from `first` on.
fn end_before(page: &mut BasePage, first: Bytes) {
    page.items.truncate(page.items.partition_point(|(register, _)| *register < first));
    page.cuts.retain(|cut| *cut < first);
    page.removed.marks.retain(|(register, _)| *register < first);
    page.more = true;
    page.removed.stopped_at = Some(first);
}

impl BaseSegment {
    /// The first `limit` records from `start` to `end`, as the base would return them. `start` must
    /// not be before the segment. Returns `None` if the segment does not cover `start`.
    pub(crate) fn page(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Option<DecodedPage> {
        let DecodedPage { items, cuts, removed, .. } = &*self.page;
        let (before, cuts) = cuts.split_at(cuts.partition_point(|cut| cut[..] < *start));
        let is_cut_off =
            |cut: &Bytes| start.starts_with(key_of(cut)) && *start < after_key(cut)[..];
        if self.end.as_ref().is_some_and(|end| end[..] <= *start)
            || before.last().is_some_and(is_cut_off)
        {
            return None;
        }
        let is_inside = |position: &Bytes| end.is_none_or(|end| position[..] < *end);
        let (passed, items) = items.split_at(items.partition_point(|(at, _)| at[..] < *start));
        // A walk that skips delete markers comes back for a key that its last step had only in
        // part. If the segment ends within that key, another load has to read the whole of it.
        if !passed.is_empty() && self.end.as_ref().is_some_and(|end| end.starts_with(start)) {
            return None;
        }
        let next = items.get(limit).map(|(register, _)| register).or(self.end.as_ref());
        let next = next.filter(|next| is_inside(next));
        let is_covered =
            |position: &Bytes| is_inside(position) && next.is_none_or(|next| position < next);
        let is_marked = |(at, _): &&(Bytes, usize)| at[..] >= *start && is_covered(at);
        let marks: Vec<_> = removed.marks.iter().filter(is_marked).cloned().collect();
        let count = marks.iter().map(|(_, count)| count).sum();
        Some(DecodedPage {
            items: items.iter().take_while(|(register, _)| is_covered(register)).cloned().collect(),
            more: next.is_some(),
            cuts: cuts.iter().take_while(|cut| is_covered(cut)).cloned().collect(),
            removed: RemovedKeys { count, marks, stopped_at: next.cloned() },
        })
    }
}
