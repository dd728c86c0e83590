//! The directories of this node's drives: surveying them, formatting them, and writing the files
//! that the node stores on every drive. The methods block, so call them on a blocking thread.
//!
//! A *survey* finds out what a drive's directory contains, without opening the drive. A *widening*
//! moves a pool's objects to a new pool on the same disks. The old pool is *deletable* once it is
//! retired and empty.
//!
//! [`crate::cluster::bootstrap`] explains the two steps of formatting. Between the steps, a
//! directory contains `layout.proposed`. A formatted drive has the files `identity` and `layout`.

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
use holdfast_placement::Layout;
use holdfast_types::{
    ClusterId, ClusterLevel, DriveId, NodeIndex, SetIndex, SharedLevel, drive_path::volume_of,
    seam::Clock,
};

use crate::{
    drives::{
        covering_mounts::KnownLocations,
        directory_contents::{
            DirectoryContents, SurveyedDirectory, may_format, read_layout, survey_directory,
        },
        file_names::{LAYOUT, LAYOUT_COPY, PROPOSED},
        layout_document::LayoutDocument,
        path_checks::{DirectoryRules, MissingDisk, PreviousDrive},
        storage::Storage,
        unlisted_drives,
        volume_contents::{DirectoryPlan, initial_directories, is_deletable},
    },
    failure::FatalError,
    system::sizing::shared_segment_bytes,
};

/// How long a starting node waits for the kernel to release the directory locks of a killed
/// process.
const FREE_WITHIN: Duration = Duration::from_secs(5);

/// The drive directories of this node.
pub struct DriveDirectories {
    storage: Arc<dyn Storage>,
    /// The volumes that the node was started with.
    volumes: Vec<String>,
    /// The directories in use, which change when a pool is widened.
    paths: Mutex<Vec<String>>,
    /// The directories that this process created at startup. They cannot be mount points whose
    /// disks are missing.
    made: BTreeSet<String>,
    clock: Arc<dyn Clock>,
    rules: DirectoryRules,
    options: DriveOptions,
    /// Held while directories are changed. A call from the first node and this node's own startup
    /// may both complete a formatting, and a drive must not be formatted while it is open.
    changing: Mutex<()>,
    /// Locks on the directories, held until the drives are open. An open drive holds its own lock
    /// and releases it if it fails, so that its disk can be unmounted.
    claims: Mutex<Vec<Arc<dyn Disk>>>,
    /// The last locations of this node's drives ([`crate::drives::incarnations`]); `None` until a
    /// cluster is known.
    past: Mutex<Option<KnownLocations>>,
    /// The cluster that this node serves, once it is known.
    cluster: OnceLock<ClusterId>,
}

/// Waits up to `FREE_WITHIN` while another process has locked all drives in the volumes `paths`.
/// Returns `paths`.
#[dyn_async]
pub async fn wait_free(storage: &dyn Storage, paths: Vec<String>) -> Vec<String> {
    let begun = Instant::now();
    let drives: Vec<_> = paths.iter().flat_map(|path| initial_directories(storage, path)).collect();
    let is_taken = || !drives.is_empty() && drives.iter().all(|path| storage.is_locked(path));
    while is_taken() && begun.elapsed() < FREE_WITHIN {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    paths
}

impl DriveDirectories {
    /// Locks the directories in `volumes`. A node that has no drive yet also creates the missing
    /// ones.
    ///
    /// # Errors
    /// [`FatalError`] in these cases:
    ///
    /// - Two paths are the same directory.
    /// - Another process has locked all directories. If it has locked only some, the node starts,
    ///   because that process may be unable to exit and the remaining drives can serve.
    /// - The node has no drive, a directory fails the mount checks, and waiting cannot help.
    /// - The bucket requests in a volume without a drive cannot be recorded
    ///   ([`crate::drives::bucket_directories`]).
    pub fn prepare(
        storage: Arc<dyn Storage>,
        mut volumes: Vec<String>,
        rules: DirectoryRules,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, FatalError> {
        for volume in &mut volumes {
            volume.truncate(volume_of(volume).len());
        }
        let mut paths: Vec<_> =
            volumes.iter().flat_map(|volume| initial_directories(&*storage, volume)).collect();
        if !paths.iter().any(|path| storage.has_drive(path)) {
            for path in unlisted_drives::find(&*storage, &volumes) {
                tracing::warn!("the volumes have no drive, but {path} belongs to their pool");
                paths.push(path);
            }
        }
        let made = storage.prepare(&paths, rules)?;
        // A directory that cannot be locked is surveyed as unusable.
        let claims = paths.iter().filter_map(|path| storage.open(path).ok()).collect();
        let claims = Mutex::new(claims);
        // A new drive gets the cluster's level when it is opened.
        let level = SharedLevel::new(ClusterLevel::FLOOR);
        let options = DriveOptions { level, ..DriveOptions::default() };
        let (changing, past, cluster) = (Mutex::default(), Mutex::default(), OnceLock::new());
        let paths = Mutex::new(paths);
        Ok(Self {
            storage,
            claims,
            volumes,
            paths,
            made,
            clock,
            rules,
            options,
            changing,
            past,
            cluster,
        })
    }

    /// Limits the log segment size for formatting new drives. `later` has the segment sizes that
    /// the drives will use once they are open, and the smallest is the limit. If a drive's first
    /// segments were longer than its later ones, a full drive would have no space to compact the
    /// first ones.
    pub fn limit_segment_bytes(&mut self, later: impl Iterator<Item = u64>) {
        self.options.segment_bytes = later.fold(self.options.segment_bytes, u64::min);
    }

    /// Records the cluster that this node serves. From now on, drives of other clusters are not
    /// written to.
    pub fn set_cluster(&self, cluster: ClusterId) {
        assert_eq!(*self.cluster.get_or_init(|| cluster), cluster, "a node serves one cluster");
    }

    /// The cluster that this node serves, once it is known.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.cluster.get().copied()
    }

    /// Whether this node knows its cluster, and therefore which drives are its own.
    #[must_use]
    pub(crate) fn has_cluster(&self) -> bool {
        self.cluster.get().is_some()
    }

    /// Records the last location of each directory's drive. Call it only once the cluster is known.
    pub(crate) fn remember(&self, past: KnownLocations) {
        *self.past.lock().unwrap_or_else(PoisonError::into_inner) = Some(past);
    }

    fn past(&self) -> Option<KnownLocations> {
        self.past.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Drops the startup locks. Open drives hold their own.
    pub fn release(&self) {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// The storage that has the directories.
    pub fn storage(&self) -> &dyn Storage {
        &*self.storage
    }

    /// Surveys one directory, without checking its mount.
    pub(crate) fn contents(&self, path: &str) -> DirectoryContents {
        survey_directory(self.storage(), path)
    }

    /// Whether `adminctl drive accept` has begun on a drive and has not finished. Blocks.
    pub(crate) fn is_being_accepted(&self, path: &str) -> bool {
        self.storage().open(path).is_ok_and(|disk| holdfast_drive::acceptance::is_marked(&*disk))
    }

    /// The paths of the directories.
    #[must_use]
    pub fn paths(&self) -> Vec<String> {
        self.paths.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The paths of the directories, followed by those of `more` that are not among them.
    fn paths_with(&self, more: &[String]) -> Vec<String> {
        let mut paths = self.paths();
        let more: Vec<_> = more.iter().filter(|path| !paths.contains(path)).cloned().collect();
        paths.extend(more);
        paths
    }

    fn set_paths(&self, paths: Vec<String>) {
        *self.paths.lock().unwrap_or_else(PoisonError::into_inner) = paths;
    }

    /// Sets the directories in use to those that node `me` has under `layout`. Returns the node's
    /// other directories that contain the files of a deletable pool.
    pub fn follow(&self, layout: &Layout, me: NodeIndex) -> Vec<String> {
        let plan = DirectoryPlan::new(self.storage(), &self.volumes, layout, me);
        self.set_paths(plan.in_use);
        plan.deletable
    }

    /// Deletes the files of a closed drive, if they are those of a deletable pool (INV-WIDEN-1).
    pub(crate) fn delete_drive(&self, path: &str, layout: &Layout) -> Result<(), String> {
        let _alone = self.alone();
        let directory = SurveyedDirectory { path: path.to_owned(), found: self.contents(path) };
        if !is_deletable(layout, &directory) {
            return Ok(());
        }
        tracing::info!(path, "deleting the files of a drive whose pool is empty and retired");
        self.storage.delete_drive(path).map_err(|error| {
            format!(
                "cannot delete the files of the retired drive {path}: {error}; check its disk and \
                 permissions"
            )
        })
    }

    /// Whether drives may share a disk, or be on the system disk (`--allow-root-disk`).
    pub(crate) const fn allows_any_disk(&self) -> bool {
        self.rules.allows_system
    }

    /// The directories that may contain bucket requests ([`crate::drives::bucket_directories`]).
    #[must_use]
    pub fn asking(&self) -> Vec<String> {
        if self.rules.takes_buckets { self.volumes.clone() } else { Vec::new() }
    }

    /// Surveys every directory, and reports those that fail the mount checks as missing.
    #[must_use]
    pub fn survey(&self) -> Vec<SurveyedDirectory> {
        self.survey_with(&[])
    }

    /// As [`Self::survey`], but treats the directories in `more` as this node's too.
    pub(crate) fn survey_with(&self, more: &[String]) -> Vec<SurveyedDirectory> {
        let paths = self.paths_with(more);
        let one = |path: &String| {
            let mut found = self.contents(path);
            // If a volume is unusable, its blank subdirectory for a pool is unusable too.
            if found == DirectoryContents::Blank
                && volume_of(path) != path
                && let unusable @ DirectoryContents::Unusable(_) = self.contents(volume_of(path))
            {
                found = unusable;
            }
            SurveyedDirectory { path: path.clone(), found }
        };
        let mut surveyed: Vec<SurveyedDirectory> = paths.iter().map(one).collect();
        let is_drive = |one: &&SurveyedDirectory| {
            !matches!(one.found, DirectoryContents::Blank | DirectoryContents::Remains)
        };
        let drives: Vec<_> = surveyed.iter().filter(is_drive).map(|one| &one.path).collect();
        let mut missing =
            self.missing(&paths, |path| drives.iter().any(|drive| *drive == path), false);
        for one in &mut surveyed {
            if let Some(MissingDisk { why, .. }) = missing.remove(&one.path) {
                one.found = DirectoryContents::Missing(why.line());
            } else if matches!(one.found, DirectoryContents::Blank | DirectoryContents::Remains)
                && let Some(why) = self.storage.mount_obstacle(&one.path, self.past().as_ref())
            {
                one.found = DirectoryContents::Missing(why.line());
            }
        }
        surveyed
    }

    /// As [`Self::survey`], and also returns the permission error of each directory whose files
    /// this user cannot use.
    #[must_use]
    pub(crate) fn survey_with_permissions(
        &self,
    ) -> (Vec<SurveyedDirectory>, BTreeMap<String, String>) {
        let closed =
            |path: &String| Some((path.clone(), self.storage.permission_obstacle(path)?.line()));
        let surveyed = self.survey();
        let has_files = |one: &&SurveyedDirectory| {
            !matches!(one.found, DirectoryContents::Blank | DirectoryContents::Missing(_))
        };
        let paths = surveyed.iter().filter(has_files).map(|one| &one.path);
        let closed = paths.filter_map(closed).collect();
        (surveyed, closed)
    }

    /// Step 1 of formatting: stores `document` as the proposal in every directory. If a crash
    /// leaves it in only some of them, the first node proposes again.
    ///
    /// # Errors
    /// Why a directory cannot be formatted or written. Nothing is formatted then.
    pub fn propose(&self, document: &LayoutDocument) -> Result<(), String> {
        let _alone = self.alone();
        keep_proposal(self.storage(), &self.survey(), document)
    }

    /// Step 1 for a joining pool. Stores the proposal in this node's directories for the pool,
    /// except those that are already formatted as the pool's drives. The node's own volumes must
    /// name all these directories, unless the pool is the target of a widening.
    ///
    /// # Errors
    /// As [`Self::propose`].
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
        let slots = || layout.pools[pool].slots().filter(|slot| slot.node == me);
        let added = slots().filter(|_| layout.pools[pool].widens.is_some());
        let added: Vec<_> = added.map(|slot| slot.path.clone()).collect();
        let surveyed = self.survey_with(&added);
        // A late message must not give a wiped drive its old identity after the pool has joined.
        let is_newer = |directory: &SurveyedDirectory| match &directory.found {
            DirectoryContents::Formatted { document: Some(known), .. } => {
                known.layout.cluster == layout.cluster
                    && known.layout.generation > layout.generation
            }
            _ => false,
        };
        if surveyed.iter().any(is_newer) {
            return Err("the layout has changed meanwhile; retry".to_owned());
        }
        let mut unformatted = Vec::new();
        for slot in slots() {
            let directory = surveyed.iter().find(|directory| directory.path == slot.path);
            let directory =
                directory.ok_or_else(|| format!("{} is not in its volumes", slot.path))?;
            match directory.found {
                DirectoryContents::Formatted { drive, .. } if drive == slot.drive => {}
                _ => unformatted.push(directory.clone()),
            }
        }
        keep_proposal(self.storage(), &unformatted, document)?;
        self.set_paths(self.paths_with(&added));
        Ok(())
    }

    /// Step 2 of formatting: every directory that holds `document` as its proposal becomes the
    /// drive that the layout names for it. Other directories are not formatted, so the call can be
    /// repeated.
    ///
    /// # Errors
    /// When a directory cannot be formatted. The others are still formatted.
    pub fn commit(&self, document: &LayoutDocument, me: NodeIndex) -> Result<(), String> {
        let _alone = self.alone();
        let mut failed = Vec::new();
        for surveyed in self.survey() {
            let done = match &surveyed.found {
                found if may_format(found, document) => self.format(&surveyed.path, document, me),
                DirectoryContents::Formatted { cluster, .. }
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

    /// Formats a blank directory as the drive `fresh`, which joins an existing set. The layout is
    /// written first and the identity last, so a crash in between leaves
    /// [`DirectoryContents::Remains`], which the reconciler sets aside.
    ///
    /// # Errors
    /// When the directory is not blank, or its file system fails.
    pub(crate) fn format_joining(
        &self,
        path: &str,
        fresh: DriveId,
        set: SetIndex,
        document: &LayoutDocument,
    ) -> Result<(), String> {
        let _alone = self.alone();
        if self.contents(path) != DirectoryContents::Blank {
            return Err(format!("cannot format drive {path}: it is not empty"));
        }
        let parity = document.layout.set(set).ok_or("the layout lacks the drive's set")?.parity;
        let disk = self.storage.open(path).map_err(|error| error.to_string())?;
        replace_file(&*disk, LAYOUT, &document.bytes).map_err(|error| error.to_string())?;
        let identity = Identity {
            drive: fresh,
            cluster: document.layout.cluster,
            set: Some(set),
            parity,
            formatted_at: self.clock.wall_micros(),
        };
        Drive::format_as(
            &disk,
            &identity,
            &self.options_at(path, &document.layout),
            Standing::Joining,
        )
        .map_err(|error| error.to_string())
    }

    /// Checks that a new drive can be created at `path` before it gets a slot: the disk is mounted,
    /// and this process can write there. If an operator asked for the drive (`is_ordered`), the
    /// directory may be on a different file system than the previous drive was.
    ///
    /// # Errors
    /// The cause and the fix, in one line.
    pub(crate) fn check_new_drive_path(&self, path: &str, is_ordered: bool) -> Result<(), String> {
        let _alone = self.alone();
        let has_drive = |path: &str| {
            !matches!(self.contents(path), DirectoryContents::Blank | DirectoryContents::Remains)
        };
        if let Some(MissingDisk { why, .. }) =
            self.missing(&self.paths(), has_drive, is_ordered).get(path)
        {
            return Err(why.line());
        }
        if !is_ordered && let Some(why) = self.storage.mount_obstacle(path, self.past().as_ref()) {
            return Err(why.line());
        }
        self.storage
            .check_writable(path)
            .map_err(|error| format!("cannot write to {path}: {error}"))
    }

    /// The directories in which no drive may be created or opened. If an operator asked for a new
    /// drive (`is_ordered`), the location of the previous one is ignored.
    fn missing(
        &self,
        paths: &[String],
        has_drive: impl Fn(&str) -> bool,
        is_ordered: bool,
    ) -> HashMap<String, MissingDisk> {
        let past = self.past();
        let past = |volume: &str| {
            let is_new = |it: &&KnownLocations| {
                it.in_use.as_ref().is_some_and(|used| !used.contains(volume))
            };
            match past.as_ref().filter(|known| !is_new(known)) {
                _ if is_ordered => PreviousDrive::Ordered,
                None if self.made.contains(volume) => PreviousDrive::NoDirectory,
                None => PreviousDrive::NoCluster,
                Some(known) => {
                    match known.last.iter().find(|(path, _)| volume_of(path) == volume) {
                        Some((_, last)) => PreviousDrive::LastPath(last.within.clone()),
                        None => PreviousDrive::Unknown,
                    }
                }
            }
        };
        self.storage.missing_disks(paths, self.rules, &past, &has_drive)
    }

    /// Moves a drive's files, unchanged, to a subdirectory of `aside`, so that its directory is
    /// blank.
    ///
    /// # Errors
    /// When there is a file that is not a drive's, or the file system fails.
    pub fn set_aside(&self, path: &str) -> Result<(), String> {
        let _alone = self.alone();
        self.storage.set_aside(path)
    }

    /// Writes the current layout to each of this node's drives of the cluster on which a copy is
    /// corrupt, missing or outdated.
    pub(crate) fn rewrite_layout(&self, document: &LayoutDocument) {
        let _alone = self.alone();
        for surveyed in self.survey() {
            let DirectoryContents::Formatted { cluster, .. } = &surveyed.found else { continue };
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

    /// Writes a file to each of this node's drives of the cluster. Returns the number of drives
    /// that have it now, and the last error if any write failed.
    pub fn keep(&self, name: &str, bytes: &[u8]) -> (usize, Option<String>) {
        let _alone = self.alone();
        let (mut kept, mut why) = (0, None);
        let is_ours = |found: &DirectoryContents| match found {
            DirectoryContents::Formatted { cluster, .. } => {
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

    /// The options with which a drive is formatted.
    fn options_at(&self, path: &str, layout: &Layout) -> DriveOptions {
        let mut options = self.options.clone();
        if let Some(disk) = layout.widening().and_then(|_| self.storage.file_system(path)) {
            options.segment_bytes =
                options.segment_bytes.min(shared_segment_bytes(disk.capacity_bytes));
        }
        options
    }

    /// Takes the lock for changing directories. Poisoning is ignored, because the lock guards no
    /// value that a panic could leave half changed.
    fn alone(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Formats one directory, in this order:
    ///
    /// 1. Write the drive's files, with the identity last. A crash before that leaves the proposal,
    ///    and formatting is repeated.
    /// 2. Rename the proposal to `layout`. A crash before that leaves a drive whose layout is still
    ///    read from `layout.proposed`.
    fn format(&self, path: &str, document: &LayoutDocument, me: NodeIndex) -> Result<(), String> {
        let layout = &document.layout;
        let Some((set, at)) = layout.slot_at(me, path) else {
            return Err(format!("cannot format drive {path}: the layout has no drive there"));
        };
        let identity = Identity {
            drive: set.drives[at].drive,
            cluster: layout.cluster,
            set: Some(set.index),
            parity: set.parity,
            formatted_at: self.clock.wall_micros(),
        };
        let disk = self.storage.open(path).map_err(|error| error.to_string())?;
        Drive::format(&disk, &identity, &self.options_at(path, layout))
            .map_err(|error| error.to_string())?;
        settle_layout(self.storage(), path)
    }
}

/// Stores `document` as the proposal in each of `directories`. Stores nothing unless all of them
/// can be formatted.
fn keep_proposal(
    storage: &dyn Storage,
    directories: &[SurveyedDirectory],
    document: &LayoutDocument,
) -> Result<(), String> {
    if let Some(obstacle) = directories.iter().find_map(SurveyedDirectory::formatting_obstacle) {
        return Err(obstacle);
    }
    for SurveyedDirectory { path, .. } in directories {
        storage.create(path).map_err(|error| format!("cannot create {path}: {error}"))?;
        let disk = storage.open(path).map_err(|error| error.to_string())?;
        replace_file(&*disk, PROPOSED, &document.bytes).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Renames `layout.proposed` to `layout` on a formatted drive, unless that is done already.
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
