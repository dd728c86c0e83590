//! Removes the access that MinIO's LDAP rules did not grant. MinIO serves either local users or
//! LDAP users but never both, and it looks up a DN by one exact spelling.
//!
//! A *mapping* is the list of policies that an exported archive attaches to one user or group.

use std::{collections::BTreeMap, fmt::Write as _, mem};

use super::{ImportedKind, ScreenedFiles, denials::BLOCKING_POLICY, has_effect, withheld};
use crate::directory::{
    DistinguishedName,
    export_import::files::{ExportFiles, Mapping},
};

/// For each DN with policies, the spelling under which MinIO looks them up; `None` if that spelling
/// is not certain. The map's keys are the case-folded DNs.
type UsedSpellings = BTreeMap<String, Option<String>>;

impl ScreenedFiles {
    /// Disables the keys of LDAP users, because nothing would end them when their owners leave.
    pub(super) fn disable_ldap_keys(&mut self, original: &ExportFiles) {
        let why = "its owner is an LDAP user, and without HOLDFAST_LDAP_SERVER_ADDR it would keep \
                   working after they leave";
        for (name, key) in &original.keys {
            if DistinguishedName::parse(&key.parent).is_some() {
                self.disable_key(name, why);
            }
        }
    }

    pub(super) fn screen_ldap(&mut self) {
        if self.files.ldap.doubts_local_users {
            let names: Vec<String> = self.files.users.keys().cloned().collect();
            for name in names {
                self.disable_user(&name, "MinIO ignores a local user while it uses LDAP");
            }
        }
        let users = self.used_spellings(&self.files.federated_policies);
        let groups = self.used_spellings(&self.files.group_policies);
        self.withhold_unused(ImportedKind::FederatedPolicies, &users);
        self.withhold_unused(ImportedKind::UserPolicies, &users);
        self.withhold_unused(ImportedKind::GroupPolicies, &groups);
        let mut doubtful = Vec::new();
        for (name, key) in &self.files.keys {
            if self.files.ldap.doubts_ldap_keys && DistinguishedName::parse(&key.parent).is_some() {
                doubtful.push((name.clone(), "MinIO may have stopped using LDAP"));
            } else if is_stale(&key.parent, &users)
                || key.groups.iter().any(|group| is_stale(group, &groups))
            {
                let why = "MinIO has the policies of its owner under another spelling of a DN";
                doubtful.push((name.clone(), why));
            }
        }
        for (name, why) in doubtful {
            self.disable_key(&name, why);
        }
    }

    fn used_spellings(&self, mappings: &BTreeMap<String, Mapping>) -> UsedSpellings {
        let ldap = &self.files.ldap;
        let mut candidates = BTreeMap::<String, Vec<String>>::new();
        for name in mappings.keys() {
            let Some(dn) = DistinguishedName::parse(name) else { continue };
            let is_current = ldap.spellings.get(&dn.key()).is_none_or(|it| it == dn.as_str());
            let is_normal = ldap.normalises == Some(false) || *name == minio_spelling(&dn);
            let candidate = (is_current && is_normal).then(|| name.clone());
            candidates.entry(dn.key()).or_default().extend(candidate);
        }
        let only = |mut all: Vec<String>| all.pop().filter(|_| all.is_empty());
        candidates.into_iter().map(|(key, all)| (key, only(all))).collect()
    }

    /// Removes the access that a mapping grants if MinIO may not have used that mapping. The
    /// mapping itself stays in the files, so that a repeated import detaches its former policies.
    fn withhold_unused(&mut self, kind: ImportedKind, used: &UsedSpellings) {
        let mut mappings = mem::take(self.mappings_mut(kind));
        for (name, mapping) in &mut mappings {
            let Some(dn) = DistinguishedName::parse(name) else { continue };
            let used = used.get(&dn.key()).and_then(Option::as_ref);
            // With LDAP, MinIO does not read the mappings of local users.
            if mapping.policy.is_empty()
                || (used == Some(name) && kind != ImportedKind::UserPolicies)
            {
                continue;
            }
            let kept = if used.is_some() { String::new() } else { self.only_denials(mapping) };
            let why = format!(
                "MinIO may ignore this stale entry or spelling of the DN, so it gets {} in place \
                 of {}; attach the policies that it should have after the import",
                if kept.is_empty() { "nothing" } else { kept.as_str() },
                mapping.policy
            );
            if kept != mapping.policy {
                self.withheld.push(withheld(kind, name, &why));
                mapping.policy = kept;
            }
        }
        *self.mappings_mut(kind) = mappings;
    }

    /// Policies that deny at least as much as those of `mapping`, and allow nothing.
    fn only_denials(&mut self, mapping: &Mapping) -> String {
        let has = |name: &str, effect: &str| {
            self.files.policies.get(name).is_some_and(|document| has_effect(document, effect))
        };
        let denying: Vec<&str> = mapping.names().filter(|name| has(name, "Deny")).collect();
        if denying.iter().any(|name| has(name, "Allow")) {
            self.add_blocking_policy();
            return BLOCKING_POLICY.to_owned();
        }
        denying.join(",")
    }

    fn mappings_mut(&mut self, kind: ImportedKind) -> &mut BTreeMap<String, Mapping> {
        match kind {
            ImportedKind::UserPolicies => &mut self.files.user_policies,
            ImportedKind::GroupPolicies => &mut self.files.group_policies,
            _ => &mut self.files.federated_policies,
        }
    }
}

/// Whether a DN has policies that MinIO does not find under this spelling.
fn is_stale(name: &str, used: &UsedSpellings) -> bool {
    let used = DistinguishedName::parse(name).and_then(|dn| used.get(&dn.key()));
    used.and_then(Option::as_deref).is_some_and(|used| used != name)
}

/// MinIO's normal form of a DN. It is Holdfast's form with non-ASCII bytes escaped in hexadecimal.
fn minio_spelling(dn: &DistinguishedName) -> String {
    let mut spelling = String::new();
    for byte in dn.as_str().bytes() {
        if byte.is_ascii() {
            spelling.push(char::from(byte));
        } else {
            _ = write!(spelling, "\\{byte:02x}");
        }
    }
    spelling
}
