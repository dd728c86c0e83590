//! The worker that sends the queued records to one receiver.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_types::Backoff;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::queue::AuditQueue;

/// The pause after a failure.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// The pause between rounds while there is nothing to do. Such rounds only show that the worker is
/// still running.
pub(super) const IDLE_PAUSE: Duration = Duration::from_secs(5);

/// The reason why documents were not delivered.
#[derive(Debug)]
pub(super) struct Undelivered {
    pub(super) why: String,
    /// Whether the receiver rejected these documents, so that a retry cannot help.
    pub(super) is_final: bool,
}

/// A target of the audit log.
#[dyn_async]
pub(super) trait Receiver: Send {
    /// The name of its worker.
    fn worker_name(&self) -> &'static str;

    /// The receiver's name in this process's log.
    fn place(&self) -> String;

    /// Delivers the documents. After an error they all count as undelivered, although the receiver
    /// may have stored some or all of them.
    async fn deliver(&mut self, documents: &[Bytes]) -> Result<(), Undelivered>;
}

/// Sends the queued records in order. A rejected batch is split, so that a size limit or one bad
/// record does not lose the others. Once the receiver accepts records again, a notice in the audit
/// log reports how many records the receiver rejected.
pub(super) struct AuditDelivery {
    queue: Arc<AuditQueue>,
    receiver: Box<dyn Receiver>,
    /// The batches that were taken from the queue and are not delivered yet. They are sent from the
    /// end of this list.
    batches: Vec<Vec<Bytes>>,
    /// Whether the receiver has accepted a part of the last batch from the queue.
    has_accepted: bool,
    /// The number of rejected records that no notice has reported yet, and the reason for the last
    /// rejection.
    rejected: Option<(u64, String)>,
    /// The number of failed attempts in a row.
    failures: u32,
    is_closed: bool,
    _running: TaskTrackerToken,
}

impl AuditDelivery {
    pub(super) fn new(
        queue: Arc<AuditQueue>,
        receiver: Box<dyn Receiver>,
        running: TaskTrackerToken,
    ) -> Self {
        Self {
            queue,
            receiver,
            batches: Vec::new(),
            has_accepted: false,
            rejected: None,
            failures: 0,
            is_closed: false,
            _running: running,
        }
    }

    /// Sends all batches. Fails if the receiver fails, or if it has rejected records and accepted
    /// no part of the last batch from the queue.
    async fn send_batches(&mut self) -> Result<(), String> {
        while let Some(batch) = self.batches.last() {
            let rejection = send(&mut *self.receiver, batch, &mut self.failures).await?;
            let mut batch = self.batches.pop().expect("a batch was just sent");
            match rejection {
                None => self.has_accepted = true,
                Some(_) if batch.len() > 1 => {
                    let second = batch.split_off(batch.len() / 2);
                    self.batches.extend([second, batch]);
                }
                Some(why) => {
                    let earlier = self.rejected.take().map_or(0, |(count, _)| count);
                    self.rejected = Some((earlier + 1, why));
                }
            }
        }
        let Some((count, why)) = &self.rejected else { return Ok(()) };
        if !self.has_accepted {
            return Err(why.clone());
        }
        // If the receiver rejects the notice too, the count appears only in the warning below.
        send(&mut *self.receiver, &[self.queue.gap_notice(*count)], &mut self.failures).await?;
        let place = self.receiver.place();
        tracing::warn!("{place} accepts the audit log again; it rejected {count} entries: {why}");
        self.rejected = None;
        Ok(())
    }
}

#[dyn_async]
impl Worker for AuditDelivery {
    fn name(&self) -> &'static str {
        self.receiver.worker_name()
    }

    fn pause(&self) -> Duration {
        if self.failures > 0 { BACKOFF.pause(self.failures) } else { IDLE_PAUSE }
    }

    async fn wait_for_trigger(&mut self) {
        if self.failures > 0 {
            return std::future::pending().await;
        }
        if self.batches.is_empty() {
            self.batches.extend(self.queue.take().await);
            self.is_closed = self.batches.is_empty();
            self.has_accepted = false;
        }
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let outcome = self.send_batches().await;
        outcome.map_err(|why| {
            let place = self.receiver.place();
            WorkerError::Failed(format!("cannot write the audit log to {place}: {why}"))
        })
    }

    fn is_finished(&self) -> bool {
        self.is_closed
    }
}

/// Returns the reason if the receiver rejects the batch permanently. Fails if a retry may help.
async fn send(
    receiver: &mut dyn Receiver,
    batch: &[Bytes],
    failures: &mut u32,
) -> Result<Option<String>, String> {
    let earlier = std::mem::take(failures);
    match receiver.deliver(batch).await {
        Ok(()) => Ok(None),
        Err(Undelivered { why, is_final: true }) => Ok(Some(why)),
        Err(Undelivered { why, .. }) => {
            *failures = earlier.saturating_add(1);
            Err(why)
        }
    }
}
