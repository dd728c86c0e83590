//! Detects disks that were mounted late, over directories in which this node had opened drives.
//!
//! A node that started without its disks may have created a new cluster in their mount points. The
//! cluster on the disks is the older one, and is never given up in favour of the new one.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use holdfast_placement::Layout;
use holdfast_types::{ClusterId, drive_path::volume_of};

use crate::drives::{
    directory_contents::{DirectoryContents, SurveyedDirectory},
    disk_locations::DiskLocation,
    storage::Storage,
};

/// The directories over which something was mounted since their drives were opened. `were` has the
/// location of each drive at that time. Reads file systems, and may block.
#[must_use]
pub fn covered(storage: &dyn Storage, were: BTreeMap<String, DiskLocation>) -> BTreeSet<String> {
    let Some(mounts) = storage.mounts() else { return BTreeSet::new() };
    let is_covered = |(path, was): &(String, DiskLocation)| {
        mounts.locate(Path::new(path)).is_some_and(|now| was.is_covered(&now))
    };
    were.into_iter().filter(is_covered).map(|(path, _)| path).collect()
}

/// The cluster that this node must serve instead of the cluster of `layout`. The result is `None`
/// unless this is a single node, and disks of one other cluster were mounted over all of its
/// drives.
#[must_use]
pub fn successor(
    layout: &Layout,
    surveyed: &[SurveyedDirectory],
    covered: &BTreeSet<String>,
) -> Option<ClusterId> {
    let late = |directory: &SurveyedDirectory| match &directory.found {
        DirectoryContents::Formatted { cluster, .. }
            if covered.contains(volume_of(&directory.path)) =>
        {
            Some(*cluster)
        }
        _ => None,
    };
    let clusters: BTreeSet<ClusterId> = surveyed.iter().map(late).collect::<Option<_>>()?;
    let only = clusters.first().filter(|_| clusters.len() == 1 && layout.nodes.len() == 1);
    only.copied().filter(|cluster| *cluster != layout.cluster)
}

/// The status of a drive of another cluster whose disk was mounted late.
#[must_use]
pub fn tell(found: ClusterId) -> String {
    format!(
        "its disk was mounted late, over a directory in which this node had already created \
         another drive: the disk belongs to cluster {found}; mount the disks of the other drives \
         too, and restart the node to use them; data written in the meantime is in the directory \
         hidden by the mount"
    )
}

/// The message that the node logs before it restarts to serve the cluster `next`.
#[must_use]
pub(crate) fn restart_message(served: ClusterId, next: ClusterId) -> String {
    format!(
        "the disks of all drives were mounted late, over the directories in which this node had \
         created cluster {served}; restarting to serve cluster {next}, which is on the disks; \
         data written in the meantime is in the directories hidden by the mounts"
    )
}

#[cfg(test)]
mod tests {
    use holdfast_placement::parse_volumes;
    use holdfast_types::{DriveId, seam::SeededRandom};

    use super::*;

    /// A node that formed an empty cluster in the mount points of its disks must accept the disks
    /// when they appear. It must not accept them if one disk is blank, was not mounted late or
    /// belongs to a third cluster, or if the cluster has two nodes.
    #[test]
    fn disks_of_all_drives_take_their_places_back() {
        let planned = |volumes: &str| {
            let pools = parse_volumes(&[volumes.to_owned()]).expect("valid");
            let random = SeededRandom::new(1);
            Layout::plan(ClusterId(7), &pools, "http://me:1", &random).expect("planned")
        };
        let directory = |(n, cluster): (usize, u128)| SurveyedDirectory {
            path: format!("/d{}", n + 1),
            found: match cluster {
                0 => DirectoryContents::Blank,
                cluster => DirectoryContents::Formatted {
                    drive: DriveId(n as u128),
                    cluster: ClusterId(cluster),
                    document: None,
                },
            },
        };
        let next = |volumes, clusters: [u128; 2], covered: &[&str]| {
            let surveyed: Vec<_> = clusters.into_iter().enumerate().map(directory).collect();
            let covered = covered.iter().map(|&path| path.to_owned()).collect();
            successor(&planned(volumes), &surveyed, &covered)
        };
        let (alone, both) = ("/d{1...2}", ["/d1", "/d2"]);
        assert_eq!(next(alone, [8, 8], &both), Some(ClusterId(8)));
        assert_eq!(next(alone, [8, 0], &both), None);
        assert_eq!(next(alone, [8, 8], &both[1..]), None);
        assert_eq!(next(alone, [8, 9], &both), None);
        assert_eq!(next(alone, [7, 7], &both), None);
        assert_eq!(next("http://n{1...2}/d{1...2}", [8, 8], &both), None);
    }
}
