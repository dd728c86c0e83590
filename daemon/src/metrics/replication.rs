//! Replication, by destination. One node reports the gauges for the whole cluster.

use holdfast_types::view::DestinationView;

use super::{
    MetricSources,
    exposition::{Labels, MetricFamily, labels},
};

pub(super) fn families(sources: &MetricSources) -> Vec<MetricFamily> {
    let own = sources.destinations.counters();
    let all = sources.destinations.measured();
    let counter = MetricFamily::counter;
    let gauge = MetricFamily::gauge;
    vec![
        counter("holdfast_replication_sent_total", "Changes that the destination accepted.")
            .with(samples(&own, |it| Some(it.sent))),
        counter("holdfast_replication_sent_bytes_total", "Bytes of objects that were sent.")
            .with(samples(&own, |it| Some(it.sent_bytes))),
        counter("holdfast_replication_failed_total", "Failed attempts to send a change.")
            .with(samples(&own, |it| Some(it.failed))),
        gauge("holdfast_replication_waiting", "Changes that wait for the destination.")
            .with(samples(&all, |it| Some(it.waiting))),
        gauge("holdfast_replication_failing_keys", "Keys whose last attempt failed, up to 20.")
            .with(samples(&all, |it| Some(it.failing_keys.len() as u64))),
        gauge("holdfast_replication_lag_seconds", "Age of the recovery point.")
            .with(samples(&all, |it| it.lag_seconds)),
        gauge("holdfast_replication_recovery_point_known", "0 while there is no recovery point.")
            .with(samples(&all, |it| it.is_used.then_some(it.lag_seconds.is_some().into()))),
    ]
}

/// One sample for each destination. The label is the destination's ID, because these metrics must
/// not contain the names of buckets.
fn samples(
    views: &[DestinationView],
    value: fn(&DestinationView) -> Option<u64>,
) -> Vec<(Labels, u64)> {
    let sample = |view: &DestinationView| Some((labels([("destination", &view.id)]), value(view)?));
    views.iter().filter_map(sample).collect()
}
