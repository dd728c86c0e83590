//! The node's read cache.

use holdfast_engine::ReadCacheStats;

use super::exposition::MetricFamily;

pub(super) fn families(stats: ReadCacheStats) -> [MetricFamily; 5] {
    [
        MetricFamily::gauge("holdfast_read_cache_capacity_bytes", "Size limit of the read cache.")
            .alone(stats.capacity_bytes),
        MetricFamily::gauge("holdfast_read_cache_used_bytes", "Memory used by the read cache.")
            .alone(stats.used_bytes),
        MetricFamily::counter(
            "holdfast_read_cache_hit_bytes_total",
            "Bytes served from the read cache or from another reader's fetch.",
        )
        .alone(stats.hit_bytes),
        MetricFamily::counter(
            "holdfast_read_cache_miss_bytes_total",
            "Bytes that were not in the read cache and were fetched from drives or the disk cache.",
        )
        .alone(stats.miss_bytes),
        MetricFamily::counter(
            "holdfast_read_cache_evicted_bytes_total",
            "Bytes evicted from the read cache.",
        )
        .alone(stats.evicted_bytes),
    ]
}
