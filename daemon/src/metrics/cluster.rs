//! Metrics of the cluster as this node sees it: its peers, the failures that each set can still
//! tolerate, healing and rebuilds.

use std::collections::BTreeMap;

use holdfast_drive::host::supervisor::SeatMetrics;
use holdfast_drive_api::{DriveFacts, node::Node as _};
use holdfast_placement::endpoint::authority_of;
use holdfast_types::{
    ClusterLevel,
    view::{ClusterView, RebuildView, SetView, WorkerView},
};

use super::{
    ListenerLoad, MetricSources,
    exposition::{Labels, MetricFamily, Number, labels},
};

/// The value of a `failures_left` gauge once reads or writes have stopped.
const STOPPED: f64 = -1.0;

/// The metrics of readiness, the cluster level, peers, sets, healing and the quarantine.
pub fn families(
    sources: &MetricSources,
    load: &ListenerLoad,
    view: Option<&ClusterView>,
    seats: &[SeatMetrics],
) -> Vec<MetricFamily> {
    let layout = sources.engine.membership.current_layout();
    let own = seats.iter().filter_map(|seat| {
        let (set, _) = layout.slot_of(seat.facts.drive)?;
        Some((set.index.0.into(), &seat.facts))
    });
    let mut all = vec![
        MetricFamily::gauge("holdfast_ready", "1 if the node is ready for requests.")
            .alone(load.is_ready),
        MetricFamily::gauge("holdfast_cluster_level", "The cluster level, as this node knows it.")
            .alone(u32::from(sources.engine.level().0)),
        MetricFamily::gauge(
            "holdfast_cluster_level_supported",
            "The highest cluster level that this node's release supports.",
        )
        .alone(u32::from(ClusterLevel::NEWEST.0)),
    ];
    all.extend(of_peers(sources));
    all.extend(of_sets(view, &own.collect::<Vec<_>>()));
    all.extend(of_healing(sources));
    all.extend(of_rebuilds(&sources.engine.rebuilds.views()));
    let (versions, refused) = sources.engine.quarantine.counts();
    all.push(
        MetricFamily::gauge(
            "holdfast_quarantine_versions",
            "Object versions that this node has quarantined because too few intact shards remain.",
        )
        .alone(versions),
    );
    let help =
        "Object versions that could not be quarantined because the quarantine list was full.";
    all.push(MetricFamily::counter("holdfast_quarantine_refused_total", help).alone(refused));
    all
}

fn of_peers(sources: &MetricSources) -> Vec<MetricFamily> {
    let all = sources.peers.now();
    let peers = || all.iter().map(|peer| (labels([("peer", authority_of(peer.name()))]), peer));
    vec![
        MetricFamily::gauge("holdfast_peer_up", "1 if this node is connected to the peer.")
            .with(peers().map(|(of, peer)| (of, peer.is_up()))),
        MetricFamily::counter(
            "holdfast_peer_received_bytes_total",
            "Response bytes received from the peer.",
        )
        .with(peers().map(|(of, peer)| (of, peer.traffic().received_bytes()))),
        MetricFamily::counter("holdfast_peer_sent_bytes_total", "Request bytes sent to the peer.")
            .with(peers().map(|(of, peer)| (of, peer.traffic().sent_bytes()))),
    ]
}

/// The number of versions that lack a shard, according to this node's drives in the set. While a
/// drive is offline or rebuilding, every version counts. Otherwise, only versions with repair
/// records count.
fn at_risk(set: &SetView, own: &[(u32, &DriveFacts)]) -> Option<u64> {
    let is_whole = set.drives_serving == set.drives && set.drives_rebuilding == 0;
    let mine = own.iter().filter(|(of, facts)| *of == set.set && facts.state.serves());
    mine.map(|(_, facts)| if is_whole { facts.repairs } else { facts.registers }).max()
}

/// `own` are the node's drives, each with the index of its set.
fn of_sets(view: Option<&ClusterView>, own: &[(u32, &DriveFacts)]) -> Vec<MetricFamily> {
    let sets = view.map(|view| &view.sets[..]).unwrap_or_default();
    fn each<N>(
        sets: &[SetView],
        figure: impl Fn(&SetView) -> N,
    ) -> impl Iterator<Item = (Labels, N)> {
        let of = |set: &SetView| {
            labels([("pool", &set.pool.to_string()), ("set", &set.set.to_string())])
        };
        sets.iter().map(move |set| (of(set), figure(set)))
    }
    let left = |failures: Option<u32>| failures.map_or(STOPPED, f64::from);
    vec![
        MetricFamily::gauge("holdfast_set_drives", "Drives in the erasure set.")
            .with(each(sets, |set| set.drives)),
        MetricFamily::gauge(
            "holdfast_set_drives_serving",
            "Drives in the erasure set that are online.",
        )
        .with(each(sets, |set| set.drives_serving)),
        MetricFamily::gauge(
            "holdfast_set_drives_rebuilding",
            "Drives in the erasure set that are being rebuilt.",
        )
        .with(each(sets, |set| set.drives_rebuilding)),
        MetricFamily::gauge(
            "holdfast_set_write_failures_left",
            "Further drive failures that writes tolerate; -1 if writes have stopped.",
        )
        .with(each(sets, |set| left(set.write_failures_left))),
        MetricFamily::gauge(
            "holdfast_set_read_failures_left",
            "Further drive failures that reads tolerate; -1 if reads have stopped.",
        )
        .with(each(sets, |set| left(set.read_failures_left))),
        MetricFamily::gauge(
            "holdfast_set_versions_at_risk",
            "Versions and parts that lack a shard. Counts all of them while a drive is offline \
             or being rebuilt.",
        )
        .with(each(sets, |set| at_risk(set, own)).filter_map(|(of, risk)| Some((of, risk?)))),
    ]
}

fn of_healing(sources: &MetricSources) -> Vec<MetricFamily> {
    let heal = sources.engine.overview.heal();
    let workers = |figure: fn(&WorkerView) -> f64| {
        let of = |worker: &WorkerView| labels([("worker", &worker.name)]);
        heal.workers.iter().map(move |worker| (of(worker), figure(worker)))
    };
    vec![
        MetricFamily::counter(
            "holdfast_heal_items_total",
            "Items that the heal worker has processed.",
        )
        .with(workers(|worker| worker.done.number())),
        MetricFamily::gauge(
            "holdfast_heal_items_left",
            "Items that the heal worker deferred in its last pass.",
        )
        .with(workers(|worker| worker.left.number())),
        MetricFamily::gauge(
            "holdfast_heal_failing",
            "1 if the heal worker's last pass had an error.",
        )
        .with(workers(|worker| (!worker.error.is_empty()).number())),
        MetricFamily::gauge(
            "holdfast_rebuild_paused",
            "1 while rebuilds are paused by an operator.",
        )
        .alone(heal.paused),
    ]
}

fn is_done(view: &RebuildView) -> bool {
    view.phase == "done"
}

/// Reports only the latest rebuild at each path, because a path may have had several drives.
fn of_rebuilds(views: &[RebuildView]) -> Vec<MetricFamily> {
    let mut last: BTreeMap<&str, &RebuildView> = BTreeMap::new();
    for view in views {
        let known = last.entry(&view.path).or_insert(view);
        if known.began_micros < view.began_micros {
            *known = view;
        }
    }
    let each = |figure: fn(&RebuildView) -> f64| {
        let of =
            |view: &RebuildView| labels([("path", &view.path), ("set", &view.set.to_string())]);
        last.values().map(move |view| (of(view), figure(view))).collect::<Vec<_>>()
    };
    vec![
        MetricFamily::gauge("holdfast_rebuild_running", "1 while the drive is being rebuilt.")
            .with(each(|view| (!is_done(view)).number())),
        MetricFamily::gauge(
            "holdfast_rebuild_phase_ratio",
            "Completed fraction of the current rebuild phase.",
        )
        .with(each(|view| {
            let all = view.registers.max(view.seen).max(1);
            if is_done(view) { 1.0 } else { view.seen.number() / all.number() }
        })),
        MetricFamily::counter(
            "holdfast_rebuild_restored_bytes_total",
            "Bytes that the rebuild has restored to the drive.",
        )
        .with(each(|view| view.bytes.number())),
    ]
}

#[cfg(test)]
mod tests {
    use holdfast_types::{DriveId, DriveState};

    use super::*;
    use crate::metrics::exposition::text;

    /// A path whose drive was replaced twice has one series, which shows the later rebuild.
    #[test]
    fn a_place_has_one_rebuild() {
        let done = RebuildView {
            path: "/d1".to_owned(),
            phase: "done".to_owned(),
            began_micros: 5,
            ..RebuildView::default()
        };
        let runs = RebuildView {
            phase: "all".to_owned(),
            seen: 1,
            registers: 4,
            began_micros: 9,
            ..done.clone()
        };
        for views in [[done.clone(), runs.clone()], [runs, done]] {
            let written = text(&of_rebuilds(&views));
            let samples: Vec<&str> =
                written.lines().filter(|line| !line.starts_with('#')).collect();
            let expected = [
                r#"holdfast_rebuild_running{path="/d1",set="0"} 1"#,
                r#"holdfast_rebuild_phase_ratio{path="/d1",set="0"} 0.25"#,
                r#"holdfast_rebuild_restored_bytes_total{path="/d1",set="0"} 0"#,
            ];
            assert_eq!(samples, expected);
        }
    }

    /// A set whose writes have stopped reports -1, and a set that tolerates no further failure
    /// reports 0.
    #[test]
    fn a_stopped_set_is_below_zero() {
        let last = SetView { write_failures_left: Some(0), ..SetView::default() };
        let sets = vec![last, SetView { set: 1, ..SetView::default() }];
        let written = text(&of_sets(Some(&ClusterView { sets, ..ClusterView::default() }), &[]));
        assert!(written.contains("write_failures_left{pool=\"0\",set=\"0\"} 0\n"), "{written}");
        assert!(written.contains("write_failures_left{pool=\"0\",set=\"1\"} -1\n"), "{written}");
    }

    /// The four sets are: one with all drives and some repair records, one with an offline drive,
    /// one with a rebuilding drive, and one in which this node has no drive.
    #[test]
    fn versions_are_at_risk_while_a_drive_is_away() {
        let drive = |state, registers, repairs| DriveFacts {
            drive: DriveId(1),
            path: String::new(),
            state,
            reason: String::new(),
            cause: Default::default(),
            capacity_bytes: 0,
            free_bytes: 0,
            used_bytes: 0,
            registers,
            repairs,
            open_count: 1,
            syncs: 0,
            index_faults: 0,
            device: Box::default(),
        };
        let full = drive(DriveState::Healthy, 100, 3);
        let (filling, gone) =
            (drive(DriveState::Rebuilding, 40, 0), drive(DriveState::Faulty, 900, 900));
        let own = [(0, &full), (0, &gone), (1, &full), (2, &filling), (2, &full)];
        let set = |set, drives_serving, drives_rebuilding| SetView {
            set,
            drives: 4,
            drives_serving,
            drives_rebuilding,
            ..SetView::default()
        };
        let sets = [set(0, 4, 0), set(1, 3, 0), set(2, 4, 1), set(3, 4, 0)];
        assert_eq!(sets.map(|set| at_risk(&set, &own)), [Some(3), Some(100), Some(100), None]);
    }
}
