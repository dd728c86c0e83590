//! The state that the supervisor shares with `LocalNode`: the route to each drive, and the
//! semaphores that limit the work in progress.

use std::{collections::HashMap, sync::Arc};

use actix::Addr;
use holdfast_drive_api::{DriveError, DriveFacts};
use holdfast_types::{
    DriveCause, DriveId, DriveState, ErrorClass, error::limit_message, limits, seam::Clock,
};
use parking_lot::RwLock;
use tokio::sync::{Notify, Semaphore};

use crate::{
    device::{io_pool::IoPool, suspect::Meter},
    host::{
        actor::{DriveActor, DriveHandle},
        gather::DriveShare,
        recent_reads::RecentReads,
    },
    progress_mark::DriveProgress,
    volume::upload::UploadPort,
};

use super::{NodeLimits, Seat, SeatProblem};

/// The error message for a drive that is in none of the node's seats.
const NOWHERE: &str =
    "it is not in any directory of this node; mount its disk, or mount a new disk to replace it";

/// The resources for streaming shards to and from a drive. The streams bypass its actor.
#[derive(Clone)]
pub struct StreamResources {
    /// Begins uploads.
    pub uploads: UploadPort,
    /// The I/O threads that write uploads.
    pub io: IoPool,
    /// The I/O threads for reads.
    pub reads: IoPool,
    /// Times these threads' calls to the device.
    pub meter: Arc<Meter>,
    /// Limits the bytes of this drive's streams to its share of the node's stream memory.
    pub bytes: Arc<Semaphore>,
    /// Distinguishes first reads from repeated ones.
    pub(crate) recent_reads: Arc<RecentReads>,
    /// Reads that missed the page cache on their caller's thread and now wait for the device.
    pub(crate) cache_misses: Arc<std::sync::atomic::AtomicUsize>,
}

/// Everything needed to send requests and streams to a serving drive.
#[derive(Clone)]
pub struct DriveRoute {
    /// Its actor.
    pub(crate) actor: Addr<DriveActor>,
    /// The drive itself, for callers that find it idle.
    pub drive: DriveHandle,
    /// The resources for its streams.
    pub bulk: StreamResources,
    /// The progress mark at which its previous opening ended.
    pub(crate) previous: DriveProgress,
    /// This drive's share of the node's requests. A permit is released only when the drive has
    /// replied to the request or dropped it, even if the caller stopped waiting earlier.
    pub(crate) in_flight: Arc<DriveShare>,
}

/// A seat as operators and `LocalNode` see it.
#[derive(Clone)]
pub(crate) struct SeatView {
    /// The path.
    pub path: String,
    /// The drive that serves there or is expected there, if known.
    pub drive: Option<DriveId>,
    /// The state, when it is not serving.
    pub state: DriveState,
    /// Why it does not serve.
    pub reason: String,
    /// The category of `reason` that is reported to other nodes.
    pub cause: DriveCause,
    /// The kind of problem behind `reason`. The node uses it to choose what to do with the seat.
    pub problem: SeatProblem,
    /// Whether the previous drive is still being closed, so that the directory is not free.
    pub is_closing: bool,
    /// Whether a drive is being opened.
    pub is_opening: bool,
    /// The route to the drive, if it serves.
    pub route: Option<DriveRoute>,
}

impl SeatView {
    pub(crate) fn opening(seat: &Seat) -> Self {
        let reason = "it is being opened; if that takes long, its device may hang";
        Self { is_opening: true, ..Self::down(seat, DriveState::Offline, reason) }
    }

    pub(crate) fn down(seat: &Seat, state: DriveState, reason: &str) -> Self {
        Self {
            path: seat.path.clone(),
            drive: seat.expected,
            state,
            reason: limit_message(reason),
            cause: DriveCause::Other,
            problem: SeatProblem::Other,
            is_closing: false,
            is_opening: false,
            route: None,
        }
    }

    /// The view of a seat whose drive was taken out of service. Only an operator's command passes
    /// `Offline` as the `state`, so the operator is then reported as the cause.
    pub(crate) fn taken_out(seat: &Seat, state: DriveState, reason: &str) -> Self {
        let cause =
            if state == DriveState::Offline { DriveCause::Operator } else { DriveCause::Other };
        Self { cause, ..Self::down(seat, state, reason) }
    }

    pub(crate) fn serving(seat: &Seat, drive: DriveId, route: DriveRoute) -> Self {
        Self { route: Some(route), drive: Some(drive), ..Self::down(seat, DriveState::Healthy, "") }
    }

    pub(crate) fn with_problem(self, problem: SeatProblem) -> Self {
        let cause =
            if problem == SeatProblem::Amnesic { DriveCause::LostWrites } else { self.cause };
        Self { cause, problem, ..self }
    }

    pub(crate) fn closing(self) -> Self {
        Self { is_closing: true, ..self }
    }

    pub(crate) fn with_drive(self, drive: DriveId) -> Self {
        Self { drive: Some(drive), ..self }
    }

    /// The status to report when the drive itself cannot be asked.
    pub fn facts(&self) -> DriveFacts {
        DriveFacts {
            drive: self.drive.unwrap_or(DriveId::NIL),
            path: self.path.clone(),
            state: self.state,
            reason: self.reason.clone(),
            cause: self.cause,
            capacity_bytes: 0,
            free_bytes: 0,
            used_bytes: 0,
            registers: 0,
            repairs: 0,
            open_count: 0,
            syncs: 0,
            index_faults: 0,
            device: Box::default(),
        }
    }
}

/// An immutable snapshot of the node's seats.
#[derive(Clone, Default)]
pub struct DriveRoutes {
    /// Seats, in the order of the configuration.
    pub seats: Vec<Option<SeatView>>,
    by_drive: HashMap<DriveId, usize>,
}

impl DriveRoutes {
    /// The seats that have not been removed.
    pub(crate) fn current_seats(&self) -> impl Iterator<Item = &SeatView> {
        self.seats.iter().flatten().filter(|seat| !seat.path.is_empty())
    }

    /// The seat of a drive.
    pub(crate) fn seat_of(&self, drive: DriveId) -> Option<&SeatView> {
        self.seats.get(*self.by_drive.get(&drive)?)?.as_ref()
    }

    /// The route to a serving drive.
    ///
    /// # Errors
    /// Class `Unavailable`, with the reason.
    pub(crate) fn route_to(&self, drive: DriveId) -> Result<&DriveRoute, DriveError> {
        let seat = self.seat_of(drive);
        seat.and_then(|seat| seat.route.as_ref()).ok_or_else(|| {
            let reason = seat.map_or(NOWHERE, |seat| &seat.reason);
            DriveError::failed(drive, ErrorClass::Unavailable, reason)
        })
    }

    fn index(&mut self) {
        let seats = self.seats.iter().enumerate();
        // A serving seat comes last, so that it wins over one that only expects the same drive.
        let mut named: Vec<_> = seats
            .filter_map(|(at, seat)| {
                seat.as_ref().map(|seat| (seat.route.is_some(), at, seat.drive))
            })
            .collect();
        named.sort_unstable_by_key(|(serves, at, _)| (*serves, std::cmp::Reverse(*at)));
        self.by_drive = named.into_iter().filter_map(|(_, at, drive)| Some((drive?, at))).collect();
    }
}

/// The state that the supervisor and `LocalNode` share.
pub(crate) struct NodeShared {
    /// The node's name.
    pub name: String,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// Admits requests.
    pub operations: Arc<Semaphore>,
    /// Admits bytes into the log.
    pub inline_bytes: Arc<Semaphore>,
    /// Admits bytes of streams.
    pub bulk_bytes: Arc<Semaphore>,
    /// Admits reads to large chunks. Nothing waits for it.
    pub large_chunk_reads: Arc<Semaphore>,
    /// The sizes of these semaphores, and the node's other limits.
    pub limits: NodeLimits,
    /// Notified by [`Self::set_seat`], which replaces the view of a seat.
    pub changed: Notify,
    routes: RwLock<Arc<DriveRoutes>>,
}

impl NodeShared {
    /// A node whose seats are not known yet.
    pub fn new(name: String, clock: Arc<dyn Clock>, limits: NodeLimits, seats: usize) -> Self {
        let permits = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        assert!(limits.inline_bytes >= limits::CONTROL_MESSAGE_BYTES_MAX);
        Self {
            name,
            clock,
            operations: permits(limits.operations),
            inline_bytes: permits(limits.inline_bytes),
            bulk_bytes: permits(limits.bulk_bytes),
            large_chunk_reads: permits(limits.large_chunk_reads),
            limits,
            changed: Notify::new(),
            routes: RwLock::new(Arc::new(DriveRoutes {
                seats: vec![None; seats],
                ..DriveRoutes::default()
            })),
        }
    }

    /// The current snapshot of the seats.
    pub fn routes(&self) -> Arc<DriveRoutes> {
        Arc::clone(&self.routes.read())
    }

    /// Whether every seat has a [`SeatView`], and none is being opened.
    pub fn is_settled(&self) -> bool {
        let settled = |seat: &Option<SeatView>| seat.as_ref().is_some_and(|seat| !seat.is_opening);
        self.routes().seats.iter().all(settled)
    }

    pub(crate) fn set_seat(&self, at: usize, view: SeatView) {
        self.change(|routes| {
            routes.seats.resize(routes.seats.len().max(at + 1), None);
            routes.seats[at] = Some(view);
            routes.index();
        });
        self.changed.notify_waiters();
    }

    /// Replaces the reason of a seat, unless it serves or is being opened.
    pub(crate) fn explain(&self, at: usize, reason: &str, cause: DriveCause) {
        self.change(|routes| {
            let seat = routes.seats.get_mut(at).and_then(Option::as_mut);
            if let Some(seat) = seat.filter(|seat| seat.route.is_none() && !seat.is_opening) {
                seat.reason = limit_message(reason);
                seat.cause = cause;
            }
        });
    }

    /// Removes the route to a drive that is about to be closed. Returns its seat, if it served.
    pub(crate) fn withdraw(&self, drive: DriveId, reason: &str) -> Option<usize> {
        let mut withdrawn = None;
        self.change(|routes| {
            let Some(&at) = routes.by_drive.get(&drive) else { return };
            if let Some(seat) = &mut routes.seats[at]
                && seat.route.take().is_some()
            {
                seat.state = DriveState::Faulty;
                seat.reason = limit_message(reason);
                seat.is_closing = true;
                withdrawn = Some(at);
            }
        });
        withdrawn
    }

    /// Removes all routes, so that no new request reaches a drive. Requests in progress continue.
    pub(crate) fn close(&self) {
        self.change(|routes| {
            for seat in routes.seats.iter_mut().flatten() {
                seat.route = None;
                "its node is shutting down".clone_into(&mut seat.reason);
                seat.state = DriveState::Offline;
                seat.cause = DriveCause::Other;
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut DriveRoutes)) {
        let mut current = self.routes.write();
        let mut next = DriveRoutes::clone(&current);
        change(&mut next);
        *current = Arc::new(next);
    }
}
