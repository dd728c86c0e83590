//! Tracks the *omitted* fields: those that were removed from a provisioning file.
//!
//! A field is part of an *entry*, which is one bucket, policy, user, group or access key. The
//! access that an omitted field has granted is *withdrawn*. Each withdrawal is recorded, so that a
//! file that has the field again undoes the withdrawal, but no change of an administrator.
//!
//! A cluster can be provisioned by several files, which are distinguished by their paths. A field
//! belongs to the file that applied it last. Two paths count as the same file if they have the same
//! file name and at least one entry in common, as happens with two checkouts of a repository.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use serde::{Deserialize, Serialize};

use crate::fields::{self, EntryFields, FileEntries, FileSection, field};

/// The name under which the entry itself is tracked, beside its fields.
const ENTRY: &str = "";

/// The omitted fields of all files.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OmittedFields {
    /// For each entry and each of its fields, the path of the file that the field belongs to.
    files: BTreeMap<String, BTreeMap<String, String>>,
    /// The last values of the omitted fields.
    values: FileEntries,
    /// The values that withdrawals have left. A disabled account has all its last values here, and
    /// under [`ENTRY`] the time at which it was disabled.
    withdrawn: FileEntries,
}

impl OmittedFields {
    /// Records that the file `name` now has these entries. `applied` has the earlier values.
    pub(crate) fn record(&mut self, name: &str, entries: &FileEntries, applied: [&FileEntries; 2]) {
        let owners = entries.keys().filter_map(|key| self.files.get(key)?.get(ENTRY));
        let is_version = |old: &&String| Path::new(old).file_name() == Path::new(name).file_name();
        for old in owners.filter(is_version).cloned().collect::<BTreeSet<_>>() {
            self.rename(&old, name);
        }
        for (key, files) in &mut self.files {
            for (field, _) in files.extract_if(.., |_, file| file == name) {
                let values = applied.iter().filter_map(|all| all.get(key)?.get(&field));
                let values = values.flatten().cloned().collect();
                self.values.entry(key.clone()).or_default().insert(field, values);
            }
        }
        for (key, fields) in entries {
            let files = self.files.entry(key.clone()).or_default();
            let values = self.values.entry(key.clone()).or_default();
            let withdrawn = self.withdrawn.entry(key.clone()).or_default();
            for field in fields.keys().map(String::as_str).chain([ENTRY]) {
                files.insert(field.to_owned(), name.to_owned());
                values.remove(field);
                withdrawn.remove(field);
            }
        }
        self.files.retain(|_, files| !files.is_empty());
        self.values.retain(|_, values| !values.is_empty());
        self.withdrawn.retain(|_, values| !values.is_empty());
    }

    /// Keeps only the entries whose omitted fields differ from those in `before`. Of these, it
    /// keeps the ones that `is_own` accepts, and the disabled accounts that are in a file again.
    pub(crate) fn since(mut self, before: &Self, is_own: impl Fn(&str) -> bool) -> Self {
        self.values.retain(|key, fields| {
            before.values.get(key) != Some(&*fields)
                && (is_own(key) || before.disabled_account(key).is_some())
        });
        self.withdrawn.retain(|key, _| self.values.contains_key(key));
        self
    }

    /// Whether the entry was last applied from exactly this path.
    pub(crate) fn belongs_to(&self, key: &str, path: &str) -> bool {
        self.files.get(key).and_then(|files| files.get(ENTRY)).is_some_and(|file| file == path)
    }

    /// Records that an omitted account is disabled with a change that has the time `micros`.
    pub fn record_disabled(&mut self, section: FileSection, name: &str, micros: u64) {
        let key = section.key(name);
        let mut left = self.values.get(&key).cloned().unwrap_or_default();
        left.extend(self.withdrawn.remove(&key).unwrap_or_default());
        left.insert(ENTRY.to_owned(), BTreeSet::from([micros.to_string()]));
        self.withdrawn.insert(key, left);
    }

    /// Records that `item` is removed from an omitted list of policies or members.
    pub fn record_removed(&mut self, section: FileSection, name: &str, field: &str, item: &str) {
        let key = section.key(name);
        let listed = self.values.get(&key).and_then(|fields| fields.get(field)).cloned();
        let left = self.withdrawn.entry(key).or_default().entry(field.to_owned());
        left.or_insert(listed.unwrap_or_default()).remove(item);
    }

    /// Records the stored text that replaces an omitted bucket policy; `None` if it is removed.
    pub fn record_bucket_policy(&mut self, bucket: &str, left: Option<&str>) {
        let withdrawn = self.withdrawn.entry(FileSection::Buckets.key(bucket)).or_default();
        withdrawn.insert(field::POLICY.to_owned(), BTreeSet::from([fields::hash(&left)]));
    }

    /// Adds the withdrawals that were recorded in `other`.
    pub fn add_withdrawals(&mut self, other: &Self) {
        self.withdrawn.extend(other.withdrawn.clone());
    }

    /// Makes the withdrawals final, so that a reverted file does not undo them.
    pub fn forget_withdrawals(&mut self) {
        self.withdrawn.clear();
    }

    /// Whether the account's last change, at `updated_micros`, was its withdrawal.
    #[must_use]
    pub fn has_disabled(&self, section: FileSection, name: &str, updated_micros: u64) -> bool {
        let times = self.withdrawn(&section.key(name)).and_then(|left| left.get(ENTRY));
        times.is_some_and(|times| times.contains(&updated_micros.to_string()))
    }

    /// The values that withdrawals have left in an entry.
    pub(crate) fn withdrawn(&self, key: &str) -> Option<&EntryFields> {
        self.withdrawn.get(key)
    }

    /// The last values of an account that a withdrawal has disabled.
    pub(crate) fn disabled_account(&self, key: &str) -> Option<&EntryFields> {
        self.withdrawn(key).filter(|left| left.contains_key(ENTRY))
    }

    /// Gives the fields of one file to another.
    pub(crate) fn rename(&mut self, old: &str, new: &str) {
        let files = self.files.values_mut().flat_map(BTreeMap::values_mut);
        files.filter(|file| *file == old).for_each(|file| new.clone_into(file));
    }

    /// Whether an omitted entry had the same secret key as `wanted`.
    pub(crate) fn had_secret(&self, key: &str, wanted: Option<&EntryFields>) -> bool {
        let old = self.values.get(key).and_then(|fields| fields.get(field::SECRET));
        let new = wanted.and_then(|fields| fields.get(field::SECRET));
        old.zip(new).is_some_and(|(old, new)| !old.is_disjoint(new))
    }

    /// Forgets the omitted fields, except for the hashes of secret keys. Those are kept so that an
    /// account is recognized if it returns to a file.
    pub fn dismiss(&mut self) {
        self.values.retain(|_, fields| {
            fields.retain(|name, _| name == field::SECRET);
            !fields.is_empty()
        });
    }

    /// The entries with omitted fields: buckets, groups, policies, access keys, and then users.
    pub fn entries(&self) -> impl Iterator<Item = OmittedEntry<'_>> {
        self.values.iter().filter_map(|(key, fields)| {
            let (section, name) = FileSection::split(key)?;
            let is_whole = fields.contains_key(ENTRY) && !self.files.contains_key(key);
            Some(OmittedEntry { section, name, is_whole, fields })
        })
    }
}

/// The omitted fields of one entry.
pub struct OmittedEntry<'a> {
    /// The list that it was in.
    pub section: FileSection,
    /// Its name.
    pub name: &'a str,
    /// Whether no file has the entry any more.
    pub is_whole: bool,
    fields: &'a EntryFields,
}

impl OmittedEntry<'_> {
    /// The names in a list, or the hashes of a value; `None` unless the field is omitted.
    #[must_use]
    pub fn names(&self, field: &str) -> Option<&BTreeSet<String>> {
        self.fields.get(field)
    }

    /// Whether the field is omitted, and had this value.
    #[must_use]
    pub fn had(&self, field: &str, value: impl Serialize) -> bool {
        self.names(field).is_some_and(|hashes| hashes.contains(&fields::hash(&(self.name, value))))
    }
}
