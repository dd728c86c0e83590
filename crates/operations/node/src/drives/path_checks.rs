//! Decides whether a drive may be created or opened in a directory, or whether the directory's disk
//! is missing.
//!
//! A mount point without its disk looks like a new drive, or like an older one if files were left
//! there. A drive in such a mount point would be on the system disk, and the cluster would give up
//! the drive that belongs there (INV-MEMBER-5).
//!
//! An *engine* is a container engine, such as Docker or Kubernetes. A host directory that it
//! bind-mounts into the container is *lent*. A *mount marker* is a file which records that a drive
//! has served at a mount point. A *single node* is a cluster of one node.
//!
//! For an empty directory, the first matching row applies:
//!
//! | The directory | New drive |
//! |---|---|
//! | has a whole file system to itself | yes |
//! | is at or below a mount point whose disk is expected ([`expected_mounts`]) | no |
//! | is lent to a single node that had a drive in another host directory | no |
//! | is on the file system of `/` | no, except in the cases below |
//! | had a drive, at a known path of its file system | only at the same path, as after a wipe |
//! | had a drive, at an unknown path | only if that file system has another drive of the node |
//! | is lent, and there is no cluster yet | only in the cases below |
//! | exists, shares a file system with other empty drive paths, and there is no cluster yet | no |
//! | any other | yes |
//!
//! A lent directory may be a mount point whose disk is missing on the host. Three kinds of lent
//! directory are assumed not to be such a mount point: an engine's named volume; a node's only
//! drive, if it is in one of `HOMES`; and a single node's directories, if all are on one file
//! system and outside `MOUNTS`. A single node may also have several directories in one volume,
//! because an engine mounts volumes before it starts the container.
//!
//! A directory with files is accepted, unless a disk is expected there or it is on the file system
//! of `/`.
//!
//! `--allow-root-disk` lifts all of these refusals except two: an empty directory where a disk is
//! expected, and an empty directory that is not where the previous drive was. A single node with
//! only one directory needs no flag and gets a warning, unless a disk is expected there or its
//! previous drive may have been elsewhere.

use std::{
    collections::{BTreeSet, HashMap},
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
};

use holdfast_types::drive_path::volume_of;

use crate::{
    drives::{
        expected_mounts::{self, ExpectedMount},
        mounts::{DirectoryLocation, Mounts},
        permissions,
    },
    failure::FatalError,
    system::container,
};

/// Files that an engine mounts into a container from its own directory, which is usually on the
/// host's system disk.
const ENGINE_MOUNTED_FILES: [&str; 3] = ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];

/// Host directories in which people keep data, for example a Compose file's `./data`. A cluster
/// node with several drives is expected to have disks even there.
const HOMES: [&str; 4] = ["/home", "/root", "/opt", "/var/lib"];

/// Host directories in which disks are mounted. A lent directory whose path within its file system
/// starts with one of these is taken to be a mount point without its disk. If the disk were
/// mounted, the path would be relative to that disk's own root.
const MOUNTS: [&str; 3] = ["/mnt", "/media", "/run/media"];

/// Part of the path of every `emptyDir` volume, which Kubernetes deletes with its pod.
const EMPTY_DIR_MARKER: &str = "kubernetes.io~empty-dir";

/// A directory that exists if systemd is the init process, as sd_booted(3) checks.
const SYSTEMD: &str = "/run/systemd/system";

/// The settings that apply to the directories of drives.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DirectoryRules {
    /// Whether drives may be on the system's file system (`--allow-root-disk`).
    pub allows_system: bool,
    /// Whether the node is the whole cluster.
    pub is_single: bool,
    /// Whether an empty directory in a drive's root is treated as a request to create a bucket
    /// ([`crate::drives::bucket_directories`]).
    pub takes_buckets: bool,
}

/// What is known about the drive that belongs in an empty directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PreviousDrive {
    /// The directory never had a drive: it is for a new cluster, or for a new pool.
    NoCluster,
    /// As `NoCluster`, and the directory did not exist, so this node creates it. It cannot be a
    /// mount point, which exists even without its disk.
    NoDirectory,
    /// The cluster has a drive for the directory, but its last location is unknown.
    Unknown,
    /// The drive was at this path of its file system ([`DirectoryLocation::within`]).
    LastPath(String),
    /// An operator asked for a new drive, so the location of the previous one does not matter.
    Ordered,
}

impl PreviousDrive {
    const fn is_there(&self) -> bool {
        !matches!(self, Self::NoCluster | Self::NoDirectory)
    }

    /// Classifies `path`, one of `paths`, while no cluster is known. The result is `NoDirectory`
    /// only if the nearest existing ancestor of `path` also contains another of `paths`.
    #[must_use]
    pub fn of_new(path: &str, paths: &[String]) -> Self {
        let own = Path::new(path).ancestors().find(|above| above.exists());
        let has_others = |above: &Path| {
            paths
                .iter()
                .any(|other| volume_of(other) != path && Path::new(other).starts_with(above))
        };
        if own.is_some_and(has_others) { Self::NoDirectory } else { Self::NoCluster }
    }
}

/// The kind of machine or container that this process runs in, and the file systems that the
/// operating system is on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MachineEnvironment {
    /// The device number of the file system of `/`.
    pub root: Option<u64>,
    /// The device numbers of the system's file systems: those of `/` and of the
    /// [`ENGINE_MOUNTED_FILES`].
    pub system: Vec<u64>,
    /// Whether the system looks like a container. This is also true on a machine that was built
    /// from a container image.
    pub is_container: bool,
    /// Whether it is a Kubernetes pod.
    pub is_pod: bool,
    /// Whether systemd is the init process. The system then counts as a machine even if it looks
    /// like a container, because its root persists and disks are mounted inside it.
    pub has_systemd: bool,
    /// The settings for drive directories.
    pub rules: DirectoryRules,
}

impl MachineEnvironment {
    /// Whether an engine created this container and all its mounts. Outside a pod, the evidence is
    /// that one of the [`ENGINE_MOUNTED_FILES`] is on another file system than `/`.
    fn has_engine(&self) -> bool {
        let is_lent = self.system.iter().any(|device| Some(*device) != self.root);
        !self.has_systemd && (self.is_pod || (self.is_container && is_lent))
    }

    /// Inspects this machine.
    #[must_use]
    pub fn look(rules: DirectoryRules) -> Self {
        let device = |path: &&str| fs::metadata(path).map(|found| found.dev()).ok();
        let root = device(&"/");
        Self {
            root,
            system: root
                .into_iter()
                .chain(ENGINE_MOUNTED_FILES.iter().filter_map(device))
                .collect(),
            is_container: container::is_container(),
            is_pod: container::is_pod(),
            has_systemd: Path::new(SYSTEMD).is_dir(),
            rules,
        }
    }
}

/// The facts about one directory that is meant to hold a drive.
#[derive(Clone, Debug)]
pub(crate) struct DrivePath<'a> {
    /// The directory's path, as the volumes setting lists it.
    pub path: &'a str,
    /// The mount and disk that it is on.
    pub ground: &'a DirectoryLocation,
    /// Whether it holds files of a drive.
    pub has_files: bool,
    /// The mount point at or above the directory, if its disk is expected but not mounted.
    pub awaited: Option<ExpectedMount>,
    /// What is known about the drive that belongs here.
    pub past: PreviousDrive,
    /// Whether another of this node's directories on the same file system holds files of a drive.
    pub has_neighbour: bool,
    /// Whether another of this node's directories is on the same file system, or on a disk that is
    /// mounted inside it.
    pub has_others_around: bool,
    /// Whether the node has no other drive.
    pub is_alone: bool,
    /// Whether all directories of the node are on one file system, and so are not separate disks.
    pub is_together: bool,
    /// The host directory that was mounted here when a drive last served, if a different one is
    /// mounted now.
    pub was_lent: Option<String>,
    /// Why this user cannot create a drive there.
    pub obstacle: Option<FatalError>,
}

/// Why no drive may be created or opened in a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Objection {
    /// Its disk is not mounted, according to fstab or a mount marker.
    ExpectedMount(ExpectedMount),
    /// The drive that belongs there was at a different or unknown path of its file system.
    Elsewhere,
    /// It is on the system's file system.
    System,
    /// It shares its file system with other drives' directories or mount points, as a mount point
    /// without its disk would.
    Shared,
    /// It is a host directory that is bind-mounted into the container.
    HostBindMount,
    /// The container had a drive here, in a different host directory.
    HostDirectoryChanged,
    /// It is in the container's writable layer.
    ContainerLayer,
    /// This user cannot write there.
    Closed(FatalError),
}

impl DrivePath<'_> {
    /// Why no drive may be created or opened here without an operator's command.
    #[must_use]
    pub fn missing(&self, machine: &MachineEnvironment) -> Option<MissingDisk> {
        let why = self.objection(machine).filter(|why| !self.is_tolerated(why, machine))?;
        // A container gets its volumes before it starts, and sees no disk that its host mounts
        // later.
        let is_given = matches!(
            why,
            Objection::ContainerLayer | Objection::HostBindMount | Objection::HostDirectoryChanged
        ) && machine.is_container;
        let is_closed = matches!(why, Objection::Closed(_)) && machine.has_engine();
        let is_final = self.ground.is_own() || is_given || is_closed || machine.is_pod;
        // The directory itself may be on the missing disk, so the mount point is checked instead.
        let empty = match &why {
            Objection::ExpectedMount(expected) => expected.point.as_path(),
            _ => Path::new(self.path),
        };
        let may_come = !is_final && empty.exists();
        Some(MissingDisk { why: self.tell(why, machine), may_come })
    }

    /// Whether an objection is only a warning, because the directory is the whole store and nothing
    /// suggests that it had a disk. A new container has no mount markers, so for a bind mount the
    /// directory's path on the host serves as evidence.
    fn is_tolerated(&self, why: &Objection, machine: &MachineEnvironment) -> bool {
        let within = &self.ground.within;
        let is_for_disk =
            self.ground.is_bound && awaits_disk(within) && !within.contains(EMPTY_DIR_MARKER);
        let was_elsewhere = match &self.past {
            PreviousDrive::LastPath(last) => last != within,
            past => *past == PreviousDrive::Unknown,
        };
        matches!(why, Objection::System | Objection::HostBindMount | Objection::ContainerLayer)
            && machine.rules.is_single
            && self.is_alone
            && !is_for_disk
            && (self.has_files || !was_elsewhere)
    }

    fn warning(&self, machine: &MachineEnvironment) -> Option<String> {
        let why = self.objection(machine).filter(|why| self.is_tolerated(why, machine))?;
        let fix = match (machine.is_pod, machine.has_engine()) {
            (true, _) => "a PersistentVolume with its own disk".to_owned(),
            (false, true) => format!("a volume (`-v holdfast-data:{}`)", self.path),
            (false, false) => "a dedicated disk".to_owned(),
        };
        Some(format!("{}; except for tests, use {fix}", self.tell(why, machine).cause))
    }

    /// Whether a directory that never had a drive may be the mount point of a missing disk.
    fn may_await(&self, machine: &MachineEnvironment) -> bool {
        // From inside a container, the host's system disk looks like any other disk.
        let is_lent = machine.is_container && self.ground.is_bound;
        let is_in_volume = machine.has_engine() && machine.rules.is_single;
        let is_point = self.has_others_around && self.past != PreviousDrive::NoDirectory;
        is_lent || (is_point && !self.has_neighbour && !is_in_volume)
    }

    fn objection(&self, machine: &MachineEnvironment) -> Option<Objection> {
        let ground = self.ground;
        let (allows_system, is_single) = (machine.rules.allows_system, machine.rules.is_single);
        let is_lent = machine.is_container && ground.is_bound;
        let is_volume = is_volume(&ground.within);
        let is_for_data = is_home(&ground.within) || (is_single && !awaits_disk(&ground.within));
        let is_kept = is_lent && (is_volume || is_for_data);
        let is_on_root = !allows_system && !is_kept && machine.root == Some(ground.device);
        let on_system = match (machine.is_container, ground.is_bound) {
            (true, true) => Objection::HostBindMount,
            (true, false) if is_on_root && machine.has_engine() => Objection::ContainerLayer,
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
            return Some(Objection::HostDirectoryChanged);
        }
        // A container's drive may be on the host's system disk. If the previous drive was there,
        // the next one may be too.
        let is_right = match &self.past {
            // Each new pod has its emptyDir at another path, and the previous one is deleted.
            PreviousDrive::LastPath(within) if within.contains(EMPTY_DIR_MARKER) => {
                ground.within.contains(EMPTY_DIR_MARKER)
            }
            PreviousDrive::LastPath(within) => *within == ground.within,
            PreviousDrive::NoCluster | PreviousDrive::NoDirectory => {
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
            PreviousDrive::LastPath(_) | PreviousDrive::Ordered => is_right,
            PreviousDrive::Unknown => allows_system || self.has_neighbour,
            PreviousDrive::NoCluster | PreviousDrive::NoDirectory => {
                if self.may_await(machine) && !is_right && !allows_system {
                    let why =
                        if ground.is_bound { Objection::HostBindMount } else { Objection::Shared };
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
            Objection::System
            | Objection::Shared
            | Objection::HostBindMount
            | Objection::ContainerLayer => {
                format!(
                    "{fix}; for tests, set the chart's `drives.allowRootDisk=true`, or add \
                 --allow-root-disk to the container's args"
                )
            }
            _ => fix,
        }
    }

    fn tell(&self, why: Objection, machine: &MachineEnvironment) -> FatalError {
        let has_engine = machine.has_engine();
        let fix_in_pod = machine.is_pod.then(|| self.fix_in_pod(&why));
        let is_mounted = self.ground.is_own() || self.ground.is_bound;
        // An engine's mounts are not in fstab.
        let unplanned = if has_engine { "" } else { " (/etc/fstab has no entry for it)" };
        let (what, mut cure) = match why {
            Objection::Closed(failure) if is_mounted => return failure,
            Objection::HostDirectoryChanged => return self.tell_exchange(),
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
            Objection::HostBindMount => (
                format!("it is the host directory {}, not a disk", self.ground.within),
                allowed("mount a drive there"),
            ),
            Objection::ContainerLayer => (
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

/// The cause and the fix for a mount point without its disk. `unplanned` is added to the cause if
/// fstab has no entry for it.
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

/// Whether a host directory is in one of [`MOUNTS`], or is deleted with its pod.
fn awaits_disk(within: &str) -> bool {
    let is_mount = MOUNTS.iter().any(|mounts| Path::new(within).starts_with(mounts));
    is_mount || within.contains(EMPTY_DIR_MARKER)
}

/// Whether a host directory is, or is in, a named volume of the engine: `volumes/NAME/_data`.
fn is_volume(within: &str) -> bool {
    let is_top = |path: &Path| {
        let above = path.parent().and_then(Path::parent);
        path.ends_with("_data") && above.is_some_and(|above| above.ends_with("volumes"))
    };
    Path::new(within).ancestors().any(is_top)
}

/// Whether a host directory is in one of [`HOMES`].
fn is_home(within: &str) -> bool {
    !within.contains(EMPTY_DIR_MARKER)
        && HOMES.iter().any(|home| Path::new(within).starts_with(home))
}

fn allowed(cure: &str) -> String {
    format!("{cure}, or allow it for development and tests with --allow-root-disk")
}

/// Why no drive may be created or opened in a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MissingDisk {
    /// The cause and the fix, without the directory's path.
    pub why: FatalError,
    /// Whether the disk may still be mounted while the machine boots. Otherwise an operator has to
    /// act.
    pub may_come: bool,
}

/// The directories among `paths` whose disks are missing, with the reasons. `past` returns what is
/// known about a directory's previous drive. `has_files` returns whether a directory is not empty.
/// Reads file systems, and may block.
#[must_use]
#[expect(clippy::redundant_closure_for_method_calls, reason = "the method has a fixed lifetime")]
pub fn missing(
    paths: &[String],
    rules: DirectoryRules,
    past: impl Fn(&str) -> PreviousDrive,
    has_files: impl Fn(&str) -> bool,
) -> HashMap<String, MissingDisk> {
    check_each(paths, rules, past, has_files, |drive, machine| drive.missing(machine))
}

/// The warnings for directories that [`missing`] accepts although they have no disk of their own.
#[expect(clippy::redundant_closure_for_method_calls, reason = "the method has a fixed lifetime")]
pub(crate) fn warnings(
    paths: &[String],
    rules: DirectoryRules,
    past: impl Fn(&str) -> PreviousDrive,
    has_files: impl Fn(&str) -> bool,
) -> HashMap<String, String> {
    check_each(paths, rules, past, has_files, |drive, machine| drive.warning(machine))
}

/// Checks each directory of the volumes setting once. If two pools share such a directory, both
/// drives in it get the result of that one check.
fn check_each<T: Clone>(
    paths: &[String],
    rules: DirectoryRules,
    past: impl Fn(&str) -> PreviousDrive,
    has_files: impl Fn(&str) -> bool,
    check: impl Fn(&DrivePath<'_>, &MachineEnvironment) -> Option<T>,
) -> HashMap<String, T> {
    let (mounts, planned) = (Mounts::read(), expected_mounts::planned());
    let mut machine = MachineEnvironment::look(rules);
    let volumes: BTreeSet<&str> = paths.iter().map(|path| volume_of(path)).collect();
    let has_files = |volume: &str| paths.iter().any(|it| volume_of(it) == volume && has_files(it));
    let grounds = volumes.iter().filter_map(|path| Some((*path, mounts.locate(Path::new(path))?)));
    let grounds: Vec<(&str, DirectoryLocation)> = grounds.collect();
    // An engine's named volume shows that this is a container, even if nothing else does.
    let has_volume = grounds.iter().any(|(_, at)| at.is_bound && is_volume(&at.within));
    machine.is_container |= has_volume && !machine.has_systemd && !machine.is_pod;
    let one = |(path, ground): &(&str, DirectoryLocation)| {
        let past = past(path);
        let others = || grounds.iter().filter(|(other, _)| other != path);
        let is_beside = |at: &DirectoryLocation| at.device == ground.device && !at.is_own();
        let has_neighbour = others().any(|(other, at)| is_beside(at) && has_files(other));
        let has_files = has_files(path);
        // A container's writable layer survives a restart, and holds the mount markers of its
        // drives.
        let has_notes = machine.is_container && rules.is_single && !past.is_there();
        let place = DrivePath {
            path,
            ground,
            has_files,
            awaited: expected_mounts::awaited(ground, &planned),
            has_neighbour,
            has_others_around: others()
                .any(|(_, at)| is_beside(at) || at.place.starts_with(&ground.point)),
            is_alone: volumes.len() == 1,
            is_together: grounds.iter().all(|(_, at)| at.device == ground.device),
            was_lent: has_notes.then(|| expected_mounts::previous_host_directory(ground)).flatten(),
            obstacle: if has_files { None } else { permissions::write_obstacle(path) },
            past,
        };
        Some(((*path).to_owned(), check(&place, &machine)?))
    };
    let results: HashMap<String, T> = grounds.iter().filter_map(one).collect();
    let of_path = |path: &String| Some((path.clone(), results.get(volume_of(path))?.clone()));
    paths.iter().filter_map(of_path).collect()
}

/// Whether only a mount marker can reveal a missing disk at `point`: fstab has no entry for it, and
/// no engine mounts it before this container starts.
#[must_use]
pub(crate) fn needs_note(point: &Path) -> bool {
    let is_planned = expected_mounts::planned().iter().any(|it| Path::new(&it.point) == point);
    !is_planned && !MachineEnvironment::look(DirectoryRules::default()).has_engine()
}

/// Whether a directory is, or would be, on the file system of `/`.
#[must_use]
pub(crate) fn is_on_root(path: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
    let nearest = path.ancestors().find_map(device);
    nearest.is_some() && nearest == device(Path::new("/"))
}

/// Refuses two paths to the same directory. They would be formatted as two drives, and one device
/// would hold the shards of both.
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
