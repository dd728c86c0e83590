//! Bucket notifications, by target. One node reports the backlog of the whole cluster.

use holdfast_types::view::EventTargetView;

use super::exposition::{Labels, MetricFamily, labels};
use crate::events::EventMonitor;

pub(super) fn families(events: &EventMonitor) -> Vec<MetricFamily> {
    let targets = events.targets();
    let backlogs = events.backlogs();
    vec![
        MetricFamily::counter(
            "holdfast_events_delivered_total",
            "Events that the target accepted.",
        )
        .with(samples(&targets, |it| it.delivered)),
        MetricFamily::counter("holdfast_events_failed_total", "Failed attempts to send an event.")
            .with(samples(&targets, |it| it.failed)),
        MetricFamily::counter("holdfast_events_skipped_total", "Discarded events about reads.")
            .with(samples(&targets, |it| it.skipped)),
        MetricFamily::gauge("holdfast_events_target_up", "0 while deliveries to the target fail.")
            .with(samples(&targets, |it| it.error.is_empty().into())),
        MetricFamily::gauge("holdfast_events_waiting", "Stored events that wait for the target.")
            .with(samples(&backlogs, |it| it.waiting)),
        MetricFamily::gauge("holdfast_events_oldest_seconds", "Age of the oldest waiting event.")
            .with(samples(&backlogs, |it| it.oldest_seconds)),
    ]
}

fn samples(views: &[EventTargetView], value: fn(&EventTargetView) -> u64) -> Vec<(Labels, u64)> {
    views.iter().map(|view| (labels([("target", &view.name)]), value(view))).collect()
}
