//! `mc admin kms key`: `/minio/kms/v1/...`, and `/minio/admin/v3/kms/...` for older clients.
//!
//! Only `/minio/kms/v1` supports policies that name individual keys. Its routes pass the caller's
//! permissions as `by_key`.

use holdfast_engine_api::StoreError;
use holdfast_s3_gateway::admin::{AdminRequest, Permissions, error::AdminResult};
use serde_json::{Value, json};

use super::rfc_3339;
use crate::operations::Admin;

pub(crate) async fn create(
    admin: &Admin,
    by_key: Option<&Permissions>,
    request: &AdminRequest<'_>,
) -> AdminResult<Value> {
    if let Some(permissions) = by_key {
        permissions.check_key("kms:CreateKey", request.value("key-id")).await?;
    }
    admin.replay_guard.admit_request(request).await?;
    admin.create_kms_key(request.required("key-id")?).await?;
    Ok(json!({}))
}

pub(crate) async fn status(admin: &Admin) -> AdminResult<Value> {
    let status = admin.key_ring()?.status().await?;
    let is_online = status.keys.iter().all(|key| key.failure.is_none());
    let root = status.root.or(status.node_roots.into_iter().next()).unwrap_or_default();
    Ok(json!({
        "name": "Holdfast key ring",
        "default-key-id": status.default_key,
        "endpoints": { root: if is_online { "online" } else { "offline" } },
    }))
}

/// The keys that the caller may list and whose names start with `pattern`, which may end with `*`.
pub(crate) async fn list(
    admin: &Admin,
    by_key: Option<&Permissions>,
    pattern: &str,
) -> AdminResult<Value> {
    const ACTION: &str = "kms:ListKeys";
    let mut keys = admin.kms_keys().await?;
    if let Some(permissions) = by_key {
        let on_all_keys = permissions.check(ACTION).await;
        for key in std::mem::take(&mut keys) {
            if permissions.allows_key(ACTION, &key.name).await? {
                keys.push(key);
            }
        }
        if keys.is_empty() {
            on_all_keys?;
        } else if on_all_keys.is_err() {
            permissions.about(&"some keys").record(ACTION, true, "policies allow single keys");
        }
    }
    let prefix = pattern.trim_end_matches('*');
    let keys = keys.into_iter().filter(|key| key.name.starts_with(prefix));
    let keys = keys
        .map(|key| json!({ "name": key.name, "createdAt": rfc_3339(key.created_at * 1_000_000) }));
    Ok(keys.collect())
}

/// Tests a key, or the default key. As in MinIO, a key that does not work is not an HTTP error.
pub(crate) async fn key_status(
    admin: &Admin,
    by_key: Option<&Permissions>,
    name: &str,
) -> AdminResult<Value> {
    let ring = admin.key_ring()?;
    let name = if name.is_empty() { ring.default_key() } else { name.to_owned() };
    if let Some(permissions) = by_key {
        permissions.check_key("kms:KeyStatus", &name).await?;
    }
    ring.refresh().await?;
    let error = match admin.kms_keys().await?.into_iter().find(|key| key.name == name) {
        Some(key) => key.error,
        None if name == ring.default_key() => {
            ring.check(&name).await.err().map(|error| error.to_string()).unwrap_or_default()
        }
        None => StoreError::NoSuchKmsKey { name: name.clone() }.to_string(),
    };
    Ok(json!({ "key-id": name, "encryption-error": error, "decryption-error": error }))
}
