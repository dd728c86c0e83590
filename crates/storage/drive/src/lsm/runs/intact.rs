//! The items (keys with their values) of a corrupt range that are provably current (INV-FILL-3).
//!
//! An item is current if a lookup reaches it without needing a corrupt block: either the item is in
//! a run that is newer than the damaged ones, or the Bloom filter of each newer, damaged run
//! excludes its key.
//!
//! `lsm::corruption` defines when a corrupt range is *hidden*, *open*, *filled* or *silent*.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::{Lsn, SetEpoch};

use crate::lsm::corruption::{CorruptRange, CorruptRanges, RepairStage, first_kept};

use super::{
    Merge, MergeIter, ReadMode, Run, RunCursor, RunError, RunItem, RunSet, RunStore,
    filter::{Probe, filtered_part},
};

impl RunSet {
    /// The provably current values from `start` (inclusive) to `end` (exclusive).
    pub(crate) fn intact_items<'a>(
        &'a self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<RunItem, RunError>> + use<'a> {
        self.readable_items(start, end)
            .filter_map(move |item| item.and_then(|item| self.confirm(item)).transpose())
    }

    /// The newest readable value of each key. A value may be outdated, because a corrupt block may
    /// have held a newer value or the key's deletion.
    pub(crate) fn readable_items(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<RunItem, RunError>> + use<> {
        let any_block = CorruptRange {
            start: Bytes::new(),
            end: Bytes::new(),
            upto: Lsn(u64::MAX),
            highest: self.runs().iter().map(|run| run.meta().highest).max().unwrap_or_default(),
            epoch: SetEpoch(0),
            standing: RepairStage::Hidden,
        };
        let runs = self.runs().to_vec();
        let mut items = MergeIter::new(runs, start, end, Merge::DropRemovals, ReadMode::Waits)
            .skipping_corrupt(Arc::new(CorruptRanges::new(vec![any_block])));
        std::iter::from_fn(move || items.next_item().transpose())
    }

    /// Returns an item of [`Self::readable_items`] if it is provably current. That iteration has
    /// read past the item's key in every run, so the damaged runs are known by now.
    pub(crate) fn confirm(&self, item: RunItem) -> Result<Option<RunItem>, RunError> {
        let probe = Probe::of(filtered_part(&item.key));
        if self.runs().iter().all(|run| run.is_intact() || !run.may_hold(probe)) {
            return Ok((!self.corruption().voids(&item.key, item.lsn)).then_some(item));
        }
        match self.get(&item.key, ReadMode::Waits) {
            Err(RunError::Corrupt(_)) => Ok(None),
            other => other,
        }
    }

    /// The log position up to which no item of a hidden range is provably current. Items can be in
    /// doubt because an earlier release may have dropped the corrupt block during a merge.
    ///
    /// The only drive of a set has no other source for these items. For such a drive, this function
    /// therefore checks whether the corrupt block is still in place. If it is, the function returns
    /// 0, which puts no item in doubt.
    pub(crate) fn unproven_upto(
        &self,
        range: &CorruptRange,
        is_only_drive: bool,
    ) -> Result<Lsn, RunError> {
        let upto = self.corruption().unproven_upto(range);
        if !is_only_drive {
            return Ok(upto);
        }
        for (at, run) in self.runs().iter().enumerate() {
            // An older run with a higher number comes from a merge, which may have dropped a block.
            let is_unmerged = self.runs()[at..].iter().all(|it| it.meta().id <= run.meta().id);
            if run.meta().lsn_max == upto && is_unmerged && has_corrupt_block(run, range)? {
                return Ok(Lsn(0));
            }
        }
        Ok(upto)
    }
}

/// Whether a run has a corrupt block that spans exactly the keys of `range`.
fn has_corrupt_block(run: &Arc<Run>, range: &CorruptRange) -> Result<bool, RunError> {
    let end = range.end_key();
    let mut cursor =
        RunCursor::new(run.clone(), &range.start, end.as_deref(), false, ReadMode::Waits);
    let is_same = |piece: &CorruptRange| piece.start == range.start && piece.end == range.end;
    while let Some(next) = cursor.next_item().transpose() {
        match next {
            Ok(_) => {}
            Err(RunError::Corrupt(met)) => {
                return Ok(CorruptRange::from(&met).by_kind().iter().any(is_same));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

impl RunStore {
    /// Writes a new run with copies of the current items that would become void when these hidden
    /// ranges are opened. The copies get a log position high enough not to become void. Returns
    /// `None` if there are no such items.
    pub(crate) fn copy_intact(
        &self,
        ranges: &[CorruptRange],
        is_only_drive: bool,
    ) -> Result<Option<Arc<Run>>, RunError> {
        let set = self.set();
        let mut sources = Vec::new();
        for range in ranges {
            sources.push((range, set.unproven_upto(range, is_only_drive)?));
        }
        let copies = || sources.iter().flat_map(|(range, above)| copies_of(&set, range, *above));
        let count = copies().try_fold(0_u64, |count, item| item.map(|_| count + 1))?;
        let mut failure = None;
        let items = copies().map_while(|item| item.map_err(|error| failure = Some(error)).ok());
        let run = self.write(items, count)?;
        let Some(error) = failure else { return Ok(run) };
        if let Some(run) = run {
            run.env.discard(run.meta().id);
        }
        Err(error)
    }
}

fn copies_of<'a>(
    set: &'a RunSet,
    range: &CorruptRange,
    above: Lsn,
) -> impl Iterator<Item = Result<RunItem, RunError>> + use<'a> {
    let lsn = first_kept(range);
    let copy = move |item: RunItem| {
        (above < item.lsn && item.lsn < lsn).then_some(RunItem { lsn, ..item })
    };
    let items = set.intact_items(&range.start, range.end_key().as_deref());
    items.filter_map(move |item| item.map(copy).transpose())
}
