//! Decides whether a new drive may be made in an empty folder, and whether the files in a folder are those of the drive
//! that belongs there. A folder whose disk is not mounted looks like a new drive, or like an older one. A drive that is
//! made or opened there lies on the system's disk, and the cluster gives up the drive that belongs there
//! (INV-MEMBER-5).
//!
//! ```text
//! a file system mounted there ------------------------> a new drive
//! a mount point that awaits its disk (fstab, a note) -> missing
//! a folder of another file system:
//!   no cluster is known
//!     the system's ---------> missing
//!     other drives around --> missing if the folder is there: mount points without their disks look so. An engine mounts its
//!                             volumes before it starts a container, so that a single node there may have several folders in one
//!     lent by a host -------> missing, for it may await its disk. A volume awaits none, nor does the only drive in a place
//!                             for data, nor do the folders of a single node outside the places where disks are mounted
//!     any other ------------> made
//!   a drive belongs there --> made when that lay just so (somebody emptied it); else missing
//!
//! files, and no file system mounted there: of a drive, unless the place awaits its disk, or is on the file system of `/`
//! ```
//! `--allow-root-disk` allows all but a mount point that awaits its disk, and a folder where the last drive did not lie.
//! A store with one directory needs no flag, and gets a warning, unless a disk is expected there.

use std::{collections::HashMap, fs, os::unix::fs::MetadataExt, path::Path};

use crate::{
    drives::{
        expected_mounts::{self, ExpectedMount},
        mounts::{FolderLocation, Mounts},
        permissions,
    },
    failure::FatalError,
    system::container,
};

/// Files that a container's runtime mounts from its own folder, mostly on the host's system disk.
const LENT: [&str; 3] = ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];

/// Folders of a host where people keep data. Compose files lie there, with `./data`. Somebody who gives a node several
/// drives means disks, also here.
const HOMES: [&str; 4] = ["/home", "/root", "/opt", "/var/lib"];

/// Folders of a host where disks are mounted. A folder of this name on the host's own file system awaits its disk.
const MOUNTS: [&str; 3] = ["/mnt", "/media", "/run/media"];

/// Volumes that Kubernetes deletes with their pod have this in their paths.
const PASSING: &str = "kubernetes.io~empty-dir";

/// A folder that is there when systemd is the first process, as sd_booted(3) looks for it.
const SYSTEMD: &str = "/run/systemd/system";

/// What the settings say of the folders of drives.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FolderRules {
    /// Whether an operator allows drives on the system's file system.
    pub allows_system: bool,
    /// Whether the node is the whole cluster.
    pub is_single: bool,
    /// Whether empty folders in a drive's root ask for buckets ([`crate::drives::bucket_folders`]).
    pub takes_buckets: bool,
}

/// What is known of the drive that belongs in an empty folder.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PreviousDrive {
    /// No cluster is known. One would be formed.
    NoCluster,
    /// No cluster is known, and neither was the folder: this node makes it. A mount point is there without its disk.
    NoFolder,
    /// The cluster has a drive for the folder, and nobody remembers where it was.
    Unknown,
    /// The drive was at this path of its file system ([`FolderLocation::within`]).
    LayAt(String),
    /// A person ordered a new drive, so that the location of the last one does not matter.
    Ordered,
}

impl PreviousDrive {
    const fn is_there(&self) -> bool {
        !matches!(self, Self::NoCluster | Self::NoFolder)
    }

    /// That of a folder among `paths` while no cluster is known.
    #[must_use]
    pub fn of_new(path: &str, paths: &[String]) -> Self {
        let own = Path::new(path).ancestors().find(|above| above.exists());
        let has_others = |above: &Path| {
            paths.iter().any(|other| other != path && Path::new(other).starts_with(above))
        };
        if own.is_some_and(has_others) { Self::NoFolder } else { Self::NoCluster }
    }
}

/// The file systems of the machine or container that hold its system.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SystemDisks {
    /// The file system of `/`.
    pub root: Option<u64>,
    /// File systems that the system itself is on.
    pub system: Vec<u64>,
    /// Whether it is a container, or looks like one: the system of a machine may have been made from an image of one.
    pub is_container: bool,
    /// Whether it is a Kubernetes pod.
    pub is_pod: bool,
    /// Whether systemd runs it. Then its root stays and disks are mounted within, as on a machine, whatever else it is.
    pub has_systemd: bool,
    /// What the settings say.
    pub rules: FolderRules,
}

impl SystemDisks {
    /// Whether an engine made the container, with all that is mounted there. It lends files of its host.
    fn has_engine(&self) -> bool {
        let is_lent = self.system.iter().any(|device| Some(*device) != self.root);
        !self.has_systemd && (self.is_pod || (self.is_container && is_lent))
    }

    /// Looks at this machine.
    #[must_use]
    pub fn look(rules: FolderRules) -> Self {
        let device = |path: &&str| fs::metadata(path).map(|found| found.dev()).ok();
        let root = device(&"/");
        Self {
            root,
            system: root.into_iter().chain(LENT.iter().filter_map(device)).collect(),
            is_container: container::is_container(),
            is_pod: container::is_pod(),
            has_systemd: Path::new(SYSTEMD).is_dir(),
            rules,
        }
    }
}

/// A folder that is to hold a drive.
#[derive(Clone, Debug)]
pub(crate) struct DrivePath<'a> {
    /// As the volumes name it.
    pub path: &'a str,
    /// Where the folder is.
    pub ground: &'a FolderLocation,
    /// Whether it holds files of a drive.
    pub has_files: bool,
    /// The mount point above it that waits for a disk.
    pub awaited: Option<ExpectedMount>,
    /// What is known of the drive that belongs here.
    pub past: PreviousDrive,
    /// Whether drives of this node are in other folders of the same file system.
    pub has_neighbour: bool,
    /// Whether other drives of this node belong in the same file system, or on disks that are mounted within.
    pub has_others_around: bool,
    /// Whether the node has no other drive.
    pub is_alone: bool,
    /// Whether all drives of the node are on the same file system, so that they are no disks.
    pub is_together: bool,
    /// What the host lent this container for the folder when a drive served there last, if that was another folder.
    pub was_lent: Option<String>,
    /// Why this user cannot make a drive there.
    pub obstacle: Option<FatalError>,
}

/// Why no new drive is made in an empty folder.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Objection {
    /// Its disk is not mounted, as fstab or a note says.
    ExpectedMount(ExpectedMount),
    /// The drive that belongs there was at another path of its file system.
    Elsewhere,
    /// It is on the system's file system.
    System,
    /// Other drives belong around it, as if none had its disk.
    Shared,
    /// It is a folder of the host.
    Lent,
    /// The host lent this container another folder before, with a drive.
    Exchanged,
    /// It is in the container's own layer.
    Passing,
    /// This user may not write there.
    Closed(FatalError),
}

impl DrivePath<'_> {
    /// Why no drive may be made or opened here without an order.
    #[must_use]
    pub fn missing(&self, machine: &SystemDisks) -> Option<MissingDisk> {
        let why = self.objection(machine).filter(|why| !self.is_tolerated(why, machine))?;
        // A container gets its volumes before it starts, and sees no disk that its host mounts later.
        let is_given = matches!(why, Objection::Passing | Objection::Lent | Objection::Exchanged)
            && machine.is_container;
        let is_closed = matches!(why, Objection::Closed(_)) && machine.has_engine();
        let is_final = self.ground.is_own() || is_given || is_closed || machine.is_pod;
        // The folder itself may be on the disk that is missing.
        let empty = match &why {
            Objection::ExpectedMount(expected) => expected.point.as_path(),
            _ => Path::new(self.path),
        };
        let may_come = !is_final && empty.exists();
        Some(MissingDisk { why: self.tell(why, machine), may_come })
    }

    /// Whether an objection is only a warning, because the directory is the whole store and nothing
    /// suggests that it had a disk. A new container has no notes, so there the host's path counts.
    fn is_tolerated(&self, why: &Objection, machine: &SystemDisks) -> bool {
        let within = &self.ground.within;
        let is_for_disk = self.ground.is_bound && awaits_disk(within) && !within.contains(PASSING);
        let was_elsewhere = match &self.past {
            PreviousDrive::LayAt(last) => last != within,
            past => *past == PreviousDrive::Unknown,
        };
        matches!(why, Objection::System | Objection::Lent | Objection::Passing)
            && machine.rules.is_single
            && self.is_alone
            && !is_for_disk
            && (self.has_files || !was_elsewhere)
    }

    fn warning(&self, machine: &SystemDisks) -> Option<String> {
        let why = self.objection(machine).filter(|why| self.is_tolerated(why, machine))?;
        let fix = match (machine.is_pod, machine.has_engine()) {
            (true, _) => "a PersistentVolume with its own disk".to_owned(),
            (false, true) => format!("a volume (`-v holdfast-data:{}`)", self.path),
            (false, false) => "a dedicated disk".to_owned(),
        };
        Some(format!("{}; except for tests, use {fix}", self.tell(why, machine).cause))
    }

    /// Whether a folder where no drive was may be the mount point of a disk that is missing.
    fn may_await(&self, machine: &SystemDisks) -> bool {
        // The disk of the host's system cannot be told from others by what a container sees.
        let is_lent = machine.is_container && self.ground.is_bound;
        let is_in_volume = machine.has_engine() && machine.rules.is_single;
        let is_point = self.has_others_around && self.past != PreviousDrive::NoFolder;
        is_lent || (is_point && !self.has_neighbour && !is_in_volume)
    }

    fn objection(&self, machine: &SystemDisks) -> Option<Objection> {
        let ground = self.ground;
        let (allows_system, is_single) = (machine.rules.allows_system, machine.rules.is_single);
        let is_lent = machine.is_container && ground.is_bound;
        let is_volume = is_volume(&ground.within);
        let is_for_data = is_home(&ground.within) || (is_single && !awaits_disk(&ground.within));
        let is_kept = is_lent && (is_volume || is_for_data);
        let is_on_root = !allows_system && !is_kept && machine.root == Some(ground.device);
        let on_system = match (machine.is_container, ground.is_bound) {
            (true, true) => Objection::Lent,
            (true, false) if is_on_root && machine.has_engine() => Objection::Passing,
            _ => Objection::System,
        };
        if self.has_files {
            if ground.is_own() || allows_system {
                return None;
            }
            let on_root = is_on_root.then_some(on_system);
            return self.awaited.clone().map(Objection::ExpectedMount).or(on_root);
        }
        let closed = self.obstacle.clone().map(Objection::Closed);
        if ground.is_own() {
            return closed;
        }
        if let Some(awaited) = &self.awaited {
            return Some(Objection::ExpectedMount(awaited.clone()));
        }
        if self.was_lent.is_some() && !allows_system {
            return Some(Objection::Exchanged);
        }
        // A container may keep drives beside its system's files. If the last drive was there, the next one may be.
        let is_right = match &self.past {
            // Each new pod has its emptyDir at another path, and the previous one is deleted.
            PreviousDrive::LayAt(within) if within.contains(PASSING) => {
                ground.within.contains(PASSING)
            }
            PreviousDrive::LayAt(within) => *within == ground.within,
            PreviousDrive::NoCluster | PreviousDrive::NoFolder => {
                is_kept && (is_volume || self.is_alone || (is_single && self.is_together))
            }
            past => *past == PreviousDrive::Ordered,
        };
        let is_on_system = !allows_system && machine.system.contains(&ground.device);
        if is_on_root || (is_on_system && !is_right) {
            let is_tolerated = self.is_tolerated(&on_system, machine);
            return closed.filter(|_| is_tolerated).or(Some(on_system));
        }
        let may_lie_so = match &self.past {
            PreviousDrive::LayAt(_) | PreviousDrive::Ordered => is_right,
            PreviousDrive::Unknown => allows_system || self.has_neighbour,
            PreviousDrive::NoCluster | PreviousDrive::NoFolder => {
                if self.may_await(machine) && !is_right && !allows_system {
                    let why = if ground.is_bound { Objection::Lent } else { Objection::Shared };
                    return closed.filter(|_| self.is_tolerated(&why, machine)).or(Some(why));
                }
                true
            }
        };
        if may_lie_so { closed } else { Some(Objection::Elsewhere) }
    }

    fn tell_exchange(&self) -> FatalError {
        FatalError::new(
            format!(
                "this container used to have a drive there, in {} on a disk, but now has the \
                 empty host directory {}",
                self.was_lent.as_deref().unwrap_or_default(),
                self.ground.within
            ),
            "mount the disk on the host and restart the container; if you want an empty store, \
             recreate the container (`docker compose up --force-recreate`)",
        )
    }

    fn fix_in_pod(&self, why: &Objection) -> String {
        let path = self.path;
        let fix = format!(
            "give the pod a PersistentVolume with its own disk at {path}, or mount the volume's \
             disk on its host and delete the pod"
        );
        match why {
            Objection::System | Objection::Shared | Objection::Lent | Objection::Passing => {
                format!(
                    "{fix}; for tests, set the chart's `drives.allowRootDisk=true`, or add \
                 --allow-root-disk to the container's args"
                )
            }
            _ => fix,
        }
    }

    fn tell(&self, why: Objection, machine: &SystemDisks) -> FatalError {
        let has_engine = machine.has_engine();
        let fix_in_pod = machine.is_pod.then(|| self.fix_in_pod(&why));
        let is_mounted = self.ground.is_own() || self.ground.is_bound;
        // What an engine mounts stands in no fstab.
        let unplanned = if has_engine { "" } else { " (/etc/fstab has no entry for it)" };
        let (what, mut cure) = match why {
            Objection::Closed(failure) if is_mounted => return failure,
            Objection::Exchanged => return self.tell_exchange(),
            Objection::Closed(failure) => (
                format!("nothing is mounted there{unplanned}, and this user cannot write there"),
                format!("mount a drive there; to use the directory itself, {}", failure.cure),
            ),
            Objection::ExpectedMount(expected) => tell_expected(&expected, unplanned),
            Objection::Elsewhere => {
                let on = self.ground.point.display();
                let what = format!("its disk is missing{unplanned}, and the directory is on {on}");
                (what, "mount it".to_owned())
            }
            Objection::System => (
                format!("no disk is mounted there{unplanned}, so it is on the root file system"),
                allowed("mount a drive there (`adminctl drive prepare`)"),
            ),
            Objection::Shared => (
                format!(
                    "no disk is mounted there{unplanned}: it is a directory on {}, which other \
                     drives of this node also use",
                    self.ground.point.display()
                ),
                allowed(
                    "drives on one file system are lost together: mount a disk for each (`adminctl drive prepare`)",
                ),
            ),
            Objection::Lent => (
                format!("it is the host directory {}, not a disk", self.ground.within),
                allowed("mount a drive there"),
            ),
            Objection::Passing => (
                "no volume is mounted there, and data in a container's writable layer is lost \
                 when the container is removed"
                    .to_owned(),
                allowed("mount a drive there"),
            ),
        };
        if let Some(fix) = fix_in_pod {
            cure = fix;
        } else if has_engine {
            cure = format!(
                "start the container with a volume (`-v holdfast-data:{0}`) or with a disk that \
                 is mounted on the host (`-v /mnt/DISK:{0}`); or {cure}",
                self.path
            );
        }
        if self.past.is_there() {
            cure = format!(
                "{cure}; the drive comes online as soon as its file system is mounted, and is \
                 replaced only when a new disk is mounted there or you run `adminctl drive \
                 replace`"
            );
        }
        if let Some(hint) = permissions::hidden_from_services(Path::new(self.path)) {
            cure = format!("{cure}; {hint}");
        }
        FatalError::new(what, cure)
    }
}

/// Cause and cure for a mount point without its disk; `unplanned` is said where fstab has no line for it.
fn tell_expected(expected: &ExpectedMount, unplanned: &str) -> (String, String) {
    let ExpectedMount { point, line, note } = expected;
    let point = point.display();
    let (place, mut cure) = match line {
        Some(line) => (format!(" (/etc/fstab line {line})"), format!("mount it (`mount {point}`)")),
        None if unplanned.is_empty() => (String::new(), "mount the disk there".to_owned()),
        None => (unplanned.to_owned(), "add one, and mount the disk there".to_owned()),
    };
    let was = if note.is_some() { ", where a drive used to be" } else { "" };
    if let Some(note) = note {
        cure = format!("{cure}; if no drive belongs there any more, remove {}", note.display());
    }
    (format!("nothing is mounted at {point}{place}{was}"), cure)
}

/// Whether a folder of the host is where disks are mounted, or is deleted with its pod.
fn awaits_disk(within: &str) -> bool {
    let is_mount = MOUNTS.iter().any(|mounts| Path::new(within).starts_with(mounts));
    is_mount || within.contains(PASSING)
}

/// Whether a folder of the host is, or is in, a volume that the container's engine made: `volumes/NAME/_data`.
fn is_volume(within: &str) -> bool {
    let is_top = |path: &Path| {
        let above = path.parent().and_then(Path::parent);
        path.ends_with("_data") && above.is_some_and(|above| above.ends_with("volumes"))
    };
    Path::new(within).ancestors().any(is_top)
}

/// Whether a folder of the host is in one of [`HOMES`].
fn is_home(within: &str) -> bool {
    !within.contains(PASSING) && HOMES.iter().any(|home| Path::new(within).starts_with(home))
}

fn allowed(cure: &str) -> String {
    format!("{cure}, or allow it for development and tests with --allow-root-disk")
}

/// Why no drive may be in a folder.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MissingDisk {
    /// Cause and cure, without the path.
    pub why: FatalError,
    /// Whether the disk may still be mounted while the machine starts. Otherwise a person has to act.
    pub may_come: bool,
}

/// The folders among `paths` whose disks are missing, and why. `past` says what is known of the drive of an empty
/// folder, `has_files` which folders are not empty. Reads file systems, and may block.
#[must_use]
#[expect(clippy::redundant_closure_for_method_calls, reason = "the method has a fixed lifetime")]
pub fn missing(
    paths: &[String],
    rules: FolderRules,
    past: impl Fn(&str) -> PreviousDrive,
    has_files: impl Fn(&str) -> bool,
) -> HashMap<String, MissingDisk> {
    check_each(paths, rules, past, has_files, |drive, machine| drive.missing(machine))
}

/// The warnings for directories that [`missing`] accepts although they have no disk of their own.
#[expect(clippy::redundant_closure_for_method_calls, reason = "the method has a fixed lifetime")]
pub(crate) fn warnings(
    paths: &[String],
    rules: FolderRules,
    past: impl Fn(&str) -> PreviousDrive,
    has_files: impl Fn(&str) -> bool,
) -> HashMap<String, String> {
    check_each(paths, rules, past, has_files, |drive, machine| drive.warning(machine))
}

fn check_each<T>(
    paths: &[String],
    rules: FolderRules,
    past: impl Fn(&str) -> PreviousDrive,
    has_files: impl Fn(&str) -> bool,
    check: impl Fn(&DrivePath<'_>, &SystemDisks) -> Option<T>,
) -> HashMap<String, T> {
    let (mounts, planned) = (Mounts::read(), expected_mounts::planned());
    let mut machine = SystemDisks::look(rules);
    let grounds = paths.iter().filter_map(|path| Some((path, mounts.locate(Path::new(path))?)));
    let grounds: Vec<(&String, FolderLocation)> = grounds.collect();
    // An engine's volume shows that this is a container, even one without any marker.
    let has_volume = grounds.iter().any(|(_, at)| at.is_bound && is_volume(&at.within));
    machine.is_container |= has_volume && !machine.has_systemd && !machine.is_pod;
    let one = |(path, ground): &(&String, FolderLocation)| {
        let past = past(path);
        let others = || grounds.iter().filter(|(other, _)| other != path);
        let is_beside = |at: &FolderLocation| at.device == ground.device && !at.is_own();
        let has_neighbour = others().any(|(other, at)| is_beside(at) && has_files(other));
        let has_files = has_files(path);
        // The layer of a container stays when it starts again, and has the notes of its drives.
        let has_notes = machine.is_container && rules.is_single && !past.is_there();
        let place = DrivePath {
            path,
            ground,
            has_files,
            awaited: expected_mounts::awaited(ground, &planned),
            has_neighbour,
            has_others_around: others()
                .any(|(_, at)| is_beside(at) || at.place.starts_with(&ground.point)),
            is_alone: paths.len() == 1,
            is_together: grounds.iter().all(|(_, at)| at.device == ground.device),
            was_lent: has_notes.then(|| expected_mounts::was_lent(ground)).flatten(),
            obstacle: if has_files { None } else { permissions::to_writing(path) },
            past,
        };
        Some(((*path).clone(), check(&place, &machine)?))
    };
    grounds.iter().filter_map(one).collect()
}

/// Whether only a note tells that a disk is missing at a mount point: fstab has no line for it, and no engine mounts it
/// before this container starts.
#[must_use]
pub(crate) fn needs_note(point: &Path) -> bool {
    let is_planned = expected_mounts::planned().iter().any(|it| Path::new(&it.point) == point);
    !is_planned && !SystemDisks::look(FolderRules::default()).has_engine()
}

/// Whether a folder is, or would be, on the file system of `/`.
#[must_use]
pub(crate) fn is_on_root(path: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
    let nearest = path.ancestors().find_map(device);
    nearest.is_some() && nearest == device(Path::new("/"))
}

/// Refuses two names of one folder. They would be formatted as two drives, and one device would hold a shard of each.
///
/// # Errors
/// [`FatalError`] that names both.
pub(crate) fn check_distinct(paths: &[String]) -> Result<(), FatalError> {
    let mut known = HashMap::new();
    for path in paths {
        let Ok(found) = fs::metadata(path) else { continue };
        if let Some(first) = known.insert((found.dev(), found.ino()), path) {
            let failure = FatalError::new(
                format!("cannot use drives {first} and {path}: they are the same directory"),
                "list each drive only once, and check for symlinks and bind mounts",
            );
            return Err(failure.in_setting("HOLDFAST_VOLUMES"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
