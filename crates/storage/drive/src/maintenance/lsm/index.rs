//! [`IndexUpkeep`]: the index is opened, and built anew when it is not to be trusted. No checkpoint waits for that.

use crate::state::core::Core;

use super::{Job, LsmOutcome};

/// How far the index is.
#[derive(Default)]
pub(crate) struct IndexUpkeep {
    /// It was asked for,
    is_asked: bool,
    /// and looked at.
    is_opened: bool,
    is_rebuilding: bool,
    /// It could not be built.
    has_failed: bool,
}

impl IndexUpkeep {
    /// Whether it was looked at.
    pub(crate) const fn is_opened(&self) -> bool {
        self.is_opened
    }

    /// Whether it is being built anew.
    pub(crate) const fn is_rebuilding(&self) -> bool {
        self.is_rebuilding
    }

    /// Opens the index, or builds it anew.
    pub fn job(&mut self, core: &Core) -> Option<Job<LsmOutcome>> {
        let store = core.saved.store.clone();
        if !std::mem::replace(&mut self.is_asked, true) {
            let runs = core.saved.last.runs.iter();
            let reach = runs.map(|run| run.lsn_max).max().unwrap_or_default();
            return Some(Job::new("open index", move || {
                let is_opened = store.keeper.open(reach);
                // Without a run there is nothing to go through: a fresh drive has its index at once.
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

    /// It was looked at.
    pub const fn opened(&mut self) {
        self.is_opened = true;
    }

    /// It was built anew, or could not be: it is tried again at the next open, or when rot is gone.
    pub fn rebuilt(&mut self, core: &Core) {
        assert!(self.is_rebuilding, "what was built was begun");
        let has_failed = core.saved.store.keeper.wants_rebuild();
        (self.is_rebuilding, self.has_failed) = (has_failed, has_failed);
    }

    /// Lets it be built when it could not be.
    pub(crate) fn rebuild_again(&mut self) {
        if std::mem::take(&mut self.has_failed) {
            self.is_rebuilding = false;
        }
    }
}
