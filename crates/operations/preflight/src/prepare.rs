//! Plans the preparation of data drives: which disks get a file system, and which steps remain for
//! those that already have one.
//!
//! ```text
//! empty disk -> (secure erase) -> mkfs with a label -> line in fstab -> mount -> chown -> ready
//! ```
//!
//! Each drive has a number, called its *place*, which is the suffix of both its label (`HOLDFAST3`)
//! and its mount point (`/mnt/holdfast3`). Steps that are already done are skipped, and the label
//! records the place, so an interrupted run resumes with the same places.
//!
//! A disk that is neither blank nor already formatted with such a label is used only if it is named
//! both as a device and with `--erase`.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::{
    fstab::escape,
    gather::{
        DiskFacts,
        mounts::{FstabEntry, MountFacts, MountTables, is_below},
    },
    machine::Known,
    text::{decimal, word},
};

/// The longest label that XFS allows.
const LABEL_BYTES_MAX: usize = 12;

/// More drives than any machine has.
const DRIVE_NUMBER_MAX: u32 = 999;

/// The relative tolerance for comparing sizes, because manufacturers round them to four digits.
const SIZE_TOLERANCE: f64 = 0.01;

/// The contents of a disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskContents {
    /// The disk is blank: all inspected ranges consist of one repeated byte.
    Nothing,
    /// A file system with a label.
    Labelled {
        /// The file system type.
        kind: String,
        /// Its label.
        label: String,
    },
    /// Anything else, with a description.
    Other(String),
}

/// The directory at a mount point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MountPointState {
    /// The user ID of its owner.
    pub owner: u32,
    /// Whether anything is in it.
    pub has_files: bool,
    /// Whether reading it returns an I/O error, as on a file system that has shut down.
    pub has_failed: bool,
}

/// The operator's options for preparing drives.
#[derive(Clone, Debug)]
pub struct PrepareRequest {
    /// The names of the disks to prepare. If this is empty, all physical disks are considered.
    pub devices: Vec<String>,
    /// The disks among `devices` whose data may be destroyed.
    pub erase: Vec<String>,
    /// Whether disks get an NVMe secure erase before they are formatted.
    pub secure_erase: bool,
    /// If set, an unmounted disk is used only if its size is within 1% of this value.
    pub bytes: Option<u64>,
    /// The prefix of the mount points, which is followed by the drive's number.
    pub mount_prefix: String,
    /// The prefix of the labels, which is followed by the same number.
    pub label_prefix: String,
    /// The user ID that should own the drive directories.
    pub owner: u32,
    /// The directories of the node's volumes; empty when they are not known.
    pub volumes: BTreeSet<String>,
}

/// The current state of the machine.
pub struct ExistingSetup<'a> {
    /// All disks and their contents.
    pub disks: &'a [(DiskFacts, Known<DiskContents>)],
    /// The mount table and fstab.
    pub mounts: &'a MountTables,
    /// Labels of all file systems that the machine knows.
    pub labels: BTreeSet<String>,
    /// Inspects a mount point; `None` if the directory does not exist.
    pub point: &'a dyn Fn(&str) -> Option<MountPointState>,
    /// Whether the source of an fstab line, such as `UUID=...`, means a disk or a partition of it.
    pub is_source_of: &'a dyn Fn(&str, &DiskFacts) -> bool,
}

/// The steps that remain for one drive.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct DrivePlan {
    /// The name of its disk.
    pub disk: String,
    /// Its size.
    pub bytes: u64,
    /// Its label.
    pub label: String,
    /// Where it is mounted.
    pub point: String,
    /// A description of the data that formatting destroys, if there is any.
    pub erases: Option<String>,
    /// Whether the disk first gets a secure erase, which also covers its spare blocks.
    pub secure_erase: bool,
    /// Whether it gets a file system.
    pub formats: bool,
    /// The line to add to fstab.
    pub fstab: Option<String>,
    /// The lines of fstab that refer to the disk's old file systems. They are removed, because they
    /// would make the next boot fail.
    pub fstab_removed: Vec<FstabEntry>,
    /// Whether it has to be mounted.
    pub mounts: bool,
    /// Whether the owner of its directory must be set.
    pub owns: bool,
}

impl DrivePlan {
    /// Whether nothing is left to do.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        !(self.formats || self.fstab.is_some() || self.mounts || self.owns)
    }
}

/// The plan for all disks of a machine.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Plan {
    /// The drives, sorted by number.
    pub jobs: Vec<DrivePlan>,
    /// Disks that are left alone, and why.
    pub left: Vec<(String, String)>,
}

impl Plan {
    /// Plans the steps that `request` needs on the machine that `found` describes.
    ///
    /// # Errors
    /// Why a named disk cannot be used, or why a disk cannot get its label or mount point.
    pub fn new(request: &PrepareRequest, found: &ExistingSetup<'_>) -> Result<Self, String> {
        if let Some(lost) = request.erase.iter().find(|name| !request.devices.contains(name)) {
            return Err(format!("--erase {lost}: also pass {lost} as a DEVICE argument"));
        }
        if let Some(name) = request.devices.iter().find(|name| found.disk(name).is_none()) {
            return Err(format!("{name} is not a whole disk on this machine"));
        }
        let mut plan = Self::default();
        let mut new = Vec::new();
        for (disk, contents) in found.in_order(&request.devices) {
            let is_named = request.devices.contains(&disk.name);
            let fate = match (
                request.fate(disk, contents, found),
                request.obstacle_to_erasing(disk, found),
            ) {
                (DiskFate::New(_), Some(reason)) => DiskFate::Left(reason),
                (fate, _) => fate,
            };
            match fate {
                DiskFate::Ours(place) => plan.jobs.push(request.job(disk, place, found, &[])?),
                DiskFate::New(erases) => {
                    new.push(NewDrive::of(request, disk, contents, erases, found));
                }
                DiskFate::Left(reason) if is_named => {
                    return Err(format!("{}: {reason}", disk.name));
                }
                DiskFate::Left(reason) => plan.left.push((disk.name.clone(), reason)),
            }
        }
        plan.place_new_drives(request, found, new)?;
        plan.jobs.sort_by_key(|job| request.place(&job.label));
        let twice = plan.jobs.windows(2).find(|pair| pair[0].label == pair[1].label);
        if let Some([one, other]) = twice {
            let (label, one, other) = (&one.label, &one.disk, &other.disk);
            return Err(format!(
                "{one} and {other} both have the label {label}; give one of them another number \
                 with `xfs_admin -L LABEL /dev/{other}`"
            ));
        }
        Ok(plan)
    }

    fn place_new_drives(
        &mut self,
        request: &PrepareRequest,
        found: &ExistingSetup<'_>,
        mut new: Vec<NewDrive<'_>>,
    ) -> Result<(), String> {
        let stale: Vec<FstabEntry> = new.iter().flat_map(|drive| drive.stale.clone()).collect();
        let is_restricted = (1..=DRIVE_NUMBER_MAX).any(|place| request.is_in_volumes(place));
        let dead =
            (1..=DRIVE_NUMBER_MAX).map(|n| request.point(n)).find(|point| found.is_dead(point));
        new.sort_by_key(|drive| drive.former_number.is_none());
        for NewDrive { disk, erases, former_number, stale: fstab_removed } in new {
            let place = former_number.into_iter().chain(1..=DRIVE_NUMBER_MAX).find(|&place| {
                request.is_free(place, found, &self.jobs)
                    && (!is_restricted || request.is_in_volumes(place))
            });
            let is_awaited = |place| found.mounts.plan_for(&request.point(place)).is_some();
            if let Some(dead) = dead.as_ref().filter(|_| !place.is_some_and(is_awaited)) {
                return Err(dead_mount(dead));
            }
            let Some(place) = place else {
                if request.devices.contains(&disk.name) {
                    return Err(format!("{}: {NO_PLACE}", disk.name));
                }
                self.left.push((disk.name.clone(), NO_PLACE.to_owned()));
                continue;
            };
            self.jobs.push(DrivePlan {
                erases,
                secure_erase: request.secure_erase,
                formats: true,
                fstab_removed,
                mounts: true,
                owns: true,
                ..request.job(disk, place, found, &stale)?
            });
        }
        Ok(())
    }
}

/// Why a disk gets no mount point.
const NO_PLACE: &str = "every mount point that the volumes name already has a disk, so the node \
                        would not use this one. To replace a disk, unmount it and remove it from \
                        the machine first. To prepare other mount points, pass --volumes";

fn dead_mount(point: &str) -> String {
    format!(
        "the disk at {point} has failed but is still mounted. To replace it, run `umount --lazy \
         {point}` and remove the disk from the machine, so that its label is free. Then run this \
         command again"
    )
}

/// A disk that gets a new file system.
struct NewDrive<'a> {
    disk: &'a DiskFacts,
    erases: Option<String>,
    /// The disk's previous place, according to its old line in fstab or else its label.
    former_number: Option<u32>,
    /// The lines of fstab that cannot be mounted once the disk is formatted.
    stale: Vec<FstabEntry>,
}

impl<'a> NewDrive<'a> {
    fn of(
        request: &PrepareRequest,
        disk: &'a DiskFacts,
        contents: &Known<DiskContents>,
        erases: Option<String>,
        found: &ExistingSetup<'_>,
    ) -> Self {
        let place_at = |entry: &FstabEntry| {
            let number = entry.point.strip_prefix(&request.mount_prefix)?;
            request.place(&format!("{}{number}", request.label_prefix))
        };
        // A line with a place's standard label stays valid, because it mounts whichever disk gets
        // that place.
        let is_standard = |entry: &FstabEntry| {
            place_at(entry).is_some_and(|it| entry.source == format!("LABEL={}", request.label(it)))
        };
        // This disk is not mounted, so whatever is mounted at a line's mount point is another disk.
        let is_in_use = |entry: &FstabEntry| found.mount_at(&entry.point).is_some();
        let unused = || found.mounts.planned.iter().filter(|it| !is_standard(it) && !is_in_use(it));
        let mut stale: Vec<FstabEntry> =
            unused().filter(|entry| (found.is_source_of)(&entry.source, disk)).cloned().collect();
        let is_bound = |entry: &&FstabEntry| {
            entry.options.iter().any(|option| option == "bind" || option == "rbind")
                && stale.iter().any(|old| is_below(&entry.source, &old.point))
        };
        let bound: Vec<FstabEntry> = unused().filter(is_bound).cloned().collect();
        let by_label = match contents {
            Ok(DiskContents::Labelled { label, .. }) => request.place(label),
            _ => None,
        };
        let former_number = stale.iter().find_map(place_at).or(by_label);
        stale.extend(bound);
        Self { disk, erases, former_number, stale }
    }
}

/// What the plan does with a disk.
enum DiskFate {
    /// It already has the label of this place.
    Ours(u32),
    /// It is formatted and gets a place. The text describes the data that this destroys.
    New(Option<String>),
    /// It is left alone, for this reason.
    Left(String),
}

impl ExistingSetup<'_> {
    fn mount_at(&self, point: &str) -> Option<&MountFacts> {
        self.mounts.mounted.iter().rfind(|mount| mount.point == point.trim_end_matches('/'))
    }

    /// Whether a file system is mounted at `point` that has failed, or whose device is gone.
    fn is_dead(&self, point: &str) -> bool {
        let Some(mount) = self.mount_at(point) else { return false };
        let has_it = |disk: &DiskFacts| disk.bytes > 0 && disk.mounts.contains(&mount.point);
        let is_gone =
            mount.source.starts_with("/dev/") && !self.disks.iter().any(|(disk, _)| has_it(disk));
        is_gone || (self.point)(point).is_some_and(|found| found.has_failed)
    }

    fn disk(&self, name: &str) -> Option<&(DiskFacts, Known<DiskContents>)> {
        self.disks.iter().find(|(disk, _)| disk.name == name)
    }

    /// The named disks in the given order. Without names, all physical disks, with `nvme2n1` before
    /// `nvme10n1`.
    fn in_order(&self, named: &[String]) -> Vec<&(DiskFacts, Known<DiskContents>)> {
        if !named.is_empty() {
            let mut seen = BTreeSet::new();
            let once = named.iter().filter(|name| seen.insert(*name));
            return once.filter_map(|name| self.disk(name)).collect();
        }
        let mut all: Vec<_> = self.disks.iter().filter(|(disk, _)| disk.is_physical).collect();
        all.sort_by_key(|(disk, _)| (disk.name.len(), disk.name.clone()));
        all
    }
}

impl PrepareRequest {
    /// The place that a label stands for.
    fn place(&self, label: &str) -> Option<u32> {
        let number = label.strip_prefix(&self.label_prefix)?;
        let place = number.parse().ok().filter(|place| (1..=DRIVE_NUMBER_MAX).contains(place))?;
        (number == place.to_string()).then_some(place)
    }

    fn label(&self, place: u32) -> String {
        format!("{}{place}", self.label_prefix)
    }

    fn point(&self, place: u32) -> String {
        format!("{}{place}", self.mount_prefix)
    }

    fn is_in_volumes(&self, place: u32) -> bool {
        let point = self.point(place);
        self.volumes.iter().any(|directory| is_below(directory, &point))
    }

    /// A place is free if neither its label nor its mount point is in use. A line in fstab alone
    /// does not occupy it, because that line is needed by the disk that replaces a failed one.
    fn is_free(&self, place: u32, found: &ExistingSetup<'_>, jobs: &[DrivePlan]) -> bool {
        let (label, point) = (self.label(place), self.point(place));
        let is_mounted = found.mount_at(&point).is_some();
        let is_erased = |(disk, contents): &(DiskFacts, Known<DiskContents>)| {
            let has = matches!(contents, Ok(DiskContents::Labelled { label: found, .. }) if *found == label);
            has && self.erase.contains(&disk.name)
        };
        let is_known = found.labels.contains(&label) && !found.disks.iter().any(is_erased);
        !(is_mounted || is_known || jobs.iter().any(|job| job.label == label))
    }

    fn fate(
        &self,
        disk: &DiskFacts,
        contents: &Known<DiskContents>,
        found: &ExistingSetup<'_>,
    ) -> DiskFate {
        let left = |reason: String| DiskFate::Left(reason);
        let is_named = self.devices.contains(&disk.name);
        let may_erase = is_named && self.erase.contains(&disk.name);
        if disk.is_system() {
            return left("it is the system disk".to_owned());
        }
        let own_place = match contents {
            Ok(DiskContents::Labelled { kind, label }) if kind == "xfs" => self.place(label),
            _ => None,
        };
        if let Some(mounted) = disk.mounts.first() {
            return match own_place {
                _ if mounted.starts_with(&self.mount_prefix) && found.is_dead(mounted) => {
                    left(dead_mount(mounted))
                }
                Some(place) if *mounted == self.point(place) && !may_erase => DiskFate::Ours(place),
                _ if is_named => {
                    left(format!("it is mounted at {mounted}; run umount {} first", word(mounted)))
                }
                _ => left(format!("it is mounted at {mounted}")),
            };
        }
        if let Some(holder) = disk.holders.first() {
            return left(format!("it is in use by {holder}"));
        }
        let unfit = [
            (disk.bytes == 0, "it has no medium"),
            (disk.is_read_only, "it is read-only"),
            (
                disk.is_removable && !is_named,
                "it is removable; to use it, pass it as a DEVICE argument",
            ),
        ];
        if let Some((_, reason)) = unfit.iter().find(|(is_so, _)| *is_so) {
            return left((*reason).to_owned());
        }
        if let Some(wanted) = self.bytes.filter(|wanted| !is_about(disk.bytes, *wanted)) {
            return left(format!("its size is {}, not {}", decimal(disk.bytes), decimal(wanted)));
        }
        let holds = match contents {
            Err(reason) => return left(reason.clone()),
            Ok(_) if !disk.partitions.is_empty() => {
                format!("partitions: {}", disk.partitions.join(", "))
            }
            Ok(DiskContents::Nothing) => return DiskFate::New(None),
            Ok(DiskContents::Labelled { kind, label }) => format!("{kind} with the label {label}"),
            Ok(DiskContents::Other(what)) => what.clone(),
        };
        match own_place {
            Some(place) if !may_erase && disk.partitions.is_empty() => DiskFate::Ours(place),
            _ if may_erase => DiskFate::New(Some(holds)),
            _ => left(format!(
                "it contains {holds}; to erase it, pass /dev/{0} --erase /dev/{0}",
                disk.name
            )),
        }
    }

    /// Why a disk cannot get a secure erase, if one was requested.
    fn obstacle_to_erasing(&self, disk: &DiskFacts, found: &ExistingSetup<'_>) -> Option<String> {
        if !self.secure_erase {
            return None;
        }
        if !disk.is_nvme() {
            return Some(
                "it is not an NVMe drive, which --secure-erase requires; erase it with hdparm \
                 (SATA) or sg_sanitize (SAS), then omit the option"
                    .to_owned(),
            );
        }
        // Some drives erase all their namespaces when asked to erase one. For example, nvme1n1 and
        // nvme1n2 are namespaces of the same drive.
        let drive = |name: &str| name.rsplit_once('n').map(|(drive, _)| drive.to_owned());
        let is_part =
            |other: &&DiskFacts| other.name != disk.name && drive(&other.name) == drive(&disk.name);
        let other = found.disks.iter().map(|(disk, _)| disk).find(is_part)?;
        Some(format!(
            "{} is a namespace of the same drive and erasing may wipe both; omit --secure-erase",
            other.name
        ))
    }

    /// The steps that remain for a drive once it has a file system.
    fn job(
        &self,
        disk: &DiskFacts,
        place: u32,
        found: &ExistingSetup<'_>,
        stale: &[FstabEntry],
    ) -> Result<DrivePlan, String> {
        let (label, point) = (self.label(place), self.point(place));
        if label.len() > LABEL_BYTES_MAX {
            return Err(format!(
                "the label {label} exceeds the XFS limit of {LABEL_BYTES_MAX} bytes"
            ));
        }
        let source = format!("LABEL={label}");
        let fstab = match found.mounts.plan_for(&point).filter(|entry| !stale.contains(entry)) {
            Some(entry) if entry.source == source => None,
            Some(entry) => {
                let other = &entry.source;
                return Err(format!(
                    "/etc/fstab mounts {other} at {point}: remove that line first"
                ));
            }
            None => Some(format!("{source} {} xfs defaults,noatime,nofail 0 0", escape(&point))),
        };
        let is_mounted = disk.mounts.contains(&point);
        let directory = (found.point)(&point);
        if directory.is_some_and(|directory| directory.has_files) && !is_mounted {
            return Err(format!("{point} contains files, which mounting a drive there would hide"));
        }
        // The owner of an unmounted file system is unknown until it is mounted.
        let owns = !is_mounted || directory.is_none_or(|directory| directory.owner != self.owner);
        let (disk, bytes) = (disk.name.clone(), disk.bytes);
        let (erases, secure_erase, formats, mounts) = (None, false, false, !is_mounted);
        Ok(DrivePlan {
            disk,
            bytes,
            label,
            point,
            erases,
            secure_erase,
            formats,
            fstab,
            fstab_removed: Vec::new(),
            mounts,
            owns,
        })
    }
}

fn is_about(bytes: u64, wanted: u64) -> bool {
    bytes.abs_diff(wanted) as f64 <= wanted as f64 * SIZE_TOLERANCE
}

#[cfg(test)]
mod tests;
