//! The worker that deletes the old files of a drive that was replaced in place, when the new drive
//! needs their space (INV-MEMBER-10).
//!
//! The files stay in the drive's subdirectory `aside` while the disk has at least as much free
//! space as they take. Before deleting them, the worker checks that all objects of the set are
//! readable. That check does not cover keys that the set has lost, so files that may contain such
//! keys are never deleted.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_drive::host::supervisor::NodeHandle;
use holdfast_engine::Engine;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_types::{DriveId, SetEpoch, SetIndex, drive_path::volume_of};
use tokio::time::Instant;

use crate::{
    drives::{directories::DriveDirectories, directory_contents::DirectoryContents},
    reconciler::Reconciler,
};

/// The shortest time between two rounds.
const PAUSE: Duration = Duration::from_secs(2);

/// The longest time between two rounds.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Deletes the old files on a node's drives.
pub struct OldFiles {
    directories: Arc<DriveDirectories>,
    drives: NodeHandle,
    engine: Arc<Engine>,
    /// Before old files are deleted, all objects of their set are checked to be readable. This is
    /// how far that check has got in each set.
    positions: BTreeMap<SetIndex, Bytes>,
    /// The duration of the last round if it failed, otherwise zero. The worker pauses this long,
    /// within `PAUSE` and `PAUSE_MAX`, before it repeats a failed check.
    took: Duration,
}

/// The files of a replaced drive, which were set aside on its disk.
struct OldCopy {
    directory: String,
    /// The drive that serves on the same disk.
    successor: DriveId,
    /// The set's epoch when the files were set aside.
    epoch: SetEpoch,
}

impl OldFiles {
    /// The worker for the drives of `reconciler`.
    #[must_use]
    pub fn new(reconciler: &Reconciler) -> Self {
        Self {
            directories: reconciler.directories.clone(),
            drives: reconciler.drives.clone(),
            engine: reconciler.engine.clone(),
            positions: BTreeMap::new(),
            took: Duration::ZERO,
        }
    }

    /// The old copies that take too much space, and are of the same set as their successors.
    async fn find(&self) -> BTreeMap<SetIndex, Vec<OldCopy>> {
        let layout = self.engine.membership.current_layout();
        let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for seat in self.drives.seats().into_iter().filter(|seat| seat.serves) {
            let Some(successor) = seat.drive else { continue };
            let Some((set, _)) = layout.slot_of(successor) else { continue };
            let directories = self.directories.clone();
            let survey = holdfast_blocking::spawn(move || {
                let copies = directories.storage().oversized_aside(&seat.path).into_iter();
                copies.map(|copy| (directories.contents(&copy), copy)).collect::<Vec<_>>()
            });
            for (contents, directory) in survey.await.expect("a survey does not panic") {
                if let DirectoryContents::Formatted { drive, cluster, document: Some(old) } =
                    contents
                    && cluster == layout.cluster
                    && let Some((former, _)) = old.layout.slot_of(drive)
                    && former.index == set.index
                    && self.engine.rebuilds.knows_keys_since(set.index, former.epoch)
                {
                    let copy = OldCopy { directory, successor, epoch: former.epoch };
                    found.entry(set.index).or_default().push(copy);
                }
            }
        }
        found
    }

    /// An old copy that takes too much space, and whose successor was itself retired by
    /// `pool widen`. Its set no longer exists, so nothing can check whether the copy is still
    /// needed.
    async fn find_orphan(&self) -> Option<String> {
        let seats = self.drives.seats();
        let directories = self.directories.clone();
        let survey = holdfast_blocking::spawn(move || {
            let storage = directories.storage();
            let mut unused = Vec::new();
            for seat in seats.iter().filter(|seat| seat.serves) {
                let volume = volume_of(&seat.path);
                unused.push(volume.to_owned());
                unused.extend(storage.pool_directories(volume));
            }
            unused.retain(|path| seats.iter().all(|seat| seat.path != *path));
            unused.iter().find_map(|path| storage.oversized_aside(path).pop())
        });
        survey.await.expect("a survey does not panic")
    }

    async fn delete(&mut self, set: SetIndex, copies: Vec<OldCopy>) -> Result<(), WorkerError> {
        let rebuilds = &self.engine.rebuilds;
        let successors: Vec<_> = copies.iter().map(|copy| copy.successor).collect();
        let position = self.positions.entry(set).or_default();
        if let Err(why) = rebuilds.check_all_readable(set, &successors, position).await {
            return Err(WorkerError::Blocked(format!(
                "the space of {} is needed, but it may have the last copy of some shards; bring \
                 offline drives back, or salvage the object and then upload it again or delete \
                 it; {why}",
                copies[0].directory
            )));
        }
        for OldCopy { directory, epoch, .. } in copies {
            // An operator may have run `adminctl drive accept` during the check.
            if !rebuilds.knows_keys_since(set, epoch) {
                continue;
            }
            tracing::warn!(directory, "deleting the files of a replaced drive to free their space");
            let directories = self.directories.clone();
            let deletion = holdfast_blocking::spawn(move || {
                let deleted = directories.storage().delete_aside(&directory);
                deleted.map_err(|error| format!("cannot delete {directory}: {error}"))
            });
            deletion.await.expect("a deletion does not panic").map_err(WorkerError::Failed)?;
        }
        Ok(())
    }
}

#[dyn_async]
impl Worker for OldFiles {
    fn name(&self) -> &'static str {
        "old-files"
    }

    fn pause(&self) -> Duration {
        self.took.clamp(PAUSE, PAUSE_MAX)
    }

    fn may_wait(&self) -> bool {
        true
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let begun = Instant::now();
        let found = self.find().await;
        self.positions.retain(|set, _| found.contains_key(set));
        let mut outcome = Ok(());
        for (set, copies) in found {
            outcome = outcome.and(self.delete(set, copies).await);
        }
        if let Some(directory) = self.find_orphan().await {
            outcome = outcome.and(Err(WorkerError::Blocked(format!(
                "the space of {directory} is needed; it has the files of a replaced drive of a \
                 retired pool, so delete it unless you want to salvage something from it"
            ))));
        }
        self.took = if outcome.is_ok() { Duration::ZERO } else { begun.elapsed() };
        outcome
    }
}
