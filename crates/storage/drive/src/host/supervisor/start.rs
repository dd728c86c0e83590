//! [`start_supervisor`] runs a node's actix system on its own thread. Code on tokio controls it
//! through [`NodeHandle`].

use std::{sync::Arc, time::Duration};

use actix::prelude::*;
use holdfast_drive_api::{DriveFacts, DriveReply, DriveRequest, node::Node as _};
use holdfast_macros::dyn_async;
use holdfast_types::{DriveCause, DriveId, DriveState};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{device::suspect::DeviceCalls, drive::DriveMetrics, host::local::LocalNode};

use super::{
    Fail, NodeConfig, NodeShared, NodeSupervisor, Reseat, Seat, SeatProblem, SeatView, Shutdown,
    seats::{AddSeat, RemoveSeat},
};

/// Why a node's drives cannot be started at all.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A thread could not be started.
    #[error("cannot start the drive threads: {0}")]
    Thread(#[from] std::io::Error),
    /// The actor system's thread ended before the supervisor had started.
    #[error("cannot start the drive actors: their thread ended")]
    System,
}

/// Starts a node's drives. Returns at once: drives are opened in the background, see
/// [`NodeHandle::opened`]. In a simulation, the actors run on the current `LocalSet`.
///
/// # Errors
/// [`StartError`].
pub fn start_supervisor(config: NodeConfig) -> Result<NodeHandle, StartError> {
    let shared = Arc::new(NodeShared::new(
        config.name.clone(),
        config.clock.clone(),
        config.limits,
        config.seats.len(),
    ));
    if holdfast_blocking::is_simulated() {
        let supervisor = NodeSupervisor::new(config, Arc::clone(&shared), &[]).start();
        return Ok(NodeHandle { shared, supervisor, system: None, thread: Arc::default() });
    }
    let (started, address) = std::sync::mpsc::sync_channel(1);
    let given = Arc::clone(&shared);
    let body = move || {
        let system = System::new();
        system.block_on(async move {
            let drives = config.seats.len().max(1);
            let count = config.arbiters.unwrap_or(drives).clamp(1, drives);
            let arbiters: Vec<_> = (0..count).map(|_| Arbiter::new().handle()).collect();
            let supervisor = NodeSupervisor::new(config, given, &arbiters).start();
            // `start_supervisor` is waiting on the receiver, so this cannot fail.
            let _ = started.send((supervisor, System::current()));
        });
        if let Err(error) = system.run() {
            tracing::error!(%error, "the drives' actor system ended");
        }
    };
    let thread = std::thread::Builder::new().name("hf-node".to_owned()).spawn(body)?;
    let (supervisor, system) = address.recv().map_err(|_| StartError::System)?;
    let thread = Arc::new(Mutex::new(Some(thread)));
    Ok(NodeHandle { shared, supervisor, system: Some(system), thread })
}

/// The supervisor's view of a seat. Getting it sends no request to the drive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SeatReport {
    /// Its path, which is empty once the seat has been removed.
    pub path: String,
    /// The drive that serves there, or else the one that is expected.
    pub drive: Option<DriveId>,
    /// Whether a drive serves there.
    pub serves: bool,
    /// Whether a drive is being opened or closed there, so that the directory is not free.
    pub is_busy: bool,
    /// The kind of problem, if no drive serves.
    pub problem: SeatProblem,
    /// The problem as a message for operators.
    pub reason: String,
}

/// The metrics of a seat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SeatMetrics {
    /// The status of its drive, as operators see it.
    pub facts: DriveFacts,
    /// The metrics of the drive, if one serves.
    pub drive: Option<DriveMetrics>,
    /// The calls to its device since it was opened.
    pub calls: DeviceCalls,
    /// Jobs that wait for one of its threads.
    pub queue: usize,
}

/// A running node.
#[derive(Clone)]
pub struct NodeHandle {
    pub(super) shared: Arc<NodeShared>,
    supervisor: Addr<NodeSupervisor>,
    /// `None` in a simulation.
    system: Option<System>,
    thread: Arc<Mutex<Option<std::thread::JoinHandle<()>>>>,
}

impl NodeHandle {
    /// The `Node` through which requests reach this node's drives.
    #[must_use]
    pub fn node(&self) -> Arc<LocalNode> {
        Arc::new(LocalNode::new(Arc::clone(&self.shared)))
    }

    /// The seats, in the order of the configuration.
    #[must_use]
    pub fn seats(&self) -> Vec<SeatReport> {
        let report = |seat: &SeatView| SeatReport {
            path: seat.path.clone(),
            drive: seat.drive,
            serves: seat.route.is_some(),
            is_busy: seat.is_opening || seat.is_closing,
            problem: seat.problem,
            reason: seat.reason.clone(),
        };
        self.shared.routes().seats.iter().flatten().map(report).collect()
    }

    /// The metrics of the seats, in the order of the configuration. This waits for each drive's
    /// lock, but never for a device.
    #[must_use]
    pub fn metrics(&self) -> Vec<SeatMetrics> {
        let metrics = |seat: &SeatView| {
            let drive = seat.route.as_ref().and_then(|route| route.drive.metrics());
            let bulk = seat.route.as_ref().map(|route| &route.bulk);
            let said = drive.as_ref().map(|drive| drive.facts.clone());
            SeatMetrics {
                facts: DriveFacts {
                    path: seat.path.clone(),
                    ..said.unwrap_or_else(|| seat.facts())
                },
                drive,
                calls: bulk.map(|bulk| bulk.meter.calls()).unwrap_or_default(),
                queue: bulk.map_or(0, |bulk| bulk.io.waiting() + bulk.reads.waiting()),
            }
        };
        self.shared.routes().current_seats().map(metrics).collect()
    }

    /// Appends a seat, whose drive [`Self::reseat`] can then open.
    pub async fn add_seat(&self, seat: Seat) {
        // This fails only while the node stops.
        let _ = self.supervisor.send(AddSeat(seat)).await;
    }

    /// Closes the drive of a seat and removes the seat. The seat is reported as busy until it has
    /// been removed. This does nothing if the seat's drive is being opened.
    pub async fn remove_seat(&self, seat: usize) {
        // This fails only while the node stops.
        let _ = self.supervisor.send(RemoveSeat(seat)).await;
    }

    /// Opens the drive `expected` in a seat, after closing any drive that serves there.
    pub fn reseat(&self, seat: usize, expected: DriveId) {
        self.supervisor.do_send(Reseat { seat, expected: Some(expected), accepts_loss: false });
    }

    /// Opens a drive although it has lost writes. Returns once the supervisor has marked the seat
    /// as busy. The drive is then opened in the background.
    pub async fn accept(&self, seat: usize, drive: DriveId) {
        let reseat = Reseat { seat, expected: Some(drive), accepts_loss: true };
        // This fails only while the node stops, and the drive then stays closed.
        let _ = self.supervisor.send(reseat).await;
    }

    /// Replaces the message that tells operators why a seat does not serve. This does nothing if
    /// the seat's drive serves or is being opened.
    pub fn explain(&self, seat: usize, reason: &str, cause: DriveCause) {
        self.shared.explain(seat, reason, cause);
    }

    /// Takes `drive` out of service and closes it, in the background. See [`Fail`].
    pub fn fail(&self, seat: usize, drive: DriveId, state: DriveState, reason: String) {
        self.supervisor.do_send(Fail { seat, drive, state, reason });
    }

    /// Waits up to `timeout` until no drive is being opened. Returns `false` if some still are;
    /// those start serving when they are ready.
    #[dyn_async]
    pub async fn opened(&self, timeout: Duration) -> bool {
        let wait = async {
            loop {
                let changed = self.shared.changed.notified();
                tokio::pin!(changed);
                // Subscribe before the check, so that no change between the two is missed.
                changed.as_mut().enable();
                if self.shared.is_settled() {
                    return;
                }
                changed.await;
            }
        };
        tokio::time::timeout(timeout, wait).await.is_ok()
    }

    /// The status of every seat, in the order of the configuration. A drive that does not reply
    /// within `timeout` is listed as suspect, with only the supervisor's information.
    #[dyn_async]
    pub async fn drives(&self, timeout: Duration) -> Vec<DriveFacts> {
        let routes = self.shared.routes();
        let seats: Vec<_> = routes.current_seats().cloned().collect();
        let serving: Vec<_> = seats
            .iter()
            .filter(|seat| seat.route.is_some())
            .filter_map(|seat| seat.drive)
            .collect();
        let batch = serving.iter().map(|drive| (*drive, DriveRequest::Facts)).collect();
        let answers = self.node().call(timeout, batch).await;
        let mut found = std::collections::HashMap::new();
        for (drive, answer) in serving.into_iter().zip(answers) {
            match answer {
                Ok(DriveReply::Facts(facts)) => found.insert(drive, Ok(facts)),
                Ok(_) => None,
                Err(error) => found.insert(drive, Err(error.to_string())),
            };
        }
        let facts_of = |seat: SeatView| {
            let serving = seat.route.as_ref().and(seat.drive);
            match serving.and_then(|drive| found.remove(&drive)) {
                Some(Ok(facts)) => DriveFacts { path: seat.path, ..facts },
                Some(Err(reason)) => {
                    DriveFacts { state: DriveState::Suspect, reason, ..seat.facts() }
                }
                None => seat.facts(),
            }
        };
        seats.into_iter().map(facts_of).collect()
    }

    /// Shuts the node's drives down. New requests are refused, and those in progress get half of
    /// `timeout` to finish. The drives then get `timeout` to flush their logs and close. Returns
    /// `false` if either step timed out; acknowledged writes are durable even then.
    #[dyn_async]
    pub async fn shutdown(&self, timeout: Duration) -> bool {
        self.shared.close();
        let drained = self.shared.operations.acquire_many(self.shared.limits.operations as u32);
        let drained = tokio::time::timeout(timeout / 2, drained).await.is_ok();
        let (done, closed) = oneshot::channel();
        let tell = move || {
            let _ = done.send(());
        };
        self.supervisor.do_send(Shutdown { done: Box::new(tell) });
        let closed = tokio::time::timeout(timeout, closed).await.is_ok_and(|sent| sent.is_ok());
        if let Some(system) = &self.system {
            system.stop();
        }
        let thread = self.thread.lock().take();
        if let (true, Some(thread)) = (closed, thread) {
            // The thread is about to end. Joining blocks, so do it outside this runtime's workers.
            let _ = holdfast_blocking::spawn(move || thread.join()).await;
        }
        drained && closed
    }
}
