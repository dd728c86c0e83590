//! Detects *stale* drives, which were rolled back to a copy or snapshot (INV-MEMBER-3; "Stale
//! drives" in docs/internals/protocol/healing.md).
//!
//! Every few seconds a node publishes a progress mark (*mark* for short) for each of its drives
//! that has been opened or has written since its last mark. All nodes store the marks, and send
//! them back whenever they connect to that node. The node closes a drive if a mark that was
//! published for it is not part of the drive's own history. An *opening* is one incarnation of a
//! drive, identified by its open count.

mod file;
mod ledger;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use holdfast_drive::{DriveProgress, device::Disk, host::supervisor::NodeHandle};
use holdfast_fabric::{PeerList, ProgressWitness, RemoteNode};
use holdfast_jobs::{Worker, WorkerError, WorkerRunner};
use holdfast_macros::dyn_async;
use holdfast_placement::Layout;
use holdfast_proto::{v1, value};
use holdfast_types::{DriveId, seam::Clock};
use parking_lot::Mutex;
use tokio::time::timeout;

use self::{
    file::ProgressFile,
    ledger::{Mark, MarkLedger, ProgressRecord},
};
use crate::drives::{
    incarnations::{self, Incarnation, Incarnations},
    storage::Storage,
};

/// The pause between two rounds. A round costs one flush on each drive, if any drive has written.
const ROUND_PAUSE: Duration = Duration::from_secs(2);

/// A round waits this long for peers and drives. Slower sends and saves finish in the background.
const ROUND_WAIT: Duration = Duration::from_millis(500);

/// Unchanged marks are sent again after this many rounds, because a peer drops the marks of a
/// drive that its layout does not have yet.
const RESEND_ROUNDS: u32 = 30;

/// The status of a drive that is closed because it is stale.
pub(crate) const WENT_BACK: &str =
    "its data is older than the other drives expect; was it restored from a copy or snapshot?";

/// Publishes, stores and checks the progress of drives.
pub struct ProgressWatch {
    storage: Arc<dyn Storage>,
    clock: Arc<dyn Clock>,
    incarnations: Arc<Incarnations>,
    drives: OnceLock<NodeHandle>,
    ledger: Mutex<MarkLedger>,
    /// The progress files, by drive and open count. Each is locked while it is written.
    files: Mutex<BTreeMap<(DriveId, u64), Arc<Mutex<ProgressFile>>>>,
    /// Whether a peer may lack the newest marks of this node's drives.
    is_unsent: AtomicBool,
}

impl ProgressWatch {
    /// A watch that has no records yet.
    pub fn new(
        storage: Arc<dyn Storage>,
        clock: Arc<dyn Clock>,
        incarnations: Arc<Incarnations>,
    ) -> Arc<Self> {
        Arc::new(Self {
            storage,
            clock,
            incarnations,
            drives: OnceLock::new(),
            ledger: Mutex::default(),
            files: Mutex::default(),
            is_unsent: AtomicBool::default(),
        })
    }

    /// Loads the records in these directories. Blocks.
    pub fn read(&self, paths: &[String]) {
        for disk in paths.iter().filter_map(|path| self.storage.open(path).ok()) {
            let records = file::read(&*disk);
            self.update(|ledger| records.into_iter().for_each(|record| ledger.load(record)));
        }
    }

    /// Starts to check this node's drives.
    pub fn attach(&self, drives: NodeHandle) {
        assert!(self.drives.set(drives).is_ok(), "a node opens its drives once");
    }

    /// The progress that a drive must have in order to be opened.
    pub fn expected(&self, drive: DriveId) -> DriveProgress {
        let opened = DriveProgress { open_count: self.incarnations.of(drive).count, batch: 0 };
        self.ledger.lock().expected(drive).max(opened)
    }

    /// Forgets the drives that are no longer in the layout.
    pub fn retain(&self, layout: &Layout) {
        self.ledger.lock().retain(|drive| layout.slot_of(drive).is_some());
    }

    /// Starts to publish the marks.
    pub fn start(self: &Arc<Self>, workers: &Arc<WorkerRunner>, peers: PeerList) {
        workers.start_after_pause(ProgressPublisher { watch: self.clone(), peers, rounds: 0 });
    }

    /// Checks each drive as soon as it is open, because a mark may have arrived while it was being
    /// opened. Never returns.
    async fn check_openings(&self) {
        while let Some(drives) = self.drives.get() {
            let changed = drives.changed();
            self.update(|_| ());
            changed.await;
        }
        std::future::pending::<()>().await;
    }

    /// Sends new marks to the peers, and saves all records on this node's drives.
    #[dyn_async]
    pub async fn publish(self: &Arc<Self>, peers: &[Arc<RemoteNode>]) {
        let is_new = self.update(|ledger| ledger.publish(self.clock.wall_micros()));
        let mut tasks = self.save();
        if self.is_unsent.swap(false, Ordering::Relaxed) || is_new {
            let own: Vec<_> = self.ledger.lock().published().map(to_wire).collect();
            for peer in peers.iter().filter(|peer| peer.is_up() && !own.is_empty()) {
                tasks.push(tokio::spawn(self.clone().send(peer.clone(), own.clone())));
            }
        }
        let _ = timeout(ROUND_WAIT, join_all(tasks)).await;
    }

    async fn send(self: Arc<Self>, peer: Arc<RemoteNode>, own: Vec<v1::ProgressMark>) {
        if peer.report_progress(own).await.is_err() {
            self.is_unsent.store(true, Ordering::Relaxed);
        }
    }

    /// Saves the records on this node's drives. Each drive gets its own task, so that a hung drive
    /// delays no other.
    fn save(self: &Arc<Self>) -> Vec<tokio::task::JoinHandle<()>> {
        let Some(drives) = self.drives.get() else { return Vec::new() };
        let mut files = self.files.lock();
        let mut earlier = std::mem::take(&mut *files);
        let mut tasks = Vec::new();
        for seat in drives.progress() {
            let key = (seat.drive, seat.current.open_count);
            let file = earlier.remove(&key).unwrap_or_default();
            files.insert(key, file.clone());
            let watch = self.clone();
            let drives = drives.clone();
            tasks.push(holdfast_blocking::spawn(move || {
                let Some(mut file) = file.try_lock() else { return };
                let Ok(disk) = watch.storage.open(&seat.path) else { return };
                if file.is_reverted(&*disk, seat.drive) {
                    drives.fail_now(seat.drive, WENT_BACK);
                } else {
                    file.save(&*disk, seat.drive, &watch.ledger);
                }
            }));
        }
        tasks
    }

    /// Changes the progress records, and closes the drives that turn out to be stale. The ledger
    /// stays locked until those drives are closed, so that a concurrent caller cannot return while
    /// a stale drive still serves.
    fn update<T>(&self, change: impl FnOnce(&mut MarkLedger) -> T) -> T {
        let mut ledger = self.ledger.lock();
        let Some(drives) = self.drives.get() else { return change(&mut ledger) };
        ledger.observe(&drives.progress());
        let result = change(&mut ledger);
        for (drive, open_count) in ledger.stale() {
            // The drive may have written past the mark, and would then pass the check after a
            // restart. Storing a higher open count keeps it closed. If a later opening is known,
            // such a count is stored already.
            if !ledger.has_opening_after(drive, open_count) {
                let last = self.incarnations.of(drive);
                self.incarnations.learn([(drive, Incarnation { count: open_count + 1, ..last })]);
            }
            drives.fail_now(drive, WENT_BACK);
        }
        result
    }
}

struct ProgressPublisher {
    watch: Arc<ProgressWatch>,
    peers: PeerList,
    rounds: u32,
}

#[dyn_async]
impl Worker for ProgressPublisher {
    fn name(&self) -> &'static str {
        "drive-progress"
    }

    fn pause(&self) -> Duration {
        ROUND_PAUSE
    }

    /// Checks newly opened drives during the pause, and never ends the pause early.
    async fn wait_for_trigger(&mut self) {
        self.watch.check_openings().await;
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let peers = self.peers.now();
        tokio::select! {
            biased;
            () = self.watch.check_openings() => {}
            () = self.watch.publish(&peers) => {}
        }
        self.rounds = (self.rounds + 1) % RESEND_ROUNDS;
        self.watch.is_unsent.fetch_or(self.rounds == 0, Ordering::Relaxed);
        Ok(())
    }
}

impl ProgressWitness for ProgressWatch {
    fn stored(&self) -> Vec<v1::ProgressMark> {
        // A peer is connecting, and may have missed marks.
        self.is_unsent.store(true, Ordering::Relaxed);
        self.ledger.lock().stored().map(to_wire).collect()
    }

    fn receive(&self, report: &v1::ProgressReport) {
        self.update(|ledger| {
            for (drive, mark) in report.own.iter().filter_map(from_wire) {
                ledger.store(drive, mark);
            }
            for (drive, mark) in report.stored.iter().filter_map(from_wire) {
                ledger.check(drive, mark);
            }
        });
    }
}

/// The progress of the cluster's drives, according to the open counts and marks on one drive. The
/// third field is the time of the mark in microseconds since the Unix epoch, or 0 for an entry that
/// comes from an open count.
pub fn recorded_on(disk: &dyn Disk) -> Vec<(DriveId, DriveProgress, u64)> {
    let opened = incarnations::open_counts(disk).into_iter();
    let opened =
        opened.map(|(drive, open_count)| (drive, DriveProgress { open_count, batch: 0 }, 0));
    let marks = file::read(disk).into_iter().filter_map(|record| match record {
        ProgressRecord::Mark(drive, mark) => Some((drive, mark.progress, mark.wall_micros)),
        ProgressRecord::End(..) | ProgressRecord::First(..) => None,
    });
    opened.chain(marks).collect()
}

fn to_wire((drive, mark): (DriveId, Mark)) -> v1::ProgressMark {
    v1::ProgressMark {
        drive: value::id(drive.to_bytes()),
        open_count: mark.progress.open_count,
        batch: mark.progress.batch,
        wall_micros: mark.wall_micros,
    }
}

fn from_wire(mark: &v1::ProgressMark) -> Option<(DriveId, Mark)> {
    let drive = DriveId::from_bytes(value::read_id(&mark.drive, "drive").ok()?);
    let progress = DriveProgress { open_count: mark.open_count, batch: mark.batch };
    Some((drive, Mark { progress, wall_micros: mark.wall_micros }))
}
