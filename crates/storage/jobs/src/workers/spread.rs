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

    /// Whether there is more than one runtime.
    #[must_use]
    pub fn has_several(&self) -> bool {
        self.runtimes.get().is_some()
    }

    /// The runtime whose turn it is.
    #[must_use]
    pub fn next(&self) -> Handle {
        self.runtimes.get().map_or_else(Handle::current, |all| {
            // Each lap starts one runtime later. Otherwise a job that alternates between cheap and
            // costly work would give all costly work to every second runtime.
            let turn = self.turn.fetch_add(1, Ordering::Relaxed);
            all[(turn + turn / all.len()) % all.len()].clone()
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

#[cfg(test)]
mod tests {
    use std::{collections::HashMap, panic::AssertUnwindSafe};

    use futures::{FutureExt as _, channel::oneshot};
    use tokio::runtime::Builder;

    use super::*;

    #[tokio::test]
    async fn every_second_turn_still_reaches_all_runtimes_equally() {
        let others: Vec<_> =
            (0..7).map(|_| Builder::new_current_thread().build().unwrap()).collect();
        let rotation = RuntimeRotation::default();
        rotation.include(&others.iter().map(|it| it.handle().clone()).collect::<Vec<_>>());
        let turns: Vec<_> = (0..128).map(|_| rotation.next().id()).collect();
        others.into_iter().for_each(tokio::runtime::Runtime::shutdown_background);
        let mut counts = HashMap::new();
        for runtime in turns.into_iter().step_by(2) {
            *counts.entry(runtime).or_insert(0) += 1;
        }
        assert_eq!(Vec::from_iter(counts.into_values()), [8; 8]);
    }

    #[tokio::test]
    async fn a_panic_reaches_the_caller_and_a_drop_cancels_the_work() {
        let rotation = RuntimeRotation::default();
        let failing = rotation.spread::<()>(async { panic!("a test") });
        assert!(AssertUnwindSafe(failing).catch_unwind().await.is_err());

        let (sender, receiver) = oneshot::channel::<()>();
        let endless = rotation.spread(async move {
            std::future::pending::<()>().await;
            drop(sender);
        });
        assert!(endless.now_or_never().is_none());
        assert!(receiver.await.is_err());
    }
}
