//! [`SyncGroup`]: group commit for the syncs of one volume.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex};

use crate::device::{DiskError, DiskFile};

/// Lets concurrent callers share one fdatasync. To cover the caller's writes, a call succeeds only
/// through a sync that started later than the call.
#[derive(Default)]
pub(crate) struct SyncGroup {
    state: Mutex<SyncState>,
    done: Condvar,
}

#[derive(Default)]
struct SyncState {
    started: u64,
    finished: u64,
    running: bool,
    failed: Option<DiskError>,
}

impl SyncGroup {
    /// Makes durable what was written before the call.
    ///
    /// # Errors
    /// If this or any earlier sync failed. A failure to open the file is an error too, but is not
    /// permanent: nothing was synced, and a later call may succeed.
    pub fn sync(&self, file: &dyn DiskFile, syncs: &AtomicU64) -> Result<(), DiskError> {
        let mut state = self.state.lock();
        let mine = state.started + 1;
        loop {
            if let Some(error) = &state.failed {
                return Err(error.clone());
            }
            if state.finished >= mine {
                return Ok(());
            }
            if state.running {
                self.done.wait(&mut state);
                continue;
            }
            state.running = true;
            state.started += 1;
            let number = state.started;
            drop(state);
            let result = file.sync();
            syncs.fetch_add(1, Ordering::Relaxed);
            state = self.state.lock();
            state.running = false;
            match result {
                Ok(()) => state.finished = number,
                Err(error) if error.did_nothing() => {
                    // This error is not stored, so each waiting caller makes its own attempt.
                    self.done.notify_all();
                    return Err(error);
                }
                Err(error) => state.failed = Some(error),
            }
            self.done.notify_all();
        }
    }
}
