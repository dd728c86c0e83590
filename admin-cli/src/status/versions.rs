//! The version and commit that each node runs.

use std::collections::BTreeMap;

use holdfast_types::{node_url::authority_of, view::NodeConditionView};
use serde_json::{Value, json};

/// One entry for each node. Unknown values are empty.
pub(super) fn to_json(nodes: &[NodeConditionView]) -> Value {
    nodes
        .iter()
        .map(|it| json!({ "node": it.node, "version": it.release, "commit": it.commit }))
        .collect()
}

/// Names the build that all nodes run. If the builds differ, lists each build with its nodes.
pub(super) fn summary(nodes: &[NodeConditionView]) -> String {
    let mut builds: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for node in nodes {
        let build = node.build().unwrap_or_else(|| "unknown".to_owned());
        builds.entry(build).or_default().push(authority_of(&node.node));
    }
    if builds.len() == 1 {
        return builds.into_keys().collect();
    }
    let groups = builds.iter().map(|(build, nodes)| format!("{build} on {}", nodes.join(", ")));
    groups.collect::<Vec<_>>().join("; ")
}
