//! The audit log, which records every client request of this node in a file, at a webhook or both.
//!
//! The file and the webhook are called *receivers*. Each gets JSON documents, usually one
//! [`RequestView`] for each request. Requests never wait for a receiver: documents wait in a
//! bounded queue, and are dropped when the queue is full. The log marks such a gap with a
//! [`RequestStreamNotice`](holdfast_types::view::RequestStreamNotice), whose `missed` field has the
//! count. Repeatedly refused requests of an anonymous client are combined into one
//! [`RefusalSummary`](holdfast_types::view::RefusalSummary).
//!
//! ```text
//! requests -> rate limit -> queue -> file
//!                        -> queue -> webhook
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `anonymous_refusals` | the rate limit for entries of refused anonymous requests |
//! | `queue` | the documents that wait, and the count of dropped ones |
//! | `delivery` | the worker that empties a queue |
//! | `file` | the receiver that appends to a file |
//! | `webhook` | the receiver that posts to a web server |

mod anonymous_refusals;
mod delivery;
mod file;
mod queue;
mod webhook;

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use holdfast_admin::reports::documents::document;
use holdfast_jobs::{Worker, WorkerError, WorkerRunner};
use holdfast_macros::dyn_async;
use holdfast_node::failure::FatalError;
use holdfast_remote::Connector;
use holdfast_s3_gateway::activity::Activity;
use holdfast_types::view::RequestView;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::{
    sync::broadcast::{self, error::RecvError},
    time::Instant,
};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use crate::config::audit::AuditSettings;

use self::{
    anonymous_refusals::{AnonymousRefusals, WINDOW},
    delivery::{AuditDelivery, IDLE_PAUSE, Receiver},
    file::LogFile,
    queue::AuditQueue,
    webhook::Webhook,
};

/// A round collects at most this many requests, so that the round ends even if requests keep
/// arriving.
const ROUND_REQUESTS_MAX: usize = 1024;

/// At shutdown, the receivers have this long to accept the remaining documents.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// The audit log of this process.
pub(crate) struct Audit {
    /// The receivers, until [`Self::follow`] hands them to their workers.
    receivers: Mutex<Vec<Box<dyn Receiver>>>,
    ending: CancellationToken,
    tasks: TaskTracker,
}

impl Audit {
    /// Opens the receivers that the settings name.
    ///
    /// # Errors
    /// [`FatalError`] when a receiver cannot be opened. An operator who configures an audit log
    /// does not want the node to run without it.
    pub fn open(settings: &AuditSettings, connector: Connector) -> Result<Self, FatalError> {
        let mut receivers: Vec<Box<dyn Receiver>> = Vec::new();
        if let Some(path) = &settings.file {
            receivers.push(Box::new(LogFile::open(path)?));
        }
        if let Some(webhook) = &settings.webhook {
            receivers.push(Box::new(Webhook::new(webhook, connector)?));
        }
        let (ending, tasks) = (CancellationToken::new(), TaskTracker::new());
        Ok(Self { receivers: Mutex::new(receivers), ending, tasks })
    }

    /// Logs every request that begins from now on. `node` is this node's URL.
    pub fn follow(&self, activity: &Activity, node: &str, workers: &Arc<WorkerRunner>) {
        let receivers = std::mem::take(&mut *self.receivers.lock());
        if receivers.is_empty() {
            return;
        }
        let mut queues = Vec::new();
        for receiver in receivers {
            let queue = Arc::new(AuditQueue::new(node, &receiver.place()));
            queues.push(queue.clone());
            workers.start(AuditDelivery::new(queue, receiver, self.tasks.token()));
        }
        workers.start(self.collector(activity.listen(), node, queues));
    }

    fn collector(
        &self,
        requests: broadcast::Receiver<Arc<RequestView>>,
        node: &str,
        queues: Vec<Arc<AuditQueue>>,
    ) -> AuditCollector {
        AuditCollector {
            requests,
            anonymous_refusals: AnonymousRefusals::new(node),
            queues,
            ending: self.ending.clone(),
            window_ends: None,
            is_closed: false,
            _running: self.tasks.token(),
        }
    }

    /// Delivers the remaining documents. Call it after the last request, while the workers still
    /// run.
    pub async fn finish(&self) {
        self.ending.cancel();
        self.tasks.close();
        if tokio::time::timeout(END_TIMEOUT, self.tasks.wait()).await.is_err() {
            tracing::warn!(
                "the last requests are missing from the audit log because a target did not \
                 accept them before shutdown"
            );
        }
    }
}

/// Queues every request for each receiver. Finishes at shutdown, once all requests are queued.
struct AuditCollector {
    requests: broadcast::Receiver<Arc<RequestView>>,
    anonymous_refusals: AnonymousRefusals,
    queues: Vec<Arc<AuditQueue>>,
    ending: CancellationToken,
    /// When the summary of the refused requests is due.
    window_ends: Option<Instant>,
    is_closed: bool,
    _running: TaskTrackerToken,
}

impl AuditCollector {
    fn collect(&mut self, received: Result<Arc<RequestView>, RecvError>) {
        match received {
            Ok(request) if self.anonymous_refusals.admit(&request) => {
                offer(&self.queues, &*request);
            }
            Ok(_) => {}
            Err(RecvError::Lagged(missed)) => self.queues.iter().for_each(|it| it.miss(missed)),
            Err(RecvError::Closed) => self.ending.cancel(),
        }
        if self.window_ends.is_none() && !self.anonymous_refusals.is_empty() {
            self.window_ends = Some(Instant::now() + WINDOW);
        }
    }
}

#[dyn_async]
impl Worker for AuditCollector {
    fn name(&self) -> &'static str {
        "audit"
    }

    fn pause(&self) -> Duration {
        let left = self.window_ends.map(|end| end.saturating_duration_since(Instant::now()));
        left.unwrap_or(IDLE_PAUSE).min(IDLE_PAUSE)
    }

    async fn wait_for_trigger(&mut self) {
        tokio::select! {
            biased;
            received = self.requests.recv() => self.collect(received),
            () = self.ending.cancelled() => {}
        }
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let is_ending = self.ending.is_cancelled();
        for _ in 0..ROUND_REQUESTS_MAX {
            let Some(received) = self.requests.recv().now_or_never() else { break };
            self.collect(received);
        }
        self.is_closed = is_ending && self.requests.is_empty();
        if self.is_closed || self.window_ends.is_some_and(|end| end <= Instant::now()) {
            self.anonymous_refusals.end().iter().for_each(|summary| offer(&self.queues, summary));
            self.window_ends = None;
        }
        if self.is_closed {
            self.queues.iter().for_each(|queue| queue.close());
        }
        Ok(())
    }

    fn is_finished(&self) -> bool {
        self.is_closed
    }
}

fn offer(queues: &[Arc<AuditQueue>], event: &impl Serialize) {
    let event = document(event).expect("the view serializes to JSON");
    queues.iter().for_each(|queue| queue.offer(event.clone()));
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{delivery::Undelivered, *};
    use crate::system::clock_and_random::SystemClock;

    fn start(
        all: &broadcast::Sender<Arc<RequestView>>,
        queue: &Arc<AuditQueue>,
    ) -> (Audit, Arc<WorkerRunner>) {
        let ending = CancellationToken::new();
        let audit = Audit { receivers: Mutex::default(), ending, tasks: TaskTracker::new() };
        let workers = WorkerRunner::new(Arc::new(SystemClock::default()), Box::new(|| ()));
        workers.start(audit.collector(all.subscribe(), "n1", vec![queue.clone()]));
        (audit, workers)
    }

    /// A receiver that fails once for each item of `failures`, and then accepts everything.
    struct Moody {
        failures: Vec<bool>,
        taken: Arc<Mutex<Vec<String>>>,
    }

    #[dyn_async]
    impl Receiver for Moody {
        fn worker_name(&self) -> &'static str {
            "moody"
        }

        fn place(&self) -> String {
            "a test".to_owned()
        }

        async fn deliver(&mut self, documents: &[Bytes]) -> Result<(), Undelivered> {
            if let Some(is_final) = self.failures.pop() {
                return Err(Undelivered { why: "of a mood".to_owned(), is_final });
            }
            let texts = documents.iter().map(|one| String::from_utf8_lossy(one).into_owned());
            self.taken.lock().extend(texts);
            Ok(())
        }
    }

    /// All requests reach a receiver in order, even if it fails at first and the process ends at
    /// once. A rejected request does not delay the others.
    #[tokio::test(start_paused = true)]
    async fn requests_reach_their_receivers() {
        for (failures, expected) in
            [(vec![false, false], vec!["/1", "/2"]), (vec![true], vec!["/2", r#""missed":1"#])]
        {
            let taken = Arc::new(Mutex::new(Vec::new()));
            let moody = Moody { failures, taken: taken.clone() };
            let queue = Arc::new(AuditQueue::new("n1", "a test"));
            let all = broadcast::Sender::new(8);
            let (audit, workers) = start(&all, &queue);
            workers.start(AuditDelivery::new(queue, Box::new(moody), audit.tasks.token()));
            for path in ["/1", "/2"] {
                let request = RequestView { path: path.to_owned(), ..RequestView::default() };
                all.send(Arc::new(request)).expect("heard");
                tokio::time::sleep(Duration::from_millis(1)).await;
                let error = workers.current_error("moody");
                assert!(path != "/1" || error.is_some_and(|it| it.ends_with("of a mood")));
            }
            audit.finish().await;
            assert!(audit.tasks.is_empty());
            let taken = taken.lock().clone();
            assert_eq!(taken.len(), expected.len(), "{taken:?}");
            for (one, expected) in taken.iter().zip(expected) {
                assert!(one.contains(expected), "{taken:?}");
            }
        }
    }

    /// A flood of refused anonymous requests is logged as a count, after each minute and at
    /// shutdown.
    #[tokio::test(start_paused = true)]
    async fn anonymous_refusals_are_logged_as_a_count() {
        let queue = Arc::new(AuditQueue::new("n1", "a test"));
        let all = broadcast::Sender::new(64);
        let (audit, _workers) = start(&all, &queue);
        let send = |access_key: &str| {
            let access_key = access_key.to_owned();
            let request = RequestView { access_key, status: 403, ..RequestView::default() };
            all.send(Arc::new(request)).expect("heard");
        };
        let mut lines = Vec::new();
        for _ in 0..2 {
            (0..12).for_each(|_| send(""));
            send("alice");
            tokio::time::sleep(WINDOW + Duration::from_secs(1)).await;
            lines.extend(queue.take().await.expect("documents"));
        }
        (0..13).for_each(|_| send(""));
        audit.finish().await;
        while let Some(more) = queue.take().await {
            lines.extend(more);
        }
        let lines: Vec<serde_json::Value> =
            lines.iter().map(|line| serde_json::from_slice(line).expect("JSON")).collect();
        let refused: Vec<_> = lines.iter().filter_map(|line| line["refused"].as_u64()).collect();
        assert_eq!((lines.len(), refused), (30 + 2 + 3, vec![2, 2, 3]));
        let of_alice = lines.iter().filter(|line| line["access_key"] == "alice");
        assert_eq!(of_alice.count(), 2);
    }
}
