//! Metrics of a gateway's disk cache. They have no samples if the process has no disk cache.

use holdfast_admin::CacheAgent;
use holdfast_disk_cache::DiskCacheStats;

use super::exposition::{MetricFamily, labels};

pub(super) fn families(stats: Option<DiskCacheStats>) -> [MetricFamily; 12] {
    let sample = |value: fn(DiskCacheStats) -> u64| stats.map(|stats| (Vec::new(), value(stats)));
    let gauge = MetricFamily::gauge;
    let counter = MetricFamily::counter;
    [
        gauge("holdfast_disk_cache_healthy", "1 if the disk cache is scanned and has no problem.")
            .with(sample(|stats| stats.is_healthy.into())),
        gauge("holdfast_disk_cache_capacity_bytes", "Size limit, lowered if the disk is full.")
            .with(sample(|stats| stats.capacity_bytes)),
        gauge("holdfast_disk_cache_used_bytes", "Disk space used by the disk cache.")
            .with(sample(|stats| stats.used_bytes)),
        gauge("holdfast_disk_cache_pinned_bytes", "Disk space that is reserved for pins.")
            .with(sample(|stats| stats.pinned_bytes)),
        gauge("holdfast_disk_cache_files", "Files in the disk cache.")
            .with(sample(|stats| stats.files)),
        gauge("holdfast_disk_cache_queued_bytes", "Bytes that wait to be written to the cache.")
            .with(sample(|stats| stats.queued_bytes)),
        counter("holdfast_disk_cache_hit_bytes_total", "Bytes read from the disk cache.")
            .with(sample(|stats| stats.hit_bytes)),
        counter("holdfast_disk_cache_miss_bytes_total", "Bytes read from the nodes instead.")
            .with(sample(|stats| stats.miss_bytes)),
        counter("holdfast_disk_cache_written_bytes_total", "Bytes written to the disk cache.")
            .with(sample(|stats| stats.written_bytes)),
        counter("holdfast_disk_cache_dropped_bytes_total", "Bytes not cached by a slow disk.")
            .with(sample(|stats| stats.dropped_bytes)),
        counter("holdfast_disk_cache_evicted_bytes_total", "Bytes that were evicted or expired.")
            .with(sample(|stats| stats.evicted_bytes)),
        counter("holdfast_disk_cache_errors_total", "Failed or slow calls, and corrupt reads.")
            .with(sample(|stats| stats.errors)),
    ]
}

/// Metrics of the requests of `adminctl cache warm`. They have no bucket label, because public
/// metrics must not name buckets.
pub(super) fn of_warming(agent: Option<&CacheAgent>) -> [MetricFamily; 3] {
    let totals = agent.and_then(CacheAgent::request_totals);
    let states = ["ready", "warming", "failed"].map(|state| labels([("state", state)]));
    [
        MetricFamily::gauge("holdfast_disk_cache_requests", "Requests to warm the disk cache.")
            .with(states.into_iter().zip(totals.into_iter().flat_map(|(counts, _)| counts))),
        MetricFamily::gauge("holdfast_disk_cache_missing_bytes", "Bytes that those requests lack.")
            .with(totals.map(|(_, missing)| (Vec::new(), missing))),
        MetricFamily::gauge("holdfast_disk_cache_failed_pins", "Pins that cannot be completed.")
            .with(agent.and_then(CacheAgent::failed_pins).map(|count| (Vec::new(), count))),
    ]
}
