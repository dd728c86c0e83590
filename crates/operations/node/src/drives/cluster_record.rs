//! Records outside the drives which cluster this node serves, so that blank disks or a mistyped
//! path never become a new, empty store in its place (INV-FORM-KNOWN).
//!
//! A service with a state directory has one record there, which applies whatever its volumes are.
//! Any other process has a line for each volume in its mount markers ([`super::expected_mounts`]).
//! The record only keeps a node from forming a cluster. It can still join or open any cluster.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use holdfast_preflight::gather::mounts::{CLUSTER_LINE, cluster_record_path, marker_paths};
use holdfast_types::ClusterId;

use crate::{
    drives::{
        directories::DriveDirectories,
        mounts::{DirectoryLocation, is_memory},
    },
    failure::FatalError,
    system::container,
};

/// A drive's cluster and directory.
pub(super) type ServedDrive<'a> = (ClusterId, &'a DirectoryLocation);

/// The record of this service. `None` if there is no state directory, or if the record would be
/// among a drive's files.
fn service_record(directories: &[&DirectoryLocation]) -> Option<PathBuf> {
    std::env::var_os("STATE_DIRECTORY")?;
    Some(cluster_record_path())
        .filter(|path| !directories.iter().any(|it| path.starts_with(&it.place)))
}

fn lines<'a>(drives: impl Iterator<Item = &'a ServedDrive<'a>>) -> String {
    // A store in memory is meant to start empty.
    let lasting = drives.filter(|(_, at)| !is_memory(&at.disk));
    let line = |(cluster, at): &ServedDrive<'_>| {
        format!("{CLUSTER_LINE}{cluster} {}\n", at.place.display())
    };
    lasting.map(line).collect::<BTreeSet<_>>().into_iter().collect()
}

/// The path and text of this service's record, if it has one.
pub(super) fn of_service(drives: &[ServedDrive<'_>]) -> Option<(PathBuf, String)> {
    let path = service_record(&Vec::from_iter(drives.iter().map(|(_, at)| *at)))?;
    let text = format!(
        "While this file names a cluster, the node creates no new store. Remove it to start \
         over.\n{}",
        lines(drives.iter())
    );
    Some((path, text))
}

/// The lines for the marker of the mount at `point`. A directory deeper in a file system gets none,
/// because it is not that disk's purpose, and deleting it is the usual way to start over.
pub(super) fn marker_lines(drives: &[ServedDrive<'_>], point: &Path) -> String {
    let is_at_top = |at: &DirectoryLocation| at.place == point || at.place.parent() == Some(point);
    lines(drives.iter().filter(|(_, at)| at.point == point && is_at_top(at)))
}

/// The cluster that `text` names for the directory `place`, or for any if that is `None`.
fn named_cluster<'a>(text: &'a str, place: Option<&Path>) -> Option<&'a str> {
    let mut entries = text.lines().filter_map(|it| it.strip_prefix(CLUSTER_LINE)?.split_once(' '));
    let found = entries.find(|(_, path)| place.is_none_or(|place| Path::new(path) == place));
    found.map(|(cluster, _)| cluster)
}

/// Checks that a new cluster may be formed in this node's directories. Blocks.
///
/// # Errors
/// [`FatalError`] if a record shows that the node has served a cluster.
pub(crate) fn check_new_cluster(directories: &DriveDirectories) -> Result<(), FatalError> {
    let Some(mounts) = directories.storage().mounts() else { return Ok(()) };
    let paths = directories.paths();
    let locations = Vec::from_iter(paths.iter().filter_map(|it| mounts.locate(Path::new(it))));
    let mut records: Vec<(PathBuf, Option<&Path>)> = Vec::new();
    records.extend(service_record(&Vec::from_iter(&locations)).map(|path| (path, None)));
    for at in &locations {
        records.extend(marker_paths(&at.point).into_iter().map(|path| (path, Some(&*at.place))));
    }
    let mut cluster = None;
    let mut files = BTreeSet::new();
    for (path, place) in records {
        let text = fs::read_to_string(&path).unwrap_or_default();
        if let Some(named) = named_cluster(&text, place) {
            cluster = Some(named.to_owned());
            files.insert(path.display().to_string());
        }
    }
    let Some(cluster) = cluster else { return Ok(()) };
    let recreate = if container::is_container() { ", or recreate the container" } else { "" };
    let failure = FatalError::new(
        format!(
            "cannot create a new store: this node belongs to cluster {cluster}, but {} and all \
             other directories in its volumes are empty",
            paths.first().map_or("", String::as_str)
        ),
        format!(
            "mount its disks, or correct the volumes, which must name all nodes; to start over \
             with an empty store, run `rm {}`{recreate}",
            Vec::from_iter(files).join(" ")
        ),
    );
    Err(failure.in_setting("HOLDFAST_VOLUMES"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_names_the_cluster_of_lasting_drives_at_the_top_of_its_disk() {
        let is_named = |place: &str, disk: &str, asked: &str| {
            let at = DirectoryLocation {
                place: place.into(),
                point: "/mnt/a b".into(),
                within: String::new(),
                is_bound: false,
                device: 1,
                disk: disk.to_owned(),
            };
            let text = marker_lines(&[(ClusterId(7), &at)], &at.point);
            named_cluster(&text, Some(Path::new(asked))) == Some(&*ClusterId(7).to_string())
        };
        assert!(is_named("/mnt/a b", "sdb", "/mnt/a b"));
        assert!(is_named("/mnt/a b/data", "sdb", "/mnt/a b/data"));
        assert!(!is_named("/mnt/a b/data", "sdb", "/mnt/a b/other"));
        assert!(!is_named("/mnt/a b/project/data", "sdb", "/mnt/a b/project/data"));
        assert!(!is_named("/mnt/a b", "tmpfs:0:50", "/mnt/a b"));
    }
}
