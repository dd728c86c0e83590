//! Users, groups, policies and access keys as adminctl shows them.

use std::collections::BTreeMap;

use holdfast_iam::directory::{
    AccessKey, Directory, LdapPolicies, Parent, RecordMap, SortedNames, UserOrGroup,
    export_import::{EntryOutcome, ImportedEntry, ImportedKind},
};
use holdfast_types::view::{AccessKeyView, GroupView, ImportedView, PolicyView, UserView};

/// All users, or only the one with the name `only`.
pub(crate) fn users(directory: &Directory, only: Option<&str>) -> Vec<UserView> {
    let users = select(only, |name| directory.user(name), || directory.users());
    let users = users.into_iter().map(|(name, user)| UserView {
        user: name.to_owned(),
        is_enabled: user.is_enabled,
        policies: texts(&user.policies),
        groups: texts(&user.groups),
        access_keys: directory.keys_of(&Parent::user(name)).len(),
        created_at: seconds(user.created_micros),
        updated_at: seconds(user.updated_micros),
    });
    users.collect()
}

pub(crate) fn groups(directory: &Directory, only: Option<&str>) -> Vec<GroupView> {
    let groups = select(only, |name| directory.group(name), || directory.groups().collect());
    let groups = groups.into_iter().map(|(name, group)| GroupView {
        group: name.to_owned(),
        is_enabled: group.is_enabled,
        policies: texts(&group.policies),
        members: directory.members_of(name).into_iter().map(str::to_owned).collect(),
        updated_at: seconds(group.updated_micros),
    });
    groups.collect()
}

pub(crate) fn policies(directory: &Directory, only: Option<&str>) -> Vec<PolicyView> {
    let policies = select(only, |name| directory.policy(name), || directory.policies().collect());
    let policies = policies.into_iter().map(|(name, known)| {
        let mut users = Vec::new();
        let mut groups = Vec::new();
        for holder in directory.holders(name) {
            match holder {
                UserOrGroup::User(user) => users.push(user),
                UserOrGroup::Group(group) => groups.push(group),
            }
        }
        PolicyView {
            policy: name.to_owned(),
            is_built_in: known.is_built_in,
            users,
            groups,
            document: known.policy.text().to_owned(),
            is_minio: known.policy.dialect() == holdfast_iam::Dialect::Minio,
            updated_at: seconds(known.updated_micros),
        }
    });
    policies.collect()
}

/// The record with the name `only` if it exists, or all records if there is no name.
fn select<'a, T>(
    only: Option<&'a str>,
    find: impl FnOnce(&str) -> Option<T>,
    all: impl FnOnce() -> Vec<(&'a str, T)>,
) -> Vec<(&'a str, T)> {
    only.map_or_else(all, |name| find(name).map(|record| (name, record)).into_iter().collect())
}

/// The DNs of LDAP users or groups, with their policies.
pub(crate) fn by_dn(all: &RecordMap<LdapPolicies>) -> impl Iterator<Item = (&str, &SortedNames)> {
    all.values().map(|attached| (attached.dn.as_str(), &attached.policies))
}

/// The names of the users or groups that each policy is attached to.
pub(crate) fn by_policy<'a>(
    holders: impl Iterator<Item = (&'a str, &'a SortedNames)>,
) -> BTreeMap<&'a str, Vec<String>> {
    let mut by_policy = BTreeMap::<&str, Vec<String>>::new();
    for (name, policies) in holders {
        for policy in policies {
            by_policy.entry(policy).or_default().push(name.to_owned());
        }
    }
    by_policy
}

pub(crate) fn access_keys(
    directory: &Directory,
    keys: &[(&str, &AccessKey)],
) -> Vec<AccessKeyView> {
    let keys = keys.iter().map(|(access_key, key)| AccessKeyView {
        access_key: (*access_key).to_owned(),
        user: directory.name_of(&key.parent).to_owned(),
        is_enabled: key.is_enabled,
        name: key.name.clone(),
        description: key.description.clone(),
        policy: key.policy.as_ref().map_or_else(String::new, |policy| policy.text().to_owned()),
        expires_at: seconds(key.expires_micros),
        created_at: seconds(key.created_micros),
    });
    keys.collect()
}

pub(crate) fn imported(entry: ImportedEntry) -> ImportedView {
    let kind = match entry.kind {
        ImportedKind::Policy => "policy",
        ImportedKind::User => "user",
        ImportedKind::Group => "group",
        ImportedKind::AccessKey => "access key",
        ImportedKind::UserPolicies | ImportedKind::FederatedPolicies => "policies of user",
        ImportedKind::GroupPolicies => "policies of group",
    };
    let is_left_out = Some(matches!(entry.outcome, EntryOutcome::LeftOut(_)));
    let (outcome, why) = match entry.outcome {
        EntryOutcome::Added => ("added", String::new()),
        EntryOutcome::Updated => ("updated", String::new()),
        EntryOutcome::Removed => ("removed", String::new()),
        EntryOutcome::Skipped(why) => ("skipped", why),
        EntryOutcome::LeftOut(why) => ("skipped", why.to_owned()),
        EntryOutcome::Withheld(why) | EntryOutcome::Narrowed(why) => ("withheld", why),
        EntryOutcome::Failed(why) => ("failed", why),
    };
    let (kind, outcome) = (kind.to_owned(), outcome.to_owned());
    ImportedView { kind, name: entry.name, outcome, why, is_left_out }
}

fn texts(names: &SortedNames) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

const fn seconds(micros: u64) -> u64 {
    micros / 1_000_000
}
