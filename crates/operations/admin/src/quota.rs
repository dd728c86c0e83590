//! The usage and quotas of buckets.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use holdfast_engine_api::{
    StoreError,
    api::BucketReport,
    eviction::{EVICTING_QUOTA, EvictingQuota},
    settings::QUOTA,
};
use holdfast_s3_gateway::admin::error::AdminResult;
use holdfast_types::{ClusterLevel, amount::show_bytes, view::BucketUsageView};

use crate::operations::Admin;

/// The current usage of one bucket, or of all.
pub(crate) async fn bucket_usage(
    admin: &Admin,
    only: Option<&str>,
) -> AdminResult<Vec<BucketUsageView>> {
    let buckets = admin.usage.current(only).await?;
    let view = |(bucket, BucketReport { usage, quota, evicts, .. })| BucketUsageView {
        bucket,
        objects: usage.objects,
        versions: usage.versions,
        delete_markers: usage.delete_markers,
        bytes: usage.bytes,
        quota_bytes: quota,
        quota_evicts: evicts,
    };
    Ok(buckets.into_iter().map(view).collect())
}

/// Sets a quota that refuses writes; 0 removes it. Either turns eviction off, and the result says
/// whether it was on.
pub(crate) async fn set_quota(admin: &Admin, bucket: &str, bytes: u64) -> AdminResult<bool> {
    let evicted = AtomicBool::new(false);
    let change = |texts: &mut BTreeMap<String, String>| {
        evicted.store(EvictingQuota::of(texts).is_some(), Relaxed);
        edit(texts, bytes, false);
        Ok(())
    };
    admin.store.configure(bucket, &change).await?;
    Ok(evicted.into_inner())
}

/// Sets a quota that evicts.
pub(crate) async fn set_evicting(admin: &Admin, bucket: &str, bytes: u64) -> AdminResult<()> {
    check_evicting(admin, bucket).await?;
    let change = |texts: &mut BTreeMap<String, String>| {
        edit(texts, bytes, true);
        Ok(())
    };
    Ok(admin.store.configure(bucket, &change).await?)
}

/// Fails if a bucket cannot evict for a reason that its settings do not show. The store checks
/// those.
pub(crate) async fn check_evicting(admin: &Admin, bucket: &str) -> Result<(), StoreError> {
    admin.store.require_level(ClusterLevel::RECORDS, "a quota that evicts").await?;
    // The hub marks its bucket only with the first write.
    if admin.hub.as_ref().is_some_and(|hub| hub.bucket_name() == bucket) {
        let message = format!("{bucket} is the bucket of the model hub, so its quota cannot evict");
        return Err(StoreError::InvalidBucketState { message });
    }
    Ok(())
}

/// Sets the quota in a bucket's settings; 0 removes it.
pub(crate) fn edit(texts: &mut BTreeMap<String, String>, bytes: u64, evicts: bool) {
    for (name, is_set) in [(QUOTA, true), (EVICTING_QUOTA, evicts)] {
        match is_set && bytes > 0 {
            true => texts.insert(name.to_owned(), bytes.to_string()),
            false => texts.remove(name),
        };
    }
}

/// A sentence that tells an operator what a quota that evicts does.
pub(crate) fn describe_eviction(bucket: &str, quota: EvictingQuota) -> String {
    format!(
        "bucket {bucket} permanently deletes its oldest objects whenever it nears its quota of {}",
        show_bytes(quota.bytes)
    )
}
