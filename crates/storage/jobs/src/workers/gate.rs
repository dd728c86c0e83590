//! [`RoundGate`]: lets a test stop all workers and run their rounds one at a time, so that it can
//! count the work of each.

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

/// The permission to run one round while the gate is closed. Dropping it reports the round's end.
type RoundPermit = oneshot::Sender<()>;

/// Every round passes this gate before it starts. Only tests close it.
pub struct RoundGate {
    is_closed: watch::Sender<bool>,
    waiting: Mutex<Vec<(&'static str, oneshot::Sender<RoundPermit>)>>,
}

impl RoundGate {
    pub(super) fn new() -> Self {
        Self { is_closed: watch::Sender::new(false), waiting: Mutex::default() }
    }

    /// Makes each new round wait for [`Self::step`], or lets all of them run again.
    pub fn set_closed(&self, is_closed: bool) {
        let mut waiting = self.waiting.lock();
        self.is_closed.send_replace(is_closed);
        if !is_closed {
            waiting.clear();
        }
    }

    /// Runs the waiting rounds of a worker to their end. Returns `false` if none was waiting.
    pub async fn step(&self, name: &str) -> bool {
        let due: Vec<_> = self.waiting.lock().extract_if(.., |(it, _)| *it == name).collect();
        let ends = due.into_iter().filter_map(|(_, start)| {
            let (permit, end) = oneshot::channel();
            start.send(permit).ok().map(|()| end)
        });
        !join_all(ends).await.is_empty()
    }

    /// Returns once the gate is closed.
    pub(super) async fn closed(&self) {
        // The wait cannot fail, because `self` holds the sender.
        let _ = self.is_closed.subscribe().wait_for(|is_closed| *is_closed).await;
    }

    /// Waits until a round of this worker may start. Keep the result until the round ends.
    pub(super) async fn pass(&self, name: &'static str) -> Option<RoundPermit> {
        let started = {
            let mut waiting = self.waiting.lock();
            if !*self.is_closed.borrow() {
                return None;
            }
            let (start, started) = oneshot::channel();
            waiting.push((name, start));
            started
        };
        started.await.ok()
    }
}
