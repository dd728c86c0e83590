//! [`TaskContext`]: runs an actix actor as a task of the runtime that serves the requests.
//!
//! actix's own context is not `Send`, so it needs an arbiter. There, every message would wake
//! another thread, and timers would not follow the paused clock of tests.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use actix::{
    Actor, ActorContext, ActorState, Handler, Message,
    dev::{Envelope, EnvelopeProxy, MessageResponse as _, ToEnvelope, channel::AddressReceiver},
};
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use holdfast_jobs::WorkerRunner;
use tokio::sync::oneshot;

use crate::{background::SET_ACTOR, task};

/// The callback that runs in the actor when a future that it waited for is ready.
type Continuation<A> = Box<dyn FnOnce(&mut A, &mut TaskContext<A>) + Send>;

/// The context of an actor that runs as a tokio task.
pub(crate) struct TaskContext<A> {
    waiting: FuturesUnordered<BoxFuture<'static, Continuation<A>>>,
    state: ActorState,
}

impl<A: Actor<Context = Self> + Send> TaskContext<A> {
    pub(super) fn new() -> Self {
        Self { waiting: FuturesUnordered::new(), state: ActorState::Running }
    }

    /// Runs `actor` until it stops or its last address is dropped.
    /// A panic loses only the message that caused it.
    pub(super) async fn run(
        mut self,
        mut actor: A,
        mut mailbox: AddressReceiver<A>,
        runner: Arc<WorkerRunner>,
    ) {
        while self.state == ActorState::Running {
            let turn = poll_fn(|poll| self.poll_turn(&mut actor, &mut mailbox, poll));
            let _ = runner.catch_panic(SET_ACTOR, turn).await;
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Handles at most one message and one continuation, so that neither kind starves the other.
    fn poll_turn(
        &mut self,
        actor: &mut A,
        mailbox: &mut AddressReceiver<A>,
        poll: &mut Context<'_>,
    ) -> Poll<()> {
        let mut turn = Poll::Ready(());
        match mailbox.poll_next_unpin(poll) {
            Poll::Ready(Some(mut envelope)) => envelope.handle(actor, self),
            Poll::Pending if mailbox.connected() => turn = Poll::Pending,
            Poll::Pending | Poll::Ready(None) => self.stop(),
        }
        let Poll::Ready(Some(then)) = self.waiting.poll_next_unpin(poll) else { return turn };
        then(actor, self);
        Poll::Ready(())
    }

    /// Calls `then` with the output of `future`, which is polled in the actor's own task.
    pub(super) fn when<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
        then: impl FnOnce(T, &mut A, &mut Self) + Send + 'static,
    ) {
        let continuation = |output| -> Continuation<A> {
            Box::new(move |actor: &mut A, ctx: &mut Self| then(output, actor, ctx))
        };
        self.waiting.push(future.map(continuation).boxed());
    }

    /// Calls `then` after `wait`.
    pub(super) fn run_later(
        &self,
        wait: Duration,
        then: impl FnOnce(&mut A, &mut Self) + Send + 'static,
    ) {
        self.when(tokio::time::sleep(wait), |(), actor, ctx| then(actor, ctx));
    }

    /// Runs `work` in a task of its own, and calls `then` with its output unless it panics.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
        then: impl FnOnce(T, &mut A, &mut Self) + Send + 'static,
    ) {
        let (done, output) = oneshot::channel();
        task::detach(async move { drop(done.send(work.await)) });
        self.when(output, |output, actor, ctx| {
            if let Ok(output) = output {
                then(output, actor, ctx);
            }
        });
    }
}

impl<A> ActorContext for TaskContext<A> {
    fn stop(&mut self) {
        self.state = ActorState::Stopped;
    }

    fn terminate(&mut self) {
        self.stop();
    }

    fn state(&self) -> ActorState {
        self.state
    }
}

impl<A, M> ToEnvelope<A, M> for TaskContext<A>
where
    A: Actor<Context = Self> + Handler<M>,
    M: Message + Send + 'static,
    M::Result: Send,
{
    fn pack(message: M, reply: Option<oneshot::Sender<M::Result>>) -> Envelope<A> {
        Envelope::with_proxy(Box::new(PackedMessage { message: Some(message), reply }))
    }
}

/// A message in the mailbox.
struct PackedMessage<M: Message> {
    message: Option<M>,
    reply: Option<oneshot::Sender<M::Result>>,
}

impl<A: Handler<M>, M: Message> EnvelopeProxy<A> for PackedMessage<M> {
    fn handle(&mut self, actor: &mut A, ctx: &mut A::Context) {
        if let Some(message) = self.message.take() {
            let response = <A as Handler<M>>::handle(actor, message, ctx);
            response.handle(ctx, self.reply.take());
        }
    }
}
