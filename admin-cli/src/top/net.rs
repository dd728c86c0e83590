//! `adminctl top net`: the traffic between nodes. Each node counts both directions, but only on the
//! connections that it opened. The traffic in one direction is therefore the sum of the counts of
//! both nodes.

use std::collections::BTreeMap;

use comfy_table::Cell;
use holdfast_preflight::nodes::short_names;
use holdfast_types::{
    amount::show_bytes,
    view::{CountersView, PeerCounters},
};
use serde::Serialize;

use super::{pair_samples, rows, silent};
use crate::tables::number;

/// The traffic between two samples.
#[derive(Serialize)]
pub(super) struct Flows {
    /// Sorted by rate, highest first.
    flows: Vec<Flow>,
    /// The nodes that did not respond, each with the error. The traffic on the connections that
    /// they opened is missing.
    silent: Vec<String>,
}

#[derive(Serialize, PartialEq, Debug)]
struct Flow {
    from: String,
    to: String,
    /// Bytes per second.
    bytes: f64,
}

pub(super) fn flows(before: &[CountersView], now: &[CountersView]) -> Flows {
    let mut ways: BTreeMap<(&str, &str), f64> = BTreeMap::new();
    for span in pair_samples(before, now) {
        for peer in &span.now.peers {
            let mut known = span.before.iter().flat_map(|before| &before.peers);
            let before = known.rfind(|known| known.node == peer.node);
            let rate = |figure: fn(&PeerCounters) -> u64| {
                figure(peer).saturating_sub(before.map_or(0, figure)) as f64 / span.seconds
            };
            let (here, there) = (span.now.node.as_str(), peer.node.as_str());
            *ways.entry((here, there)).or_default() += rate(|peer| peer.sent_bytes);
            *ways.entry((there, here)).or_default() += rate(|peer| peer.received_bytes);
        }
    }
    let flow = |((from, to), bytes): ((&str, &str), f64)| Flow {
        from: from.to_owned(),
        to: to.to_owned(),
        bytes,
    };
    let mut flows: Vec<Flow> = ways.into_iter().map(flow).collect();
    flows.sort_by(|one, other| other.bytes.total_cmp(&one.bytes));
    Flows { flows, silent: silent(now) }
}

pub(super) fn text(flows: &Flows) -> String {
    if flows.flows.is_empty() && flows.silent.is_empty() {
        return "the cluster has one node".to_owned();
    }
    let mut rows = rows(&["FROM", "TO", "SENT"]);
    let names = short_names(flows.flows.iter().map(|flow| flow.from.as_str()));
    for Flow { from, to, bytes } in &flows.flows {
        let sent = format!("{}/s", show_bytes(*bytes as u64));
        rows.add_row([Cell::new(&names[from]), Cell::new(&names[to]), number(sent)]);
    }
    let silent = flows.silent.iter().map(|node| format!("\nno data from {node}"));
    format!("{rows}{}", silent.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The traffic from one node to another is the sum of what both count on their own connections.
    #[test]
    fn both_ends_count() {
        let node = |node: &str, other: &str, at: u64, received_bytes: u64, sent_bytes: u64| {
            let peer = PeerCounters { node: other.to_owned(), received_bytes, sent_bytes };
            let (node, at_micros) = (node.to_owned(), at * 1_000_000);
            CountersView { node, at_micros, peers: vec![peer], ..CountersView::default() }
        };
        let before = vec![node("a", "b", 1, 50, 50), node("b", "a", 8, 0, 0)];
        let now = vec![node("a", "b", 3, 52, 150), node("b", "a", 10, 20, 4)];
        let reported = flows(&before, &now);
        let flow = |from: &str, to: &str, bytes| Flow { from: from.into(), to: to.into(), bytes };
        assert_eq!(reported.flows, [flow("a", "b", 60.0), flow("b", "a", 3.0)]);
        assert!(text(&reported).contains("60 B/s"), "{}", text(&reported));
        assert_eq!(text(&flows(&[], &[])), "the cluster has one node");
    }
}
