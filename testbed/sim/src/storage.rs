//! A node's drives, and their faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use holdfast_drive::device::{Disk, DiskError, DiskErrorKind, sim::SimDisk};
use holdfast_node::drives::storage::Storage;
use holdfast_testbed::machines::DriveAction;
use holdfast_types::seam::Random;

use crate::hardware::Hardware;

/// The size of each drive. Only written blocks take memory.
const CAPACITY_BYTES: u64 = 1 << 30;

/// The disks at `/drive1`, `/drive2` and so on. Clones share the disks.
#[derive(Clone)]
pub(crate) struct SimStorage {
    pub disks: Vec<SimDisk>,
    latency_max: Duration,
    /// The drives that a fault has corrupted, wiped or rolled back.
    damaged: BTreeSet<usize>,
    snapshots: BTreeMap<usize, SimDisk>,
}

impl SimStorage {
    pub(crate) fn new(drives: usize, hardware: &Hardware, random: &dyn Random) -> Self {
        let latency_max = hardware.disk_latency_max;
        let blank = |_| {
            let disk = SimDisk::new(CAPACITY_BYTES);
            disk.set_latency(Duration::ZERO..=latency_max, random.next_u64());
            disk.set_cold(hardware.has_cold_disks);
            disk
        };
        Self {
            disks: (0..drives).map(blank).collect(),
            latency_max,
            damaged: BTreeSet::new(),
            snapshots: BTreeMap::new(),
        }
    }

    /// Continues on copies of the disks, which the destructors of a killed daemon cannot reach.
    pub(crate) fn detach(&mut self) {
        self.disks = self.disks.iter().map(SimDisk::fork).collect();
    }

    /// Working copies of the disks whose data no fault has damaged, with their numbers.
    pub(crate) fn undamaged_copies(&self) -> impl Iterator<Item = (usize, SimDisk)> {
        let undamaged = (1..).zip(&self.disks).filter(|(drive, _)| !self.damaged.contains(drive));
        undamaged.map(|(drive, disk)| {
            let copy = disk.fork();
            copy.set_capacity(CAPACITY_BYTES);
            copy.resume();
            (drive, copy)
        })
    }

    /// Starts or ends a fault of a drive. Drives count from 1.
    pub(crate) fn apply(
        &mut self,
        drive: usize,
        action: DriveAction,
        random: &dyn Random,
    ) -> Result<()> {
        if matches!(action, DriveAction::Corrupt(_) | DriveAction::Wipe | DriveAction::RollBack) {
            self.damaged.insert(drive);
        }
        let disk = &self.disks[drive - 1];
        let delay_by =
            |extra| disk.set_latency(Duration::ZERO..=self.latency_max + extra, random.next_u64());
        match action {
            DriveAction::Slow(extra) => delay_by(extra),
            DriveAction::Hang => disk.hang(),
            DriveAction::Fill => disk.fill(),
            DriveAction::Restore => {
                delay_by(Duration::ZERO);
                disk.set_capacity(CAPACITY_BYTES);
                disk.resume();
            }
            DriveAction::Corrupt(blocks) => {
                for _ in 0..blocks {
                    let _ = disk.corrupt("volumes/", random);
                }
            }
            DriveAction::Wipe => disk.wipe(),
            DriveAction::Snapshot => drop(self.snapshots.insert(drive, disk.fork())),
            DriveAction::RollBack => {
                self.disks[drive - 1] = self.snapshots.remove(&drive).context("no snapshot")?;
            }
            DriveAction::ScribbleIndex => bail!("a simulated drive has no index files"),
        }
        Ok(())
    }

    fn index_of(&self, path: &str) -> Option<usize> {
        let number: usize = path.strip_prefix("/drive")?.parse().ok()?;
        number.checked_sub(1).filter(|index| *index < self.disks.len())
    }

    fn disk(&self, path: &str) -> Result<&SimDisk, DiskError> {
        let missing = || DiskError::new(DiskErrorKind::NotFound, "open", path, "no such drive");
        Ok(&self.disks[self.index_of(path).ok_or_else(missing)?])
    }
}

impl Storage for SimStorage {
    fn open(&self, path: &str) -> Result<Arc<dyn Disk>, DiskError> {
        Ok(Arc::new(self.disk(path)?.clone()))
    }

    fn has_drive(&self, path: &str) -> bool {
        self.disk(path).is_ok_and(|disk| disk.len_of("identity").is_some())
    }

    fn capacity(&self, path: &str, _: bool) -> Option<(u64, u64)> {
        Some((self.index_of(path)? as u64, CAPACITY_BYTES))
    }

    fn check_writable(&self, path: &str) -> io::Result<()> {
        let space = self.disk(path).and_then(Disk::space).map_err(io::Error::other)?;
        if space.free_bytes > 0 { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    /// Deletes the files, because only people read those that were set aside.
    fn set_aside(&self, path: &str) -> Result<(), String> {
        self.disk(path).map(SimDisk::wipe).map_err(|error| error.to_string())
    }
}
