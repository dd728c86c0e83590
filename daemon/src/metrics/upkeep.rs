//! Metrics that warn of problems before they cause an outage: capacity, abandoned uploads,
//! certificates and encryption keys.

use holdfast_admin::reports::keys;
use holdfast_types::view::{AbandonedUploads, Capacity, ClusterView};

use super::{
    MetricSources, TIMEOUT,
    exposition::{MetricFamily, labels},
};

/// The capacity of the whole cluster, which every node reports.
pub(super) fn of_capacity(view: Option<&ClusterView>) -> [MetricFamily; 3] {
    let sum = view.map(ClusterView::capacity).filter(|sum| sum.capacity_bytes > 0);
    let sample = |figure: fn(Capacity) -> u64| sum.map(|sum| (Vec::new(), figure(sum)));
    [
        MetricFamily::gauge("holdfast_cluster_raw_bytes", "Size of the cluster's file systems.")
            .with(sample(|sum| sum.capacity_bytes)),
        MetricFamily::gauge(
            "holdfast_cluster_usable_bytes",
            "Bytes of objects that the cluster can store in all.",
        )
        .with(sample(|sum| sum.usable_bytes)),
        MetricFamily::gauge(
            "holdfast_cluster_usable_free_bytes",
            "Bytes of objects that still fit.",
        )
        .with(sample(|sum| sum.usable_free_bytes)),
    ]
}

/// The metrics of the cluster's abandoned uploads. They have samples only on the node that counts
/// those uploads.
pub(super) async fn of_uploads(sources: &MetricSources) -> [MetricFamily; 2] {
    let count = async { sources.abandoned_counter()?.follow().await };
    let found = tokio::time::timeout(TIMEOUT, count).await.ok().flatten();
    let sample = |figure: fn(&AbandonedUploads) -> u64| {
        found.as_ref().map(|found| (Vec::new(), figure(found)))
    };
    [
        MetricFamily::gauge(
            "holdfast_abandoned_uploads",
            "Multipart uploads that have received no part for a day.",
        )
        .with(sample(|found| found.uploads)),
        MetricFamily::gauge(
            "holdfast_abandoned_upload_bytes",
            "Size of the parts of abandoned uploads.",
        )
        .with(sample(|found| found.bytes)),
    ]
}

/// When this node's certificates expire.
pub(super) fn of_certificates(sources: &MetricSources) -> MetricFamily {
    let expiries = sources.certs.iter().flat_map(|certs| certs.expiries());
    MetricFamily::gauge(
        "holdfast_tls_certificate_expiry_timestamp_seconds",
        "When the first certificate in the file expires, in seconds since the Unix epoch.",
    )
    .with(expiries.map(|(path, at)| (labels([("path", &path.to_string_lossy())]), at)))
}

/// Whether this node can open the key ring. There are no samples until the ring has been read for
/// the first time.
pub(super) async fn of_keys(sources: &MetricSources) -> [MetricFamily; 2] {
    let ring = match sources.engine.keys.cached_status() {
        None => keys::status(&sources.engine.keys).await,
        cached => cached,
    };
    let unavailable = ring.as_ref().map(|ring| {
        (Vec::new(), ring.keys.iter().filter(|key| key.failure.is_some()).count() as u64)
    });
    let pending = ring.as_ref().map(|ring| (Vec::new(), u64::from(keys::needs_rewrap(ring))));
    [
        MetricFamily::gauge(
            "holdfast_kms_keys_unavailable",
            "Encryption keys that this node failed to unwrap at its last attempt.",
        )
        .with(unavailable),
        MetricFamily::gauge(
            "holdfast_kms_rewrap_pending",
            "1 while the key ring still depends on an old root key.",
        )
        .with(pending),
    ]
}
