//! Reports the nodes and links whose replies are late much more often than the others'.
//!
//! Every write waits for most nodes of its set, so one of them can slow down all clients. Only a
//! difference counts: if all links are late, the whole cluster is busy.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use holdfast_types::{node_url::authority_of, view::ReplyTimes};

use crate::{
    Reports,
    fix::Fix,
    links::listed_url,
    problem::{Problem, codes, problem},
};

codes! {
    NODE_SLOW = "node-slow" in Drives;
    LINK_SLOW = "link-slow" in Drives;
}

/// A link is late if it has this many late replies in each half of its probes, so that a stall or
/// a short burst of load is not enough. With both directions, that is one reply in six.
const LATE_MIN: u32 = 4;

/// A late link is slow if it has this many times the late replies of the median other link.
const SLOW_FACTOR: u32 = 5;

/// The replies between two nodes, in both directions.
#[derive(Default)]
struct LinkReplies {
    late: [u32; 2],
    probes: u32,
    late_micros: u64,
}

/// The URLs of a link's nodes, in order.
type LinkEnds<'a> = [&'a str; 2];

impl LinkReplies {
    const fn add(&mut self, times: &ReplyTimes) {
        self.late = [self.late[0] + times.late[0], self.late[1] + times.late[1]];
        self.probes += times.probes;
        self.late_micros += times.late_micros;
    }

    fn is_late(&self) -> bool {
        self.late.iter().all(|late| *late >= LATE_MIN)
    }

    const fn late_count(&self) -> u32 {
        self.late[0] + self.late[1]
    }
}

pub(crate) fn find(Reports { cluster, nodes, .. }: &Reports<'_>) -> Vec<Problem> {
    let mut links = BTreeMap::<LinkEnds<'_>, LinkReplies>::new();
    for node in *nodes {
        for times in &node.reply_times {
            let mut ends = [listed_url(cluster, &node.node), listed_url(cluster, &times.peer)];
            ends.sort_unstable_by_key(|url| authority_of(url));
            links.entry(ends).or_default().add(times);
        }
    }
    let others = links.values().filter(|link| !link.is_late());
    let mut others = Vec::from_iter(others.map(LinkReplies::late_count));
    others.sort_unstable();
    let Some(usual) = others.get(others.len() / 2) else { return Vec::new() };
    let is_slow = |link: &LinkReplies| link.is_late() && link.late_count() / SLOW_FACTOR > *usual;
    let slow = Vec::from_iter(links.iter().filter(|(_, link)| is_slow(link)));
    let of_node = |node: &str| {
        Vec::from_iter(slow.iter().filter(|(ends, _)| ends.contains(&node)).map(|(_, link)| *link))
    };
    let all: BTreeSet<&str> = links.keys().flatten().copied().collect();
    let mut worst_first = Vec::from_iter(all.iter().copied());
    worst_first.sort_by_cached_key(|node| Reverse(of_node(node).len()));
    // A link to a node that is at fault says nothing about its other end.
    let mut at_fault = BTreeSet::new();
    for node in worst_first {
        let own = links.iter().filter(|(ends, _)| ends.contains(&node));
        let own = Vec::from_iter(own.filter(|(ends, _)| is_unexplained(**ends, &at_fault)));
        let count = own.iter().filter(|(_, link)| is_slow(link)).count();
        if count > 1 && 2 * count > own.len() {
            at_fault.insert(node);
        }
    }
    // If most nodes are late, the cluster is busy, and the others are merely idle.
    if 2 * at_fault.len() > all.len() {
        return Vec::new();
    }
    let single = slow.iter().filter(|(ends, _)| is_unexplained(**ends, &at_fault));
    let nodes = at_fault.iter().map(|node| describe_node(node, &of_node(node)));
    nodes.chain(single.map(|(ends, link)| describe_link(**ends, link))).collect()
}

fn is_unexplained(ends: LinkEnds<'_>, at_fault: &BTreeSet<&str>) -> bool {
    !ends.iter().any(|end| at_fault.contains(end))
}

fn describe_node(node: &str, links: &[&LinkReplies]) -> Problem {
    let what = format!("{node} slows down the other nodes: {}", describe_delay(links));
    let fix = "look there for other programs, a CPU limit or swapping (`top`), and for a \
               saturated NIC or lost packets (`ip -s link`, `ping`)";
    problem(NODE_SLOW, what, Fix::hardware(fix)).on_nodes([node])
}

fn describe_link(ends: LinkEnds<'_>, link: &LinkReplies) -> Problem {
    let [one, other] = ends;
    let what = format!("the link between {one} and {other} is slow: {}", describe_delay(&[link]));
    let fix = "look for lost packets with `ping` between the nodes, and check the cables and \
               switch ports on that path";
    problem(LINK_SLOW, what, Fix::hardware(fix)).on_nodes(ends).grouped()
}

fn describe_delay(links: &[&LinkReplies]) -> String {
    let late: u32 = links.iter().map(|link| link.late_count()).sum();
    let probes: u32 = links.iter().map(|link| link.probes).sum();
    let micros: u64 = links.iter().map(|link| link.late_micros).sum();
    let millis = micros / u64::from(late.max(1)) / 1000;
    format!("{late} of the last {probes} probes were late, and took {millis} ms on average")
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::{ClusterView, NodeConditionView};

    use super::*;

    /// The codes and nodes of the problems among `count` nodes. `late` gives the late replies that
    /// one node gets from another, of 12 in each half.
    fn problems(count: u32, late: impl Fn(u32, u32) -> [u32; 2]) -> Vec<String> {
        let node = |from: u32| {
            let times = |to: u32| ReplyTimes {
                peer: to.to_string(),
                late: late(from, to),
                probes: 24,
                late_micros: 0,
            };
            let reply_times = (0..count).filter(|to| *to != from).map(times).collect();
            NodeConditionView { node: from.to_string(), reply_times, ..Default::default() }
        };
        let found =
            crate::tests::find(&ClusterView::default(), &Vec::from_iter((0..count).map(node)));
        let outline = |it: Problem| format!("{} {}", it.code, String::from_iter(it.parts.nodes));
        found.into_iter().map(outline).collect()
    }

    #[test]
    fn node_that_most_peers_wait_for_is_one_problem() {
        for count in [3, 4, 16] {
            let found = problems(count, |_, to| if to == 2 { [6, 5] } else { [0, 0] });
            assert_eq!(found, ["node-slow 2"]);
        }
        for count in [4, 8] {
            let found = problems(count, |_, to| if to < 2 { [6, 6] } else { [0, 0] });
            assert_eq!(found, ["node-slow 0", "node-slow 1"]);
        }
    }

    #[test]
    fn lossy_link_blames_neither_of_its_nodes() {
        let found = problems(4, |from, to| if from * to == 3 { [3, 3] } else { [0, 0] });
        assert_eq!(found, ["link-slow 13"]);
    }

    #[test]
    fn busy_cluster_or_short_stall_is_no_problem() {
        assert_eq!(problems(4, |_, _| [9, 9]), [""; 0]);
        assert_eq!(problems(8, |_, to| if to < 6 { [6, 6] } else { [0, 0] }), [""; 0], "two idle");
        assert_eq!(problems(4, |_, to| if to == 2 { [7, 7] } else { [1, 1] }), [""; 0]);
        assert_eq!(problems(4, |_, to| if to == 2 { [0, 12] } else { [0, 0] }), [""; 0]);
    }
}
