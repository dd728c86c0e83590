//! Metrics from the comparison of each set's drives.

use holdfast_types::view::{ClusterView, RedundancyState, RedundancyView};

use super::exposition::{MetricFamily, Number, labels};

pub(super) fn families(view: Option<&ClusterView>) -> [MetricFamily; 5] {
    let sets = view.map(|view| &view.sets[..]).unwrap_or_default();
    let samples = |value: fn(&RedundancyView) -> Option<f64>| {
        sets.iter().filter_map(move |set| {
            let of = labels([("pool", &set.pool.to_string()), ("set", &set.set.to_string())]);
            Some((of, value(&set.redundancy)?))
        })
    };
    [
        MetricFamily::gauge(
            "holdfast_set_redundancy_reduced",
            "1 if online drives of the set are known to lack shards. Absent while that is unknown.",
        )
        .with(samples(|it| match it.state {
            RedundancyState::Reduced => Some(1.0),
            RedundancyState::Full => Some(0.0),
            RedundancyState::Partial | RedundancyState::Unknown => None,
        })),
        MetricFamily::gauge(
            "holdfast_set_spare_shards",
            "The fewest spare shards of any version after the last comparison of the set's drives.",
        )
        .with(samples(|it| Some(it.last.as_ref()?.spare_shards.into()))),
        MetricFamily::gauge(
            "holdfast_set_spare_shards_found",
            "The fewest spare shards of any version before the last comparison healed it.",
        )
        .with(samples(|it| Some(it.last.as_ref()?.spare_shards_found.into()))),
        MetricFamily::gauge(
            "holdfast_set_comparison_timestamp_seconds",
            "When the last comparison of the set's drives finished; 0 if none has.",
        )
        .with(samples(|it| Some(it.last.as_ref().map_or(0, |last| last.finished_at).number()))),
        MetricFamily::gauge(
            "holdfast_set_comparison_drives_unseen",
            "Drives that the last comparison had to leave out.",
        )
        .with(samples(|it| Some(it.last.as_ref()?.drives_unseen.into()))),
    ]
}
