//! Finds the directories of a node's drives in its volumes ([`holdfast_types::drive_path`]), and
//! those that a widening has left behind. The functions read file systems, and may block.
//!
//! Here, a *volume* is a directory that the volumes setting lists. A *widening* moves a pool's
//! objects to a new pool on the same disks. The old pool is *deletable* once it is retired and
//! empty.
//!
//! INV-WIDEN-1: a drive's files are deleted only if the layout marks its pool as deletable.

use std::collections::BTreeSet;

use holdfast_placement::{DriveSlot, Layout, PoolState};
use holdfast_types::{
    NodeIndex,
    drive_path::{pool_directory, volume_of},
};

use crate::drives::{
    directory_contents::{DirectoryContents, SurveyedDirectory, survey_directory},
    storage::Storage,
};

/// The directories of a node under a layout.
#[derive(Debug, Default)]
pub(crate) struct DirectoryPlan {
    /// The directories that have a drive or should get one.
    pub in_use: Vec<String>,
    /// The directories with the files of a deletable pool.
    pub deletable: Vec<String>,
}

/// The drive directories to use in a volume while no layout is known: those that have a drive's
/// files or, if there are none, the volume itself.
#[must_use]
pub fn initial_directories(storage: &dyn Storage, volume: &str) -> Vec<String> {
    let found = match storage.pool_directories(volume).is_empty() {
        true => Vec::new(),
        false => survey_volume(storage, volume),
    };
    let paths: Vec<_> = found.into_iter().filter(has_drive_files).map(|it| it.path).collect();
    if paths.is_empty() { vec![volume.to_owned()] } else { paths }
}

/// Finds out what a volume contains, and what each pool's subdirectory in it contains.
pub(crate) fn survey_volume(storage: &dyn Storage, volume: &str) -> Vec<SurveyedDirectory> {
    let paths = [volume.to_owned()].into_iter().chain(storage.pool_directories(volume));
    paths.map(|path| SurveyedDirectory { found: survey_directory(storage, &path), path }).collect()
}

/// Whether a directory has, or may have, a drive's files. A missing or unusable directory counts
/// only if it is a pool's subdirectory, so unrelated files in the volume itself are ignored.
pub(crate) fn has_drive_files(directory: &SurveyedDirectory) -> bool {
    match directory.found {
        DirectoryContents::Formatted { .. } | DirectoryContents::Remains => true,
        DirectoryContents::Blank | DirectoryContents::Proposed(_) => false,
        DirectoryContents::Missing(_) | DirectoryContents::Unusable(_) => {
            volume_of(&directory.path) != directory.path
        }
    }
}

/// Whether a directory has only files of a deletable pool. A drive is recognized by its identity,
/// wherever it is. If there is no identity file, only the name of a pool's subdirectory shows which
/// pool the files belong to.
pub(super) fn is_deletable(layout: &Layout, directory: &SurveyedDirectory) -> bool {
    let SurveyedDirectory { path, found } = directory;
    let mut pools = layout.pools.iter().enumerate().filter(|(_, pool)| pool.is_deletable);
    match found {
        DirectoryContents::Formatted { drive, cluster, .. } if *cluster == layout.cluster => pools
            .flat_map(|(index, _)| layout.remaining_sets(index))
            .any(|set| set.slot_of(*drive).is_some()),
        DirectoryContents::Proposed(_) | DirectoryContents::Remains => {
            pools.any(|(index, _)| *path == pool_directory(volume_of(path), index))
        }
        _ => false,
    }
}

impl DirectoryPlan {
    /// The directories of node `me`, which was started with `volumes`.
    pub(crate) fn new(
        storage: &dyn Storage,
        volumes: &[String],
        layout: &Layout,
        me: NodeIndex,
    ) -> Self {
        let slots = layout.unretired_sets().flat_map(|set| &set.drives);
        let homes: Vec<&DriveSlot> = slots.filter(|slot| slot.node == me).collect();
        let mut plan = Self::default();
        let mut seen = BTreeSet::new();
        for volume in volumes {
            let paths = homes.iter().map(|slot| &slot.path).filter(|it| volume_of(it) == volume);
            let mut wanted: BTreeSet<String> = paths.cloned().collect();
            if wanted.iter().all(|it| it == volume) && storage.pool_directories(volume).is_empty() {
                plan.in_use.push(volume.clone());
                continue;
            }
            let mut occupied = BTreeSet::new();
            for directory in survey_volume(storage, volume) {
                if let DirectoryContents::Formatted { drive, cluster, .. } = directory.found {
                    seen.insert(drive);
                    // The disk of another cluster gets no drive.
                    wanted.retain(|_| cluster == layout.cluster);
                }
                if is_deletable(layout, &directory) {
                    wanted.remove(&directory.path);
                    plan.deletable.push(directory.path);
                } else if has_drive_files(&directory) {
                    occupied.insert(directory.path);
                }
            }
            wanted.append(&mut occupied);
            if wanted.is_empty() && !plan.deletable.contains(volume) {
                wanted.insert(volume.clone());
            }
            plan.in_use.extend(wanted);
        }
        plan.add_unnamed(storage, volumes, layout, |it| it.node == me && !seen.contains(&it.drive));
        plan
    }

    /// Adds the directories on a widening's new disks, if this node's volumes do not name those
    /// disks yet. `is_missing` selects the slots of this node whose drives are not in the volumes.
    fn add_unnamed(
        &mut self,
        storage: &dyn Storage,
        volumes: &[String],
        layout: &Layout,
        is_missing: impl Fn(&DriveSlot) -> bool,
    ) {
        let is_home = |volume: &String| {
            layout.sets().flat_map(|set| &set.drives).any(|slot| volume_of(&slot.path) == volume)
        };
        let widened = layout.pools.iter().enumerate().filter(|(_, pool)| pool.widens.is_some());
        for (index, pool) in widened {
            // Skip a pool that uses none of this node's volumes. Those volumes may be copies, and
            // the paths in the layout would then lead to the originals.
            if !pool.slots().any(|slot| volumes.iter().any(|it| it == volume_of(&slot.path))) {
                continue;
            }
            let slots = layout.remaining_sets(index).flat_map(|set| &set.drives);
            for DriveSlot { path, .. } in slots.filter(|slot| is_missing(slot)) {
                if volumes.iter().any(|volume| volume == volume_of(path)) {
                    continue;
                }
                let is_in_use = match pool.state {
                    PoolState::Joining => true,
                    // If the node has a volume that the layout does not know, it may be this disk
                    // under a new name. A new drive is then created there, not at this path.
                    PoolState::Active => volumes.iter().all(is_home) || storage.has_drive(path),
                    PoolState::Retired => false,
                };
                if is_in_use {
                    self.in_use.push(path.clone());
                } else if pool.is_deletable {
                    let found = survey_directory(storage, path);
                    let directory = SurveyedDirectory { path: path.clone(), found };
                    if is_deletable(layout, &directory) {
                        self.deletable.push(directory.path);
                    }
                }
            }
        }
    }
}
