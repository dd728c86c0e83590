//! Detects that this process was suspended, as in a paused virtual machine.
//!
//! Its sets may have been abandoned meanwhile. Their drives do not know that, and would accept the
//! stamps that the process has cached, so it has to read the registry again (INV-LOSS-3).

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use holdfast_types::{limits::SET_SILENCE_MIN, seam::Clock};

use crate::task;

use super::remembered::RememberedBuckets;

/// How often the process notes that it is running.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);

/// When this process last ran.
#[derive(Default)]
pub(super) struct Heartbeat {
    /// Boot time; 0 until it is started.
    due_micros: AtomicU64,
}

impl Heartbeat {
    /// Whether the process was suspended, and has not emptied its cache of buckets since.
    pub(super) fn is_late(&self, clock: &dyn Clock) -> bool {
        let due = self.due_micros.load(Ordering::Acquire);
        due > 0 && clock.boottime_micros() > due
    }

    /// Empties `cache` after every suspension. Must be called within a tokio runtime.
    pub(super) fn start(self: &Arc<Self>, clock: Arc<dyn Clock>, cache: Arc<RememberedBuckets>) {
        let heartbeat = Arc::downgrade(self);
        task::detach(async move {
            while let Some(heartbeat) = heartbeat.upgrade() {
                let due = clock.boottime_micros() + SET_SILENCE_MIN.as_micros() as u64;
                if heartbeat.is_late(&*clock) {
                    cache.clear();
                }
                heartbeat.due_micros.store(due, Ordering::Release);
                drop(heartbeat);
                tokio::time::sleep(HEARTBEAT_EVERY).await;
            }
        });
    }
}
