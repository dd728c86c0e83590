//! The audit log: every request of this node's clients, told to a file and to a web server.
//!
//! A request is a [`RequestView`] as JSON. No request waits for its receivers: what they have no time for waits in a bounded
//! queue, and what that has no room for is left out. The log itself says where how many are missing, by a
//! [`FeedNotice`](holdfast_types::view::FeedNotice) with `missed`. Of strangers who are refused again and again it says
//! how often, by a [`RefusalSummary`](holdfast_types::view::RefusalSummary).
//!
//! ```text
//! requests -> strangers -> queue -> file
//!                       -> queue -> webhook
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `strangers` | which refusals have a line of their own |
//! | `queue` | documents that wait, and the count of those that were left out |
//! | `file` | a file that others may move away |
//! | `webhook` | a web server |

mod file;
mod queue;
mod strangers;
mod webhook;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_admin::reports::documents::document;
use holdfast_macros::dyn_async;
use holdfast_remote::Connector;
use holdfast_s3_gateway::activity::Activity;
use holdfast_types::view::RequestView;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::{
    sync::broadcast::{
        self,
        error::{RecvError, TryRecvError},
    },
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{config::audit::AuditSettings, failure::FatalError};

use self::{
    file::LogFile,
    queue::AuditQueue,
    strangers::{Strangers, WINDOW},
    webhook::Webhook,
};

/// The pause before a delivery is tried again: the first, and the longest, for each is twice the one before.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// When the process ends, receivers have this long for what they have not yet.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// Why documents were not delivered.
#[derive(Debug)]
struct Undelivered {
    why: String,
    /// They never will be: the receiver does not want them.
    is_final: bool,
}

/// What takes the audit log.
#[dyn_async]
trait Receiver: Send {
    /// Its name in this process's log.
    fn place(&self) -> String;

    /// Delivers all documents or, with an error, none.
    async fn deliver(&mut self, documents: &[Bytes]) -> Result<(), Undelivered>;
}

/// The audit log of this process.
pub(crate) struct Audit {
    /// Those that wait for the first request.
    receivers: Mutex<Vec<Box<dyn Receiver>>>,
    ending: CancellationToken,
    tasks: TaskTracker,
}

impl Audit {
    /// Opens what the settings name.
    ///
    /// # Errors
    /// [`FatalError`] when that cannot be: whoever wants an audit log wants no node without.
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

    /// Tells every request that begins from now on. `node` is this one's URL.
    pub fn follow(&self, activity: &Activity, node: &str) {
        let receivers = std::mem::take(&mut *self.receivers.lock());
        if receivers.is_empty() {
            return;
        }
        let mut queues = Vec::new();
        for receiver in receivers {
            let queue = Arc::new(AuditQueue::new(node, &receiver.place()));
            queues.push(queue.clone());
            self.tasks.spawn(deliver(queue, receiver));
        }
        let strangers = Strangers::new(node);
        self.tasks.spawn(hear(activity.listen(), strangers, queues, self.ending.clone()));
    }

    /// Delivers what there is still to tell. No request begins any more.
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

/// Queues every request for each receiver. Ends when the process does and all are queued.
async fn hear(
    mut requests: broadcast::Receiver<Arc<RequestView>>,
    mut strangers: Strangers,
    queues: Vec<Arc<AuditQueue>>,
    ending: CancellationToken,
) {
    let mut window_ends = None;
    loop {
        let heard = tokio::select! {
            biased;
            () = until(window_ends) => {
                strangers.end().iter().for_each(|summary| offer(&queues, summary));
                window_ends = None;
                continue;
            }
            heard = next(&mut requests, &ending) => heard,
        };
        match heard {
            Some(Ok(request)) if strangers.admit(&request) => offer(&queues, &*request),
            Some(Ok(_)) => {}
            Some(Err(missed)) => queues.iter().for_each(|queue| queue.miss(missed)),
            None => break,
        }
        if window_ends.is_none() && !strangers.is_empty() {
            window_ends = Some(Instant::now() + WINDOW);
        }
    }
    strangers.end().iter().for_each(|summary| offer(&queues, summary));
    queues.iter().for_each(|queue| queue.close());
}

/// Comes when a window ends, and never when there is none.
async fn until(end: Option<Instant>) {
    match end {
        Some(end) => tokio::time::sleep_until(end).await,
        None => std::future::pending().await,
    }
}

fn offer(queues: &[Arc<AuditQueue>], event: &impl Serialize) {
    let event = document(event).expect("views are plain values");
    queues.iter().for_each(|queue| queue.offer(event.clone()));
}

/// The next request, or how many were missed; `None` when there are no more.
async fn next(
    requests: &mut broadcast::Receiver<Arc<RequestView>>,
    ending: &CancellationToken,
) -> Option<Result<Arc<RequestView>, u64>> {
    tokio::select! {
        heard = requests.recv() => match heard {
            Ok(request) => Some(Ok(request)),
            Err(RecvError::Lagged(missed)) => Some(Err(missed)),
            Err(RecvError::Closed) => None,
        },
        () = ending.cancelled() => match requests.try_recv() {
            Ok(request) => Some(Ok(request)),
            Err(TryRecvError::Lagged(missed)) => Some(Err(missed)),
            Err(_) => None,
        },
    }
}

/// Sends the queued records in order. A rejected batch is split, so that a size limit or one bad
/// record costs no others. The log reports the rejected records once the receiver accepts any.
async fn deliver(queue: Arc<AuditQueue>, mut receiver: Box<dyn Receiver>) {
    let place = receiver.place();
    let mut rejected = 0;
    while let Some(documents) = queue.take().await {
        let mut batches = vec![&documents[..]];
        let mut has_accepted = false;
        while let Some(batch) = batches.pop() {
            match send_with_retries(&mut *receiver, batch).await {
                Ok(()) => has_accepted = true,
                Err(_) if batch.len() > 1 => {
                    let (first, second) = batch.split_at(batch.len() / 2);
                    batches.extend([second, first]);
                }
                Err(why) => {
                    if rejected == 0 {
                        tracing::warn!("cannot write the audit log to {place}: {why}");
                    }
                    rejected += 1;
                }
            }
        }
        if has_accepted && rejected > 0 {
            tracing::warn!("{place} accepts the audit log again; it rejected {rejected} entries");
            let notice = queue.gap_notice(std::mem::take(&mut rejected));
            // If the notice is rejected too, only the warning above has the number.
            drop(send_with_retries(&mut *receiver, &[notice]).await);
        }
    }
}

/// Retries until the receiver accepts a batch, or rejects it for good with the returned reason.
async fn send_with_retries(receiver: &mut dyn Receiver, batch: &[Bytes]) -> Result<(), String> {
    let mut pause = PAUSE_MIN;
    let mut has_failed = false;
    while let Err(Undelivered { why, is_final }) = receiver.deliver(batch).await {
        if is_final {
            return Err(why);
        }
        if !std::mem::replace(&mut has_failed, true) {
            tracing::warn!("cannot write the audit log to {}: {why}", receiver.place());
        }
        tokio::time::sleep(pause).await;
        pause = (2 * pause).min(PAUSE_MAX);
    }
    if has_failed {
        tracing::info!("{} accepts the audit log again", receiver.place());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails as often as it is told, then takes everything.
    struct Moody {
        failures: Vec<bool>,
        taken: Arc<Mutex<Vec<String>>>,
    }

    #[dyn_async]
    impl Receiver for Moody {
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

    /// Goal: all requests reach a receiver in order, also when it fails at first and when the process ends at once; what it
    /// refuses holds up nothing. Method: a receiver that fails twice, and one that refuses the first request.
    #[tokio::test(start_paused = true)]
    async fn requests_reach_their_receivers() {
        for (failures, expected) in
            [(vec![false, false], vec!["/1", "/2"]), (vec![true], vec!["/2", r#""missed":1"#])]
        {
            let taken = Arc::new(Mutex::new(Vec::new()));
            let moody = Moody { failures, taken: taken.clone() };
            let queue = Arc::new(AuditQueue::new("n1", "a test"));
            let delivering = tokio::spawn(deliver(queue.clone(), Box::new(moody)));
            let all = broadcast::Sender::new(8);
            let ending = CancellationToken::new();
            let strangers = Strangers::new("n1");
            let hearing =
                tokio::spawn(hear(all.subscribe(), strangers, vec![queue], ending.clone()));
            for path in ["/1", "/2"] {
                let request = RequestView { path: path.to_owned(), ..RequestView::default() };
                all.send(Arc::new(request)).expect("heard");
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            ending.cancel();
            hearing.await.expect("it ends");
            delivering.await.expect("it ends");
            let taken = taken.lock().clone();
            assert_eq!(taken.len(), expected.len(), "{taken:?}");
            for (one, expected) in taken.iter().zip(expected) {
                assert!(one.contains(expected), "{taken:?}");
            }
        }
    }

    /// Goal: what strangers flood the log with is told as a number, when the minute is over and at the end. Method: refusals
    /// in two minutes, and a request of a user among them.
    #[tokio::test(start_paused = true)]
    async fn refused_strangers_are_told_as_a_number() {
        let queue = Arc::new(AuditQueue::new("n1", "a test"));
        let (all, ending) = (broadcast::Sender::new(64), CancellationToken::new());
        let strangers = Strangers::new("n1");
        let heard = hear(all.subscribe(), strangers, vec![queue.clone()], ending.clone());
        let hearing = tokio::spawn(heard);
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
        ending.cancel();
        hearing.await.expect("it ends");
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
