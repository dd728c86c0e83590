//! This node's request metrics for each bucket, under MinIO's names.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed};

use holdfast_s3_gateway::activity::buckets::{BucketCounters, BucketRow, SECONDS_MAX};

use super::{WITHIN, within};
use crate::metrics::exposition::{Labels, MetricFamily, labels};

fn of(row: &BucketRow) -> Labels {
    labels([("bucket", &row.bucket), ("api", &row.operation.to_lowercase())])
}

/// Requests and traffic of each bucket.
pub fn families(rows: &[BucketRow]) -> Vec<MetricFamily> {
    let requests = |figure: fn(&BucketCounters) -> u64| {
        rows.iter().map(move |row| (of(row), figure(&row.counters)))
    };
    let traffic = |figure: fn(&BucketCounters) -> u64| {
        let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
        for row in rows {
            *sums.entry(&row.bucket).or_default() += figure(&row.counters);
        }
        sums.into_iter().map(|(bucket, bytes)| (labels([("bucket", bucket)]), bytes))
    };
    vec![
        MetricFamily::counter("minio_bucket_requests_total", "Completed requests.")
            .with(requests(|of| of.requests.load(Relaxed))),
        MetricFamily::counter(
            "minio_bucket_requests_4xx_errors_total",
            "Requests that returned a 4xx status.",
        )
        .with(requests(|of| of.client_errors.load(Relaxed))),
        MetricFamily::gauge("minio_bucket_requests_inflight_total", "Requests in flight.")
            .with(requests(|of| of.in_flight.load(Relaxed))),
        MetricFamily::gauge("minio_bucket_requests_ttfb_seconds_distribution", WITHIN).with(
            rows.iter().flat_map(|row| within(&of(row), &SECONDS_MAX, row.counters.first_byte())),
        ),
        MetricFamily::counter(
            "minio_bucket_traffic_received_bytes",
            "Request body bytes received.",
        )
        .with(traffic(|of| of.received_bytes.load(Relaxed))),
        MetricFamily::counter("minio_bucket_traffic_sent_bytes", "Response body bytes sent.")
            .with(traffic(|of| of.sent_bytes.load(Relaxed))),
    ]
}
