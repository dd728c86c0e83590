//! [`RunSet`]: the runs of a drive as one ordered map. [`MergeIter`] iterates over several runs.
//!
//! A *removal* is the record of a deleted key, which hides the key's values in older runs. An
//! *item* is a key with its value or its removal. A *corrupt range* is a range of keys that the
//! drive has lost to a corrupt block of a sorted run.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive_api::CorruptRange;
use holdfast_trace::Counter;
use holdfast_types::VersionId;

use crate::lsm::{corruption::CorruptRanges, front::register_of, key_range::prefix_end};

use super::{
    ReadMode, Run, RunContent, RunCursor, RunError, RunItem, RunMeta,
    filter::{Probe, filtered_part},
    plan::plan_merge,
    removals::plan_removal_merge,
};

/// The runs of a drive at one moment, newest first. It is immutable: a new run or a merge creates a
/// new set, and readers keep the one that they started with.
#[derive(Clone, Debug, Default)]
pub struct RunSet {
    runs: Vec<Arc<Run>>,
    /// The corrupt ranges, which determine the void items (INV-FILL-1).
    corruption: Arc<CorruptRanges>,
}

impl RunSet {
    /// A set of `runs`, newest first.
    #[must_use]
    pub fn new(runs: Vec<Arc<Run>>) -> Self {
        Self { runs, corruption: Arc::default() }
    }

    /// The same runs with other corrupt ranges.
    #[must_use]
    pub(crate) fn with_corrupt_ranges(&self, corruption: Arc<CorruptRanges>) -> Self {
        Self { runs: self.runs.clone(), corruption }
    }

    /// The corrupt ranges that reads of this set apply.
    #[must_use]
    pub fn corruption(&self) -> &CorruptRanges {
        &self.corruption
    }

    /// The runs, newest first.
    #[must_use]
    pub fn runs(&self) -> &[Arc<Run>] {
        &self.runs
    }

    /// The runs as a manifest lists them, newest first.
    #[must_use]
    pub(crate) fn metas(&self) -> Vec<RunMeta> {
        self.runs.iter().map(|run| run.meta().clone()).collect()
    }

    /// The set with `run` as its newest.
    #[must_use]
    pub(crate) fn with_newest(&self, run: Arc<Run>) -> Self {
        let is_new = self.runs.iter().all(|known| known.meta().id != run.meta().id);
        assert!(is_new, "no two runs have the same number");
        let mut runs = Vec::with_capacity(self.runs.len() + 1);
        runs.push(run);
        runs.extend(self.runs.iter().cloned());
        Self { runs, corruption: self.corruption.clone() }
    }

    /// The set with the adjoining `inputs` replaced by `merged`, or just removed if that is `None`.
    /// Returns `None` if the inputs do not adjoin in this set.
    #[must_use]
    pub(crate) fn with_merged(
        &self,
        inputs: &[Arc<Run>],
        merged: Option<Arc<Run>>,
    ) -> Option<Self> {
        let first = inputs.first()?;
        let at = self.runs.iter().position(|run| Arc::ptr_eq(run, first))?;
        let window = self.runs.get(at..at + inputs.len())?;
        if !window.iter().zip(inputs).all(|(a, b)| Arc::ptr_eq(a, b)) {
            return None;
        }
        let mut runs = self.runs.clone();
        runs.splice(at..at + inputs.len(), merged);
        Some(Self { runs, corruption: self.corruption.clone() })
    }

    /// The runs to merge next, if any, and whether they include the oldest run, in which case all
    /// removals can be dropped. A merge never includes or spans a run for which `is_barred` returns
    /// true, or that has a corrupt range not in `known`. `may_begin` is given the bytes of a merge,
    /// and can refuse it.
    #[must_use]
    pub(crate) fn next_merge(
        &self,
        known: &CorruptRanges,
        fan_in: usize,
        is_barred: impl Fn(&Run) -> bool,
        may_begin: impl Fn(u64) -> bool,
    ) -> Option<(Vec<Arc<Run>>, bool)> {
        let mut end = 0;
        for stretch in self.runs.split(|run| is_barred(run) || !run.can_merge(known)) {
            let start = end;
            end = start + stretch.len() + 1;
            let sizes: Vec<u64> = stretch.iter().map(|run| run.meta().bytes).collect();
            let is_due = |run: &Arc<Run>| run.needs_rewrite() && may_begin(run.meta().bytes);
            let rewrite = || stretch.iter().position(is_due).map(|at| at..at + 1);
            let loads: Vec<_> = stretch.iter().map(|run| run.removal_load()).collect();
            let by_size = plan_merge(&sizes, fan_in, &may_begin);
            let planned = by_size.or_else(|| plan_removal_merge(&loads, &may_begin));
            if let Some(window) = planned.or_else(rewrite) {
                let reaches_oldest = start + window.end == self.runs.len();
                return Some((stretch[window].to_vec(), reaches_oldest));
            }
        }
        None
    }

    /// The runs that are older than `run`; `None` if it is not in the set.
    pub(super) fn older_than(&self, run: &Arc<Run>) -> Option<&[Arc<Run>]> {
        let at = self.runs.iter().position(|other| Arc::ptr_eq(other, run))?;
        Some(&self.runs[at + 1..])
    }

    /// The number of times that scans have read past a removal in these runs.
    pub(crate) fn removals_scanned(&self) -> u64 {
        self.runs.iter().map(|run| run.removal_load()).map(|it| it.hiding + it.needless).sum()
    }

    /// The newest item of `key`, unless that is a removal or void.
    ///
    /// # Errors
    /// [`RunError`]. If a newer run is corrupt at this key, older runs are not consulted, because
    /// they may be outdated (INV-RUN-1).
    pub fn get(&self, key: &[u8], mode: ReadMode) -> Result<Option<RunItem>, RunError> {
        let probe = Probe::of(filtered_part(key));
        for run in &self.runs {
            match run.get(key, probe, mode) {
                Ok(Some(item)) => {
                    // If this item is void, those in older runs are too.
                    let holds = is_live(&item) && !self.corruption.voids(key, item.lsn);
                    return Ok(holds.then_some(item));
                }
                Ok(None) => {}
                Err(RunError::Corrupt(met)) if self.corruption.voids(key, met.upto) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Calls `take` with each register of one key, from version `from` on, until `take` returns
    /// false. `prefix` is the registers' key without the version at its end. Runs whose filters
    /// exclude the key are not read.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub(crate) fn read_key(
        &self,
        prefix: &[u8],
        from: VersionId,
        mode: ReadMode,
        mut take: impl FnMut(RunItem) -> bool,
    ) -> Result<(), RunError> {
        let probe = Probe::of(prefix);
        let holders: Vec<_> = self.runs.iter().filter(|run| run.may_hold(probe)).cloned().collect();
        if holders.is_empty() {
            return Ok(());
        }
        let first = (from != VersionId::NULL).then(|| register_of(prefix, from));
        let start = first.as_deref().unwrap_or(prefix);
        let end = prefix_end(prefix);
        if let ([holder], true) = (&holders[..], self.corruption.is_empty()) {
            // Most keys are in only one run, and need no merge.
            let mut items = RunCursor::new(holder.clone(), start, end.as_deref(), true, mode);
            while items.next_item()?.is_some_and(|item| !is_live(&item) || take(item)) {}
            return Ok(());
        }
        let items = MergeIter::new(holders, start, end.as_deref(), Merge::Read, mode);
        let mut items = items.skipping_corrupt(self.corruption.clone());
        while items.next_item()?.is_some_and(&mut take) {}
        Ok(())
    }

    /// The live items from `start` (inclusive) to `end` (exclusive), in key order.
    #[must_use]
    pub fn iter(&self, start: &[u8], end: Option<&[u8]>) -> MergeIter {
        let items = MergeIter::new(self.runs.clone(), start, end, Merge::Read, ReadMode::Waits);
        items.skipping_corrupt(self.corruption.clone())
    }
}

/// What a merged iteration is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Merge {
    /// A read for a request. Removals are left out, and blocks are cached.
    Read,
    /// A merge that includes the oldest run, or a background scan such as a rebuild of the index.
    /// Removals are left out.
    DropRemovals,
    /// A merge that does not include the oldest run. Removals are returned too, and the merge
    /// decides which of them to keep.
    KeepRemovals,
}

/// Iterates over several runs in key order, and returns only the newest item of each key.
pub struct MergeIter {
    heads: Vec<CursorHead>,
    merge: Merge,
    started: bool,
    start: Bytes,
    end: Option<Bytes>,
    /// The recorded corrupt ranges: see [`Self::skipping_corrupt`].
    known: Arc<CorruptRanges>,
}

struct CursorHead {
    cursor: RunCursor,
    item: Option<RunItem>,
}

impl CursorHead {
    fn next_item(
        &mut self,
        passes: impl Fn(&CorruptRange) -> bool,
    ) -> Result<Option<RunItem>, RunError> {
        loop {
            match self.cursor.next_item() {
                Err(RunError::Corrupt(met)) if passes(&(&met).into()) => {}
                other => return other,
            }
        }
    }
}

/// Whether an iteration from `start` to `end` may skip the corrupt block `met`. A merge may skip it
/// once its range is recorded. A read may skip it only if all items that the block held between
/// `start` and `end` are void.
fn may_skip_corrupt_block(
    merge: Merge,
    (start, end): (&[u8], Option<&[u8]>),
    known: &CorruptRanges,
    met: &CorruptRange,
) -> bool {
    if known.is_empty() {
        return false;
    }
    if merge != Merge::Read {
        return known.knows(met);
    }
    let behind = (!met.end.is_empty()).then_some(&met.end[..]);
    let end = match (behind, end) {
        (Some(behind), Some(end)) => Some(behind.min(end)),
        (one, other) => one.or(other),
    };
    known.voids_all(start.max(&met.start), end, met.upto)
}

impl MergeIter {
    /// Merges `runs`, newest first, from `start` (inclusive) to `end` (exclusive).
    #[must_use]
    pub fn new(
        runs: Vec<Arc<Run>>,
        start: &[u8],
        end: Option<&[u8]>,
        merge: Merge,
        mode: ReadMode,
    ) -> Self {
        let keep = merge == Merge::Read;
        let cursor = |run| RunCursor::new(run, start, end, keep, mode);
        let heads =
            runs.into_iter().map(|run| CursorHead { cursor: cursor(run), item: None }).collect();
        let (start, end) = (Bytes::copy_from_slice(start), end.map(Bytes::copy_from_slice));
        Self { heads, merge, started: false, start, end, known: Arc::default() }
    }

    /// Leaves out the items that the `known` ranges make void, and skips corrupt blocks that held
    /// only such items. A merge also skips all other corrupt blocks in the `known` ranges, because
    /// no request is served from their ranges.
    #[must_use]
    pub(crate) fn skipping_corrupt(self, known: Arc<CorruptRanges>) -> Self {
        Self { known, ..self }
    }

    /// The next item.
    ///
    /// # Errors
    /// [`RunError`]. The iteration must not continue, because newer items may be missing from it.
    pub(crate) fn next_item(&mut self) -> Result<Option<RunItem>, RunError> {
        loop {
            match self.next_key()? {
                None => return Ok(None),
                Some((item, true)) => return Ok(Some(item)),
                Some((_, false)) => {}
            }
        }
    }

    /// The newest item of the next key, and whether [`Self::next_item`] would return it. This lets
    /// a caller limit its work, however many removed or void keys follow.
    ///
    /// # Errors
    /// As [`Self::next_item`].
    pub fn next_key(&mut self) -> Result<Option<(RunItem, bool)>, RunError> {
        if !self.started {
            self.started = true;
            let Self { heads, merge, known, start, end, .. } = self;
            for head in heads {
                let span = (&start[..], end.as_deref());
                head.item =
                    head.next_item(|met| may_skip_corrupt_block(*merge, span, known, met))?;
            }
        }
        let Some(item) = self.pop_least()? else { return Ok(None) };
        Counter::EntriesRead.count(1);
        // If the newest item of a key is void, the older ones are too.
        let is_void = self.known.voids(&item.key, item.lsn);
        let is_kept = !is_void && (self.merge == Merge::KeepRemovals || is_live(&item));
        Ok(Some((item, is_kept)))
    }

    /// Advances all cursors that are at the lowest key, and returns the newest run's item for it.
    fn pop_least(&mut self) -> Result<Option<RunItem>, RunError> {
        let Self { heads, merge, known, start, end, .. } = self;
        let keys =
            heads.iter().zip(0..).filter_map(|(head, at)| Some((&head.item.as_ref()?.key, at)));
        let Some((_, first)) = keys.min() else { return Ok(None) };
        let mut newest: Option<RunItem> = None;
        let mut hides_item = false;
        for head in &mut heads[first..] {
            let Some(item) = &head.item else { continue };
            if newest.as_ref().is_some_and(|newest| newest.key != item.key) {
                continue;
            }
            let span = (&start[..], end.as_deref());
            let next = head.next_item(|met| may_skip_corrupt_block(*merge, span, known, met))?;
            let item = std::mem::replace(&mut head.item, next);
            hides_item = newest.is_some();
            newest = newest.or(item);
        }
        if *merge == Merge::Read && newest.as_ref().is_some_and(|item| !is_live(item)) {
            heads[first].cursor.run.note_scanned_removal(hides_item);
        }
        Ok(newest)
    }
}

const fn is_live(item: &RunItem) -> bool {
    matches!(item.content, RunContent::Value { .. })
}

/// A page of [`RunSet::iter`]: items, and whether more follow.
///
/// # Errors
/// As [`MergeIter::next_item`].
pub fn page(iter: &mut MergeIter, limit: usize) -> Result<(Vec<RunItem>, bool), RunError> {
    let mut items = Vec::new();
    while items.len() < limit {
        match iter.next_item()? {
            Some(item) => items.push(item),
            None => return Ok((items, false)),
        }
    }
    let more = iter.next_item()?.is_some();
    Ok((items, more))
}

/// The smallest key that is greater than `key`. A scan that has returned `key` continues there.
#[must_use]
pub fn behind(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}
