//! Determines whether full-size packets reach the other nodes.
//!
//! The usual test runs `ping`, but a node may lack the privileges for that. The bandwidth
//! measurement between nodes also sends full-size packets, so its result is used instead.

use crate::{
    gather::{FullPackets, Peer},
    nodes::{NodeFacts, NodeLink},
};

/// Returns the nodes with their unknown packet results filled in from the measured links.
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

/// Whether full-size packets from the node `from` reach `peer`.
fn full_packets(
    from: &str,
    peer: &Peer,
    nodes: &[NodeFacts],
    links: &[NodeLink],
) -> Option<FullPackets> {
    let link = links.iter().find(|link| link.from == from && is_at(&link.to, peer))?;
    let other = nodes.iter().find(|node| node.node == link.to)?;
    let back = other.facts.network.peers.iter().find(|peer| is_at(from, peer))?;
    // TCP negotiates a segment size that both ends accept, so the measurement succeeds even if the
    // peer has a smaller MTU. Full-size packets would still be lost there.
    let is_smaller = back.mtu? < peer.mtu?;
    // The small latency probes got replies, but the bulk transfer delivered nothing.
    let has_hung = !link.error.is_empty() && link.latency_micros > 0 && link.bits_per_second == 0;
    match link.error.is_empty() {
        _ if is_smaller || has_hung => Some(FullPackets::Vanish),
        true => Some(FullPackets::Arrive),
        false => None,
    }
}

/// Whether `url` has the host and port of `peer`.
fn is_at(url: &str, peer: &Peer) -> bool {
    let authority = url.split_once("://").map_or(url, |(_, authority)| authority);
    let (host, port) = (&peer.host, peer.port);
    // URLs put IPv6 addresses in brackets.
    authority == format!("{host}:{port}") || authority == format!("[{host}]:{port}")
}
