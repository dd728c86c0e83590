//! The folders of this node's drives before the drives are opened: their contents, and the two steps of formatting (see
//! [`crate::cluster::bootstrap`]). The functions block, and belong on a thread for that.
//!
//! A formatted drive has the files `identity` and `layout`. Between the steps it has `layout.proposed`.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::{Duration, Instant},
};

use holdfast_drive::{
    Drive, DriveOptions, Identity,
    device::{Disk, replace_file},
};
use holdfast_drive_api::Standing;
use holdfast_macros::dyn_async;
use holdfast_types::{ClusterId, DriveId, NodeIndex, SetIndex, SharedLevel, seam::Clock};

use crate::{
    drives::{
        covering_mounts::KnownLocations,
        file_names::{LAYOUT, LAYOUT_COPY, PROPOSED},
        folder_contents::{FolderContents, SurveyedFolder, may_format, read_layout, survey_folder},
        layout_document::LayoutDocument,
        path_checks::{FolderRules, MissingDisk, PreviousDrive},
        storage::Storage,
    },
    failure::FatalError,
    system::sizing::Sizes,
};

/// The system needs some time to release the folders of a killed process. The node waits this long for them.
const FREE_WITHIN: Duration = Duration::from_secs(5);

/// The folders of this node.
pub struct Folders {
    storage: Arc<dyn Storage>,
    paths: Vec<String>,
    /// Those that this process has made where none were: no disk is mounted there later.
    made: BTreeSet<String>,
    clock: Arc<dyn Clock>,
    rules: FolderRules,
    options: DriveOptions,
    /// Held while folders are changed. The first node's call and this node's own start may both complete a formatting,
    /// and a drive must not be formatted under an open one.
    changing: Mutex<()>,
    /// Claims on the folders until the drives are open. Drives claim their folders themselves, and release them when
    /// they fail, so that the disks can be unmounted.
    claims: Mutex<Vec<Arc<dyn Disk>>>,
    /// Where this node's drives were last ([`crate::drives::incarnations`]); `None` until a cluster
    /// is known.
    past: Mutex<Option<KnownLocations>>,
    /// The cluster that this node serves, once it is known.
    cluster: OnceLock<ClusterId>,
}

/// Waits while another process uses all folders of this node, for a limited time, and returns them.
#[dyn_async]
pub async fn wait_free(storage: &dyn Storage, paths: Vec<String>) -> Vec<String> {
    let begun = Instant::now();
    let is_taken = || !paths.is_empty() && paths.iter().all(|path| storage.is_locked(path));
    while is_taken() && begun.elapsed() < FREE_WITHIN {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    paths
}

impl Folders {
    /// Claims the folders at `paths`. A node that has no drive yet also creates missing ones.
    ///
    /// # Errors
    /// [`FatalError`] for a folder where no drive may be made and no disk will be mounted later, and when another process
    /// uses all folders. Another process may keep a single folder, for it may be unable to end; the other drives serve.
    pub fn prepare(
        storage: Arc<dyn Storage>,
        paths: Vec<String>,
        rules: FolderRules,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, FatalError> {
        let made = storage.prepare(&paths, rules)?;
        // A folder that cannot be claimed is surveyed as unusable.
        let claims = paths.iter().filter_map(|path| storage.open(path).ok()).collect();
        let claims = Mutex::new(claims);
        // A new drive gets the cluster's level when it is opened.
        let options = DriveOptions { level: SharedLevel::default(), ..DriveOptions::default() };
        let (changing, past, cluster) = (Mutex::default(), Mutex::default(), OnceLock::new());
        Ok(Self { storage, claims, paths, made, clock, rules, options, changing, past, cluster })
    }

    /// Limits the size of the log segments that a new drive is formatted with. A full drive has no
    /// space to compact segments that are longer than those it writes later.
    pub fn limit_segment_bytes(&mut self, sizes: &Sizes) {
        let later = sizes.drives.iter().map(|drive| drive.segment_bytes);
        self.options.segment_bytes = later.fold(self.options.segment_bytes, u64::min);
    }

    /// From now on this node serves a cluster, and writes nothing to drives of others.
    pub fn belong(&self, cluster: ClusterId) {
        assert_eq!(*self.cluster.get_or_init(|| cluster), cluster, "a node serves one cluster");
    }

    /// The cluster that this node serves, once it is known.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.cluster.get().copied()
    }

    /// Whether it is known which drives are this node's.
    #[must_use]
    pub(crate) fn has_cluster(&self) -> bool {
        self.cluster.get().is_some()
    }

    /// Stores where the drives of this node were last, by folder, once the cluster is known.
    pub(crate) fn remember(&self, past: KnownLocations) {
        *self.past.lock().unwrap_or_else(PoisonError::into_inner) = Some(past);
    }

    fn past(&self) -> Option<KnownLocations> {
        self.past.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Releases the folders for the drives that are open in them.
    pub fn release(&self) {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// The storage that has the directories.
    pub fn storage(&self) -> &dyn Storage {
        &*self.storage
    }

    /// Surveys one directory, without checking its mount.
    pub(crate) fn contents(&self, path: &str) -> FolderContents {
        survey_folder(self.storage(), path)
    }

    /// Whether `adminctl drive accept` has begun on a drive and has not finished. Blocks.
    pub(crate) fn is_being_accepted(&self, path: &str) -> bool {
        self.storage().open(path).is_ok_and(|disk| holdfast_drive::acceptance::is_marked(&*disk))
    }

    /// The folders' paths.
    #[must_use]
    pub fn paths(&self) -> &[String] {
        &self.paths
    }

    /// The folders that may ask for buckets.
    #[must_use]
    pub fn asking(&self) -> Vec<String> {
        if self.rules.takes_buckets { self.paths.clone() } else { Vec::new() }
    }

    /// Surveys every folder.
    #[must_use]
    pub fn survey(&self) -> Vec<SurveyedFolder> {
        let one = |path: &String| SurveyedFolder { path: path.clone(), found: self.contents(path) };
        let mut surveyed: Vec<SurveyedFolder> = self.paths.iter().map(one).collect();
        let is_drive = |one: &&SurveyedFolder| {
            !matches!(one.found, FolderContents::Blank | FolderContents::Remains)
        };
        let drives: Vec<_> = surveyed.iter().filter(is_drive).map(|one| &one.path).collect();
        let mut missing = self.missing(|path| drives.iter().any(|drive| *drive == path), false);
        for one in &mut surveyed {
            if let Some(MissingDisk { why, .. }) = missing.remove(&one.path) {
                one.found = FolderContents::Missing(why.line());
            } else if matches!(one.found, FolderContents::Blank | FolderContents::Remains)
                && let Some(why) = self.storage.mount_obstacle(&one.path, self.past().as_ref())
            {
                one.found = FolderContents::Missing(why.line());
            }
        }
        surveyed
    }

    /// As [`Self::survey`], with the reason why this user cannot use the files, by folder.
    #[must_use]
    pub(crate) fn survey_rights(&self) -> (Vec<SurveyedFolder>, BTreeMap<String, String>) {
        let closed =
            |path: &String| Some((path.clone(), self.storage.permission_obstacle(path)?.line()));
        let surveyed = self.survey();
        let has_files = |one: &&SurveyedFolder| {
            !matches!(one.found, FolderContents::Blank | FolderContents::Missing(_))
        };
        let paths = surveyed.iter().filter(has_files).map(|one| &one.path);
        let closed = paths.filter_map(closed).collect();
        (surveyed, closed)
    }

    /// Step 1 of formatting: every folder keeps `document` as proposed. After a crash some folders have it, and the
    /// first node proposes again.
    ///
    /// # Errors
    /// The obstacle. Nothing is formatted then.
    pub fn propose(&self, document: &LayoutDocument) -> Result<(), String> {
        let _alone = self.alone();
        keep_proposal(self.storage(), &self.survey(), document)
    }

    /// Step 1 for a joining pool. It concerns only the pool's directories that are not its drives
    /// yet, and only directories that this node's own volumes name.
    ///
    /// # Errors
    /// The obstacle. Nothing is formatted then.
    pub(crate) fn propose_pool(
        &self,
        document: &LayoutDocument,
        pool: usize,
        me: NodeIndex,
    ) -> Result<(), String> {
        let _alone = self.alone();
        let layout = &document.layout;
        if self.cluster().is_some_and(|ours| ours != layout.cluster) {
            return Err("it belongs to another cluster".to_owned());
        }
        let surveyed = self.survey();
        // A late message must not give a wiped drive its old identity after the pool has joined.
        let is_newer = |folder: &SurveyedFolder| match &folder.found {
            FolderContents::Formatted { document: Some(known), .. } => {
                known.layout.cluster == layout.cluster
                    && known.layout.generation > layout.generation
            }
            _ => false,
        };
        if surveyed.iter().any(is_newer) {
            return Err("the layout has changed meanwhile; retry".to_owned());
        }
        let mut unformatted = Vec::new();
        for slot in layout.pools[pool].slots().filter(|slot| slot.node == me) {
            let folder = surveyed.iter().find(|folder| folder.path == slot.path);
            let folder = folder.ok_or_else(|| format!("{} is not in its volumes", slot.path))?;
            match folder.found {
                FolderContents::Formatted { drive, .. } if drive == slot.drive => {}
                _ => unformatted.push(folder.clone()),
            }
        }
        keep_proposal(self.storage(), &unformatted, document)
    }

    /// Step 2 of formatting: every folder that keeps `document` as proposed becomes the drive that it names. Repeating
    /// this is harmless, and other folders stay as they are.
    ///
    /// # Errors
    /// When a folder cannot be formatted. The others are formatted nevertheless.
    pub fn commit(&self, document: &LayoutDocument, me: NodeIndex) -> Result<(), String> {
        let _alone = self.alone();
        let mut failed = Vec::new();
        for surveyed in self.survey() {
            let done = match &surveyed.found {
                found if may_format(found, document) => self.format(&surveyed.path, document, me),
                FolderContents::Formatted { cluster, .. }
                    if *cluster == document.layout.cluster =>
                {
                    settle_layout(self.storage(), &surveyed.path)
                }
                _ => Ok(()),
            };
            failed.extend(done.err());
        }
        if failed.is_empty() { Ok(()) } else { Err(failed.join("; ")) }
    }

    /// Makes a blank folder the joining drive `fresh` of an existing set. The layout is written first and the identity
    /// last. A crash in between leaves remains, which are set aside.
    ///
    /// # Errors
    /// When the folder is not blank, or its file system fails.
    pub(crate) fn format_joining(
        &self,
        path: &str,
        fresh: DriveId,
        set: SetIndex,
        document: &LayoutDocument,
    ) -> Result<(), String> {
        let _alone = self.alone();
        if self.contents(path) != FolderContents::Blank {
            return Err(format!("cannot format drive {path}: it is not empty"));
        }
        let disk = self.storage.open(path).map_err(|error| error.to_string())?;
        replace_file(&*disk, LAYOUT, &document.bytes).map_err(|error| error.to_string())?;
        let identity = Identity {
            drive: fresh,
            cluster: document.layout.cluster,
            set: Some(set),
            formatted_at: self.clock.wall_micros(),
        };
        Drive::format_as(&disk, &identity, &self.options, Standing::Joining)
            .map_err(|error| error.to_string())
    }

    /// Checks that a new drive can be made at a path before a slot is given to it: its disk is mounted, and this
    /// process can write there. When a person `ordered` the drive, the folder may be on another file system than the
    /// last drive's.
    ///
    /// # Errors
    /// Cause and cure in one line.
    pub(crate) fn try_place(&self, path: &str, is_ordered: bool) -> Result<(), String> {
        let _alone = self.alone();
        let has_drive = |path: &str| {
            !matches!(self.contents(path), FolderContents::Blank | FolderContents::Remains)
        };
        if let Some(MissingDisk { why, .. }) = self.missing(has_drive, is_ordered).get(path) {
            return Err(why.line());
        }
        if !is_ordered && let Some(why) = self.storage.mount_obstacle(path, self.past().as_ref()) {
            return Err(why.line());
        }
        self.storage
            .check_writable(path)
            .map_err(|error| format!("cannot write to {path}: {error}"))
    }

    /// The folders where no new drive may be made. When a person ordered one, the location of the last drive does not
    /// matter.
    fn missing(
        &self,
        has_drive: impl Fn(&str) -> bool,
        is_ordered: bool,
    ) -> HashMap<String, MissingDisk> {
        let past = self.past();
        let past = |path: &str| match past.as_ref().filter(|_| !is_ordered) {
            None if is_ordered => PreviousDrive::Ordered,
            None if self.made.contains(path) => PreviousDrive::NoFolder,
            None => PreviousDrive::NoCluster,
            Some(known) => match known.last.get(path) {
                Some(last) => PreviousDrive::LayAt(last.within.clone()),
                None => PreviousDrive::Unknown,
            },
        };
        self.storage.missing_disks(&self.paths, self.rules, &past, &has_drive)
    }

    /// Moves a drive's files to a folder within its folder, unchanged, so that the folder is blank.
    ///
    /// # Errors
    /// When there is a file that is not a drive's, or the file system fails.
    pub fn set_aside(&self, path: &str) -> Result<(), String> {
        let _alone = self.alone();
        self.storage.set_aside(path)
    }

    /// Writes the layout in force to every drive of the cluster where a copy is corrupt,
    /// missing or outdated.
    pub(crate) fn rewrite_layout(&self, document: &LayoutDocument) {
        let _alone = self.alone();
        for surveyed in self.survey() {
            let FolderContents::Formatted { cluster, .. } = &surveyed.found else { continue };
            if *cluster != document.layout.cluster {
                continue;
            }
            let written = self.storage.open(&surveyed.path).and_then(|disk| {
                [LAYOUT, LAYOUT_COPY].into_iter().try_for_each(|name| {
                    match read_layout(&*disk, name) {
                        Ok(Some(known)) if known.layout == document.layout => Ok(()),
                        _ => replace_file(&*disk, name, &document.bytes),
                    }
                })
            });
            if let Err(error) = written {
                tracing::warn!(path = surveyed.path, %error, "cannot write the layout");
            }
        }
    }

    /// Writes a file into the folder of every drive of this node's cluster. Returns how many drives have it now, and why
    /// others do not.
    pub fn keep(&self, name: &str, bytes: &[u8]) -> (usize, Option<String>) {
        let _alone = self.alone();
        let (mut kept, mut why) = (0, None);
        let is_ours = |found: &FolderContents| match found {
            FolderContents::Formatted { cluster, .. } => {
                self.cluster.get().is_none_or(|ours| ours == cluster)
            }
            _ => false,
        };
        for surveyed in self.survey() {
            if is_ours(&surveyed.found) {
                let disk = self.storage.open(&surveyed.path);
                match disk.and_then(|disk| replace_file(&*disk, name, bytes)) {
                    Ok(()) => kept += 1,
                    Err(error) => why = Some(error.to_string()),
                }
            }
        }
        (kept, why)
    }

    /// The lock guards no value that a panic could leave half changed.
    fn alone(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// 1. The drive's files and, last, its identity: a crash before leaves a proposal, which is taken
    ///    up again; a crash after leaves a drive whose layout is still named proposed.
    /// 2. The layout gets its name.
    fn format(&self, path: &str, document: &LayoutDocument, me: NodeIndex) -> Result<(), String> {
        let layout = &document.layout;
        let slot = layout.slot_at(me, path).map(|(set, at)| (set.drives[at].drive, set.index));
        let Some((drive, set)) = slot else {
            return Err(format!("cannot format drive {path}: the layout has no drive there"));
        };
        let identity = Identity {
            drive,
            cluster: layout.cluster,
            set: Some(set),
            formatted_at: self.clock.wall_micros(),
        };
        let disk = self.storage.open(path).map_err(|error| error.to_string())?;
        Drive::format(&disk, &identity, &self.options).map_err(|error| error.to_string())?;
        settle_layout(self.storage(), path)
    }
}

/// Stores `document` as proposed in all of these directories, if all can be formatted.
fn keep_proposal(
    storage: &dyn Storage,
    folders: &[SurveyedFolder],
    document: &LayoutDocument,
) -> Result<(), String> {
    if let Some(obstacle) = folders.iter().find_map(SurveyedFolder::formatting_obstacle) {
        return Err(obstacle);
    }
    for SurveyedFolder { path, .. } in folders {
        storage.create(path).map_err(|error| format!("cannot create {path}: {error}"))?;
        let disk = storage.open(path).map_err(|error| error.to_string())?;
        replace_file(&*disk, PROPOSED, &document.bytes).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Renames the layout of a formatted drive that still has the name of a proposal.
fn settle_layout(storage: &dyn Storage, path: &str) -> Result<(), String> {
    let disk = storage.open(path).map_err(|error| error.to_string())?;
    match disk.rename(PROPOSED, LAYOUT) {
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error.to_string()),
        Ok(()) => disk.sync_dir("").map_err(|error| error.to_string()),
    }
}

#[cfg(test)]
mod tests;
