//! The worker that ends a *void* backup: one whose copies can no longer be accepted.
//!
//! The drives of a restored copy show an unfinished backup too, which its first write or its age
//! makes void. That backup is what keeps the copy from replicating (INV-BACKUP-4), so a node that
//! may be running on a copy leaves it alone.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use holdfast_engine_api::StoreError;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;

use crate::{
    background::worker_error, repair::redundancy::Comparisons, set::backup_gate::FIRST_BACKUP_EPOCH,
};

use super::{Moves, restore::RestoreState};

/// Short, because a node that restarts before the backup has ended cannot end it.
const CHECK_EVERY: Duration = Duration::from_secs(2);

pub(crate) fn start(moves: &Arc<Moves>, comparisons: &Arc<Comparisons>) {
    let worker =
        VoidBackupWorker { moves: Arc::downgrade(moves), comparisons: Arc::downgrade(comparisons) };
    moves.sets.seams.runner.start_after_pause(worker);
}

struct VoidBackupWorker {
    moves: Weak<Moves>,
    comparisons: Weak<Comparisons>,
}

#[dyn_async]
impl Worker for VoidBackupWorker {
    fn name(&self) -> &'static str {
        "backup-check"
    }

    fn pause(&self) -> Duration {
        CHECK_EVERY
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let Some((moves, comparisons)) = self.moves.upgrade().zip(self.comparisons.upgrade())
        else {
            return Ok(());
        };
        end_if_void(&moves, &comparisons).await.map_err(worker_error)
    }

    fn is_finished(&self) -> bool {
        self.moves.strong_count() == 0
    }
}

async fn end_if_void(moves: &Moves, comparisons: &Comparisons) -> Result<(), StoreError> {
    let registry = moves.sets.at(moves.sets.registry_index())?;
    if registry.drives.members.epoch() < FIRST_BACKUP_EPOCH || !registry.drives.is_writable() {
        return Ok(());
    }
    let Some(backup) = moves.find_void_backup().await? else { return Ok(()) };
    let has_seen_start = moves.started_micros <= backup.started_micros;
    if has_seen_start
        || RestoreState(moves).replication_pause(comparisons.is_suspended()).await?.is_none()
    {
        moves.end_void_backup(&backup).await?;
    }
    Ok(())
}
