//! Reports the background workers that keep failing, have panicked, or make no progress.

use std::collections::BTreeSet;

use holdfast_types::view::{NodeConditionView, NodeWorkerView, WorkerCause};

use crate::{
    codes::{WORK_HELD_UP, WORKER_FAILING, WORKER_LACKS_DRIVES, WORKER_PANICKED},
    fix::Fix,
    problem::{Area, Problem, Severity, problem},
};

/// A failing worker is reported after this long. Shorter failures are usual while nodes restart.
const FAILING_SECONDS_MIN: u64 = 10;

/// A blocked worker is reported after this long. The goal is a report within five minutes, and the
/// remaining minute allows for the pass in which the worker notices that it is blocked.
const WAITING_SECONDS_MIN: u64 = 240;

/// One problem for each worker that keeps failing or has panicked, however many nodes report it.
pub(crate) fn find(nodes: &[NodeConditionView]) -> Vec<Problem> {
    let mut reported = BTreeSet::new();
    let mut found = Vec::new();
    for describe in [lasting_failure, past_panic] {
        for node in nodes {
            for worker in &node.workers {
                found.extend(describe(node, worker).filter(|_| reported.insert(&worker.name)));
            }
        }
    }
    found
}

/// Reports a lasting failure of the `old-files` worker to delete files. Those files may be the
/// cause of an outage, because they fill a drive.
pub(crate) fn find_kept_files(nodes: &[NodeConditionView]) -> Option<Problem> {
    nodes.iter().find_map(|node| {
        lasting_failure(node, node.workers.iter().find(|worker| worker.name == "old-files")?)
    })
}

fn lasting_failure(node: &NodeConditionView, worker: &NodeWorkerView) -> Option<Problem> {
    let NodeWorkerView { name, last_error, .. } = worker;
    // LDAP failures are reported at once, because after one failed refresh, users keep access that
    // was revoked.
    let seconds_min = if name == "ldap" { 0 } else { FAILING_SECONDS_MIN };
    let seconds = worker.failing_seconds.filter(|seconds| *seconds >= seconds_min)?;
    let what = format!("{}: worker {name} has failed for {seconds} s ({last_error})", node.node);
    let fix = Fix::external("fix that cause; `adminctl status workers` shows it on all nodes");
    // Two failures are reported elsewhere. The `site` worker's error is among the node's warnings,
    // and a disk cache's fault is in `CacheView`.
    if name == "site" || name == "disk-cache" {
        return None;
    }
    let found = match worker.cause {
        Some(WorkerCause::LacksDrives) => problem(WORKER_LACKS_DRIVES, what, fix).grouped(),
        _ => problem(WORKER_FAILING, what, fix),
    };
    Some(found.on_nodes([&node.node]))
}

fn past_panic(node: &NodeConditionView, worker: &NodeWorkerView) -> Option<Problem> {
    let what = format!("{}: worker {} was restarted after a panic", node.node, worker.name);
    let fix = "report this bug with the node's log; restarting the node clears this warning";
    (worker.panics > 0)
        .then(|| problem(WORKER_PANICKED, what, Fix::external(fix)).on_nodes([&node.node]))
}

/// One problem for all work that has been held up for long. `others` are the problems found so far,
/// which are the usual cause of such a wait.
pub(crate) fn find_held_up(nodes: &[NodeConditionView], others: &[Problem]) -> Option<Problem> {
    let workers = nodes.iter().flat_map(|node| node.workers.iter().map(move |it| (node, it)));
    let held_up = workers.filter(|(_, it)| it.waiting_seconds >= Some(WAITING_SECONDS_MIN));
    let names: BTreeSet<&str> = held_up.clone().map(|(_, it)| it.name.as_str()).collect();
    let (node, longest) = held_up.max_by_key(|(_, worker)| worker.waiting_seconds)?;
    let what = format!(
        "background work is held up ({}); {} on {} has waited for {} minutes: {}",
        Vec::from_iter(names).join(", "),
        longest.name,
        node.node,
        longest.waiting_seconds? / 60,
        longest.waiting_for
    );
    let fix = if others.iter().any(can_hold_up_work) {
        Fix::automatic("fix the other problems first")
    } else {
        Fix::external(
            "`adminctl status workers` shows each wait; if none names a cause that you can fix, \
             restart the node and report this with a support bundle",
        )
    };
    Some(problem(WORK_HELD_UP, what, fix))
}

/// Whether a problem may be the reason why background work waits. That applies to failures of
/// drives, repairs, event targets and destinations, and to problems in [`Area::Other`] that have a
/// command, such as paused jobs.
fn can_hold_up_work(problem: &Problem) -> bool {
    match problem.area {
        Area::Drives | Area::Repair | Area::Events | Area::Replication => {
            problem.severity != Severity::Risk
        }
        Area::Other => !problem.remedy.command.is_empty(),
        Area::Kms | Area::Caches => false,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::{ClusterView, SetView};

    use super::*;
    use crate::{
        codes::{CERTIFICATE, DRIVE_DOWN},
        fix::RemedyKind,
    };

    #[test]
    fn a_long_wait_is_a_problem_that_ends_by_itself_only_if_another_explains_it() {
        let node = |name: &str, seconds| {
            let worker = NodeWorkerView {
                name: name.to_owned(),
                waiting_seconds: Some(seconds),
                waiting_for: "no space".to_owned(),
                ..NodeWorkerView::default()
            };
            NodeConditionView { node: "n".to_owned(), workers: vec![worker], ..Default::default() }
        };
        assert_eq!(find_held_up(&[node("healer", WAITING_SECONDS_MIN - 1)], &[]), None);
        let nodes = [node("healer", 300), node("mover", 600), node("purger", 5)];
        let alone = find_held_up(&nodes, &[]).unwrap();
        assert!(
            alone.what.ends_with("(healer, mover); mover on n has waited for 10 minutes: no space")
        );
        assert_eq!(alone.remedy.kind, RemedyKind::External);
        let kind_beside = |code| {
            let other = problem(code, "", Fix::external(""));
            find_held_up(&nodes, &[other]).unwrap().remedy.kind
        };
        assert_eq!(kind_beside(DRIVE_DOWN), RemedyKind::Automatic);
        assert_eq!(kind_beside(CERTIFICATE), RemedyKind::External);
    }

    #[test]
    fn old_files_that_are_kept_are_reported_during_an_outage() {
        let worker = NodeWorkerView {
            name: "old-files".to_owned(),
            failing_seconds: Some(FAILING_SECONDS_MIN),
            last_error: "cannot read report: set 0 lacks drives: need 2, have 1".to_owned(),
            ..NodeWorkerView::default()
        };
        let node = NodeConditionView { workers: vec![worker], ..NodeConditionView::default() };
        let set = SetView { drives: 4, write_failures_left: None, ..SetView::default() };
        let cluster = ClusterView { sets: vec![set], ..ClusterView::default() };
        assert!(crate::outage::find(&cluster).is_some());
        assert!(crate::text(&crate::tests::find(&cluster, &[node])).contains("cannot read report"));
    }
}
