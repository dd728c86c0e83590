//! Finds and withdraws the access that remains from *omitted* fields: those that a provisioning
//! file once had and no longer has.
//!
//! A grant is reported only while the cluster still has the value from the file. If a secret key or
//! bucket policy differs from that value, an administrator has changed it, so the account or policy
//! is left alone. An attached policy or a group membership with a Deny is never withdrawn, and a
//! bucket policy keeps its Deny statements, because removing a Deny could widen access.

use holdfast_engine_api::StoreError;
use holdfast_iam::{
    Dialect, Policy, StoredPolicy,
    directory::{Change, Directory, KeyUpdate, UserOrGroup},
};
use holdfast_provision::{
    AnonymousAccess, Difference, FileSection, OmittedEntry, OmittedFields, SettingSpec, field,
};
use holdfast_s3_gateway::admin::{bucket_documents::POLICY, error::AdminResult};
use serde_json::Value;

use super::{
    buckets::{StoredSettings, policy_in},
    edits::{denies, ldap_policies},
};
use crate::{operations::Admin, users::refusal};

/// The way in which an omitted user or access key is withdrawn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AccountAction {
    Disable,
    Remove,
}

/// Access that an earlier file granted, and that the current file no longer lists.
pub(super) struct OmittedGrant {
    section: FileSection,
    name: String,
    /// What the entry has, such as `policy readwrite`; empty if it is the account itself.
    object: String,
    /// Whether the grant is kept, because it cannot be withdrawn without a Deny.
    pub(super) has_deny: bool,
    withdrawal: Withdrawal,
}

enum Withdrawal {
    Account(Change),
    ListItem { field: &'static str, item: String, change: Change },
    BucketPolicy { text: String, denies: Option<String> },
}

impl OmittedGrant {
    fn subject(&self) -> String {
        let kind = match self.section {
            FileSection::Buckets => "bucket",
            FileSection::Policies => "policy",
            FileSection::Users => "user",
            FileSection::Groups => "group",
            FileSection::AccessKeys => "access key",
            FileSection::Tiers => "tier",
        };
        format!("{kind} {}", self.name)
    }

    pub(super) fn describe(&self) -> String {
        let subject = self.subject();
        let object = &self.object;
        match (object.is_empty(), self.has_deny) {
            (true, _) => subject,
            (false, false) => format!("{subject} has {object}"),
            (false, true) => format!("{subject} has {object}, with a Deny that --prune keeps"),
        }
    }

    /// Records in `omitted` that this grant is withdrawn by a change with the time `micros`.
    pub(super) fn record(&self, omitted: &mut OmittedFields, micros: u64) {
        match &self.withdrawal {
            Withdrawal::Account(_) => omitted.record_disabled(self.section, &self.name, micros),
            Withdrawal::ListItem { field, item, .. } => {
                omitted.record_removed(self.section, &self.name, field, item);
            }
            Withdrawal::BucketPolicy { denies, .. } => {
                omitted.record_bucket_policy(&self.name, denies.as_deref());
            }
        }
    }
}

/// The changes that withdraw the `grants`, except for those that are kept.
pub(super) fn differences(grants: &[OmittedGrant], accounts: AccountAction) -> Vec<Difference> {
    let difference = |grant: &OmittedGrant| {
        let action = match &grant.withdrawal {
            Withdrawal::Account(_) if accounts == AccountAction::Disable => "disable".to_owned(),
            Withdrawal::Account(_) => "remove".to_owned(),
            Withdrawal::BucketPolicy { denies: Some(_), .. } => {
                format!("remove the Allow statements of {}", grant.object)
            }
            _ => format!("remove {}", grant.object),
        };
        Difference { subject: grant.subject(), action, old: None, new: None }
    };
    grants.iter().filter(|grant| !grant.has_deny).map(difference).collect()
}

/// Finds the grants that remain. A disabled account counts only if accounts are to be removed.
pub(super) async fn find(
    admin: &Admin,
    omitted: &OmittedFields,
    accounts: AccountAction,
) -> AdminResult<Vec<OmittedGrant>> {
    let mut grants = Vec::new();
    let has_policy = |entry: &OmittedEntry<'_>| {
        entry.section == FileSection::Buckets && entry.names(field::POLICY).is_some()
    };
    for entry in omitted.entries().filter(has_policy).collect::<Vec<_>>() {
        match admin.store.settings(entry.name).await {
            Err(StoreError::NoSuchBucket { .. }) => {}
            settings => grants.extend(of_bucket(&entry, &settings?.texts)),
        }
    }
    if omitted.entries().any(|entry| entry.section != FileSection::Buckets) {
        grants.extend(of_identities(omitted, &*admin.users.directory().await?, accounts));
    }
    Ok(grants)
}

/// Withdraws the `grants` that [`find`] has returned for `omitted`. The changed accounts get
/// `now_micros` as the time of their last change.
pub(super) async fn withdraw(
    admin: &Admin,
    omitted: &OmittedFields,
    grants: &[OmittedGrant],
    accounts: AccountAction,
    now_micros: u64,
) -> AdminResult<()> {
    let mut has_identities = false;
    for grant in grants.iter().filter(|grant| !grant.has_deny) {
        let Withdrawal::BucketPolicy { text, denies } = &grant.withdrawal else {
            has_identities = true;
            continue;
        };
        let edit = |texts: &mut StoredSettings| {
            if texts.get(POLICY.setting) == Some(text) {
                texts.remove(POLICY.setting);
                let left = denies.as_deref().map(StoredPolicy::read);
                let left = left.map(|left| left.write(admin.store.level()));
                texts.extend(left.map(|left| (POLICY.setting.to_owned(), left)));
            }
            Ok(())
        };
        admin.store.configure(&grant.name, &edit).await?;
    }
    if !has_identities {
        return Ok(());
    }
    // Each attempt looks at the stored users again, so that it keeps a concurrent change.
    let edit = |directory: &mut Directory, _: u64| {
        let grants = of_identities(omitted, directory, accounts);
        for grant in grants.into_iter().filter(|grant| !grant.has_deny) {
            if let Withdrawal::Account(change) | Withdrawal::ListItem { change, .. } =
                grant.withdrawal
            {
                directory.change_in_batch(Dialect::Aws, change, now_micros)?;
            }
        }
        Ok(((), true))
    };
    admin.users.users.change(edit).await.map_err(refusal)
}

fn of_bucket(entry: &OmittedEntry<'_>, texts: &StoredSettings) -> Option<OmittedGrant> {
    let policy = policy_in(texts).filter(Policy::has_allow)?;
    let is_predefined = |access: AnonymousAccess| {
        entry.had(field::POLICY, SettingSpec::Anonymous(access))
            && access.policy(entry.name).is_some_and(|json| policy.has_document(&json))
    };
    let predefined = [AnonymousAccess::Download, AnonymousAccess::Upload, AnonymousAccess::Public];
    let is_of_file = predefined.into_iter().any(is_predefined)
        || entry.had(field::POLICY, SettingSpec::Policy(policy.text().to_owned()));
    let text = texts.get(POLICY.setting).filter(|_| is_of_file)?.clone();
    let denies = without_allows(&policy);
    Some(OmittedGrant {
        section: entry.section,
        name: entry.name.to_owned(),
        object: if policy.is_public() { "a public policy" } else { "a policy" }.to_owned(),
        has_deny: policy.has_deny() && denies.is_none(),
        withdrawal: Withdrawal::BucketPolicy { text, denies },
    })
}

/// The canonical text of a policy with only the Deny statements of `policy`, if there are any.
fn without_allows(policy: &Policy) -> Option<String> {
    let mut document: Value = serde_json::from_str(policy.text()).ok()?;
    let statements = document.get_mut("Statement")?.as_array_mut()?;
    statements.retain(|statement| statement["Effect"] != "Allow");
    let left = Policy::imported(policy.dialect(), &document.to_string()).ok()?;
    (left.has_deny() && !left.has_allow()).then(|| left.as_stored().canonical())
}

/// Finds the omitted grants of users, groups and access keys. A user comes after their memberships
/// and access keys, because removing the user removes those too.
fn of_identities(
    omitted: &OmittedFields,
    directory: &Directory,
    accounts: AccountAction,
) -> Vec<OmittedGrant> {
    let mut grants = Vec::new();
    for entry in omitted.entries() {
        let name = entry.name.to_owned();
        let is_of_file = entry.is_whole
            && directory.secret_matches(&name, |secret| entry.had(field::SECRET, secret));
        match entry.section {
            FileSection::Users | FileSection::AccessKeys if is_of_file => {
                grants.extend(account(&entry, directory, accounts));
            }
            FileSection::Users => {
                grants.extend(attachments(&entry, &UserOrGroup::User(name), directory));
            }
            FileSection::Groups => {
                grants.extend(memberships(&entry, directory));
                grants.extend(attachments(&entry, &UserOrGroup::Group(name), directory));
            }
            FileSection::Buckets
            | FileSection::Policies
            | FileSection::AccessKeys
            | FileSection::Tiers => {}
        }
    }
    grants
}

fn account(
    entry: &OmittedEntry<'_>,
    directory: &Directory,
    action: AccountAction,
) -> Option<OmittedGrant> {
    let name = entry.name.to_owned();
    let is_user = entry.section == FileSection::Users;
    let is_enabled =
        if is_user { directory.user(&name)?.is_enabled } else { directory.key(&name)?.is_enabled };
    let change = match (action, is_user) {
        (AccountAction::Remove, true) => Change::RemoveUser { user: name },
        (AccountAction::Remove, false) => Change::RemoveKey { access_key: name },
        (AccountAction::Disable, _) if !is_enabled => return None,
        (AccountAction::Disable, true) => Change::EnableUser { user: name, is_enabled: false },
        (AccountAction::Disable, false) => {
            let update = KeyUpdate { is_enabled: Some(false), ..KeyUpdate::default() };
            Change::UpdateKey { access_key: name, update }
        }
    };
    Some(OmittedGrant {
        section: entry.section,
        name: entry.name.to_owned(),
        object: String::new(),
        has_deny: false,
        withdrawal: Withdrawal::Account(change),
    })
}

fn attachments(
    entry: &OmittedEntry<'_>,
    holder: &UserOrGroup,
    directory: &Directory,
) -> Vec<OmittedGrant> {
    let local = match holder {
        UserOrGroup::User(name) => directory.user(name).map(|it| &it.policies),
        UserOrGroup::Group(name) => directory.group(name).map(|it| &it.policies),
    };
    let attached = ldap_policies(directory, holder).or_else(|| local.cloned()).unwrap_or_default();
    let is_granted = |name: &&String| {
        attached.iter().any(|it| **it == ***name)
            && directory.policy(name).is_some_and(|named| named.policy.has_allow())
    };
    let grant = |name: &String| OmittedGrant {
        section: entry.section,
        name: entry.name.to_owned(),
        object: format!("policy {name}"),
        has_deny: denies(directory, name),
        withdrawal: Withdrawal::ListItem {
            field: field::POLICY,
            item: name.clone(),
            change: Change::Detach { holder: holder.clone(), policies: vec![name.clone()] },
        },
    };
    entry.names(field::POLICY).into_iter().flatten().filter(is_granted).map(grant).collect()
}

fn memberships(entry: &OmittedEntry<'_>, directory: &Directory) -> Vec<OmittedGrant> {
    let Some(group) = directory.group(entry.name) else { return Vec::new() };
    let is_member = |name: &&String| {
        directory.user(name).is_some_and(|user| user.groups.iter().any(|it| **it == *entry.name))
    };
    let grant = |name: &String| OmittedGrant {
        section: entry.section,
        name: entry.name.to_owned(),
        object: format!("member {name}"),
        has_deny: group.policies.iter().any(|policy| denies(directory, policy)),
        withdrawal: Withdrawal::ListItem {
            field: field::MEMBERS,
            item: name.clone(),
            change: Change::RemoveMembers {
                group: entry.name.to_owned(),
                users: vec![name.clone()],
            },
        },
    };
    entry.names(field::MEMBERS).into_iter().flatten().filter(is_member).map(grant).collect()
}
