//! Faults that the daemon brings about itself: it is told by control files in the cluster's folder
//! `faults`, and tells by a file of the same name with `.on` added that it has seen them.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};

use super::drive_path;
use crate::{
    cluster::{Cluster, FAULTS_FOLDER},
    process::wait_until,
};

/// How long a daemon may take to see a control file.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Makes a drive hang, or go on.
pub(super) fn hang(dir: &Path, node: usize, drive: usize, on: bool) -> Result<()> {
    let path = drive_path(dir, node, drive)?;
    let name = format!("hang-{}", path.display().to_string().replace('/', "%"));
    tell(dir, node, &name, on)
}

/// Cuts the link between two nodes, both ways, or mends it.
pub(super) fn cut(dir: &Path, node: usize, other: usize, on: bool) -> Result<()> {
    let cluster = Cluster::load(dir)?;
    let name_of = |number: usize| -> Result<String> {
        let endpoint = &cluster.endpoints[cluster.place(number)?];
        Ok(endpoint.trim_start_matches("http://").trim_start_matches("https://").to_owned())
    };
    if node == other {
        bail!("node {node} has no link to itself");
    }
    let (one, two) = (name_of(node)?, name_of(other)?);
    write(dir, &format!("cut-{two}-{one}"), on)?;
    tell(dir, node, &format!("cut-{one}-{two}"), on)?;
    seen(dir, other, &format!("cut-{two}-{one}"), on)
}

/// What `testbed fault delay` slows down.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum DelayedPart {
    /// Every I/O call.
    Drives,
    /// Every round trip between nodes.
    Links,
}

pub(super) fn delay(dir: &Path, part: DelayedPart, on: bool) -> Result<()> {
    let switch = match part {
        DelayedPart::Drives => "delay-drives",
        DelayedPart::Links => "delay-links",
    };
    set_on_all_nodes(dir, switch, on).map(drop)
}

/// What `testbed bench --slow` slows down.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SerialSection {
    /// Every turn under the lock of a drive.
    DriveLock,
    /// Every poll of a task that serves the calls of a peer.
    ServingExchange,
    /// Every poll of a task that reads the replies of a peer.
    CallingExchange,
}

/// Starts the counters of all running nodes at zero. Until they stop, a section may be slowed.
pub(crate) fn start_counters(dir: &Path, slowed: Option<SerialSection>) -> Result<()> {
    // An interrupted run may have left them on.
    set_on_all_nodes(dir, "count", false)?;
    for (switch, section) in [
        ("slow-drive-lock", SerialSection::DriveLock),
        ("slow-serving-exchange", SerialSection::ServingExchange),
        ("slow-calling-exchange", SerialSection::CallingExchange),
    ] {
        set_on_all_nodes(dir, switch, slowed == Some(section))?;
    }
    set_on_all_nodes(dir, "count", true).map(drop)
}

/// Stops the counters, and returns their sums over all running nodes.
pub(crate) fn stop_counters(dir: &Path) -> Result<BTreeMap<String, u64>> {
    let mut sums = BTreeMap::new();
    for name in set_on_all_nodes(dir, "count", false)? {
        let file = dir.join(FAULTS_FOLDER).join(format!("{name}.json"));
        let bytes = fs::read(&file).with_context(|| format!("read {}", file.display()))?;
        let totals: BTreeMap<String, u64> = serde_json::from_slice(&bytes)?;
        for (counter, total) in totals {
            *sums.entry(counter).or_default() += total;
        }
    }
    Ok(sums)
}

/// Sets a switch that each running daemon has. Returns the names of the control files.
fn set_on_all_nodes(dir: &Path, switch: &str, on: bool) -> Result<Vec<String>> {
    let cluster = Cluster::load(dir)?;
    let running = (1..).zip(&cluster.nodes).filter_map(|(number, node)| Some((number, node.pid?)));
    let names: Vec<(usize, String)> =
        running.map(|(number, pid)| (number, format!("{switch}-{pid}"))).collect();
    names.iter().try_for_each(|(_, name)| write(dir, name, on))?;
    names.iter().try_for_each(|(node, name)| seen(dir, *node, name, on))?;
    Ok(names.into_iter().map(|(_, name)| name).collect())
}

/// Changes a control file, and waits until the node has seen that.
fn tell(dir: &Path, node: usize, name: &str, on: bool) -> Result<()> {
    write(dir, name, on)?;
    seen(dir, node, name, on)
}

fn write(dir: &Path, name: &str, on: bool) -> Result<()> {
    let folder = dir.join(FAULTS_FOLDER);
    if on && !folder.exists() {
        bail!("{} has no fault injection layer: start it without --no-faults", dir.display());
    }
    let file = folder.join(name);
    let done = match on {
        true => fs::write(&file, ""),
        false => fs::remove_file(&file).or_else(|error| match error.kind() {
            std::io::ErrorKind::NotFound => Ok(()),
            _ => Err(error),
        }),
    };
    done.with_context(|| format!("tell {}", file.display()))
}

/// Waits until a node that runs has seen it. One that does not sees it when it starts.
fn seen(dir: &Path, node: usize, name: &str, on: bool) -> Result<()> {
    let cluster = Cluster::load(dir)?;
    let process = cluster.nodes[cluster.place(node)?].process();
    let runs = || process.is_some_and(|process| process.is_alive() && !process.is_stopped());
    let marker: PathBuf = dir.join(FAULTS_FOLDER).join(format!("{name}.on"));
    if !wait_until(TIMEOUT, || !runs() || marker.exists() == on) {
        bail!(
            "node {node} did not see {name} within {} s: start it with `testbed up`, from a \
             development build or a build with `--features testing`",
            TIMEOUT.as_secs()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::example;

    /// Goal: the control files are those the daemon looks for, both directions of a link are cut, and
    /// mending removes them. Method: a cluster whose nodes do not run; look at the folder.
    #[test]
    fn control_files_come_and_go() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let dir = folder.path();
        example(dir).store(dir).expect("store");
        let faults = dir.join(FAULTS_FOLDER);
        fs::create_dir(&faults).expect("create");
        let names = || {
            let mut names: Vec<String> = fs::read_dir(&faults)
                .expect("list")
                .map(|entry| entry.expect("entry").file_name().into_string().expect("UTF-8"))
                .collect();
            names.sort();
            names
        };
        cut(dir, 1, 2, true).expect("cut");
        assert_eq!(names(), ["cut-127.0.0.1:1-127.0.0.1:2", "cut-127.0.0.1:2-127.0.0.1:1"]);
        cut(dir, 2, 1, false).expect("mend");
        hang(dir, 2, 1, true).expect("hang");
        let drive = drive_path(dir, 2, 1).expect("there").display().to_string().replace('/', "%");
        assert_eq!(names(), [format!("hang-{drive}")]);
        hang(dir, 2, 1, false).expect("resume");
        hang(dir, 2, 1, false).expect("twice is no error");
        assert!(names().is_empty());
        assert!(cut(dir, 1, 1, true).is_err() && hang(dir, 1, 9, true).is_err());
    }
}
