//! `adminctl status workers`: the background workers of all nodes.

use holdfast_types::view::{NodeConditionView, NodeWorkerView};
use serde_json::{Value, json};

use crate::tables::{format_timestamp, table};

pub(super) fn to_json(nodes: &[NodeConditionView]) -> Vec<Value> {
    nodes
        .iter()
        .map(|it| json!({ "node": it.node, "workers": it.workers, "error": it.error }))
        .collect()
}

/// A table of the workers. It leaves out those that are inactive and have never failed.
pub(super) fn text(nodes: &[NodeConditionView]) -> String {
    let mut rows = Vec::new();
    let mut notes = String::new();
    for NodeConditionView { node, workers, error, .. } in nodes {
        let shown = workers.iter().filter(|worker| worker.is_active || worker.failures > 0);
        rows.extend(shown.map(|worker| row(node, worker)));
        if workers.is_empty() {
            let why = if error.is_empty() { "its release does not report workers" } else { error };
            notes += &format!("\n{node}: {why}");
        }
    }
    rows.sort();
    let mut table = table(&["WORKER", "NODE", "STATE", "LAST SUCCESS", "LAST ERROR"]);
    format!("{}{notes}", table.add_rows(rows))
}

fn row(node: &str, worker: &NodeWorkerView) -> [String; 5] {
    let state = match (worker.failing_seconds, worker.waiting_seconds) {
        (Some(seconds), _) => format!("failing for {seconds} s"),
        (None, Some(seconds)) => format!("waiting for {seconds} s: {}", worker.waiting_for),
        (None, None) if worker.is_active => "running".to_owned(),
        (None, None) => "standing by".to_owned(),
    };
    let success =
        worker.last_success_micros.map(|at| format_timestamp(at / 1_000_000)).unwrap_or_default();
    [worker.name.clone(), node.to_owned(), state, success, worker.last_error.clone()]
}
