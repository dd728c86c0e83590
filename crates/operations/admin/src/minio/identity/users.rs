//! MinIO's admin calls for users.

use bytes::Bytes;
use holdfast_engine_api::settings::BucketSettings;
use holdfast_iam::directory::{Change, ChangeError, Directory, Secret, User};
use holdfast_s3_gateway::{
    admin::{AdminRequest, error::AdminResult},
    identity::Caller,
};
use holdfast_services::users::UsersError;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{ResponseForm, is_enabled, joined, list as names, opened, status, time};
use crate::{
    minio::refusals,
    operations::Admin,
    users::{
        change_authorization::{self, KeyAccessKind},
        external::{NameScope, end_sessions_of, resolve_user},
        refusal,
    },
};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NewUser {
    secret_key: String,
    status: String,
}

pub(crate) async fn add(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &Bytes,
) -> AdminResult<ResponseForm> {
    let new: NewUser = opened(admin, request, body).await?;
    let is_enabled = Some(&new.status).filter(|status| !status.is_empty());
    let is_enabled = is_enabled.map(|status| self::is_enabled(status)).transpose()?;
    let secret = Some(new.secret_key).filter(|secret| !secret.is_empty()).map(Secret::new);
    // `mc admin user add` always sends `enabled`. A script that repeats it must not bring back a
    // disabled user with all their access keys, and a new user is enabled anyway.
    let is_enabled = is_enabled.filter(|is_enabled| !is_enabled || secret.is_none());
    let user = request.value("accessKey").to_owned();
    let change = Change::PutUser { user, secret, is_enabled };
    admin.users.authorize_and_apply(request, change.into()).await?;
    Ok(ResponseForm::Done)
}

/// All users, or those who may use a bucket.
pub(crate) async fn list(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    let (directory, bucket) = (admin.users.directory().await?, request.value("bucket"));
    let settings = match bucket {
        "" => None,
        bucket => Some(admin.store.known_settings(bucket).await?),
    };
    let is_wanted = |name: &str| {
        let of_bucket = |settings: &BucketSettings| {
            let caller = Caller::Key(name.into());
            let permissions = request.permissions.of_another(caller);
            let (reads, writes) = permissions.bucket_access(&directory, bucket, settings);
            reads || writes
        };
        settings.as_deref().is_none_or(of_bucket)
    };
    let users = directory.users().into_iter().filter(|(name, _)| is_wanted(name));
    let users = users.map(|(name, user)| (name.to_owned(), shown(user)));
    Ok(ResponseForm::Sealed(Value::Object(users.collect::<Map<_, _>>())))
}

pub(crate) async fn info(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    let permissions = &request.permissions;
    let directory = admin.users.directory().await?;
    let (name, action) = (request.value("accessKey"), "admin:GetUser");
    let parent = directory.parent(name);
    change_authorization::check_keys_of(
        permissions,
        &directory,
        &parent,
        action,
        KeyAccessKind::Look,
    )
    .await?;
    if let Some(attached) = directory.external().user_policies.get(directory.name_of(&parent)) {
        let status = status(!directory.external().is_disabled(directory.name_of(&parent)));
        let shown = json!({ "status": status, "policyName": joined(&attached.policies) });
        return Ok(ResponseForm::Plain(shown));
    }
    Ok(ResponseForm::Plain(shown(find(&directory, name)?)))
}

pub(crate) async fn set_status(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<ResponseForm> {
    let is_enabled = is_enabled(request.value("status"))?;
    let name = request.value("accessKey");
    let action = change_authorization::user_status_action(is_enabled);
    let user = resolve_user(&admin.users, request, name, action).await?;
    let change = Change::EnableUser { user, is_enabled };
    admin.users.authorize_and_apply(request, change.into()).await?;
    Ok(ResponseForm::Done)
}

pub(crate) async fn remove(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    let name = request.value("accessKey");
    let user = resolve_user(&admin.users, request, name, "admin:DeleteUser").await?;
    let change = Change::RemoveUser { user };
    admin.users.authorize_and_apply(request, change.into()).await?;
    Ok(ResponseForm::Done)
}

/// Revokes the temporary credentials of the named user, or else those of the caller.
pub(crate) async fn end_sessions(
    admin: &Admin,
    request: &AdminRequest<'_>,
    scope: NameScope,
) -> AdminResult<ResponseForm> {
    if !request.is_true("fullRevoke") {
        return Err(refusals::refused(
            "token types are not supported; revoke all of the user's temporary credentials instead",
        ));
    }
    let order = end_sessions_of(&admin.users, request, request.value("user"), scope).await?;
    admin.users.authorize_and_apply(request, order).await?;
    Ok(ResponseForm::Gone)
}

fn find<'d>(directory: &'d Directory, name: &str) -> AdminResult<&'d User> {
    let missing = || ChangeError::NoSuchUser { user: name.to_owned() };
    directory.user(name).ok_or_else(|| refusal(UsersError::Refused(missing())))
}

fn shown(user: &User) -> Value {
    json!({
        "status": status(user.is_enabled),
        "policyName": joined(&user.policies),
        "memberOf": names(&user.groups),
        "updatedAt": time(user.updated_micros),
    })
}
