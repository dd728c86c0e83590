//! The batches of a set's actor. Each batch goes to the drives with one message for each node.
//!
//! Settles are sent every `settle_every`, or when a message is full. A client waits for its delete,
//! so deletes are batched only while many are in flight, and are sent as soon as the runtime has
//! run its other ready tasks.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use actix::{Addr, Handler, Message};
use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};
use holdfast_engine_api::{StoreError, wait_queue::CountGuard, waits};
use tokio::sync::oneshot;
use tracing::Instrument as _;

use crate::{
    drives::cork,
    set::settler::{BATCH_NOTES_MAX, Chosen, settle},
    task,
};

use super::SetActor;

/// Up to this many deletes of a set run in the tasks of their requests. With so few in flight, a
/// batch would save less than the hop through the actor costs.
const DIRECT_DELETES_MAX: usize = 8;

/// The most deletes in one batch. One task runs a batch, so larger batches would leave processors
/// idle.
const BATCH_DELETES_MAX: usize = 32;

/// The settles and deletes that wait for their batch.
#[derive(Default)]
pub(super) struct Batches {
    settles: Vec<Chosen>,
    /// Whether a timer will send the settles.
    has_settle_timer: bool,
    deletes: Vec<BoxFuture<'static, ()>>,
}

impl Message for Chosen {
    type Result = ();
}

impl Handler<Chosen> for SetActor {
    type Result = ();

    fn handle(&mut self, chosen: Chosen, ctx: &mut Self::Context) {
        self.batches.settles.push(chosen);
        if self.batches.settles.len() >= BATCH_NOTES_MAX {
            self.send_settles();
        } else if !self.batches.has_settle_timer {
            let Some(drives) = self.drives.upgrade() else { return };
            self.batches.has_settle_timer = true;
            ctx.run_later(drives.knobs.settle_every, |actor, _| {
                actor.batches.has_settle_timer = false;
                actor.send_settles();
            });
        }
    }
}

impl SetActor {
    fn send_settles(&mut self) {
        let notes = std::mem::take(&mut self.batches.settles);
        let Some(drives) = self.drives.upgrade().filter(|_| !notes.is_empty()) else { return };
        task::detach(async move { settle(&drives, notes).await });
    }

    fn send_deletes(&mut self) {
        let deletes = std::mem::take(&mut self.batches.deletes);
        if !deletes.is_empty() {
            task::detach(cork::gathered(join_all(deletes)).map(drop));
        }
    }
}

/// A delete for the next batch. The future itself sends the result to the waiting request.
#[derive(Message)]
#[rtype(result = "()")]
struct QueueDelete(BoxFuture<'static, ()>);

impl Handler<QueueDelete> for SetActor {
    type Result = ();

    fn handle(&mut self, QueueDelete(delete): QueueDelete, ctx: &mut Self::Context) {
        self.batches.deletes.push(delete);
        if self.batches.deletes.len() >= BATCH_DELETES_MAX {
            self.send_deletes();
        } else if self.batches.deletes.len() == 1 {
            ctx.when(tokio::task::yield_now(), |(), actor, _| actor.send_deletes());
        }
    }
}

/// Decides which deletes of a set go through its actor.
#[derive(Default)]
pub(crate) struct DeleteBatcher {
    direct: AtomicUsize,
}

impl DeleteBatcher {
    /// Permits a delete to run in its own task while the guard lives. If this returns `None`, the
    /// caller uses [`Self::run`].
    pub(crate) fn try_direct(&self) -> Option<CountGuard<'_>> {
        let in_flight = self.direct.load(Relaxed);
        (in_flight < DIRECT_DELETES_MAX).then(|| CountGuard::of(&self.direct))
    }

    /// Runs `delete` in the next batch of `actor`. It is cancelled when this future is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        actor: &Addr<SetActor>,
        delete: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (mut reply, replied) = oneshot::channel();
        let delete = waits::for_this_request(delete).in_current_span();
        actor.do_send(QueueDelete(Box::pin(async move {
            tokio::select! {
                biased;
                () = reply.closed() => {}
                result = delete => drop(reply.send(result)),
            }
        })));
        replied.await.unwrap_or_else(|_| {
            Err(StoreError::Internal { message: "a batch of deletes was cut short".to_owned() })
        })
    }
}
