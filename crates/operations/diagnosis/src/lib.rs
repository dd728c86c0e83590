//! The problems of a cluster, each with its code and its fix. A node serves them to `adminctl`, the
//! web console and Prometheus.
//!
//! Works on the reports of the admin API, and does no I/O. It decides by their typed fields, and
//! only quotes their messages.
//!
//! | module | holds |
//! |---|---|
//! | `problem`, `codes`, `fix` | a problem, its code and its remedy |
//! | `merge` | one problem for each cause |
//! | `cluster` | facts that several diagnoses need |
//! | the others | one diagnosis each |

mod background;
mod backup;
mod cache;
mod cache_peers;
mod cluster;
mod codes;
mod drives;
mod fix;
mod hardware;
mod hub;
mod links;
mod merge;
mod nodes;
mod outage;
mod problem;
mod redundancy;
mod refusals;
mod replication;
mod reverted;
mod site;
mod sizes;
mod slow_links;
mod space;
mod tiers;
mod workers;

use holdfast_types::view::{ClusterRole, ClusterView, NodeConditionView, SiteView};
use serde::{Deserialize, Serialize};

pub use crate::{
    background::BackgroundReports,
    backup::find_backup,
    cache::{CacheView, GatewayCacheView, WarmProgress, WarmRequestView, WarmState},
    cache_peers::{PassedOverPeer, PeerSharingView},
    cluster::{fullest, has_outage},
    outage::headline,
    problem::{Problem, text, to_json},
    replication::{DestinationWaitCause, DestinationWaitView, HeldVersionView},
    site::{PrimaryLoss, SiteStatusView, UnconfirmedRevocationView, find_unconfirmed_revocations},
    sizes::find_small_drives,
    space::is_space_low,
};
use crate::{
    codes::{HEAL_FAILING, REPLICATION_BEHIND, SETUP_RISK, SITE_FAILING, STANDBY_BEHIND},
    fix::Fix,
    problem::{Code, risk},
};

/// Without a quorum, these problems only repeat the error of the set, so they are left out.
const MOOT_WITHOUT_QUORUM: [Code; 4] =
    [HEAL_FAILING, REPLICATION_BEHIND, STANDBY_BEHIND, SITE_FAILING];

/// The response of the admin route `problems`: the problems, and the state in which they were
/// found.
#[derive(Serialize, Deserialize, Debug)]
pub struct Diagnosis {
    /// One problem for each cause, the most urgent first.
    pub problems: Vec<Problem>,
    /// The cluster, as the queried node sees it.
    pub cluster: ClusterView,
    /// The report of each node.
    pub nodes: Vec<NodeConditionView>,
    /// The cluster's state as a site, if it is paired and that state is known.
    pub site: Option<SiteView>,
}

impl Diagnosis {
    /// Finds the problems in the reports of a cluster and its nodes.
    #[must_use]
    pub fn new(
        cluster: ClusterView,
        nodes: Vec<NodeConditionView>,
        background: BackgroundReports,
    ) -> Self {
        let problems = find(&cluster, &nodes, &background);
        let site = background.site.ok().map(|it| it.site).filter(|it| it.role != ClusterRole::None);
        Self { problems, cluster, nodes, site }
    }
}

/// Everything that is known about a cluster.
#[derive(Clone, Copy)]
struct Reports<'a> {
    cluster: &'a ClusterView,
    nodes: &'a [NodeConditionView],
    background: &'a BackgroundReports,
}

/// A symptom goes to the first of its possible causes, so the likelier causes come first.
fn find(
    cluster: &ClusterView,
    nodes: &[NodeConditionView],
    background: &BackgroundReports,
) -> Vec<Problem> {
    let reports = Reports { cluster, nodes, background };
    let mut found = Vec::from_iter(outage::find(cluster));
    found.extend(links::find(&reports));
    found.extend(outage::nodes(cluster));
    found.extend(nodes.iter().filter_map(|node| nodes::find_quarantined(cluster, node)));
    found.extend(reverted::find(nodes));
    found.extend(drives::find(cluster));
    found.extend(space::find(&reports));
    found.extend(find_small_drives(cluster));
    found.extend(cluster.sets.iter().filter_map(redundancy::find));
    found.extend(hardware::find(&reports));
    found.extend(slow_links::find(&reports));
    found.extend(refusals::find(nodes));
    found.extend(nodes::find_warnings(nodes, background.site.as_ref().ok()));
    found.extend(nodes::find_failures(cluster, nodes));
    found.extend(replication::find_all(&reports));
    found.extend(find_backup(nodes));
    found.extend(background::find(cluster, background));
    if cluster::lacks_quorum(cluster) {
        found.retain(|it| !MOOT_WITHOUT_QUORUM.iter().any(|code| it.has_code(*code)));
        found.extend(workers::find_kept_files(nodes));
    } else {
        found.extend(workers::find(nodes));
        found.extend(workers::find_held_up(nodes, &found));
    }
    found.extend(nodes.iter().find_map(nodes::find_abandoned_uploads));
    found.extend(cluster.warnings.iter().map(|it| risk(SETUP_RISK, it, Fix::external(""))));
    merge::merge(found)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use holdfast_types::{
        DriveState,
        view::{
            AbandonedUploads, DriveView, JobView, JobsView, NodeView, NodeWarning, QuarantineRow,
            SetView, WarningKind,
        },
    };

    use super::*;
    use crate::problem::{Area, Severity};

    pub(crate) fn find(cluster: &ClusterView, nodes: &[NodeConditionView]) -> Vec<Problem> {
        super::find(cluster, nodes, &BackgroundReports::default())
    }

    pub(crate) fn drive(node: &str, state: DriveState, detail: &str) -> DriveView {
        let drive = serde_json::json!({ "node": node, "drive": "d", "path": "/d", "state": state, "detail": detail });
        serde_json::from_value(drive).expect("a drive")
    }

    /// A healthy cluster has no problems. In a cluster with several kinds of fault, each is
    /// reported, and the outage comes first.
    #[test]
    fn faults_are_named_by_their_weight() {
        let mut cluster = ClusterView {
            nodes: vec![NodeView {
                node: "http://a".to_owned(),
                answers: true,
                drives: 1,
                ..NodeView::default()
            }],
            drives: vec![drive("http://a", DriveState::Healthy, "")],
            sets: vec![SetView { drives: 4, write_failures_left: Some(1), ..SetView::default() }],
            ..ClusterView::default()
        };
        let mut node =
            NodeConditionView { node: "http://a".to_owned(), ..NodeConditionView::default() };
        assert_eq!(text(&find(&cluster, std::slice::from_ref(&node))), "nothing is wrong");
        cluster.nodes.push(NodeView {
            node: "http://b".to_owned(),
            drives: 1,
            detail: "it speaks TLS".to_owned(),
            ..NodeView::default()
        });
        cluster.drives.push(drive("http://b", DriveState::Offline, "away"));
        cluster.drives.push(drive("http://a", DriveState::Faulty, "fsync failed"));
        cluster.drives.push(drive("http://a", DriveState::Rebuilding, ""));
        cluster.sets.push(SetView {
            set: 1,
            cure: "bring some back".to_owned(),
            ..SetView::default()
        });
        cluster.sets[0].write_failures_left = Some(0);
        cluster.warnings.push("on one disk".to_owned());
        node.quarantine.entries.push(QuarantineRow::default());
        node.failed_requests = 3;
        let found = find(&cluster, &[node]);
        let lines: Vec<&str> = found.iter().map(|problem| problem.what.as_str()).collect();
        assert_eq!(
            lines,
            [
                "set 1 cannot accept writes or serve reads",
                "http://a reports 1 versions that cannot be restored",
                "http://b is unreachable (it speaks TLS)",
                "drive http://a/d is faulty",
                "drive http://a/d is being rebuilt",
                "on one disk",
            ]
        );
        assert_eq!(
            found[0].details[0].what,
            "3 requests failed at http://a in the last 15 minutes"
        );
        assert!(text(&found).contains("\n  also: set 0 will stop accepting writes if one more"));
        assert!(text(&found).contains("faulty: fsync failed"));
        let entries = to_json(&found);
        assert_eq!(entries.len(), found.iter().map(|it| 1 + it.details.len()).sum::<usize>());
        assert_eq!(entries[1]["code"], "requests-failed");
        assert_eq!(entries[1]["part_of"], "no-quorum");
        assert_eq!(entries[0].get("part_of").or(entries[0].get("details")), None);
        let sent = serde_json::to_string(&found).unwrap();
        assert_eq!(text(&serde_json::from_str::<Vec<Problem>>(&sent).unwrap()), text(&found));
        let with = |severity| found.iter().filter(move |problem| problem.severity == severity);
        let areas: Vec<_> = with(Severity::Critical).map(|problem| &problem.area).collect();
        assert_eq!(areas, [&Area::Drives, &Area::Repair]);
        assert!(with(Severity::Risk).map(|problem| &problem.what).eq(&cluster.warnings));
    }

    #[test]
    fn every_code_is_unique_and_has_an_entry_in_the_troubleshooting_page() {
        let page = include_str!("../../../../docs/troubleshooting.md");
        let rows = page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
        let entries: BTreeSet<&str> = rows.flat_map(|cell| cell.split(", ")).collect();
        let of_parts = [links::CODES, hardware::CODES, sizes::CODES, space::CODES];
        let all = [codes::CODES, refusals::CODES, slow_links::CODES, &of_parts.concat()].concat();
        let names: BTreeSet<&str> = all.iter().map(|code| code.name).collect();
        assert_eq!(names.len(), all.len(), "two codes have the same name");
        let lacks_entry = |name: &&str| !entries.contains(format!("`{name}`").as_str());
        assert_eq!(Vec::from_iter(names.into_iter().filter(lacks_entry)), [""; 0]);
    }

    /// An outage hides paused jobs. A full set must not, because they could free its space.
    #[test]
    fn paused_jobs_are_shown_beside_a_full_set() {
        let set = |drives_serving| SetView { drives: 4, drives_serving, ..SetView::default() };
        let codes = |drives_serving| {
            let cluster = ClusterView { sets: vec![set(drives_serving)], ..ClusterView::default() };
            let jobs = JobsView {
                jobs: vec![JobView { kind: "lifecycle".to_owned(), ..JobView::default() }],
                paces: [("lifecycle".to_owned(), 0)].into(),
            };
            let mut reports = BackgroundReports::default();
            if BackgroundReports::are_readable(&cluster) {
                reports.jobs = Ok(jobs);
            }
            Vec::from_iter(super::find(&cluster, &[], &reports).into_iter().map(|it| it.code))
        };
        assert_eq!(codes(4), ["space-full", "jobs-paused"]);
        assert_eq!(codes(2), ["no-quorum"]);
    }

    #[test]
    fn certificates_and_abandoned_uploads_are_problems() {
        let uploads =
            AbandonedUploads { uploads: 2, bytes: 2048, largest_bucket: "logs".to_owned() };
        let node = NodeConditionView {
            node: "https://a".to_owned(),
            warnings: vec![NodeWarning::new(WarningKind::Certificate, "the certificate expires")],
            abandoned_uploads: Some(uploads),
            ..NodeConditionView::default()
        };
        let found = find(&ClusterView::default(), &[node]);
        assert_eq!(found[0].what, "https://a: the certificate expires");
        assert!(found[1].what.contains("(2, idle for over a day) occupy 2.0 KiB"), "{found:?}");
        assert!(found[1].cure.contains("ALIAS/logs"), "{found:?}");
    }
}
