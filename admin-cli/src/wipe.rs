//! `adminctl cluster wipe`: removes a cluster's files from this machine's drives.
//!
//! It needs no daemon, and refuses to run while a daemon uses the drives or a node that the volumes
//! name is listening. All directories are inspected, listed and confirmed before the first file is
//! deleted. Files that Holdfast did not create are kept. So are the marker files beside the mount
//! points (docs/internals/format/identity.md), because the disks are still meant to be mounted
//! there. The lines that name the cluster are removed from them and from the cluster record, so
//! that the node can form a new cluster.

mod files;
mod peers;

use std::{
    collections::BTreeSet,
    fs::File,
    io::{IsTerminal as _, Write as _},
    path::Path,
    process::ExitCode,
};

use files::{DirectoryInventory, remove, survey};
use holdfast_preflight::{
    Computer, NamedNode,
    gather::mounts::{CLUSTER_LINE, MountTables, cluster_record_path, marker_paths},
    text::{decimal, printable},
};
use holdfast_types::drive_path::volume_of;
use rustix::{fs::FlockOperation, io::Errno};
use serde::Serialize;

use crate::volumes::{self, Volumes};

/// The arguments of `adminctl cluster wipe`.
#[derive(clap::Args)]
pub(crate) struct Wipe {
    #[command(flatten)]
    volumes: Volumes,
    /// Cluster ID. Skips the confirmation prompt, for use in scripts.
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
}

/// A directory from which files are removed.
#[derive(Serialize)]
struct WipedDirectory {
    path: String,
    cluster: String,
    #[serde(flatten)]
    inventory: DirectoryInventory,
    /// The lock on the directory, which keeps a daemon from opening the drive during the wipe.
    #[serde(skip)]
    _claim: File,
}

/// Inspects the directories, asks for confirmation, and removes the files.
pub(crate) fn run(asked: &Wipe, json: bool) -> ExitCode {
    let nodes = asked.volumes.nodes().and_then(|nodes| match nodes.is_empty() {
        true => Err(format!("no volumes are known: {}", volumes::explain_missing())),
        false => Ok(nodes),
    });
    match nodes {
        Ok(nodes) => crate::finish(confirm_and_wipe(&nodes, asked.cluster.as_deref(), json)),
        Err(error) => crate::refuse(&error),
    }
}

fn confirm_and_wipe(
    nodes: &[NamedNode],
    named: Option<&str>,
    json: bool,
) -> Result<String, String> {
    // Check the paths of all nodes, which are usually the same. A directory is wiped if it has
    // Holdfast's files on this machine.
    let directories: BTreeSet<&str> =
        nodes.iter().flat_map(|node| &node.folders).map(String::as_str).collect();
    let mut drives = Vec::new();
    for path in &directories {
        for nested in files::pool_directories(path) {
            drives.extend(drive(&nested)?);
        }
        drives.extend(drive(path)?);
    }
    let as_json = |drives: &[WipedDirectory]| {
        serde_json::to_string_pretty(drives).expect("the list serializes to JSON")
    };
    let is_blank = |path: &&str| !drives.iter().any(|drive| volume_of(&drive.path) == *path);
    let mounted = check_mounted(directories.iter().copied().filter(is_blank));
    let Some(first) = drives.first() else {
        mounted?;
        if !directories.iter().any(|path| Path::new(path).is_dir()) {
            return Err("none of the volumes' directories exists on this machine; check --volumes"
                .to_owned());
        }
        if let Some(cluster) = named {
            forget(cluster, &directories)?;
        }
        let text =
            "nothing to wipe: the volumes' directories on this machine contain no Holdfast files";
        return Ok(if json { as_json(&drives) } else { text.to_owned() });
    };
    let cluster = first.cluster.clone();
    if let Some(other) = drives.iter().find(|drive| drive.cluster != cluster) {
        let (one, path, other) = (&first.path, &other.path, &other.cluster);
        return Err(format!(
            "{one} belongs to cluster {cluster}, but {path} belongs to cluster {other}; specify \
             the volumes of one cluster only. Nothing was removed"
        ));
    }
    let unknown = peers::check_stopped(nodes)?;
    announce(&drives, &unknown);
    agree(&cluster, named)?;
    forget(&cluster, &directories)?;
    for drive in &drives {
        remove(Path::new(&drive.path), &drive.inventory).map_err(|error| {
            format!("{}: {error}. Run the command again; it continues where it stopped", drive.path)
        })?;
        if volume_of(&drive.path) != drive.path {
            // This fails if unrelated files were kept.
            let _ = std::fs::remove_dir(&drive.path);
        }
        eprintln!("{}: removed", printable(&drive.path));
    }
    // An unmounted disk is reported only now, because a dead disk must not keep the others from
    // being wiped.
    mounted?;
    let text = || {
        format!("cluster {cluster} was removed from {} directories on this machine", drives.len())
    };
    Ok(if json { as_json(&drives) } else { text() })
}

/// Prints what will be removed, and warns of the nodes whose state is `unknown`.
fn announce(drives: &[WipedDirectory], unknown: &[String]) {
    eprintln!("{}", shown(drives));
    eprintln!(
        "The keys are not listed, because the cluster is stopped; `holdfastd salvage` lists and \
         copies them."
    );
    if !unknown.is_empty() {
        eprintln!(
            "warning: cannot reach {}, so the cluster may still be running and need these drives",
            printable(&unknown.join(", "))
        );
    }
}

/// Removes this machine's records that it belongs to `cluster`.
fn forget(cluster: &str, directories: &BTreeSet<&str>) -> Result<(), String> {
    let mut records = BTreeSet::from([cluster_record_path()]);
    for directory in directories.iter().filter_map(|it| Path::new(it).canonicalize().ok()) {
        records.extend(directory.ancestors().flat_map(marker_paths));
    }
    let prefix = format!("{CLUSTER_LINE}{} ", cluster.trim());
    for path in records {
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let kept: String =
            text.split_inclusive('\n').filter(|it| !it.starts_with(&prefix)).collect();
        if kept != text {
            std::fs::write(&path, kept).map_err(|error| {
                format!("cannot change {}: {error}; run the command as root", path.display())
            })?;
        }
    }
    Ok(())
}

/// Fails if a directory is empty only because its disk is not mounted. Such a disk is known from
/// fstab, or from the marker file that its drive left beside the mount point.
fn check_mounted<'a>(directories: impl Iterator<Item = &'a str>) -> Result<(), String> {
    let mounts = MountTables::gather(&Computer::here());
    let is_expected = |point: &&Path| {
        mounts.planned.iter().any(|entry| Path::new(&entry.point) == *point)
            || marker_paths(point).iter().any(|note| note.exists())
    };
    let unmounted = |directory: &str| {
        let path = Path::new(directory).canonicalize().or(std::path::absolute(directory)).ok()?;
        let mounted = Path::new(&mounts.of(path.to_str()?)?.point);
        let point = path.ancestors().take_while(|above| *above != mounted).find(is_expected)?;
        Some(point.display().to_string())
    };
    let points: BTreeSet<String> = directories.filter_map(unmounted).collect();
    if points.is_empty() {
        return Ok(());
    }
    Err(format!(
        "no disk is mounted at {}, so its data was not wiped. Mount it and run the command again, \
         or leave it out of --volumes if the disk is gone",
        Vec::from_iter(points).join(", ")
    ))
}

/// Locks a directory and lists its files. Returns `None` if it has no files of Holdfast.
fn drive(path: &str) -> Result<Option<WipedDirectory>, String> {
    let directory = Path::new(path);
    let failed =
        |error: std::io::Error| format!("cannot read {path}: {error}. Nothing was removed");
    let claim = match File::open(directory) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(failed)?,
    };
    // Take the same lock that a drive holds while it is open
    // (`crates/storage/drive/src/device/directory_lock.rs`).
    match rustix::fs::flock(&claim, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(Errno::WOULDBLOCK) => {
            return Err(format!(
                "a daemon is using {path}; stop it with `systemctl stop holdfast`. Nothing was \
                 removed"
            ));
        }
        Err(error) => return Err(failed(error.into())),
    }
    let inventory = survey(directory).map_err(failed)?;
    if inventory.files.is_empty() {
        return Ok(None);
    }
    let cluster = files::cluster_of(directory).ok_or_else(|| {
        format!(
            "{path} contains drive files without a cluster ID; inspect them and remove them \
             manually. Nothing was removed"
        )
    })?;
    Ok(Some(WipedDirectory { path: path.to_owned(), cluster, inventory, _claim: claim }))
}

fn shown(drives: &[WipedDirectory]) -> String {
    let line = |drive: &WipedDirectory| {
        let DirectoryInventory { bytes, files, others } = &drive.inventory;
        let stay = match others.len() {
            0 => String::new(),
            count => format!("; {count} unrelated files are kept, such as {}", others[0].display()),
        };
        let (path, cluster) = (&drive.path, &drive.cluster);
        format!("{path}  cluster {cluster}  {} in {} files{stay}\n", decimal(*bytes), files.len())
    };
    printable(drives.iter().map(line).collect::<String>().trim_end())
}

/// Requires the full cluster ID as confirmation, from `--cluster` or from the terminal.
fn agree(cluster: &str, named: Option<&str>) -> Result<(), String> {
    let typed = match named {
        Some(named) => named.to_owned(),
        None if std::io::stdin().is_terminal() => {
            eprint!("These objects will be lost permanently. Type the cluster ID to continue: ");
            let _ = std::io::stderr().flush();
            let mut typed = String::new();
            // A failed read leaves the text empty, which does not match the ID.
            let _ = std::io::stdin().read_line(&mut typed);
            typed
        }
        None => return Err("nothing was removed; pass --cluster ID to confirm".to_owned()),
    };
    match typed.trim() == cluster {
        true => Ok(()),
        false => Err(format!("nothing was removed: the ID does not match cluster {cluster}")),
    }
}
