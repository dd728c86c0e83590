//! Whether full packets reach the other nodes, for machines that could not try it: `ping` needs rights that a node lacks.
//! The ways between nodes were measured with as many bytes as fit into each packet, which tells the same.

use crate::{
    gather::{FullPackets, Peer},
    nodes::{NodeFacts, NodeLink},
};

/// The nodes with what their links tell of packets, where their machines do not know.
pub(super) fn learned(nodes: &[NodeFacts], links: &[NodeLink]) -> Vec<NodeFacts> {
    let mut all = nodes.to_vec();
    for node in &mut all {
        for peer in &mut node.facts.network.peers {
            if let Some(FullPackets::Unknown(_)) = peer.packets {
                peer.packets = full_packets(&node.node, peer, nodes, links).or(peer.packets.take());
            }
        }
    }
    all
}

/// What became of full packets from the node `from` to `peer`.
fn full_packets(
    from: &str,
    peer: &Peer,
    nodes: &[NodeFacts],
    links: &[NodeLink],
) -> Option<FullPackets> {
    let link = links.iter().find(|link| link.from == from && is_at(&link.to, peer))?;
    let other = nodes.iter().find(|node| node.node == link.to)?;
    let back = other.facts.network.peers.iter().find(|peer| is_at(from, peer))?;
    // A connection agrees on packets that both ends take. Others would be lost at the smaller end.
    let is_smaller = back.mtu? < peer.mtu?;
    // Questions are small, and were answered.
    let has_hung = !link.error.is_empty() && link.latency_micros > 0 && link.bits_per_second == 0;
    match link.error.is_empty() {
        _ if is_smaller || has_hung => Some(FullPackets::Vanish),
        true => Some(FullPackets::Arrive),
        false => None,
    }
}

/// Whether a node's URL is the one by which others know it.
fn is_at(url: &str, peer: &Peer) -> bool {
    let authority = url.split_once("://").map_or(url, |(_, authority)| authority);
    let (host, port) = (&peer.host, peer.port);
    // Addresses of IPv6 have brackets there.
    authority == format!("{host}:{port}") || authority == format!("[{host}]:{port}")
}
