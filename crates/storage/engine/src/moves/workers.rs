//! The background workers of moves between pools. Once they know that no move is in progress, they
//! send no requests.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;

use crate::background::worker_error;

use super::{Moves, space};

pub(super) const MOVER: &str = "mover";

/// How often each process measures the sets' free space during a move.
const SPACE_EVERY: Duration = Duration::from_secs(1);

/// Starts the workers. Only nodes with drives move data.
pub(crate) fn start(moves: &Arc<Moves>) {
    let runner = &moves.sets.seams.runner;
    let changes = moves.sets.changes.subscribe();
    runner.start_after_pause(SpaceWorker { moves: Arc::downgrade(moves), changes });
    if moves.sets.seams.local.is_some() {
        runner.start_after_pause(MoveWorker(Arc::downgrade(moves)));
    }
}

struct SpaceWorker {
    moves: Weak<Moves>,
    changes: tokio::sync::watch::Receiver<u64>,
}

#[dyn_async]
impl Worker for SpaceWorker {
    fn name(&self) -> &'static str {
        "move-space"
    }

    fn pause(&self) -> Duration {
        SPACE_EVERY
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        if let Some(moves) = self.moves.upgrade() {
            space::measure(&moves).await;
        }
        Ok(())
    }

    /// A new goal triggers a measurement at once, so that writes to a full set start to wait for
    /// space instead of being refused.
    async fn wait_for_trigger(&mut self) {
        let _ = self.changes.changed().await;
    }

    fn is_finished(&self) -> bool {
        self.moves.strong_count() == 0
    }
}

struct MoveWorker(Weak<Moves>);

#[dyn_async]
impl Worker for MoveWorker {
    fn name(&self) -> &'static str {
        MOVER
    }

    /// Random, so that the nodes do not all try to take the same buckets at once.
    fn pause(&self) -> Duration {
        let Some(moves) = self.0.upgrade() else { return Duration::ZERO };
        let percent = 50 + (moves.sets.seams.random.next_u64() % 200) as u32;
        moves.sets.seams.knobs.pending_every * percent / 100
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let Some(moves) = self.0.upgrade() else { return Ok(()) };
        if !moves.round().await.map_err(worker_error)? {
            moves.assist().await.map_err(worker_error)?;
        }
        Ok(())
    }

    /// A round lasts as long as the rate limit requires.
    fn may_wait(&self) -> bool {
        true
    }

    fn is_finished(&self) -> bool {
        self.0.strong_count() == 0
    }
}
