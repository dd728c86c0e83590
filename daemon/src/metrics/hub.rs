//! Metrics of the model hub's fetches from upstream.

use std::sync::atomic::Ordering::Relaxed;

use holdfast_hub::PullCounters;

use super::exposition::{MetricFamily, labels};

pub(super) fn families(hub: &PullCounters) -> [MetricFamily; 6] {
    let counter = MetricFamily::counter;
    let results = [("stored", &hub.stored), ("failed", &hub.failed)];
    [
        MetricFamily::gauge("holdfast_hub_fetches_running", "Files that are being fetched.")
            .alone(hub.running.load(Relaxed)),
        counter("holdfast_hub_fetches_total", "Fetches of files that have ended.")
            .with(results.map(|(name, count)| (labels([("result", name)]), count.load(Relaxed)))),
        counter("holdfast_hub_fetched_bytes_total", "Bytes of files from the upstream hub.")
            .alone(hub.bytes.load(Relaxed)),
        counter("holdfast_hub_lookup_failures_total", "Failures to get a revision from upstream.")
            .alone(hub.failed_lookups.load(Relaxed)),
        counter("holdfast_hub_evicted_bytes_total", "Bytes of fetched files that have made room.")
            .alone(hub.evicted_bytes.load(Relaxed)),
        MetricFamily::gauge(
            "holdfast_hub_tag_stale_seconds",
            "The longest time for which a requested tag has failed to follow upstream.",
        )
        .alone(hub.stale_seconds.load(Relaxed)),
    ]
}
