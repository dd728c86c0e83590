//! Opens the given drives, and groups them into erasure sets. It also finds the *outdated* drives,
//! such as old copies and replaced drives, which do not count towards a read quorum. The others are
//! *current*.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    rc::Rc,
    sync::Arc,
};

use holdfast_drive::{
    DriveProgress,
    device::Disk,
    offline::{OfflineDrive, ScratchSpace},
};
use holdfast_placement::{Layout, SetLayout};
use holdfast_types::{
    ClusterId, DriveId, Keyspace, Lsn, Parity, Quorum, SetIndex, drive_path::pool_of_directory,
    quorum::DRIVES_MAX,
};

use crate::error::SalvageError;

/// The group of drives whose set is not recorded anywhere.
pub(crate) const UNKNOWN_SET: SetIndex = SetIndex(u16::MAX);
/// The range of all registers except those of the feed.
const REGISTERS: [&[u8]; 2] = [&[Keyspace::Object as u8], &[Keyspace::Feed as u8]];

const BEHIND: &str = "it is an old copy, or has lost the end of its log";

/// Reads the progress marks of the cluster's drives from the node's files on one drive. Each mark
/// is returned with its time in microseconds since the Unix epoch, or with 0 if it has no time.
pub type ProgressReader = fn(&dyn Disk) -> Vec<(DriveId, DriveProgress, u64)>;

/// Shows how far the search of a damaged drive has come.
pub(crate) type SearchNote = Rc<dyn Fn(&str)>;

/// One drive directory.
pub(crate) struct SourceDrive {
    pub path: PathBuf,
    pub reader: OfflineDrive,
    pub set: SetIndex,
    /// Whether a record was skipped because its key is malformed, despite a valid checksum.
    pub has_malformed_keys: Cell<bool>,
    /// Why the drive may have missed changes. An outdated drive still supplies entries and shards.
    outdated: Option<&'static str>,
    /// Whether a progress mark on any of the given drives shows a later state of this drive.
    is_behind: bool,
    /// Whether it is behind only because it was copied earlier than others in the same backup.
    pub is_early_copy: bool,
    /// The latest time at which its node is known to have been running.
    pub running_micros: u64,
    layout: Option<Layout>,
}

/// All drives of one salvage.
pub(crate) struct SourceDrives {
    pub all: Vec<SourceDrive>,
    /// The newest layout on any of them.
    pub layout: Option<Layout>,
    /// The quorums of each active set of the layout, and of each set that one of the given drives
    /// belongs to.
    pub sets: BTreeMap<SetIndex, Quorum>,
    /// Whether the cluster is known to have no other sets.
    pub has_all_sets: bool,
    /// The start time of the backup that was in progress when the drives were copied.
    pub backup_started_micros: Option<u64>,
}

impl SourceDrive {
    /// Whether the drive can be trusted for this range of keys. It must not be outdated, and its
    /// damaged files must not be able to hide a change in the range from log position `position`
    /// on.
    pub fn knows(&self, start: &[u8], end: &[u8], position: Lsn) -> bool {
        self.why_outdated().is_none() && self.reader.knows(start, end, position)
    }

    /// Whether it is an old copy, and has no other reason to be outdated.
    pub(crate) const fn is_only_behind(&self) -> bool {
        self.is_behind && self.outdated.is_none()
    }

    /// Describes its damage, and why it is outdated.
    pub fn problems(&self) -> impl Iterator<Item = &'static str> {
        self.reader.damage().into_iter().chain(self.why_outdated())
    }

    fn why_outdated(&self) -> Option<&'static str> {
        self.outdated.or((self.is_behind && !self.is_early_copy).then_some(BEHIND))
    }

    fn open(
        path: &Path,
        scratch: &Arc<ScratchSpace>,
        searching: &SearchNote,
    ) -> Result<Option<Self>, SalvageError> {
        let searching = searching.clone();
        let name = path.display().to_string();
        let on_search = Box::new(move |kind: &str, position: usize, count: usize| {
            searching(&format!("searching {name}: {kind} {position} of {count}"));
        });
        let reader = OfflineDrive::open(path, scratch, on_search).map_err(|error| {
            let (cause, fix) = match error.kind() {
                io::ErrorKind::ResourceBusy => ("a node is using it".into(), "stop the node first"),
                io::ErrorKind::Unsupported => {
                    ("a newer release wrote it".into(), "use the holdfastd of that release")
                }
                _ => (error.to_string(), "check the path and its permissions, or leave it out"),
            };
            SalvageError::new(format!("cannot read drive {}: {cause}", path.display()), fix)
        })?;
        let read_layout = |name| Layout::from_bytes(&fs::read(path.join(name)).ok()?).ok();
        let layout = ["layout", "manifest/layout"].into_iter().find_map(read_layout);
        let path = path.to_owned();
        Ok(reader.map(|reader| Self {
            path,
            reader,
            set: UNKNOWN_SET,
            has_malformed_keys: Cell::new(false),
            outdated: None,
            is_behind: false,
            is_early_copy: false,
            running_micros: 0,
            layout,
        }))
    }

    fn cluster(&self) -> Option<ClusterId> {
        self.reader.identity.map(|it| it.cluster).or(self.layout.as_ref().map(|it| it.cluster))
    }

    /// The size of the drive's set, according to the drive's first settled entry.
    fn set_size(&self) -> Option<u8> {
        let registers = self.reader.registers(REGISTERS[0], REGISTERS[1], false);
        let mut sizes = registers.flat_map(|it| it.record.notes).map(|note| note.set_size);
        sizes.find(|size| (1..=DRIVES_MAX).contains(size))
    }
}

impl SourceDrives {
    /// Opens the drives in the volumes at `paths`, and the replaced drives in `aside` directories.
    pub fn open(
        paths: &[PathBuf],
        read_progress: ProgressReader,
        scratch: &Arc<ScratchSpace>,
        note: &dyn Fn(&str),
        searching: &SearchNote,
    ) -> Result<Self, SalvageError> {
        let mut all = Vec::new();
        let mut paths = paths.to_vec();
        let nested: BTreeSet<_> = paths.iter().flat_map(|path| pool_directories(path)).collect();
        paths.retain(|path| !nested.contains(path));
        paths.extend(nested);
        for path in &paths {
            note(&format!("reading the index of {}", path.display()));
            match SourceDrive::open(path, scratch, searching)? {
                Some(drive) => all.push(drive),
                None if !pool_directories(path).is_empty() => {}
                None => note(&format!("{}: no files of a drive were found", path.display())),
            }
        }
        let cluster = all.iter().find_map(SourceDrive::cluster);
        for path in paths.iter().flat_map(|path| aside_directories(path)) {
            // An error here is not fatal, because the operator cannot exclude this directory, and a
            // replaced drive does not count towards a read quorum.
            let opened = SourceDrive::open(&path, scratch, searching)
                .inspect_err(|error| note(&format!("{}; continuing without it", error.cause)));
            let Ok(Some(drive)) = opened else { continue };
            if drive.cluster().zip(cluster).is_some_and(|(own, given)| own != given) {
                note(&format!("{}: skipped because it is of another cluster", path.display()));
            } else {
                all.push(SourceDrive { outdated: Some("it was set aside"), ..drive });
            }
        }
        if !paths.is_empty() {
            check_one_cluster(&all)?;
        }
        let layouts = all.iter().filter_map(|drive| drive.layout.clone());
        let layout = layouts.reduce(|newest, other| newest.merged(&other));
        let has_all_sets = layout.is_some();
        let mut drives =
            Self { has_all_sets, all, layout, sets: [].into(), backup_started_micros: None };
        drives.assign_sets();
        drives.find_old_copies(read_progress);
        Ok(drives)
    }

    /// The drives of a set.
    pub fn of_set(&self, set: SetIndex) -> impl Iterator<Item = &SourceDrive> {
        self.all.iter().filter(move |drive| drive.set == set)
    }

    /// The number of a set's drives that are current, and intact for all keys of a range.
    pub fn witnesses(&self, set: SetIndex, start: &[u8], end: &[u8]) -> u8 {
        self.of_set(set).filter(|drive| drive.knows(start, end, Lsn(0))).count() as u8
    }

    /// Whether the [`Self::witnesses`] are a read quorum, so that each acknowledged write in the
    /// range is on one of them.
    pub fn covers(&self, set: SetIndex, start: &[u8], end: &[u8]) -> bool {
        self.sets.get(&set).is_some_and(|quorum| self.witnesses(set, start, end) >= quorum.read())
    }

    fn assign_sets(&mut self) {
        let mut memberships: Vec<SetLayout> = Vec::new();
        for drive in &self.all {
            memberships.extend(drive.layout.iter().flat_map(Layout::sets).cloned());
            memberships.extend(SetLayout::from_bytes(drive.reader.membership()));
        }
        memberships.sort_by_key(|set| set.epoch);
        let newest: BTreeMap<_, _> = memberships.iter().map(|set| (set.index, set)).collect();
        for drive in &mut self.all {
            let named = memberships.iter().rfind(|set| set.slot_of(drive.reader.id).is_some());
            let hint = drive.reader.identity.and_then(|identity| identity.set);
            drive.set = named.map(|set| set.index).or(hint).unwrap_or(UNKNOWN_SET);
        }
        let mut known: BTreeSet<_> = self.all.iter().map(|drive| drive.set).collect();
        known.extend(newest.keys());
        known.remove(&UNKNOWN_SET);
        for drive in &mut self.all {
            if drive.set == UNKNOWN_SET {
                drive.outdated.get_or_insert("its erasure set is unknown");
                drive.set = *known.first().filter(|_| known.len() == 1).unwrap_or(&UNKNOWN_SET);
            }
            if newest.get(&drive.set).is_some_and(|set| set.slot_of(drive.reader.id).is_none()) {
                drive.outdated.get_or_insert("it was replaced");
            }
        }
        let active = self.layout.iter().flat_map(Layout::active_sets).map(|set| set.index);
        for set in active.chain(self.all.iter().map(|drive| drive.set)) {
            let quorum = newest.get(&set).map_or_else(|| self.infer_quorum(set), |it| it.quorum());
            self.sets.insert(set, quorum);
        }
    }

    /// The quorums of a set whose membership is lost. If its drives do not show the set's size or
    /// parity, the value that needs the largest read quorum is assumed.
    fn infer_quorum(&self, set: SetIndex) -> Quorum {
        let size = self.of_set(set).find_map(SourceDrive::set_size).unwrap_or(DRIVES_MAX);
        let known = self.of_set(set).find_map(|drive| drive.reader.identity?.quorum(size));
        known
            .or(Quorum::new(size, Parity(Some(size / 2))))
            .expect("half of a set is a valid parity")
    }

    fn find_old_copies(&mut self, read_progress: ProgressReader) {
        let mut reached: BTreeMap<DriveId, DriveProgress> = BTreeMap::new();
        let age = |it: &SourceDrive| DriveProgress {
            open_count: it.reader.facts().open_count,
            batch: it.reader.last_batch(),
        };
        let mut cut_short = Vec::new();
        for drive in &mut self.all {
            for (id, progress, micros) in read_progress(drive.reader.disk()) {
                let highest = reached.entry(id).or_default();
                *highest = progress.max(*highest);
                drive.running_micros = drive.running_micros.max(micros);
                if id == drive.reader.id && progress > age(drive) {
                    cut_short.push(drive.path.clone());
                }
            }
        }
        self.all.sort_by_key(|drive| (drive.outdated.is_some(), std::cmp::Reverse(age(drive))));
        let mut given = BTreeSet::new();
        for drive in &mut self.all {
            if !given.insert(drive.reader.id) {
                drive.outdated.get_or_insert("another copy of it was given");
            }
            if cut_short.contains(&drive.path) {
                drive.outdated.get_or_insert(BEHIND);
            }
            drive.is_behind = reached.get(&drive.reader.id) > Some(&age(drive));
        }
        self.has_all_sets |= reached.keys().eq(&given);
    }
}

/// The `pool@N` subdirectories of a volume, which contain the drives that `adminctl pool widen` has
/// created.
fn pool_directories(volume: &Path) -> BTreeSet<PathBuf> {
    let entries = volume.read_dir().into_iter().flatten().flatten();
    let is_pool =
        |entry: &fs::DirEntry| entry.file_name().to_str().and_then(pool_of_directory).is_some();
    entries.filter(is_pool).map(|entry| entry.path()).collect()
}

fn aside_directories(drive: &Path) -> BTreeSet<PathBuf> {
    let entries = drive.join("aside").read_dir().into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}

fn check_one_cluster(drives: &[SourceDrive]) -> Result<(), SalvageError> {
    if drives.is_empty() {
        return Err(SalvageError::new(
            "none of the given directories is a Holdfast drive".to_owned(),
            "name the directories that contain log, runs and volumes",
        ));
    }
    let mut clusters: BTreeMap<ClusterId, Vec<String>> = BTreeMap::new();
    for drive in drives {
        if let Some(cluster) = drive.cluster() {
            clusters.entry(cluster).or_default().push(drive.path.display().to_string());
        }
    }
    if clusters.len() <= 1 {
        return Ok(());
    }
    let groups: Vec<_> =
        clusters.iter().map(|(id, paths)| format!("{id} has {}", paths.join(" "))).collect();
    Err(SalvageError::new(
        format!("the drives belong to different clusters: {}", groups.join(", and ")),
        "salvage one cluster at a time, each into its own directory",
    ))
}
