//! [`IntactKeys`]: a drive keeps the intact keys of its corrupt ranges, because there may be no
//! other drive that can restore them (INV-FILL-3).
//!
//! An *item* is a key with its value. It is *current* if the corrupt block cannot have replaced it.
//! A corrupt range is first *hidden*, and serves nothing. Once it is *open*, it accepts writes
//! again.
//!
//! 1. A manifest records the hidden range. Its keys cannot change now. The runs that are needed to
//!    determine the current items are excluded from merges.
//! 2. The current items are copied to a new run. A crash leaves a file that no manifest names.
//! 3. Both of the drive's manifests are replaced by ones that name the run. After a crash, step 2
//!    is repeated and finds nothing to copy.
//! 4. A log record opens the range. Items that are newer than the corrupt block stay valid,
//!    including the copies, and the other items become void. For a range of registers, this step
//!    waits until a refill begins or an operator accepts the loss.
//!
//! `lsm::corruption` describes all states of a corrupt range.

use std::{sync::Arc, time::Duration};

use holdfast_drive_api::CorruptRange;
use holdfast_types::Backoff;

use crate::{
    lsm::{
        checkpoint::Checkpoint,
        runs::{Run, RunError},
    },
    state::{core::Core, saved::Stored},
};

use super::{super::backoff::RetryBackoff, Job, LsmOutcome};

/// The pause after a failure.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(600));

/// The copy that is in progress.
#[derive(Default)]
pub(crate) struct IntactKeys {
    ranges: Vec<CorruptRange>,
    stage: IntactStage,
    backoff: RetryBackoff,
}

#[derive(Default)]
enum IntactStage {
    #[default]
    Idle,
    Busy,
    Written(Option<Arc<Run>>),
    /// The manifest with this number is the first to name the run.
    Named(u64),
}

impl IntactKeys {
    /// The job that copies the current items to a new run (step 2), if a range needs that.
    pub(crate) fn copy_job(&mut self, core: &mut Core) -> Option<Job<LsmOutcome>> {
        if matches!(self.stage, IntactStage::Named(first) if first < core.saved.last.sequence) {
            core.saved.copied = std::mem::take(self).ranges;
        }
        let is_idle = matches!(self.stage, IntactStage::Idle);
        if !is_idle || self.backoff.holds(core.micros()) {
            return None;
        }
        let corruption = core.table.layers.corruption();
        let ranges: Vec<CorruptRange> =
            corruption.of_data().filter(|it| it.is_hidden()).cloned().collect();
        if *corruption != core.saved.last.corruption
            || ranges.iter().all(|it| core.saved.copied.contains(it))
        {
            return None;
        }
        self.ranges.clone_from(&ranges);
        self.stage = IntactStage::Busy;
        // Keep all ranges from being opened during the copy, because the copied items would hide
        // new writes to an open range.
        core.saved.copied.clear();
        let runs = core.saved.store.runs.clone();
        let is_only_drive = core.options.is_only_drive;
        Some(Job::new("copy intact keys", move || {
            LsmOutcome::Copied(runs.copy_intact(&ranges, is_only_drive))
        }))
    }

    /// Takes the result of [`Self::copy_job`].
    pub(crate) fn copied(&mut self, core: &Core, result: Result<Option<Arc<Run>>, RunError>) {
        match result {
            Ok(run) => self.stage = IntactStage::Written(run),
            Err(error) => self.fail(core, error.to_string()),
        }
    }

    /// The job that stores the first of the two manifests that name the new run (step 3).
    pub(crate) fn naming_job(&mut self, core: &Core) -> Option<Job<LsmOutcome>> {
        let IntactStage::Written(run) = &mut self.stage else { return None };
        let run = run.take();
        self.stage = IntactStage::Busy;
        let store = core.saved.store.clone();
        let last = core.saved.last.clone();
        Some(Job::new("name intact keys", move || {
            let runs = run.iter().map(|run| run.meta().clone()).chain(store.runs.set().metas());
            let checkpoint = Checkpoint { runs: runs.collect(), ..last };
            let stored = store.put(checkpoint, |runs| {
                if let Some(run) = run {
                    runs.install_newest(run);
                }
            });
            LsmOutcome::CopyNamed(match stored {
                Ok((checkpoint, first_segment)) => Stored::Yes(checkpoint, first_segment),
                Err(failure) => Stored::No(failure),
            })
        }))
    }

    /// Takes the result of [`Self::naming_job`].
    pub(crate) fn named(&mut self, core: &mut Core, stored: &Stored) {
        match stored {
            Stored::Yes(checkpoint, _) => {
                self.stage = IntactStage::Named(checkpoint.sequence);
                core.saved.renew();
            }
            Stored::No(failure) => self.fail(core, failure.to_string()),
        }
    }

    fn fail(&mut self, core: &Core, cause: String) {
        tracing::error!(drive = %core.id(), %cause, "cannot copy the intact keys of a corrupt \
             range; this will be retried");
        self.stage = IntactStage::Idle;
        self.backoff.note_failure(core.micros(), BACKOFF, cause);
    }

    /// Describes a copy that keeps failing.
    pub(crate) fn notice(&self) -> Option<String> {
        self.backoff.notice("copying the intact keys of a corrupt range")
    }
}
