//! Finds mount points at which a disk is expected, although nothing is mounted there.
//!
//! If all disks of a machine are missing, no drive can report that. The evidence is then
//! `/etc/fstab`, or a *mount marker* (`note` in the code): the file `.holdfast-<name>` beside the
//! mount point `<name>`. The node writes the marker when a drive serves there. If this user cannot
//! write beside the mount point, the marker is written to `mounts/<usual path of the marker>` in
//! the node's state directory. An operator removes the marker when the mount point is not meant for
//! a drive any more.
//!
//! In a container, a volume is mounted even if its disk is missing on the host. The marker
//! therefore records which directory of the file system was mounted. After the host starts without
//! the disk, a different directory is mounted.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use holdfast_preflight::gather::{
    Planned,
    mounts::{marker_paths, parse_fstab},
};

use crate::drives::mounts::DirectoryLocation;

/// The file systems that the machine mounts when it starts.
const FSTAB: &str = "/etc/fstab";

/// The prefix of the marker's line that names the mounted directory of the file system.
const MOUNTED: &str = "Mounted: ";

/// A mount point where a disk is missing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExpectedMount {
    /// The mount point, where nothing is mounted.
    pub point: PathBuf,
    /// The number of the line in fstab that names it.
    pub line: Option<usize>,
    /// The path of its mount marker.
    pub note: Option<PathBuf>,
}

/// The entries of fstab; none if the file cannot be read.
#[must_use]
pub fn planned() -> Vec<Planned> {
    parse_fstab(&String::from_utf8_lossy(&fs::read(FSTAB).unwrap_or_default()))
}

/// The nearest mount point at which a disk is expected but not mounted, searching upwards from the
/// directory `ground` itself.
#[must_use]
pub fn awaited(ground: &DirectoryLocation, planned: &[Planned]) -> Option<ExpectedMount> {
    let mut unmounted = ground.place.ancestors().take_while(|above| *above != ground.point);
    unmounted.find_map(|above| {
        let note = marker_paths(above).into_iter().find(|note| note.exists());
        // If several lines name the mount point, the last one applies.
        let entry = planned.iter().rfind(|entry| Path::new(&entry.point) == above);
        let (line, point) = (entry.map(|entry| entry.line), above.to_owned());
        (line.is_some() || note.is_some()).then_some(ExpectedMount { point, line, note })
    })
}

/// Writes the marker for a drive's mount point, so that a later start notices a missing disk.
/// `clusters` has the marker's lines from [`super::cluster_record`].
///
/// # Errors
/// When the marker cannot be written in any of its locations. Only fstab can then reveal a missing
/// disk.
pub(crate) fn write_mount_marker(ground: &DirectoryLocation, clusters: &str) -> io::Result<()> {
    let text = format!(
        "A drive of Holdfast is mounted at {}. When nothing is mounted there, the node waits for it and makes no new drive in its \
         place. Remove this file when no drive belongs there any more.\n{MOUNTED}{}\n{clusters}",
        ground.point.display(),
        ground.mounted().display()
    );
    let mut kept = Ok(());
    for note in marker_paths(&ground.point) {
        match keep(&note, &text) {
            Ok(()) => return Ok(()),
            Err(error) => kept = kept.and(Err(error)),
        }
    }
    kept
}

/// Writes a file outside the drives, unless it has this text already.
pub(super) fn keep(note: &Path, text: &str) -> io::Result<()> {
    if fs::read_to_string(note).is_ok_and(|known| known == text) {
        return Ok(());
    }
    if let Some(above) = note.parent() {
        fs::create_dir_all(above)?;
    }
    fs::write(note, text)?;
    fs::File::open(note)?.sync_all()
}

/// The directory of the file system that was mounted here when a drive last served, if a different
/// one is mounted now.
#[must_use]
pub(crate) fn previous_host_directory(ground: &DirectoryLocation) -> Option<String> {
    let notes = marker_paths(&ground.point);
    let texts = notes.iter().filter_map(|note| fs::read_to_string(note).ok());
    let lent =
        |text: String| text.lines().find_map(|line| Some(line.strip_prefix(MOUNTED)?.to_owned()));
    let lent: Vec<String> = texts.filter_map(lent).collect();
    let is_here = lent.iter().any(|was| Path::new(was) == ground.mounted());
    lent.into_iter().next().filter(|_| !is_here)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a missing disk is noticed from files that are stored elsewhere. Method: an fstab and a
    /// marker, seen from the mount point, from directories below it and from one beside it, with
    /// and without a mount.
    #[test]
    fn a_missing_disk_is_known_by_fstab_and_by_its_note() {
        let dir = tempfile::tempdir().expect("a folder");
        let at = |name: &str| dir.path().join(name);
        let ground = |place: &str, point: PathBuf| DirectoryLocation {
            place: at(place),
            point,
            within: String::new(),
            is_bound: false,
            device: 1,
            disk: String::new(),
        };
        let unmounted = |place: &str| ground(place, dir.path().to_owned());
        let fstab = format!(
            "# a comment {0}/no\nUUID=1 {0}/a\\040b xfs nofail 0 0\nUUID=2 none swap sw 0 0\n",
            dir.path().display()
        );
        let planned = parse_fstab(&fstab);
        let by_fstab = Some(ExpectedMount { point: at("a b"), line: Some(2), note: None });
        assert_eq!(awaited(&unmounted("a b"), &planned), by_fstab);
        assert_eq!(awaited(&unmounted("a b/holdfast"), &planned), by_fstab);
        assert_eq!(awaited(&unmounted("a b/holdfast/data/1"), &planned), by_fstab);
        assert_eq!(awaited(&ground("a b", at("a b")), &planned), None, "it is mounted");
        assert_eq!(awaited(&unmounted("c"), &planned), None);

        for place in ["c", "d/holdfast", "e/deep/down"] {
            let point = at(place.split('/').next().expect("a name"));
            write_mount_marker(&ground(place, point.clone()), "").expect("kept");
            let awaits = awaited(&unmounted(place), &[]).map(|awaited| awaited.point);
            assert_eq!(awaits, Some(point), "{place}");
        }
        write_mount_marker(&ground("", PathBuf::from("/")), "").expect("the root is always there");
    }

    /// Goal: a container that restarts without its disk notices that. Method: a marker, seen from
    /// the same host directory, from another one, and from a directory below each; then a drive
    /// that serves in the other one.
    #[test]
    fn a_container_knows_what_it_was_lent() {
        let dir = tempfile::tempdir().expect("a folder");
        let at = |within: &str, below: &str| DirectoryLocation {
            place: dir.path().join("data").join(below),
            point: dir.path().join("data"),
            within: Path::new(within).join(below).display().to_string(),
            is_bound: within != "/",
            device: 1,
            disk: String::new(),
        };
        assert_eq!(previous_host_directory(&at("/minio", "")), None, "no drive was there");
        write_mount_marker(&at("/minio", "d1"), "").expect("kept");
        for below in ["", "d2"] {
            assert_eq!(previous_host_directory(&at("/minio", below)), None);
            assert_eq!(
                previous_host_directory(&at("/data/minio", below)).as_deref(),
                Some("/minio")
            );
        }
        write_mount_marker(&at("/data/minio", ""), "").expect("kept");
        assert_eq!(previous_host_directory(&at("/data/minio", "")), None, "it is there now");
    }
}
