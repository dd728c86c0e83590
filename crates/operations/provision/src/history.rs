//! The record of applied files. It decides whether a starting node's file is new, reverted or
//! stale, and which of its fields have changed. See docs/internals/format/directory.md.
//!
//! A *digest* is the hash of a file's text and secrets. An *entry* is one bucket, policy, user,
//! group or access key. A field is *omitted* if it was removed from a file. The record is
//! *incomplete* if the fields of the earlier files are unknown.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::view::SecretText;
use serde::{Deserialize, Serialize};

use crate::{
    fields::{self, EntryFields, FileEntries, FileSection, field},
    manifest::Manifest,
    omitted::OmittedFields,
};

/// The most digests that are kept, which together take 350 kB. The oldest are dropped first.
const DIGESTS_MAX: usize = 10_000;

/// The file that a node starts with.
pub struct StartupFile {
    name: String,
    node: Option<String>,
    version: FileVersion,
    entries: FileEntries,
}

impl StartupFile {
    /// Describes the file `name` that `node` starts with. `node` must stay the same across
    /// restarts, and be unique among the nodes of the primary and the standby site.
    #[must_use]
    pub fn new(name: &str, manifest: &Manifest, node: Option<String>) -> Self {
        let entries = fields::entries(manifest);
        let content = fields::hash(&entries);
        let version = FileVersion { digest: manifest.digest.clone(), content };
        Self { name: name.to_owned(), node, version, entries }
    }

    /// Whether the file has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct FileVersion {
    digest: SecretText,
    /// The hash of the entries, which ignores comments, order and formatting.
    content: String,
}

/// The files that a cluster has applied.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProvisionHistory {
    /// The digests of the applied files, oldest first. The older release 5271ca85 (a commit hash)
    /// keeps only this field.
    applied: Vec<SecretText>,
    /// The last file that was applied at startup.
    current: Option<FileVersion>,
    /// The fields that were applied at startup.
    startup: FileEntries,
    /// The fields from `adminctl apply`. They are kept apart from `startup`. Otherwise an unchanged
    /// startup file would differ from the record, and the next start would undo the manual changes.
    manual: FileEntries,
    /// The content hash of the file that each node last started with.
    nodes: BTreeMap<String, String>,
    /// Whether the fields of the earlier files are known; `None` if only digests are stored.
    is_complete: Option<bool>,
    /// Whether an import has replaced users and settings since `current` was applied.
    is_imported: bool,
    /// Whether edits may have been skipped, because the earlier fields were unknown.
    pub has_skipped_edits: bool,
    /// The name of the startup file; `None` if an older release has written the record.
    startup_name: Option<String>,
    /// The fields that the files no longer have.
    pub omitted: OmittedFields,
}

impl ProvisionHistory {
    /// The replacement of a record that cannot be decrypted.
    #[must_use]
    pub fn lost() -> Self {
        Self { is_complete: Some(false), ..Self::default() }
    }

    /// Whether an edit of the file can be distinguished from an administrator's change.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_complete.unwrap_or(self.applied.is_empty())
    }

    /// Whether the file has changes to apply. After an import, it always has. Otherwise, a version
    /// that was applied earlier counts only if the node's file was reverted to it, which means that
    /// the node last started with the current version.
    #[must_use]
    pub fn is_change(&self, file: &StartupFile) -> bool {
        if self.is_imported {
            return true;
        }
        let content = Some(&file.version.content);
        if content == self.current_content() || content == self.previous_content(file) {
            return false;
        }
        let position = self.position(&file.version);
        position.is_none() || (self.had_current(file) && position < self.current_position())
    }

    /// Whether the file has the entries that were last applied at startup.
    #[must_use]
    pub fn is_current(&self, file: &StartupFile) -> bool {
        self.current_content() == Some(&file.version.content)
    }

    /// Records a start with a file that is not a change.
    pub fn record_skipped(&mut self, file: &StartupFile) {
        if self.is_current(file) {
            self.record_startup_name(file);
        }
        let current = self.current_position();
        match self.position(&file.version) {
            // Add the digest, so that nodes of the older release 5271ca85 skip this file too.
            None => self.insert_digest(current.unwrap_or(0), &file.version.digest),
            // `adminctl apply` or a node of release 5271ca85 has applied this file after the
            // current one.
            position if position > current => self.make_current(file),
            Some(_) => {}
        }
        self.record_node(file);
    }

    /// Records that the changes of a file were applied at startup.
    pub fn record_applied(&mut self, file: &StartupFile) {
        self.has_skipped_edits |= !self.is_complete();
        self.applied.retain(|digest| *digest != file.version.digest);
        self.insert_digest(self.applied.len(), &file.version.digest);
        self.make_current(file);
        self.record_node(file);
    }

    /// Records an `adminctl apply` of the file `name`. A file without a name, as from standard
    /// input, does not replace an earlier file, so the fields that it lacks do not count as
    /// omitted.
    pub fn record_manual(&mut self, name: Option<&str>, manifest: &Manifest) {
        let entries = fields::entries(manifest);
        // A copy of the startup file is recorded under the startup file's name. Otherwise, fields
        // that are later removed from the startup file would not count as omitted.
        let is_copy = self.current_content() == Some(&fields::hash(&entries));
        let startup_name = self.startup_name.as_deref().filter(|_| is_copy);
        let name = startup_name.or(name).unwrap_or(&manifest.digest.0);
        self.omitted.record(name, &entries, [&self.startup, &self.manual]);
        self.has_skipped_edits = false;
        self.is_complete = Some(self.is_complete());
        if !self.applied.contains(&manifest.digest) {
            self.insert_digest(self.applied.len(), &manifest.digest);
        }
        for (key, fields) in entries {
            self.manual.entry(key).or_default().extend(fields);
        }
    }

    /// Whether there is a previous startup file, and no node of `cluster` last started with it.
    #[must_use]
    pub fn is_from_other_site(&self, cluster: &str) -> bool {
        let mut own = self.nodes.iter().filter(|(node, _)| node.starts_with(cluster));
        self.current_content().is_some_and(|current| !own.any(|(_, content)| content == current))
    }

    /// The fields that `file` drops from the previous startup file. There are none if that file is
    /// from another site, because a promoted standby must not lock out the primary's users.
    #[must_use]
    pub fn dropped_at_startup(&self, file: &StartupFile, cluster: &str) -> OmittedFields {
        if self.is_from_other_site(cluster) {
            return OmittedFields::default();
        }
        let mut after = self.clone();
        after.record_applied(file);
        after.omitted.since(&self.omitted, |key| self.startup.contains_key(key))
    }

    /// The fields that `manifest` drops from the file that was last applied from the path `name`. A
    /// namesake in another directory drops none, because it may be the file of another team.
    #[must_use]
    pub fn dropped_manually(&self, name: Option<&str>, manifest: &Manifest) -> OmittedFields {
        let is_own = |key: &str| name.is_some_and(|path| self.omitted.belongs_to(key, path));
        let mut after = self.clone();
        after.record_manual(name, manifest);
        after.omitted.since(&self.omitted, is_own)
    }

    /// Records that an import has replaced users and settings. The next startup file is then
    /// applied to the existing entries as if no file had set their fields before.
    pub fn record_import(&mut self, manifest: &Manifest) {
        self.is_complete = Some(self.is_complete());
        self.is_imported = true;
        self.applied.retain(|digest| *digest != manifest.digest);
    }

    /// Compares an entry of the file with its last applied state.
    #[must_use]
    pub fn compare<'a>(
        &'a self,
        file: &'a StartupFile,
        section: FileSection,
        name: &str,
    ) -> EntryEdits<'a> {
        let key = section.key(name);
        let startup = self.startup.get(&key);
        let manual = self.manual.get(&key);
        let wanted = file.entries.get(&key);
        let was_applied = self.position(&file.version).is_some();
        let disabled = self.omitted.disabled_account(&key);
        EntryEdits {
            is_known: startup.or(manual).is_some(),
            is_complete: self.is_complete(),
            is_returning: !self.is_imported
                && (was_applied || self.omitted.had_secret(&key, wanted)),
            is_disabled: disabled.is_some(),
            wanted,
            withdrawn: self.omitted.withdrawn(&key).filter(|_| !self.is_imported),
            startup: disabled.or(startup).filter(|_| !self.is_imported),
            manual: manual.filter(|_| !self.is_imported),
        }
    }

    fn make_current(&mut self, file: &StartupFile) {
        self.record_startup_name(file);
        self.omitted.record(&file.name, &file.entries, [&self.startup, &self.manual]);
        // Forget the entries that the file lacks only if this node had the current file. Otherwise
        // they may belong to another node's file.
        if self.had_current(file) {
            let is_kept = |key: &String| file.entries.contains_key(key);
            self.manual.retain(|key, _| is_kept(key) || !self.startup.contains_key(key));
            self.startup.retain(|key, _| is_kept(key));
        }
        for (key, fields) in &file.entries {
            let old = self.startup.insert(key.clone(), fields.clone()).unwrap_or_default();
            if let Some(manual) = self.manual.get_mut(key) {
                manual.retain(|field, _| old.get(field) == fields.get(field));
            }
        }
        self.current = Some(file.version.clone());
        self.is_complete = Some(true);
        self.is_imported = false;
    }

    fn record_startup_name(&mut self, file: &StartupFile) {
        match self.startup_name.replace(file.name.clone()) {
            Some(old) if self.is_current(file) || self.had_current(file) => {
                self.omitted.rename(&old, &file.name);
            }
            // The old name belongs to the file of another node or site, so its fields are not
            // transferred to this file.
            Some(_) => {}
            None => self.omitted.record(&file.name, &self.startup, [&self.startup, &self.manual]),
        }
    }

    fn record_node(&mut self, file: &StartupFile) {
        self.nodes.extend(file.node.clone().map(|node| (node, file.version.content.clone())));
    }

    fn insert_digest(&mut self, position: usize, digest: &SecretText) {
        self.applied.insert(position, digest.clone());
        self.applied.drain(..self.applied.len().saturating_sub(DIGESTS_MAX));
    }

    fn had_current(&self, file: &StartupFile) -> bool {
        self.current.is_some() && self.previous_content(file) == self.current_content()
    }

    fn previous_content(&self, file: &StartupFile) -> Option<&String> {
        self.nodes.get(file.node.as_ref()?)
    }

    fn current_content(&self) -> Option<&String> {
        self.current.as_ref().map(|version| &version.content)
    }

    fn current_position(&self) -> Option<usize> {
        self.position(self.current.as_ref()?)
    }

    fn position(&self, version: &FileVersion) -> Option<usize> {
        self.applied.iter().position(|digest| *digest == version.digest)
    }
}

/// The differences between an entry and its last applied state.
pub struct EntryEdits<'a> {
    /// Whether an applied file had the entry.
    pub is_known: bool,
    is_complete: bool,
    /// Whether this version of the file was applied before, or the entry is an account that was
    /// omitted and is now back with its former secret key.
    is_returning: bool,
    /// Whether the entry is an account that was disabled when it was omitted. It is compared with
    /// the values that it had then.
    is_disabled: bool,
    wanted: Option<&'a EntryFields>,
    withdrawn: Option<&'a EntryFields>,
    startup: Option<&'a EntryFields>,
    manual: Option<&'a EntryFields>,
}

impl EntryEdits<'_> {
    /// Whether it is certain that no applied file had the entry. If the cluster lacks such an
    /// entry, creating it cannot undo an administrator's removal of a provisioned entry.
    #[must_use]
    pub const fn is_new(&self) -> bool {
        self.is_complete && !self.is_known && !self.is_returning
    }

    /// Whether applying a field is allowed to grant access. It is not allowed if the record is
    /// incomplete, or if the field was omitted and is now back in the file. Unless it was
    /// withdrawn, such a field kept its value, so any difference is an administrator's change.
    fn may_grant(&self, field: &str) -> bool {
        let is_comparable = self.is_disabled || value(self.startup, field).is_some();
        self.is_complete && (!self.is_returning || is_comparable)
    }

    /// Whether a bucket's `stored` policy is what the withdrawal of an omitted policy has left.
    #[must_use]
    pub fn has_withdrawn_policy(&self, stored: Option<&str>) -> bool {
        let left = value(self.withdrawn, field::POLICY);
        left.is_some_and(|left| left.contains(&fields::hash(&stored)))
    }

    /// Whether to apply a field to an entry that already exists in the cluster. When a file applies
    /// the entry for the first time, the existing value is kept if `is_protected` is true.
    #[must_use]
    pub fn applies(&self, field: &str, is_protected: bool) -> bool {
        let manual = value(self.manual, field);
        let is_first = self.startup.is_none() && manual.is_none();
        let is_changed = self.may_be_edited(field) && manual != value(self.wanted, field);
        let is_kept = is_first && is_protected;
        self.may_grant(field) && is_changed && !is_kept
    }

    /// Whether the field may have been edited. That is enough reason to apply a value that takes
    /// access away.
    #[must_use]
    pub fn may_be_edited(&self, field: &str) -> bool {
        value(self.startup, field) != value(self.wanted, field)
    }

    /// The `stored` list with the file's additions and removals. If no file has set the list
    /// before, the names that the file lacks are removed, unless `is_protected` returns true for
    /// them. An incomplete record allows only removals.
    #[must_use]
    pub fn merge(
        &self,
        field: &str,
        mut stored: BTreeSet<String>,
        is_protected: impl Fn(&str) -> bool,
    ) -> BTreeSet<String> {
        let Some(wanted) = value(self.wanted, field) else { return stored };
        if let Some(left) = value(self.withdrawn, field) {
            stored.retain(|name| wanted.contains(name) || !left.contains(name));
            stored.extend(wanted.difference(left).cloned());
            return stored;
        }
        let manual = value(self.manual, field);
        let last = value(self.startup, field).or(manual);
        stored.retain(|name| {
            wanted.contains(name)
                || last.map_or_else(|| is_protected(name), |it| !it.contains(name))
        });
        let is_added = |name: &&String| !last.iter().chain(&manual).any(|it| it.contains(*name));
        if self.may_grant(field) {
            stored.extend(wanted.iter().filter(is_added).cloned());
        }
        stored
    }
}

fn value<'a>(entry: Option<&'a EntryFields>, field: &str) -> Option<&'a BTreeSet<String>> {
    entry?.get(field)
}
