//! The links between nodes. Each node reports its own, and the queried node combines the reports.

use serde::{Deserialize, Serialize};

use crate::node_url::authority_of;

/// The state of a node's link to one peer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerLink {
    /// The peer's URL.
    pub peer: String,
    /// Whether the link works.
    pub is_up: bool,
    /// Whether it is down because only small packets get through.
    pub loses_large_packets: bool,
    /// Whether it is down because the clocks differ too much.
    pub has_clock_skew: bool,
    /// Whether the peer is connected to this node, which is the link in the other direction.
    pub is_peer_connected: bool,
    /// How long it has been in this state.
    pub seconds: u64,
    /// Why it is down.
    pub detail: String,
}

/// How quickly a peer has replied to the recent probes of a link. A probe touches no drive, so its
/// time is that of the network and of the two processes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplyTimes {
    /// The peer's URL.
    pub peer: String,
    /// The number of late replies in the older and in the newer half of the probes.
    pub late: [u32; 2],
    /// The number of probes in both halves together.
    pub probes: u32,
    /// The total time of the late replies.
    pub late_micros: u64,
}

/// A link that is down although both of its nodes are running.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokenLink {
    /// The node that cannot connect.
    pub from: String,
    /// The node that it cannot reach.
    pub to: String,
    /// Whether only small packets get through.
    pub loses_large_packets: bool,
    /// Whether the clocks of the two nodes differ too much.
    pub has_clock_skew: bool,
    /// How long it has been down while both nodes were running.
    pub seconds: u64,
    /// The error of the last attempt to connect.
    pub detail: String,
}

impl BrokenLink {
    /// Finds the broken links in the reports of several nodes. A link to a node that shows no sign
    /// of life is left out, because that node is probably not running.
    #[must_use]
    pub fn among(reports: &[(String, Vec<PeerLink>)]) -> Vec<Self> {
        let links = || reports.iter().flat_map(|(from, it)| it.iter().map(move |it| (from, it)));
        let running_seconds = |node: &str| {
            let working = links().filter(|(_, link)| link.is_up);
            let own = working.filter(|(from, it)| is_same(from, node) || is_same(&it.peer, node));
            own.map(|(_, link)| link.seconds).max()
        };
        let is_connected =
            |node: &str| links().any(|(_, it)| it.is_peer_connected && is_same(&it.peer, node));
        let broken = |(from, link): (&String, &PeerLink)| {
            let seconds = match running_seconds(&link.peer) {
                _ if link.loses_large_packets || link.has_clock_skew => link.seconds,
                Some(running) => link.seconds.min(running),
                None => is_connected(&link.peer).then_some(link.seconds)?,
            };
            Some(Self {
                from: from.clone(),
                to: link.peer.clone(),
                loses_large_packets: link.loses_large_packets,
                has_clock_skew: link.has_clock_skew,
                seconds,
                detail: link.detail.clone(),
            })
        };
        links().filter(|(_, link)| !link.is_up).filter_map(broken).collect()
    }

    /// Whether `node` is one of its two ends.
    #[must_use]
    pub fn touches(&self, node: &str) -> bool {
        is_same(&self.from, node) || is_same(&self.to, node)
    }
}

/// The scheme is ignored, because the layout keeps the one from before TLS was turned on.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    authority_of(one) == authority_of(other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::{ClusterView, SetView};

    fn report(node: &str, links: &[(&str, bool, u64)]) -> (String, Vec<PeerLink>) {
        let link = |(peer, is_up, seconds): &(&str, bool, u64)| PeerLink {
            peer: (*peer).to_owned(),
            is_up: *is_up,
            seconds: *seconds,
            ..PeerLink::default()
        };
        (node.to_owned(), links.iter().map(link).collect())
    }

    #[test]
    fn a_link_is_broken_only_while_both_nodes_run() {
        let found = |from_a| {
            let a = report("a", &[("b", true, 900), from_a]);
            let b = report("b", &[("a", true, 900), ("c", false, 60)]);
            Vec::from_iter(BrokenLink::among(&[a, b]).into_iter().map(|it| (it.from, it.seconds)))
        };
        assert_eq!(found(("c", false, 55)), [], "c has stopped");
        assert_eq!(found(("c", true, 1)), [("b".to_owned(), 1)], "c has just come back");
        assert_eq!(found(("c", true, 900)), [("b".to_owned(), 60)]);
    }

    #[test]
    fn a_node_that_nobody_reaches_is_running_if_it_connects_or_refuses() {
        let found = |to_c: PeerLink| {
            let mut a = report("a", &[("b", true, 900)]);
            a.1.push(PeerLink { peer: "c".to_owned(), seconds: 60, ..to_c });
            BrokenLink::among(&[a, report("b", &[("a", true, 900), ("c", false, 60)])])
        };
        assert_eq!(found(PeerLink::default()), []);
        assert_eq!(found(PeerLink { is_peer_connected: true, ..PeerLink::default() }).len(), 2);
        assert!(found(PeerLink { has_clock_skew: true, ..PeerLink::default() })[0].has_clock_skew);
    }

    /// Four nodes have a drive each, and writes need three. While b cannot reach c, only those two
    /// may stop.
    #[test]
    fn a_node_must_not_stop_if_an_end_of_a_broken_link_needs_it() {
        let drive = |node| {
            let drive =
                serde_json::json!({ "node": node, "drive": "", "path": "", "state": "healthy" });
            serde_json::from_value(drive).expect("a drive")
        };
        let link = BrokenLink { from: "b".to_owned(), to: "c".to_owned(), ..BrokenLink::default() };
        let cluster = ClusterView {
            sets: vec![SetView { write_failures_left: Some(1), ..SetView::default() }],
            drives: ["a", "b", "c", "d"].map(drive).into(),
            broken_links: vec![link],
            ..ClusterView::default()
        };
        let may_stop = |node| cluster.stopped_sets(false, Some(node)).is_empty();
        assert_eq!(["a", "b", "c", "d", "gateway"].map(may_stop), [false, true, true, false, true]);
        assert!(cluster.stopped_sets(false, None).is_empty());
    }
}
