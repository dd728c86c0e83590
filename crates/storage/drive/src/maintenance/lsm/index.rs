//! [`IndexUpkeep`]: schedules the jobs that open the index and, if it cannot be trusted, rebuild
//! it. Checkpoints do not wait for these jobs.
//!
//! The *index* is a disposable copy of some keys of the sorted runs, which speeds up scans.

use crate::state::core::Core;

use super::{Job, LsmOutcome};

/// The progress of opening and rebuilding the index.
#[derive(Default)]
pub(crate) struct IndexUpkeep {
    /// Whether the job that opens the index has been started.
    has_started_open: bool,
    /// Whether that job has ended, successfully or not.
    is_opened: bool,
    is_rebuilding: bool,
    /// Whether the last rebuild failed. `is_rebuilding` then stays set, which prevents another one.
    has_failed: bool,
}

impl IndexUpkeep {
    /// Whether the attempt to open the index has ended, successfully or not.
    pub(crate) const fn is_opened(&self) -> bool {
        self.is_opened
    }

    /// Whether a rebuild is in progress, or has failed and may not be retried yet.
    pub(crate) const fn is_rebuilding(&self) -> bool {
        self.is_rebuilding
    }

    /// The job that opens or rebuilds the index, if one is due.
    pub fn job(&mut self, core: &Core) -> Option<Job<LsmOutcome>> {
        let store = core.saved.store.clone();
        if !std::mem::replace(&mut self.has_started_open, true) {
            let runs = core.saved.last.runs.iter();
            let reach = runs.map(|run| run.lsn_max).max().unwrap_or_default();
            return Some(Job::new("open index", move || {
                let is_opened = store.keeper.open(reach);
                // Without runs, the rebuild is trivial, so a new drive gets its index immediately.
                if !is_opened && store.runs.set().runs().is_empty() {
                    store.keeper.rebuild(&store.runs);
                }
                LsmOutcome::IndexOpened
            }));
        }
        if !self.is_opened || self.is_rebuilding || !store.keeper.wants_rebuild() {
            return None;
        }
        self.is_rebuilding = true;
        Some(Job::new("rebuild index", move || {
            store.keeper.rebuild(&store.runs);
            LsmOutcome::IndexRebuilt
        }))
    }

    /// Notes that the attempt to open the index has ended.
    pub const fn opened(&mut self) {
        self.is_opened = true;
    }

    /// Notes that a rebuild has ended. A failed one is retried only when the drive next opens, or
    /// when repaired ranges are removed from the list of corrupt ones (`retirement`).
    pub fn rebuilt(&mut self, core: &Core) {
        assert!(self.is_rebuilding, "only a running index rebuild can complete");
        let has_failed = core.saved.store.keeper.wants_rebuild();
        (self.is_rebuilding, self.has_failed) = (has_failed, has_failed);
    }

    /// Allows a failed rebuild to be retried.
    pub(crate) fn rebuild_again(&mut self) {
        if std::mem::take(&mut self.has_failed) {
            self.is_rebuilding = false;
        }
    }
}
