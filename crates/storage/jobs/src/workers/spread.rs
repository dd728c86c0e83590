//! Spreads background work over the tokio runtimes of the process.

use std::sync::{
    OnceLock,
    atomic::{AtomicUsize, Ordering},
};

use tokio::{
    runtime::Handle,
    task::{JoinError, JoinSet},
};
use tracing::Instrument as _;

/// The runtimes that take turns at background work.
#[derive(Default)]
pub struct RuntimeRotation {
    runtimes: OnceLock<Vec<Handle>>,
    turn: AtomicUsize,
}

impl RuntimeRotation {
    /// Lets the caller's runtime and `others` take turns. Until then, all work stays on the runtime
    /// that starts it.
    pub fn include(&self, others: &[Handle]) {
        if !others.is_empty() {
            self.runtimes.get_or_init(|| [&[Handle::current()], others].concat());
        }
    }

    /// The runtime whose turn it is.
    #[must_use]
    pub fn next(&self) -> Handle {
        self.runtimes.get().map_or_else(Handle::current, |all| {
            all[self.turn.fetch_add(1, Ordering::Relaxed) % all.len()].clone()
        })
    }

    /// Runs `work` as a task of the next runtime. Like a plain `await`, this starts the work when
    /// it is first polled, cancels the work when it is dropped, and passes a panic to the caller.
    pub async fn spread<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let mut task = JoinSet::new();
        task.spawn_on(work.in_current_span(), &self.next());
        match task.join_next().await.map(|ended| ended.map_err(JoinError::try_into_panic)) {
            Some(Ok(output)) => output,
            Some(Err(Ok(panic))) => std::panic::resume_unwind(panic),
            // The runtime is shutting down. The caller must not conclude that the work is done.
            Some(Err(Err(_))) | None => std::future::pending().await,
        }
    }
}
