//! [`NodeSupervisor`]: opens a node's drives, starts an actor for each, reopens those that die, and
//! publishes the routes by which [`crate::host::local::LocalNode`] reaches them.
//!
//! A drive *dies* if its code or one of its jobs panics. Each seat is in one of three states:
//!
//! ```text
//!            opened                    died
//!  Opening ---------> Serving -------------------> Opening again, after a back-off
//!     | cannot be opened                              | died too often
//!     v                                               v
//!   Down (requests get Unavailable, with the cause and the fix)
//! ```
//!
//! Each drive is opened and closed on a separate thread, so one that hangs delays no other.
//! Requests never pass through the supervisor, because `LocalNode` reads the routes from shared
//! memory.

mod opening;
mod reseat;
mod routes;
mod seat_progress;
mod seats;
mod start;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use actix::prelude::*;
use holdfast_types::{Backoff, ClusterId, DriveId, DriveState, limits, seam::Clock};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

pub(crate) use self::routes::{DriveRoute, DriveRoutes, NodeShared, SeatView, StreamResources};
pub use self::{
    opening::{DiskFactory, OpenRefusal, OpeningResult, OptionsFactory, SeatProblem},
    reseat::{Fail, Reseat},
    seat_progress::SeatProgress,
    start::{NodeHandle, SeatMetrics, SeatReport, StartError, start_supervisor},
};
pub use crate::device::suspect::CallTotals;

use crate::{
    device::suspect::{self, Meter, Suspicion, WINDOW_MICROS},
    host::{
        actor::{DriveActor, DriveEvent, DriveHandle, DriveParts, Release},
        gather::DriveShare,
    },
    options::DriveOptions,
    progress_mark::DriveProgress,
};

/// A drive that has died this many times stays faulty, because reopening it does not help. A
/// restart of the node or a [`Reseat`] resets the count.
const FAILURES_MAX: u32 = 5;

/// The wait before a drive that died is reopened.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));

/// The bytes that one upload may buffer for one drive: enough to keep the drive busy while the next
/// chunk arrives. Each drive's share of the stream memory is at least this large.
pub(crate) const TARGET_BYTES: usize = 8 * limits::CHUNK_BYTES;

/// The configuration of one directory for a drive.
#[derive(Clone)]
pub struct Seat {
    /// Its path, for messages.
    pub path: String,
    /// Opens its device.
    pub disk: DiskFactory,
    /// The drive that the layout expects here. `None` allows any drive, and the nil ID allows none.
    pub expected: Option<DriveId>,
    /// Supplies the drive's options at each opening, instead of [`NodeConfig::options`].
    pub options: Option<OptionsFactory>,
}

/// Limits on the work in progress, for each drive and for the node as a whole.
#[derive(Clone, Copy, Debug)]
pub struct NodeLimits {
    /// Requests admitted at once, over all drives.
    pub operations: usize,
    /// Bytes of shards on their way into the log, over all drives.
    pub inline_bytes: usize,
    /// Bytes of shard streams in memory, over all drives.
    pub bulk_bytes: usize,
    /// Bytes of a shard that are read from a drive and sent at a time.
    pub read_chunk_bytes: usize,
    /// How many reads at a time get large chunks instead, if their readers have room for them.
    pub large_chunk_reads: usize,
    /// Each drive may use 1/`share` of the operations and stream bytes, so that a hung drive leaves
    /// the rest to the others.
    pub share: usize,
    /// Each drive has this many I/O threads for reads, and as many for uploads and background jobs.
    pub io_threads: usize,
    /// The minimum length of each of a drive's job queues: see [`Self::waiting_max`].
    pub io_depth: usize,
    /// How long sled, the database of a drive's index, may make no progress before the drive stops
    /// using it. With `None`, the supervisor does not turn sled on. A drive without an index lists
    /// from its sorted runs.
    pub index_timeout: Option<Duration>,
}

impl Default for NodeLimits {
    /// - `operations`: two batches of a thousand keys on sixteen drives.
    /// - `inline_bytes`: as much as a node with 8 GiB can spare.
    /// - `bulk_bytes`: 5 ms at 200 Gbit/s, which covers a short stall of the drives. More would
    ///   only buffer data that can wait at the clients.
    /// - `io_threads`: a few requests of half a megabyte keep a device busy.
    fn default() -> Self {
        Self {
            operations: 2 * holdfast_types::limits::BATCH_REQUESTS_MAX,
            inline_bytes: 256 << 20,
            bulk_bytes: 128 << 20,
            read_chunk_bytes: limits::CHUNK_BYTES,
            large_chunk_reads: 0,
            share: 4,
            io_threads: 4,
            io_depth: 4096,
            index_timeout: Some(Duration::from_secs(30)),
        }
    }
}

impl NodeLimits {
    /// The length of a drive's queues. It is large enough for every request that can be admitted.
    #[must_use]
    pub fn waiting_max(&self) -> usize {
        self.io_depth.max(self.operations / self.share.max(1))
    }
}

/// The configuration of a node's drives.
#[derive(Clone)]
pub struct NodeConfig {
    /// The node's name in messages, such as `http://storage-node1:9000`.
    pub name: String,
    /// The cluster; drives of another one are refused.
    pub cluster: ClusterId,
    /// Its drives.
    pub seats: Vec<Seat>,
    /// The options of each drive whose seat has none of its own.
    pub options: DriveOptions,
    /// Looks up the progress mark that the nodes store for a drive.
    pub remembered: KnownProgress,
    /// The limits of the node.
    pub limits: NodeLimits,
    /// Threads for the drives' actors; one for each drive when `None`.
    pub arbiters: Option<usize>,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
}

/// Returns the progress mark that the nodes store for a drive: see [`DriveOptions::opened_before`].
pub type KnownProgress = Arc<dyn Fn(DriveId) -> DriveProgress + Send + Sync>;

/// The state of a seat; see the module's diagram.
enum SeatStatus {
    Opening,
    Serving { id: DriveId },
    Down,
}

struct SeatState {
    seat: Seat,
    /// The thread for its drive's actor; `None` for the supervisor's own thread.
    arbiter: Option<ArbiterHandle>,
    /// The actor of the drive that serves.
    actor: Option<Addr<DriveActor>>,
    status: SeatStatus,
    failures: u32,
    /// Whether the next opening uses the drive even if it has lost writes. That opening resets the
    /// flag (INV-ACCEPT-1).
    accepts_loss: bool,
    /// Incremented at each opening, each [`Reseat`] and each removal from service, so that late
    /// messages about an earlier drive can be ignored.
    incarnation: u64,
    /// The number of [`DirectoryHold`]s. A reopening waits until there is none, because it could
    /// otherwise overwrite the log that another thread is still writing.
    holders: Arc<AtomicUsize>,
    /// The latency measurements of the drive that serves, and whether it is suspect.
    judged: Option<(Arc<Meter>, Suspicion)>,
}

impl SeatState {
    fn new(seat: Seat, arbiter: Option<ArbiterHandle>) -> Self {
        Self {
            seat,
            arbiter,
            actor: None,
            status: SeatStatus::Opening,
            failures: 0,
            accepts_loss: false,
            incarnation: 0,
            holders: Arc::default(),
            judged: None,
        }
    }
}

/// Marks a seat's directory as busy while a drive in it is being opened or closed.
pub struct DirectoryHold(Arc<AtomicUsize>);

impl DirectoryHold {
    fn new(holders: &Arc<AtomicUsize>) -> Self {
        holders.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(holders))
    }
}

impl Drop for DirectoryHold {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The parent of a node's drive actors.
pub(crate) struct NodeSupervisor {
    config: NodeConfig,
    shared: Arc<NodeShared>,
    seats: Vec<SeatState>,
    /// The seat in which each drive was found, so that two seats never serve the same drive.
    claims: Arc<Mutex<HashMap<DriveId, usize>>>,
    closing: Option<Closing>,
}

struct Closing {
    left: usize,
    done: Box<dyn FnOnce() + Send>,
}

impl NodeSupervisor {
    /// A supervisor that spreads its seats evenly over `arbiters`, if there are any.
    #[must_use]
    pub fn new(config: NodeConfig, shared: Arc<NodeShared>, arbiters: &[ArbiterHandle]) -> Self {
        let mut arbiters = arbiters.iter().cycle();
        let seats =
            config.seats.iter().map(|seat| SeatState::new(seat.clone(), arbiters.next().cloned()));
        let seats = seats.collect();
        Self { config, shared, seats, claims: Arc::default(), closing: None }
    }

    /// Compares the latencies of the serving drives, to find the suspect ones
    /// (docs/internals/drive.md).
    fn judge(&mut self) {
        let serving = |state: &&mut SeatState| matches!(state.status, SeatStatus::Serving { .. });
        let mut seats: Vec<_> = self
            .seats
            .iter_mut()
            .filter(serving)
            .filter_map(|state| Some((&state.seat.path, state.judged.as_mut()?)))
            .collect();
        let seen: Vec<_> = seats.iter().map(|(_, (meter, _))| meter.window()).collect();
        for (at, (path, (meter, suspicion))) in seats.iter_mut().enumerate() {
            let others = seen.iter().enumerate().filter(|(other, _)| *other != at);
            let siblings: Vec<_> = others.map(|(_, latency)| *latency).collect();
            let next = suspicion.judge(seen[at], &siblings);
            if next.is_suspect != suspicion.is_suspect {
                tracing::warn!(path, suspect = next.is_suspect, seen = ?seen[at], "a drive's \
                     latency status changed");
                meter.set_verdict(next.is_suspect.then(|| suspect::reason(seen[at])));
            }
            *suspicion = next;
        }
    }

    /// Opens a seat's drive on a new thread, which sends the result as [`OpeningResult`].
    fn open(&mut self, at: usize, ctx: &mut Context<Self>) {
        let state = &mut self.seats[at];
        state.incarnation += 1;
        state.status = SeatStatus::Opening;
        let view = SeatView::opening(&state.seat);
        self.shared.set_seat(at, view);
        let incarnation = state.incarnation;
        let (address, died) = (ctx.address(), ctx.address());
        let report = move |event| died.do_send(News { seat: at, incarnation, event });
        let opening = opening::Opening {
            seat: state.seat.clone(),
            accepts_loss: std::mem::take(&mut state.accepts_loss),
            at,
            claims: Arc::clone(&self.claims),
            config: self.config.clone(),
            report: Arc::new(report),
        };
        let hold = DirectoryHold::new(&state.holders);
        let done =
            move |result| address.do_send(OpeningResult { seat: at, incarnation, result, hold });
        if let Err(cause) = opening::spawn("hf-open", async move { done(opening.run().await) }) {
            self.give_up(at, &cause, SeatProblem::Other);
        }
    }

    /// Marks a seat as down, with the reason that operators see.
    fn give_up(&mut self, at: usize, reason: &str, problem: SeatProblem) {
        let state = &mut self.seats[at];
        // A blank directory in which no drive is expected waits for a pool command.
        if problem != SeatProblem::Blank || state.seat.expected.is_some() {
            tracing::error!(path = state.seat.path, reason, "a drive is out of service");
        }
        state.status = SeatStatus::Down;
        let view = SeatView::down(&state.seat, DriveState::Faulty, reason);
        self.shared.set_seat(at, view.with_problem(problem));
    }

    /// Takes a seat's drive from its actor and closes it on a new thread, which then calls `then`.
    fn close(&mut self, at: usize, then: impl FnOnce() + Send + 'static) {
        let state = &mut self.seats[at];
        let hold = DirectoryHold::new(&state.holders);
        let done = move |parts: Option<DriveParts>| {
            let close = async move {
                if let Some(parts) = parts {
                    parts.close().await;
                }
                drop(hold);
                then();
            };
            if let Err(cause) = opening::spawn("hf-close", close) {
                tracing::error!(cause, "a drive could not be closed");
            }
        };
        match state.actor.take() {
            Some(actor) => actor.do_send(Release { done: Box::new(done) }),
            None => done(None),
        }
    }

    fn opened(&mut self, at: usize, parts: DriveParts) {
        let state = &mut self.seats[at];
        let Some(drive) = parts.drive.as_ref() else { return };
        let limits = &self.config.limits;
        let share = |count: usize| (count / limits.share.max(1)).clamp(1, Semaphore::MAX_PERMITS);
        let bytes = share(limits.bulk_bytes.max(limits.share * TARGET_BYTES));
        let bytes = Arc::new(Semaphore::new(bytes));
        let meter = Arc::clone(&parts.meter);
        let previous = drive.previous_progress();
        let bulk = StreamResources {
            uploads: drive.upload_port(),
            io: parts.io.clone(),
            reads: parts.reads.clone(),
            meter: meter.clone(),
            bytes,
            recent_reads: Arc::default(),
            cache_misses: Arc::default(),
        };
        state.judged = Some((meter, Suspicion::default()));
        state.status = SeatStatus::Serving { id: parts.id };
        tracing::info!(path = state.seat.path, drive = %parts.id, "a drive is online");
        let (id, drive) = (parts.id, DriveHandle::new(parts));
        let actor =
            DriveActor::start_on(state.arbiter.as_ref(), drive.clone(), self.config.clock.clone());
        state.actor = Some(actor.clone());
        let in_flight = DriveShare::new(share(limits.operations));
        let route = DriveRoute { actor, drive, bulk, previous, in_flight };
        self.shared.set_seat(at, SeatView::serving(&state.seat, id, route));
    }
}

impl Actor for NodeSupervisor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        for at in 0..self.seats.len() {
            self.open(at, ctx);
        }
        ctx.run_interval(Duration::from_micros(WINDOW_MICROS), |supervisor, _| supervisor.judge());
    }
}

impl Handler<OpeningResult> for NodeSupervisor {
    type Result = ();

    fn handle(&mut self, opened: OpeningResult, _: &mut Self::Context) {
        let current = self.seats[opened.seat].incarnation == opened.incarnation;
        match opened.result {
            Ok(parts) if current && self.closing.is_none() => self.opened(opened.seat, parts),
            Ok(parts) => {
                // The drive is not wanted any more. Close it on a thread that may block.
                let hold = opened.hold;
                let _ = opening::spawn("hf-close", async move {
                    parts.close().await;
                    drop(hold);
                });
            }
            Err(OpenRefusal { reason, problem }) if current => {
                self.give_up(opened.seat, &reason, problem);
            }
            Err(_) => {}
        }
    }
}

/// An event from a seat's drive.
#[derive(Message)]
#[rtype(result = "()")]
struct News {
    seat: usize,
    incarnation: u64,
    event: DriveEvent,
}

impl Handler<News> for NodeSupervisor {
    type Result = ();

    fn handle(&mut self, news: News, ctx: &mut Self::Context) {
        let state = &mut self.seats[news.seat];
        let SeatStatus::Serving { id } = state.status else { return };
        if state.incarnation != news.incarnation || self.closing.is_some() {
            return;
        }
        let DriveEvent::Died { cause } = news.event;
        state.failures += 1;
        let failures = state.failures;
        if failures >= FAILURES_MAX {
            let cure = "check the log and restart its node, or replace the drive";
            let reason = format!("it failed {failures} times ({cause}); {cure}");
            self.give_up(news.seat, &reason, SeatProblem::Lasting);
            self.close(news.seat, || ());
            return;
        }
        state.status = SeatStatus::Opening;
        let reason = format!("it failed ({cause}) and is being reopened");
        let view = SeatView::down(&state.seat, DriveState::Suspect, &reason).with_drive(id);
        self.shared.set_seat(news.seat, view.closing());
        let back_off = BACKOFF.pause(failures);
        let (address, seat, incarnation) = (ctx.address(), news.seat, news.incarnation);
        self.close(seat, move || address.do_send(OpenAgain { seat, incarnation, back_off }));
    }
}

/// Opens a seat's drive after the back-off, unless the seat's incarnation has changed by then.
#[derive(Message)]
#[rtype(result = "()")]
struct OpenAgain {
    seat: usize,
    incarnation: u64,
    back_off: Duration,
}

impl Handler<OpenAgain> for NodeSupervisor {
    type Result = ();

    fn handle(&mut self, again: OpenAgain, ctx: &mut Self::Context) {
        ctx.run_later(again.back_off, move |supervisor, ctx| {
            let state = &supervisor.seats[again.seat];
            if supervisor.closing.is_some() || state.incarnation != again.incarnation {
                return;
            }
            if state.holders.load(Ordering::SeqCst) > 0 {
                ctx.notify(OpenAgain { back_off: BACKOFF.first, ..again });
            } else {
                supervisor.claims.lock().retain(|_, seat| *seat != again.seat);
                supervisor.open(again.seat, ctx);
            }
        });
    }
}

/// Closes every serving drive, with a last flush of its log, and then calls `done`. It does not
/// wait for drives that are being opened or are already being closed.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Shutdown {
    /// Called once.
    pub done: Box<dyn FnOnce() + Send>,
}

/// One drive is closed.
#[derive(Message)]
#[rtype(result = "()")]
struct Closed;

impl Handler<Shutdown> for NodeSupervisor {
    type Result = ();

    fn handle(&mut self, shutdown: Shutdown, ctx: &mut Self::Context) {
        if self.closing.is_some() {
            return (shutdown.done)();
        }
        let serving = |state: &SeatState| matches!(state.status, SeatStatus::Serving { .. });
        let open: Vec<usize> =
            (0..self.seats.len()).filter(|at| serving(&self.seats[*at])).collect();
        if open.is_empty() {
            self.closing = Some(Closing { left: 0, done: Box::new(|| ()) });
            return (shutdown.done)();
        }
        self.closing = Some(Closing { left: open.len(), done: shutdown.done });
        for at in open {
            let address = ctx.address();
            self.close(at, move || address.do_send(Closed));
        }
    }
}

impl Handler<Closed> for NodeSupervisor {
    type Result = ();

    fn handle(&mut self, _: Closed, _: &mut Self::Context) {
        let Some(closing) = &mut self.closing else { return };
        closing.left -= 1;
        if closing.left == 0 {
            std::mem::replace(&mut closing.done, Box::new(|| ()))();
        }
    }
}
