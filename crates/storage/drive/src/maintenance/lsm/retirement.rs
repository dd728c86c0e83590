//! [`Retirement`]: ranges that rot hid, and that are filled again, leave the record once nothing of them is left that is void
//! (INV-FILL-1).
//!
//! ```text
//! the manifest says Filled, and what was tallied since (`recount`)
//!   -> runs written before are written anew, one after the other, without what is void
//!   -> the index is built anew from them -> one manifest more: either names new runs only
//!   -> Healed logged; the next checkpoint says so
//! ```
//!
//! In memory alone: a restart begins again, and finds less to do.

use std::sync::Arc;

use holdfast_drive_api::{RotRange, RotStanding};

use crate::{
    lsm::runs::{Run, RunId},
    state::{core::Core, saved::Saved},
};

use super::{
    Job, LsmOutcome,
    index::IndexUpkeep,
    merges::{Merges, is_evidence},
};

/// Filled ranges on their way out, if there are any.
#[derive(Default)]
pub(crate) struct Retirement(Option<Retiring>);

struct Retiring {
    ranges: Vec<RotRange>,
    /// Runs below this number may hold what is void.
    below: RunId,
    /// The index was set aside since no such run is left.
    is_indexed: bool,
    /// The first manifest that names none.
    clean: Option<u64>,
    is_done: bool,
}

impl Retirement {
    /// The next step, when there is one. Nothing else is at work on runs and manifests, merges neither.
    pub fn job(
        &mut self,
        core: &Core,
        merges: &mut Merges,
        index: &mut IndexUpkeep,
    ) -> Option<Job<LsmOutcome>> {
        assert!(merges.is_idle(), "a merge under way writes by what was on record when it began");
        if self.0.is_none() {
            // Once gone from the record, nothing says any more that there is something to be counted.
            let is_tallied = core.table.tallied.is_some_and(|at| at < core.saved.last.log.batch);
            self.0 = if is_tallied { Retiring::begin(&core.saved) } else { None };
        }
        self.0.as_mut()?.step(core, merges, index)
    }

    /// Ranges of which nothing void is left.
    pub fn take_done(&mut self) -> Option<Vec<RotRange>> {
        self.0.take_if(|retiring| retiring.is_done).map(|retiring| retiring.ranges)
    }
}

impl Retiring {
    /// From here on every run is written without what these ranges make void: the manifest names them.
    fn begin(saved: &Saved) -> Option<Self> {
        let filled = |range: &&RotRange| matches!(range.standing, RotStanding::Filled(_));
        let ranges: Vec<RotRange> = saved.last.rot.all().iter().filter(filled).cloned().collect();
        let below = saved.store.runs.next_id();
        let begun = Self { ranges, below, is_indexed: false, clean: None, is_done: false };
        (!begun.ranges.is_empty()).then_some(begun)
    }

    /// Whether a run may hold something of these ranges from before.
    fn concerns(&self, run: &Run) -> bool {
        let meta = run.meta();
        let meets = |range: &RotRange| {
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
        // Oldest first, so that a corrupt block outlives the outdated items below it (INV-FILL-3).
        if let Some(at) = set.runs().iter().rposition(|run| self.concerns(run)) {
            let run: &Arc<Run> = &set.runs()[at];
            // Rot in it that is not on record yet: the next manifest names it. One that could not be written anew has its pause.
            if run.can_merge(&last.rot)
                && !merges.bars(run.meta().id, core.micros())
                && !is_evidence(core, run, RotRange::is_unfilled)
            {
                merges.begin(core, vec![run.clone()], at + 1 == set.runs().len());
            }
            return None;
        }
        // Rot that was in the way of an index is not there any more.
        index.rebuild_again();
        if index.is_rebuilding() {
            return None;
        }
        if !std::mem::replace(&mut self.is_indexed, true) && store.keeper.begin_anew() {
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
