//! The usage and quotas of buckets.

use std::collections::BTreeMap;

use holdfast_engine_api::{api::BucketReport, settings::QUOTA};
use holdfast_s3_gateway::admin::error::AdminResult;
use holdfast_types::view::BucketUsageView;

use crate::operations::Admin;

/// The current usage of one bucket, or of all.
pub(crate) async fn bucket_usage(
    admin: &Admin,
    only: Option<&str>,
) -> AdminResult<Vec<BucketUsageView>> {
    let buckets = admin.usage.current(only).await?;
    let view = |(bucket, BucketReport { usage, quota, .. })| BucketUsageView {
        bucket,
        objects: usage.objects,
        versions: usage.versions,
        delete_markers: usage.delete_markers,
        bytes: usage.bytes,
        quota_bytes: quota,
    };
    Ok(buckets.into_iter().map(view).collect())
}

/// Sets a bucket's quota; 0 removes it.
pub(crate) async fn set_quota(admin: &Admin, bucket: &str, bytes: u64) -> AdminResult<()> {
    let change = |texts: &mut BTreeMap<String, String>| {
        edit(texts, bytes);
        Ok(())
    };
    Ok(admin.store.configure(bucket, &change).await?)
}

/// Sets the quota in a bucket's settings; 0 removes it.
pub(crate) fn edit(texts: &mut BTreeMap<String, String>, bytes: u64) {
    match bytes {
        0 => texts.remove(QUOTA),
        _ => texts.insert(QUOTA.to_owned(), bytes.to_string()),
    };
}
