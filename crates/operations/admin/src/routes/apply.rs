//! The route `apply`, with the parameters `dry-run`, `file` and `omitted`.
//!
//! A *manifest* here is a parsed provisioning file.

use holdfast_iam::directory::Parent;
use holdfast_provision::{ApplyReport, Manifest, OmittedAction};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, denied, invalid},
};

use crate::{
    operations::Admin,
    provision::{self, ProvisionError},
    users::change_authorization,
};

/// Applies a manifest. Only root may do so, because a manifest can set any user's secret key and is
/// not subject to bucket policies.
pub(crate) async fn answer(
    admin: &Admin,
    request: &AdminRequest<'_>,
    manifest: AdminResult<Option<Manifest>>,
) -> AdminResult<ApplyReport> {
    let directory = admin.users.directory().await?;
    if change_authorization::caller_key_owner(&request.permissions, &directory)
        != Some((Parent::Root, true))
    {
        let why = "only root, or an unrestricted access key of root, can apply a file";
        request.permissions.record("admin:ImportIAM", false, why);
        return Err(denied(why));
    }
    let manifest = manifest?;
    let file = manifest.as_ref().map(|manifest| (request.parameter("file"), manifest));
    let word = request.parameter("omitted").unwrap_or(OmittedAction::Withdraw.word());
    let actions =
        [OmittedAction::Withdraw, OmittedAction::Report, OmittedAction::Prune, OmittedAction::Keep];
    let action = actions.into_iter().find(|action| action.word() == word);
    let action = action.ok_or_else(|| {
        invalid("InvalidArgument", "omitted must be withdraw, report, prune or keep")
    })?;
    admin.replay_guard.admit_request(request).await?;
    match provision::apply(admin, file, action, request.is_true("dry-run")).await {
        Ok(report) => Ok(report),
        Err(ProvisionError::Invalid(error)) => Err(invalid("InvalidManifest", error.to_string())),
        Err(ProvisionError::Interrupted(error)) => Err(error),
    }
}
