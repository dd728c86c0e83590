//! Destinations as text.

use std::time::Duration;

use comfy_table::Cell;
use holdfast_types::view::{DestinationView, FailingKeyView};

use crate::tables::{bytes, format_timestamp, number, table};

pub(super) fn list(views: &[DestinationView]) -> String {
    let mut rows = table(&["bucket", "ID", "kind", "endpoints", "access key", "limit", "ARN"]);
    for view in views {
        let limit = (view.bandwidth > 0).then(|| format!("{}/s", bytes(view.bandwidth)));
        rows.add_row([
            Cell::new(source(view)),
            Cell::new(&view.id),
            Cell::new(&view.kind),
            Cell::new(view.endpoints.join("\n")),
            Cell::new(&view.access_key),
            number(limit.unwrap_or_default()),
            Cell::new(&view.arn),
        ]);
    }
    rows.to_string()
}

pub(super) fn status(views: &[DestinationView]) -> String {
    let mut rows =
        table(&["bucket", "destination", "recovery point", "lag", "waiting", "sent", "failed"]);
    let mut notes = String::new();
    for view in views {
        let lag = |seconds| humantime::format_duration(Duration::from_secs(seconds)).to_string();
        rows.add_row([
            Cell::new(source(view)),
            Cell::new(&view.url),
            Cell::new(recovery_point(view.recovery_point_micros)),
            number(view.lag_seconds.map(lag).unwrap_or_default()),
            number(format!("{}{}", view.waiting, if view.has_more_waiting { "+" } else { "" })),
            number(view.sent),
            number(view.failed),
        ]);
        let details = details(view);
        if !details.is_empty() {
            notes += &format!("\n\n{} to {}:\n  {}", source(view), view.url, details.join("\n  "));
        }
    }
    format!("{rows}{notes}")
}

/// The line about replication in `adminctl status`; `None` if nothing is replicated.
pub(crate) fn summary(views: &[&DestinationView]) -> Option<String> {
    let used = || views.iter().filter(|view| view.is_used);
    // An unknown recovery point sorts before every known one.
    let oldest = recovery_point(used().map(|view| view.recovery_point_micros).min()?);
    let waiting: u64 = used().map(|view| view.waiting).sum();
    let more = if used().any(|view| view.has_more_waiting) { "+" } else { "" };
    Some(format!("recovery point {oldest}; waiting changes: {waiting}{more}"))
}

fn details(view: &DestinationView) -> Vec<String> {
    let labelled = [
        ("no recovery point", &view.unknown_reason),
        ("resync", &view.resync),
        ("last error", &view.error),
    ];
    let present = labelled.into_iter().filter(|(_, text)| !text.is_empty());
    let keys = view.failing_keys.iter();
    let keys =
        keys.map(|FailingKeyView { bucket, key, error, .. }| format!("{bucket}/{key}: {error}"));
    let effect = Some(view.blocking_write.clone()).filter(|text| !text.is_empty());
    present.map(|(label, text)| format!("{label}: {text}")).chain(keys).chain(effect).collect()
}

fn source(view: &DestinationView) -> &str {
    if view.bucket.is_empty() { "all buckets" } else { &view.bucket }
}

fn recovery_point(micros: Option<u64>) -> String {
    micros.map_or_else(|| "unknown".to_owned(), |micros| format_timestamp(micros / 1_000_000))
}
