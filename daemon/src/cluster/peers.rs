//! The other nodes, and whether enough of the cluster is there.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use holdfast_admin::OrderWitness;
use holdfast_drive_api::{
    node::Node,
    traced::{Side, Traced},
};
use holdfast_fabric::{Dialer, LocalNodeInfo, RemoteConfig, RemoteNode, wire::auth::CallKey};
use holdfast_placement::{Layout, Scheme, endpoint::authority_of};
use holdfast_types::{
    NodeIndex, Quorum,
    seam::{Clock, Random},
};
use tokio::{runtime::Handle, sync::watch};

use crate::cluster::bootstrap::NodeSurvey;

/// An order waits this long for other nodes.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(2);

/// The parts that all links are made with.
pub struct Links {
    /// The cluster secret's key.
    pub key: CallKey,
    /// What this process tells its peers about itself.
    pub here: watch::Receiver<LocalNodeInfo>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub random: Arc<dyn Random>,
    /// The scheme by which nodes are reached now. The layout's URLs may be of another day.
    pub scheme: Scheme,
    /// The network.
    pub dialer: Arc<dyn Dialer>,
    /// The chunk size of shard streams that this process reads.
    pub read_chunk_bytes: usize,
    /// The other runtimes of this process, each of which gets its own connections.
    pub other_runtimes: Vec<Handle>,
}

/// Makes and keeps one link to each of the other nodes.
pub struct Peers {
    links: Links,
    known: BTreeMap<String, Arc<RemoteNode>>,
}

impl Peers {
    /// No peers yet.
    #[must_use]
    pub fn new(links: Links) -> Self {
        Self { links, known: BTreeMap::new() }
    }

    /// The links to all nodes but the one at place `me`.
    pub fn others(&mut self, urls: &[String], me: usize) -> Vec<Arc<RemoteNode>> {
        let others = urls.iter().enumerate().filter(|(place, _)| *place != me);
        others.map(|(_, url)| self.reach(url)).collect()
    }

    /// The link to the node at `url`, started when it is new.
    pub fn reach(&mut self, url: &str) -> Arc<RemoteNode> {
        let links = &self.links;
        let url = format!("{}://{}", links.scheme.name(), authority_of(url));
        let start = |url: &String| {
            let config = RemoteConfig {
                url: url.clone(),
                key: links.key.clone(),
                here: links.here.clone(),
                clock: links.clock.clone(),
                random: links.random.clone(),
                dialer: links.dialer.clone(),
                read_chunk_bytes: links.read_chunk_bytes,
            };
            Arc::new(RemoteNode::start_with_runtimes(config, &links.other_runtimes))
        };
        self.known.entry(url).or_insert_with_key(start).clone()
    }
}

/// Another node that is told of operators' orders.
struct PeerWitness(Arc<RemoteNode>);

#[async_trait]
impl OrderWitness for PeerWitness {
    async fn knows(&self, order: &str) -> bool {
        // One that is away hears nothing; it refuses what was signed before it began.
        let asked = tokio::time::timeout(WITNESS_TIMEOUT, self.0.witness(order.to_owned())).await;
        asked.is_ok_and(|answer| answer.unwrap_or(false))
    }
}

/// The nodes as witnesses of operators' orders.
#[must_use]
pub fn witnesses(nodes: &[Arc<RemoteNode>]) -> Vec<Arc<dyn OrderWitness>> {
    nodes.iter().map(|node| Arc::new(PeerWitness(node.clone())) as _).collect()
}

/// The nodes of a layout as this process reaches them.
pub(crate) struct ClusterNodes {
    peers: Vec<Option<Arc<RemoteNode>>>,
    local: Option<(NodeIndex, Arc<dyn Node>)>,
}

impl ClusterNodes {
    /// All nodes of `layout`: `local` is this process, the others are reached through `peers`.
    pub fn new(
        layout: &Layout,
        local: Option<(NodeIndex, Arc<dyn Node>)>,
        peers: &mut Peers,
    ) -> Self {
        let me = local.as_ref().map(|(index, _)| index.get());
        let reach = |(n, node): (usize, &holdfast_placement::NodeSpec)| {
            (Some(n) != me).then(|| peers.reach(&node.url))
        };
        let peers = layout.nodes.iter().enumerate().map(reach).collect();
        Self { peers, local }
    }

    /// The nodes by their index.
    #[must_use]
    pub fn nodes(&self) -> Vec<Arc<dyn Node>> {
        let carrier = |peer: &Option<Arc<RemoteNode>>| match (peer, &self.local) {
            (Some(peer), _) => Traced::new(peer.clone(), Side::Remote) as Arc<dyn Node>,
            (None, Some((_, local))) => local.clone(),
            (None, None) => unreachable!("only the local node has no link"),
        };
        self.peers.iter().map(carrier).collect()
    }

    /// The other nodes without their drives, and why those that are away are.
    #[must_use]
    pub fn reached(&self) -> Vec<NodeSurvey> {
        let one = |peer: &Arc<RemoteNode>| {
            let away = || peer.why_down().unwrap_or_else(|| "still connecting".to_owned());
            let drives = if peer.is_up() { Ok(Vec::new()) } else { Err(away()) };
            NodeSurvey { url: peer.name().to_owned(), drives }
        };
        self.peers.iter().flatten().map(one).collect()
    }

    /// What the process still waits for; `None` when every set has the drives that a write needs. `sets` has the node
    /// of each drive, by set.
    #[must_use]
    pub fn missing(&self, sets: &[Vec<NodeIndex>]) -> Option<String> {
        let up: Vec<bool> =
            self.peers.iter().map(|peer| peer.as_ref().is_none_or(|peer| peer.is_up())).collect();
        let short = sets_short(sets, &up)?;
        let away = self.peers.iter().flatten().filter(|peer| !peer.is_up());
        let away: Vec<_> = away
            .map(|peer| format!("{} ({})", peer.name(), peer.why_down().unwrap_or_default()))
            .collect();
        Some(format!("{short}; unreachable: {}", away.join(", ")))
    }
}

/// The first set that cannot take writes with the nodes that are `up`.
fn sets_short(sets: &[Vec<NodeIndex>], up: &[bool]) -> Option<String> {
    sets.iter().enumerate().find_map(|(index, drives)| {
        let need = usize::from(Quorum::of(drives.len() as u8).write());
        let have = drives.iter().filter(|node| up[node.get()]).count();
        (have < need)
            .then(|| format!("set {index} has {have} of the {need} drives that writes need"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: readiness follows the write quorum and the actual places of drives. Method: 4 nodes x 4 drives, one set of
    /// 16 that writes with 12; then the drives of two nodes in the other two.
    #[test]
    fn a_cluster_is_short_when_two_of_four_nodes_are_away() {
        let planned = vec![(0..16).map(|n| NodeIndex(n % 4)).collect()];
        assert_eq!(sets_short(&planned, &[true, true, true, true]), None);
        assert_eq!(sets_short(&planned, &[true, false, true, true]), None);
        let short = sets_short(&planned, &[true, false, false, true]).expect("short");
        assert!(short.contains("8 of the 12"), "{short}");
        let moved = vec![(0..16).map(|n| NodeIndex(3 * (n % 2))).collect()];
        assert_eq!(sets_short(&moved, &[true, false, false, true]), None);
    }
}
