//! The items of a corrupt range that are provably current (INV-FILL-3).
//!
//! An item is current if a lookup reaches it without needing a corrupt block: it is in a newer run,
//! or the filter of each damaged run above it excludes its key.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::{Lsn, SetEpoch};

use crate::lsm::rot::{RotRange, RotRanges, RotStanding, first_kept};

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
        let any_block = RotRange {
            start: Bytes::new(),
            end: Bytes::new(),
            upto: Lsn(u64::MAX),
            highest: self.runs().iter().map(|run| run.meta().highest).max().unwrap_or_default(),
            epoch: SetEpoch(0),
            standing: RotStanding::Hidden,
        };
        let runs = self.runs().to_vec();
        let mut items = MergeIter::new(runs, start, end, Merge::DropRemovals, ReadMode::Waits)
            .around(Arc::new(RotRanges::new(vec![any_block])));
        std::iter::from_fn(move || items.next_item().transpose())
            .filter_map(move |item| item.and_then(|item| self.confirm(item)).transpose())
    }

    /// The merge has read past the item's key in every run, so the damaged runs are known.
    fn confirm(&self, item: RunItem) -> Result<Option<RunItem>, RunError> {
        let probe = Probe::of(filtered_part(&item.key));
        if self.runs().iter().all(|run| run.is_whole() || !run.may_hold(probe)) {
            return Ok((!self.rot().voids(&item.key, item.lsn)).then_some(item));
        }
        match self.get(&item.key, ReadMode::Waits) {
            Err(RunError::Rotten(_)) => Ok(None),
            other => other,
        }
    }

    /// Whether the block that a range was recorded for still exists, even if it can be read again.
    /// An earlier release may have merged it away, and then no older item is provably current.
    fn has_block_of(&self, range: &RotRange) -> Result<bool, RunError> {
        let end = range.behind();
        for run in self.runs().iter().filter(|run| run.meta().lsn_max >= range.upto) {
            let mut cursor =
                RunCursor::new(run.clone(), &range.start, end.as_deref(), false, ReadMode::Waits);
            while let Some(next) = cursor.next_item().transpose() {
                match next {
                    Ok(item) if item.lsn == range.upto => return Ok(true),
                    Ok(_) | Err(RunError::Rotten(_)) => {}
                    Err(error) => return Err(error),
                }
            }
            if run.meta().lsn_max == range.upto && run.is_corrupt_in(range) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl RunStore {
    /// Writes the current items that opening these hidden ranges would void to a new run, with a
    /// log position that stays valid. Returns `None` if there are none.
    pub(crate) fn copy_intact(&self, ranges: &[RotRange]) -> Result<Option<Arc<Run>>, RunError> {
        let set = self.set();
        let mut provable = Vec::new();
        for range in ranges {
            if set.has_block_of(range)? {
                provable.push(range);
            } else {
                tracing::warn!(keys = ?range.start, "the corrupt block of a key range no longer \
                     exists, so only the newer keys of that range can be kept");
            }
        }
        let copies = || provable.iter().flat_map(|range| copies_of(&set, range));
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
    range: &RotRange,
) -> impl Iterator<Item = Result<RunItem, RunError>> + use<'a> {
    let lsn = first_kept(range);
    let copy = move |item: RunItem| (item.lsn < lsn).then_some(RunItem { lsn, ..item });
    let items = set.intact_items(&range.start, range.behind().as_deref());
    items.filter_map(move |item| item.map(copy).transpose())
}
