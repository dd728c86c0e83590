//! Key management for adminctl and the console.
//!
//! | request | response |
//! |---|---|
//! | `GET /_admin/v1/kms` | [`KmsView`](holdfast_types::view::KmsView) |
//! | `GET /_admin/v1/kms/export` | the wrapped key ring |
//! | `POST /_admin/v1/kms/create?name=`, `/kms/rotate?name=` | one line of text |
//! | `POST /_admin/v1/kms/rewrap` | one line of text |
//! | `POST /_admin/v1/kms/rewrap-objects?bucket=&key-marker=&version-marker=` | `RewrapView` |
//! | `POST /_admin/v1/kms/rewrap-bucket?bucket=`, then `GET` with `?id=` | `JobView` |
//! | `GET /_admin/v1/kms/usage?name=`, and the previous page's `next` | `KeyUsageView` |
//! | `POST /_admin/v1/kms/remove?name=&confirm=true` | one line; without `confirm`, the effect |
//! | `POST /_admin/v1/kms/reset?ignore-offline=&confirm=true` | the same |
//! | `POST /_admin/v1/kms/restore?name=` | one line of text |
//! | `POST /minio/admin/holdfast/v1/kms/import`, with an export as its body | one line of text |

use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, invalid, not_implemented},
};
use holdfast_types::{VersionId, view::KeyUsageView};
use http::{Method, Response};

use crate::{
    kms_removal::{remove_kms_key, reset_key_ring, restore_kms_key},
    kms_rewrap::{REWRAP, rewrap_page, start_rewrap},
    kms_usage::{key_usage, key_usage_of_next_bucket},
    operations::Admin,
    response,
};

/// Whether a path is one of these.
pub(crate) fn serves(path: &str) -> bool {
    path == "kms" || path.starts_with("kms/")
}

/// Answers an authorized request.
pub(crate) async fn answer(
    admin: &Admin,
    request: &AdminRequest<'_>,
    path: &str,
    body: &[u8],
) -> AdminResult<Response<AdminBody>> {
    if request.method == Method::POST {
        admin.replay_guard.admit_request(request, request.parameter("ticket")).await?;
    }
    let done = match (request.method.as_str(), path) {
        ("GET", "kms") => return Ok(response::json(&admin.kms_status().await?)),
        ("GET", "kms/export") => {
            let ring = AdminBody::whole(admin.export_key_ring().await?);
            return Ok(response::typed("application/json", ring));
        }
        ("POST", "kms/rewrap-objects") => {
            let version = version_marker(request)?;
            let bucket = request.required("bucket")?;
            let page = rewrap_page(admin, bucket, request.value("key-marker"), version).await?;
            return Ok(response::json(&page));
        }
        ("POST", "kms/rewrap-bucket") => {
            return Ok(response::json(&start_rewrap(admin, request.required("bucket")?).await?));
        }
        ("GET", "kms/rewrap-bucket") => {
            return Ok(response::json(&super::jobs::find(admin, request, &[REWRAP]).await?));
        }
        ("GET", "kms/usage") => return Ok(response::json(&usage(admin, request).await?)),
        ("POST", "kms/remove") => {
            let name = removable_key(request).await?;
            remove_kms_key(admin, name, request.is_true("confirm")).await?
        }
        ("POST", "kms/restore") => restore_kms_key(admin, request.required("name")?).await?,
        ("POST", "kms/reset") => {
            let ignores_offline = request.is_true("ignore-offline");
            reset_key_ring(admin, ignores_offline, request.is_true("confirm")).await?
        }
        ("POST", "kms/create") => admin.create_kms_key(request.required("name")?).await?,
        ("POST", "kms/rotate") => admin.rotate_kms_key(request.required("name")?).await?,
        ("POST", "kms/rewrap") => admin.rewrap_key_ring().await?,
        ("POST", "kms/import") => admin.import_key_ring(body).await?,
        _ => return Err(not_implemented("this method on an admin API path")),
    };
    Ok(response::text(done))
}

async fn usage(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<KeyUsageView> {
    let name = removable_key(request).await?;
    let store = &*admin.store;
    let Some(bucket) = request.parameter("bucket") else {
        return Ok(key_usage_of_next_bucket(store, name, request.value("bucket-marker")).await?);
    };
    let version = version_marker(request)?;
    Ok(key_usage(store, name, bucket, request.value("key-marker"), version).await?)
}

/// The key that a request names, if its sender may remove it.
async fn removable_key<'a>(request: &'a AdminRequest<'_>) -> AdminResult<&'a str> {
    let name = request.required("name")?;
    request.permissions.check_key("kms:DeleteKey", name).await?;
    Ok(name)
}

fn version_marker(request: &AdminRequest<'_>) -> AdminResult<Option<VersionId>> {
    let wrong = |_| invalid("InvalidArgument", "version-marker is not a version ID");
    request.parameter("version-marker").map(str::parse).transpose().map_err(wrong)
}
