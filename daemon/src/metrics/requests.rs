//! Metrics of this node's client requests.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use holdfast_s3_gateway::activity::counters::{RequestCounters, SECONDS_MAX, TimeHistogram};

use super::{
    ListenerLoad, MetricSources,
    exposition::{Histogram, Labels, MetricFamily, labels},
};

/// Requests by operation, and those that were refused because of overload.
pub fn families(sources: &MetricSources, load: &ListenerLoad) -> Vec<MetricFamily> {
    let operations = sources.activity.operations();
    let each = |figure: fn(&RequestCounters) -> &AtomicU64| {
        let sample = move |counters: &RequestCounters| figure(counters).load(Relaxed);
        operations.iter().map(move |(name, counters)| (of_operation(name), sample(counters)))
    };
    let outcomes = operations.iter().flat_map(|(name, counters)| {
        let outcomes = [
            ("success", &counters.succeeded),
            ("client_error", &counters.client_errors),
            ("server_error", &counters.server_errors),
            ("canceled", &counters.canceled),
        ];
        let of = |outcome| labels([("operation", name), ("outcome", outcome)]);
        outcomes.map(|(outcome, count)| (of(outcome), count.load(Relaxed)))
    });
    let times = |family: MetricFamily, figure: fn(&RequestCounters) -> &TimeHistogram| {
        operations.iter().fold(family, |mut family, (name, counters)| {
            let times = figure(counters);
            let cumulative = times.cumulative();
            let times = Histogram {
                seconds_max: &SECONDS_MAX,
                cumulative: &cumulative,
                seconds: times.seconds(),
            };
            family.add_histogram(&of_operation(name), &times);
            family
        })
    };
    let refused =
        [("connections", load.refused_connections), ("load", sources.activity.slowed_down())];
    let refused = refused.map(|(reason, count)| (labels([("reason", reason)]), count));
    vec![
        MetricFamily::counter("holdfast_s3_requests_total", "Completed requests, by outcome.")
            .with(outcomes),
        MetricFamily::gauge("holdfast_s3_requests_in_flight", "Requests in flight.")
            .with(each(|counters| &counters.in_flight)),
        MetricFamily::gauge(
            "holdfast_s3_requests_max",
            "Limit on concurrent requests. Further requests are queued.",
        )
        .alone(sources.sizes.current().requests),
        MetricFamily::counter(
            "holdfast_s3_refused_total",
            "Requests rejected because the node was overloaded.",
        )
        .with(refused),
        MetricFamily::counter("holdfast_s3_received_bytes_total", "Request body bytes received.")
            .with(each(|counters| &counters.received_bytes)),
        MetricFamily::counter("holdfast_s3_sent_bytes_total", "Response body bytes sent.")
            .with(each(|counters| &counters.sent_bytes)),
        times(
            MetricFamily::histogram(
                "holdfast_s3_first_byte_seconds",
                "Time to the first byte of the response.",
            ),
            |counters| &counters.first_byte,
        ),
        times(
            MetricFamily::histogram(
                "holdfast_s3_duration_seconds",
                "Time until the response was completely sent.",
            ),
            |counters| &counters.duration,
        ),
    ]
}

fn of_operation(name: &str) -> Labels {
    labels([("operation", name)])
}
