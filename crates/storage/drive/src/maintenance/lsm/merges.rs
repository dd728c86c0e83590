//! [`Merges`]: plans and runs the merges of sorted runs.
//!
//! A merge takes one step in each tick of the drive's maintenance timer, on an I/O thread, so even
//! a large one does not delay writes. When its output is complete and has been read back from the
//! medium, a manifest replaces the inputs with it. A failed merge keeps its inputs, and is retried
//! after a growing pause.
//!
//! Merges that differ in size by at least a factor of two can run at the same time, and alongside a
//! checkpoint. Manifests are stored one at a time, because a merge derives its manifest from the
//! last stored one.
//!
//! Two rules limit the space that merges need (INV-SPACE-1). No run is an input of two merges, so
//! together they write no more than the size of all runs. A large merge is also followed by an
//! extra manifest. The extra manifest displaces the older of the drive's two manifests, which still
//! lists the merge's inputs. The inputs can then be deleted without waiting for the next
//! checkpoint.

use std::{sync::Arc, time::Duration};

use holdfast_types::Backoff;

use crate::{
    device::{DiskError, DiskErrorKind},
    lsm::{
        checkpoint::Checkpoint,
        corruption::CorruptRange,
        runs::{
            Merging, Run, RunError, RunId, plan::may_merge_concurrently, removals::REMOVALS_MIN,
        },
    },
    state::{
        core::Core,
        saved::{SaveFailure, StateFiles, Stored},
    },
};

use super::{
    super::{backoff::RetryBackoff, log_compaction::would_free_space},
    Job, LsmOutcome,
    checkpoint::STORE_BACKOFF,
};

/// The pause after a failed merge.
const MERGE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(3600));

/// The merges of a drive.
#[derive(Default)]
pub(crate) struct Merges {
    in_progress: Vec<RunningMerge>,
    /// The merges that are waiting for their next step.
    between_steps: Vec<Merging>,
    /// The finished merges that are waiting for their manifest.
    whole: Vec<Merging>,
    /// The inputs of each failed merge, with its backoff.
    failed: Vec<(Vec<RunId>, RetryBackoff)>,
    /// The backoff after a manifest could not be stored.
    unnamed: RetryBackoff,
    /// The state in which planning last found nothing to merge: the change count of the runs, the
    /// manifest's number, the number of runs to rewrite, and the number of records of deleted keys
    /// that scans have read past, in units of `REMOVALS_MIN`.
    last_empty_plan: Option<(u64, u64, usize, u64)>,
    /// A merge with inputs of at least this size is followed by an extra manifest.
    tidy_bytes: u64,
    /// Whether one more manifest is due, so that neither retained manifest names the inputs of the
    /// last merge.
    needs_extra_manifest: bool,
}

struct RunningMerge {
    id: RunId,
    inputs: Vec<RunId>,
    bytes: u64,
}

/// The outcome of one step of a merge.
pub(crate) enum Merged {
    More(Merging),
    Whole(Merging),
    Failed(RunId, RunError),
}

impl Merges {
    /// The initial state for a drive whose space reserve is `reserve_bytes`.
    pub fn new(reserve_bytes: u64) -> Self {
        Self { tidy_bytes: reserve_bytes / 4, ..Self::default() }
    }

    /// Whether no merge is in progress.
    pub const fn is_idle(&self) -> bool {
        self.in_progress.is_empty()
    }

    /// Whether a run is an input of a merge that is in progress or is waiting for its retry.
    pub fn bars(&self, run: RunId, now: u64) -> bool {
        let is_merged = self.in_progress.iter().any(|merge| merge.inputs.contains(&run));
        is_merged || self.failed.iter().any(|(ids, back)| back.holds(now) && ids.contains(&run))
    }

    /// Starts a merge if one is worthwhile, and returns a job for each merge that is waiting for
    /// its next step.
    pub fn jobs(&mut self, core: &Core) -> Vec<Job<LsmOutcome>> {
        self.plan(core);
        let steps = std::mem::take(&mut self.between_steps).into_iter().map(|mut merging| {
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
        if self.last_empty_plan == Some(state) && self.failed.is_empty() {
            return;
        }
        let in_progress: Vec<u64> = self.in_progress.iter().map(|merge| merge.bytes).collect();
        // Use the corrupt ranges of the last manifest, because a merge may drop a corrupt block
        // only once its range is durable.
        let plan = |protects: fn(&CorruptRange) -> bool| {
            runs.set().next_merge(
                &last.corruption,
                runs.sizes().fan_in,
                |run| self.bars(run.meta().id, now) || is_evidence(core, run, protects),
                |bytes| may_merge_concurrently(&in_progress, bytes),
            )
        };
        // A corrupt range is *filled* once its repair is complete. A merge may include the runs of
        // such a range only if it also includes the oldest run, because no older run is then left
        // that could have outdated items of that range.
        let planned = plan(CorruptRange::is_unfilled).filter(|(_, reaches_oldest)| *reaches_oldest);
        let planned = planned.or_else(|| plan(|_| true));
        match planned {
            Some((inputs, reaches_oldest)) => self.begin(core, inputs, reaches_oldest),
            None => self.last_empty_plan = Some(state),
        }
    }

    /// Starts to merge adjacent runs, or to rewrite a single one. [`Self::jobs`] returns its steps.
    pub fn begin(&mut self, core: &Core, inputs: Vec<Arc<Run>>, reaches_oldest: bool) {
        let is_free = |run: &Arc<Run>| {
            let id = run.meta().id;
            !self.in_progress.iter().any(|merge| merge.inputs.contains(&id))
        };
        assert!(inputs.iter().all(is_free), "a run is in at most one merge at a time");
        let runs = &core.saved.store.runs;
        let corruption = &core.saved.last.corruption;
        let merging = runs.begin_merge(inputs, reaches_oldest, corruption);
        let metas = merging.inputs().iter().map(|run| run.meta());
        let (inputs, bytes) =
            metas.map(|meta| (meta.id, meta.bytes)).unzip::<_, _, Vec<_>, Vec<_>>();
        self.in_progress.push(RunningMerge { id: merging.id(), inputs, bytes: bytes.iter().sum() });
        self.between_steps.push(merging);
    }

    fn end(&mut self, id: RunId) -> Vec<RunId> {
        self.last_empty_plan = None;
        let at = self.in_progress.iter().position(|merge| merge.id == id);
        at.map(|at| self.in_progress.swap_remove(at).inputs).unwrap_or_default()
    }

    /// Handles the outcome of a step.
    pub fn done(&mut self, core: &mut Core, merged: Merged) {
        let (id, error) = match merged {
            Merged::More(merging) => return self.between_steps.push(merging),
            Merged::Whole(merging) => return self.whole.push(merging),
            Merged::Failed(id, error) => (id, error),
        };
        if let RunError::Corrupt(met) = error {
            // No backoff is needed: once the range is recorded, a merge skips the corrupt block.
            self.end(id);
            core.table.layers.note_corrupt_range(met);
            return;
        }
        tracing::error!(drive = %core.id(), %error, "a merge failed; its runs are kept and it \
             will be retried");
        self.fail(id, core.micros(), error.to_string());
        if let RunError::Disk(error) = error {
            core.check_disk_result::<()>(Err(error));
        }
    }

    fn fail(&mut self, id: RunId, now: u64, cause: String) {
        let inputs = self.end(id);
        // A retry may have more inputs, so it inherits the backoff of any merge that overlaps it.
        let known =
            self.failed.iter().position(|(ids, _)| ids.iter().any(|id| inputs.contains(id)));
        let mut back = known.map(|at| self.failed.swap_remove(at).1).unwrap_or_default();
        back.note_failure(now, MERGE_BACKOFF, cause);
        self.failed.push((inputs, back));
    }

    /// The job that stores a manifest, either for a finished merge or to displace the older
    /// manifest.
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
        if !std::mem::take(&mut self.needs_extra_manifest) && !is_due {
            return None;
        }
        let (store, last) = (core.saved.store.clone(), core.saved.last.clone());
        Some(Job::new("store manifest", move || LsmOutcome::Stored(store.again(last))))
    }

    /// Ends a merge whose manifest was stored. `input_bytes` is the size of its inputs.
    pub fn named(&mut self, id: RunId, input_bytes: u64) {
        let inputs = self.end(id);
        self.failed.retain(|(failed, _)| !failed.iter().any(|run| inputs.contains(run)));
        self.unnamed = RetryBackoff::default();
        self.needs_extra_manifest = input_bytes >= self.tidy_bytes;
    }

    /// Schedules a retry after a merge's manifest could not be stored. The merge's output is kept,
    /// because the manifest may have reached the disk despite the error.
    pub fn unnamed(&mut self, core: &Core, merging: Merging) {
        self.unnamed.note_failure(core.micros(), STORE_BACKOFF, String::new());
        self.whole.push(merging);
    }

    /// Schedules a retry of the job that stores another copy of the last manifest.
    pub(crate) fn retry_manifest_later(&mut self, core: &mut Core) {
        self.unnamed.note_failure(core.micros(), STORE_BACKOFF, String::new());
        core.saved.renew();
    }

    /// Notes that a manifest was stored, which displaces the older one. No extra manifest is
    /// needed.
    pub(crate) const fn tidied(&mut self) {
        self.needs_extra_manifest = false;
    }

    /// The warning for an operator if merges are failing.
    pub fn notice(&self) -> Option<String> {
        let worst = self.failed.iter().map(|(_, back)| back).max_by_key(|back| back.times());
        worst.and_then(|worst| worst.notice("a merge of its runs"))
    }
}

/// Whether a run must not be merged yet, because it may show which keys of a corrupt range are
/// still current. Only the ranges that `protects` selects count. A merge would drop the corrupt
/// block and the run's Bloom filter (INV-FILL-3).
pub(super) fn is_evidence(core: &Core, run: &Run, protects: fn(&CorruptRange) -> bool) -> bool {
    core.saved.last.corruption.of_data().any(|it| protects(it) && run.meta().lsn_min <= it.upto)
}

/// Stores a manifest that lists a merge's output instead of its inputs, and switches lookups to it.
fn name(store: &StateFiles, merging: Merging, last: Checkpoint) -> LsmOutcome {
    let merged = merging.merged().cloned();
    let inputs = merging.inputs().to_vec();
    let stored = match store.runs.set().with_merged(&inputs, merged.clone()) {
        Some(next) => {
            let checkpoint = Checkpoint { runs: next.metas(), ..last };
            store.put(checkpoint, |runs| {
                assert!(runs.install_merged(&inputs, merged), "no other job changed the runs");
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
            store.keeper.sample(&store.runs, &checkpoint.corruption);
            let bytes = inputs.iter().map(|run| run.meta().bytes).sum();
            LsmOutcome::MergeNamed(merging.id(), bytes, Stored::Yes(checkpoint, first_segment))
        }
        Err(failure) => LsmOutcome::MergeUnnamed(Box::new(merging), failure),
    }
}
