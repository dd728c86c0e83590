//! Key management for adminctl and the console.
//!
//! | request | response |
//! |---|---|
//! | `GET /_admin/v1/kms` | [`KmsView`](holdfast_types::view::KmsView) |
//! | `GET /_admin/v1/kms/export` | the wrapped key ring |
//! | `POST /_admin/v1/kms/create?name=`, `/kms/rotate?name=` | one line of text |
//! | `POST /_admin/v1/kms/rewrap` | one line of text |
//! | `POST /_admin/v1/kms/rewrap-objects?bucket=&key-marker=&version-marker=` | `RewrapView` |
//! | `POST /minio/admin/holdfast/v1/kms/import`, with an export as its body | one line of text |

use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, invalid, not_implemented},
};
use http::{Method, Response};

use crate::{operations::Admin, response};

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
            let wrong = |_| invalid("InvalidArgument", "version-marker is not a version ID");
            let version = request.parameter("version-marker").map(str::parse);
            let version = version.transpose().map_err(wrong)?;
            let bucket = request.required("bucket")?;
            let page = admin.rewrap_objects(bucket, request.value("key-marker"), version).await?;
            return Ok(response::json(&page));
        }
        ("POST", "kms/create") => admin.create_kms_key(request.required("name")?).await?,
        ("POST", "kms/rotate") => admin.rotate_kms_key(request.required("name")?).await?,
        ("POST", "kms/rewrap") => admin.rewrap_key_ring().await?,
        ("POST", "kms/import") => admin.import_key_ring(body).await?,
        _ => return Err(not_implemented("this method on an admin API path")),
    };
    Ok(response::text(done))
}
