//! [`DriveGroup`], the actor that owns the drives of one Arbiter.
//!
//! ```text
//! LocalNode --requests to an idle drive, on the caller's thread--> DriveHandle (Drive, log thread, I/O pool)
//!     `------the rest: one Batch a group--> DriveGroup --in turn-->   |  ^ what they have done
//!                                                                     v  |
//!                                                          log thread, I/O threads --> completions straight
//!                                                                                      to the waiting caller
//! ```
//!
//! One at a time works on a drive, and decides in memory; whatever waits for a device runs on the drive's own
//! threads. Who finds the drive idle need not wake its group's thread, which costs more than most decisions do; who
//! does not waits in the mailbox of the group: one hop however many of its drives a message names.
//!
//! A panic in a drive is caught: the callers get errors, and the supervisor opens the drive again from disk.

mod cell;

use std::{sync::Arc, time::Duration};

use actix::prelude::*;
use holdfast_drive_api::{DriveError, DriveRequest, ShardRead};
use holdfast_types::{DriveId, seam::Clock};

pub use self::cell::{DriveHandle, DriveParts, QueuedRequests, Released};

use crate::{drive::ShardDone, log::commits::Completion};

/// How often a drive looks after itself: leases, spare segments, batches that are due.
const TICK: Duration = Duration::from_millis(200);

/// What a drive and its threads report to whoever supervises it.
pub type EventReporter = Arc<dyn Fn(DriveEvent) + Send + Sync>;

/// What happened to a drive.
#[derive(Debug)]
pub enum DriveEvent {
    /// It panicked, or its log thread did: it is to be closed and opened again.
    Died {
        /// What was said.
        cause: String,
    },
}

/// Where an actor lives: the one start function serves simulation and product.
#[derive(Debug, Clone)]
pub enum ActorHome {
    /// In the Arbiter that starts it.
    Here,
    /// In another one.
    On(ArbiterHandle),
}

/// Requests to one drive, in order. Each is answered through its completion.
pub type Requests = Vec<(DriveRequest, Completion)>;

/// Requests for drives of one group, by slot.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct RequestBatch {
    /// Slots, and what is asked of the drives there.
    pub drives: Vec<(usize, QueuedRequests)>,
    /// On the monotonic clock: requests met later than this are dropped, which answers them.
    pub deadline_micros: u64,
    /// What they are traced under.
    pub span: tracing::Span,
}

/// Opens a shard on the drive in a slot.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct OpenShard {
    /// The slot.
    pub slot: usize,
    /// What to open.
    pub read: ShardRead,
    /// Gets the reader, for use on the drive's I/O threads.
    pub done: ShardDone,
}

/// Gives a slot an opened drive.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Adopt {
    /// The slot, free until now.
    pub slot: usize,
    /// The drive and its threads.
    pub drive: DriveHandle,
}

/// Takes the drive out of a slot, so that it can be closed where that may block.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Release {
    /// The slot.
    pub slot: usize,
    /// Gets the parts once no batch is under way; nothing when the slot is free.
    pub done: Released,
}

/// The drives of one Arbiter, from when each is opened until it is released.
pub(crate) struct DriveGroup {
    clock: Arc<dyn Clock>,
    slots: Vec<Option<DriveHandle>>,
}

impl DriveGroup {
    /// Starts a group of `slots` free slots at `place`.
    #[must_use]
    pub fn start_at(place: &ActorHome, slots: usize, clock: Arc<dyn Clock>) -> Addr<Self> {
        let make = move || Self { clock, slots: (0..slots).map(|_| None).collect() };
        match place {
            ActorHome::Here => make().start(),
            ActorHome::On(arbiter) => Self::start_in_arbiter(arbiter, move |_| make()),
        }
    }

    fn drive(&self, slot: usize) -> Option<&DriveHandle> {
        self.slots.get(slot)?.as_ref()
    }
}

impl Actor for DriveGroup {
    type Context = Context<Self>;

    /// Lets the drives look after themselves.
    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_interval(TICK, |group, _| group.slots.iter().flatten().for_each(DriveHandle::tick));
    }
}

impl Handler<RequestBatch> for DriveGroup {
    type Result = ();

    fn handle(&mut self, batch: RequestBatch, _: &mut Self::Context) {
        if self.clock.monotonic_micros() > batch.deadline_micros {
            return;
        }
        let _within = batch.span.enter();
        for (slot, requests) in batch.drives {
            // Completions that are dropped answer by themselves.
            if let Some(drive) = self.drive(slot) {
                drive.handle(requests, batch.deadline_micros);
            }
        }
    }
}

/// The span of a request to a drive, which ends with its answer.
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

impl Handler<OpenShard> for DriveGroup {
    type Result = ();

    fn handle(&mut self, open: OpenShard, _: &mut Self::Context) {
        if let Some(drive) = self.drive(open.slot) {
            drive.open_shard(&open.read, open.done);
        }
    }
}

impl Handler<Adopt> for DriveGroup {
    type Result = ();

    fn handle(&mut self, adopt: Adopt, _: &mut Self::Context) {
        let slot = self.slots.get_mut(adopt.slot).expect("the supervisor knows the slots");
        assert!(slot.is_none(), "a slot is released before it is adopted again");
        *slot = Some(adopt.drive);
    }
}

impl Handler<Release> for DriveGroup {
    type Result = ();

    fn handle(&mut self, release: Release, _: &mut Self::Context) {
        match self.slots.get_mut(release.slot).and_then(Option::take) {
            Some(drive) => drive.release(release.done),
            None => (release.done)(None),
        }
    }
}

/// The drive a completion or error is about, when it has no drive any more.
pub(crate) fn gone(drive: DriveId) -> DriveError {
    let message = "it is being reopened after a failure; retry the request";
    DriveError::failed(drive, holdfast_types::ErrorClass::Unavailable, message)
}
