//! Finds and withdraws the access that remains from *omitted* fields: those that a provisioning
//! file once had and no longer has.
//!
//! A grant is reported only while the cluster still has the value from the file. If a secret key or
//! bucket policy differs from that value, an administrator has changed it, so the account or policy
//! is left alone. A policy or group membership with a Deny is never withdrawn, because that could
//! widen access.

use holdfast_engine_api::StoreError;
use holdfast_iam::{
    Dialect, Policy,
    directory::{Change, Directory, UserOrGroup},
};
use holdfast_provision::{
    AnonymousAccess, Difference, FileSection, OmittedEntry, OmittedFields, SettingSpec, field,
};
use holdfast_s3_gateway::admin::{bucket_documents::POLICY, error::AdminResult};

use super::{
    buckets::{StoredSettings, policy_in},
    edits::{denies, ldap_policies},
};
use crate::{operations::Admin, users::refusal};

/// Access that an earlier file granted, and that the current file no longer lists.
pub(super) struct OmittedGrant {
    subject: String,
    /// What the subject has, such as `policy readwrite`; empty if it is the account itself.
    object: String,
    has_deny: bool,
    withdrawal: Withdrawal,
}

enum Withdrawal {
    Identity(Change),
    BucketPolicy { bucket: String, text: String },
}

impl OmittedGrant {
    pub(super) fn describe(&self) -> String {
        let Self { subject, object, .. } = self;
        match (object.is_empty(), self.has_deny) {
            (true, _) => subject.clone(),
            (false, false) => format!("{subject} has {object}"),
            (false, true) => format!("{subject} has {object}, with a Deny that --prune keeps"),
        }
    }

    /// The change that withdraws this grant; `None` if the grant has a Deny and is therefore kept.
    pub(super) fn difference(&self) -> Option<Difference> {
        let action = format!("remove {}", self.object).trim_end().to_owned();
        let difference = Difference { subject: self.subject.clone(), action, old: None, new: None };
        (!self.has_deny).then_some(difference)
    }
}

pub(super) async fn find(admin: &Admin, omitted: &OmittedFields) -> AdminResult<Vec<OmittedGrant>> {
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
        grants.extend(of_identities(omitted, &*admin.users.directory().await?));
    }
    Ok(grants)
}

/// Withdraws the `grants` that [`find`] has returned for `omitted`.
pub(super) async fn withdraw(
    admin: &Admin,
    omitted: &OmittedFields,
    grants: &[OmittedGrant],
) -> AdminResult<()> {
    let mut has_identities = false;
    for grant in grants.iter().filter(|grant| !grant.has_deny) {
        let Withdrawal::BucketPolicy { bucket, text } = &grant.withdrawal else {
            has_identities = true;
            continue;
        };
        let edit = |texts: &mut StoredSettings| {
            texts.retain(|name, stored| name != POLICY.setting || stored != text);
            Ok(())
        };
        admin.store.configure(bucket, &edit).await?;
    }
    if !has_identities {
        return Ok(());
    }
    // Each attempt looks at the stored users again, so that it keeps a concurrent change.
    let edit = |directory: &mut Directory, now| {
        for grant in of_identities(omitted, directory).into_iter().filter(|it| !it.has_deny) {
            if let Withdrawal::Identity(change) = grant.withdrawal {
                directory.change_in_batch(Dialect::Aws, change, now)?;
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
    Some(OmittedGrant {
        subject: format!("bucket {}", entry.name),
        object: if policy.is_public() { "a public policy" } else { "a policy" }.to_owned(),
        has_deny: policy.has_deny(),
        withdrawal: Withdrawal::BucketPolicy { bucket: entry.name.to_owned(), text },
    })
}

/// Finds the omitted grants of users, groups and access keys. A user comes after their memberships
/// and access keys, because removing the user removes those too.
fn of_identities(omitted: &OmittedFields, directory: &Directory) -> Vec<OmittedGrant> {
    let mut grants = Vec::new();
    for entry in omitted.entries() {
        let name = entry.name.to_owned();
        let is_of_file = entry.is_whole
            && directory.secret_matches(&name, |secret| entry.had(field::SECRET, secret));
        let account = |kind: &str, change| OmittedGrant {
            subject: format!("{kind} {}", entry.name),
            object: String::new(),
            has_deny: false,
            withdrawal: Withdrawal::Identity(change),
        };
        match entry.section {
            FileSection::Users if is_of_file && directory.user(&name).is_some() => {
                grants.push(account("user", Change::RemoveUser { user: name }));
            }
            FileSection::AccessKeys if is_of_file && directory.key(&name).is_some() => {
                grants.push(account("access key", Change::RemoveKey { access_key: name }));
            }
            FileSection::Users => {
                grants.extend(attachments(&entry, &UserOrGroup::User(name), directory));
            }
            FileSection::Groups => {
                grants.extend(memberships(&entry, directory));
                grants.extend(attachments(&entry, &UserOrGroup::Group(name), directory));
            }
            FileSection::Buckets | FileSection::Policies | FileSection::AccessKeys => {}
        }
    }
    grants
}

fn attachments(
    entry: &OmittedEntry<'_>,
    holder: &UserOrGroup,
    directory: &Directory,
) -> Vec<OmittedGrant> {
    let (kind, local) = match holder {
        UserOrGroup::User(name) => ("user", directory.user(name).map(|it| &it.policies)),
        UserOrGroup::Group(name) => ("group", directory.group(name).map(|it| &it.policies)),
    };
    let attached = ldap_policies(directory, holder).or_else(|| local.cloned()).unwrap_or_default();
    let is_granted = |name: &&String| {
        attached.iter().any(|it| **it == ***name)
            && directory.policy(name).is_some_and(|named| named.policy.has_allow())
    };
    let grant = |name: &String| OmittedGrant {
        subject: format!("{kind} {}", entry.name),
        object: format!("policy {name}"),
        has_deny: denies(directory, name),
        withdrawal: Withdrawal::Identity(Change::Detach {
            holder: holder.clone(),
            policies: vec![name.clone()],
        }),
    };
    entry.names(field::POLICY).into_iter().flatten().filter(is_granted).map(grant).collect()
}

fn memberships(entry: &OmittedEntry<'_>, directory: &Directory) -> Vec<OmittedGrant> {
    let Some(group) = directory.group(entry.name) else { return Vec::new() };
    let is_member = |name: &&String| {
        directory.user(name).is_some_and(|user| user.groups.iter().any(|it| **it == *entry.name))
    };
    let grant = |name: &String| OmittedGrant {
        subject: format!("group {}", entry.name),
        object: format!("member {name}"),
        has_deny: group.policies.iter().any(|policy| denies(directory, policy)),
        withdrawal: Withdrawal::Identity(Change::RemoveMembers {
            group: entry.name.to_owned(),
            users: vec![name.clone()],
        }),
    };
    entry.names(field::MEMBERS).into_iter().flatten().filter(is_member).map(grant).collect()
}
