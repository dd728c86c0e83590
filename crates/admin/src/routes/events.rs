//! Notification targets.

use holdfast_notify::settings::TargetName;
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};

use crate::{events, operations::Admin};

/// The parameter `target`, which is `ID:KIND` or an ARN.
pub(crate) fn target(request: &AdminRequest<'_>) -> AdminResult<TargetName> {
    TargetName::parse(request.required("target")?).map_err(|why| invalid("InvalidArgument", why))
}

pub(crate) async fn set(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &[u8],
) -> AdminResult<String> {
    let name = target(request)?;
    let wrong = |_| invalid("InvalidArgument", "the body is not a JSON object of strings");
    let changes = serde_json::from_slice(body).map_err(wrong)?;
    events::change(admin, &name, Some(&changes)).await
}
