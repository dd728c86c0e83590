//! Tiers, by name. The node that checks them reports the gauges for the whole cluster.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use holdfast_tiers::{TierCounters, Tiers};
use holdfast_types::view::TierCheckView;

use super::exposition::{MetricFamily, labels};

pub(super) fn families(tiers: &Tiers) -> [MetricFamily; 7] {
    let own = tiers.counters();
    let checks = tiers.last_checks();
    let counter = |name, help, value: fn(&TierCounters) -> &AtomicU64| {
        let samples =
            own.iter().map(|(tier, it)| (labels([("tier", tier)]), value(it).load(Relaxed)));
        MetricFamily::counter(name, help).with(samples)
    };
    let gauge = |name, help, value: fn(&TierCheckView) -> u64| {
        let samples = checks.iter().map(|(tier, it)| (labels([("tier", tier)]), value(it)));
        MetricFamily::gauge(name, help).with(samples)
    };
    [
        counter("holdfast_tier_moved_total", "Versions that were moved.", |it| &it.moved),
        counter("holdfast_tier_moved_bytes_total", "Bytes that were moved.", |it| &it.moved_bytes),
        counter("holdfast_tier_read_bytes_total", "Bytes that were read.", |it| &it.read_bytes),
        counter("holdfast_tier_failures_total", "Failed reads and transitions.", |it| &it.failures),
        gauge("holdfast_tier_bytes", "Bytes of the versions in the tier.", |it| it.bytes),
        gauge("holdfast_tier_unused_bytes", "Bytes that wait for deletion.", |it| it.unused_bytes),
        gauge("holdfast_tier_missing_objects", "Objects that the tier has lost.", |it| it.missing),
    ]
}
