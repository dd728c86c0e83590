//! Users, groups, policies and access keys, as MinIO's clients ask for them.
//!
//! | module | answers |
//! |---|---|
//! | `users` | users |
//! | `groups` | groups |
//! | `policies` | policies, and who has them |
//! | `keys` | access keys of users, which MinIO calls service accounts |
//! | `ldap` | the policies and keys of LDAP users |
//! | `openid` | the keys of OpenID users |
//! | `account` | what the caller may do |
//! | `exchange` | all of it as an archive |
//!
//! Changes are authorized where they are carried out, in [`crate::users`]. Reads are authorized
//! before the call arrives here, except those of access keys: users may see their own.

mod account;
mod exchange;
mod groups;
mod keys;
mod ldap;
mod openid;
mod policies;
mod users;

use bytes::Bytes;
use holdfast_iam::directory::{Directory, Parent, Rights, SortedNames, exchange::Time};
use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, invalid},
};
use http::{Response, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{
    operations::Admin,
    response,
    users::{external::NameScope, parsed},
};

/// The code for a body that is not as MinIO's clients write it.
const BAD_JSON: &str = "XMinioAdminConfigBadJSON";

/// The form of an answer.
enum ResponseForm {
    /// Status 200 without a body.
    Done,
    /// Status 204.
    Gone,
    /// JSON that everybody on the way may read.
    Plain(Value),
    /// JSON for the caller alone.
    Sealed(Value),
    /// An archive.
    Zip(Vec<u8>),
}

/// Carries out a call; `None` when it is none of these.
pub(super) async fn answer(
    admin: &Admin,
    request: &AdminRequest<'_>,
    call: &str,
    body: &Bytes,
) -> AdminResult<Option<Response<AdminBody>>> {
    let method = request.method.as_str();
    let scope = if call.contains("/ldap") { NameScope::Ldap } else { NameScope::Any };
    let answer = match (method, call) {
        ("GET", "accountinfo") => account::info(admin, request).await?,
        ("PUT", "add-user") => users::add(admin, request, body).await?,
        ("GET", "list-users") => users::list(admin, request).await?,
        ("GET", "user-info") => users::info(admin, request).await?,
        ("PUT", "set-user-status") => users::set_status(admin, request).await?,
        ("DELETE", "remove-user") => users::remove(admin, request).await?,
        ("POST", "revoke-tokens/builtin" | "revoke-tokens/ldap") => {
            users::end_sessions(admin, request, scope).await?
        }
        ("PUT", "update-group-members") => groups::update(admin, request, body).await?,
        ("GET", "groups") => groups::list(admin).await?,
        ("GET", "group") => groups::info(admin, request).await?,
        ("PUT", "set-group-status") => groups::set_status(admin, request).await?,
        ("PUT", "add-canned-policy") => policies::add(admin, request, body).await?,
        ("GET", "list-canned-policies") => policies::list(admin, request).await?,
        ("GET", "info-canned-policy") => policies::info(admin, request).await?,
        ("DELETE", "remove-canned-policy") => policies::remove(admin, request).await?,
        ("POST", "idp/builtin/policy/attach" | "idp/ldap/policy/attach") => {
            policies::attach(admin, request, body, true, scope).await?
        }
        ("POST", "idp/builtin/policy/detach" | "idp/ldap/policy/detach") => {
            policies::attach(admin, request, body, false, scope).await?
        }
        ("GET", "idp/builtin/policy-entities") => policies::entities(admin, request).await?,
        ("PUT", "set-user-or-group-policy") => policies::set(admin, request).await?,
        ("PUT", "add-service-account" | "idp/ldap/add-service-account") => {
            keys::add(admin, request, body, scope).await?
        }
        ("POST", "update-service-account") => keys::update(admin, request, body).await?,
        ("DELETE", "delete-service-account") => keys::remove(admin, request).await?,
        ("GET", "info-service-account" | "info-access-key") => {
            keys::info(admin, request, call).await?
        }
        ("GET", "temporary-account-info") => keys::session(admin, request).await?,
        ("GET", "list-service-accounts") => keys::list(admin, request).await?,
        ("GET", "list-access-keys-bulk") => keys::list_many(admin, request).await?,
        ("GET", "idp/ldap/policy-entities") => ldap::entities(admin, request).await?,
        ("GET", "idp/ldap/list-access-keys") => ldap::keys_of_one(admin, request).await?,
        ("GET", "idp/ldap/list-access-keys-bulk") => ldap::keys_of_many(admin, request).await?,
        ("GET", "idp/openid/list-access-keys-bulk") => openid::list_keys(admin, request).await?,
        ("GET", "export-iam") => exchange::export(admin, request).await?,
        ("PUT", "import-iam" | "import-iam-v2") => {
            exchange::import(admin, request, call, body).await?
        }
        _ => return Ok(None),
    };
    Ok(Some(match answer {
        ResponseForm::Done => Response::new(AdminBody::empty()),
        ResponseForm::Gone => {
            let mut answer = Response::new(AdminBody::empty());
            *answer.status_mut() = StatusCode::NO_CONTENT;
            answer
        }
        ResponseForm::Plain(value) => response::json(&value),
        ResponseForm::Sealed(value) => admin.seal(request, value.to_string()).await?,
        ResponseForm::Zip(archive) => response::typed("application/zip", AdminBody::whole(archive)),
    }))
}

/// Reads JSON that the caller has sealed.
async fn opened<T: DeserializeOwned>(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &Bytes,
) -> AdminResult<T> {
    parsed(&admin.open(request, body.clone()).await?, BAD_JSON)
}

/// Users and groups have other words for this than access keys.
const fn status(is_enabled: bool) -> &'static str {
    if is_enabled { "enabled" } else { "disabled" }
}

fn is_enabled(status: &str) -> AdminResult<bool> {
    match status {
        "enabled" | "on" => Ok(true),
        "disabled" | "off" => Ok(false),
        _ => Err(invalid(
            "InvalidArgument",
            format!("{status:?} is not a valid status; use enabled or disabled"),
        )),
    }
}

/// Policies as MinIO writes them: one text, with commas.
fn joined(names: &SortedNames) -> String {
    list(names).join(",")
}

fn list(names: &SortedNames) -> Vec<&str> {
    names.iter().map(|name| &**name).collect()
}

/// Names that came as one text.
fn split(names: &str) -> Vec<String> {
    let names = names.split(',').map(str::trim).filter(|name| !name.is_empty());
    names.map(str::to_owned).collect()
}

fn time(micros: u64) -> Value {
    json!(Time(micros))
}

/// One document that says what several policies say together.
fn merged<'a>(texts: impl Iterator<Item = &'a str>) -> Value {
    let mut statements = Vec::new();
    for text in texts {
        let document: Value = serde_json::from_str(text).unwrap_or_default();
        match document.get("Statement") {
            Some(Value::Array(some)) => statements.extend(some.iter().cloned()),
            Some(one) => statements.push(one.clone()),
            None => {}
        }
    }
    json!({ "Version": "2012-10-17", "Statement": statements })
}

/// What somebody may do by himself and by his groups, as one document.
fn policy_of(directory: &Directory, parent: &Parent) -> Value {
    match parent {
        Parent::Root => json!({
            "Version": "2012-10-17",
            "Statement": [{ "Effect": "Allow", "Action": ["admin:*"] }, {
                "Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"],
            }],
        }),
        Parent::User(name) | Parent::Federated(name) => {
            let policies = directory.user(name).map(|user| directory.policies_of(user));
            let policies = policies.or_else(|| directory.rights_of(parent));
            merged(policies.into_iter().flat_map(Rights::iter).map(|named| named.policy.text()))
        }
    }
}
