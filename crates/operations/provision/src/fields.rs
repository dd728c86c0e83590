//! The fields of a manifest in the form that a cluster stores: names and hashes, but no secrets.
//!
//! A *manifest* here is a parsed provisioning file.
//!
//! The hashes must stay the same between releases. Otherwise unchanged fields would look edited
//! after an upgrade, and be applied again. A test therefore pins the hashes.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use sha2::{Digest as _, Sha256};

use crate::manifest::{Located, Manifest, SettingSpec};

/// For each field of an entry, the names in its list or the hash of its value.
pub(crate) type EntryFields = BTreeMap<String, BTreeSet<String>>;

/// The entries of a file by kind and name.
pub(crate) type FileEntries = BTreeMap<String, EntryFields>;

/// The list of a file that an entry is in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FileSection {
    /// `buckets`.
    Buckets,
    /// `policies`.
    Policies,
    /// `users`.
    Users,
    /// `groups`.
    Groups,
    /// `svcaccts`.
    AccessKeys,
    /// `tiers`.
    Tiers,
}

impl FileSection {
    pub(crate) fn key(self, name: &str) -> String {
        let section = match self {
            Self::Buckets => "buckets",
            Self::Policies => "policies",
            Self::Users => "users",
            Self::Groups => "groups",
            Self::AccessKeys => "svcaccts",
            Self::Tiers => "tiers",
        };
        format!("{section}/{name}")
    }

    /// The reverse of [`Self::key`].
    pub(crate) fn split(key: &str) -> Option<(Self, &str)> {
        let all = [
            Self::Buckets,
            Self::Policies,
            Self::Users,
            Self::Groups,
            Self::AccessKeys,
            Self::Tiers,
        ];
        all.into_iter().find_map(|section| Some((section, key.strip_prefix(&section.key(""))?)))
    }
}

/// The stored names of fields. Buckets use [`SettingSpec::field`].
pub mod field {
    /// The secret key, from any of its sources.
    pub const SECRET: &str = "secret";
    /// A policy document, or the names of the attached policies.
    pub const POLICY: &str = "policy";
    /// The user of an access key.
    pub const OWNER: &str = "user";
    /// The members of a group.
    pub const MEMBERS: &str = "members";
    /// Whether a user, group or access key is enabled.
    pub const ENABLED: &str = "enabled";
    /// All settings of a tier.
    pub const SETTINGS: &str = "settings";
}

impl SettingSpec {
    /// The stored name of the field, which is the same for all ways to write a setting.
    #[must_use]
    pub fn field(&self) -> &str {
        match self {
            Self::Xml { file, .. } => file.trim_end_matches(".xml"),
            Self::Policy(_) | Self::Anonymous(_) => field::POLICY,
            Self::Versioning(_) => "versioning",
            Self::ObjectLock(_) => "object-lock",
            Self::Quota(_) | Self::EvictingQuota(_) => "quota",
            Self::DropsLeadingSlash(_) => "leading-slash",
        }
    }
}

pub(crate) fn entries(manifest: &Manifest) -> FileEntries {
    let mut all = FileEntries::new();
    for bucket in &manifest.buckets {
        let mut entry = FieldRecorder::new(&mut all, FileSection::Buckets, &bucket.name.value);
        for setting in &bucket.settings {
            entry.add_value(setting.value.field(), Some(&setting.value));
        }
    }
    for policy in &manifest.policies {
        let mut entry = FieldRecorder::new(&mut all, FileSection::Policies, &policy.name.value);
        entry.add_value(field::POLICY, Some(&policy.policy));
    }
    for user in &manifest.users {
        let mut entry = FieldRecorder::new(&mut all, FileSection::Users, &user.name.value);
        entry.add_value(field::SECRET, user.secret.as_ref());
        entry.add_value(field::ENABLED, user.is_enabled);
        entry.add_names(field::POLICY, user.policies.as_ref());
    }
    for group in &manifest.groups {
        let mut entry = FieldRecorder::new(&mut all, FileSection::Groups, &group.name.value);
        entry.add_value(field::ENABLED, group.is_enabled);
        entry.add_names(field::POLICY, group.policies.as_ref());
        entry.add_names(field::MEMBERS, group.members.as_ref());
    }
    for key in &manifest.access_keys {
        let mut entry = FieldRecorder::new(&mut all, FileSection::AccessKeys, &key.name.value);
        entry.add_value(field::SECRET, key.secret.as_ref());
        entry.add_value(field::ENABLED, key.is_enabled);
        entry.add_value(field::POLICY, key.policy.as_ref());
        entry.add_value(field::OWNER, Some(&key.user));
    }
    for Located { value: tier, .. } in &manifest.tiers {
        let mut entry = FieldRecorder::new(&mut all, FileSection::Tiers, &tier.name);
        entry.add_value(field::SETTINGS, Some(tier));
    }
    all
}

pub(crate) fn hash(value: &impl Serialize) -> String {
    let json = serde_json::to_vec(value).expect("all keys are strings");
    hex::encode(&Sha256::digest(json)[..16])
}

struct FieldRecorder<'a> {
    name: &'a str,
    fields: &'a mut EntryFields,
}

impl<'a> FieldRecorder<'a> {
    fn new(all: &'a mut FileEntries, section: FileSection, name: &'a str) -> Self {
        Self { name, fields: all.entry(section.key(name)).or_default() }
    }

    /// The hash covers the entry's name, so that equal passwords do not look equal.
    fn add_value(&mut self, field: &str, value: Option<impl Serialize>) {
        if let Some(value) = value {
            self.fields.insert(field.to_owned(), BTreeSet::from([hash(&(self.name, value))]));
        }
    }

    fn add_names(&mut self, field: &str, names: Option<&Located<BTreeSet<String>>>) {
        self.fields.extend(names.map(|names| (field.to_owned(), names.value.clone())));
    }
}
