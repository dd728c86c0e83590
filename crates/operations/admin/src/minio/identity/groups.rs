//! MinIO's admin calls for groups.

use bytes::Bytes;
use holdfast_iam::directory::{Change, ChangeError};
use holdfast_s3_gateway::admin::{AdminRequest, error::AdminResult};
use holdfast_services::users::UsersError;
use serde::Deserialize;
use serde_json::json;

use super::{BAD_JSON, ResponseForm, is_enabled, joined, status, time};
use crate::{
    operations::Admin,
    users::{order::DirectoryTransaction, parsed, refusal},
};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct GroupUpdate {
    group: String,
    members: Option<Vec<String>>,
    group_status: String,
    is_remove: bool,
}

/// Adds or removes members. Adding creates the group if needed, and a removal that names no members
/// removes the group.
pub(crate) async fn update(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &Bytes,
) -> AdminResult<ResponseForm> {
    let GroupUpdate { group, members, group_status, is_remove } = parsed(body, BAD_JSON)?;
    let users = members.unwrap_or_default();
    let changes = match (is_remove, users.is_empty()) {
        (true, true) => vec![Change::RemoveGroup { group }],
        (true, false) => vec![Change::RemoveMembers { group, users }],
        (false, _) => {
            let added = Change::AddMembers { group: group.clone(), users };
            let status = Some(group_status).filter(|status| !status.is_empty());
            let is_enabled = status.map(|status| is_enabled(&status)).transpose()?;
            let enabled = is_enabled.map(|is_enabled| Change::EnableGroup { group, is_enabled });
            [added].into_iter().chain(enabled).collect()
        }
    };
    admin
        .users
        .authorize_and_apply(request, DirectoryTransaction::new(changes, Vec::new()))
        .await?;
    Ok(ResponseForm::Done)
}

pub(crate) async fn list(admin: &Admin) -> AdminResult<ResponseForm> {
    let directory = admin.users.directory().await?;
    Ok(ResponseForm::Plain(directory.groups().map(|(name, _)| json!(name)).collect()))
}

pub(crate) async fn info(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    let (directory, name) = (admin.users.directory().await?, request.value("group"));
    let missing = || ChangeError::NoSuchGroup { group: name.to_owned() };
    let group = directory.group(name).ok_or_else(|| refusal(UsersError::Refused(missing())))?;
    Ok(ResponseForm::Plain(json!({
        "name": name,
        "status": status(group.is_enabled),
        "members": directory.members_of(name),
        "policy": joined(&group.policies),
        "updatedAt": time(group.updated_micros),
    })))
}

pub(crate) async fn set_status(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<ResponseForm> {
    let (group, is_enabled) =
        (request.value("group").to_owned(), is_enabled(request.value("status"))?);
    let change = Change::EnableGroup { group, is_enabled };
    admin.users.authorize_and_apply(request, change.into()).await?;
    Ok(ResponseForm::Done)
}
