//! [`Merges`] of runs: beside checkpoints and each other, a step at a time, so that none keeps writes waiting however large it is.
//!
//! ```text
//! planned --> step on an I/O thread --> rests until the next tick --> ... --> whole, read back from its medium
//!    ^          |                                                               |
//!    |          v                                                               v
//!    `-- failed: the inputs stay; again later, longer each time      a manifest names it, then its inputs go
//! ```
//!
//! What is merged takes part in no other merge; small ones go on beside large ones, one of each size class. Only the manifest
//! that puts a merged run in the place of its inputs waits for its turn, and it is made from the last one stored.
//!
//! INV-SPACE-1: as no run takes part in two of them, those under way write no more than all runs have; and the inputs of a large one
//! go with one manifest more, not when the next checkpoint happens to come.

use std::{ops::RangeInclusive, sync::Arc};

use crate::{
    device::{DiskError, DiskErrorKind},
    lsm::{
        checkpoint::Checkpoint,
        rot::RotRange,
        runs::{Merging, Run, RunError, RunId, plan::may_begin_beside, removals::REMOVALS_MIN},
    },
    state::{
        core::Core,
        saved::{SaveFailure, StateFiles, Stored},
    },
};

use super::{
    super::{log_compaction::would_free_space, setback::Setback},
    Job, LsmOutcome,
    checkpoint::STORE_AGAIN_MICROS,
};

/// How long a merge that failed waits, first and at most: a minute to an hour.
const MERGE_AGAIN_MICROS: RangeInclusive<u64> = 60_000_000..=3_600_000_000;

/// The merges of a drive.
#[derive(Default)]
pub(crate) struct Merges {
    under_way: Vec<UnderWay>,
    /// Between two steps.
    resting: Vec<Merging>,
    /// To be named by a manifest.
    whole: Vec<Merging>,
    /// Inputs of merges that failed.
    failed: Vec<(Vec<RunId>, Setback)>,
    /// Naming a merged run failed.
    unnamed: Setback,
    /// Changes of the runs, the manifest, the runs to rewrite and the scanned removals, when
    /// nothing could be merged.
    nothing_at: Option<(u64, u64, usize, u64)>,
    /// Inputs of so many bytes are not left until the next manifest comes by itself.
    tidy_bytes: u64,
    /// One more manifest is due, so that neither names the inputs of the last merge.
    is_untidy: bool,
}

struct UnderWay {
    id: RunId,
    inputs: Vec<RunId>,
    bytes: u64,
}

/// What became of a step.
pub(crate) enum Merged {
    More(Merging),
    Whole(Merging),
    Failed(RunId, RunError),
}

impl Merges {
    /// Those of a drive with such a reserve.
    pub fn new(reserve_bytes: u64) -> Self {
        Self { tidy_bytes: reserve_bytes / 4, ..Self::default() }
    }

    /// Whether none is under way.
    pub const fn is_idle(&self) -> bool {
        self.under_way.is_empty()
    }

    /// Whether a run takes part in a merge, or in one that failed of late.
    pub fn bars(&self, run: RunId, now: u64) -> bool {
        let is_merged = self.under_way.iter().any(|merge| merge.inputs.contains(&run));
        is_merged || self.failed.iter().any(|(ids, back)| back.holds(now) && ids.contains(&run))
    }

    /// The next step of each merge, and another merge when one is worth it.
    pub fn jobs(&mut self, core: &Core) -> Vec<Job<LsmOutcome>> {
        self.plan(core);
        let steps = std::mem::take(&mut self.resting).into_iter().map(|mut merging| {
            let runs = core.saved.store.runs.clone();
            Job::new("merge runs", move || {
                LsmOutcome::Merged(match merging.step(&runs.set()) {
                    Ok(true) => Merged::Whole(merging),
                    Ok(false) => Merged::More(merging),
                    Err(error) => Merged::Failed(merging.id(), error),
                })
            })
        });
        steps.collect()
    }

    fn plan(&mut self, core: &Core) {
        let (runs, last, now) = (&core.saved.store.runs, &core.saved.last, core.micros());
        let rewrites = runs.set().runs().iter().filter(|run| run.needs_rewrite()).count();
        let scanned = runs.set().removals_scanned() / REMOVALS_MIN;
        let state = (runs.changes(), last.sequence, rewrites, scanned);
        if self.nothing_at == Some(state) && self.failed.is_empty() {
            return;
        }
        let under_way: Vec<u64> = self.under_way.iter().map(|merge| merge.bytes).collect();
        // What the manifest says of rot is durable: blocks that it names may go.
        let plan = |protects: fn(&RotRange) -> bool| {
            runs.set().next_merge(
                &last.rot,
                runs.sizes().fan_in,
                |run| self.bars(run.meta().id, now) || is_evidence(core, run, protects),
                |bytes| may_begin_beside(&under_way, bytes),
            )
        };
        // A merge that reaches the oldest run leaves no outdated item of a filled range below it.
        let planned = plan(RotRange::is_unfilled).filter(|(_, reaches_oldest)| *reaches_oldest);
        let planned = planned.or_else(|| plan(|_| true));
        match planned {
            Some((inputs, reaches_oldest)) => self.begin(core, inputs, reaches_oldest),
            None => self.nothing_at = Some(state),
        }
    }

    /// Merges adjoining runs, or writes one anew. The first step comes with this tick.
    pub fn begin(&mut self, core: &Core, inputs: Vec<Arc<Run>>, reaches_oldest: bool) {
        let is_free = |run: &Arc<Run>| {
            let id = run.meta().id;
            !self.under_way.iter().any(|merge| merge.inputs.contains(&id))
        };
        assert!(inputs.iter().all(is_free), "a run takes part in one merge");
        let (runs, rot) = (&core.saved.store.runs, &core.saved.last.rot);
        let merging = runs.begin_merge(inputs, reaches_oldest, rot);
        let metas = merging.inputs().iter().map(|run| run.meta());
        let (inputs, bytes) =
            metas.map(|meta| (meta.id, meta.bytes)).unzip::<_, _, Vec<_>, Vec<_>>();
        self.under_way.push(UnderWay { id: merging.id(), inputs, bytes: bytes.iter().sum() });
        self.resting.push(merging);
    }

    fn end(&mut self, id: RunId) -> Vec<RunId> {
        self.nothing_at = None;
        let at = self.under_way.iter().position(|merge| merge.id == id);
        at.map(|at| self.under_way.swap_remove(at).inputs).unwrap_or_default()
    }

    /// Takes note of a step.
    pub fn done(&mut self, core: &mut Core, merged: Merged) {
        let (id, error) = match merged {
            Merged::More(merging) => return self.resting.push(merging),
            Merged::Whole(merging) => return self.whole.push(merging),
            Merged::Failed(id, error) => (id, error),
        };
        if let RunError::Rotten(met) = error {
            // Once it is on record the merge goes round it.
            self.end(id);
            core.table.layers.meet(met);
            return;
        }
        tracing::error!(drive = %core.id(), %error, "a merge failed; its runs are kept and it \
             will be retried");
        self.fail(id, core.micros(), error.to_string());
        if let RunError::Disk(error) = error {
            core.noted::<()>(Err(error));
        }
    }

    fn fail(&mut self, id: RunId, now: u64, cause: String) {
        let inputs = self.end(id);
        // The window may have grown since: it failed for what is in both.
        let known =
            self.failed.iter().position(|(ids, _)| ids.iter().any(|id| inputs.contains(id)));
        let mut back = known.map(|at| self.failed.swap_remove(at).1).unwrap_or_default();
        back.meet(now, &MERGE_AGAIN_MICROS, cause);
        self.failed.push((inputs, back));
    }

    /// The manifest that is due because of merges, or of rot in those there are.
    pub(crate) fn naming_job(&mut self, core: &mut Core) -> Option<Job<LsmOutcome>> {
        if self.unnamed.holds(core.micros()) {
            return None;
        }
        if let Some(merging) = self.whole.pop() {
            let (store, last) = (core.saved.store.clone(), core.saved.last.clone());
            return Some(Job::new("name merged run", move || name(&store, merging, last)));
        }
        // Only the older manifest needs these segments.
        let held = core.saved.first_segment..core.saved.last.log.first_segment();
        let is_due = core.saved.take_due() || would_free_space(core, held);
        if !std::mem::take(&mut self.is_untidy) && !is_due {
            return None;
        }
        let (store, last) = (core.saved.store.clone(), core.saved.last.clone());
        Some(Job::new("store manifest", move || LsmOutcome::Stored(store.again(last))))
    }

    /// A merged run has the place of its inputs, which had so many bytes.
    pub fn named(&mut self, id: RunId, input_bytes: u64) {
        let inputs = self.end(id);
        self.failed.retain(|(failed, _)| !failed.iter().any(|run| inputs.contains(run)));
        self.unnamed = Setback::default();
        self.is_untidy = input_bytes >= self.tidy_bytes;
    }

    /// It has not: no manifest could be stored. What was merged stays, for one that names it may be there after all.
    pub fn unnamed(&mut self, core: &Core, merging: Merging) {
        self.unnamed.meet(core.micros(), &STORE_AGAIN_MICROS, String::new());
        self.whole.push(merging);
    }

    /// A manifest that says the same as the last one was not stored: it is due again, after a pause.
    pub fn put_off(&mut self, core: &mut Core) {
        self.unnamed.meet(core.micros(), &STORE_AGAIN_MICROS, String::new());
        core.saved.renew();
    }

    /// A manifest was stored: the one before it goes, and what it alone named.
    pub(crate) const fn tidied(&mut self) {
        self.is_untidy = false;
    }

    /// What an operator is told of merges that fail.
    pub fn notice(&self) -> Option<String> {
        let worst = self.failed.iter().map(|(_, back)| back).max_by_key(|back| back.times());
        worst.and_then(|worst| worst.notice("a merge of its runs"))
    }
}

/// Whether a run may be needed to tell the current keys of a corrupt range from outdated ones. A
/// merge would drop the corrupt block and its filter (INV-FILL-3).
pub(super) fn is_evidence(core: &Core, run: &Run, protects: fn(&RotRange) -> bool) -> bool {
    core.saved.last.rot.of_data().any(|it| protects(it) && run.meta().lsn_min <= it.upto)
}

/// Lets a manifest name what came of a merge in the place of its inputs; then it answers, and they go.
fn name(store: &StateFiles, merging: Merging, last: Checkpoint) -> LsmOutcome {
    let merged = merging.merged().cloned();
    let inputs = merging.inputs().to_vec();
    let stored = match store.runs.set().with_merged(&inputs, merged.clone()) {
        Some(next) => {
            let checkpoint = Checkpoint { runs: next.metas(), ..last };
            store.put(checkpoint, |runs| {
                assert!(runs.install_merged(&inputs, merged), "one at a time changes the runs");
            })
        }
        None => {
            let message = "the merged runs are no longer adjacent; restart its node";
            let failed = DiskErrorKind::Failed;
            Err(SaveFailure::Disk(DiskError::new(failed, "name", "merged run", message)))
        }
    };
    match stored {
        Ok((checkpoint, first_segment)) => {
            store.keeper.sample(&store.runs, &checkpoint.rot);
            let bytes = inputs.iter().map(|run| run.meta().bytes).sum();
            LsmOutcome::MergeNamed(merging.id(), bytes, Stored::Yes(checkpoint, first_segment))
        }
        Err(failure) => LsmOutcome::MergeUnnamed(Box::new(merging), failure),
    }
}
