//! Reports the links between running nodes that do not work.

use std::collections::BTreeSet;

use holdfast_types::{
    node_url::authority_of,
    view::{BrokenLink, ClusterView, SetView},
};

use crate::{
    Reports,
    cluster::{drives_of, is_unreachable},
    codes::{MISSING_DRIVE_SYMPTOMS, NO_QUORUM, NODE_SILENT, NODE_UNREACHABLE, OUTAGE_SYMPTOMS},
    fix::Fix,
    problem::{Problem, codes, critical, join, name_sets, problem},
};

codes! {
    LINK_BROKEN = "link-broken" in Drives;
    LINK_LOSES_LARGE_PACKETS = "link-loses-large-packets" in Drives;
    CLOCK_SKEW = "clock-skew" in Drives;
}

/// A link is reported once it has been down for this long. When a node dies, its peers notice that
/// up to ten seconds apart, and until then its links look broken.
const DOWN_SECONDS_MIN: u64 = 15;

/// One problem for all broken links of a node, because its port, its firewall or its clock is the
/// likely cause.
pub(crate) fn find(Reports { cluster, .. }: &Reports<'_>) -> Vec<Problem> {
    let kinds: (Vec<_>, _) = lasting_links(cluster).partition(|link| link.has_clock_skew);
    let mut found = Vec::new();
    for mut links in <[_; 2]>::from(kinds) {
        while let Some(node) = most_affected(&links) {
            let (own, others): (Vec<_>, _) = links.iter().partition(|link| link.touches(node));
            found.push(describe(cluster, node, &own));
            links = others;
        }
    }
    found
}

/// A peer that refuses this node's clock is running, so that needs no wait.
fn lasting_links(cluster: &ClusterView) -> impl Iterator<Item = &BrokenLink> {
    cluster.broken_links.iter().filter(|it| it.has_clock_skew || it.seconds >= DOWN_SECONDS_MIN)
}

/// Whether a set accepts writes at the queried node, but too few of its drives are left for `node`.
fn stops_writes(cluster: &ClusterView, set: &SetView, node: &str) -> bool {
    let Some(left) = set.write_failures_left else { return false };
    let mut cut_off = 0;
    let mut gained = 0;
    for drive in drives_of(cluster, set.set) {
        let leads_there = |link: &&BrokenLink| listed_url(cluster, &link.to) == drive.node;
        if lasting_links(cluster).filter(leads_there).any(|link| link.from == node) {
            cut_off += u32::from(drive.state.serves());
        } else if is_unreachable(cluster, &drive.node) {
            // Its node is running if a link to it counts as broken, and `node` can reach it.
            gained += u32::from(cluster.broken_links.iter().any(|link| leads_there(&link)));
        }
    }
    cut_off > left + gained
}

/// Says which nodes cannot write because of these links, if any.
fn describe_outage(cluster: &ClusterView, links: &[&BrokenLink]) -> Option<String> {
    let mut nodes = BTreeSet::new();
    let mut sets = BTreeSet::new();
    for node in BTreeSet::from_iter(links.iter().map(|link| &link.from)) {
        for set in cluster.sets.iter().filter(|set| stops_writes(cluster, set, node)) {
            nodes.insert(listed_url(cluster, node));
            sets.insert(set.set);
        }
    }
    let sets = Vec::from_iter(sets);
    (!sets.is_empty()).then(|| format!("{} cannot write to {}", join(nodes), name_sets(&sets)))
}

/// The node that is an end of the most links.
fn most_affected<'a>(links: &[&'a BrokenLink]) -> Option<&'a str> {
    let ends = links.iter().flat_map(|link| [link.from.as_str(), link.to.as_str()]);
    let count = |node: &str| links.iter().filter(|link| link.touches(node)).count();
    BTreeSet::from_iter(ends).into_iter().rev().max_by_key(|node| count(node))
}

fn describe(cluster: &ClusterView, node: &str, links: &[&BrokenLink]) -> Problem {
    let node = listed_url(cluster, node);
    let ends = links.iter().flat_map(|link| [&link.from, &link.to]);
    let ends = BTreeSet::from_iter(ends.map(|url| listed_url(cluster, url)));
    let between = format!("between {node} and {}", join(ends.iter().filter(|url| **url != node)));
    let BrokenLink { from, to, detail, has_clock_skew, .. } = links[0];
    let (code, what, fix) = if *has_clock_skew {
        let fix = format!(
            "synchronize them with NTP, which `timedatectl` shows on each machine; no restart is \
             needed ({from} to {to}: {detail})"
        );
        (CLOCK_SKEW, format!("the clocks differ too much {between}"), Fix::external(fix))
    } else if links.iter().any(|link| link.loses_large_packets) {
        let what = format!("large packets are lost {between}");
        let fix = "give their NICs and the switch ports between them the same MTU; \
                   `ping -M do -s 8972 HOST` tests an MTU of 9000";
        (LINK_LOSES_LARGE_PACKETS, what, Fix::hardware(fix))
    } else {
        let what = format!("the network is broken {between}, although the nodes are running");
        let detail = if detail.is_empty() { "no response" } else { detail };
        let fix = format!(
            "check their firewall rules, routes, name resolution and MTU ({from} to {to}: {detail})"
        );
        (LINK_BROKEN, what, Fix::hardware(fix))
    };
    let found = match describe_outage(cluster, links) {
        Some(outage) => critical(code, format!("{outage}, because {what}"), fix),
        None => problem(code, what, fix),
    };
    let down = Vec::from_iter(cluster.nodes.iter().filter(|it| !it.answers && it.drives > 0));
    let explains_outage = !down.is_empty() && down.iter().all(|it| ends.contains(&*it.node));
    found
        .on_nodes(ends)
        .explaining(&[NODE_UNREACHABLE, NODE_SILENT])
        .explaining(MISSING_DRIVE_SYMPTOMS)
        .explaining(OUTAGE_SYMPTOMS)
        .explaining(if explains_outage { &[NO_QUORUM] } else { &[] })
}

/// A node's URL as the other problems give it, which may have another scheme.
pub(crate) fn listed_url<'a>(cluster: &'a ClusterView, url: &'a str) -> &'a str {
    let node = cluster.nodes.iter().find(|it| authority_of(&it.node) == authority_of(url));
    node.map_or(url, |it| &it.node)
}

#[cfg(test)]
mod tests {
    use holdfast_types::{DriveState, view::NodeView};

    use super::*;
    use crate::{problem::Severity, tests::drive};

    fn link(from: &str, to: &str, seconds: u64) -> BrokenLink {
        BrokenLink { from: from.to_owned(), to: to.to_owned(), seconds, ..BrokenLink::default() }
    }

    fn outline(cluster: &ClusterView) -> Vec<String> {
        let line = |it: &Problem| format!("{} {}", it.code, join(&it.parts.nodes));
        crate::tests::find(cluster, &[]).iter().map(line).collect()
    }

    #[test]
    fn the_lasting_broken_links_of_a_node_are_one_problem() {
        let broken_links = vec![
            link("a", "c", 60),
            link("b", "c", 60),
            link("c", "a", 60),
            BrokenLink { loses_large_packets: true, ..link("d", "e", 60) },
            link("f", "g", DOWN_SECONDS_MIN - 1),
        ];
        assert_eq!(
            outline(&ClusterView { broken_links, ..ClusterView::default() }),
            ["link-broken a, b and c", "link-loses-large-packets d and e"]
        );
    }

    /// Four nodes have a drive each, and writes need three. The queried node a cannot reach `down`.
    fn cluster(down: &[&str], broken_links: Vec<BrokenLink>) -> ClusterView {
        let mut cluster = ClusterView { broken_links, ..ClusterView::default() };
        for name in ["a", "b", "c", "d"] {
            let node = name.to_owned();
            let answers = !down.contains(&name);
            cluster.nodes.push(NodeView { node, answers, drives: 1, ..NodeView::default() });
            let state = if answers { DriveState::Healthy } else { DriveState::Offline };
            cluster.drives.push(drive(name, state, ""));
        }
        let write_failures_left = 1_u32.checked_sub(down.len() as u32);
        cluster.sets.push(SetView { drives: 4, write_failures_left, ..SetView::default() });
        cluster
    }

    #[test]
    fn a_link_is_critical_if_it_stops_the_writes_of_another_node() {
        let worst = |down, links| crate::tests::find(&cluster(down, links), &[]).remove(0);
        let cut = || vec![link("b", "c", 60), link("c", "b", 60)];
        assert_eq!(worst(&[], cut()).severity, Severity::Warning);
        let outage = worst(&["d"], cut());
        assert_eq!(outage.severity, Severity::Critical);
        assert!(outage.what.starts_with("b and c cannot write to set 0, because the network"));
        let two_cuts = [cut(), vec![link("a", "d", 60)]].concat();
        assert_eq!(worst(&["d"], two_cuts).severity, Severity::Warning, "b and c can reach d");
    }

    #[test]
    fn a_wrong_clock_is_one_problem_at_its_own_node_and_at_the_others() {
        let skewed = |(from, to)| BrokenLink { has_clock_skew: true, ..link(from, to, 1) };
        let own =
            cluster(&["b", "c", "d"], [("a", "b"), ("a", "c"), ("a", "d")].map(skewed).into());
        let other = cluster(&["d"], [("a", "d"), ("b", "d"), ("c", "d")].map(skewed).into());
        for view in [own, other] {
            assert_eq!(outline(&view), ["clock-skew a, b, c and d"]);
            assert!(crate::tests::find(&view, &[])[0].cure.contains("NTP"));
        }
    }

    #[test]
    fn a_link_explains_an_outage_unless_a_node_is_really_down() {
        let down = |node: &str| NodeView { node: node.to_owned(), drives: 1, ..Default::default() };
        let mut cluster = ClusterView {
            nodes: vec![down("b"), down("c")],
            sets: vec![SetView::default()],
            broken_links: vec![link("a", "b", 60), link("a", "c", 60)],
            ..ClusterView::default()
        };
        assert_eq!(outline(&cluster), ["link-broken a, b and c"]);
        cluster.broken_links.pop();
        assert!(outline(&cluster)[0].starts_with("no-quorum"), "{:?}", outline(&cluster));
    }
}
