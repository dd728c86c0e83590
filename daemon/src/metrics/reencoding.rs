//! The re-encoding of objects that were stored with fewer data shards during an outage.

use holdfast_types::view::ReencodingView;

use super::exposition::{MetricFamily, labels};

/// One sample for each set in which this node has drives. Pending work is left out until the drives
/// have counted it.
pub(super) fn families(sets: &[ReencodingView]) -> [MetricFamily; 3] {
    let samples = |value: fn(&ReencodingView) -> Option<u64>| {
        sets.iter().filter_map(move |it| Some((labels([("set", &it.set.to_string())]), value(it)?)))
    };
    [
        MetricFamily::gauge(
            "holdfast_reencode_pending_versions",
            "Object versions in the set that have fewer data shards and wait to be re-encoded.",
        )
        .with(samples(|set| set.pending_versions)),
        MetricFamily::gauge(
            "holdfast_reencode_pending_bytes",
            "Object bytes in the set that wait to be re-encoded.",
        )
        .with(samples(|set| set.pending_bytes)),
        MetricFamily::counter(
            "holdfast_reencode_versions_total",
            "Object versions that this node has re-encoded.",
        )
        .with(samples(|set| Some(set.done))),
    ]
}
