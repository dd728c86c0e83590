//! MinIO's admin calls for policies, and for the users and groups that have them.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_iam::{
    Policy,
    directory::{Change, ChangeError, Directory, UserOrGroup},
};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_services::users::UsersError;
use holdfast_types::view::PolicyView;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{ResponseForm, distinct_values, list as names, opened, split, time};
use crate::{
    operations::Admin,
    users::{
        ALREADY_APPLIED,
        external::{NameScope, resolve_holder},
        order::DirectoryTransaction,
        refusal, views,
    },
};

pub(crate) async fn add(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &Bytes,
) -> AdminResult<ResponseForm> {
    let text = String::from_utf8(body.to_vec());
    let text =
        text.map_err(|_| invalid("XMinioMalformedIAMPolicy", "the policy must be UTF-8 text"))?;
    let change = Change::PutPolicy { policy: request.value("name").to_owned(), text };
    admin.users.authorize_and_apply(request, DirectoryTransaction::of_minio(change)).await?;
    Ok(ResponseForm::Done)
}

pub(crate) async fn remove(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    let change = Change::RemovePolicy { policy: request.value("name").to_owned() };
    admin.users.authorize_and_apply(request, change.into()).await?;
    Ok(ResponseForm::Done)
}

/// All policies or, if the request names a bucket, those that grant access to it.
pub(crate) async fn list(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    let (directory, bucket) = (admin.users.directory().await?, request.value("bucket"));
    let is_of_bucket = |policy| request.permissions.policy_opens(policy, bucket);
    let wanted =
        directory.policies().filter(|(_, known)| bucket.is_empty() || is_of_bucket(&known.policy));
    let documents = wanted.map(|(name, known)| (name.to_owned(), document(&known.policy)));
    Ok(ResponseForm::Plain(Value::Object(documents.collect::<Map<_, _>>())))
}

pub(crate) async fn info(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    let (directory, name) = (admin.users.directory().await?, request.value("name"));
    let missing = || ChangeError::NoSuchPolicy { policy: name.to_owned() };
    let known = directory.policy(name).ok_or_else(|| refusal(UsersError::Refused(missing())))?;
    let document = document(&known.policy);
    // Older clients expect only the document.
    if request.value("v") != "2" {
        return Ok(ResponseForm::Plain(document));
    }
    Ok(ResponseForm::Plain(json!({
        "PolicyName": name,
        "Policy": document,
        "CreateDate": time(known.created_micros),
        "UpdateDate": time(known.updated_micros),
    })))
}

fn document(policy: &Policy) -> Value {
    serde_json::from_str(policy.text()).unwrap_or_default()
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Association {
    policies: Vec<String>,
    user: String,
    group: String,
}

/// Attaches or detaches policies. If all policies to attach are already attached, this returns an
/// error, which newer clients treat as success.
pub(crate) async fn attach(
    admin: &Admin,
    request: &AdminRequest<'_>,
    body: &Bytes,
    attaches: bool,
    scope: NameScope,
) -> AdminResult<ResponseForm> {
    let Association { policies, user, group } = opened(admin, request, body).await?;
    let holder = match (user.is_empty(), group.is_empty()) {
        (false, true) => UserOrGroup::User(user),
        (true, false) => UserOrGroup::Group(group),
        _ => return Err(invalid("InvalidArgument", "specify a user or a group")),
    };
    let action = "admin:UpdatePolicyAssociation";
    let holder = resolve_holder(&admin.users, request, holder, scope, action).await?;
    let (change, field) = match attaches {
        true => (Change::Attach { holder, policies }, "policiesAttached"),
        false => (Change::Detach { holder, policies }, "policiesDetached"),
    };
    let policies = match admin.users.authorize_and_apply(request, change.into()).await {
        // None of the policies was attached. Return an empty list instead of the error, because a
        // client that gets the error claims to have detached them.
        Err(error) if !attaches && error.code() == ALREADY_APPLIED => Vec::new(),
        changed => changed?.policies,
    };
    Ok(ResponseForm::Sealed(json!({ field: policies, "updatedAt": admin.now() })))
}

/// Replaces all policies of a user or a group.
pub(crate) async fn set(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    let name = request.value("userOrGroup").to_owned();
    let holder =
        if request.is_true("isGroup") { UserOrGroup::Group(name) } else { UserOrGroup::User(name) };
    let action = "admin:AttachUserOrGroupPolicy";
    let holder = resolve_holder(&admin.users, request, holder, NameScope::Any, action).await?;
    let change = Change::SetPolicies { holder, policies: split(request.value("policyName")) };
    admin.users.authorize_and_apply(request, change.into()).await?;
    Ok(ResponseForm::Done)
}

/// Lists the attached policies by user, by group and by policy. If the request names none of these,
/// all are listed.
pub(crate) async fn entities(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<ResponseForm> {
    let directory = admin.users.directory().await?;
    let named = |kind: &str| distinct_values(request, kind).into_iter().collect::<BTreeSet<_>>();
    let (users, groups, policies) = (named("user"), named("group"), named("policy"));
    let takes_all = users.is_empty() && groups.is_empty() && policies.is_empty();
    let mut answer = json!({ "timestamp": admin.now() });
    if takes_all || !users.is_empty() {
        answer["userMappings"] = of_users(&directory, &users);
    }
    if takes_all || !groups.is_empty() {
        let wanted = directory.groups().filter(|(name, _)| takes_all || groups.contains(*name));
        let with_some = wanted.filter(|(_, group)| !takes_all || !group.policies.is_empty());
        let mappings = with_some
            .map(|(name, group)| json!({ "group": name, "policies": names(&group.policies) }));
        answer["groupMappings"] = mappings.collect();
    }
    if takes_all || !policies.is_empty() {
        answer["policyMappings"] = of_policies(&directory, &policies);
    }
    Ok(ResponseForm::Sealed(answer))
}

/// The policies of the named users and of their groups. Without names, lists every user who has a
/// policy.
fn of_users(directory: &Directory, named: &BTreeSet<&str>) -> Value {
    let users = match named.is_empty() {
        true => directory.users(),
        false => named.iter().filter_map(|name| Some((*name, directory.user(name)?))).collect(),
    };
    let mappings = users.into_iter().filter_map(|(name, user)| {
        let groups = user.groups.iter().filter_map(|name| {
            let group = directory.group(name).filter(|group| !group.policies.is_empty())?;
            Some(json!({ "group": **name, "policies": names(&group.policies) }))
        });
        let groups: Vec<Value> = groups.collect();
        let has_some = !(named.is_empty() && user.policies.is_empty() && groups.is_empty());
        let policies = names(&user.policies);
        let mapping = json!({ "user": name, "policies": policies, "memberOfMappings": groups });
        has_some.then_some(mapping)
    });
    mappings.collect()
}

/// The users and groups that have the named policies. Without names, lists every attached policy.
fn of_policies(directory: &Directory, named: &BTreeSet<&str>) -> Value {
    let policies = if named.is_empty() {
        let all = views::policies(directory, None).into_iter();
        all.filter(|one| !(one.users.is_empty() && one.groups.is_empty())).collect::<Vec<_>>()
    } else {
        named.iter().flat_map(|name| views::policies(directory, Some(name))).collect()
    };
    let shown =
        |one: PolicyView| json!({ "policy": one.policy, "users": one.users, "groups": one.groups });
    policies.into_iter().map(shown).collect()
}
