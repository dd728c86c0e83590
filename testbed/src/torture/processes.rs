//! Real daemons as [`Machines`], and what only they need: stalls are measured, and panics are read
//! from the logs.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, bail};
use futures::future::BoxFuture;
use tokio::task::{JoinSet, spawn_blocking};

use super::{availability::Outage, client::Shared, injector::NOTICED_WITHIN};
use crate::{
    admin::is_live,
    cluster::Cluster,
    fault::{Area, Fault, bring_about},
    machines::{Action, DriveAction, LinkAction, Machines, NodeAction},
};

/// A probe that takes this long is a stall. Writes leave a drive out after 2 s, and one call to a
/// drive takes several steps like the probe's.
const STALL_MICROS: u64 = 500_000;

const INTERNAL_ERRORS: [&str; 2] =
    ["request failed with an internal error", "request failed with status 500"];

const PROBE_EVERY: Duration = Duration::from_millis(200);

/// The cluster that `testbed up` started in a directory.
pub(super) struct Processes(pub PathBuf);

impl Machines for Processes {
    fn apply(&self, action: Action) -> BoxFuture<'_, Result<()>> {
        let dir = self.0.clone();
        let apply = move || bring_about(&dir, fault_of(action)?).map(drop);
        Box::pin(async move { spawn_blocking(apply).await? })
    }
}

fn fault_of(action: Action) -> Result<Fault> {
    Ok(match action {
        Action::Node(node, NodeAction::Start) => Fault::StartNode { node },
        Action::Node(node, NodeAction::Stop) => Fault::StopNode { node },
        Action::Node(node, NodeAction::Kill) => Fault::KillNode { node },
        Action::Node(node, NodeAction::Pause) => Fault::PauseNode { node },
        Action::Node(node, NodeAction::Resume) => Fault::ResumeNode { node },
        Action::Drive(node, drive, DriveAction::Hang) => Fault::HangDrive { node, drive },
        Action::Drive(node, drive, DriveAction::Restore) => Fault::ResumeDrive { node, drive },
        Action::Drive(node, drive, DriveAction::Wipe) => Fault::WipeDrive { node, drive },
        Action::Drive(node, drive, DriveAction::ScribbleIndex) => {
            Fault::ScribbleIndex { node, drive }
        }
        Action::Drive(node, drive, DriveAction::Corrupt(count)) => {
            Fault::Rot { node, drive, count, area: Area::Volumes }
        }
        Action::Link(node, other, LinkAction::Hold) => Fault::CutLink { node, other },
        Action::Link(node, other, LinkAction::Release) => Fault::MendLink { node, other },
        _ => bail!("{action:?} is possible only in the simulator"),
    })
}

/// Probes the nodes and the file system of their drives, until the result is dropped.
pub(super) fn watch_stalls(dir: &Path, shared: &Arc<Shared>) -> Result<JoinSet<()>> {
    let mut probes = JoinSet::new();
    for node in shared.nodes() {
        let shared = shared.clone();
        probes.spawn(async move {
            loop {
                probe(&shared, Some(node + 1), is_live(&shared.targets[node])).await;
            }
        });
    }
    let file = Arc::new(File::create(dir.join("stall-probe"))?);
    let shared = shared.clone();
    probes.spawn(async move {
        loop {
            let file = file.clone();
            let sync = move || file.write_all_at(b"probe", 0).and_then(|()| file.sync_data());
            probe(&shared, None, spawn_blocking(sync)).await;
        }
    });
    Ok(probes)
}

/// Records a stall if `work` is slow, unless its `node` was down on purpose.
async fn probe(shared: &Shared, node: Option<usize>, work: impl Future) {
    let begin = shared.book.now();
    work.await;
    tokio::time::sleep(PROBE_EVERY).await;
    let end = shared.book.now();
    let mut availability = shared.availability();
    let is_planned =
        node.is_some_and(|node| availability.is_out(Outage::Node(node), &(begin..end)));
    if end - begin > STALL_MICROS + PROBE_EVERY.as_micros() as u64 && !is_planned {
        availability.begin(Outage::Stall, begin);
        availability.end(Outage::Stall, end + NOTICED_WITHIN.as_micros() as u64);
    }
}

/// The panics and internal errors in the nodes' logs. sled may panic on an I/O error on the nodes
/// in `failing`. The availability check shows whether that affected another drive.
pub(crate) fn defects(dir: &Path, failing: &[usize]) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for (number, node) in (1..).zip(Cluster::load(dir)?.nodes) {
        let log = fs::read(node.log())?;
        let log = String::from_utf8_lossy(&log);
        let errors = log.lines().filter(|line| INTERNAL_ERRORS.iter().any(|it| line.contains(it)));
        found.extend(errors.map(|line| format!("node {number} logged: {line}")));
        let panics = panics_in(&log, failing.contains(&number));
        found.extend(panics.iter().map(|panic| format!("node {number} panicked at {panic}")));
    }
    Ok(found)
}

fn panics_in(log: &str, has_io_errors: bool) -> Vec<String> {
    let summary = |rest: &str| rest.lines().take(2).collect::<Vec<_>>().join(" ");
    let is_allowed = |panic: &str| {
        let is_io = panic.contains("Os { code") || panic.contains("os error");
        has_io_errors && panic.contains("/sled-") && is_io
    };
    log.split(" panicked at ").skip(1).map(summary).filter(|panic| !is_allowed(panic)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_panic_of_sled_on_an_injected_error_is_allowed() {
        let log = |file, message| format!("INFO up\nthread 'a' panicked at {file}:1:\n{message}\n");
        let sled = "/registry/sled-0.34.7/src/tree.rs";
        assert!(panics_in(&log(sled, "Io(Os { code: 28 })"), true).is_empty());
        assert_eq!(panics_in(&log(sled, "Io(Os { code: 28 })"), false).len(), 1);
        assert_eq!(panics_in(&log(sled, "index out of bounds"), true).len(), 1);
        assert_eq!(panics_in(&log("src/run.rs", "Io(Os { code: 28 })"), true).len(), 1);
    }
}
