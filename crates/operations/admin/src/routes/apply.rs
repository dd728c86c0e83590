//! `POST /minio/admin/holdfast/v1/apply?dry-run=`, which takes a
//! [`Manifest`](holdfast_provision::Manifest) and returns an
//! [`ApplyReport`](holdfast_provision::ApplyReport).

use holdfast_iam::directory::Parent;
use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, denied, invalid},
};
use http::Response;

use crate::{
    operations::Admin,
    provision::{self, ProvisionError},
    response,
    users::{change_authorization, parsed},
};

/// Applies a manifest. Only root may do so, because a manifest can set any user's secret key and is
/// not subject to bucket policies.
pub(crate) async fn answer(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &[u8],
) -> AdminResult<Response<AdminBody>> {
    let directory = admin.users.directory().await?;
    if change_authorization::caller_key_owner(&request.permissions, &directory)
        != Some((Parent::Root, true))
    {
        let why = "only root, or an unrestricted access key of root, can apply a file";
        request.permissions.record("admin:ImportIAM", false, why);
        return Err(denied(why));
    }
    let manifest = parsed(body, "InvalidArgument")?;
    admin.replay_guard.admit_request(request).await?;
    match provision::apply(admin, &manifest, request.is_true("dry-run")).await {
        Ok(report) => Ok(response::json(&report)),
        Err(ProvisionError::Invalid(error)) => Err(invalid("InvalidManifest", error.to_string())),
        Err(ProvisionError::Interrupted(error)) => Err(error),
    }
}
