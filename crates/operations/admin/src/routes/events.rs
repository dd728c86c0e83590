//! Notification targets.

use holdfast_notify::settings::TargetName;
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};

use crate::{events, operations::Admin};

/// Parses the parameter `target`, which is `ID:KIND` or an ARN, and then passes the request through
/// the replay guard.
pub(crate) async fn admit_target(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<TargetName> {
    let name = TargetName::parse(request.required("target")?);
    let name = name.map_err(|why| invalid("InvalidArgument", why))?;
    admin.replay_guard.admit_request(request).await?;
    Ok(name)
}

pub(crate) async fn set(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &[u8],
) -> AdminResult<String> {
    let name = admit_target(admin, request).await?;
    let wrong = |_| invalid("InvalidArgument", "the body is not a JSON object of strings");
    let changes = serde_json::from_slice(body).map_err(wrong)?;
    events::change(admin, &name, Some(&changes)).await
}
