//! Metrics of the objects in buckets, under MinIO's names.

use std::cmp::Reverse;

use holdfast_services::usage::Usage;
use holdfast_types::BucketUsage;

use crate::metrics::exposition::{Labels, MetricFamily, Number, labels};

/// Only this many of the largest buckets are reported, because each has about a dozen samples.
const BUCKETS_MAX: usize = 1_000;

/// MinIO's names of the ranges that [`BucketUsage::by_size`] counts.
const RANGES: [&str; 7] = [
    "LESS_THAN_1024_B",
    "BETWEEN_1024B_AND_1_MB",
    "BETWEEN_1_MB_AND_10_MB",
    "BETWEEN_10_MB_AND_64_MB",
    "BETWEEN_64_MB_AND_128_MB",
    "BETWEEN_128_MB_AND_512_MB",
    "GREATER_THAN_512_MB",
];

/// The number of objects in each size range. Every sample also gets the labels in `of`.
fn by_size(of: &Labels, usage: &BucketUsage) -> Vec<(Labels, u64)> {
    let ranges = RANGES.iter().zip(usage.by_size);
    ranges.map(|(range, objects)| (with_range(of, range), objects)).collect()
}

fn with_range(of: &Labels, range: &str) -> Labels {
    of.iter().cloned().chain(labels([("range", range)])).collect()
}

/// The usage of the whole cluster, which was counted `age_micros` ago.
pub fn of_cluster(usage: &Usage, age_micros: u64) -> Vec<MetricFamily> {
    let total = usage.total();
    let gauge = |name, help, value: u64| MetricFamily::gauge(name, help).alone(value);
    vec![
        gauge("minio_cluster_usage_object_total", "Objects.", total.objects),
        gauge("minio_cluster_usage_version_total", "Object versions.", total.versions),
        gauge("minio_cluster_usage_deletemarker_total", "Delete markers.", total.delete_markers),
        MetricFamily::gauge("minio_cluster_objects_size_distribution", "Objects by size.")
            .with(by_size(&Vec::new(), &total)),
        MetricFamily::gauge("minio_usage_last_activity_nano_seconds", "Age of the usage figures.")
            .alone(age_micros.number() * 1e3),
    ]
}

/// The usage of each of the [`BUCKETS_MAX`] largest buckets.
pub(crate) fn of_buckets(usage: &Usage) -> Vec<MetricFamily> {
    let mut buckets: Vec<_> = usage.buckets.iter().collect();
    buckets.sort_by_key(|(_, bucket)| Reverse(bucket.usage.bytes));
    buckets.truncate(BUCKETS_MAX);
    let each = |figure: fn(&BucketUsage) -> u64| {
        buckets.iter().map(move |(name, of)| (labels([("bucket", name)]), figure(&of.usage)))
    };
    let sizes =
        buckets.iter().flat_map(|(name, of)| by_size(&labels([("bucket", name)]), &of.usage));
    // Versions are not counted by key, so the distribution is known only without versioning.
    let versions = buckets.iter().filter(|(_, of)| !of.is_versioned).map(|(name, of)| {
        (with_range(&labels([("bucket", name)]), "SINGLE_VERSION"), of.usage.objects)
    });
    let quotas =
        buckets.iter().filter_map(|(name, of)| Some((labels([("bucket", name)]), of.quota?)));
    vec![
        MetricFamily::gauge(
            "minio_bucket_usage_total_bytes",
            "Total size of the bucket's objects in bytes.",
        )
        .with(each(|of| of.bytes)),
        MetricFamily::gauge("minio_bucket_usage_object_total", "Objects.")
            .with(each(|of| of.objects)),
        MetricFamily::gauge("minio_bucket_usage_version_total", "Object versions.")
            .with(each(|of| of.versions)),
        MetricFamily::gauge("minio_bucket_usage_deletemarker_total", "Delete markers.")
            .with(each(|of| of.delete_markers)),
        MetricFamily::gauge("minio_bucket_quota_total_bytes", "The bucket's quota in bytes.")
            .with(quotas),
        MetricFamily::gauge("minio_bucket_objects_size_distribution", "Objects by size.")
            .with(sizes),
        MetricFamily::gauge(
            "minio_bucket_objects_version_distribution",
            "Objects by number of versions.",
        )
        .with(versions),
    ]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_engine_api::api::BucketReport;

    use super::*;
    use crate::metrics::exposition::text;

    /// Buckets and size ranges have the names that MinIO's dashboards query.
    #[test]
    fn usage_by_minios_names() {
        let of = |objects, bytes, by_size| {
            let usage = BucketUsage { objects, versions: 5, delete_markers: 2, bytes, by_size };
            BucketReport { usage, quota: Some(2 * bytes), ..BucketReport::default() }
        };
        let buckets = BTreeMap::from([
            ("photos".to_owned(), of(3, 3000, [1, 2, 0, 0, 0, 0, 0])),
            ("tapes".to_owned(), of(1, 1 << 40, [0, 0, 0, 0, 0, 0, 1])),
        ]);
        let usage = Usage { counted_at: 0, buckets };
        let written = text(&[of_cluster(&usage, 7), of_buckets(&usage)].concat());
        for expected in [
            "minio_cluster_usage_object_total 4",
            "minio_cluster_usage_version_total 10",
            "minio_bucket_usage_deletemarker_total{bucket=\"photos\"} 2",
            "minio_bucket_quota_total_bytes{bucket=\"photos\"} 6000",
            "minio_cluster_objects_size_distribution{range=\"GREATER_THAN_512_MB\"} 1",
            "minio_usage_last_activity_nano_seconds 7000",
            "minio_bucket_usage_total_bytes{bucket=\"photos\"} 3000",
            "minio_bucket_usage_object_total{bucket=\"photos\"} 3",
            "minio_bucket_objects_size_distribution{bucket=\"photos\",range=\"BETWEEN_1024B_AND_1_MB\"} 2",
            "minio_bucket_objects_version_distribution{bucket=\"tapes\",range=\"SINGLE_VERSION\"} 1",
        ] {
            assert!(written.lines().any(|line| line == expected), "{expected}\n{written}");
        }
    }
}
