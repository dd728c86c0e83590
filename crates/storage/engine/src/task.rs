//! The one place where the engine starts tasks, and helpers for the runtime's clock.

use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};

use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_jobs::WorkerRunner;
use tokio::{
    task::{JoinError, JoinSet},
    time::{Instant, Sleep},
};
use tracing::Instrument;

/// The time `wait` from now, on the runtime's clock.
pub(crate) fn after(wait: Duration) -> Instant {
    tokio::time::sleep(wait).deadline()
}

/// How long until `at`, or zero if it has passed.
pub(crate) fn until(at: Instant) -> Duration {
    at.saturating_duration_since(after(Duration::ZERO))
}

/// How long ago `at` was.
pub(crate) fn since(at: Instant) -> Duration {
    after(Duration::ZERO).saturating_duration_since(at)
}

/// Tasks that are cancelled when the group is dropped. Their panics reach the caller.
pub(crate) struct TaskGroup<T>(JoinSet<T>);

impl<T> Default for TaskGroup<T> {
    fn default() -> Self {
        Self(JoinSet::new())
    }
}

impl<T: Send + 'static> TaskGroup<T> {
    pub(crate) fn spawn(&mut self, future: impl Future<Output = T> + Send + 'static) {
        self.0.spawn(future.in_current_span());
    }

    /// As [`Self::spawn`], on the runtime whose turn it is.
    pub(crate) fn spread(
        &mut self,
        runner: &WorkerRunner,
        future: impl Future<Output = T> + Send + 'static,
    ) {
        self.0.spawn_on(future.in_current_span(), &runner.runtimes.next());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The output of the next task that ends; `None` if there are no tasks.
    pub(crate) async fn next(&mut self) -> Option<T> {
        match Self::output(self.0.join_next().await?) {
            Some(output) => Some(output),
            // The runtime is shutting down. The caller must not conclude that the task has
            // finished.
            None => std::future::pending().await,
        }
    }

    /// The output of a task that has already ended.
    pub(crate) fn try_next(&mut self) -> Option<T> {
        Self::output(self.0.try_join_next()?)
    }

    fn output(joined: Result<T, JoinError>) -> Option<T> {
        match joined.map_err(JoinError::try_into_panic) {
            Ok(output) => Some(output),
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_)) => None,
        }
    }
}

/// One timer for a series of timeouts. Adding and removing a timer takes a lock that the whole
/// runtime shares, but postponing one does not.
#[derive(Default)]
pub(crate) struct ReusedTimer(Option<Pin<Box<Sleep>>>);

impl ReusedTimer {
    /// The output of `future`, or `None` if that takes longer than `wait`.
    pub(crate) async fn timeout<F: Future>(
        &mut self,
        wait: Duration,
        future: F,
    ) -> Option<F::Output> {
        let mut future = pin!(future);
        let mut is_set = false;
        poll_fn(|context| {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                return Poll::Ready(Some(output));
            }
            if !std::mem::replace(&mut is_set, true)
                && let Some(timer) = &mut self.0
            {
                timer.as_mut().reset(after(wait));
            }
            let timer = self.0.get_or_insert_with(|| Box::pin(tokio::time::sleep(wait)));
            timer.as_mut().poll(context).map(|()| None)
        })
        .await
    }
}

/// Runs `future` in a task that nothing waits for.
pub(crate) fn detach(future: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(future.in_current_span());
}

/// Whether a runtime is available for new tasks. There may be none while the process exits.
pub(crate) fn has_runtime() -> bool {
    tokio::runtime::Handle::try_current().is_ok()
}

/// Runs CPU-bound `work` off the runtime's workers.
pub(crate) async fn heavy<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match holdfast_blocking::spawn(work).await {
        Ok(value) => value,
        Err(failed) => std::panic::resume_unwind(failed.into_panic()),
    }
}

/// Lets calls in flight complete in the background and discards their replies, so that a client
/// that disconnects does not cancel a call halfway.
pub(crate) fn drain<F>(mut calls: FuturesUnordered<F>)
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    if !calls.is_empty() && has_runtime() {
        detach(async move { while calls.next().await.is_some() {} });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_timeout_of_a_reused_timer_has_its_own_deadline() {
        let mut timer = ReusedTimer::default();
        for (wait, work) in [(50, 10), (50, 45), (5, 20), (30, 10), (0, 10), (20, 60)] {
            let begun = after(Duration::ZERO);
            let working = tokio::time::sleep(Duration::from_millis(work));
            let done = timer.timeout(Duration::from_millis(wait), working).await;
            assert_eq!(done.is_some(), work < wait, "{wait} {work}");
            assert_eq!(begun.elapsed(), Duration::from_millis(wait.min(work)));
        }
    }
}
