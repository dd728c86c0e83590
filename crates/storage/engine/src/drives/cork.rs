//! One message a node for many operations at once: calls made under a cork are held until every
//! operation has made its own, then leave together.
//!
//! ```text
//! write key 1 --+                        +--> one call to node 1 --answers--> back to each
//! write key 2 --+--> held by node --+----+
//! write key n --+    all are waiting?    +--> one call to node 2
//! ```
//!
//! Operations keep their own exchange with the drives, so a key that needs another round goes on
//! alone or with whatever others need one then.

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

/// Which message a call may travel in: its node, and whether its drives are kept apart.
pub(super) type CorkLane = (u16, Option<DriveId>);

/// A call that waits for others.
struct CorkedCall {
    batch: Vec<(DriveId, DriveRequest)>,
    /// At most a part a request.
    answers: mpsc::UnboundedSender<AnswerPart>,
}

/// Calls held for one node.
struct CorkQueue {
    node: Arc<dyn Node>,
    deadline: Duration,
    held: Vec<CorkedCall>,
}

/// Holds calls back until all operations under it wait.
#[derive(Default)]
pub(crate) struct Cork {
    queues: Mutex<BTreeMap<CorkLane, CorkQueue>>,
    filled: Notify,
}

tokio::task_local! {
    static CORK: Arc<Cork>;
}

/// Runs `work`, its calls to nodes gathered into one message a node wherever they are made at the same
/// time. `work` must be one future polled by this task; what it spawns is not gathered.
pub(crate) async fn gathered<T>(work: impl Future<Output = T>) -> T {
    let cork = Arc::new(Cork::default());
    let pump = cork.clone().pump();
    let work = CORK.scope(cork, work);
    futures::pin_mut!(work, pump);
    // The work is polled first: when the pump's turn comes, everything that can be said was said.
    match future::select(work, pump).await {
        Either::Left((done, _)) => done,
        Either::Right((never, _)) => match never {},
    }
}

/// Whether this task's calls are being gathered.
pub(crate) fn is_gathering() -> bool {
    CORK.try_with(|_| ()).is_ok()
}

/// Asks a node, together with others when there is a cork.
pub(crate) fn ask(
    node: Arc<dyn Node>,
    lane: CorkLane,
    deadline: Duration,
    batch: Vec<(DriveId, DriveRequest)>,
) -> Answers {
    assert!(!batch.is_empty(), "a call asks something");
    let Ok(cork) = CORK.try_with(Arc::clone) else { return node.ask(deadline, batch) };
    let (answers, answered) = mpsc::unbounded();
    {
        let mut queues = cork.queues.lock();
        let queue =
            queues.entry(lane).or_insert_with(|| CorkQueue { node, deadline, held: Vec::new() });
        queue.held.push(CorkedCall { batch, answers });
    }
    cork.filled.notify_one();
    // A pump that is gone leaves the call unmade: no answers, which is silence.
    answered.boxed()
}

impl Cork {
    /// Lets held calls leave whenever nothing more joins them.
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

/// Messages on their way. Dropped early, they run to their end in the background, as calls do.
#[derive(Default)]
struct LeavingMessages(FuturesUnordered<BoxFuture<'static, ()>>);

impl Drop for LeavingMessages {
    fn drop(&mut self) {
        task::drain(std::mem::take(&mut self.0));
    }
}

/// One message: the calls in it.
struct CorkedMessage {
    node: Arc<dyn Node>,
    deadline: Duration,
    held: Vec<CorkedCall>,
}

impl CorkQueue {
    /// One message, or as few as the bound on requests allows.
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
            messages.last_mut().expect("one was just pushed").held.push(held);
        }
        messages
    }
}

/// Sends a message and gives each call its own answers.
async fn send(message: CorkedMessage) {
    let CorkedMessage { node, deadline, held } = message;
    let mut batch = Vec::with_capacity(held.iter().map(|call| call.batch.len()).sum());
    // By call: the place of its first request.
    let mut firsts = Vec::with_capacity(held.len());
    let mut waiting = Vec::with_capacity(held.len());
    for call in held {
        firsts.push(batch.len());
        waiting.push((AnswerPart::with_capacity(call.batch.len()), call.answers));
        batch.extend(call.batch);
    }
    assert!(
        firsts.len() == 1 || batch.len() <= limits::BATCH_REQUESTS_MAX,
        "calls share a message as long as it has room"
    );
    let mut answers = node.ask(deadline, batch);
    while let Some(part) = answers.next().await {
        for (place, result) in part {
            let call = firsts.partition_point(|first| *first <= place) - 1;
            waiting[call].0.push((place - firsts[call], result));
        }
        for (part, answers) in waiting.iter_mut().filter(|(part, _)| !part.is_empty()) {
            // Who hung up does not want to know.
            let _ = answers.unbounded_send(std::mem::take(part));
        }
    }
}
