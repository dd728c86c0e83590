//! `accountinfo`: what the caller may do, and the buckets that he may use. Consoles log in by it.

use holdfast_engine::StoreError;
use holdfast_iam::directory::Directory;
use s3s::S3Result;
use serde_json::{Value, json};

use super::{ResponseForm, policy_of};
use crate::{
    admin::identity::may_use,
    error::s3_error,
    identity::Authority,
    minio_admin::{AdminRequest, MinioAdmin, rfc_3339},
};

/// Buckets of one answer.
const BUCKETS_MAX: usize = 10_000;

pub(super) async fn info(admin: &MinioAdmin, request: &AdminRequest<'_>) -> S3Result<ResponseForm> {
    let list = admin.store.list_buckets("", "", BUCKETS_MAX);
    let (page, usage) = tokio::join!(list, admin.usage.look());
    let (authority, directory) =
        (admin.users.authority(request.parts), admin.users.directory().await?);
    let mut buckets = Vec::new();
    for bucket in page.map_err(s3_error)?.buckets {
        let settings = match admin.store.known_settings(&bucket.name).await {
            Ok(settings) => settings,
            // It was removed meanwhile.
            Err(StoreError::NoSuchBucket { .. }) => continue,
            Err(error) => return Err(s3_error(error)),
        };
        let (reads, writes) = may_use(&authority, &directory, &bucket.name, &settings);
        if !reads && !writes {
            continue;
        }
        let known = usage.as_ref().and_then(|usage| usage.buckets.get(&bucket.name));
        let usage = known.copied().unwrap_or_default();
        buckets.push(json!({
            "name": bucket.name,
            "created": rfc_3339(bucket.created_micros),
            "size": usage.bytes,
            "objects": usage.objects,
            "access": { "read": reads, "write": writes },
            "details": { "versioning": false, "locking": false, "replication": false },
        }));
    }
    let own = admin.users.own_parent(request.parts, &directory)?;
    let limit = limit_of(&authority, &directory);
    Ok(ResponseForm::Plain(json!({
        "AccountName": directory.name_of(&own),
        "Server": {},
        "Policy": limit.unwrap_or_else(|| policy_of(&directory, &own)),
        "Buckets": buckets,
    })))
}

/// What limits the key or session of whoever asks. He can do no more, and perhaps less.
fn limit_of(authority: &Authority, directory: &Directory) -> Option<Value> {
    let caller = authority.caller.known_in(directory, authority.facts.now_micros())?;
    serde_json::from_str(caller.limit?.text()).ok()
}
