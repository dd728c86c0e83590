//! Detects that this process was suspended, as in a paused virtual machine.
//!
//! An operator may have declared sets permanently lost meanwhile. The drives of such a set do not
//! know that, and would accept the stamps that the process has cached. The process therefore has to
//! read the registry again (INV-LOSS-3).

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_types::{limits::SET_SILENCE_MIN, seam::Clock};

use super::bucket_cache::BucketCache;

/// How often the process notes that it is running.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);

/// When this process last ran.
#[derive(Default)]
pub(super) struct Heartbeat {
    /// The deadline for the next heartbeat, on the clock of [`Clock::boottime_micros`]; 0 before
    /// the first heartbeat.
    due_micros: AtomicU64,
}

impl Heartbeat {
    /// Whether the process was suspended, and has not emptied its cache of buckets since.
    pub(super) fn is_late(&self, clock: &dyn Clock) -> bool {
        let due = self.due_micros.load(Ordering::Acquire);
        due > 0 && clock.boottime_micros() > due
    }
}

/// Empties the cache of buckets after every suspension.
pub(super) struct SuspensionCheck {
    pub(super) heartbeat: Weak<Heartbeat>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) cache: Arc<BucketCache>,
}

#[dyn_async]
impl Worker for SuspensionCheck {
    fn name(&self) -> &'static str {
        "suspension-check"
    }

    fn pause(&self) -> Duration {
        HEARTBEAT_EVERY
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let Some(heartbeat) = self.heartbeat.upgrade() else { return Ok(()) };
        let due = self.clock.boottime_micros() + SET_SILENCE_MIN.as_micros() as u64;
        if heartbeat.is_late(&*self.clock) {
            self.cache.clear();
        }
        heartbeat.due_micros.store(due, Ordering::Release);
        Ok(())
    }

    fn is_finished(&self) -> bool {
        self.heartbeat.strong_count() == 0
    }
}
