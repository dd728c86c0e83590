//! This node's background workers, by name.

use holdfast_types::view::NodeWorkerView;

use super::exposition::{MetricFamily, labels};

pub(super) fn families(workers: &[NodeWorkerView]) -> [MetricFamily; 5] {
    let samples = |value: fn(&NodeWorkerView) -> u64| {
        workers.iter().map(move |worker| (labels([("worker", &worker.name)]), value(worker)))
    };
    let counter = MetricFamily::counter;
    let gauge = MetricFamily::gauge;
    [
        gauge("holdfast_background_active", "0 while another node runs the worker instead.")
            .with(samples(|it| it.is_active.into())),
        gauge("holdfast_background_failing_seconds", "For how long the worker has been failing.")
            .with(samples(|it| it.failing_seconds.unwrap_or(0))),
        gauge("holdfast_background_waiting_seconds", "For how long its work has been held up.")
            .with(samples(|it| it.waiting_seconds.unwrap_or(0))),
        counter("holdfast_background_failures_total", "Rounds of the worker that failed.")
            .with(samples(|it| it.failures)),
        counter("holdfast_background_panics_total", "Restarts of the worker after a panic.")
            .with(samples(|it| it.panics)),
    ]
}
