//! Notices that a node belongs to a cluster whose other nodes its volumes leave out.
//!
//! That happens if the volumes were not updated after the cluster grew, and all nodes that they
//! name have lost their disks. The other nodes keep connecting, and their layout has this node.
//! If they start late, and this node has lost its cluster record too, it has created a store by
//! then, and must stop serving it.

use std::{sync::Arc, time::Duration};

use holdfast_fabric::{Host, RemoteNode};
use holdfast_placement::{Layout, Scheme, endpoint::authority_of};
use tokio::time::Instant;

use crate::{
    cluster::{
        bootstrap::{NodeSurvey, START_OVER_HINT, current_layout_on_drives},
        peers::Peers,
    },
    failure::FatalError,
};

/// How long a node listens before it forms a cluster. Peers reconnect at least every 400 ms.
const LISTEN_TIME: Duration = Duration::from_millis(500);

/// The nodes that connect to a starting node, although its volumes do not name them.
pub struct UnlistedNodes<'a> {
    host: &'a Host,
    peers: &'a Peers,
    listed: &'a [String],
    connected_at: Instant,
}

impl<'a> UnlistedNodes<'a> {
    /// `listed` has the URLs of the nodes in the volumes, and `host` must already be listening.
    #[must_use]
    pub fn new(host: &'a Host, peers: &'a Peers, listed: &'a [String]) -> Self {
        let listen_time = match listed.len() {
            // No other node can reach a node whose volumes name no host.
            0 => Duration::ZERO,
            // A cluster can survive the loss of one node far more often than that of several.
            1 => 3 * LISTEN_TIME,
            _ => LISTEN_TIME,
        };
        Self { host, peers, listed, connected_at: Instant::now() + listen_time }
    }

    /// Waits until running nodes have had time to connect, and returns links to the unlisted ones.
    pub(super) async fn connect(&self) -> Vec<Arc<RemoteNode>> {
        tokio::time::sleep_until(self.connected_at).await;
        let is_unlisted = |name: &&String| {
            Scheme::of_url(name).is_some()
                && self.listed.iter().all(|url| authority_of(url) != authority_of(name))
        };
        self.host.callers().iter().filter(is_unlisted).map(|url| self.peers.probe(url)).collect()
    }
}

/// Fails if one of the `others` has another cluster's layout in which this node has drives. A node
/// of a retired pool is still called, but may form a new cluster.
///
/// If this node has a store, that layout must have all of the store's nodes, and the other node
/// must not be among them. So two clusters never stop each other.
pub(super) fn check_not_member(own: &NodeSurvey, others: &[NodeSurvey]) -> Result<(), FatalError> {
    let layout_of = |node| current_layout_on_drives(std::slice::from_ref(node)).ok().flatten();
    let ours = layout_of(own);
    for node in others {
        let Some(theirs) = layout_of(node) else { continue };
        let cluster = theirs.layout.cluster;
        let is_member = |url: &str| has_drives(&theirs.layout, url);
        let is_part = |ours: &Layout| {
            ours.cluster != cluster
                && ours.node(&node.url).is_none()
                && ours.nodes.iter().all(|it| is_member(&it.url))
        };
        let all_volumes = "with the volumes of all nodes, which `adminctl pool status` shows there";
        let failure = match &ours {
            None if is_member(&own.url) => FatalError::new(
                format!(
                    "cannot create a new store: this node belongs to cluster {cluster}, but its \
                     volumes leave out {}, which has drives of that cluster",
                    node.url
                ),
                format!("start it {all_volumes}; {START_OVER_HINT}"),
            ),
            Some(ours) if is_part(&ours.layout) => FatalError::new(
                format!(
                    "cannot serve this store: this node belongs to cluster {cluster} according to \
                     {}, but its drives have a separate store, cluster {}",
                    node.url, ours.layout.cluster
                ),
                format!(
                    "move the files on this node's drives aside, start it {all_volumes}, and copy \
                     any objects from those files with `holdfastd salvage`; to keep the separate \
                     store instead, stop the nodes of cluster {cluster}"
                ),
            ),
            _ => continue,
        };
        return Err(failure.in_setting("HOLDFAST_VOLUMES"));
    }
    Ok(())
}

fn has_drives(layout: &Layout, url: &str) -> bool {
    let node = layout.node(url);
    layout.active_sets().flat_map(|set| &set.drives).any(|slot| Some(slot.node) == node)
}
