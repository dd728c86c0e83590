//! Notification targets.

use holdfast_notify::settings::TargetName;
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};

use crate::operations::Admin;

/// Parses the parameter `target`, which is `ID:KIND` or an ARN, and then passes the request through
/// the replay guard.
pub(crate) async fn admit_target(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<TargetName> {
    let name = target_name(request)?;
    admin.replay_guard.admit_request(request).await?;
    Ok(name)
}

pub(super) fn target_name(request: &AdminRequest<'_>) -> AdminResult<TargetName> {
    TargetName::parse(request.required("target")?).map_err(|why| invalid("InvalidArgument", why))
}
