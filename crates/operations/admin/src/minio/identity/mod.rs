//! Users, groups, policies and access keys, for MinIO's clients.
//!
//! | module | serves |
//! |---|---|
//! | `users` | users |
//! | `groups` | groups |
//! | `policies` | policies, and the users and groups that have them |
//! | `keys` | access keys of users, which MinIO calls service accounts |
//! | `ldap` | the policies and keys of LDAP users |
//! | `openid` | the keys of OpenID users |
//! | `account` | the caller's permissions |
//! | `exchange` | export and import of users, groups, policies and keys |
//!
//! Changes are authorized in [`crate::users`], after any check in the route table. Most reads are
//! authorized by the route table. Reads of access keys, a single user or the caller's account are
//! left to their handlers, because users may see their own.

pub(crate) mod account;
pub(crate) mod exchange;
pub(crate) mod groups;
pub(crate) mod keys;
pub(crate) mod ldap;
pub(crate) mod openid;
pub(crate) mod policies;
pub(crate) mod users;

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_iam::directory::{
    Directory, IdentityPolicies, Parent, SortedNames, export_import::Time,
};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{operations::Admin, response::ResponseForm, users::parsed};

/// The error code for a body that does not have MinIO's format.
const BAD_JSON: &str = "XMinioAdminConfigBadJSON";

/// Decrypts and parses a JSON body that the caller has encrypted.
async fn opened<T: DeserializeOwned>(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &Bytes,
) -> AdminResult<T> {
    parsed(&admin.open(request, body.clone()).await?, BAD_JSON)
}

/// The values of a query parameter. Repeats are left out, because each one would repeat a list in
/// the response.
fn distinct_values<'a>(request: &'a AdminRequest<'_>, parameter: &str) -> Vec<&'a str> {
    let mut seen = BTreeSet::new();
    let pairs = request.query.iter().filter(|(name, _)| name == parameter);
    pairs.map(|(_, value)| &**value).filter(|value| seen.insert(*value)).collect()
}

/// The status of a user or group. Access keys use `on` and `off` instead.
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

/// Joins policy names with commas, as MinIO does.
fn joined(names: &SortedNames) -> String {
    list(names).join(",")
}

fn list(names: &SortedNames) -> Vec<&str> {
    names.iter().map(|name| &**name).collect()
}

/// Splits a comma-separated list of names.
fn split(names: &str) -> Vec<String> {
    let names = names.split(',').map(str::trim).filter(|name| !name.is_empty());
    names.map(str::to_owned).collect()
}

fn time(micros: u64) -> Value {
    json!(Time(micros))
}

/// One policy document with the statements of all the given ones.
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

/// The policies of a user and of their groups, as one document.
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
            let policies = policies.or_else(|| directory.policies_of_parent(parent));
            merged(
                policies
                    .into_iter()
                    .flat_map(IdentityPolicies::iter)
                    .map(|named| named.policy.text()),
            )
        }
    }
}
