//! The problems of a cluster, each with its fix, for `adminctl status` and the web console.
//!
//! Works on the reports of the admin API, including those of older releases, and does no I/O.

mod background;
mod backup;
mod cache;
mod fix;
mod hub;
mod outage;
mod redundancy;
mod replication;
mod reverted;
mod site;
mod workers;

use holdfast_types::{
    DriveCause, DriveState,
    amount::show_bytes,
    view::{ACCEPT_COMMAND, ClusterView, DriveView, HealView, NodeConditionView, disk_partners},
};
use serde::Serialize;

use crate::fix::{Fix, Remedy};
pub use crate::{
    background::{BackgroundReports, ReportError},
    backup::find_backup,
    cache::{CacheView, GatewayCacheView, WarmProgress, WarmRequestView, WarmState},
    outage::{has_outage, headline},
    replication::{DestinationWaitCause, DestinationWaitView, HeldVersionView},
    site::{SiteStatusView, UnconfirmedRevocationView, find_unconfirmed_revocations},
};

/// From this usage on, a set is reported as nearly full, because a full set accepts no writes.
const FULL_PERCENT: u64 = 85;

/// A node keeps at most this many failed requests for each minute, so a count that reaches this
/// value may be too low.
const REMEMBERED_MAX: u64 = 64;

/// The advice for a repair that has failed.
const RETRIED: &str = "it is retried, and needs the drives of its set online and with free space";

/// How urgent a problem is.
#[derive(Serialize, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
enum Severity {
    /// Writes have stopped, objects cannot be restored, or a write was lost.
    Critical,
    /// Something has failed, but the cluster works.
    Warning,
    /// Nothing has failed, but the setup is less safe than it looks.
    Risk,
}

/// The part of the cluster that a problem concerns. The console links to the page for that part.
#[derive(Serialize, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
enum Area {
    Drives,
    Repair,
    Kms,
    Events,
    Replication,
    Caches,
    Other,
}

/// A problem of the cluster, with its fix.
#[derive(Serialize, PartialEq, Eq, Debug)]
pub struct Problem {
    /// The description of the problem.
    pub what: String,
    /// The fix in words. It is empty if `what` includes it.
    cure: String,
    remedy: Remedy,
    severity: Severity,
    area: Area,
}

fn problem(area: Area, what: impl Into<String>, fix: Fix) -> Problem {
    let what = what.into();
    let (cure, remedy) = fix.into_advice(&what);
    Problem { what, cure, remedy, severity: Severity::Warning, area }
}

fn critical(area: Area, what: String, fix: Fix) -> Problem {
    Problem { severity: Severity::Critical, ..problem(area, what, fix) }
}

/// Formats the problems as text, one on each line.
#[must_use]
pub fn text(problems: &[Problem]) -> String {
    let line = |problem: &Problem| match problem.cure.as_str() {
        "" => problem.what.clone(),
        cure => format!("{}: {cure}", problem.what),
    };
    if problems.is_empty() {
        return "nothing is wrong".to_owned();
    }
    problems.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Finds all problems in the reports of a cluster and its nodes. An outage comes first, and the
/// others follow roughly by urgency.
#[must_use]
pub fn find(
    cluster: &ClusterView,
    nodes: &[NodeConditionView],
    background: &BackgroundReports,
) -> Vec<Problem> {
    let mut found = Vec::from_iter(outage::find(cluster));
    found.extend(outage::nodes(cluster));
    found.extend(nodes.iter().filter_map(|node| find_quarantined(cluster, node)));
    found.extend(reverted::find(nodes));
    found.extend(cluster.sets.iter().filter_map(redundancy::find));
    found.extend(nodes.iter().flat_map(keys_and_certificates));
    found.extend(drives(cluster));
    found.extend(find_sets_at_risk(cluster));
    let answers = |node: &&NodeConditionView| !is_unreachable(cluster, &node.node);
    found.extend(nodes.iter().filter(answers).flat_map(failures));
    let waits = background.replication.as_deref().unwrap_or_default();
    let destinations = nodes.iter().flat_map(|node| &node.destinations);
    found.extend(destinations.filter_map(|view| replication::find(view, waits)));
    found.extend(nodes.iter().flat_map(notifications));
    found.extend(nodes.iter().flat_map(volumes));
    found.extend(find_backup(nodes));
    found.extend(background::find(cluster, background));
    if !has_outage(cluster) {
        found.extend(workers::find(nodes));
        found.extend(workers::find_held_up(nodes, &found));
    }
    found.extend(nodes.iter().find_map(abandoned_uploads));
    let risk = |warning| Problem {
        severity: Severity::Risk,
        ..problem(Area::Other, warning, Fix::external(""))
    };
    found.extend(cluster.warnings.iter().map(risk));
    if has_outage(cluster) {
        // Every background job fails for the same reason, which the first problem gives.
        found.retain(|it| !outage::is_quorum_error(&it.what) && !outage::is_quorum_error(&it.cure));
        found.extend(workers::find_kept_files(nodes));
    }
    found
}

/// How full a set is, in percent. Its fullest drive counts, because that one stops writes first.
#[must_use]
pub fn fullest(cluster: &ClusterView, set: u32) -> u64 {
    let drives = cluster.drives.iter().filter(|drive| drive.set == set);
    drives.map(|drive| drive.space().percent()).max().unwrap_or_default()
}

/// Whether a node is known to be unreachable, which is reported as a separate problem.
fn is_unreachable(cluster: &ClusterView, url: &str) -> bool {
    cluster.nodes.iter().any(|node| node.node == url && !node.answers)
}

/// Whether a drive of a set is out of service, and so may have shards that the others lack. A drive
/// that has lost writes does not count, because it does not come back by itself.
fn lacks_drives(cluster: &ClusterView, set: u32) -> bool {
    let mut drives = cluster.drives.iter().filter(|drive| drive.set == set);
    drives.any(|drive| !drive.state.serves() && !drive.has_cause(DriveCause::LostWrites))
}

fn find_quarantined(cluster: &ClusterView, node: &NodeConditionView) -> Option<Problem> {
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
    (count > 0).then(|| critical(Area::Repair, what, fix))
}

fn keys_and_certificates(node: &NodeConditionView) -> impl Iterator<Item = Problem> {
    let keys = node.key_warnings.iter().map(|warning| node_warning(Area::Kms, node, warning));
    keys.chain(node.certificate_warnings.iter().map(|it| node_warning(Area::Other, node, it)))
}

/// Turns a node's warning, whose text includes the fix, into a problem. The text may quote other
/// servers, so only commands from a fixed list are recognized in it.
fn node_warning(area: Area, node: &NodeConditionView, warning: &str) -> Problem {
    let fix = if warning.starts_with(ACCEPT_COMMAND) {
        Fix::command("drive accept").losing_data()
    } else if warning.contains("run `adminctl kms rewrap` before") {
        Fix::command("kms rewrap")
    } else if warning.ends_with("so run `adminctl site rejoin` here") {
        Fix::command("site rejoin").losing_data().or_choose("site promote --force")
    } else {
        Fix::external("")
    };
    problem(area, format!("{}: {warning}", node.node), fix)
}

fn notifications(node: &NodeConditionView) -> impl Iterator<Item = Problem> {
    node.event_warnings.iter().map(|warning| node_warning(Area::Events, node, warning))
}

fn volumes(node: &NodeConditionView) -> impl Iterator<Item = Problem> {
    node.volume_warnings.iter().map(|warning| node_warning(Area::Other, node, warning))
}

fn abandoned_uploads(node: &NodeConditionView) -> Option<Problem> {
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
    Some(problem(Area::Other, what, Fix::external(cure)))
}

/// Reports the drives of reachable nodes that are out of service, have a warning, or are being
/// rebuilt.
fn drives(cluster: &ClusterView) -> Vec<Problem> {
    let mut found = Vec::new();
    let partners = disk_partners(&cluster.drives);
    for (at, drive) in cluster.drives.iter().enumerate() {
        // A failed disk is one problem, even if two pools have a drive on it.
        let has_failed = |it: &DriveView| !it.state.serves() && it.has_cause(DriveCause::Other);
        let first = partners.get(&at).filter(|first| **first < at);
        let is_repeated = first.is_some_and(|first| has_failed(&cluster.drives[*first]));
        if is_unreachable(cluster, &drive.node) || (is_repeated && has_failed(drive)) {
            continue;
        }
        let place = format!("drive {}{}", drive.node, drive.path);
        let state = drive.state.name();
        match (drive.state, drive.detail.as_str()) {
            (DriveState::Rebuilding, _) => {
                found.push(problem(
                    Area::Repair,
                    format!("{place} is being rebuilt"),
                    Fix::automatic("`adminctl heal status` shows the progress"),
                ));
            }
            (serving, "") if serving.serves() => {}
            (serving, detail) if serving.serves() => {
                found.push(problem(Area::Drives, format!("{place}: {detail}"), Fix::hardware("")));
            }
            (_, detail) => {
                let fix = fix_for_drive(cluster, drive).explained(detail);
                found.push(problem(Area::Drives, format!("{place} is {state}"), fix));
            }
        }
    }
    found
}

/// The fix for a drive that is out of service on a reachable node.
fn fix_for_drive(cluster: &ClusterView, drive: &DriveView) -> Fix {
    match drive.cause.unwrap_or_default() {
        DriveCause::Operator => Fix::command(&format!("drive online {}", drive.drive)),
        DriveCause::LostWrites if lacks_drives(cluster, drive.set) => {
            Fix::hardware("").or_run("drive accept").losing_data()
        }
        DriveCause::LostWrites => Fix::command("drive accept").losing_data(),
        DriveCause::Other => Fix::hardware(""),
    }
}

/// Reports the sets that would stop accepting writes after one more failure, and those that are
/// nearly full.
fn find_sets_at_risk(cluster: &ClusterView) -> Vec<Problem> {
    let mut found = Vec::new();
    for set in &cluster.sets {
        // A set with a single drive never tolerates a failure, so that is not reported.
        if set.write_failures_left == Some(0) && set.drives > 1 {
            let what =
                format!("set {} will stop accepting writes if one more drive fails", set.set);
            let fix = match set.drives_serving == set.drives && set.drives_rebuilding > 0 {
                true => Fix::automatic("drives are being rebuilt"),
                false => Fix::hardware("bring the missing drives or nodes back first"),
            };
            found.push(problem(Area::Drives, what, fix));
        }
        let full = fullest(cluster, set.set);
        let drives = || cluster.drives.iter().filter(|drive| drive.set == set.set);
        // A drive that lacks inodes reports that itself, and deleting objects would not help.
        if drives().any(|drive| drive.space().lacks_inodes) {
            continue;
        }
        if let Some(drive) = drives().find(|drive| is_crowded(drive)) {
            found.push(problem(
                Area::Drives,
                format!(
                    "files that do not belong to Holdfast fill the disk of drive {}{}",
                    drive.node, drive.path
                ),
                Fix::hardware("free up space there, or give the drive a dedicated disk"),
            ));
        } else if full >= FULL_PERCENT {
            found.push(problem(
                Area::Drives,
                format!("set {} is {full} % full", set.set),
                Fix::hardware(
                    "add capacity with `adminctl pool add` or `pool widen`, or delete objects",
                ),
            ));
        }
    }
    found
}

/// Whether objects have little free space on a drive because other files take it.
fn is_crowded(drive: &DriveView) -> bool {
    let space = drive.space();
    let others = space.capacity_bytes.saturating_sub(space.shard_space_bytes());
    let is_tight = space.free_bytes < space.capacity_bytes / 10;
    drive.state.serves() && is_tight && others > space.capacity_bytes / 2
}

/// Reports a node's missing status, failed requests and healing errors.
fn failures(node: &NodeConditionView) -> Vec<Problem> {
    let NodeConditionView { node: url, heal, error, failed_requests, .. } = node;
    let mut found = Vec::new();
    if !error.is_empty() {
        found.push(problem(Area::Other, format!("no status from {url}"), Fix::hardware(error)));
    }
    if *failed_requests > 0 {
        let least = if *failed_requests < REMEMBERED_MAX { "" } else { "at least " };
        let requests = if *failed_requests == 1 { "request" } else { "requests" };
        let what =
            format!("{least}{failed_requests} {requests} failed at {url} in the last 15 minutes");
        found.push(problem(
            Area::Other,
            what,
            Fix::automatic("`adminctl status request` lists them"),
        ));
    }
    let retried = |error| problem(Area::Repair, format!("{url} {error}"), Fix::hardware(RETRIED));
    found.extend(heal_errors(heal).map(retried));
    if heal.paused {
        let what = format!("{url} has paused rebuilds");
        found.push(problem(Area::Repair, what, Fix::command("heal resume")));
    }
    found
}

fn heal_errors(heal: &HealView) -> impl Iterator<Item = String> {
    let rebuilds = heal.rebuilds.iter().filter(|rebuild| !rebuild.error.is_empty());
    let rebuilds = rebuilds.map(|one| format!("cannot rebuild {}: {}", one.path, one.error));
    let workers = heal.workers.iter().filter(|worker| !worker.error.is_empty());
    let workers =
        workers.map(|one| format!("has unfinished work in its {} worker: {}", one.name, one.error));
    rebuilds.chain(workers)
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::{AbandonedUploads, NodeView, QuarantineRow, SetView};

    use super::*;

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
                "http://b is unreachable (it speaks TLS)",
                "http://a reports 1 versions that cannot be restored",
                "drive http://a/d is faulty",
                "drive http://a/d is being rebuilt",
                "set 0 will stop accepting writes if one more drive fails",
                "3 requests failed at http://a in the last 15 minutes",
                "on one disk",
            ]
        );
        assert!(text(&found).contains("faulty: fsync failed"));
        let with = |severity| found.iter().filter(move |problem| problem.severity == severity);
        let areas: Vec<_> = with(Severity::Critical).map(|problem| &problem.area).collect();
        assert_eq!(areas, [&Area::Drives, &Area::Repair]);
        assert!(with(Severity::Risk).map(|problem| &problem.what).eq(&cluster.warnings));
    }

    #[test]
    fn certificates_and_abandoned_uploads_are_problems() {
        let uploads =
            AbandonedUploads { uploads: 2, bytes: 2048, largest_bucket: "logs".to_owned() };
        let node = NodeConditionView {
            node: "https://a".to_owned(),
            certificate_warnings: vec!["the certificate expires".to_owned()],
            abandoned_uploads: Some(uploads),
            ..NodeConditionView::default()
        };
        let found = find(&ClusterView::default(), &[node]);
        assert_eq!(found[0].what, "https://a: the certificate expires");
        assert!(found[1].what.contains("(2, idle for over a day) occupy 2.0 KiB"), "{found:?}");
        assert!(found[1].cure.contains("ALIAS/logs"), "{found:?}");
    }
}
