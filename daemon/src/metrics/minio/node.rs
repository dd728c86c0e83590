//! Metrics of one node, under MinIO's names.

use std::sync::atomic::Ordering::Relaxed;

use holdfast_drive::host::supervisor::SeatMetrics;
use holdfast_fabric::client::dial::PeerActivity;
use holdfast_s3_gateway::activity::{
    ADMIN, Activity, REJECTED,
    counters::{RequestCounters, SECONDS_MAX},
};

use super::{WITHIN, within};
use crate::metrics::{
    Measured, MetricSources,
    exposition::{MetricFamily, Number, labels},
};

/// Device calls in this histogram bucket and all later ones count as timeouts. They took more than
/// 2^21 µs, or about two seconds.
const HANG_POWER: usize = 22;

/// The metrics of requests, traffic and the process, which every node adds to the cluster page.
pub fn families(sources: &MetricSources, measured: &Measured) -> Vec<MetricFamily> {
    let mut all = of_requests(&sources.activity);
    let peers = sources.peers.now();
    let traffic = || peers.iter().map(|peer| peer.traffic());
    let received: u64 = traffic().map(PeerActivity::received_bytes).sum();
    let sent: u64 = traffic().map(PeerActivity::sent_bytes).sum();
    let process = &measured.process;
    let calls = &process.calls;
    let counter = |name, help, value: f64| MetricFamily::counter(name, help).alone(value);
    let gauge = |name, help, value: f64| MetricFamily::gauge(name, help).alone(value);
    let healed = sources.engine.overview.healed_ago_micros();
    all.extend([
        MetricFamily::gauge(
            "minio_heal_time_last_activity_nano_seconds",
            "Time since this node last healed data on a drive. Absent until the first heal.",
        )
        .with(healed.map(|micros| (Vec::new(), micros.number() * 1e3))),
        counter(
            "minio_inter_node_traffic_received_bytes",
            "Response bytes received from other nodes.",
            received.number(),
        ),
        counter(
            "minio_inter_node_traffic_sent_bytes",
            "Request bytes sent to other nodes.",
            sent.number(),
        ),
        counter(
            "minio_node_io_rchar_bytes",
            "Bytes that the process read by system calls.",
            calls.read_bytes.number(),
        ),
        counter(
            "minio_node_io_wchar_bytes",
            "Bytes that the process wrote by system calls.",
            calls.written_bytes.number(),
        ),
        counter("minio_node_syscall_read_total", "Read system calls.", calls.reads.number()),
        counter("minio_node_syscall_write_total", "Write system calls.", calls.writes.number()),
        counter(
            "minio_node_process_cpu_total_seconds",
            "CPU time of the process in seconds.",
            process.cpu_seconds,
        ),
        gauge(
            "minio_node_process_resident_memory_bytes",
            "Resident memory in bytes.",
            process.resident_bytes.number(),
        ),
        gauge(
            "minio_node_process_starttime_seconds",
            "Start time of the process in seconds since the Unix epoch.",
            sources.began_at.number() / 1e6,
        ),
        gauge(
            "minio_node_file_descriptor_limit_total",
            "Limit on open file descriptors.",
            process.open_files_max.number(),
        ),
        MetricFamily::gauge("minio_software_version_info", "Always 1; the label has the version.")
            .with([(labels([("version", env!("CARGO_PKG_VERSION"))]), true)]),
        gauge(
            "minio_node_file_descriptor_open_total",
            "Open file descriptors.",
            process.open_files.number(),
        ),
    ]);
    all
}

fn of_requests(activity: &Activity) -> Vec<MetricFamily> {
    let mut operations = activity.operations();
    operations.retain(|(name, _)| ![ADMIN, REJECTED].contains(name));
    let of = |name: &str| labels([("api", &name.to_lowercase())]);
    let first_byte = operations.iter().flat_map(|(name, counters)| {
        within(&of(name), &SECONDS_MAX, counters.first_byte.cumulative())
    });
    let each = |figure: fn(&RequestCounters) -> u64| {
        operations.iter().map(move |(name, counters)| (of(name), figure(counters)))
    };
    let all = |figure: fn(&RequestCounters) -> u64| {
        operations.iter().map(|(_, counters)| figure(counters)).sum::<u64>()
    };
    vec![
        MetricFamily::counter("minio_s3_requests_total", "Completed requests.")
            .with(each(|of| errors(of) + of.succeeded.load(Relaxed) + of.canceled.load(Relaxed))),
        MetricFamily::counter("minio_s3_requests_errors_total", "Requests that returned an error.")
            .with(each(errors)),
        MetricFamily::counter(
            "minio_s3_requests_4xx_errors_total",
            "Requests that returned a 4xx status.",
        )
        .with(each(|of| of.client_errors.load(Relaxed))),
        MetricFamily::counter(
            "minio_s3_requests_5xx_errors_total",
            "Requests that returned a 5xx status.",
        )
        .with(each(|of| of.server_errors.load(Relaxed))),
        MetricFamily::counter(
            "minio_s3_requests_canceled_total",
            "Requests canceled by the client.",
        )
        .with(each(|of| of.canceled.load(Relaxed))),
        MetricFamily::gauge("minio_s3_requests_inflight_total", "Requests in flight.")
            .with(each(|of| of.in_flight.load(Relaxed))),
        MetricFamily::gauge("minio_s3_requests_ttfb_seconds_distribution", WITHIN).with(first_byte),
        MetricFamily::counter("minio_s3_traffic_received_bytes", "Request body bytes received.")
            .alone(all(|of| of.received_bytes.load(Relaxed))),
        MetricFamily::counter("minio_s3_traffic_sent_bytes", "Response body bytes sent.")
            .alone(all(|of| of.sent_bytes.load(Relaxed))),
    ]
}

fn errors(of: &RequestCounters) -> u64 {
    of.client_errors.load(Relaxed) + of.server_errors.load(Relaxed)
}

/// The metrics of this node's drives, under both MinIO's `drive` names and its older `disk` names.
pub(crate) fn of_drives(seats: &[SeatMetrics]) -> Vec<MetricFamily> {
    let mut all = by_drive(seats);
    all.extend(all.iter().map(MetricFamily::with_disk_names).collect::<Vec<_>>());
    all
}

fn by_drive(seats: &[SeatMetrics]) -> Vec<MetricFamily> {
    let each = |figure: fn(&SeatMetrics) -> u64| {
        let open = seats.iter().filter(|seat| seat.drive.is_some());
        open.map(move |seat| (labels([("drive", &seat.facts.path)]), figure(seat)))
    };
    let latency = each(|seat| seat.calls.recent_micros).map(|(mut of, micros)| {
        of.push(("api".into(), "device".to_owned()));
        (of, micros)
    });
    let inodes = seats.iter().filter_map(|seat| {
        Some((labels([("drive", &seat.facts.path)]), seat.drive.as_ref()?.free_inodes?))
    });
    let online = seats.iter().filter(|seat| seat.facts.state.serves()).count();
    vec![
        MetricFamily::gauge("minio_node_drive_total", "Drives on this node.").alone(seats.len()),
        MetricFamily::gauge("minio_node_drive_online_total", "Online drives on this node.")
            .alone(online),
        MetricFamily::gauge("minio_node_drive_offline_total", "Offline drives on this node.")
            .alone(seats.len() - online),
        MetricFamily::gauge(
            "minio_node_drive_total_bytes",
            "Size of the drive's file system in bytes.",
        )
        .with(each(|seat| seat.facts.capacity_bytes)),
        MetricFamily::gauge("minio_node_drive_used_bytes", "Used bytes on the drive.")
            .with(each(|seat| seat.facts.capacity_bytes.saturating_sub(seat.facts.free_bytes))),
        MetricFamily::gauge("minio_node_drive_free_bytes", "Bytes available for new objects.")
            .with(each(|seat| seat.facts.free_bytes)),
        MetricFamily::gauge("minio_node_drive_free_inodes", "Free inodes.").with(inodes),
        MetricFamily::gauge(
            "minio_node_drive_latency_us",
            "Recent latency of device I/O calls in microseconds.",
        )
        .with(latency),
        MetricFamily::gauge("minio_node_drive_io_waiting", "Device I/O calls in flight or queued.")
            .with(each(|seat| (seat.calls.in_flight + seat.queue) as u64)),
        MetricFamily::counter(
            "minio_node_drive_errors_timeout",
            "Device I/O calls that took more than two seconds.",
        )
        .with(each(|seat| seat.calls.ended.counts[HANG_POWER..].iter().sum())),
        MetricFamily::counter(
            "minio_node_drive_errors_availability",
            "Failed device reads, writes and flushes.",
        )
        .with(each(|seat| seat.drive.as_ref().map_or(0, |drive| drive.errors))),
    ]
}
