//! Reports the links between running nodes that do not work.

use std::collections::BTreeSet;

use holdfast_types::{
    node_url::authority_of,
    view::{BrokenLink, ClusterView},
};

use crate::{
    Reports,
    codes::{MISSING_DRIVE_SYMPTOMS, NO_QUORUM, NODE_SILENT, NODE_UNREACHABLE, OUTAGE_SYMPTOMS},
    fix::Fix,
    problem::{Problem, codes, join, problem},
};

codes! {
    LINK_BROKEN = "link-broken" in Drives;
    LINK_LOSES_LARGE_PACKETS = "link-loses-large-packets" in Drives;
}

/// A link is reported once it has been down for this long. When a node dies, its peers notice that
/// up to ten seconds apart, and until then its links look broken.
const DOWN_SECONDS_MIN: u64 = 15;

/// One problem for all broken links of a node, because its port or its firewall is the likely
/// cause.
pub(crate) fn find(Reports { cluster, .. }: &Reports<'_>) -> Vec<Problem> {
    let lasting = cluster.broken_links.iter().filter(|link| link.seconds >= DOWN_SECONDS_MIN);
    let mut links = Vec::from_iter(lasting);
    let mut found = Vec::new();
    while let Some(node) = most_affected(&links) {
        let (own, others): (Vec<_>, _) = links.iter().partition(|link| link.touches(node));
        found.push(describe(cluster, node, &own));
        links = others;
    }
    found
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
    let found = if links.iter().any(|link| link.loses_large_packets) {
        let what = format!("large packets are lost {between}");
        let fix = "give their NICs and the switch ports between them the same MTU; \
                   `ping -M do -s 8972 HOST` tests an MTU of 9000";
        problem(LINK_LOSES_LARGE_PACKETS, what, Fix::hardware(fix))
    } else {
        let BrokenLink { from, to, detail, .. } = links[0];
        let what = format!("the network is broken {between}, although the nodes are running");
        let detail = if detail.is_empty() { "no response" } else { detail };
        let fix = format!(
            "check their firewall rules, routes, name resolution and MTU ({from} to {to}: {detail})"
        );
        problem(LINK_BROKEN, what, Fix::hardware(fix))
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
fn listed_url<'a>(cluster: &'a ClusterView, url: &'a str) -> &'a str {
    let node = cluster.nodes.iter().find(|it| authority_of(&it.node) == authority_of(url));
    node.map_or(url, |it| &it.node)
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::{NodeView, SetView};

    use super::*;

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
