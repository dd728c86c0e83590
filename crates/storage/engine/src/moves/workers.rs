//! The background worker of moves between pools. Once it knows that no move is in progress, it
//! sends no requests.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;

use crate::background::worker_error;

use super::Moves;

pub(super) const MOVER: &str = "mover";

/// Starts the worker. Only nodes with drives move data.
pub(crate) fn start(moves: &Arc<Moves>) {
    if moves.sets.seams.local.is_some() {
        moves.sets.seams.runner.start_after_pause(MoveWorker(Arc::downgrade(moves)));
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
        let factor = 1 + (moves.sets.seams.random.next_u64() % 2) as u32;
        moves.sets.seams.knobs.pending_every * factor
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
