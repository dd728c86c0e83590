//! The decisions behind `/_health/serving` and `/_health/may-stop`, with which an orchestrator
//! routes clients and restarts one node at a time.
//!
//! Kubernetes has one readiness probe for two purposes: a ready pod gets clients, and a ready pod
//! lets a rollout or drain go on to the next pod. A node that has just started therefore gets
//! clients only after it has *joined*, unless the cluster is read-only. A node joins once it
//! accepts writes and the rollout does not have to wait for its drives. From then on, it gets
//! clients for as long as any set can be read.

use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_types::{
    DriveState,
    view::{ClusterView, SetView},
};

/// Whether this process has joined the cluster since it started.
#[derive(Debug, Default)]
pub(crate) struct RolloutState {
    has_joined: AtomicBool,
}

impl RolloutState {
    /// Whether `node` should get clients. `is_ready` is the result of `/_health/ready`.
    pub(crate) fn is_serving(&self, view: &ClusterView, node: &str, is_ready: bool) -> bool {
        // With one set down, the objects of the other sets are still worth serving.
        let can_read = view.sets.iter().any(|set| set.read_failures_left.is_some());
        let can_write = view.sets.iter().all(|set| set.write_failures_left.is_some());
        if can_write && is_ready && !is_awaited(view, node) {
            self.has_joined.store(true, Ordering::Relaxed);
        }
        // A node that starts into a read-only cluster cannot join, but can serve reads.
        can_read && (self.has_joined.load(Ordering::Relaxed) || !can_write)
    }
}

/// The sets that would stop serving writes or reads if `node` stopped now. A set is left out if it
/// would need the node even with all drives healthy, because waiting cannot help that set.
pub(crate) fn sets_needing(view: &ClusterView, node: &str) -> Vec<u32> {
    let is_needing = |set: &&SetView| {
        let drives = || view.drives.iter().filter(|it| it.set == set.set && it.node == node);
        let quorum = set.quorum();
        let cut_off = view.drives_cut_off(set.set, node);
        let would_stop = |left: Option<u32>, lost: usize, tolerated: u8| {
            let is_short = lost > 0 && left.is_some_and(|left| (left as usize) < lost + cut_off);
            is_short && drives().count() <= tolerated.into()
        };
        let serving = || drives().filter(|drive| drive.state.serves());
        // A drive that is being rebuilt takes writes but does not count for reads.
        let readable = serving().filter(|drive| drive.state != DriveState::Rebuilding).count();
        would_stop(set.write_failures_left, serving().count(), quorum.away())
            || would_stop(set.read_failures_left, readable, quorum.parity())
    };
    view.sets.iter().filter(is_needing).map(|set| set.set).collect()
}

/// Whether a rollout has to wait for the drives of `node`. That is the case if one of them is out
/// of service or being rebuilt, while some other node cannot stop safely. The rollout does not wait
/// if every reachable node has such a drive, because clients would then have no pod to use.
fn is_awaited(view: &ClusterView, node: &str) -> bool {
    let is_intact = |node: &str| {
        let mut drives = view.drives.iter().filter(|drive| drive.node == node);
        drives.all(|drive| drive.state.serves() && drive.state != DriveState::Rebuilding)
    };
    let others = || view.nodes.iter().filter(|other| other.answers && other.node != node);
    !is_intact(node)
        && others().any(|other| is_intact(&other.node))
        && others().any(|other| !sets_needing(view, &other.node).is_empty())
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::{DriveView, NodeView};

    use super::*;

    /// Builds a cluster of one set. `nodes` has a word for each node (`n0`, `n1`, ...), with a
    /// letter for each of its drives: `h` for healthy, `o` for offline and `r` for rebuilding.
    fn cluster(nodes: &str) -> ClusterView {
        let mut view = ClusterView::default();
        for (index, drives) in nodes.split(' ').enumerate() {
            let node = format!("n{index}");
            for letter in drives.chars() {
                let state = match letter {
                    'h' => "healthy",
                    'r' => "rebuilding",
                    _ => "offline",
                };
                let drive = serde_json::json!({
                    "node": node, "drive": "", "path": "", "state": state, "set": 0,
                    "capacity_bytes": 1, "used_bytes": 0, "free_bytes": 1, "detail": "",
                });
                view.drives.push(serde_json::from_value::<DriveView>(drive).expect("a drive"));
            }
            let answers = drives.contains(['h', 'r']);
            view.nodes.push(NodeView { node, answers, ..NodeView::default() });
        }
        let quorum = holdfast_types::Quorum::with_default_parity(view.drives.len() as u8);
        let left = |letters: &[char], need: u8| {
            (nodes.matches(letters).count() as u32).checked_sub(need.into())
        };
        view.sets.push(SetView {
            drives: quorum.n().into(),
            write_failures_left: left(&['h', 'r'], quorum.write()),
            read_failures_left: left(&['h'], quorum.data()),
            ..SetView::default()
        });
        view
    }

    #[test]
    fn a_node_may_stop_unless_waiting_would_prevent_an_outage() {
        for (nodes, may_stop) in [
            ("h h h h", true),
            ("h h h o", false),
            ("h h o o", false),
            ("h o o o", true),
            ("hhhh hhhh hhhh hhho", false),
            ("hhhh hhhh hhhh hhhr", false),
            ("hhhr hhhh hhhh hhhh", true),
            ("hhho hhhh hhhh hhhh", true),
            // These sets can never take writes without the node, so waiting would not help.
            ("hhhh", true),
            ("hh hh", true),
            // Reads would survive if the other node had both drives.
            ("hh ho", false),
        ] {
            assert_eq!(sets_needing(&cluster(nodes), "n0").is_empty(), may_stop, "{nodes}");
        }
    }

    #[test]
    fn a_started_node_serves_when_its_drives_hold_up_no_other_node() {
        for (nodes, is_ready, is_serving) in [
            ("h h h h", true, true),
            ("h h h h", false, false),
            ("h h h o", true, true),
            ("h h o o", false, true),
            ("h o o o", false, false),
            ("hhho hhhh hhhh hhhh", true, false),
            ("hhhr hhhh hhhh hhhh", true, false),
            ("hhho hhho hhho hhho", true, true),
            ("ho hh hh hh hh hh hh hh", true, true),
            ("hhho", true, true),
        ] {
            let found = RolloutState::default().is_serving(&cluster(nodes), "n0", is_ready);
            assert_eq!(found, is_serving, "{nodes} {is_ready}");
        }
    }

    #[test]
    fn a_joined_node_serves_for_as_long_as_reads_work() {
        let state = RolloutState::default();
        let is_serving = |nodes| state.is_serving(&cluster(nodes), "n0", true);
        assert!(is_serving("hhhh hhhh hhhh hhhh"));
        assert!(is_serving("hhho hhhh hhhh hhhh"));
        assert!(!is_serving("hhhh hhhh oooo oooo"));
    }
}
