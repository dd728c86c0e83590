//! [`LevelMark`]: writes the cluster level into the identity file of an open drive when the level
//! rises (INV-LEVEL-1).

use std::time::Duration;

use holdfast_types::{Backoff, ClusterLevel};

use crate::{error::DriveFault, state::core::Core};

use super::{
    backoff::RetryBackoff,
    job::{Job, Turn},
};

/// The pause before a failed write is retried.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The level that was durably written to the identity file, or the error of that write.
pub(crate) type MarkOutcome = Result<ClusterLevel, DriveFault>;

/// Brings [`Core::level`] up to the level of the drive's options.
#[derive(Default)]
pub(crate) struct LevelMark {
    turn: Turn,
    backoff: RetryBackoff,
}

impl LevelMark {
    /// The job that writes the level, if one is due.
    pub fn job(&self, core: &Core) -> Option<Job<MarkOutcome>> {
        let level = core.options.level.get();
        if level <= core.level || self.turn.is_taken() || self.backoff.holds(core.micros()) {
            return None;
        }
        let token = self.turn.token();
        let identity = core.identity;
        let disk = core.disk.clone();
        Some(Job::new("mark the cluster level", move || {
            let _in_progress = token;
            // Write the file even if it already shows this level, because it may not be durable
            // after a failed attempt.
            identity.store(&*disk, level).map(|()| level)
        }))
    }

    /// Handles the outcome of the job.
    pub fn done(&mut self, core: &mut Core, outcome: MarkOutcome) {
        match outcome {
            Ok(level) => core.level = core.level.max(level),
            Err(fault) => {
                tracing::warn!(drive = %core.id(), "cannot mark the cluster level: {fault}");
                self.backoff.note_failure(core.micros(), BACKOFF, fault.to_string());
            }
        }
    }
}
