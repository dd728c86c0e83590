//! The nodes of the layout as this process reaches them, and whether enough of them are online.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use holdfast_drive_api::{
    node::Node,
    traced::{Side, Traced},
};
use holdfast_engine::Engine;
use holdfast_fabric::{PeerList, RemoteNode};
use holdfast_placement::{Layout, NodeSpec};
use holdfast_types::{NodeIndex, Quorum};
use parking_lot::Mutex;

use crate::cluster::peers::Peers;

/// The link to a node whose address can change. Every request to that node's drives passes through
/// the link, so it must be fast. This crate is optimised for size instead of speed, so the
/// implementation is in the daemon.
pub trait RedirectableNode: Node {
    /// The link to the newest address.
    fn current(&self) -> &Arc<RemoteNode>;

    /// Sends all further requests through `remote`.
    fn switch_to(&self, remote: Arc<RemoteNode>);
}

/// Creates a [`RedirectableNode`] that starts at the given address.
pub type NewLink = fn(Arc<RemoteNode>) -> Arc<dyn RedirectableNode>;

/// The nodes of a layout. They change while the process runs.
pub struct ClusterNodes {
    /// The links by URL.
    pub peers: Arc<Peers>,
    /// The other nodes that are in use, as [`others_in`] lists them.
    pub others: PeerList,
    local: Option<(NodeIndex, Arc<dyn Node>)>,
    links: Mutex<BTreeMap<NodeIndex, Arc<dyn RedirectableNode>>>,
    new_link: NewLink,
}

impl ClusterNodes {
    /// `local` is this process, and the others are reached through `peers`.
    pub fn new(
        peers: Arc<Peers>,
        others: PeerList,
        local: Option<(NodeIndex, Arc<dyn Node>)>,
        new_link: NewLink,
    ) -> Self {
        Self { peers, others, local, links: Mutex::default(), new_link }
    }

    /// This process's index, unless it has no drives.
    pub fn me(&self) -> Option<NodeIndex> {
        self.local.as_ref().map(|(index, _)| *index)
    }

    /// The link to a node's drives, which stays valid if the node's address changes.
    pub fn connect(&self, index: NodeIndex, spec: &NodeSpec) -> Arc<dyn Node> {
        if let Some((_, local)) = self.local.as_ref().filter(|(me, _)| *me == index) {
            return local.clone();
        }
        let start = || (self.new_link)(self.peers.reach(&spec.url));
        let link = self.links.lock().entry(index).or_insert_with(start).clone();
        Traced::new(link, Side::Remote)
    }

    /// Updates the addresses and the list of other nodes. For each set, `sets` lists the nodes that
    /// its drives are on now. Such a node may belong to a retired pool.
    pub fn follow(&self, layout: &Layout, sets: &[Vec<NodeIndex>]) {
        self.peers.follow(layout);
        for (index, link) in self.links.lock().iter() {
            if let Some(spec) = layout.nodes.get(index.get()) {
                link.switch_to(self.peers.reach(&spec.url));
            }
        }
        self.others.set(others_in(layout, sets, self.me(), &self.peers));
    }

    /// Whether a node is this process or connected to it.
    pub fn is_up(&self, node: NodeIndex) -> bool {
        let is_connected = || self.links.lock().get(&node).is_some_and(|it| it.current().is_up());
        self.me() == Some(node) || is_connected()
    }

    /// A message about the first set that lacks a write quorum on the connected nodes; `None` if
    /// there is no such set.
    #[must_use]
    pub fn missing(&self, engine: &Engine) -> Option<String> {
        let sets = engine.membership.nodes_of_sets();
        let last = sets.iter().flatten().max()?;
        let up: Vec<bool> = (0..=last.0).map(|node| self.is_up(NodeIndex(node))).collect();
        let short = sets_short(&sets, &engine.membership.quorums_of_sets(), &up)?;
        let away = self.others.now().into_iter().filter(|peer| !peer.is_up());
        let away: Vec<_> = away
            .map(|peer| format!("{} ({})", peer.name(), peer.why_down().unwrap_or_default()))
            .collect();
        Some(format!("{short}; unreachable: {}", away.join(", ")))
    }
}

/// The nodes except `me` that are in `sets` or have a slot in a pool that is not retired.
pub fn others_in(
    layout: &Layout,
    sets: &[Vec<NodeIndex>],
    me: Option<NodeIndex>,
    peers: &Peers,
) -> Vec<Arc<RemoteNode>> {
    let planned = layout.unretired_sets().flat_map(|set| &set.drives).map(|slot| slot.node);
    let in_use: BTreeSet<_> = planned.chain(sets.iter().flatten().copied()).collect();
    let others = in_use.into_iter().filter(|node| Some(*node) != me);
    others.filter_map(|node| layout.nodes.get(node.get())).map(|it| peers.reach(&it.url)).collect()
}

/// The first set that cannot take writes with the nodes that are `up`.
fn sets_short(sets: &[Vec<NodeIndex>], quorums: &[Quorum], up: &[bool]) -> Option<String> {
    // The sets of joining and retired pools have no drives here.
    sets.iter().enumerate().filter(|(_, drives)| !drives.is_empty()).find_map(|(index, drives)| {
        let need = usize::from(quorums[index].write());
        let have = drives.iter().filter(|node| up.get(node.get()) == Some(&true)).count();
        (have < need)
            .then(|| format!("set {index} has {have} of the {need} drives that writes need"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: readiness depends on the write quorum and on the nodes that the drives are on now.
    /// Method: 4 nodes with 4 drives each form one set of 16, whose write quorum is 12. Then the
    /// drives of two nodes are moved to the other two.
    #[test]
    fn a_cluster_is_short_when_two_of_four_nodes_are_away() {
        let quorums = [Quorum::with_default_parity(16)];
        let planned = vec![(0..16).map(|n| NodeIndex(n % 4)).collect()];
        assert_eq!(sets_short(&planned, &quorums, &[true, true, true, true]), None);
        assert_eq!(sets_short(&planned, &quorums, &[true, false, true, true]), None);
        let short = sets_short(&planned, &quorums, &[true, false, false, true]).expect("short");
        assert!(short.contains("8 of the 12"), "{short}");
        let moved = vec![(0..16).map(|n| NodeIndex(3 * (n % 2))).collect()];
        assert_eq!(sets_short(&moved, &quorums, &[true, false, false, true]), None);
        assert_eq!(
            sets_short(&[Vec::new()], &quorums, &[false; 4]),
            None,
            "a retired set needs no drives"
        );
    }
}
