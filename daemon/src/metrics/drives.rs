//! Metrics of the node's drives: their state and capacity, devices, logs, indexes and scrubs.

use holdfast_drive::{drive::DriveMetrics, host::supervisor::SeatMetrics};
use holdfast_types::DriveState;

use super::{
    MetricSources,
    exposition::{Histogram, Labels, MetricFamily, Number, labels},
};

/// The histogram bounds for device calls, as exponents of two in microseconds. They range from 64
/// µs for fast flash to 17 s for a device that hangs.
const CALL_BOUNDS: std::ops::RangeInclusive<usize> = 6..=24;

const MICROS: f64 = 1e6;

/// All metric families of this node's drives.
pub fn families(sources: &MetricSources, seats: &[SeatMetrics]) -> Vec<MetricFamily> {
    let mut all = of_drives(sources, seats);
    all.extend(of_devices(seats));
    all.extend(of_logs(seats));
    all.extend(of_indexes(seats));
    all.extend(of_scrubs(seats));
    all
}

fn of_path(path: &str) -> Labels {
    labels([("path", path)])
}

/// A sample for each drive that is in service.
fn serving<N: Number>(
    seats: &[SeatMetrics],
    figure: impl Fn(&DriveMetrics) -> N,
) -> impl Iterator<Item = (Labels, N)> {
    let sample =
        move |seat: &SeatMetrics| Some((of_path(&seat.facts.path), figure(seat.drive.as_ref()?)));
    seats.iter().filter_map(sample)
}

fn of_drives(sources: &MetricSources, seats: &[SeatMetrics]) -> Vec<MetricFamily> {
    let layout = sources.engine.membership.current_layout();
    let info = seats.iter().map(|seat| {
        let set = layout.slot_of(seat.facts.drive).map(|(set, _)| set.index.to_string());
        let (drive, set) = (seat.facts.drive.to_string(), set.unwrap_or_default());
        (labels([("path", &seat.facts.path), ("drive", &drive), ("set", &set)]), true)
    });
    let states = seats.iter().flat_map(|seat| {
        let of = |state: DriveState| labels([("path", &seat.facts.path), ("state", state.name())]);
        DriveState::ALL.map(|state| (of(state), state == seat.facts.state))
    });
    vec![
        MetricFamily::gauge(
            "holdfast_drive_info",
            "Always 1. The labels identify the drive at a path and its erasure set.",
        )
        .with(info),
        MetricFamily::gauge(
            "holdfast_drive_state",
            "1 for the drive's current state, 0 for the other states.",
        )
        .with(states),
        MetricFamily::gauge(
            "holdfast_drive_capacity_bytes",
            "Size of the drive's file system in bytes.",
        )
        .with(serving(seats, |drive| drive.facts.capacity_bytes)),
        MetricFamily::gauge("holdfast_drive_used_bytes", "Bytes used by live shards.")
            .with(serving(seats, |drive| drive.facts.used_bytes)),
        MetricFamily::gauge("holdfast_drive_free_bytes", "Bytes available for new objects.")
            .with(serving(seats, |drive| drive.facts.free_bytes)),
        MetricFamily::gauge(
            "holdfast_drive_stranded_bytes",
            "Bytes without live data that some objects can use only after compaction.",
        )
        .with(serving(seats, |drive| drive.stranded_bytes)),
        MetricFamily::gauge(
            "holdfast_drive_free_inodes",
            "Free inodes of the drive's file system.",
        )
        .with(seats.iter().filter_map(|seat| {
            Some((of_path(&seat.facts.path), seat.drive.as_ref()?.free_inodes?))
        })),
        MetricFamily::gauge(
            "holdfast_drive_versions",
            "Object versions and parts recorded on the drive.",
        )
        .with(serving(seats, |drive| drive.facts.registers)),
        MetricFamily::gauge(
            "holdfast_drive_repairs",
            "Object versions that the drive knows to lack shards on other drives.",
        )
        .with(serving(seats, |drive| drive.facts.repairs)),
        MetricFamily::gauge(
            "holdfast_drive_requests_waiting",
            "Requests waiting for a lookup or for buffer space.",
        )
        .with(serving(seats, |drive| drive.waiting)),
    ]
}

fn of_devices(seats: &[SeatMetrics]) -> Vec<MetricFamily> {
    let open = || seats.iter().filter(|seat| seat.drive.is_some());
    let mut times = MetricFamily::histogram(
        "holdfast_drive_call_seconds",
        "Time that the drive's threads spent waiting for the device.",
    );
    let seconds_max: Vec<f64> = CALL_BOUNDS.map(|power| (1_u64 << power) as f64 / MICROS).collect();
    for seat in open() {
        let ended = &seat.calls.ended;
        let up_to = |power: usize| ended.counts[..=power].iter().sum::<u64>();
        let all = ended.counts.iter().sum();
        let cumulative: Vec<u64> = CALL_BOUNDS.map(up_to).chain([all]).collect();
        let seconds = ended.micros as f64 / MICROS;
        let counted = Histogram { seconds_max: &seconds_max, cumulative: &cumulative, seconds };
        times.add_histogram(&of_path(&seat.facts.path), &counted);
    }
    vec![
        times,
        MetricFamily::gauge("holdfast_drive_calls_in_flight", "Device I/O calls in flight.")
            .with(open().map(|seat| (of_path(&seat.facts.path), seat.calls.in_flight))),
        MetricFamily::gauge(
            "holdfast_drive_queue_length",
            "Jobs waiting for one of the drive's I/O threads.",
        )
        .with(open().map(|seat| (of_path(&seat.facts.path), seat.queue))),
        MetricFamily::counter("holdfast_drive_flushes_total", "Device flushes.")
            .with(serving(seats, |drive| drive.facts.syncs)),
        MetricFamily::counter(
            "holdfast_drive_errors_total",
            "Failed device reads, writes and flushes since the drive was opened.",
        )
        .with(serving(seats, |drive| drive.errors)),
        MetricFamily::gauge("holdfast_drive_bad_sectors", "Unreadable sectors on the device.")
            .with(serving(seats, |drive| drive.bad_sectors)),
    ]
}

fn of_logs(seats: &[SeatMetrics]) -> Vec<MetricFamily> {
    vec![
        MetricFamily::counter(
            "holdfast_log_batches_total",
            "Log batches written since the drive was formatted.",
        )
        .with(serving(seats, |drive| drive.log.batches)),
        MetricFamily::gauge(
            "holdfast_log_waiting_bytes",
            "Bytes of log records waiting to be written.",
        )
        .with(serving(seats, |drive| drive.log.waiting_bytes)),
        MetricFamily::gauge("holdfast_log_segments", "Log segments, including free ones.")
            .with(serving(seats, |drive| drive.log.segments)),
        MetricFamily::gauge("holdfast_log_free_segments", "Log segments without live data.")
            .with(serving(seats, |drive| drive.log.free_segments)),
    ]
}

fn of_indexes(seats: &[SeatMetrics]) -> Vec<MetricFamily> {
    vec![
        MetricFamily::gauge(
            "holdfast_index_memtable_bytes",
            "Bytes of records not yet written to a sorted run.",
        )
        .with(serving(seats, |drive| drive.index.memtable_bytes)),
        MetricFamily::gauge("holdfast_index_runs", "Sorted runs in the drive's index.")
            .with(serving(seats, |drive| drive.index.runs)),
        MetricFamily::gauge("holdfast_index_run_bytes", "Bytes of sorted runs on the drive.")
            .with(serving(seats, |drive| drive.index.run_bytes)),
        MetricFamily::gauge(
            "holdfast_index_cached_bytes",
            "Bytes of sorted runs cached in memory.",
        )
        .with(serving(seats, |drive| drive.index.cached_bytes)),
        MetricFamily::counter(
            "holdfast_index_faults_total",
            "Times that the index was discarded after a fault.",
        )
        .with(serving(seats, |drive| drive.facts.index_faults)),
    ]
}

fn of_scrubs(seats: &[SeatMetrics]) -> Vec<MetricFamily> {
    let complete = seats.iter().filter_map(|seat| {
        let pass = seat.drive.as_ref()?.scrub.complete?;
        Some((of_path(&seat.facts.path), pass.finished_at as f64 / MICROS))
    });
    vec![
        MetricFamily::gauge("holdfast_scrub_paused", "1 while the scrub is paused by an operator.")
            .with(serving(seats, |drive| drive.scrub.paused)),
        MetricFamily::gauge(
            "holdfast_scrub_left_bytes",
            "Bytes that the current scrub pass has not read yet.",
        )
        .with(serving(seats, |drive| drive.scrub.owed.bytes + drive.scrub.runs_left)),
        MetricFamily::gauge(
            "holdfast_scrub_rotten_shards",
            "Corrupt shards found in the current or last scrub pass.",
        )
        .with(serving(seats, |drive| drive.scrub.pass.found)),
        MetricFamily::gauge(
            "holdfast_scrub_complete_timestamp_seconds",
            "End time of the last complete scrub pass. Absent until the first one ends.",
        )
        .with(complete),
    ]
}
