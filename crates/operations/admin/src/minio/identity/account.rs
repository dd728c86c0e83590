//! `accountinfo`: the caller's policy, and the buckets that the caller may use. Consoles use this
//! call to sign in.

use holdfast_engine_api::{
    StoreError,
    replication::ReplicationConfig,
    settings::{OBJECT_LOCK, Versioning},
};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminError, AdminResult},
};
use serde_json::json;

use super::{ResponseForm, policy_of};
use crate::{
    minio::{quota, rfc_3339},
    operations::Admin,
    users::UserAdmin,
};

/// The most buckets in a response.
const BUCKETS_MAX: usize = 10_000;

pub(crate) async fn info(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    let list = admin.store.list_buckets("", "", BUCKETS_MAX);
    let (page, usage) = tokio::join!(list, admin.usage.current_or_last());
    let permissions = &request.permissions;
    let directory = admin.users.directory().await?;
    let mut buckets = Vec::new();
    for bucket in page?.buckets {
        let settings = match admin.store.known_settings(&bucket.name).await {
            Ok(settings) => settings,
            // It was removed meanwhile.
            Err(StoreError::NoSuchBucket { .. }) => continue,
            Err(error) => return Err(AdminError::from(error)),
        };
        let (reads, writes) = permissions.bucket_access(&directory, &bucket.name, &settings);
        if !reads && !writes {
            continue;
        }
        let known = usage.as_ref().and_then(|usage| usage.buckets.get(&bucket.name));
        let usage = known.map(|known| known.usage).unwrap_or_default();
        let mut shown = json!({
            "name": bucket.name,
            "created": rfc_3339(bucket.created_micros),
            "size": usage.bytes,
            "objects": usage.objects,
            "access": { "read": reads, "write": writes },
            "details": {
                "versioning": settings.versioning() == Versioning::Enabled,
                "versioningSuspended": settings.versioning() == Versioning::Suspended,
                "locking": settings.get(OBJECT_LOCK).is_some(),
                "replication": !ReplicationConfig::of(&settings.texts).rules.is_empty(),
            },
        });
        if settings.quota().is_some() {
            shown["details"]["quota"] = quota::describe(&settings);
        }
        buckets.push(shown);
    }
    let own = UserAdmin::parent_named(request, &directory, "")?;
    let limit = permissions.restricting_policy(&directory);
    let limit = limit.and_then(|text| serde_json::from_str(&text).ok());
    Ok(ResponseForm::Plain(json!({
        "AccountName": directory.name_of(&own),
        "Server": {},
        "Policy": limit.unwrap_or_else(|| policy_of(&directory, &own)),
        "Buckets": buckets,
    })))
}
