//! Remembers the faults of this node's disks and the crashes of the node across restarts, and
//! measures how fast its drives write.
//!
//! The node keeps one record, with a copy on each of its drives, because a failing disk may be
//! unable to store its own faults.

mod file;
mod log_latency;
mod record;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use holdfast_drive::{
    Identity,
    host::supervisor::{NodeHandle, SeatMetrics, SeatProblem},
};
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_types::{
    ClusterId, DriveId, DriveState, NodeIndex, drive_path::volume_of, seam::Clock,
    view::HardwareView,
};
use parking_lot::Mutex;

use self::{
    log_latency::LogLatency,
    record::{DriveNews, FaultRecord},
};
use crate::drives::directories::DriveDirectories;

/// The pause between two rounds. A round writes nothing unless the record has changed.
const ROUND_PAUSE: Duration = Duration::from_secs(2);

/// How long a save waits for the drives. Slower ones finish in the background.
const SAVE_WAIT: Duration = Duration::from_secs(1);

/// The fault history of a node.
pub struct FaultHistory {
    directories: Arc<DriveDirectories>,
    drives: NodeHandle,
    clock: Arc<dyn Clock>,
    record: Mutex<FaultRecord>,
    watched: Mutex<BTreeMap<DriveId, WatchedDrive>>,
}

/// A drive as it was in the last round.
#[derive(Default)]
struct WatchedDrive {
    served: bool,
    bad_sectors: u64,
    corrupt_shards: u64,
    latency: LogLatency,
    /// The version of the record in its file. It is locked while the file is written.
    saved: Arc<Mutex<u64>>,
}

impl FaultHistory {
    /// Reads the newest record of node `me` from its drives, and records the node's start. Blocks.
    pub fn load(
        directories: Arc<DriveDirectories>,
        drives: NodeHandle,
        me: NodeIndex,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        let mut empty = FaultRecord::default();
        empty.cluster = directories.cluster().unwrap_or(ClusterId::NIL);
        empty.node = me.get();
        let read = |path: String| file::read(&*directories.storage().open(&path).ok()?);
        let copies = directories.paths().into_iter().filter_map(read);
        let own = copies.filter(|it| it.cluster == empty.cluster && it.node == empty.node);
        let mut record = own.max_by_key(|it| it.version).unwrap_or(empty);
        record.start(clock.wall_micros() / 1_000_000);
        record.version += 1;
        let record = Mutex::new(record);
        Arc::new(Self { directories, drives, clock, record, watched: Mutex::default() })
    }

    /// The report for operators.
    #[must_use]
    pub fn view(&self) -> HardwareView {
        let median = |(drive, watched): (&DriveId, &WatchedDrive)| {
            Some((drive.to_string(), watched.latency.median_micros()?))
        };
        let log_write_micros = self.watched.lock().iter().filter_map(median).collect();
        HardwareView { log_write_micros, ..self.record.lock().view(self.now()) }
    }

    /// Records that the node is shutting down. Call this first, so that a service manager that
    /// kills a slow shutdown does not cause a crash to be counted.
    #[dyn_async]
    pub async fn note_shutdown(self: &Arc<Self>) {
        self.observe();
        self.update(|record| record.is_running = false);
        self.save().await;
    }

    /// Keeps the faults of `drive` for the drive that replaces it on the same disk.
    pub(crate) fn note_set_aside(&self, drive: DriveId) {
        self.update(|record| record.note_set_aside(drive));
    }

    /// Forgets the faults of the disk at `volume` or, without one, the node's crashes.
    pub(crate) async fn clear(self: &Arc<Self>, volume: Option<&str>) {
        self.update(|record| match volume {
            Some(volume) => record.clear_disk(volume),
            None => record.clear_crashes(),
        });
        self.save().await;
    }

    fn now(&self) -> u64 {
        self.clock.wall_micros() / 1_000_000
    }

    fn update(&self, change: impl FnOnce(&mut FaultRecord)) {
        let mut record = self.record.lock();
        let before = record.clone();
        change(&mut record);
        record.version += u64::from(*record != before);
    }

    /// Adds what has happened to the drives since the last call.
    fn observe(&self) {
        let seats = self.drives.seats();
        let mut watched = self.watched.lock();
        let mut earlier = std::mem::take(&mut *watched);
        let mut news = Vec::new();
        for seat in self.drives.metrics().iter().filter(|it| it.facts.drive != DriveId::NIL) {
            let path = &seat.facts.path;
            let is_unreadable =
                seats.iter().any(|it| it.path == *path && it.problem == SeatProblem::Unread);
            let mut drive = earlier.remove(&seat.facts.drive).unwrap_or_default();
            news.push(drive.advance(seat, is_unreadable, self.clock.monotonic_micros()));
            watched.insert(seat.facts.drive, drive);
        }
        self.update(|record| record.observe(&news, self.now()));
    }

    /// Writes the record to the serving drives that lack it. Each gets its own task, so that a hung
    /// drive delays no other.
    async fn save(self: &Arc<Self>) {
        let version = self.record.lock().version;
        let mut tasks = Vec::new();
        for seat in self.drives.seats().into_iter().filter(|seat| seat.serves) {
            let Some(drive) = seat.drive else { continue };
            let saved = self.watched.lock().get(&drive).map(|it| it.saved.clone());
            let is_due = |it: &Arc<Mutex<u64>>| it.try_lock().is_some_and(|it| *it != version);
            if let Some(saved) = saved.filter(is_due) {
                let history = self.clone();
                let save = move || history.save_on(&seat.path, drive, &saved);
                tasks.push(holdfast_blocking::spawn(save));
            }
        }
        let _ = tokio::time::timeout(SAVE_WAIT, join_all(tasks)).await;
    }

    /// Writes until the drive has the newest version. The next round retries a failure. Blocks.
    fn save_on(&self, path: &str, drive: DriveId, saved: &Mutex<u64>) {
        let Some(mut saved) = saved.try_lock() else { return };
        let Ok(disk) = self.directories.storage().open(path) else { return };
        // Another file system may have been mounted over the drive.
        if !matches!(Identity::load(&*disk), Ok(Some(found)) if found.drive == drive) {
            return;
        }
        loop {
            let record = self.record.lock().clone();
            if record.version == *saved {
                return;
            }
            match file::write(&*disk, &record) {
                Ok(()) => *saved = record.version,
                Err(error) => return tracing::debug!(path, %error, "cannot save the fault history"),
            }
        }
    }
}

impl WatchedDrive {
    /// `is_unreadable` says that bad sectors keep the drive from opening, which counts as one.
    fn advance(&mut self, seat: &SeatMetrics, is_unreadable: bool, now: u64) -> DriveNews {
        let state = seat.facts.state;
        let (bad_sectors, corrupt_shards) = match &seat.drive {
            Some(open) => (open.bad_sectors_found, open.corrupt_shards_found),
            None => (is_unreadable.into(), 0),
        };
        let news = DriveNews {
            drive: seat.facts.drive,
            volume: volume_of(&seat.facts.path).to_owned(),
            serves: seat.drive.is_some() && state.serves(),
            has_failed: self.served && state == DriveState::Faulty,
            bad_sectors: bad_sectors.saturating_sub(self.bad_sectors),
            corrupt_shards: corrupt_shards.saturating_sub(self.corrupt_shards),
        };
        self.served = news.serves;
        self.bad_sectors = bad_sectors;
        self.corrupt_shards = corrupt_shards;
        self.latency.add(seat.calls.log_writes, now);
        if !state.counts() {
            // A drive that is being rebuilt has far more to write than the rest of its set.
            self.latency.forget_rounds();
        }
        news
    }
}

/// The worker that keeps a [`FaultHistory`] current.
pub struct FaultWatcher(pub Arc<FaultHistory>);

#[dyn_async]
impl Worker for FaultWatcher {
    fn name(&self) -> &'static str {
        "drive-faults"
    }

    fn pause(&self) -> Duration {
        ROUND_PAUSE
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        self.0.observe();
        self.0.save().await;
        Ok(())
    }
}
