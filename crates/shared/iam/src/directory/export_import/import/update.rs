//! Repeated imports, which update the entries from earlier passes to match the other cluster.
//!
//! The import *owns* the entries that were created since its first pass began. Only these are
//! replaced or removed. A group has no time of creation, so the import owns a group if the group
//! was last changed since then and the import owns all of its members.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    EntryOutcome, ExportedGroup, ExportedKey, ImportedKind, Importing, Mapping, failed, is_enabled,
    is_equivalent, own_policy, skipped,
};
use crate::directory::{AccessKey, Change, DistinguishedName, UserOrGroup};

const LEFTOVER: &str = "the source does not have it; remove it, or pass --prune-users";
const OLDER: &str = "it differs from the source's, but existed before the import began; change it";

impl<'a> Importing<'a, '_> {
    fn owns(&self, created_micros: u64) -> bool {
        self.update.is_some_and(|update| created_micros >= update.since_micros)
    }

    fn owns_user(&self, name: &str) -> bool {
        self.edit.directory.user(name).is_some_and(|user| self.owns(user.created_micros))
    }

    fn owns_policy(&self, name: &str) -> bool {
        let known = self.edit.directory.policy(name);
        known.is_some_and(|known| !known.is_built_in && self.owns(known.created_micros))
    }

    fn owns_group(&self, name: &str) -> bool {
        self.edit.directory.group(name).is_some_and(|group| self.owns(group.updated_micros))
            && self.members_of(name).iter().all(|user| self.owns_user(user))
    }

    fn members_of(&self, group: &str) -> BTreeSet<String> {
        self.edit.directory.members_of(group).into_iter().map(str::to_owned).collect()
    }

    /// Applies changes until one fails.
    fn outcome_of(
        &mut self,
        changes: impl IntoIterator<Item = Change>,
        success: EntryOutcome,
    ) -> EntryOutcome {
        let done = changes.into_iter().try_for_each(|change| self.edit.apply(change).map(drop));
        done.map_or_else(EntryOutcome::from, |()| success)
    }

    fn update(&mut self, kind: ImportedKind, name: &str, change: Change) {
        let outcome = self.outcome_of([change], EntryOutcome::Updated);
        self.tell(kind, name, Err(outcome));
    }

    /// As [`Self::update`] if the import owns the entry. Otherwise the entry stays unchanged, and
    /// is reported as a failure.
    fn update_if(&mut self, is_owned: bool, kind: ImportedKind, name: &str, change: Change) {
        match is_owned {
            true => self.update(kind, name, change),
            false => self.tell(kind, name, Err(failed(OLDER))),
        }
    }

    /// Replaces the policies and users that have changed. A key that has changed is removed, and
    /// the rest of the import adds it again.
    pub(super) fn update_entries(&mut self) {
        if self.update.is_none() {
            return;
        }
        let files = self.files;
        for (name, document) in &files.policies {
            let names = [name.clone(), format!("{name}-imported")];
            let Some(here) = names.iter().find(|name| self.owns_policy(name)) else { continue };
            let known = self.edit.directory.policy(here);
            if !known.is_some_and(|known| is_equivalent(known.policy.text(), document)) {
                self.edit.dialect = files.policy_dialect(name);
                let put = Change::PutPolicy { policy: here.clone(), text: document.to_string() };
                self.update(ImportedKind::Policy, here, put);
            }
        }
        for (name, user) in &files.users {
            let Some(known) = self.edit.directory.user(name) else { continue };
            let is_new_secret = known.secret.reveal() != user.secret_key.reveal();
            let secret = is_new_secret.then(|| user.secret_key.clone());
            let is_enabled = is_enabled(&user.status).ok().filter(|now| *now != known.is_enabled);
            if is_new_secret || is_enabled.is_some() {
                let put = Change::PutUser { user: name.clone(), secret, is_enabled };
                self.update_if(self.owns_user(name), ImportedKind::User, name, put);
            }
        }
        for (name, key) in &files.keys {
            if let Some(known) = self.edit.directory.key(name).filter(|it| !is_same(it, key)) {
                let is_owned = self.owns(known.created_micros);
                let remove = Change::RemoveKey { access_key: name.clone() };
                self.update_if(is_owned, ImportedKind::AccessKey, name, remove);
            }
        }
    }

    /// Gives an existing group the members and the status that it has in the files.
    pub(super) fn update_group(&mut self, name: &'a str, wanted: &ExportedGroup) -> EntryOutcome {
        let is_enabled = match is_enabled(&wanted.status) {
            Ok(is_enabled) => is_enabled,
            Err(failure) => return failure,
        };
        let members = self.members_of(name);
        let imported = wanted.members.iter().filter(|user| self.users.contains(user.as_str()));
        let imported: BTreeSet<String> = imported.cloned().collect();
        let was_enabled = self.edit.directory.group(name).is_some_and(|group| group.is_enabled);
        let is_same = members == imported && was_enabled == is_enabled;
        if !is_same && !self.owns_group(name) {
            return failed(OLDER);
        }
        self.groups.insert(name);
        if is_same {
            return skipped("the group already exists");
        }
        let group = || name.to_owned();
        let changes = [
            Change::RemoveMembers { group: group(), users: members.into_iter().collect() },
            Change::AddMembers { group: group(), users: imported.into_iter().collect() },
            Change::EnableGroup { group: group(), is_enabled },
        ];
        self.outcome_of(changes, EntryOutcome::Updated)
    }

    /// For the users and groups that the import owns, detaches the policies that the files do not
    /// give them.
    pub(super) fn update_relations(&mut self) {
        if self.update.is_none() {
            return;
        }
        let files = self.files;
        let directory = &self.edit.directory;
        let users = files.users.keys().filter(|name| self.owns_user(name)).filter_map(|name| {
            Some((
                UserOrGroup::User(name.clone()),
                &directory.user(name)?.policies,
                files.user_policies.get(name),
            ))
        });
        let groups = files.groups.keys().filter(|name| self.owns_group(name)).filter_map(|name| {
            Some((
                UserOrGroup::Group(name.clone()),
                &directory.group(name)?.policies,
                files.group_policies.get(name),
            ))
        });
        let mut detached = Vec::new();
        for (holder, held, mapping) in users.chain(groups) {
            let wanted = mapping.and_then(|mapping| self.policies_here(mapping).ok());
            let wanted = wanted.unwrap_or_default();
            let held = held.iter().map(ToString::to_string);
            let policies: Vec<String> = held.filter(|policy| !wanted.contains(policy)).collect();
            detached.extend((!policies.is_empty()).then_some((holder, policies)));
        }
        self.detach(detached);
    }

    /// As [`Self::update_relations`], for LDAP users and groups. A DN that the files do not list is
    /// only reported, unless the import prunes.
    pub(super) fn update_ldap_policies(&mut self) {
        let files = self.files;
        let users =
            self.policies_by_dn(files.federated_policies.iter().chain(&files.user_policies));
        let groups = self.policies_by_dn(files.group_policies.iter());
        let prunes = self.update.is_some_and(|update| update.prunes);
        let mut detached = Vec::new();
        let mut leftovers = Vec::new();
        let holders = self.edit.directory.external().holders();
        for (holder, held) in holders.filter(|(_, held)| self.owns(held.created_micros)) {
            let (kind, wanted) = match holder {
                UserOrGroup::User(_) => (ImportedKind::UserPolicies, users.get(&held.dn.key())),
                UserOrGroup::Group(_) => (ImportedKind::GroupPolicies, groups.get(&held.dn.key())),
            };
            if wanted.is_none() && !prunes {
                leftovers.push((kind, held.dn.to_string()));
                continue;
            }
            let mut policies: Vec<_> = held.policies.iter().map(ToString::to_string).collect();
            policies.retain(|policy| wanted.is_none_or(|wanted| !wanted.contains(policy)));
            detached.extend((!policies.is_empty()).then_some((holder, policies)));
        }
        for (kind, name) in leftovers {
            self.tell(kind, &name, Err(failed(LEFTOVER)));
        }
        self.detach(detached);
    }

    /// Collects the policies under the key of each DN, because MinIO can have mappings for several
    /// spellings of the same DN.
    fn policies_by_dn(
        &self,
        mappings: impl Iterator<Item = (&'a String, &'a Mapping)>,
    ) -> BTreeMap<String, Vec<String>> {
        let mut by_dn = BTreeMap::<_, Vec<_>>::new();
        for (name, mapping) in mappings {
            if let Some(dn) = DistinguishedName::parse(name) {
                let policies = self.policies_here(mapping).unwrap_or_default();
                by_dn.entry(dn.key()).or_default().extend(policies);
            }
        }
        by_dn
    }

    fn detach(&mut self, detached: Vec<(UserOrGroup, Vec<String>)>) {
        for (holder, policies) in detached {
            let (kind, name) = match &holder {
                UserOrGroup::User(name) => (ImportedKind::UserPolicies, name.clone()),
                UserOrGroup::Group(name) => (ImportedKind::GroupPolicies, name.clone()),
            };
            self.update(kind, &name, Change::Detach { holder, policies });
        }
    }

    /// Removes or reports the owned entries that are not in the files. The order is keys, groups,
    /// users and policies, so that nothing is removed while another of these entries needs it.
    pub(super) fn handle_leftovers(&mut self) {
        let Some(update) = self.update else { return };
        let files = self.files;
        let directory = &self.edit.directory;
        let mut leftovers = Vec::new();
        for (name, key) in directory.keys() {
            if self.owns(key.created_micros) && !files.keys.contains_key(name) {
                let remove = Change::RemoveKey { access_key: name.to_owned() };
                leftovers.push((ImportedKind::AccessKey, name.to_owned(), vec![remove]));
            }
        }
        for (name, _) in directory.groups() {
            if !files.groups.contains_key(name) && self.owns_group(name) {
                let users = self.members_of(name).into_iter().collect();
                let changes = vec![
                    Change::RemoveMembers { group: name.to_owned(), users },
                    Change::RemoveGroup { group: name.to_owned() },
                ];
                leftovers.push((ImportedKind::Group, name.to_owned(), changes));
            }
        }
        for (name, _) in directory.users() {
            if self.owns_user(name) && !files.users.contains_key(name) {
                let remove = Change::RemoveUser { user: name.to_owned() };
                leftovers.push((ImportedKind::User, name.to_owned(), vec![remove]));
            }
        }
        let imported: BTreeSet<&str> =
            self.policies.values().flatten().map(String::as_str).collect();
        for (name, _) in directory.policies() {
            if self.owns_policy(name) && !imported.contains(name) {
                let remove = Change::RemovePolicy { policy: name.to_owned() };
                leftovers.push((ImportedKind::Policy, name.to_owned(), vec![remove]));
            }
        }
        for (kind, name, changes) in leftovers {
            let outcome = match update.prunes {
                true => self.outcome_of(changes, EntryOutcome::Removed),
                false => failed(LEFTOVER),
            };
            self.tell(kind, &name, Err(outcome));
        }
    }
}

/// Whether a key is as the files describe it, apart from its owner.
fn is_same(known: &AccessKey, key: &ExportedKey) -> bool {
    let has_same_policy = match (&known.policy, own_policy(key)) {
        (None, Ok(None)) => true,
        (Some(policy), Ok(Some(_))) => is_equivalent(policy.text(), &key.session_policy),
        _ => false,
    };
    has_same_policy
        && known.secret.reveal() == key.secret_key.reveal()
        && is_enabled(&key.status) == Ok(known.is_enabled)
        && known.expires_micros == key.expiration.0
        && known.name == key.name
        && known.description == key.description
}
