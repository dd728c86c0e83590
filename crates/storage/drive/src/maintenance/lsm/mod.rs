//! [`LsmUpkeep`]: maintains the sorted runs, the manifests that list them, and the index.
//!
//! A *corrupt range* is a range of keys that the drive has lost to a corrupt block of a sorted run.
//! Its *intact keys* are those whose values are provably current.
//!
//! | Module | Task |
//! |---|---|
//! | `checkpoint` | Writes the memtable to a new run |
//! | `merges` | Merges runs |
//! | `index` | Opens and rebuilds the index |
//! | `intact_keys` | Copies the current keys of a corrupt range to a new run |
//! | `retirement` | Removes the last void records of refilled ranges |
//!
//! A new run takes effect when a manifest lists, or *names*, it. Only one job at a time stores a
//! manifest. Long jobs, such as merge steps and index rebuilds, run concurrently with that job.

mod checkpoint;
mod index;
mod intact_keys;
mod merges;
mod retirement;

use std::sync::Arc;

use holdfast_drive_api::CorruptRange;

pub(crate) use self::checkpoint::CHECKPOINT_JOB;

use crate::{
    lsm::runs::{Merging, Run, RunError, RunId},
    state::{
        core::Core,
        saved::{SaveFailure, Stored},
    },
};

use self::{
    checkpoint::{Checkpoints, Flush},
    index::IndexUpkeep,
    intact_keys::IntactKeys,
    merges::{Merged, Merges},
    retirement::Retirement,
};
use super::job::Job;

/// Schedules the background work on the runs, the manifests and the index.
pub(crate) struct LsmUpkeep {
    checkpoints: Checkpoints,
    merges: Merges,
    index: IndexUpkeep,
    intact_keys: IntactKeys,
    retirement: Retirement,
    /// Whether a job that stores a manifest is in progress.
    is_storing: bool,
}

/// The outcome of a job.
pub(crate) enum LsmOutcome {
    /// A checkpoint has ended. After a failure, the `Flush` is returned for a retry.
    Flushed(Stored, Option<Flush>),
    /// The memory of a flushed memtable was freed.
    Freed,
    /// The attempt to store the last manifest again has ended.
    Stored(Stored),
    /// A step of a merge has ended.
    Merged(Merged),
    /// A manifest has replaced the inputs of a merge with its output. The `u64` is the total size
    /// of the inputs in bytes.
    MergeNamed(RunId, u64, Stored),
    /// The manifest for a finished merge could not be stored.
    MergeUnnamed(Box<Merging>, SaveFailure),
    /// The attempt to copy the intact keys of corrupt ranges to a run has ended.
    Copied(Result<Option<Arc<Run>>, RunError>),
    /// The job that stores a manifest for the run of intact keys has ended.
    CopyNamed(Stored),
    /// The attempt to open the index has ended.
    IndexOpened,
    /// The attempt to rebuild the index has ended.
    IndexRebuilt,
}

impl LsmUpkeep {
    /// The initial state, for a drive that has just been opened.
    pub fn new(core: &Core) -> Self {
        Self {
            checkpoints: Checkpoints::new(core.micros()),
            merges: Merges::new(core.options.volumes.reserve),
            index: IndexUpkeep::default(),
            intact_keys: IntactKeys::default(),
            retirement: Retirement::default(),
            is_storing: false,
        }
    }

    /// Starts a checkpoint, unless one is in progress or nothing was logged since the last one.
    pub fn begin_checkpoint(&mut self, core: &mut Core) {
        self.checkpoints.begin(core);
    }

    /// Notes that a log batch is durable, which a checkpoint may be waiting for.
    pub fn synced(&mut self, core: &Core, batch: u64) {
        self.checkpoints.synced(core, batch);
    }

    /// The jobs that are due.
    pub fn jobs(&mut self, core: &mut Core) -> Vec<Job<LsmOutcome>> {
        let mut jobs = Vec::new();
        self.checkpoints.begin_when_due(core);
        if !self.is_storing {
            jobs.extend(self.storing_job(core));
            self.is_storing = !jobs.is_empty();
        }
        jobs.extend(self.checkpoints.freeing_job());
        jobs.extend(self.merges.jobs(core));
        jobs.extend(self.intact_keys.copy_job(core));
        jobs.extend(self.index.job(core));
        jobs
    }

    /// The next job that stores a manifest.
    fn storing_job(&mut self, core: &mut Core) -> Option<Job<LsmOutcome>> {
        let job = self.checkpoints.job(core).or_else(|| self.intact_keys.naming_job(core));
        if let Some(job) = job.or_else(|| self.merges.naming_job(core)) {
            return Some(job);
        }
        // Retirement waits until the index is opened, because the index may contain void records.
        let is_alone = self.index.is_opened() && self.merges.is_idle();
        if is_alone { self.retirement.job(core, &mut self.merges, &mut self.index) } else { None }
    }

    /// Handles the outcome of a job.
    pub fn done(&mut self, core: &mut Core, outcome: LsmOutcome) {
        match outcome {
            LsmOutcome::Flushed(stored, flush) => {
                if let (Stored::No(failure), Some(flush)) = (&stored, flush) {
                    self.checkpoints.failed(core, flush, failure);
                }
                self.stored(core, stored);
            }
            LsmOutcome::Stored(stored) => {
                if matches!(stored, Stored::No(_)) {
                    self.merges.retry_manifest_later(core);
                }
                self.stored(core, stored);
            }
            LsmOutcome::Freed => {}
            LsmOutcome::Merged(merged) => self.merges.done(core, merged),
            LsmOutcome::MergeNamed(id, input_bytes, stored) => {
                self.stored(core, stored);
                self.merges.named(id, input_bytes);
            }
            LsmOutcome::MergeUnnamed(merging, failure) => {
                self.merges.unnamed(core, *merging);
                self.stored(core, Stored::No(failure));
            }
            LsmOutcome::Copied(result) => self.intact_keys.copied(core, result),
            LsmOutcome::CopyNamed(stored) => {
                self.intact_keys.named(core, &stored);
                self.stored(core, stored);
            }
            LsmOutcome::IndexOpened => self.index.opened(),
            LsmOutcome::IndexRebuilt => self.index.rebuilt(core),
        }
    }

    fn stored(&mut self, core: &mut Core, stored: Stored) {
        assert!(self.is_storing, "one manifest is stored at a time");
        self.is_storing = false;
        match stored {
            Stored::Yes(checkpoint, first_segment) => {
                let is_checkpoint = checkpoint.log.batch != core.saved.last.log.batch;
                core.saved.replace(checkpoint, first_segment);
                self.merges.tidied();
                if is_checkpoint {
                    self.checkpoints.done(core);
                }
            }
            Stored::No(SaveFailure::Disk(error)) => {
                core.check_disk_result::<()>(Err(error));
            }
            Stored::No(SaveFailure::Runs(error)) => {
                if let RunError::Corrupt(met) = &error {
                    core.table.layers.note_corrupt_range(met.clone());
                }
                tracing::error!(drive = %core.id(), %error, "a run was not written");
            }
            Stored::No(SaveFailure::Manifest(error)) => {
                tracing::error!(drive = %core.id(), %error, "the manifest could not be stored; \
                     nothing changed, and it will be retried");
            }
        }
    }

    /// Takes the corrupt ranges that have no void records left. The caller logs them as healed.
    pub(crate) fn take_retired(&mut self) -> Option<Vec<CorruptRange>> {
        self.retirement.take_done()
    }

    /// Whether the index needs a rebuild. Until that is done, scans read the runs instead.
    pub(crate) fn is_reindexing(&self, core: &Core) -> bool {
        self.index.is_opened() && core.saved.store.keeper.wants_rebuild()
    }

    /// The warning for an operator if checkpoints, merges or copies of intact keys are failing.
    pub fn notice(&self) -> Option<String> {
        let notices = [self.checkpoints.notice(), self.merges.notice(), self.intact_keys.notice()];
        let notices: Vec<String> = notices.into_iter().flatten().collect();
        (!notices.is_empty()).then(|| notices.join("; "))
    }
}
