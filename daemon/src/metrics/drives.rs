//! The node's drives: state and room, their devices, logs and indexes, and how their scrubs stand.

use holdfast_drive::{drive::DriveFigures, host::supervisor::SeatFigures};
use holdfast_types::DriveState;

use super::{
    MetricSources,
    exposition::{Histogram, Labels, MetricFamily, Number, labels},
};

/// The powers of two of microseconds that bound the times of calls to a device: from 64 µs, a fast flash drive, to 17 s, one that
/// hangs.
const CALL_BOUNDS: std::ops::RangeInclusive<usize> = 6..=24;

const MICROS: f64 = 1e6;

/// All families about drives.
pub fn families(sources: &MetricSources, seats: &[SeatFigures]) -> Vec<MetricFamily> {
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

/// A sample for each drive that serves.
fn serving<N: Number>(
    seats: &[SeatFigures],
    figure: impl Fn(&DriveFigures) -> N,
) -> impl Iterator<Item = (Labels, N)> {
    let sample =
        move |seat: &SeatFigures| Some((of_path(&seat.facts.path), figure(seat.drive.as_ref()?)));
    seats.iter().filter_map(sample)
}

fn of_drives(sources: &MetricSources, seats: &[SeatFigures]) -> Vec<MetricFamily> {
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
            "1; the labels name the drive at a path and its set.",
        )
        .with(info),
        MetricFamily::gauge(
            "holdfast_drive_state",
            "1 for the state that the drive is in, 0 for others.",
        )
        .with(states),
        MetricFamily::gauge("holdfast_drive_capacity_bytes", "Bytes of its file system.")
            .with(serving(seats, |drive| drive.facts.capacity_bytes)),
        MetricFamily::gauge("holdfast_drive_used_bytes", "Live bytes of shards.")
            .with(serving(seats, |drive| drive.facts.used_bytes)),
        MetricFamily::gauge("holdfast_drive_free_bytes", "Bytes that new objects may take.")
            .with(serving(seats, |drive| drive.facts.free_bytes)),
        MetricFamily::gauge(
            "holdfast_drive_versions",
            "Versions and parts that it has a record of.",
        )
        .with(serving(seats, |drive| drive.facts.registers)),
        MetricFamily::gauge(
            "holdfast_drive_repairs",
            "Versions that it knows to lack shards somewhere.",
        )
        .with(serving(seats, |drive| drive.facts.repairs)),
        MetricFamily::gauge(
            "holdfast_drive_requests_waiting",
            "Requests that wait for a look-up or room.",
        )
        .with(serving(seats, |drive| drive.waiting)),
    ]
}

fn of_devices(seats: &[SeatFigures]) -> Vec<MetricFamily> {
    let open = || seats.iter().filter(|seat| seat.drive.is_some());
    let mut times = MetricFamily::histogram(
        "holdfast_drive_call_seconds",
        "Time that the drive's threads waited for its device.",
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
        MetricFamily::gauge("holdfast_drive_calls_in_flight", "Calls to its device under way.")
            .with(open().map(|seat| (of_path(&seat.facts.path), seat.calls.under_way))),
        MetricFamily::gauge(
            "holdfast_drive_queue_length",
            "Jobs that wait for one of its threads.",
        )
        .with(open().map(|seat| (of_path(&seat.facts.path), seat.queue))),
        MetricFamily::counter("holdfast_drive_flushes_total", "Flushes of its device.")
            .with(serving(seats, |drive| drive.facts.syncs)),
        MetricFamily::counter(
            "holdfast_drive_errors_total",
            "Reads, writes and flushes that its device failed since the drive was opened.",
        )
        .with(serving(seats, |drive| drive.errors)),
        MetricFamily::gauge(
            "holdfast_drive_bad_sectors",
            "Sectors that its device does not give back.",
        )
        .with(serving(seats, |drive| drive.bad_sectors)),
    ]
}

fn of_logs(seats: &[SeatFigures]) -> Vec<MetricFamily> {
    vec![
        MetricFamily::counter(
            "holdfast_log_batches_total",
            "Batches written since the drive was made.",
        )
        .with(serving(seats, |drive| drive.log.batches)),
        MetricFamily::gauge(
            "holdfast_log_waiting_bytes",
            "Bytes of records that wait to be written.",
        )
        .with(serving(seats, |drive| drive.log.waiting_bytes)),
        MetricFamily::gauge("holdfast_log_segments", "Segments of the log, free ones included.")
            .with(serving(seats, |drive| drive.log.segments)),
        MetricFamily::gauge("holdfast_log_free_segments", "Segments in which nothing lives.")
            .with(serving(seats, |drive| drive.log.free_segments)),
    ]
}

fn of_indexes(seats: &[SeatFigures]) -> Vec<MetricFamily> {
    vec![
        MetricFamily::gauge(
            "holdfast_index_memtable_bytes",
            "Bytes of records that are in no run yet.",
        )
        .with(serving(seats, |drive| drive.index.memtable_bytes)),
        MetricFamily::gauge("holdfast_index_runs", "Sorted runs.")
            .with(serving(seats, |drive| drive.index.runs)),
        MetricFamily::gauge("holdfast_index_run_bytes", "Bytes of the runs on the drive.")
            .with(serving(seats, |drive| drive.index.run_bytes)),
        MetricFamily::gauge("holdfast_index_cached_bytes", "Bytes of the runs in memory.")
            .with(serving(seats, |drive| drive.index.cached_bytes)),
        MetricFamily::counter("holdfast_index_faults_total", "Times that an index was set aside.")
            .with(serving(seats, |drive| drive.facts.index_faults)),
    ]
}

fn of_scrubs(seats: &[SeatFigures]) -> Vec<MetricFamily> {
    let complete = seats.iter().filter_map(|seat| {
        let pass = seat.drive.as_ref()?.scrub.complete?;
        Some((of_path(&seat.facts.path), pass.finished_at as f64 / MICROS))
    });
    vec![
        MetricFamily::gauge("holdfast_scrub_paused", "1 while an operator holds the scrub.")
            .with(serving(seats, |drive| drive.scrub.paused)),
        MetricFamily::gauge("holdfast_scrub_left_bytes", "Bytes that this pass has not read yet.")
            .with(serving(seats, |drive| drive.scrub.owed.bytes + drive.scrub.runs_left)),
        MetricFamily::gauge(
            "holdfast_scrub_rotten_shards",
            "Shards found rotten in this pass or the last.",
        )
        .with(serving(seats, |drive| drive.scrub.pass.found)),
        MetricFamily::gauge(
            "holdfast_scrub_complete_timestamp_seconds",
            "When a pass last ended that had read every live byte; not there before the first.",
        )
        .with(complete),
    ]
}
