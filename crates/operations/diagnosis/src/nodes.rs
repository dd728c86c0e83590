//! Reports what each node says about itself: its warnings, quarantine, healing and requests.

use std::{cmp::Reverse, collections::BTreeMap};

use holdfast_types::{
    amount::show_bytes,
    view::{ClusterView, NodeConditionView, NodeWarning, WarningKind},
};

use crate::{
    SiteStatusView,
    cluster::{is_unreachable, lacks_drives},
    codes::{
        ACCEPT_UNFINISHED, CERTIFICATE, EVENTS_UNDELIVERED, HEAL_FAILING, KEY_NEEDS_REWRAP,
        KEY_UNAVAILABLE, KEY_UNPROTECTED, NODE_SILENT, NODE_WARNING, OBJECTS_UNREADABLE,
        REBUILDS_PAUSED, REQUESTS_FAILED, SETTINGS_DIFFER, SHARDS_MISSING, STANDBY_BEHIND,
        TWO_PRIMARIES, UPLOADS_ABANDONED, VOLUMES_DIFFER,
    },
    fix::Fix,
    problem::{Problem, critical, join, problem},
    site::advise,
};

/// A node keeps at most this many failed requests for each minute, so a count that reaches this
/// value may be too low.
const REMEMBERED_MAX: u64 = 64;

/// The advice for a repair that has failed.
const RETRIED: &str = "it is retried, and needs the drives of its set online and with free space";

/// One problem for each warning, however many nodes have it.
pub(crate) fn find_warnings(
    nodes: &[NodeConditionView],
    site: Option<&SiteStatusView>,
) -> Vec<Problem> {
    let mut urls: BTreeMap<&NodeWarning, Vec<&str>> = BTreeMap::new();
    for node in nodes {
        for warning in &node.warnings {
            urls.entry(warning).or_default().push(&node.node);
        }
    }
    // Differing settings become one problem, which begins with the node that most others name.
    // Unavailable keys do too, and each node reports the worst of those warnings first.
    let rank = |warning: &NodeWarning| {
        nodes.iter().find_map(|node| node.warnings.iter().position(|it| it == warning))
    };
    let mut urls = Vec::from_iter(urls);
    urls.sort_by_cached_key(|(it, urls)| (it.kind, Reverse(urls.len()), rank(it)));
    urls.into_iter().map(|(warning, urls)| describe_warning(warning, urls, site)).collect()
}

/// The text of a warning includes its fix.
fn describe_warning(
    warning: &NodeWarning,
    mut urls: Vec<&str>,
    site: Option<&SiteStatusView>,
) -> Problem {
    // The site has no problem if only this node fails, and another one does the work.
    let site = site.filter(|it| !it.site.problem.is_empty());
    let in_text = Fix::external("");
    let (code, fix) = match warning.kind {
        WarningKind::KeyUnavailable => (KEY_UNAVAILABLE, in_text),
        WarningKind::OldRootKey => (KEY_NEEDS_REWRAP, Fix::command("kms rewrap")),
        WarningKind::NoRootKey => (KEY_UNPROTECTED, in_text),
        WarningKind::Settings => (SETTINGS_DIFFER, in_text),
        WarningKind::Certificate => (CERTIFICATE, in_text),
        WarningKind::Events => (EVENTS_UNDELIVERED, in_text),
        WarningKind::Site => advise(site),
        WarningKind::TwoPrimaries => (TWO_PRIMARIES, in_text),
        WarningKind::Demoted => {
            let rejoin = Fix::command("site rejoin").losing_data();
            (TWO_PRIMARIES, rejoin.or_choose("site promote --force"))
        }
        WarningKind::Volumes => (VOLUMES_DIFFER, in_text),
        WarningKind::UnfinishedAccept => {
            (ACCEPT_UNFINISHED, Fix::command("drive accept").losing_data())
        }
        WarningKind::Other => (NODE_WARNING, in_text),
    };
    urls.sort_unstable();
    let stops_standby =
        site.is_some() && matches!(warning.kind, WarningKind::Site | WarningKind::TwoPrimaries);
    let found = problem(code, format!("{}: {}", join(&urls), warning.text), fix)
        .on_nodes(urls)
        .explaining(if stops_standby { &[STANDBY_BEHIND] } else { &[] });
    match warning.kind {
        WarningKind::Settings => found.grouped(),
        WarningKind::KeyUnavailable => found.explaining(&[REQUESTS_FAILED]).grouped(),
        _ => found,
    }
}

pub(crate) fn find_quarantined(cluster: &ClusterView, node: &NodeConditionView) -> Option<Problem> {
    let rows = || node.quarantine.entries.iter().filter(|row| row.reverted_write_micros.is_none());
    let count = rows().count();
    let what = format!("{} reports {count} versions that cannot be restored", node.node);
    let records = format!("{:02x}", holdfast_types::Keyspace::Document as u8);
    let fix = if rows().any(|row| lacks_drives(cluster, row.set)) {
        Fix::hardware("`adminctl quarantine list` lists them; bring the missing drives back")
    } else if rows().any(|row| row.register.starts_with(&records)) {
        Fix::command("drive accept").losing_data().explained(
            "`adminctl quarantine list` lists them, and `adminctl drive accept` shows how to \
             continue without the cluster records among them",
        )
    } else {
        Fix::external("`adminctl quarantine list` lists them; upload them again or delete them")
    };
    let sets = rows().map(|row| row.set);
    // The comparison of a set finds the same versions, and attempts to heal or read them fail.
    let symptoms = [OBJECTS_UNREADABLE, SHARDS_MISSING, HEAL_FAILING, REQUESTS_FAILED];
    let found = critical(OBJECTS_UNREADABLE, what, fix).on_sets(sets).explaining(&symptoms);
    (count > 0).then(|| found.grouped())
}

/// Reports the missing status, healing errors and failed requests of the reachable nodes.
pub(crate) fn find_failures(cluster: &ClusterView, nodes: &[NodeConditionView]) -> Vec<Problem> {
    let nodes = Vec::from_iter(nodes.iter().filter(|it| !is_unreachable(cluster, &it.node)));
    let mut found = Vec::new();
    for NodeConditionView { node: url, heal, error, .. } in &nodes {
        if !error.is_empty() {
            let what = format!("no status from {url}");
            found.push(problem(NODE_SILENT, what, Fix::hardware(error)).on_nodes([url]));
        }
        let retried = |what| problem(HEAL_FAILING, what, Fix::hardware(RETRIED)).grouped();
        for rebuild in heal.rebuilds.iter().filter(|it| !it.error.is_empty()) {
            let what = format!("{url} cannot rebuild {}: {}", rebuild.path, rebuild.error);
            found.push(retried(what).on_nodes([url]).on_sets([rebuild.set]));
        }
        for worker in heal.workers.iter().filter(|it| !it.error.is_empty()) {
            let name = &worker.name;
            let what = format!("{url} has unfinished work in its {name} worker: {}", worker.error);
            found.push(retried(what).on_nodes([url]));
        }
        if heal.paused {
            let what = format!("{url} has paused rebuilds");
            let paused = problem(REBUILDS_PAUSED, what, Fix::command("heal resume"));
            found.push(paused.on_nodes([url]).grouped());
        }
    }
    found.extend(find_failed_requests(&nodes));
    found
}

fn find_failed_requests(nodes: &[&NodeConditionView]) -> Option<Problem> {
    let failing = || nodes.iter().filter(|node| node.failed_requests > 0);
    let count: u64 = failing().map(|node| node.failed_requests).sum();
    let is_exact = failing().all(|node| node.failed_requests < REMEMBERED_MAX);
    let least = if is_exact { "" } else { "at least " };
    let requests = if count == 1 { "request" } else { "requests" };
    let urls = || failing().map(|node| &node.node);
    let what =
        format!("{least}{count} {requests} failed at {} in the last 15 minutes", join(urls()));
    let fix = Fix::automatic("`adminctl status request` lists them");
    (count > 0).then(|| problem(REQUESTS_FAILED, what, fix).on_nodes(urls()))
}

pub(crate) fn find_abandoned_uploads(node: &NodeConditionView) -> Option<Problem> {
    let found = node.abandoned_uploads.as_ref().filter(|found| found.uploads > 0)?;
    let bucket = &found.largest_bucket;
    let what = format!(
        "abandoned multipart uploads ({}, idle for over a day) occupy {}, the largest part in \
         bucket {bucket}",
        found.uploads,
        show_bytes(found.bytes)
    );
    let cure = format!(
        "list them with `mc ls --incomplete --recursive ALIAS/{bucket}` and abort them, or set \
         HOLDFAST_STALE_UPLOADS_EXPIRY"
    );
    Some(problem(UPLOADS_ABANDONED, what, Fix::external(cure)))
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::{
        ComparisonView, QuarantineRow, RedundancyState, SetView, WorkerView,
    };

    use super::*;

    fn node(url: &str, kind: WarningKind, text: &str) -> NodeConditionView {
        let warnings = vec![NodeWarning::new(kind, text)];
        NodeConditionView { node: url.to_owned(), warnings, ..NodeConditionView::default() }
    }

    /// A warning may quote another server, so its text must not choose the command.
    #[test]
    fn the_kind_of_a_warning_decides_its_command_and_its_text_does_not() {
        let command =
            |kind, text| find_warnings(&[node("a", kind, text)], None)[0].remedy.command.join(" ");
        assert_eq!(command(WarningKind::Demoted, "any text"), "adminctl site rejoin");
        assert_eq!(command(WarningKind::OldRootKey, "any text"), "adminctl kms rewrap");
        assert_eq!(command(WarningKind::Events, "so run `adminctl site rejoin` here"), "");
    }

    #[test]
    fn a_quarantined_version_is_one_problem_and_hides_no_other_fix() {
        let mut set = SetView { drives: 4, write_failures_left: Some(1), ..SetView::default() };
        set.redundancy.state = RedundancyState::Reduced;
        set.redundancy.last = Some(ComparisonView { unrecoverable: 1, ..Default::default() });
        let cluster = ClusterView { sets: vec![set], ..ClusterView::default() };
        let holding = |register: String| {
            let mut node = NodeConditionView { failed_requests: 1, ..Default::default() };
            node.quarantine.entries.push(QuarantineRow { register, ..QuarantineRow::default() });
            node.heal
                .workers
                .push(WorkerView { error: "too few".to_owned(), ..Default::default() });
            node
        };
        let found = crate::tests::find(&cluster, &[holding(String::new())]);
        assert_eq!((found.len(), found[0].details.len()), (1, 3), "{found:?}");
        let record = format!("{:02x}", holdfast_types::Keyspace::Document as u8);
        let found = crate::tests::find(&cluster, &[holding(String::new()), holding(record)]);
        assert_eq!(found.len(), 2, "{found:?}");
    }

    #[test]
    fn a_warning_of_several_nodes_is_one_problem() {
        let nodes = ["b", "a"].map(|url| node(url, WarningKind::NoRootKey, "set a key"));
        let found = find_warnings(&nodes, None);
        assert_eq!(crate::text(&found), "warning [key-unprotected] a and b: set a key");
        assert_eq!(found[0].parts.nodes.len(), 2);
    }

    #[test]
    fn a_wrong_root_key_is_one_problem() {
        let mut node = node("a", WarningKind::KeyUnavailable, "not ready");
        node.warnings.push(NodeWarning::new(WarningKind::KeyUnavailable, "1 key is wrapped"));
        node.failed_requests = 2;
        let found = crate::tests::find(&ClusterView::default(), &[node]);
        assert_eq!((found.len(), found[0].details.len()), (1, 2), "{found:?}");
        assert_eq!(found[0].what, "a: not ready");
    }

    #[test]
    fn a_warning_of_an_unknown_kind_gets_a_general_code() {
        let newer = r#"{"node": "a", "warnings": [{"kind": "new", "text": "set a key"}]}"#;
        let found = find_warnings(&[serde_json::from_str(newer).unwrap()], None);
        assert_eq!(crate::text(&found), "warning [node-warning] a: set a key");
    }
}
