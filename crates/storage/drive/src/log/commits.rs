//! [`CommitWaiters`]: holds each reply until the log batch that it depends on is durable
//! (INV-DRIVE-GATE).
//!
//! The drive adds replies, and the log thread sends them directly after its flush, which saves a
//! thread switch.

use std::collections::BTreeMap;

use holdfast_drive_api::{DriveError, DriveResult};
use holdfast_types::{DriveId, ErrorClass};
use parking_lot::Mutex;

/// Called once with the reply, possibly on the thread that completes the batch.
pub type Completion = Box<dyn FnOnce(DriveResult) + Send>;

/// Called once: with `Ok` when the batch is durable, or with an error if the drive is fenced.
type Waiter = Box<dyn FnOnce(Result<(), DriveError>) + Send>;

#[derive(Default)]
struct CommitsState {
    durable: u64,
    fenced: Option<String>,
    waiting: BTreeMap<u64, Vec<Waiter>>,
}

/// The replies that wait for their batches.
pub(crate) struct CommitWaiters {
    drive: DriveId,
    inner: Mutex<CommitsState>,
}

impl CommitWaiters {
    /// Starts with no waiters, and with all batches up to `durable` on the medium.
    #[must_use]
    pub fn new(drive: DriveId, durable: u64) -> Self {
        Self { drive, inner: Mutex::new(CommitsState { durable, ..CommitsState::default() }) }
    }

    /// The last durable batch.
    #[must_use]
    pub fn durable(&self) -> u64 {
        self.inner.lock().durable
    }

    /// The reason why the drive is fenced, if it is.
    #[must_use]
    pub fn fenced(&self) -> Option<String> {
        self.inner.lock().fenced.clone()
    }

    /// Passes `result` to `done` once `batch` is durable, or an error if the drive is fenced.
    pub fn answer(&self, batch: u64, done: Completion, result: DriveResult) {
        let append = self.append_span(batch);
        self.when(batch, move |durable| {
            drop(append);
            done(durable.and(result));
        });
    }

    /// The tracing span of the wait for `batch`. It is disabled if the batch is already durable.
    fn append_span(&self, batch: u64) -> tracing::Span {
        if holdfast_trace::is_active() && batch > self.durable() {
            holdfast_trace::span!("log.append", batch)
        } else {
            tracing::Span::none()
        }
    }

    /// Runs `waiter` once `batch` is durable, or the drive is fenced.
    pub fn when(&self, batch: u64, waiter: impl FnOnce(Result<(), DriveError>) + Send + 'static) {
        let verdict = {
            let mut inner = self.inner.lock();
            if let Some(cause) = &inner.fenced {
                Err(self.fence_error(cause))
            } else if batch <= inner.durable {
                Ok(())
            } else {
                inner.waiting.entry(batch).or_default().push(Box::new(waiter));
                return;
            }
        };
        waiter(verdict);
    }

    /// Marks all batches up to `batch` as durable, and runs their waiters.
    pub fn release(&self, batch: u64) {
        let mut inner = self.inner.lock();
        assert!(batch >= inner.durable, "batches become durable in order (INV-LOG-3)");
        inner.durable = batch;
        let later = inner.waiting.split_off(&(batch + 1));
        let ready = std::mem::replace(&mut inner.waiting, later);
        drop(inner);
        for waiter in ready.into_values().flatten() {
            waiter(Ok(()));
        }
    }

    /// Fences the drive: all current and future waiters get an error (INV-DRIVE-FENCE).
    pub fn fence(&self, cause: &str) {
        let mut inner = self.inner.lock();
        let was_fenced = inner.fenced.is_some();
        inner.fenced.get_or_insert_with(|| cause.to_owned());
        let waiting = std::mem::take(&mut inner.waiting);
        drop(inner);
        if !was_fenced {
            tracing::error!(drive = %self.drive, cause, "the drive has failed and is out of \
                 service until it is reopened");
        }
        for waiter in waiting.into_values().flatten() {
            waiter(Err(self.fence_error(cause)));
        }
    }

    /// The error that a fenced drive replies with.
    #[must_use]
    pub(crate) fn fence_error(&self, cause: &str) -> DriveError {
        let message = format!("fenced because its device failed: {cause}");
        DriveError::failed(self.drive, ErrorClass::Unavailable, message)
    }
}
