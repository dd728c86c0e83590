//! The limits of this node and its drives, from the machine's size and the settings.
//!
//! Here, a *volume* is a directory that the volumes setting lists. A *widening* moves a pool's
//! objects to a new pool on the same disks.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use holdfast_drive::{DriveOptions, device::open_files::open_files_max};
use holdfast_macros::dyn_async;
use holdfast_placement::Layout;
use holdfast_types::{NodeIndex, amount::show_bytes, drive_path::volume_of, view::SizesView};
use parking_lot::Mutex;

use crate::{
    drives::storage::Storage,
    system::{
        open_files,
        sizing::{DriveSizes, MachineResources, Sizes},
    },
};

/// The time limit for reading the size of a device.
const CAPACITY_TIMEOUT: Duration = Duration::from_secs(3);

/// The limits of this node and of its drives. A drive's limits follow from its capacity. The
/// capacity is measured again before the drive is opened, because disks can be mounted late or
/// swapped while the node runs.
pub struct NodeSizes {
    /// The machine. Its drives have the capacities that were measured last.
    machine: Mutex<MachineResources>,
    /// The node's URL.
    node: String,
    storage: Arc<dyn Storage>,
    /// The volumes, in the order of the machine's drives. The list only grows. During a widening,
    /// both drives in a volume get the sizes of the whole disk, because only one of the two drives
    /// remains afterwards.
    volumes: Mutex<Vec<String>>,
    allow_root_disk: bool,
    /// See [`DriveOptions::shares_disk`].
    shares_disks: Arc<AtomicBool>,
}

impl NodeSizes {
    /// The sizes for `node`, whose drives are at `paths`.
    #[dyn_async]
    pub async fn new(
        machine: MachineResources,
        storage: Arc<dyn Storage>,
        node: &str,
        paths: &[String],
        allow_root_disk: bool,
    ) -> Arc<Self> {
        let sizes = Self {
            machine: Mutex::new(MachineResources { drives: Vec::new(), ..machine }),
            node: node.to_owned(),
            storage,
            volumes: Mutex::default(),
            allow_root_disk,
            shares_disks: Arc::default(),
        };
        sizes.include(paths);
        sizes.measure().await;
        let now = sizes.current();
        if now.machine.read_cache_bytes.is_some_and(|bytes| bytes > now.read_cache_bytes) {
            tracing::warn!(
                "HOLDFAST_READ_CACHE is more than a quarter of the node's memory; using {}",
                show_bytes(now.read_cache_bytes)
            );
        }
        tracing::info!(
            memory = show_bytes(now.machine.memory_bytes),
            of = now.machine.memory_of,
            processors = now.machine.processors,
            requests = now.requests,
            bodies = show_bytes(now.body_bytes),
            read_cache = show_bytes(now.read_cache_bytes),
            all_bounds = show_bytes(now.bounded_bytes()),
            "node limits"
        );
        Arc::new(sizes)
    }

    /// Adds the volumes of these directories. A new volume has a capacity of 0 until it is
    /// measured.
    pub fn include(&self, paths: &[String]) {
        let mut volumes = self.volumes.lock();
        for volume in paths.iter().map(|path| volume_of(path)) {
            if !volumes.iter().any(|known| known == volume) {
                volumes.push(volume.to_owned());
                self.machine.lock().drives.push(0);
            }
        }
    }

    /// Tells the drives of node `me` whether that node takes part in a widening.
    pub fn follow(&self, layout: &Layout, me: NodeIndex) {
        let is_here = |(_, new): (usize, usize)| layout.pools[new].slots().any(|it| it.node == me);
        self.shares_disks.store(layout.widening().is_some_and(is_here), Ordering::Relaxed);
    }

    /// The sizes of the drive at `path`, if its volume is known.
    pub(crate) fn of_drive(&self, path: &str) -> Option<DriveSizes> {
        let at = self.volumes.lock().iter().position(|volume| volume == volume_of(path))?;
        Some(self.current().drives[at])
    }

    /// The sizes that a drive with this capacity would get.
    pub(crate) fn for_capacity(&self, capacity_bytes: u64) -> DriveSizes {
        let machine = self.machine.lock().clone();
        Sizes::of(MachineResources { drives: vec![capacity_bytes], ..machine }).drives[0]
    }

    /// Measures the drives' capacities again.
    #[dyn_async]
    pub async fn measure(&self) {
        let volumes = self.volumes.lock().clone();
        let drives = capacities(&self.storage, &volumes, self.allow_root_disk).await;
        self.machine.lock().drives[..drives.len()].copy_from_slice(&drives);
    }

    /// The sizes according to the last measurement.
    #[must_use]
    pub fn current(&self) -> Sizes {
        Sizes::of(self.machine.lock().clone())
    }

    /// Logs and returns the options for the drive at `path`, which is about to be opened.
    #[must_use]
    pub fn opening(&self, path: &str) -> DriveOptions {
        let mut drive = self.of_drive(path).unwrap_or_else(|| self.for_capacity(0));
        if self.shares_disks.load(Ordering::Relaxed) {
            drive = drive.on_shared_disk();
        }
        tracing::info!(
            path,
            capacity = show_bytes(drive.capacity_bytes),
            segments = show_bytes(drive.segment_bytes),
            volumes = show_bytes(drive.volumes.max),
            memtable = show_bytes(drive.overlay_bytes),
            cache = show_bytes(drive.cache_bytes),
            "drive limits"
        );
        DriveOptions { shares_disk: self.shares_disks.clone(), ..drive.options() }
    }

    /// The sizes as operators see them.
    #[must_use]
    pub fn view(&self) -> SizesView {
        let volumes = self.volumes.lock().clone();
        let mut view = self.current().view(&self.node, &volumes);
        view.open_files_max = open_files::allowed();
        view.drives.iter_mut().for_each(|drive| drive.open_files_max = open_files_max() as u64);
        view
    }
}

/// The capacity of each of `paths`, or its share if several are on one device. A device that hangs
/// or is not mounted gets the largest capacity of the others.
async fn capacities(
    storage: &Arc<dyn Storage>,
    paths: &[String],
    allow_root_disk: bool,
) -> Vec<u64> {
    let asked = paths.iter().cloned().map(|path| async move {
        let storage = storage.clone();
        let ask = holdfast_blocking::spawn(move || storage.capacity(&path, allow_root_disk));
        tokio::time::timeout(CAPACITY_TIMEOUT, ask).await.ok()?.ok()?
    });
    shared(&futures::future::join_all(asked).await)
}

/// Divides each device's bytes equally among its directories. `found` has device IDs and sizes.
fn shared(found: &[Option<(u64, u64)>]) -> Vec<u64> {
    let part = |(device, bytes): (u64, u64)| {
        let sharing = found.iter().flatten().filter(|(other, _)| *other == device).count();
        bytes / sharing.max(1) as u64
    };
    let usual = found.iter().flatten().copied().map(part).max().unwrap_or_default();
    found.iter().map(|one| one.map_or(usual, part)).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::drives::local_storage::LocalStorage;

    const GIB: u64 = 1 << 30;

    /// Directories on one disk share its capacity, and a drive of unknown size gets the capacity of
    /// the others.
    #[test]
    fn directories_on_one_device_share_it() {
        assert_eq!(shared(&[Some((1, 1000)); 4]), [250; 4]);
        assert_eq!(shared(&[Some((1, 1000)), None, Some((2, 900))]), [1000, 1000, 900]);
        assert_eq!(shared(&[None, None]), [0, 0]);
    }

    /// A drive that is mounted after startup must not keep the sizes of a drive of 0 bytes. Here,
    /// its directory appears after the first measurement.
    #[tokio::test]
    async fn a_drive_has_the_sizes_of_what_is_there_when_it_is_opened() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("d1").display().to_string();
        let machine = MachineResources {
            memory_bytes: 16 * GIB,
            memory_of: "machine",
            processors: 2,
            drives: vec![0],
            requests: None,
            read_cache_bytes: None,
            // Test drives are small. With this scale, their cache size still depends on their
            // capacity.
            scale: 1024,
        };
        let paths = vec![path.clone()];

        let sizes = NodeSizes {
            machine: Mutex::new(machine),
            node: "n1".to_owned(),
            storage: Arc::new(LocalStorage),
            volumes: Mutex::new(paths),
            shares_disks: Arc::default(),
            allow_root_disk: true,
        };
        sizes.measure().await;
        let missing = sizes.opening(&path);
        assert_eq!(sizes.view().drives[0].capacity_bytes, 0);
        fs::create_dir(&path).expect("mounted");
        sizes.measure().await;
        let there = sizes.opening(&path);
        assert!(there.run_cache_bytes > missing.run_cache_bytes, "{there:?}");
        assert!(sizes.view().drives[0].capacity_bytes > 0);
        let view = sizes.view();
        let of_drive = view.drives[0].open_files_max;
        assert!(of_drive > 0 && view.open_files_max > 0, "{of_drive} of {}", view.open_files_max);
    }
}
