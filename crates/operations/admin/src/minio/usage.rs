//! The usage of the buckets in MinIO's format.

use holdfast_engine_api::api::BucketReport;
use holdfast_s3_gateway::admin::error::AdminResult;
use holdfast_services::usage::Usage;
use serde_json::{Value, json};

use super::rfc_3339;
use crate::operations::Admin;

/// Adds the cluster's totals to `info` or, if the usage is unknown, the reason for that.
pub(super) fn add_totals(info: &mut Value, usage: Option<&Usage>) {
    let Some(usage) = usage else {
        for name in ["buckets", "objects", "usage"] {
            info[name] = json!({ "error": "the drives are still counting, or are offline" });
        }
        return;
    };
    let total = usage.total();
    info["buckets"] = json!({ "count": usage.buckets.len() });
    info["objects"] = json!({ "count": total.objects });
    // As in MinIO, objects of unversioned buckets are not counted as versions here.
    let versioned = usage.buckets.values().filter(|bucket| bucket.is_versioned);
    info["versions"] =
        json!({ "count": versioned.map(|bucket| bucket.usage.versions).sum::<u64>() });
    info["deletemarkers"] = json!({ "count": total.delete_markers });
    info["usage"] = json!({ "size": total.bytes });
}

/// `datausageinfo`: the usage of each bucket, and the capacity of the drives.
pub(crate) async fn answer(admin: &Admin) -> AdminResult<Value> {
    let (view, usage) = tokio::join!(admin.cluster(), admin.usage.current_or_last());
    let sum = view?.capacity();
    let mut answer = json!({
        "capacity": sum.capacity_bytes,
        "freeCapacity": sum.free_bytes,
        "usedCapacity": sum.used_bytes,
    });
    let Some(usage) = usage else { return Ok(answer) };
    let buckets = usage.buckets.iter().map(|(name, BucketReport { usage, .. })| {
        let shown = json!({
            "size": usage.bytes,
            "objectsCount": usage.objects,
            "versionsCount": usage.versions,
            "deleteMarkersCount": usage.delete_markers,
        });
        (name.clone(), shown)
    });
    let total = usage.total();
    answer["lastUpdate"] = json!(rfc_3339(usage.counted_at));
    answer["objectsCount"] = json!(total.objects);
    answer["objectsTotalSize"] = json!(total.bytes);
    answer["bucketsCount"] = json!(usage.buckets.len());
    answer["bucketsUsageInfo"] = Value::Object(buckets.collect());
    Ok(answer)
}
