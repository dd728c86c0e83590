//! What is in the buckets, in MinIO's words.

use s3s::S3Result;
use serde_json::{Value, json};

use super::{MinioAdmin, rfc_3339};
use crate::usage::Usage;

/// Adds to `info` how much there is in all; a reason when nobody knows yet.
pub(super) fn add_totals(info: &mut Value, usage: Option<&Usage>) {
    let Some(usage) = usage else {
        for name in ["buckets", "objects", "usage"] {
            info[name] = json!({ "error": "the first usage scan is in progress" });
        }
        return;
    };
    let total = usage.total();
    info["buckets"] = json!({ "count": usage.buckets.len() });
    info["objects"] = json!({ "count": total.objects });
    info["versions"] = json!({ "count": 0 });
    info["deletemarkers"] = json!({ "count": 0 });
    info["usage"] = json!({ "size": total.bytes });
}

/// `datausageinfo`: what is in each bucket, and the room on the drives.
pub(super) async fn answer(admin: &MinioAdmin) -> S3Result<Value> {
    let (view, usage) = tokio::join!(admin.cluster(), admin.usage.look());
    let sum = view?.capacity();
    let mut answer = json!({
        "capacity": sum.capacity_bytes,
        "freeCapacity": sum.free_bytes,
        "usedCapacity": sum.used_bytes,
    });
    let Some(usage) = usage else { return Ok(answer) };
    let buckets = usage.buckets.iter().map(|(name, usage)| {
        let shown = json!({
            "size": usage.bytes,
            "objectsCount": usage.objects,
            "versionsCount": usage.objects,
            "deleteMarkersCount": 0,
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
