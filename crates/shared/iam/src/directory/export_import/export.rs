//! Exports the user directory to MinIO's files.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{
    external::describe_owner,
    files::{Dialects, ExportFiles, ExportedGroup, ExportedKey, ExportedUser, Mapping, SourceLdap},
    times::Time,
};
use crate::{
    Policy,
    directory::{AccessKey, Directory, LdapPolicies, RecordMap, Secret, SortedNames},
};

/// The format version of groups and policy mappings.
const VERSION: u32 = 1;

/// Exports the local users, groups, access keys, policies and policy attachments. The built-in
/// policies are left out, because every cluster has them.
#[must_use]
pub fn export(directory: &Directory) -> ExportFiles {
    let policies = directory.policies().filter(|(_, named)| !named.is_built_in);
    let users = directory.users();
    let members = directory.members();
    let groups = directory.groups().map(|(name, group)| {
        let members = members.get(name).into_iter().flatten();
        let group = ExportedGroup {
            version: VERSION,
            status: enabled(group.is_enabled),
            members: members.map(|&name| name.to_owned()).collect(),
            updated_at: Time(group.updated_micros),
        };
        (name.to_owned(), group)
    });
    let user_policies =
        users.iter().map(|(name, user)| (*name, &user.policies, user.updated_micros));
    let group_policies =
        directory.groups().map(|(name, group)| (name, &group.policies, group.updated_micros));
    let external = directory.external();
    ExportFiles {
        policies: policies.map(|(name, own)| (name.to_owned(), document(&own.policy))).collect(),
        groups: groups.collect(),
        keys: directory
            .keys()
            .into_iter()
            .map(|(name, key)| exported(directory, name, key))
            .collect(),
        user_policies: mappings(user_policies),
        group_policies: mappings(group_policies.chain(of_ldap(&external.group_policies))),
        federated_policies: mappings(of_ldap(&external.user_policies)),
        dialects: Some(dialects(directory)),
        ldap: SourceLdap::default(),
        sso_owners: BTreeMap::new(),
        users: users
            .into_iter()
            .map(|(name, user)| {
                let secret_key = Secret::new(user.secret.reveal());
                let user = ExportedUser { secret_key, status: enabled(user.is_enabled) };
                (name.to_owned(), user)
            })
            .collect(),
    }
}

fn dialects(directory: &Directory) -> Dialects {
    let policies = directory.policies().filter(|(_, named)| !named.is_built_in);
    let policies = policies.map(|(name, named)| (name.to_owned(), named.policy.dialect()));
    let keys = directory.keys().into_iter();
    let keys =
        keys.filter_map(|(name, key)| Some((name.to_owned(), key.policy.as_ref()?.dialect())));
    Dialects { policies: policies.collect(), access_keys: keys.collect() }
}

fn exported(directory: &Directory, access_key: &str, key: &AccessKey) -> (String, ExportedKey) {
    let parent = directory.name_of(&key.parent);
    let kind = if key.policy.is_some() { "embedded-policy" } else { "inherited-policy" };
    let claims = [("accessKey", access_key), ("parent", parent), ("sa-policy", kind)];
    let is_enabled = key.is_enabled && !directory.external().is_disabled(parent);
    let mut exported = ExportedKey {
        parent: parent.to_owned(),
        access_key: access_key.to_owned(),
        secret_key: Secret::new(key.secret.reveal()),
        groups: Vec::new(),
        claims: claims.map(|(name, value)| (name.to_owned(), json!(value))).into(),
        session_policy: key.policy.as_deref().map_or(Value::Null, document),
        status: if is_enabled { "on" } else { "off" }.to_owned(),
        name: key.name.clone(),
        description: key.description.clone(),
        expiration: Time(key.expires_micros),
    };
    if let Some(owner) = directory.external().user(parent) {
        describe_owner(&mut exported, owner);
    }
    (access_key.to_owned(), exported)
}

fn of_ldap(all: &RecordMap<LdapPolicies>) -> impl Iterator<Item = (&str, &SortedNames, u64)> {
    all.values().map(|it| (it.dn.as_str(), &it.policies, it.created_micros))
}

fn mappings<'a>(
    all: impl Iterator<Item = (&'a str, &'a SortedNames, u64)>,
) -> BTreeMap<String, Mapping> {
    let with_some = all.filter(|(_, policies, _)| !policies.is_empty());
    let mapping = |(name, policies, updated): (&str, &SortedNames, u64)| {
        let policies: Vec<&str> = policies.iter().map(|policy| &**policy).collect();
        let policy = policies.join(",");
        (name.to_owned(), Mapping { version: VERSION, policy, updated_at: Time(updated) })
    };
    with_some.map(mapping).collect()
}

fn document(policy: &Policy) -> Value {
    serde_json::from_str(policy.text()).expect("a policy is JSON")
}

fn enabled(is_enabled: bool) -> String {
    if is_enabled { "enabled" } else { "disabled" }.to_owned()
}
