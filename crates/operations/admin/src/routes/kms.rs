//! Key management.

use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_types::{VersionId, view::KeyUsageView};

use crate::{
    kms_removal::remove_kms_key,
    kms_usage::{key_usage, key_usage_of_next_bucket},
    operations::Admin,
};

pub(crate) async fn usage(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<KeyUsageView> {
    let name = removable_key(request).await?;
    let store = &*admin.store;
    let Some(bucket) = request.parameter("bucket") else {
        return Ok(key_usage_of_next_bucket(store, name, request.value("bucket-marker")).await?);
    };
    let version = version_marker(request)?;
    Ok(key_usage(store, name, bucket, request.value("key-marker"), version).await?)
}

pub(crate) async fn remove(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let name = removable_key(request).await?;
    admin.replay_guard.admit_request(request).await?;
    remove_kms_key(admin, name, request.is_true("confirm")).await
}

/// The key that a request names, if the caller may remove it.
pub(super) async fn removable_key<'a>(request: &'a AdminRequest<'_>) -> AdminResult<&'a str> {
    let name = request.required("name")?;
    request.permissions.check_key("kms:DeleteKey", name).await?;
    Ok(name)
}

fn version_marker(request: &AdminRequest<'_>) -> AdminResult<Option<VersionId>> {
    let wrong = |_| invalid("InvalidArgument", "version-marker is not a version ID");
    request.parameter("version-marker").map(str::parse).transpose().map_err(wrong)
}
