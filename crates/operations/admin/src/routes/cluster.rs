//! Handlers for drives, sets, repair, quotas, the leading-slash setting and the cluster level.

use holdfast_engine_api::eviction::EvictingQuota;
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_types::{ClusterLevel, DriveId, SetIndex, amount::show_bytes};

use super::{hub::deny, number};
use crate::{cluster::AdminAction, leading_slash, operations::Admin, quota};

pub(crate) async fn act(
    admin: &Admin,
    request: &AdminRequest<'_>,
    action: AdminAction,
) -> AdminResult<String> {
    admin.replay_guard.admit_request(request).await?;
    Ok(admin.view()?.act(action).await?)
}

pub(crate) async fn raise_level(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let text = request.required("to")?;
    let wrong = |_| invalid("InvalidArgument", format!("{text} is not a cluster level"));
    let level = ClusterLevel(text.parse().map_err(wrong)?);
    admin.replay_guard.admit_request(request).await?;
    admin.level()?.raise(level).await?;
    Ok(format!("the cluster is at level {}", admin.store.level()))
}

pub(crate) async fn set_quota(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let bucket = request.required("bucket")?;
    let bytes = number(request, "bytes")?;
    admin.replay_guard.admit_request(request).await?;
    let evicted = quota::set_quota(admin, bucket, bytes).await?;
    let change = if evicted { ", and no longer evicts" } else { "" };
    Ok(match bytes {
        0 => format!("{bucket} has no quota{change}"),
        _ => format!("the quota of {bucket} is {}{change}", show_bytes(bytes)),
    })
}

/// Such a quota deletes objects, so the sender must be allowed to do that too.
pub(crate) async fn set_evicting_quota(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<String> {
    const DELETE: &str = "s3:DeleteObject";
    let bucket = request.required("bucket")?;
    let bytes = number(request, "bytes")?;
    if bytes == 0 {
        return Err(invalid("InvalidArgument", "a quota that evicts must be above 0"));
    }
    let settings = admin.store.settings(bucket).await?;
    if !request.permissions.evaluate(DELETE, (bucket, "*"), &settings).await?.is_allowed() {
        return Err(deny(request, DELETE, &format!("{bucket}/*")));
    }
    admin.replay_guard.admit_request(request).await?;
    quota::set_evicting(admin, bucket, bytes).await?;
    Ok(quota::describe_eviction(bucket, EvictingQuota { bytes }))
}

pub(crate) async fn set_leading_slash(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<String> {
    let bucket = request.required("bucket")?;
    let mode = request.required("mode")?;
    if !matches!(mode, "drop" | "keep") {
        return Err(invalid("InvalidArgument", "mode must be drop or keep"));
    }
    admin.replay_guard.admit_request(request).await?;
    leading_slash::set(admin, bucket, mode == "drop").await?;
    Ok(format!("{bucket} {mode}s the leading slash of keys"))
}

pub(crate) async fn recover_set(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let set = u16::try_from(number(request, "set")?);
    let set = SetIndex(set.map_err(|_| invalid("InvalidArgument", "there is no such set"))?);
    let dead = request.required("dead")?.split(',').map(drive_id).collect::<AdminResult<_>>()?;
    act(admin, request, AdminAction::SetRecover { set, dead }).await
}

pub(crate) fn drive_id(text: &str) -> AdminResult<DriveId> {
    let wrong = |_| invalid("InvalidArgument", format!("{text} is not a drive ID"));
    text.parse().map_err(wrong)
}
