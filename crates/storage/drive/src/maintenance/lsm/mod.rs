//! [`LsmUpkeep`]: the runs, the manifests that name them, and the index.
//!
//! ```text
//! memtable --full--> checkpoint: a run --> manifest --> merges --> manifest --> retirement of ranges that rot hid
//!                                    `---> index
//! ```
//!
//! One job that stores a manifest is out at a time; beside it goes whatever may take long: merges, the index opened or built.

mod checkpoint;
mod index;
mod intact_keys;
mod merges;
mod retirement;

use std::sync::Arc;

use holdfast_drive_api::RotRange;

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

/// What is under way with runs and manifests.
pub(crate) struct LsmUpkeep {
    checkpoints: Checkpoints,
    merges: Merges,
    index: IndexUpkeep,
    intact_keys: IntactKeys,
    retirement: Retirement,
    /// A job that stores a manifest is out.
    is_storing: bool,
}

/// What became of a job.
pub(crate) enum LsmOutcome {
    /// A memtable was written out, or not: then it is still to be written.
    Flushed(Stored, Option<Flush>),
    /// A memtable that was written out is gone.
    Freed,
    /// The last manifest was stored again.
    Stored(Stored),
    /// A merge made a step.
    Merged(Merged),
    /// A merged run was given the place of its inputs, which had so many bytes.
    MergeNamed(RunId, u64, Stored),
    /// It was not.
    MergeUnnamed(Box<Merging>, SaveFailure),
    /// The intact keys of corrupt ranges were copied to a run.
    Copied(Result<Option<Arc<Run>>, RunError>),
    /// A manifest was stored for that run.
    CopyNamed(Stored),
    /// The index was looked at.
    IndexOpened,
    /// The index was built anew, or could not be.
    IndexRebuilt,
}

impl LsmUpkeep {
    /// Nothing is under way. `core` has just been opened.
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

    /// Sets the memtable aside to become a run. Nothing happens while one is under way.
    pub fn begin_checkpoint(&mut self, core: &mut Core) {
        self.checkpoints.begin(core);
    }

    /// A batch of the log is durable: the checkpoint that waited for it can be written.
    pub fn synced(&mut self, core: &Core, batch: u64) {
        self.checkpoints.synced(core, batch);
    }

    /// What is to be done now.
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
        // An index that was not looked at yet may hold what is void.
        let is_alone = self.index.is_opened() && self.merges.is_idle();
        if is_alone { self.retirement.job(core, &mut self.merges, &mut self.index) } else { None }
    }

    /// Takes note of a job.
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
                    self.merges.put_off(core);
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
                core.noted::<()>(Err(error));
            }
            Stored::No(SaveFailure::Runs(error)) => {
                if let RunError::Rotten(met) = &error {
                    core.table.layers.meet(met.clone());
                }
                tracing::error!(drive = %core.id(), %error, "a run was not written");
            }
            Stored::No(SaveFailure::Manifest(error)) => {
                tracing::error!(drive = %core.id(), %error, "the manifest could not be stored; \
                     nothing changed, and it will be retried");
            }
        }
    }

    /// Ranges of rot of which nothing void is left: they are to leave the record.
    pub(crate) fn take_retired(&mut self) -> Option<Vec<RotRange>> {
        self.retirement.take_done()
    }

    /// Whether the runs answer because the index is not to be trusted.
    pub(crate) fn is_reindexing(&self, core: &Core) -> bool {
        self.index.is_opened() && core.saved.store.keeper.wants_rebuild()
    }

    /// What an operator is told of runs that cannot be written.
    pub fn notice(&self) -> Option<String> {
        let notices = [self.checkpoints.notice(), self.merges.notice(), self.intact_keys.notice()];
        let notices: Vec<String> = notices.into_iter().flatten().collect();
        (!notices.is_empty()).then(|| notices.join("; "))
    }
}
