//! Reports the background workers that keep failing or have panicked.

use std::collections::BTreeSet;

use holdfast_types::view::{NodeConditionView, NodeWorkerView};

use crate::{Area, Problem, problem};

/// Shorter failures are usual while nodes restart.
const FAILING_SECONDS_MIN: u64 = 10;

/// One problem for each worker, however many nodes have it.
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

fn lasting_failure(node: &NodeConditionView, worker: &NodeWorkerView) -> Option<Problem> {
    let NodeWorkerView { name, last_error, .. } = worker;
    // LDAP failures are reported at once, because after one failed refresh, users keep access that
    // was revoked.
    let seconds_min = if name == "ldap" { 0 } else { FAILING_SECONDS_MIN };
    let seconds = worker.failing_seconds.filter(|seconds| *seconds >= seconds_min)?;
    let what = format!("{}: worker {name} has failed for {seconds} s ({last_error})", node.node);
    let fix = "`adminctl status workers` shows it on all nodes";
    // The site's error is also among the warnings, where older releases look for it.
    let is_listed = name == "site" && node.event_warnings.contains(last_error);
    (!is_listed).then(|| problem(Area::Other, what, fix))
}

fn past_panic(node: &NodeConditionView, worker: &NodeWorkerView) -> Option<Problem> {
    let what = format!("{}: worker {} was restarted after a panic", node.node, worker.name);
    let fix = "report this bug with the node's log; restarting the node clears this warning";
    (worker.panics > 0).then(|| problem(Area::Other, what, fix))
}
