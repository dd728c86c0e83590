//! A node's check of its volumes before a pool is widened onto them. The check changes nothing.
//!
//! A *widening* moves a pool's objects to a new pool on the same disks.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream::BoxStream};
use holdfast_types::drive_path::volume_of;
use serde::{Deserialize, Serialize};

use super::widening_space::empty_drive_bytes;
use crate::{
    drives::{
        directories::DriveDirectories,
        directory_contents::SurveyedDirectory,
        mounts::DirectoryLocation,
        volume_contents::{has_drive_files, survey_volume},
    },
    node_sizes::NodeSizes,
};

/// Asks a node whether it can create drives. The reply is a [`WideningReply`].
#[derive(Serialize, Deserialize)]
pub(crate) struct WideningQuery {
    /// The directories of the new drives.
    pub new_directories: Vec<String>,
    /// The volumes that contain some of these directories and are not part of the pool yet.
    pub added_volumes: Vec<String>,
}

/// The space at each new directory, or a message about the first obstacle. The message begins with
/// a path.
pub(crate) type WideningReply = Result<Vec<VolumeSpace>, String>;

/// The space of the file system that a new drive would be on.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct VolumeSpace {
    /// The file system's device number.
    pub device: u64,
    /// The file system's free bytes, minus a drive's reserve and `empty_drive_bytes`.
    pub free_bytes: u64,
    /// The size of the files that a drive has before it stores any object.
    pub empty_drive_bytes: u64,
}

impl WideningQuery {
    /// Runs the check on a blocking thread.
    pub(super) fn reply(
        self,
        directories: Arc<DriveDirectories>,
        sizes: Arc<NodeSizes>,
    ) -> BoxStream<'static, Result<Bytes, String>> {
        let reply = async move {
            let reply = holdfast_blocking::spawn(move || self.check(&directories, &sizes)).await;
            let reply = reply.expect("a survey does not panic");
            Ok(serde_json::to_vec(&reply).expect("the reply serializes to JSON").into())
        };
        futures::stream::once(reply).boxed()
    }

    fn check(&self, directories: &DriveDirectories, sizes: &NodeSizes) -> WideningReply {
        let storage = directories.storage();
        let surveyed = directories.survey_with(&self.new_directories);
        let new = surveyed.iter().filter(|it| self.new_directories.contains(&it.path));
        let added = self.added_volumes.iter().flat_map(|volume| survey_volume(storage, volume));
        let mut checked = added.filter(has_drive_files).chain(new.cloned());
        let obstacle = checked.find_map(|SurveyedDirectory { path, found }| {
            SurveyedDirectory { path: volume_of(&path).to_owned(), found }.formatting_obstacle()
        });
        if let Some(obstacle) = obstacle.or_else(|| self.overlap(directories, &surveyed)) {
            return Err(obstacle);
        }
        let space = |path: &String| {
            let found = storage.file_system(path);
            let found = found.ok_or_else(|| format!("{path}: cannot read the size of its disk"))?;
            let drive = sizes.for_capacity(found.capacity_bytes).on_shared_disk();
            let empty_drive_bytes = empty_drive_bytes(sizes, found.capacity_bytes);
            let free_bytes =
                found.free_bytes.saturating_sub(drive.volumes.reserve + empty_drive_bytes);
            Ok(VolumeSpace { device: found.device, free_bytes, empty_drive_bytes })
        };
        self.new_directories.iter().map(space).collect()
    }

    /// Names an added volume that overlaps another volume, or is on the same disk. Sharing a disk
    /// is allowed with `--allow-root-disk`, or if the node's drives already share one.
    fn overlap(
        &self,
        directories: &DriveDirectories,
        surveyed: &[SurveyedDirectory],
    ) -> Option<String> {
        let mounts = directories.storage().mounts()?;
        let locate = |it: &SurveyedDirectory| {
            Some((volume_of(&it.path).to_owned(), mounts.locate(Path::new(&it.path))?))
        };
        let all: Vec<(String, DirectoryLocation)> = surveyed.iter().filter_map(locate).collect();
        let pairs = all.iter().flat_map(|one| all.iter().map(move |other| (one, other)));
        let (added, kept): (Vec<_>, Vec<_>) =
            pairs.filter(|(one, other)| one.0 != other.0).partition(|(one, other)| {
                self.added_volumes.contains(&one.0) || self.added_volumes.contains(&other.0)
            });
        let may_share = directories.allows_any_disk()
            || kept.iter().any(|(one, other)| one.1.disk == other.1.disk);
        added.into_iter().rev().find_map(|((path, at), (other, there))| {
            let is_inside = at.place.starts_with(&there.place)
                || (at.device == there.device && Path::new(&at.within).starts_with(&there.within));
            if is_inside {
                return Some(format!("{path} is the same directory as {other}, or is inside it"));
            }
            (at.disk == there.disk && !may_share).then(|| {
                format!(
                    "{path} is on the same disk as {other}, so both would fail together; mount a \
                     disk for each, or allow it for tests with --allow-root-disk"
                )
            })
        })
    }
}
