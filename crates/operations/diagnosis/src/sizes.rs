//! Reports the sets in which one small drive leaves much of the other drives unused.

use holdfast_types::{
    amount::show_bytes,
    drive_path::volume_of,
    view::{ClusterView, DriveView, SetView, disk_partners},
};

use crate::{
    cluster::drives_of,
    fix::Fix,
    hardware::count,
    problem::{Problem, codes, risk},
};

codes! {
    DRIVE_TOO_SMALL = "drive-too-small" in Drives;
}

/// A set's smallest drive is named if it leaves this share of the set's disks unused.
const UNUSED_PERCENT_MIN: u64 = 25;

/// Swapping a disk with several drives could cost a set more of them than its parity.
pub(crate) const COPY_SHARED_DISK: &str = "several drives share one disk, so stop their node, copy \
    the disk's files to a larger one with `cp -a`, and mount that in its place";

/// The drive that limits its set. Every object has a shard of the same size on each drive.
pub(crate) struct LimitingDrive<'a> {
    pub(crate) drive: &'a DriveView,
    /// The size of the next larger disk of the set.
    wanted_bytes: u64,
    unused_bytes: u64,
    /// The number of the set's other drives that are hardly larger.
    pub(crate) others_as_small: usize,
}

impl<'a> LimitingDrive<'a> {
    pub(crate) fn of(cluster: &'a ClusterView, set: &SetView) -> Option<Self> {
        let size = |drive: &DriveView| drive.space().capacity_bytes;
        let drives = || drives_of(cluster, set.set).filter(|it| it.state.serves() && size(it) > 0);
        let drive = drives().min_by_key(|it| size(it))?;
        let all: u64 = drives().map(size).sum();
        let unused_bytes = all - size(drive) * drives().count() as u64;
        // The two pools of a widening divide their disks as their objects move.
        if unused_bytes < all / 100 * UNUSED_PERCENT_MIN
            || !disk_partners(&cluster.drives).is_empty()
        {
            return None;
        }
        let larger = || drives().map(size).filter(|it| *it > size(drive) + size(drive) / 10);
        let others_as_small = drives().count() - larger().count() - 1;
        Some(Self { drive, wanted_bytes: larger().min()?, unused_bytes, others_as_small })
    }

    /// The drive with its size, and what it costs.
    pub(crate) fn describe(&self) -> String {
        let others = match self.others_as_small {
            0 => String::new(),
            others => format!(", like {}", count(others as u64, "other drive")),
        };
        format!(
            "drive {}{} has only {}{others}, so {} of the set's other disks cannot be used",
            self.drive.node,
            volume_of(&self.drive.path),
            show_bytes(self.drive.space().capacity_bytes),
            show_bytes(self.unused_bytes)
        )
    }

    pub(crate) fn advice(&self) -> String {
        if shares_its_disk(self.drive) {
            return COPY_SHARED_DISK.to_owned();
        }
        let next = if self.others_as_small > 0 { "; swap the next after its rebuild" } else { "" };
        format!(
            "swap that disk for one of {} or more: run `umount --lazy {}`, and mount the empty \
             disk there{next}",
            show_bytes(self.wanted_bytes),
            volume_of(&self.drive.path)
        )
    }
}

/// One problem for each set that a small drive limits.
#[must_use]
pub fn find_small_drives(cluster: &ClusterView) -> Vec<Problem> {
    let describe = |set: &SetView| {
        let limiting = LimitingDrive::of(cluster, set)?;
        let what =
            format!("set {} is limited by its smallest disk: {}", set.set, limiting.describe());
        let advice = match can_spare_a_drive(set) || shares_its_disk(limiting.drive) {
            true => limiting.advice(),
            false => "swap that disk for a larger one once the set is healthy".to_owned(),
        };
        Some(risk(DRIVE_TOO_SMALL, what, Fix::hardware(advice)).on_drive(limiting.drive))
    };
    cluster.sets.iter().filter_map(describe).collect()
}

/// Whether other drives are on the same file system, which is then divided among them.
pub(crate) fn shares_its_disk(drive: &DriveView) -> bool {
    drive.space().capacity_bytes < drive.capacity_bytes
}

/// Whether a disk of the set can be swapped now without losing objects.
pub(crate) fn can_spare_a_drive(set: &SetView) -> bool {
    set.drives_serving == set.drives
        && set.drives_rebuilding == 0
        && set.read_failures_left > Some(0)
}
