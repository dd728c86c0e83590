//! [`SyncGroup`]: one fdatasync for all who wait for one.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex};

use crate::device::{DiskError, DiskFile};

/// Lets one fdatasync serve all who wait for one: a caller is served by a sync that began after it
/// asked.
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
    /// When the device failed, ever; when there was no descriptor for the file, and then nothing was synced, and nothing is known.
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
                    // Who waits tries for himself.
                    self.done.notify_all();
                    return Err(error);
                }
                Err(error) => state.failed = Some(error),
            }
            self.done.notify_all();
        }
    }
}
