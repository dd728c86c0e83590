//! Keeps a new drive from being created on a file system that hides a drive, or in memory.
//!
//! A directory with something mounted over it looks like a new disk. If a drive were created there,
//! the cluster would give up the hidden drive, which is intact (INV-MEMBER-5). A drive in memory
//! also loses its data when the machine stops. So the drive counts as missing until the mount is
//! removed, or until an operator runs `adminctl drive replace`.
//!
//! If an operator formatted a cluster in memory, its drives may be replaced in memory without a
//! command.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use crate::{
    drives::{
        disk_locations::DiskLocation,
        mounts::{DirectoryLocation, Mounts, is_memory},
    },
    failure::FatalError,
};

/// What is known about the drives that belong in this node's directories.
#[derive(Clone, Debug, Default)]
pub struct KnownLocations {
    /// Where each directory's drive was when it was last opened.
    pub(crate) last: BTreeMap<String, DiskLocation>,
    /// The directories whose drives this process has served.
    pub served: BTreeSet<String>,
    /// The volumes in which the drives of active pools belong. Any other volume is for a new pool.
    /// `None` if the node was started without one of these volumes, because an unknown volume may
    /// then be the absent volume under a new name.
    pub(crate) in_use: Option<BTreeSet<String>>,
    /// Whether any drive of the cluster is in memory.
    pub has_drive_in_memory: bool,
}

/// Why the mount at `path` must not get a new drive without an operator's command. `known` is
/// `None` until the node has a cluster. Reads file systems, and may block.
#[must_use]
pub(crate) fn check(path: &str, known: Option<&KnownLocations>) -> Option<FatalError> {
    let mounts = Mounts::read();
    let now = mounts.locate(Path::new(path))?;
    let hidden: Vec<_> = mounts.hidden_under(&now).into_iter().map(DiskLocation::from).collect();
    match known {
        Some(known) => check_replacement(path, &now, &hidden, known),
        None => check_new_cluster(&now, &hidden),
    }
}

/// Refuses a file system in memory that is mounted over a disk, which may hold an existing cluster.
fn check_new_cluster(now: &DirectoryLocation, hidden: &[DiskLocation]) -> Option<FatalError> {
    let is_disk = |under: &&DiskLocation| !under.disk.contains(':') && !is_memory(&under.disk);
    let under = hidden.iter().find(is_disk).filter(|_| is_memory(&now.disk))?;
    let point = now.point.display();
    Some(FatalError::new(
        format!("a file system in memory is mounted at {point} and hides disk {}", under.disk),
        format!("unmount it (`umount {point}`)"),
    ))
}

fn check_replacement(
    path: &str,
    now: &DirectoryLocation,
    hidden: &[DiskLocation],
    known: &KnownLocations,
) -> Option<FatalError> {
    let point = now.point.display();
    let last = known.last.get(path);
    let is_in_memory = is_memory(&now.disk);
    // A drive that was in a plain directory has no mount of its own that could be in `hidden`. If a
    // disk was mounted at that directory while the node was stopped, the disk is taken as the
    // drive's replacement.
    let is_unplanned = is_in_memory || known.served.contains(path);
    if last.is_some_and(|last| hidden.contains(last) || (is_unplanned && last.is_covered(now))) {
        return Some(FatalError::new(
            format!("another file system ({}) is mounted at {point} and hides the drive", now.disk),
            format!(
                "unmount it (`umount {point}`), and the drive serves again; to create a new drive \
                 on it instead, run `adminctl drive replace {path}`"
            ),
        ));
    }
    let was_in_memory = last.map_or(known.has_drive_in_memory, |last| is_memory(&last.disk));
    (is_in_memory && !was_in_memory).then(|| {
        FatalError::new(
            format!("the file system at {point} is in memory ({}), not on a disk", now.disk),
            format!(
                "mount a disk there; to create a drive that loses its data when the machine \
                 stops, run `adminctl drive replace {path}`"
            ),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "/srv/d1";
    const TMPFS: &str = "tmpfs:0:50";

    fn mounted(disk: &str) -> DirectoryLocation {
        DirectoryLocation {
            place: PATH.into(),
            point: PATH.into(),
            within: "/".to_owned(),
            is_bound: false,
            device: 1,
            disk: disk.to_owned(),
        }
    }

    fn on(disk: &str, within: &str) -> DiskLocation {
        DiskLocation { within: within.to_owned(), disk: disk.to_owned() }
    }

    /// Goal: a tmpfs that is mounted over a drive does not become a new drive. If it did, the real
    /// disk would be refused afterwards. Method: a table of where the drive was, whether that mount
    /// is still there, whether this process served the drive, and what is mounted now.
    #[test]
    fn covered_drive_is_not_replaced_and_memory_needs_a_command() {
        let disk = on("sdb", "/");
        let directory = on("sda", "/d1");
        let memory = on("tmpfs:0:49", "/");
        let table = [
            (&disk, true, false, TMPFS, Some("hides the drive")),
            (&disk, true, false, "sdc", Some("hides the drive")),
            (&disk, false, true, TMPFS, Some("in memory")),
            (&disk, false, true, "zram0", Some("in memory")),
            (&disk, false, true, "sdc", None),
            (&directory, false, false, TMPFS, Some("hides the drive")),
            (&directory, false, true, "sdc", Some("hides the drive")),
            (&directory, false, false, "sdc", None),
            (&memory, true, false, TMPFS, Some("hides the drive")),
            (&memory, false, true, TMPFS, None),
        ];
        for (last, is_hidden, has_served, now, expected) in table {
            let known = KnownLocations {
                last: [(PATH.to_owned(), last.clone())].into(),
                served: has_served.then(|| PATH.to_owned()).into_iter().collect(),
                has_drive_in_memory: true,
                in_use: None,
            };
            let hidden = if is_hidden { std::slice::from_ref(last) } else { &[] };
            let found = check_replacement(PATH, &mounted(now), hidden, &known);
            let case = format!("{last:?} {is_hidden} {has_served} {now}: {found:?}");
            match expected {
                Some(cause) => assert!(found.is_some_and(|it| it.cause.contains(cause)), "{case}"),
                None => assert!(found.is_none(), "{case}"),
            }
        }
    }

    /// Goal: if a slot's drive has no known location, as after `set recover`, a new drive is
    /// created in memory only if the cluster already has a drive in memory.
    #[test]
    fn slot_without_history_follows_the_cluster() {
        for has_drive_in_memory in [true, false] {
            let known = KnownLocations { has_drive_in_memory, ..KnownLocations::default() };
            let found = check_replacement(PATH, &mounted(TMPFS), &[], &known);
            assert_eq!(found.is_none(), has_drive_in_memory);
        }
    }

    #[test]
    fn new_cluster_is_not_formatted_in_memory_that_hides_a_disk() {
        assert!(check_new_cluster(&mounted(TMPFS), &[on("sdb", "/")]).is_some());
        assert!(check_new_cluster(&mounted(TMPFS), &[on("tmpfs:0:49", "/")]).is_none());
        assert!(check_new_cluster(&mounted(TMPFS), &[]).is_none());
        assert!(check_new_cluster(&mounted("sdc"), &[on("sdb", "/")]).is_none());
    }
}
