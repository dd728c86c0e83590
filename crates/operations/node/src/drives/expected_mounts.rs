//! Finds mount points that a drive is expected at, though nothing is mounted there. When every disk of a machine is
//! missing, the disks cannot say so. `/etc/fstab` does, and notes that drives leave beside their mount points.
//!
//! A note is the file `.holdfast-<name>` beside the mount point `<name>`. The node writes it when a drive serves there.
//! Where this user may not write, the note is at the same path below `mounts` in the node's own state folder. People
//! remove it when no drive belongs there any more.
//!
//! In a container the mount point is always there. The note says which folder of the host was mounted: after a start of
//! the host without the disk, that is another one.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use holdfast_preflight::gather::{
    Planned,
    mounts::{notes_of, parse_fstab},
};

use crate::drives::mounts::FolderLocation;

/// The file systems that the machine mounts when it starts.
const FSTAB: &str = "/etc/fstab";

/// Begins the line of a note that says which folder of its file system is mounted.
const MOUNTED: &str = "Mounted: ";

/// A mount point where a disk is missing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExpectedMount {
    /// The mount point, where nothing is mounted.
    pub point: PathBuf,
    /// The line of fstab that names it.
    pub line: Option<usize>,
    /// The note that names it.
    pub note: Option<PathBuf>,
}

/// What fstab names; nothing when there is no such file.
#[must_use]
pub fn planned() -> Vec<Planned> {
    parse_fstab(&String::from_utf8_lossy(&fs::read(FSTAB).unwrap_or_default()))
}

/// The nearest mount point at a folder or above it where a disk is missing.
#[must_use]
pub fn awaited(ground: &FolderLocation, planned: &[Planned]) -> Option<ExpectedMount> {
    let mut unmounted = ground.place.ancestors().take_while(|above| *above != ground.point);
    unmounted.find_map(|above| {
        let note = notes_of(above).into_iter().find(|note| note.exists());
        // The last line counts, as for `mount`.
        let entry = planned.iter().rfind(|entry| Path::new(&entry.point) == above);
        let (line, point) = (entry.map(|entry| entry.line), above.to_owned());
        (line.is_some() || note.is_some()).then_some(ExpectedMount { point, line, note })
    })
}

/// Leaves a note of a drive's mount point, for a later start without the disk.
///
/// # Errors
/// Why there is no place for it. Then fstab has to be enough.
pub(crate) fn leave_note(ground: &FolderLocation) -> io::Result<()> {
    let text = format!(
        "A drive of Holdfast is mounted at {}. When nothing is mounted there, the node waits for it and makes no new drive in its \
         place. Remove this file when no drive belongs there any more.\n{MOUNTED}{}\n",
        ground.point.display(),
        ground.mounted().display()
    );
    let mut kept = Ok(());
    for note in notes_of(&ground.point) {
        match keep(&note, &text) {
            Ok(()) => return Ok(()),
            Err(error) => kept = kept.and(Err(error)),
        }
    }
    kept
}

fn keep(note: &Path, text: &str) -> io::Result<()> {
    if fs::read_to_string(note).is_ok_and(|known| known == text) {
        return Ok(());
    }
    if let Some(above) = note.parent() {
        fs::create_dir_all(above)?;
    }
    fs::write(note, text)?;
    fs::File::open(note)?.sync_all()
}

/// The folder of its file system that was mounted when a drive served there last, if it was another one.
#[must_use]
pub(crate) fn was_lent(ground: &FolderLocation) -> Option<String> {
    let notes = notes_of(&ground.point);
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

    /// Goal: a missing disk is noticed without the disk. Method: an fstab and a note, seen from the mount point, folders
    /// near and far below it and one beside it, with nothing mounted and with something.
    #[test]
    fn a_missing_disk_is_known_by_fstab_and_by_its_note() {
        let dir = tempfile::tempdir().expect("a folder");
        let at = |name: &str| dir.path().join(name);
        let ground = |place: &str, point: PathBuf| FolderLocation {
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
            leave_note(&ground(place, point.clone())).expect("kept");
            let awaits = awaited(&unmounted(place), &[]).map(|awaited| awaited.point);
            assert_eq!(awaits, Some(point), "{place}");
        }
        leave_note(&ground("", PathBuf::from("/"))).expect("the root is always there");
    }

    /// Goal: a container that starts again without its disk knows. Method: a note, seen from the same folder of the host,
    /// from another one, and from a folder below each; then a drive that serves in the other one.
    #[test]
    fn a_container_knows_what_it_was_lent() {
        let dir = tempfile::tempdir().expect("a folder");
        let at = |within: &str, below: &str| FolderLocation {
            place: dir.path().join("data").join(below),
            point: dir.path().join("data"),
            within: Path::new(within).join(below).display().to_string(),
            is_bound: within != "/",
            device: 1,
            disk: String::new(),
        };
        assert_eq!(was_lent(&at("/minio", "")), None, "no drive was there");
        leave_note(&at("/minio", "d1")).expect("kept");
        for below in ["", "d2"] {
            assert_eq!(was_lent(&at("/minio", below)), None);
            assert_eq!(was_lent(&at("/data/minio", below)).as_deref(), Some("/minio"));
        }
        leave_note(&at("/data/minio", "")).expect("kept");
        assert_eq!(was_lent(&at("/data/minio", "")), None, "it is there now");
    }
}
