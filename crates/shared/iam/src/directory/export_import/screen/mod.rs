//! Rewrites an archive so that it grants no access that the exporting cluster denied.
//!
//! MinIO stores and exports entries that it does not honour. Rewriting the same archive again gives
//! the same result, so a repeated import finds no difference. The result can also depend on this
//! cluster: on the sign-ins of SSO users, on the stored expiry times of their keys, and on which
//! Deny policies can be attached. The rules follow `policyDBGet` and `IsAllowedServiceAccount` in
//! minio/minio.

mod denials;
mod ldap;
mod openid;

use serde_json::Value;

pub(in crate::directory) use self::openid::IMPORTED_CLAIM;
use super::{
    files::ExportFiles,
    outcome::{EntryOutcome, ImportedEntry, ImportedKind},
};
use crate::directory::Directory;

/// The policies that MinIO has without storing them.
const MINIO_POLICIES: [&str; 5] =
    ["consoleAdmin", "diagnostics", "readonly", "readwrite", "writeonly"];

/// `holdfast-minio-drives` adds this claim to a key if it cannot verify the key's signed token.
const UNVERIFIED_CLAIM: &str = "holdfastUnverified";

/// A rewritten archive, and the report of the access that was removed from it.
pub(super) struct ScreenedFiles {
    pub(super) files: ExportFiles,
    pub(super) withheld: Vec<ImportedEntry>,
}

impl ScreenedFiles {
    pub(super) fn new(files: &ExportFiles, directory: &Directory, now: u64) -> Self {
        let mut screened = Self { files: files.clone(), withheld: Vec::new() };
        if files.ldap.lacks_server {
            screened.disable_ldap_keys(files);
        }
        if files.is_of_minio() {
            screened.drop_deleted_policies();
            screened.disable_unverified_keys(files);
            screened.report_empty_key_policies();
            screened.screen_ldap();
            screened.disable_members_of_disabled_groups(files);
            openid::convert_keys(&mut screened, directory, now);
        }
        screened
    }

    /// Removes the names of deleted policies from the mappings, which attach policies to users and
    /// groups. MinIO ignores such a name, but in this cluster it could refer to another policy.
    fn drop_deleted_policies(&mut self) {
        let files = &mut self.files;
        let exists =
            |name: &&str| files.policies.contains_key(*name) || MINIO_POLICIES.contains(name);
        for (kind, mappings) in [
            (ImportedKind::UserPolicies, &mut files.user_policies),
            (ImportedKind::GroupPolicies, &mut files.group_policies),
            (ImportedKind::FederatedPolicies, &mut files.federated_policies),
        ] {
            for (holder, mapping) in mappings {
                let (kept, deleted): (Vec<&str>, Vec<&str>) = mapping.names().partition(exists);
                if !deleted.is_empty() {
                    let why = format!("the source has no policy named {}", deleted.join(", "));
                    self.withheld.push(withheld(kind, holder, &why));
                    mapping.policy = kept.join(",");
                }
            }
        }
    }

    fn disable_unverified_keys(&mut self, original: &ExportFiles) {
        let why = "an old MinIO signed it with another root password than that of this import, and \
                   refuses it if that password has changed";
        for (name, _) in
            original.keys.iter().filter(|(_, it)| it.claims.contains_key(UNVERIFIED_CLAIM))
        {
            self.disable_key(name, why);
        }
    }

    /// Reports the keys whose policy has no version and an empty list of statements. They arrive
    /// without permissions, because MinIO's releases disagree on the meaning.
    fn report_empty_key_policies(&mut self) {
        let why = "its policy is empty and allows nothing, although older releases of MinIO ignore \
                   it; after the import, change it with `mc admin user svcacct edit --policy`";
        for (name, key) in &self.files.keys {
            let policy = &key.session_policy;
            let has_version = policy["Version"].as_str().is_some_and(|it| !it.is_empty());
            if !has_version && policy["Statement"].as_array().is_some_and(Vec::is_empty) {
                self.withheld.push(withheld(ImportedKind::AccessKey, name, why));
            }
        }
    }

    /// Disables the members of disabled groups, because MinIO refuses them. In Holdfast, a disabled
    /// group only stops contributing its own policies.
    fn disable_members_of_disabled_groups(&mut self, original: &ExportFiles) {
        for (name, group) in original.groups.iter().filter(|(_, it)| is_off(&it.status)) {
            let name = shortened(name);
            let why = format!("MinIO refuses all members of the disabled group `{name}`");
            for member in &group.members {
                self.disable_user(member, &why);
            }
        }
    }

    fn disable_user(&mut self, name: &str, why: &str) {
        if let Some(user) = self.files.users.get_mut(name).filter(|user| !is_off(&user.status)) {
            "disabled".clone_into(&mut user.status);
            let why = format!(
                "arrives disabled, because {why}; after the import, `adminctl user enable` gives \
                 the user and their keys access"
            );
            self.withheld.push(withheld(ImportedKind::User, name, &why));
        }
    }

    fn disable_key(&mut self, name: &str, why: &str) {
        if let Some(key) = self.files.keys.get_mut(name).filter(|key| !is_off(&key.status)) {
            "off".clone_into(&mut key.status);
            let why = format!(
                "arrives disabled, because {why}; check its owner's policies, and enable it after \
                 the import"
            );
            self.withheld.push(withheld(ImportedKind::AccessKey, name, &why));
        }
    }
}

fn withheld(kind: ImportedKind, name: &str, why: &str) -> ImportedEntry {
    ImportedEntry { kind, name: name.to_owned(), outcome: EntryOutcome::Withheld(why.to_owned()) }
}

/// Limits the length of a name that the report repeats for every user or key.
pub(super) fn shortened(name: &str) -> &str {
    // MinIO accepts longer names than Holdfast, but on its drives they must fit in a file name.
    const CHARS_MAX: usize = 255;
    name.char_indices().nth(CHARS_MAX).map_or(name, |(end, _)| &name[..end])
}

fn is_off(status: &str) -> bool {
    matches!(status, "disabled" | "off")
}

/// Whether a document may have a statement with this effect. The document can be invalid, so any
/// string value that equals `effect` counts.
fn has_effect(document: &Value, effect: &str) -> bool {
    match document {
        Value::Array(items) => items.iter().any(|item| has_effect(item, effect)),
        Value::Object(members) => members.values().any(|member| has_effect(member, effect)),
        other => other.as_str() == Some(effect),
    }
}
