//! Metrics of the quotas that evict.

use std::sync::atomic::Ordering::Relaxed;

use holdfast_s3_gateway::lifecycle::EvictionCounters;

use super::exposition::MetricFamily;

pub(super) fn families(eviction: &EvictionCounters) -> [MetricFamily; 3] {
    let counter = MetricFamily::counter;
    [
        counter("holdfast_quota_evicted_objects_total", "Objects that quotas have evicted.")
            .alone(eviction.objects.load(Relaxed)),
        counter("holdfast_quota_evicted_bytes_total", "Size of the evicted objects.")
            .alone(eviction.bytes.load(Relaxed)),
        counter("holdfast_quota_delayed_writes_total", "Writes that have waited for eviction.")
            .alone(eviction.delayed_writes.load(Relaxed)),
    ]
}
