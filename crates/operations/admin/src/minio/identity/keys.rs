//! The access keys of users, which MinIO calls service accounts, and temporary credentials.
//!
//! By default, users may see and change their own keys. [`change_authorization`] checks the owner
//! of a key.

use bytes::Bytes;
use holdfast_iam::Dialect;
use holdfast_iam::directory::{
    AccessKey, Change, ChangeError, Directory, ExternalUser, KeyUpdate, Parent, Secret,
    export_import::Time, sessions::Session,
};
use holdfast_s3_gateway::{
    admin::{
        AdminRequest,
        error::{AdminError, AdminResult, coded},
    },
    identity::Caller,
};
use holdfast_services::users::UsersError;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{ResponseForm, distinct_values, is_enabled, opened, policy_of, time};
use crate::{
    operations::Admin,
    users::{
        KeyRequest, UserAdmin,
        change_authorization::{self, KeyAccessKind},
        external::NameScope,
        order::DirectoryTransaction,
        refusal,
    },
};

/// The action that is needed to see the keys of other users.
pub(super) const LIST: &str = "admin:ListServiceAccounts";

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct New {
    policy: Value,
    target_user: String,
    access_key: String,
    secret_key: String,
    name: String,
    description: String,
    expiration: Time,
}

/// Creates an access key. The access key and secret key are generated unless the caller gives them.
pub(crate) async fn add(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &Bytes,
    scope: NameScope,
) -> AdminResult<ResponseForm> {
    let new: New = opened(admin, request, body).await?;
    let key = KeyRequest {
        user: new.target_user,
        scope,
        access_key: new.access_key,
        secret_key: new.secret_key,
        policy: text_of(&new.policy),
        name: new.name,
        description: new.description,
        expires_micros: new.expiration.0,
    };
    let (order, made) = admin.users.new_access_key(request, key, Dialect::Minio).await?;
    admin.users.authorize_and_apply(request, order).await?;
    let credentials = json!({
        "accessKey": made.access_key,
        "secretKey": made.secret_key.0,
        "expiration": time(new.expiration.0.max(made.expires_at * 1_000_000)),
    });
    Ok(ResponseForm::Sealed(json!({ "credentials": credentials })))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Update {
    new_policy: Value,
    new_secret_key: String,
    new_status: String,
    new_name: String,
    new_description: String,
    new_expiration: Option<Time>,
}

/// Changes an access key. Empty fields keep their values.
pub(crate) async fn update(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &Bytes,
) -> AdminResult<ResponseForm> {
    let new: Update = opened(admin, request, body).await?;
    let given = |text: String| Some(text).filter(|text| !text.is_empty());
    let update = KeyUpdate {
        secret: given(new.new_secret_key).map(Secret::new),
        policy: policy_update(&new.new_policy),
        name: given(new.new_name),
        description: given(new.new_description),
        expires_micros: new.new_expiration.map(|time| time.0),
        is_enabled: given(new.new_status).map(|status| is_enabled(&status)).transpose()?,
    };
    let access_key = request.value("accessKey").to_owned();
    let change = Change::UpdateKey { access_key, update };
    admin.users.authorize_and_apply(request, DirectoryTransaction::of_minio(change)).await?;
    Ok(ResponseForm::Gone)
}

/// The policy that limits a key, if there is one.
fn text_of(policy: &Value) -> Option<String> {
    (!policy.is_null()).then(|| policy.to_string())
}

/// The value for [`KeyUpdate::policy`]. As in MinIO, a document with neither a version nor
/// statements removes the key's policy.
fn policy_update(policy: &Value) -> Option<String> {
    let is_empty = |value: &Value| value.is_null() || value == "" || *value == json!([]);
    let removes = policy.as_object().is_some_and(|members| members.values().all(is_empty));
    if removes { Some(String::new()) } else { text_of(policy) }
}

pub(crate) async fn remove(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    let change = Change::RemoveKey { access_key: request.value("accessKey").to_owned() };
    admin.users.authorize_and_apply(request, change.into()).await?;
    Ok(ResponseForm::Gone)
}

/// Describes one access key. `info-access-key` also covers a user's own key, and the temporary
/// credentials that signed the request.
pub(crate) async fn info(
    admin: &Admin,
    request: &AdminRequest<'_>,
    call: &str,
) -> AdminResult<ResponseForm> {
    let permissions = &request.permissions;
    let directory = admin.users.directory().await?;
    let access_key = match request.value("accessKey") {
        "" => request.signer,
        named => named,
    };
    let of_any = call == "info-access-key";
    let (mut shown, kind) = match permissions.caller() {
        Caller::Session(session) if of_any && access_key == request.signer => {
            (of_session(&directory, session), "STS")
        }
        _ if of_any && directory.key(access_key).is_none() => {
            let parent = directory.parent(access_key);
            change_authorization::check_keys_of(
                permissions,
                &directory,
                &parent,
                LIST,
                KeyAccessKind::Look,
            )
            .await?;
            (of_user(&directory, access_key)?, "Builtin")
        }
        _ => {
            change_authorization::parent_of(
                permissions,
                &directory,
                access_key,
                LIST,
                KeyAccessKind::Look,
            )
            .await?;
            let key = directory.key(access_key).ok_or_else(|| missing(access_key))?;
            let mut shown = of_key(&directory, access_key, key);
            let policy = key.policy.as_ref().map(|policy| policy.text().to_owned());
            let implied = || policy_of(&directory, &key.parent).to_string();
            shown["policy"] = json!(policy.unwrap_or_else(implied));
            // For a key that never expires, listings return the year 1970, but this call returns
            // null.
            if key.expires_micros == 0 {
                shown["expiration"] = Value::Null;
            }
            (shown, "Service Account")
        }
    };
    if of_any {
        shown["AccessKey"] = json!(access_key);
        shown["userType"] = json!(kind);
        let owner = directory.external().user(shown["parentUser"].as_str().unwrap_or_default());
        let ldap_user = owner.and_then(ExternalUser::to_ldap);
        shown["userProvider"] = json!(if ldap_user.is_some() { "ldap" } else { "builtin" });
        if let Some(user) = ldap_user {
            shown["ldapSpecificInfo"] = json!({ "username": user.username });
        }
    }
    Ok(ResponseForm::Sealed(shown))
}

/// `temporary-account-info`. Temporary credentials are not stored, so callers can query only those
/// that they sign with.
pub(crate) async fn session(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<ResponseForm> {
    let permissions = &request.permissions;
    let directory = admin.users.directory().await?;
    match permissions.caller() {
        Caller::Session(session) if request.value("accessKey") == request.signer => {
            Ok(ResponseForm::Sealed(of_session(&directory, session)))
        }
        _ => Err(missing(request.value("accessKey"))),
    }
}

/// The keys of one user.
pub(crate) async fn list(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    let permissions = &request.permissions;
    let directory = admin.users.directory().await?;
    let parent = admin
        .users
        .lookup(request, &directory, NameScope::Any, LIST)
        .parent(request.value("user"))
        .await?;
    change_authorization::check_keys_of(
        permissions,
        &directory,
        &parent,
        LIST,
        KeyAccessKind::Look,
    )
    .await?;
    Ok(ResponseForm::Sealed(json!({ "accounts": keys_of(&directory, &parent) })))
}

/// The keys of several users, of all, or of the caller.
pub(crate) async fn list_many(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<ResponseForm> {
    let directory = admin.users.directory().await?;
    let named = distinct_values(request, "users").into_iter();
    let mut parents: Vec<Parent> = named.map(|user| directory.parent(user)).collect();
    if request.is_true("all") {
        check_lists_all(request).await?;
        let users = directory.users().into_iter().map(|(name, _)| Parent::user(name));
        parents = std::iter::once(Parent::Root).chain(users).collect();
    } else if parents.is_empty() {
        parents.push(UserAdmin::parent_named(request, &directory, "")?);
    }
    Ok(ResponseForm::Sealed(Value::Object(by_owner(request, &directory, &parents).await?)))
}

/// Checks that the caller may list the keys of all users.
pub(super) async fn check_lists_all(request: &AdminRequest<'_>) -> AdminResult<()> {
    // `mc` falls back to listing the caller's own keys only after exactly this message.
    let refused = |_| coded("AccessDenied", StatusCode::FORBIDDEN, "Access Denied.");
    request.permissions.check(LIST).await.map_err(refused)
}

/// The keys of these users, by their names.
pub(super) async fn by_owner(
    request: &AdminRequest<'_>,
    directory: &Directory,
    parents: &[Parent],
) -> AdminResult<Map<String, Value>> {
    let has_keys = matches!(request.value("listType"), "" | "all" | "svcacc-only");
    let mut shown = Map::new();
    for parent in parents {
        change_authorization::check_keys_of(
            &request.permissions,
            directory,
            parent,
            LIST,
            KeyAccessKind::Look,
        )
        .await?;
        let keys = if has_keys { keys_of(directory, parent) } else { json!([]) };
        let name = directory.name_of(parent).to_owned();
        shown.insert(name, json!({ "serviceAccounts": keys, "stsKeys": [] }));
    }
    Ok(shown)
}

fn keys_of(directory: &Directory, parent: &Parent) -> Value {
    let keys = directory.keys_of(parent).into_iter();
    keys.map(|(access_key, key)| of_key(directory, access_key, key)).collect()
}

fn of_key(directory: &Directory, access_key: &str, key: &AccessKey) -> Value {
    json!({
        "accessKey": access_key,
        "parentUser": directory.name_of(&key.parent),
        "accountStatus": status(key.is_enabled),
        "impliedPolicy": key.policy.is_none(),
        "name": key.name,
        "description": key.description,
        "expiration": time(key.expires_micros),
    })
}

/// Describes the key that a user, or root, signs in with.
fn of_user(directory: &Directory, name: &str) -> AdminResult<Value> {
    let parent = directory.parent(name);
    let user = directory.user(name);
    if user.is_none() && parent != Parent::Root {
        return Err(missing(name));
    }
    Ok(json!({
        "parentUser": name,
        "accountStatus": status(user.is_none_or(|user| user.is_enabled)),
        "impliedPolicy": true,
        "policy": policy_of(directory, &parent).to_string(),
    }))
}

fn of_session(directory: &Directory, session: &Session) -> Value {
    let policy = session.policy.as_ref().map(|policy| policy.text().to_owned());
    json!({
        "parentUser": directory.name_of(&session.parent),
        "accountStatus": status(true),
        "impliedPolicy": policy.is_none(),
        "policy": policy.unwrap_or_else(|| policy_of(directory, &session.parent).to_string()),
        "expiration": time(session.expires_micros),
    })
}

const fn status(is_enabled: bool) -> &'static str {
    if is_enabled { "on" } else { "off" }
}

fn missing(access_key: &str) -> AdminError {
    let error = ChangeError::NoSuchKey { access_key: access_key.to_owned() };
    refusal(UsersError::Refused(error))
}
