//! Bucket quotas as MinIO's clients and archives write them.

use holdfast_engine_api::{eviction::EvictingQuota, settings::BucketSettings};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::refusals::refused;
use crate::{operations::Admin, quota::set_quota, response::ResponseForm};

/// The file of a bucket's quota in an archive.
pub(super) const FILE: &str = "quota.json";

/// Older clients send the limit as `quota`, and newer ones as `size`.
#[derive(Deserialize, Default)]
#[serde(default)]
struct QuotaDocument {
    quota: u64,
    size: u64,
    rate: u64,
    requests: u64,
    quotatype: String,
}

pub(crate) async fn set(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &[u8],
) -> AdminResult<ResponseForm> {
    let bucket = request.value("bucket");
    admin.require_bucket(bucket).await?;
    let bytes = parse(body)?;
    admin.replay_guard.admit_request(request).await?;
    set_quota(admin, bucket, bytes).await?;
    Ok(ResponseForm::Done)
}

/// A bucket's quota for MinIO's clients. `fifo` is the type that MinIO had for a quota that evicts.
pub(crate) fn describe(settings: &BucketSettings) -> Value {
    let mut document = document(settings.quota());
    if EvictingQuota::of(&settings.texts).is_some() {
        document["quotatype"] = json!("fifo");
    }
    document
}

/// A hard quota in MinIO's format. A size of 0 means that the bucket has no quota. Archives have
/// this type for every quota, so that importing one never deletes objects.
pub(super) fn document(quota: Option<u64>) -> Value {
    let bytes = quota.unwrap_or(0);
    let mut document = json!({ "quota": bytes, "size": bytes, "rate": 0, "requests": 0 });
    if quota.is_some() {
        document["quotatype"] = json!("hard");
    }
    document
}

/// The quota in a document; 0 for none.
pub(super) fn parse(text: &[u8]) -> AdminResult<u64> {
    let document: QuotaDocument = serde_json::from_slice(text).map_err(|error| {
        invalid("XMinioAdminConfigBadJSON", format!("invalid quota document: {error}"))
    })?;
    if document.rate > 0 || document.requests > 0 {
        return Err(refused("quotas on bandwidth and requests are not supported; limit the size"));
    }
    let bytes = if document.size > 0 { document.size } else { document.quota };
    if bytes > 0 && !matches!(document.quotatype.as_str(), "" | "hard") {
        let why = "the quota type must be hard; `adminctl bucket quota set --evict` sets a quota \
                   that deletes the oldest objects";
        return Err(invalid("InvalidArgument", why));
    }
    Ok(bytes)
}
