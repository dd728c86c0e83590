//! Reduces the provisioning file that a node starts with to its *edits*: the fields that differ
//! from the file that was applied before. Applying only those keeps an administrator's changes.
//!
//! A *manifest* here is a parsed provisioning file.

use std::collections::BTreeSet;

use holdfast_iam::{
    Policy,
    directory::{Directory, SortedNames, UserOrGroup},
};
use holdfast_provision::{
    AccessKeySpec, AnonymousAccess, BucketSpec, EntryEdits, FileSection, GroupSpec, Located,
    Manifest, PolicySpec, ProvisionHistory, SettingSpec, StartupFile, UserSpec, field,
};

use super::buckets::{StoredSettings, canonical_policy, policy_in};

/// A node's file, and the history of applied files that it is compared with.
pub(super) struct FileEdits<'a> {
    pub(super) history: &'a ProvisionHistory,
    pub(super) file: &'a StartupFile,
}

/// Each `reduce_` method drops the fields that are not applied, or returns false to drop the entry.
impl FileEdits<'_> {
    pub(super) fn reduce_bucket(
        &self,
        spec: &mut BucketSpec,
        stored: Option<&StoredSettings>,
    ) -> bool {
        let edits = self.compare(FileSection::Buckets, &spec.name.value);
        let Some(stored) = stored else {
            // If the history is incomplete, or the entry was removed from the file and added again,
            // a missing bucket may be one that an administrator deleted. Creating it again is
            // harmless unless it is public.
            let is_private = !spec.settings.iter().any(|setting| is_public(&setting.value));
            return edits.is_new() || (!edits.is_known && is_private);
        };
        let has_deny = policy_in(stored).is_some_and(|policy| policy.has_deny());
        let is_withdrawn = edits.has_withdrawn_policy(canonical_policy(stored).as_deref());
        spec.settings.retain(|Located { value, .. }| match value {
            SettingSpec::Anonymous(AnonymousAccess::None) => edits.may_be_edited(value.field()),
            SettingSpec::Anonymous(_) if is_withdrawn && !has_deny => true,
            SettingSpec::Policy(_) if is_withdrawn => true,
            _ => edits.applies(value.field(), has_deny && value.field() == field::POLICY),
        });
        true
    }

    /// Whether to add a tier or, if it `exists`, to change it.
    pub(super) fn applies_tier(&self, name: &str, exists: bool) -> bool {
        let edits = self.compare(FileSection::Tiers, name);
        if exists { edits.applies(field::SETTINGS, true) } else { edits.is_new() }
    }

    /// The manifest with only the edits of its policies, users, groups and access keys.
    pub(super) fn identities(&self, manifest: &Manifest, directory: &Directory) -> Manifest {
        let mut reduced = manifest.clone();
        let members = directory.members();
        let mut removed_policies = BTreeSet::new();
        reduced.policies.retain(|spec| {
            let is_kept = self.reduce_policy(spec, directory);
            // A policy that an administrator has deleted is dropped from the file's lists of
            // policies, unless it has a Deny. In that case it stays listed and applying the file
            // fails, so that nobody gets the other policies without the Deny.
            if !is_kept
                && directory.policy(&spec.name.value).is_none()
                && Policy::stored(&spec.policy.json).is_ok_and(|policy| !policy.has_deny())
            {
                removed_policies.insert(spec.name.value.clone());
            }
            is_kept
        });
        let mut removed_users = BTreeSet::new();
        reduced.users.retain_mut(|spec| {
            let is_kept = self.reduce_user(spec, directory);
            if !is_kept {
                removed_users.insert(spec.name.value.clone());
            }
            is_kept
        });
        reduced.groups.retain_mut(|spec| {
            let stored = members.get(spec.name.value.as_str()).map(Vec::as_slice);
            self.reduce_group(spec, directory, stored.unwrap_or_default())
        });
        for wanted in reduced.groups.iter_mut().filter_map(|spec| spec.members.as_mut()) {
            wanted.value.retain(|user| !removed_users.contains(user));
        }
        let of_users = reduced.users.iter_mut().map(|spec| &mut spec.policies);
        let of_groups = reduced.groups.iter_mut().map(|spec| &mut spec.policies);
        for wanted in of_users.chain(of_groups).flatten() {
            wanted.value.retain(|policy| !removed_policies.contains(policy));
        }
        reduced.access_keys.retain_mut(|spec| {
            !removed_users.contains(&spec.user) && self.reduce_key(spec, directory)
        });
        reduced
    }

    fn reduce_policy(&self, spec: &PolicySpec, directory: &Directory) -> bool {
        let edits = self.compare(FileSection::Policies, &spec.name.value);
        match directory.policy(&spec.name.value) {
            Some(stored) => edits.applies(field::POLICY, stored.policy.has_deny()),
            None => edits.is_new(),
        }
    }

    fn reduce_user(&self, spec: &mut UserSpec, directory: &Directory) -> bool {
        let edits = self.compare(FileSection::Users, &spec.name.value);
        if let Some(attached) =
            ldap_policies(directory, &UserOrGroup::User(spec.name.value.clone()))
        {
            merge_policies(&edits, spec.policies.as_mut(), &attached, directory);
            return true;
        }
        let Some(stored) = directory.user(&spec.name.value) else { return edits.is_new() };
        spec.secret.take_if(|_| !edits.applies(field::SECRET, true));
        spec.is_enabled.take_if(|is_enabled| !applies_state(&edits, *is_enabled));
        merge_policies(&edits, spec.policies.as_mut(), &stored.policies, directory);
        true
    }

    fn reduce_group(&self, spec: &mut GroupSpec, directory: &Directory, members: &[&str]) -> bool {
        let edits = self.compare(FileSection::Groups, &spec.name.value);
        if let Some(attached) =
            ldap_policies(directory, &UserOrGroup::Group(spec.name.value.clone()))
        {
            merge_policies(&edits, spec.policies.as_mut(), &attached, directory);
            return true;
        }
        let Some(stored) = directory.group(&spec.name.value) else { return edits.is_new() };
        let has_deny = stored.policies.iter().any(|name| denies(directory, name));
        // Disabling a group with a Deny can grant access, just like enabling one.
        spec.is_enabled.take_if(|is_enabled| !applies_state(&edits, *is_enabled || has_deny));
        if let Some(wanted) = &mut spec.members {
            let members = members.iter().copied().map(str::to_owned).collect();
            wanted.value = edits.merge(field::MEMBERS, members, |_| has_deny);
        }
        merge_policies(&edits, spec.policies.as_mut(), &stored.policies, directory);
        true
    }

    fn reduce_key(&self, spec: &mut AccessKeySpec, directory: &Directory) -> bool {
        let edits = self.compare(FileSection::AccessKeys, &spec.name.value);
        let Some(stored) = directory.key(&spec.name.value) else { return edits.is_new() };
        if stored.parent != directory.parent(&spec.user) {
            // The key belongs to another user. If this is an edit, keep the entry, so that it is
            // refused later with its line number.
            return edits.applies(field::OWNER, false);
        }
        let has_deny = stored.policy.as_deref().is_some_and(Policy::has_deny);
        spec.secret.take_if(|_| !edits.applies(field::SECRET, true));
        spec.policy.take_if(|_| !edits.applies(field::POLICY, has_deny));
        spec.is_enabled.take_if(|is_enabled| !applies_state(&edits, *is_enabled));
        true
    }

    fn compare(&self, section: FileSection, name: &str) -> EntryEdits<'_> {
        self.history.compare(self.file, section, name)
    }
}

fn applies_state(edits: &EntryEdits<'_>, may_grant: bool) -> bool {
    if may_grant {
        edits.applies(field::ENABLED, true)
    } else {
        edits.may_be_edited(field::ENABLED)
    }
}

fn merge_policies(
    edits: &EntryEdits<'_>,
    wanted: Option<&mut Located<BTreeSet<String>>>,
    attached: &SortedNames,
    directory: &Directory,
) {
    if let Some(wanted) = wanted {
        let attached = attached.iter().map(ToString::to_string).collect();
        wanted.value = edits.merge(field::POLICY, attached, |name| denies(directory, name));
    }
}

/// The policies of an LDAP user or group; `None` if the name is not a DN.
pub(super) fn ldap_policies(directory: &Directory, holder: &UserOrGroup) -> Option<SortedNames> {
    holder.dn()?;
    Some(directory.external().attached(holder).map(|it| it.policies.clone()).unwrap_or_default())
}

pub(super) fn denies(directory: &Directory, policy: &str) -> bool {
    directory.policy(policy).is_some_and(|named| named.policy.has_deny())
}

fn is_public(setting: &SettingSpec) -> bool {
    match setting {
        SettingSpec::Anonymous(access) => *access != AnonymousAccess::None,
        SettingSpec::Policy(json) => Policy::stored(json).is_ok_and(|policy| policy.is_public()),
        _ => false,
    }
}
