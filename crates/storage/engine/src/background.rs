//! How the engine's background work reports to the worker runner.
//!
//! Work for the whole node is a [`Worker`](holdfast_jobs::Worker). Work for one set is a
//! `RepairJob`, which the set's actor schedules. Both appear in `adminctl status workers`.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::StoreError;
use holdfast_jobs::{WorkerError, WorkerRunner};
use holdfast_types::ErrorClass;

use crate::task;

// The names of the workers whose work is spread over several modules.
pub(crate) const HEALER: &str = "healer";
pub(crate) const REBUILD: &str = "rebuild";
pub(crate) const COMPARISON: &str = "comparison";
pub(crate) const SET_ACTOR: &str = "set-actor";
pub(crate) const EVENT_DELIVERY: &str = "event-delivery";
pub(crate) const REPLICATION_DELIVERY: &str = "replication-delivery";

/// Whether an error counts as a failure of the worker that got it. Offline or full drives,
/// overload, an unfinished upgrade and lost races only make the worker wait. `adminctl status`
/// reports such conditions separately.
pub(crate) const fn is_failure(error: &StoreError) -> bool {
    matches!(error.class(), ErrorClass::Internal | ErrorClass::Invalid)
        || matches!(error, StoreError::Unsupported { .. })
}

/// The outcome of a round that ended with `error`.
pub(crate) fn worker_error(error: StoreError) -> WorkerError {
    if is_failure(&error) { error.into() } else { WorkerError::Waiting(error.to_string()) }
}

/// Stores the error of one of a round's items in `worst`. The latest error is kept, but a failure
/// (see [`is_failure`]) is replaced only by another failure.
pub(crate) fn keep_worst(worst: &mut Option<StoreError>, error: StoreError) {
    if is_failure(&error) || !worst.as_ref().is_some_and(is_failure) {
        *worst = Some(error);
    }
}

/// Runs one item of a worker's round. A panic is counted and becomes the item's error, so that the
/// items behind it still get their turn.
pub(crate) async fn isolate<T>(
    runner: &WorkerRunner,
    worker: &'static str,
    item: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let caught = runner.catch_panic(worker, item).await;
    caught.unwrap_or_else(|panic| Err(StoreError::Internal { message: panic.to_string() }))
}

/// Starts a task that processes a queue, and restarts the task after a panic. The queue's owner
/// would not start a replacement, because it assumes that the task runs until it returns normally.
pub(crate) fn detach_restarting<F: Future<Output = ()> + Send>(
    runner: &Arc<WorkerRunner>,
    worker: &'static str,
    start: impl Fn() -> F + Send + 'static,
) {
    const RESTART_AFTER: Duration = Duration::from_millis(100);
    let runner = runner.clone();
    task::detach(async move {
        loop {
            let work = start();
            if runner.catch_panic(worker, work).await.is_ok() {
                return;
            }
            tokio::time::sleep(RESTART_AFTER).await;
        }
    });
}
