//! The listings of `mc idp ldap`. Its subcommands that change something use the handlers for local
//! users.

use holdfast_iam::directory::{DistinguishedName, ExternalUsers, LdapPolicies};
use holdfast_s3_gateway::admin::{AdminRequest, error::AdminResult};
use serde_json::{Value, json};

use super::{
    ResponseForm, distinct_values,
    keys::{self, LIST},
    list,
};
use crate::{
    operations::Admin,
    users::{
        external::{NameScope, UserLookup},
        views::{by_dn, by_policy},
    },
};

/// The policies of the named users and groups, and the users and groups that have the named
/// policies. If the request names nothing, lists the users and groups of every attached policy.
pub(crate) async fn entities(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<ResponseForm> {
    let directory = admin.users.directory().await?;
    let external = directory.external();
    let lookup = admin.users.lookup(request, &directory, NameScope::Ldap, "admin:ListGroups");
    if external.is_empty() {
        lookup.server()?;
    }
    let mut users = Vec::new();
    for name in distinct_values(request, "user") {
        users.push(user_mapping(&lookup, name).await?);
    }
    let groups = distinct_values(request, "group");
    let mut policies = distinct_values(request, "policy");
    let users_of = by_policy(by_dn(&external.user_policies));
    let groups_of = by_policy(by_dn(&external.group_policies));
    if users.is_empty() && groups.is_empty() && policies.is_empty() {
        policies.extend(directory.policies().map(|(name, _)| name));
    }
    policies.retain(|name| users_of.contains_key(name) || groups_of.contains_key(name));
    let policies = policies.into_iter().map(|name| {
        json!({ "policy": name, "users": users_of.get(name), "groups": groups_of.get(name) })
    });
    let groups: Vec<_> = groups.into_iter().filter_map(DistinguishedName::parse).collect();
    Ok(ResponseForm::Sealed(json!({
        "timestamp": admin.now(),
        "userMappings": users,
        "groupMappings": group_mappings(external, &groups),
        "policyMappings": policies.collect::<Value>(),
    })))
}

async fn user_mapping(lookup: &UserLookup<'_>, name: &str) -> AdminResult<Value> {
    let external = lookup.directory.external();
    let (dn, groups) = match (lookup.ldap_user(name).await, DistinguishedName::parse(name)) {
        (Ok(user), _) => (user.dn, user.groups),
        // A deleted user can still have policies.
        (Err(error), Some(dn)) if error.code() == "XMinioAdminNoSuchUser" => (dn, Vec::new()),
        (Err(error), _) => return Err(error),
    };
    Ok(json!({
        "user": dn.as_str(),
        "policies": external.user_policies.get(&dn.key()).map(|it| list(&it.policies)),
        "memberOfMappings": group_mappings(external, &groups),
    }))
}

fn group_mappings(external: &ExternalUsers, groups: &[DistinguishedName]) -> Value {
    let shown =
        |it: &LdapPolicies| json!({ "group": it.dn.as_str(), "policies": list(&it.policies) });
    groups.iter().filter_map(|dn| external.group_policies.get(&dn.key())).map(shown).collect()
}

/// The access keys of one user, for older clients.
pub(crate) async fn keys_of_one(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<ResponseForm> {
    let directory = admin.users.directory().await?;
    let lookup = admin.users.lookup(request, &directory, NameScope::Ldap, LIST);
    let parent = lookup.parent(request.value("userDN")).await?;
    let shown = keys::by_owner(request, &directory, &[parent]).await?;
    Ok(ResponseForm::Sealed(shown.into_values().next().unwrap_or_default()))
}

/// The access keys of the named users, of all LDAP users, or of the caller.
pub(crate) async fn keys_of_many(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<ResponseForm> {
    let directory = admin.users.directory().await?;
    let lookup = admin.users.lookup(request, &directory, NameScope::Ldap, LIST);
    let mut parents = Vec::new();
    for name in distinct_values(request, "userDNs") {
        parents.push(lookup.parent(name).await?);
    }
    if request.is_true("all") {
        keys::check_lists_all(request).await?;
        let owners = directory.keys().into_iter().map(|(_, key)| &key.parent);
        parents = owners.filter(|owner| owner.is_ldap()).cloned().collect();
        parents.sort_unstable();
        parents.dedup();
    } else if parents.is_empty() {
        parents.push(lookup.parent("").await?);
    }
    Ok(ResponseForm::Sealed(Value::Object(keys::by_owner(request, &directory, &parents).await?)))
}
