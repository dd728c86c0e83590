//! A node's drives, and their faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use holdfast_drive::device::{Access, Disk, DiskError, DiskErrorKind, sim::SimDisk};
use holdfast_node::drives::storage::Storage;
use holdfast_testbed::machines::DriveAction;
use holdfast_types::seam::Random;
use parking_lot::Mutex;

use crate::hardware::Hardware;

/// Where a drive's old files are, below its directory.
const ASIDE: &str = "aside/1";

/// The disks at `/drive1`, `/drive2` and so on. Clones share the disks.
#[derive(Clone)]
pub(crate) struct SimStorage {
    pub disks: Vec<SimDisk>,
    capacity_bytes: u64,
    latency_max: Duration,
    /// The drives that a fault has corrupted, wiped or rolled back.
    damaged: BTreeSet<usize>,
    snapshots: BTreeMap<usize, SimDisk>,
    /// The files that were last set aside on each drive, by their directory. A file of the same
    /// size takes their space on the drive's disk.
    old_files: Arc<Mutex<BTreeMap<String, SimDisk>>>,
}

impl SimStorage {
    pub(crate) fn new(drives: usize, hardware: &Hardware, random: &dyn Random) -> Self {
        let latency_max = hardware.disk_latency_max;
        let blank = |_| {
            let disk = SimDisk::new(hardware.capacity_bytes);
            disk.set_latency(Duration::ZERO..=latency_max, random.next_u64());
            disk.set_cold(hardware.has_cold_disks);
            disk
        };
        Self {
            disks: (0..drives).map(blank).collect(),
            capacity_bytes: hardware.capacity_bytes,
            latency_max,
            damaged: BTreeSet::new(),
            snapshots: BTreeMap::new(),
            old_files: Arc::default(),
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
            copy.set_capacity(self.capacity_bytes);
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
                disk.set_capacity(self.capacity_bytes);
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

    /// Makes the first sector that holds one of `markers` unreadable, and returns its drive.
    pub(crate) fn break_sector(&mut self, markers: &[&[u8]]) -> Option<usize> {
        for (drive, disk) in (1..).zip(&self.disks) {
            for path in disk.files() {
                let file = disk.open(&path, Access::Cached);
                let bytes = file.and_then(|file| file.read_new(0, file.len()? as usize));
                let bytes = bytes.unwrap_or_default();
                if let Some(at) = markers.iter().find_map(|it| memchr::memmem::find(&bytes, it)) {
                    disk.make_sector_unreadable(&path, at as u64);
                    self.damaged.insert(drive);
                    return Some(drive);
                }
            }
        }
        None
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
        let old = self.old_files.lock().get(path).cloned();
        Ok(Arc::new(old.map_or_else(|| self.disk(path).cloned(), Ok)?))
    }

    fn has_drive(&self, path: &str) -> bool {
        self.disk(path).is_ok_and(|disk| disk.len_of("identity").is_some())
    }

    fn capacity(&self, path: &str, _: bool) -> Option<(u64, u64)> {
        Some((self.index_of(path)? as u64, self.capacity_bytes))
    }

    fn check_writable(&self, path: &str) -> io::Result<()> {
        let space = self.disk(path).and_then(Disk::space).map_err(io::Error::other)?;
        if space.free_bytes > 0 { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn set_aside(&self, path: &str) -> Result<(), String> {
        let replace_files = |disk: &SimDisk| {
            let space = disk.space()?;
            self.old_files.lock().insert(format!("{path}/{ASIDE}"), disk.fork());
            disk.wipe();
            disk.create_dir("aside")?;
            let file = disk.create(ASIDE, Access::Cached)?;
            file.preallocate(0, space.capacity_bytes - space.free_bytes)?;
            file.sync()?;
            disk.sync_dir("aside")
        };
        self.disk(path).and_then(replace_files).map_err(|error| error.to_string())
    }

    fn oversized_aside(&self, path: &str) -> Vec<String> {
        let is_oversized =
            |disk: &SimDisk| Some(disk.len_of(ASIDE)? > disk.space().ok()?.free_bytes);
        let is_oversized = self.disk(path).ok().and_then(is_oversized) == Some(true);
        Vec::from_iter(is_oversized.then(|| format!("{path}/{ASIDE}")))
    }

    fn delete_aside(&self, directory: &str) -> io::Result<()> {
        self.old_files.lock().remove(directory);
        let disk = self.disk(directory.trim_end_matches(ASIDE).trim_end_matches('/'));
        let remove = |disk: &SimDisk| disk.remove(ASIDE).and_then(|()| disk.sync_dir("aside"));
        disk.and_then(remove).map_err(io::Error::other)
    }
}
