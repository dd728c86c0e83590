//! `adminctl status stop`: whether a node can be stopped safely.

use holdfast_types::{
    node_url::{authority_of, is_named},
    view::{BrokenLink, ClusterView, PendingRepairs},
};
use serde::Serialize;

use crate::client::{Client, ClientError, routes};

/// Whether a node may stop.
#[derive(Serialize)]
pub(super) struct StopCheck {
    pub(super) node: String,
    pub(super) may_stop: bool,
    /// The sets that would lose their write quorum.
    stopped_sets: Vec<u32>,
    pending_repairs: Vec<PendingRepairs>,
    /// The sets with versions that lack shards and would become unreadable.
    reduced_sets: Vec<u32>,
    /// The broken links between other nodes, whose ends may need this node for their quorum.
    broken_links: Vec<BrokenLink>,
    /// The other running nodes whose links could not be checked. They do not prevent the stop.
    unknown_links: Vec<String>,
}

pub(super) async fn check(
    client: &Client,
    cluster: &ClusterView,
    named: Option<&str>,
) -> Result<StopCheck, ClientError> {
    let node = match named {
        Some(named) => find_node(cluster, named)?,
        None => client.call(routes::SIZES, &[]).await?.node,
    };
    let stopped_sets = cluster.stopped_sets(false, Some(&node));
    let pending_repairs = client.call(routes::REPAIRS, &[("node", &node)]).await?;
    let links = cluster.broken_links.iter().filter(|link| !link.touches(&node));
    let broken_links = links.cloned().collect();
    let unknown_links = nodes_with_unknown_links(cluster, &node);
    let check = StopCheck::new(node, stopped_sets, pending_repairs).with_redundancy(cluster);
    Ok(StopCheck { broken_links, unknown_links, ..check })
}

fn nodes_with_unknown_links(cluster: &ClusterView, stopping: &str) -> Vec<String> {
    let known = || cluster.link_reporters.iter().map(String::as_str).chain([stopping]);
    let running = cluster.nodes.iter().filter(|it| it.answers && it.drives > 0);
    let unknown =
        running.filter(|it| known().all(|url| authority_of(url) != authority_of(&it.node)));
    // With fewer than three nodes, every link ends at the one that stops.
    unknown.filter(|_| cluster.nodes.len() > 2).map(|it| it.node.clone()).collect()
}

/// Finds a node's URL, given that URL or its host. The port is needed if several nodes share the
/// host.
pub(crate) fn find_node(cluster: &ClusterView, named: &str) -> Result<String, ClientError> {
    let named = named.trim_end_matches('/');
    let mut found = cluster.nodes.iter().filter(|node| is_named(&node.node, named));
    match (found.next(), found.next()) {
        (Some(node), None) => Ok(node.node.clone()),
        (None, _) => Err(ClientError::InvalidArguments(format!(
            "there is no node {named}: `adminctl cluster info` lists the nodes"
        ))),
        _ => Err(ClientError::InvalidArguments(format!(
            "several nodes run on {named}; add the port"
        ))),
    }
}

impl StopCheck {
    pub(super) fn new(
        node: String,
        stopped_sets: Vec<u32>,
        pending_repairs: Vec<PendingRepairs>,
    ) -> Self {
        let may_stop = stopped_sets.is_empty() && pending_repairs.iter().all(|it| it.stalled);
        Self {
            node,
            may_stop,
            stopped_sets,
            pending_repairs,
            reduced_sets: Vec::new(),
            broken_links: Vec::new(),
            unknown_links: Vec::new(),
        }
    }

    fn with_redundancy(self, cluster: &ClusterView) -> Self {
        let reduced_sets = cluster.sets_that_need(&self.node);
        Self { may_stop: self.may_stop && reduced_sets.is_empty(), reduced_sets, ..self }
    }

    pub(super) fn text(&self) -> String {
        let unknown = match &self.unknown_links[..] {
            [only] if self.may_stop => only.clone(),
            [first, others @ ..] if self.may_stop => format!("{first} and {} more", others.len()),
            _ => return self.verdict(),
        };
        format!(
            "{}; the links of {unknown} are unknown, so check that `adminctl status` there shows \
             all nodes online",
            self.verdict()
        )
    }

    fn verdict(&self) -> String {
        let node = &self.node;
        let backlogs =
            self.pending_repairs.iter().map(|it| format!("{} on {}", it.repairs, it.drive));
        let backlogs = backlogs.collect::<Vec<_>>().join(", ");
        if self.may_stop && backlogs.is_empty() {
            return format!("{node} may stop now");
        }
        if self.may_stop {
            return format!(
                "{node} may stop now, but the number of pending repairs is not falling \
                 ({backlogs}); see `adminctl heal status`"
            );
        }
        if let ([], [set, ..]) = (&self.stopped_sets[..], &self.reduced_sets[..]) {
            return format!(
                "{node} must not stop now: objects in set {set} lack shards and would become \
                 unreadable; see `adminctl status problems`"
            );
        }
        if self.stopped_sets.is_empty() {
            return format!("{node} must not stop now: waiting for repairs ({backlogs})");
        }
        let sets = self.stopped_sets.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
        let link = self.broken_links.first();
        let cause = link.map(|link| format!(", because {} cannot reach {}", link.from, link.to));
        let cause = cause.unwrap_or_default();
        format!("{node} must not stop now: writes to set {sets} would stop{cause}")
    }
}

#[cfg(test)]
mod tests {
    use holdfast_diagnosis::{BackgroundReports, Diagnosis};
    use holdfast_types::view::{NodeView, RedundancyState};

    use super::*;
    use crate::status::tests::cluster;

    #[test]
    fn the_stop_check_names_the_repairs_that_it_waits_for() {
        for (stalled, start) in [(false, "n2 must not stop now"), (true, "n2 may stop now, but")] {
            let backlog = PendingRepairs { drive: "n1/d".to_owned(), repairs: 7, stalled };
            let stop = StopCheck::new("n2".to_owned(), Vec::new(), vec![backlog]);
            assert_eq!(stop.may_stop, stalled);
            assert!(stop.text().starts_with(start) && stop.text().contains("(7 on n1/d)"));
        }
    }

    #[test]
    fn unknown_links_are_named_and_do_not_prevent_the_stop() {
        let node = |url: &str| NodeView {
            node: url.to_owned(),
            answers: true,
            drives: 1,
            ..NodeView::default()
        };
        let text = |reporters: &[&str]| {
            let cluster = ClusterView {
                nodes: ["a", "b", "c", "d"].map(node).into(),
                link_reporters: reporters.iter().map(ToString::to_string).collect(),
                ..ClusterView::default()
            };
            let unknown_links = nodes_with_unknown_links(&cluster, "d");
            StopCheck { unknown_links, ..StopCheck::new("d".to_owned(), Vec::new(), Vec::new()) }
                .text()
        };
        assert_eq!(text(&["a", "b", "c"]), "d may stop now");
        assert!(text(&["a"]).starts_with("d may stop now; the links of b and 1 more are unknown"));
    }

    #[test]
    fn reduced_redundancy_is_a_problem_and_keeps_the_needed_nodes_running() {
        let mut cluster = cluster();
        cluster.sets[0].redundancy.state = RedundancyState::Reduced;
        cluster.sets[0].redundancy.needed_nodes = vec!["n2".to_owned()];
        let check = |node: &str| {
            StopCheck::new(node.to_owned(), Vec::new(), Vec::new()).with_redundancy(&cluster)
        };
        assert!(check("n1").may_stop && !check("n2").may_stop);
        assert!(check("n2").text().contains("objects in set 0 lack shards"));
        let found = Diagnosis::new(cluster, Vec::new(), BackgroundReports::default()).problems;
        assert!(found[0].what.starts_with("set 0 has reduced redundancy"));
    }

    #[test]
    fn a_node_is_found_by_its_host_and_may_not_stop_if_a_set_needs_it() {
        let mut cluster = cluster();
        assert_eq!(find_node(&cluster, "n2").expect("known"), "http://n2:9000");
        let nobody = find_node(&cluster, "n3").expect_err("it is not there");
        assert!(nobody.to_string().contains("`adminctl cluster info` lists the nodes"));
        assert!(!nobody.cure().contains("drive list"), "{}", nobody.cure());
        assert!(cluster.stopped_sets(false, Some("http://n2:9000")).is_empty());
        cluster.sets[0].write_failures_left = Some(0);
        let stopped_sets = cluster.stopped_sets(false, Some("http://n2:9000"));
        let stop = StopCheck::new("n2".to_owned(), stopped_sets, Vec::new());
        assert_eq!(stop.text(), "n2 must not stop now: writes to set 0 would stop");
    }
}
