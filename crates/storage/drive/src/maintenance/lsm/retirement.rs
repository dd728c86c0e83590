//! [`Retirement`]: removes refilled ranges from the drive's list of corrupt ranges.
//!
//! The *tally* is the scan that recomputes the drive's counters after corruption.
//!
//! A range's old records are void only while the range is listed as corrupt. It must therefore stay
//! listed until no file has such a record (INV-FILL-1):
//!
//! 1. A manifest has the filled range and the result of the tally (see `recount`).
//! 2. The older runs that overlap the range are rewritten without void records, one at a time.
//! 3. The index is rebuilt. One more manifest is stored, so that neither of the drive's two
//!    manifests lists an old run.
//! 4. The drive logs `Record::Healed`, and the next checkpoint omits the range.
//!
//! Progress is not stored. After a restart, retirement starts again.
//!
//! `lsm::corruption` defines when a corrupt range is *hidden*, *open*, *filled* or *silent*.

use std::sync::Arc;

use holdfast_drive_api::{CorruptRange, RepairStage};

use crate::{
    lsm::runs::{Run, RunId},
    state::{core::Core, saved::Saved},
};

use super::{
    Job, LsmOutcome,
    index::IndexUpkeep,
    merges::{Merges, is_evidence},
};

/// The retirement in progress, if there is one.
#[derive(Default)]
pub(crate) struct Retirement(Option<Retiring>);

struct Retiring {
    ranges: Vec<CorruptRange>,
    /// Runs with a lower ID may contain void records.
    below: RunId,
    /// Whether the index was discarded after the last of those runs was rewritten.
    is_indexed: bool,
    /// The number of the first manifest that lists none of those runs.
    clean: Option<u64>,
    is_done: bool,
}

impl Retirement {
    /// Takes the next step, and returns its job if it has one. No merge and no job that stores a
    /// manifest may be in progress.
    pub fn job(
        &mut self,
        core: &Core,
        merges: &mut Merges,
        index: &mut IndexUpkeep,
    ) -> Option<Job<LsmOutcome>> {
        assert!(
            merges.is_idle(),
            "no merge is running, because it would use outdated corruption records"
        );
        if self.0.is_none() {
            // After a restart, the tally runs only if the drive still lists corrupt ranges. The
            // ranges must therefore stay listed until the tally's result is in a manifest.
            let is_tallied = core.table.tallied.is_some_and(|at| at < core.saved.last.log.batch);
            self.0 = if is_tallied { Retiring::begin(&core.saved) } else { None };
        }
        self.0.as_mut()?.step(core, merges, index)
    }

    /// Takes the ranges of a finished retirement.
    pub fn take_done(&mut self) -> Option<Vec<CorruptRange>> {
        self.0.take_if(|retiring| retiring.is_done).map(|retiring| retiring.ranges)
    }
}

impl Retiring {
    /// Starts to retire the manifest's filled ranges. Every run that is written from now on omits
    /// their void records.
    fn begin(saved: &Saved) -> Option<Self> {
        let filled = |range: &&CorruptRange| matches!(range.standing, RepairStage::Filled(_));
        let ranges: Vec<CorruptRange> =
            saved.last.corruption.all().iter().filter(filled).cloned().collect();
        let below = saved.store.runs.next_id();
        let begun = Self { ranges, below, is_indexed: false, clean: None, is_done: false };
        (!begun.ranges.is_empty()).then_some(begun)
    }

    /// Whether a run may contain void records of these ranges.
    fn concerns(&self, run: &Run) -> bool {
        let meta = run.meta();
        let meets = |range: &CorruptRange| {
            meta.last >= range.start && (range.end.is_empty() || meta.first < range.end)
        };
        meta.id < self.below && self.ranges.iter().any(meets)
    }

    fn step(
        &mut self,
        core: &Core,
        merges: &mut Merges,
        index: &mut IndexUpkeep,
    ) -> Option<Job<LsmOutcome>> {
        let (last, store) = (&core.saved.last, &core.saved.store);
        let set = store.runs.set();
        // Rewrite the oldest run first, so that a corrupt block is dropped only after the outdated
        // items that it hides in older runs (INV-FILL-3).
        if let Some(at) = set.runs().iter().rposition(|run| self.concerns(run)) {
            let run: &Arc<Run> = &set.runs()[at];
            // Wait if the run has corruption that the manifest lacks, if the pause after a failed
            // rewrite has not ended, or if a range that is not filled yet still needs the run.
            if run.can_merge(&last.corruption)
                && !merges.bars(run.meta().id, core.micros())
                && !is_evidence(core, run, CorruptRange::is_unfilled)
            {
                merges.begin(core, vec![run.clone()], at + 1 == set.runs().len());
            }
            return None;
        }
        // Any corruption that made an index rebuild fail is gone now, so allow a retry.
        index.rebuild_again();
        if index.is_rebuilding() {
            return None;
        }
        if !std::mem::replace(&mut self.is_indexed, true) && store.keeper.discard_for_rebuild() {
            return None;
        }
        let clean = *self.clean.get_or_insert(last.sequence);
        self.is_done = last.sequence > clean && !store.keeper.wants_rebuild();
        if last.sequence > clean {
            return None;
        }
        let (store, last) = (store.clone(), last.clone());
        Some(Job::new("store manifest", move || LsmOutcome::Stored(store.again(last))))
    }
}
