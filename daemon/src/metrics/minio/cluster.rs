//! Metrics of the whole cluster, under MinIO's names.

use holdfast_types::view::{ClusterView, SetView};

use crate::metrics::exposition::{Labels, MetricFamily, Number, labels};

/// Capacity, nodes, drives and sets. `buckets` is the number of buckets, if it is known.
pub fn families(view: &ClusterView, buckets: Option<usize>) -> Vec<MetricFamily> {
    let mut all = of_capacity(view);
    all.extend(of_parts(view));
    all.extend(of_sets(view));
    all.extend(buckets.map(|buckets| gauge("minio_cluster_bucket_total", "Buckets.", buckets)));
    all
}

fn gauge(name: &'static str, help: &'static str, value: impl Number) -> MetricFamily {
    MetricFamily::gauge(name, help).alone(value)
}

fn of_capacity(view: &ClusterView) -> Vec<MetricFamily> {
    let sum = view.capacity();
    vec![
        gauge(
            "minio_cluster_capacity_raw_total_bytes",
            "Raw capacity in bytes.",
            sum.capacity_bytes,
        ),
        gauge("minio_cluster_capacity_raw_free_bytes", "Raw free space in bytes.", sum.free_bytes),
        gauge(
            "minio_cluster_capacity_usable_total_bytes",
            "Usable capacity in bytes, excluding parity.",
            sum.usable_bytes,
        ),
        gauge(
            "minio_cluster_capacity_usable_free_bytes",
            "Usable free space in bytes, excluding parity.",
            sum.usable_free_bytes,
        ),
        gauge(
            "minio_cluster_usage_total_bytes",
            "Approximate size of all objects in bytes, excluding parity.",
            sum.usable_used_bytes,
        ),
    ]
}

fn of_parts(view: &ClusterView) -> Vec<MetricFamily> {
    let nodes = view.nodes.iter().filter(|node| node.answers).count();
    let drives = view.drives.iter().filter(|drive| drive.state.serves()).count();
    let is_healthy = view.sets.iter().all(|set| set.write_failures_left.is_some());
    let write = view.sets.iter().map(|set| u32::from(set.quorum().write())).max();
    let drive_counts = [
        gauge("minio_cluster_drive_total", "Drives.", view.drives.len()),
        gauge("minio_cluster_drive_online_total", "Online drives.", drives),
        gauge("minio_cluster_drive_offline_total", "Offline drives.", view.drives.len() - drives),
    ];
    let older = drive_counts.each_ref().map(MetricFamily::with_disk_names);
    let mut all = vec![
        gauge("minio_cluster_health_status", "1 if every erasure set accepts writes.", is_healthy),
        gauge("minio_cluster_nodes_online_total", "Online nodes.", nodes),
        gauge("minio_cluster_nodes_offline_total", "Offline nodes.", view.nodes.len() - nodes),
        gauge(
            "minio_cluster_write_quorum",
            "Write quorum of the largest erasure set.",
            write.unwrap_or_default(),
        ),
    ];
    all.extend(drive_counts.into_iter().chain(older));
    all
}

fn of_sets(view: &ClusterView) -> Vec<MetricFamily> {
    fn each<N: Number>(
        view: &ClusterView,
        figure: impl Fn(&SetView) -> N,
    ) -> impl Iterator<Item = (Labels, N)> {
        let of = |set: &SetView| {
            labels([("pool", &set.pool.to_string()), ("set", &set.set.to_string())])
        };
        view.sets.iter().map(move |set| (of(set), figure(set)))
    }
    vec![
        MetricFamily::gauge(
            "minio_cluster_health_erasure_set_status",
            "1 if the erasure set accepts writes.",
        )
        .with(each(view, |set| set.write_failures_left.is_some())),
        MetricFamily::gauge("minio_cluster_health_erasure_set_online_drives", "Online drives.")
            .with(each(view, |set| set.drives_serving)),
        MetricFamily::gauge(
            "minio_cluster_health_erasure_set_healing_drives",
            "Drives being rebuilt.",
        )
        .with(each(view, |set| set.drives_rebuilding)),
        MetricFamily::gauge(
            "minio_cluster_health_erasure_set_read_quorum",
            "Drives that a read needs.",
        )
        .with(each(view, |set| u32::from(set.quorum().data()))),
        MetricFamily::gauge(
            "minio_cluster_health_erasure_set_write_quorum",
            "Drives that a write needs.",
        )
        .with(each(view, |set| u32::from(set.quorum().write()))),
    ]
}

#[cfg(test)]
mod tests {
    use holdfast_types::{
        DriveState,
        view::{DriveView, NodeView},
    };

    use super::*;
    use crate::metrics::exposition::text;

    fn drive(state: DriveState, bytes: u64) -> DriveView {
        DriveView {
            node: String::new(),
            drive: String::new(),
            path: String::new(),
            state,
            set: 0,
            capacity_bytes: bytes,
            used_bytes: bytes / 2,
            free_bytes: bytes / 4,
            detail: String::new(),
            cause: None,
            moved_from: String::new(),
            share: None,
            io: Default::default(),
        }
    }

    /// When a set of 4 loses a node with one drive, the metrics have the values that MinIO's users
    /// expect, under both the `drive` and the `disk` names.
    #[test]
    fn a_cluster_that_lost_a_node() {
        let mut drives = vec![drive(DriveState::Healthy, 1000); 3];
        drives.push(drive(DriveState::Offline, 0));
        let set = SetView {
            drives: 4,
            drives_serving: 3,
            write_failures_left: Some(0),
            ..SetView::default()
        };
        let nodes = [true, false].map(|answers| NodeView { answers, ..NodeView::default() });
        let view =
            ClusterView { nodes: nodes.into(), sets: vec![set], drives, ..ClusterView::default() };
        let written = text(&families(&view, Some(7)));
        let parity = holdfast_types::Quorum::with_default_parity(4).parity();
        let usable = (500 + 250) * u64::from(4 - parity);
        for expected in [
            "minio_cluster_capacity_raw_total_bytes 3000".to_owned(),
            format!("minio_cluster_capacity_usable_total_bytes {usable}"),
            "minio_cluster_nodes_offline_total 1".to_owned(),
            "minio_cluster_drive_offline_total 1".to_owned(),
            "minio_cluster_disk_offline_total 1".to_owned(),
            "minio_cluster_disk_online_total 3".to_owned(),
            "minio_cluster_health_status 1".to_owned(),
            "minio_cluster_health_erasure_set_online_drives{pool=\"0\",set=\"0\"} 3".to_owned(),
            "minio_cluster_bucket_total 7".to_owned(),
        ] {
            assert!(written.lines().any(|line| line == expected), "{expected}\n{written}");
        }
    }
}
