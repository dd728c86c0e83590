//! Opens one drive. This runs on a separate thread, because it blocks if the device hangs.

use std::{collections::HashMap, panic::AssertUnwindSafe, sync::Arc};

use actix::Message;
use futures::FutureExt as _;
use holdfast_blocking::Thread;
use holdfast_types::{DriveId, amount::show_bytes};
use parking_lot::Mutex;

use crate::{
    device::{
        Disk, DiskError, DiskErrorKind, Space, identity::Identity, open_files::open_files_max,
    },
    drive::Drive,
    error::DriveFault,
    host::actor::{DriveParts, EventReporter},
    index::IndexBackend,
    options::DriveOptions,
};

use super::{DirectoryHold, NodeConfig, Seat};

/// Opens the device of a seat.
pub type DiskFactory = Arc<dyn Fn() -> Result<Arc<dyn Disk>, DiskError> + Send + Sync>;

/// Supplies the options of a seat's drive. It is called at each opening, because another disk may
/// be mounted there by then.
pub type OptionsFactory = Arc<dyn Fn() -> DriveOptions + Send + Sync>;

/// Why a drive could not be opened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenRefusal {
    /// The cause and the fix, in one line.
    pub reason: String,
    /// The kind of problem.
    pub problem: SeatProblem,
}

/// The kind of problem that keeps a seat from serving. It determines what the reconciler in the
/// `node` crate does with the seat.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SeatProblem {
    /// No problem, or one that may be temporary: the directory is in use, the disk is full, or the
    /// device failed once.
    #[default]
    Other,
    /// Reopening does not help. For example, the drive panicked too often, belongs to another
    /// cluster, or has an unknown format.
    Lasting,
    /// The directory is missing or contains no drive.
    Blank,
    /// The drive may have lost writes that it had acknowledged.
    Amnesic,
    /// Bad sectors hide a part of the log. They may be readable at the next attempt.
    Unread,
}

impl OpenRefusal {
    fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), problem: SeatProblem::Other }
    }

    fn lasting(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), problem: SeatProblem::Lasting }
    }

    /// Converts a fault into a refusal for operators. A full disk fails writes just as a broken
    /// disk does. A failed write is therefore reported as a lack of space if `space` shows no free
    /// inodes, or less than `segment_bytes` free.
    fn of(fault: DriveFault, path: &str, space: Option<Space>, segment_bytes: u64) -> Self {
        let cause = match &fault {
            DriveFault::Disk(error) if error.kind == DiskErrorKind::Full => error.to_string(),
            DriveFault::Fenced { cause, .. } => cause.clone(),
            _ => return fault.into(),
        };
        match space.filter(|space| space.free_bytes < segment_bytes) {
            None if space.is_some_and(|space| space.free_inodes == Some(0)) => Self::new(format!(
                "cannot open drive {path}: its file system has no free inodes (`df -i`); delete \
                 other files there ({cause})"
            )),
            None => fault.into(),
            Some(Space { free_bytes, .. }) => Self::new(format!(
                "cannot open drive {path}: its disk has {} free, but it needs {}; free up space \
                 there ({cause})",
                show_bytes(free_bytes),
                show_bytes(segment_bytes)
            )),
        }
    }
}

impl From<DriveFault> for OpenRefusal {
    fn from(fault: DriveFault) -> Self {
        let problem = match &fault {
            DriveFault::Blank { .. } => SeatProblem::Blank,
            DriveFault::Amnesic { .. } => SeatProblem::Amnesic,
            DriveFault::Unread { is_log: true, .. } => SeatProblem::Unread,
            DriveFault::Foreign { .. } | DriveFault::Unreadable { .. } => SeatProblem::Lasting,
            _ => SeatProblem::Other,
        };
        Self { reason: fault.to_string(), problem }
    }
}

/// The result of an opening, sent to the supervisor.
#[derive(Message)]
#[rtype(result = "()")]
pub struct OpeningResult {
    /// The seat.
    pub seat: usize,
    /// The seat's change counter when the opening began. If it has risen since, the result is
    /// outdated.
    pub incarnation: u64,
    /// The drive, or why there is none.
    pub result: Result<DriveParts, OpenRefusal>,
    /// Keeps the directory busy until the drive has been given to an actor or closed.
    pub hold: DirectoryHold,
}

/// One attempt to open a seat's drive.
pub(crate) struct Opening {
    pub seat: Seat,
    pub at: usize,
    pub accepts_loss: bool,
    pub claims: Arc<Mutex<HashMap<DriveId, usize>>>,
    pub config: NodeConfig,
    pub report: EventReporter,
}

impl Opening {
    /// Opens the drive. Blocks.
    pub async fn run(self) -> Result<DriveParts, OpenRefusal> {
        match AssertUnwindSafe(self.try_run()).catch_unwind().await {
            Ok(result) => result,
            Err(_) => Err(OpenRefusal::lasting(format!(
                "cannot open drive {}: it panicked; please report this with the node's log",
                self.seat.path
            ))),
        }
    }

    async fn try_run(&self) -> Result<DriveParts, OpenRefusal> {
        let path = &self.seat.path;
        let refuse = |cause: &dyn std::fmt::Display| OpenRefusal::new(cause.to_string());
        let disk = (self.seat.disk)().map_err(|e| match e.is_not_found() {
            // A missing directory is treated like an empty one.
            true => DriveFault::Blank { path: path.clone() }.into(),
            false => {
                refuse(&format_args!("cannot open drive {path}: {e}; is its file system mounted?"))
            }
        })?;
        disk.delay().wait().await;
        let mut options = self.options(&*disk);
        // Check the identity before anything is written, so that a wrong drive stays unchanged.
        if let Some(found) = Identity::load(&*disk)? {
            self.claim(found.drive)?;
            let seen = (self.config.remembered)(found.drive);
            options.opened_before = seen.open_count;
            options.batch_before = seen.batch;
        }
        let clock = self.config.clock.clone();
        let segment_bytes = options.segment_bytes;
        let drive = Drive::open(disk.clone(), options, clock)
            .map_err(|fault| OpenRefusal::of(fault, path, disk.space().ok(), segment_bytes))?;
        let limits = &self.config.limits;
        DriveParts::start(
            drive,
            self.config.clock.clone(),
            disk.delay(),
            limits.io_threads,
            limits.waiting_max(),
            self.report.clone(),
        )
        .map_err(|e| refuse(&format_args!("cannot open drive {path}: cannot start threads: {e}")))
    }

    /// The options for this opening. If they select no index, sled is turned on, provided that the
    /// disk is a real directory and `index_timeout` is set.
    fn options(&self, disk: &dyn Disk) -> DriveOptions {
        let own = self.seat.options.as_ref().map(|options| options());
        let mut options = own.unwrap_or_else(|| self.config.options.clone());
        options.cluster = Some(self.config.cluster);
        options.accepts_loss = self.accepts_loss;
        options.waiting_max = self.config.limits.waiting_max();
        options.open_files_max = options.open_files_max.max(open_files_max());
        let sled = disk.local_path().zip(self.config.limits.index_timeout);
        if let (IndexBackend::Off, Some((root, timeout))) = (&options.index, sled) {
            options.index = IndexBackend::Sled { root: root.to_owned(), timeout };
        }
        options
    }

    /// Checks that the drive belongs here and nowhere else on this node.
    fn claim(&self, found: DriveId) -> Result<(), OpenRefusal> {
        let path = &self.seat.path;
        if let Some(expected) = self.seat.expected.filter(|expected| *expected != found) {
            let who = match expected {
                DriveId::NIL => "which was elsewhere before".to_owned(),
                _ => format!("but the layout expects {expected} here"),
            };
            return Err(OpenRefusal::new(format!(
                "cannot open drive {path}: it is drive {found}, {who}; mount the correct file \
                 system, or move these files aside and create a new drive here with `adminctl \
                 drive replace {path}`"
            )));
        }
        let mut claims = self.claims.lock();
        let holder = *claims.entry(found).or_insert(self.at);
        if holder != self.at {
            let other = &self.config.seats[holder].path;
            return Err(OpenRefusal::lasting(format!(
                "cannot open drive {path}: it is drive {found}, and so is {other}; a copy of a \
                 drive must never be used, so remove one of them"
            )));
        }
        Ok(())
    }
}

/// Starts a detached thread.
pub(crate) fn spawn(
    name: &str,
    body: impl Future<Output = ()> + Send + 'static,
) -> Result<(), String> {
    let started = Thread::spawn(name, body);
    started.map(drop).map_err(|error| format!("cannot start a thread: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A full disk is reported with the advice to free space, not to replace the drive. The test
    /// tries the same fault with and without free space or inodes, and a fault that free space does
    /// not fix.
    #[test]
    fn a_full_disk_is_told_from_a_broken_drive() {
        let path = || "/d1".to_owned();
        let fenced = || DriveFault::Fenced { path: path(), cause: "no log segment".to_owned() };
        let space =
            |free_bytes| Some(Space { capacity_bytes: 1 << 30, free_bytes, ..Space::default() });
        let of = |fault, free| OpenRefusal::of(fault, "/d1", space(free), 16 << 20);
        let full = of(fenced(), 4096);
        assert_eq!(full.problem, SeatProblem::Other, "it may pass");
        assert!(
            full.reason.contains("free up space") && !full.reason.contains("replace"),
            "{full:?}"
        );
        assert_eq!(of(fenced(), 1 << 29), fenced().into());
        let no_inodes = space(1 << 29).map(|space| Space { free_inodes: Some(0), ..space });
        assert!(OpenRefusal::of(fenced(), "/d1", no_inodes, 16 << 20).reason.contains("inodes"));
        let amnesic = || DriveFault::Amnesic { path: path(), cause: "a gap".to_owned() };
        assert_eq!(of(amnesic(), 0), amnesic().into());
    }

    /// Every request that is admitted to a drive fits into its queues, both on a small node and on
    /// a node that admits over a hundred times as many requests.
    #[test]
    fn who_is_admitted_finds_a_place() {
        let waiting_max = |operations| {
            let limits = crate::host::supervisor::NodeLimits { operations, ..Default::default() };
            limits.waiting_max()
        };
        assert_eq!((waiting_max(2_000), waiting_max(262_144)), (4_096, 65_536));
    }

    /// Only bad sectors in the log count as `Unread`, which can get the drive replaced
    /// automatically. Unreadable manifests do not, because a newer release may have written them.
    #[test]
    fn only_bad_sectors_of_the_log_may_cost_a_drive() {
        let problem = |is_log| {
            let (path, cause) = ("/d1".to_owned(), "unread".to_owned());
            OpenRefusal::from(DriveFault::Unread { path, cause, is_log }).problem
        };
        assert_eq!((problem(true), problem(false)), (SeatProblem::Unread, SeatProblem::Other));
    }
}
