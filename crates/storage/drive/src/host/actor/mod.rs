//! [`DriveActor`], the actor that owns one drive from when it is opened until it is closed.
//!
//! ```text
//! LocalNode --a few requests to an idle drive, on the caller's thread--> DriveHandle
//!     `------all others--> mailbox --> DriveActor --in order-----------> (Drive, threads)
//!                                                                          |  ^ results
//!                                                                          v  |
//!                               callers <--completions-- log thread, I/O threads
//! ```
//!
//! One thread at a time works on a drive, and it only evaluates requests in memory. Everything that
//! waits for the device runs on the drive's own threads, so actors can share an arbiter
//! (INV-ACTOR-1). The actor lends an idle drive to callers, because waking its thread costs more
//! than most requests do.
//!
//! A panic in a drive is caught: the callers get errors, and the supervisor opens the drive again
//! from disk, under a new actor.

mod cell;

use std::sync::Arc;

use actix::prelude::*;
use holdfast_drive_api::{DriveError, DriveRequest, ShardRead};
use holdfast_types::{DriveId, seam::Clock};

pub use self::cell::{DriveHandle, DriveParts, QueuedRequests, Released};

use crate::{
    drive::{ShardDone, TICK},
    log::commits::Completion,
};

/// An actor yields after this many messages. actix empties a mailbox before it polls anything else,
/// so a busy drive would starve the others on its arbiter.
const MESSAGES_PER_TURN: u32 = 16;

/// The callback through which a drive and its threads report events to the supervisor.
pub type EventReporter = Arc<dyn Fn(DriveEvent) + Send + Sync>;

/// What happened to a drive.
#[derive(Debug)]
pub enum DriveEvent {
    /// The drive or one of its threads panicked, so it has to be closed and reopened.
    Died {
        /// A description of the failure.
        cause: String,
    },
}

/// Requests to one drive, in order, each with the completion that receives its reply.
pub type Requests = Vec<(DriveRequest, Completion)>;

/// Requests that wait for the drive.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct RequestBatch {
    /// The requests, in order.
    pub requests: QueuedRequests,
    /// The deadline of the requests, on the monotonic clock. If it has passed, the actor drops the
    /// requests, and their callers get an error.
    pub deadline_micros: u64,
    /// The parent span for the requests.
    pub span: tracing::Span,
}

/// Opens a shard.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct OpenShard {
    /// What to open.
    pub read: ShardRead,
    /// Gets the reader, for use on the drive's I/O threads.
    pub done: ShardDone,
}

/// Takes the drive from its actor, so that it can be closed on a thread that may block. The actor
/// refuses requests from then on, and stops when the last copy of its address is dropped.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Release {
    /// Gets the drive and its threads once no log batch is being written.
    pub done: Released,
}

/// The owner of one opened drive.
pub(crate) struct DriveActor {
    clock: Arc<dyn Clock>,
    drive: DriveHandle,
    tick: SpawnHandle,
    /// Messages handled since it last yielded.
    handled: u32,
}

impl DriveActor {
    /// Starts the actor of `drive` on `arbiter`, or else on the current `LocalSet`.
    pub(crate) fn start_on(
        arbiter: Option<&ArbiterHandle>,
        drive: DriveHandle,
        clock: Arc<dyn Clock>,
    ) -> Addr<Self> {
        let create = move |ctx: &mut Context<Self>| {
            let mut actor = Self { clock, drive, tick: SpawnHandle::default(), handled: 0 };
            actor.schedule_tick(ctx);
            actor
        };
        match arbiter {
            Some(arbiter) => Self::start_in_arbiter(arbiter, create),
            None => Self::create(create),
        }
    }

    fn schedule_tick(&mut self, ctx: &mut Context<Self>) {
        self.tick = ctx.run_later(self.clock.align_pause(TICK), |actor, ctx| {
            actor.drive.tick();
            actor.schedule_tick(ctx);
        });
    }

    fn count_message(&mut self, ctx: &mut Context<Self>) {
        self.handled = (self.handled + 1) % MESSAGES_PER_TURN;
        if self.handled == 0 {
            ctx.wait(actix::fut::wrap_future(tokio::task::yield_now()));
        }
    }
}

impl Actor for DriveActor {
    type Context = Context<Self>;
}

impl Handler<RequestBatch> for DriveActor {
    type Result = ();

    fn handle(&mut self, batch: RequestBatch, ctx: &mut Self::Context) {
        self.count_message(ctx);
        if self.clock.monotonic_micros() <= batch.deadline_micros {
            let _within = batch.span.enter();
            self.drive.handle(batch.requests, batch.deadline_micros);
        }
    }
}

impl Handler<OpenShard> for DriveActor {
    type Result = ();

    fn handle(&mut self, open: OpenShard, ctx: &mut Self::Context) {
        self.count_message(ctx);
        self.drive.open_shard(&open.read, open.done);
    }
}

impl Handler<Release> for DriveActor {
    type Result = ();

    fn handle(&mut self, release: Release, ctx: &mut Self::Context) {
        ctx.cancel_future(self.tick);
        self.drive.release(release.done);
    }
}

/// Creates the span of a request, and wraps `done` so that the span ends with the reply.
fn traced(request: &DriveRequest, done: Completion) -> (tracing::Span, Completion) {
    let span = holdfast_trace::span!("drive.request", request = request.name());
    if span.is_none() {
        return (span, done);
    }
    let within = span.clone();
    let done = move |result: holdfast_drive_api::DriveResult| {
        if let Err(error) = &result {
            within.record("otel.status_description", tracing::field::display(error));
        }
        drop(within);
        done(result);
    };
    (span, Box::new(done))
}

/// The error for a request to a drive that has died or is being closed.
pub(crate) fn gone(drive: DriveId) -> DriveError {
    let message = "it is being reopened after a failure; retry the request";
    DriveError::failed(drive, holdfast_types::ErrorClass::Unavailable, message)
}
