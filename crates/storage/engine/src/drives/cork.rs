//! Combines the calls of concurrent operations into one message for each node. As with `TCP_CORK`,
//! a *cork* holds calls back until no further one joins them, and then sends them together.
//!
//! ```text
//! write key 1 --+             +--> one message to node 1 --+
//! write key 2 --+--> cork --> +                            +--> each write gets its own replies
//! write key n --+             +--> one message to node 2 --+
//! ```
//!
//! Each operation keeps its own exchange with the drives. If it needs another round, that round
//! shares messages with any others that are sent at the same time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    FutureExt,
    channel::mpsc,
    future::{self, BoxFuture, Either},
    stream::{FuturesUnordered, StreamExt},
};
use holdfast_drive_api::{
    DriveRequest,
    node::{AnswerPart, Answers, Node},
};
use holdfast_types::{DriveId, limits};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::task;

/// Identifies the calls that may share a message: those with the same node index. A slow drive gets
/// a message of its own, so the calls to it also have its ID here.
pub(super) type CorkLane = (u16, Option<DriveId>);

/// A call that waits for others.
struct CorkedCall {
    batch: Vec<(DriveId, DriveRequest)>,
    /// Unbounded, but it carries at most one part for each request in `batch`.
    answers: mpsc::UnboundedSender<AnswerPart>,
}

/// Calls held for one node.
struct CorkQueue {
    node: Arc<dyn Node>,
    deadline: Duration,
    held: Vec<CorkedCall>,
}

/// Holds calls back until none of the operations that run under it adds another call.
#[derive(Default)]
pub(crate) struct Cork {
    queues: Mutex<BTreeMap<CorkLane, CorkQueue>>,
    filled: Notify,
}

tokio::task_local! {
    static CORK: Arc<Cork>;
}

/// Runs `work` under a cork, so that its simultaneous calls share one message for each node. Only
/// calls made in this task are combined, not those of tasks that `work` spawns.
pub(crate) async fn gathered<T>(work: impl Future<Output = T>) -> T {
    let cork = Arc::new(Cork::default());
    let pump = cork.clone().pump();
    let work = CORK.scope(cork, work);
    futures::pin_mut!(work, pump);
    // `work` is polled first, so it has queued all the calls that it can before `pump` sends them.
    match future::select(work, pump).await {
        Either::Left((done, _)) => done,
        Either::Right((never, _)) => match never {},
    }
}

/// Whether this task's calls run under a cork.
pub(crate) fn is_gathering() -> bool {
    CORK.try_with(|_| ()).is_ok()
}

/// Sends `batch` to a node. Under a cork, it shares a message with other calls.
pub(crate) fn ask(
    node: Arc<dyn Node>,
    lane: CorkLane,
    deadline: Duration,
    batch: Vec<(DriveId, DriveRequest)>,
) -> Answers {
    assert!(!batch.is_empty(), "a call has at least one request");
    let Ok(cork) = CORK.try_with(Arc::clone) else { return node.ask(deadline, batch) };
    let (answers, answered) = mpsc::unbounded();
    {
        let mut queues = cork.queues.lock();
        let queue =
            queues.entry(lane).or_insert_with(|| CorkQueue { node, deadline, held: Vec::new() });
        queue.held.push(CorkedCall { batch, answers });
    }
    cork.filled.notify_one();
    // If the pump is dropped first, the stream ends without replies, as if the drives had not
    // replied.
    answered.boxed()
}

impl Cork {
    /// Sends the held calls whenever no further call joins them.
    async fn pump(self: Arc<Self>) -> std::convert::Infallible {
        let mut leaving = LeavingMessages::default();
        loop {
            tokio::select! {
                () = self.filled.notified() => {}
                Some(()) = leaving.0.next(), if !leaving.0.is_empty() => continue,
            }
            let mut held = 0;
            while held < self.held() {
                held = self.held();
                tokio::task::yield_now().await;
            }
            for queue in std::mem::take(&mut *self.queues.lock()).into_values() {
                leaving.0.extend(queue.messages().into_iter().map(|message| send(message).boxed()));
            }
        }
    }

    fn held(&self) -> usize {
        self.queues.lock().values().map(|queue| queue.held.len()).sum()
    }
}

/// Messages in flight. If this is dropped, they complete in the background, as other calls do.
#[derive(Default)]
struct LeavingMessages(FuturesUnordered<BoxFuture<'static, ()>>);

impl Drop for LeavingMessages {
    fn drop(&mut self) {
        task::drain(std::mem::take(&mut self.0));
    }
}

/// The calls that are sent in one message.
struct CorkedMessage {
    node: Arc<dyn Node>,
    deadline: Duration,
    held: Vec<CorkedCall>,
}

impl CorkQueue {
    /// Packs the calls into as few messages as the limit on requests allows.
    fn messages(self) -> Vec<CorkedMessage> {
        let mut messages: Vec<CorkedMessage> = Vec::new();
        let mut room = 0;
        for held in self.held {
            if held.batch.len() > room || messages.is_empty() {
                let (node, deadline) = (self.node.clone(), self.deadline);
                messages.push(CorkedMessage { node, deadline, held: Vec::new() });
                room = limits::BATCH_REQUESTS_MAX;
            }
            room = room.saturating_sub(held.batch.len());
            messages.last_mut().expect("a message was just pushed").held.push(held);
        }
        messages
    }
}

/// Sends a message and gives each call its own replies.
async fn send(message: CorkedMessage) {
    let CorkedMessage { node, deadline, held } = message;
    let mut batch = Vec::with_capacity(held.iter().map(|call| call.batch.len()).sum());
    // For each call, the index of its first request in the batch.
    let mut firsts = Vec::with_capacity(held.len());
    let mut waiting = Vec::with_capacity(held.len());
    for call in held {
        firsts.push(batch.len());
        waiting.push((AnswerPart::with_capacity(call.batch.len()), call.answers));
        batch.extend(call.batch);
    }
    assert!(
        firsts.len() == 1 || batch.len() <= limits::BATCH_REQUESTS_MAX,
        "calls share a message only up to BATCH_REQUESTS_MAX requests"
    );
    let mut answers = node.ask(deadline, batch);
    while let Some(part) = answers.next().await {
        for (place, result) in part {
            let call = firsts.partition_point(|first| *first <= place) - 1;
            waiting[call].0.push((place - firsts[call], result));
        }
        for (part, answers) in waiting.iter_mut().filter(|(part, _)| !part.is_empty()) {
            // The caller may have stopped waiting.
            let _ = answers.unbounded_send(std::mem::take(part));
        }
    }
}
