//! The files themselves.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::times::Time;
use crate::{Dialect, directory::sealing::Secret};

/// Where the files lie in the archive.
const FOLDER: &str = "iam-assets/";

/// All files of an export, by what they hold.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExportFiles {
    /// Documents by name.
    pub policies: BTreeMap<String, Value>,
    /// Users by name.
    pub users: BTreeMap<String, ExportedUser>,
    /// Groups by name.
    pub groups: BTreeMap<String, ExportedGroup>,
    /// Access keys that belong to somebody, by themselves.
    pub keys: BTreeMap<String, ExportedKey>,
    /// Policies of users.
    pub user_policies: BTreeMap<String, Mapping>,
    /// Policies of groups.
    pub group_policies: BTreeMap<String, Mapping>,
    /// Policies of users whom an identity provider knows.
    pub federated_policies: BTreeMap<String, Mapping>,
    /// The dialects of the documents. Only Holdfast writes this file, and MinIO ignores it.
    pub dialects: Option<Dialects>,
    /// What is known about the source's use of LDAP. No file has it.
    pub ldap: SourceLdap,
}

/// How MinIO used LDAP, which decides the entries that it honoured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceLdap {
    /// Whether LDAP may have been on.
    pub doubts_local_users: bool,
    /// Whether LDAP may have been off.
    pub doubts_ldap_keys: bool,
    /// Whether its release normalises a DN before it looks up policies; `None` if unknown.
    pub normalises: Option<bool>,
    /// DNs as the LDAP server capitalises them, by their keys.
    pub spellings: BTreeMap<String, String>,
}

/// The dialects of the policies in an export of Holdfast. Those that are not listed have AWS's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Dialects {
    /// By the name of the policy.
    pub policies: BTreeMap<String, Dialect>,
    /// By the access key that the policy limits.
    pub access_keys: BTreeMap<String, Dialect>,
}

/// A user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportedUser {
    /// His secret key.
    pub secret_key: Secret,
    /// `enabled` or `disabled`.
    #[serde(default)]
    pub status: String,
}

/// A group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportedGroup {
    /// Of the entry's form: 1.
    #[serde(default)]
    pub version: u32,
    /// `enabled` or `disabled`.
    #[serde(default)]
    pub status: String,
    /// Names of users.
    #[serde(default, deserialize_with = "null_is_none")]
    pub members: Vec<String>,
    /// When it was changed last.
    #[serde(default)]
    pub updated_at: Time,
}

/// An access key that belongs to somebody.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportedKey {
    /// Whose it is.
    pub parent: String,
    /// The key.
    #[serde(default)]
    pub access_key: String,
    /// Its secret key.
    pub secret_key: Secret,
    /// The LDAP groups of its owner.
    #[serde(default, deserialize_with = "null_is_none", skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// What MinIO signs into its tokens. `sa-policy` says whether the key has a policy of its own.
    #[serde(default, deserialize_with = "null_is_none")]
    pub claims: BTreeMap<String, Value>,
    /// The key's own policy, or null.
    #[serde(default)]
    pub session_policy: Value,
    /// `on` or `off`.
    #[serde(default)]
    pub status: String,
    /// For people.
    #[serde(default)]
    pub name: String,
    /// For people.
    #[serde(default)]
    pub description: String,
    /// When it ends.
    #[serde(default)]
    pub expiration: Time,
}

/// Policies of somebody.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Mapping {
    /// Of the entry's form: 1.
    #[serde(default)]
    pub version: u32,
    /// Names of policies, separated by commas.
    #[serde(default)]
    pub policy: String,
    /// When it was changed last.
    #[serde(default)]
    pub updated_at: Time,
}

impl Mapping {
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.policy.split(',').map(str::trim).filter(|name| !name.is_empty())
    }
}

/// A file that is not what its name says. What is there instead may be a secret, and is not told.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path} is not in MinIO's export format at line {line}, column {column}")]
pub struct FileError {
    /// Where it lies in the archive.
    pub path: String,
    /// Where the fault is, counted from 1.
    pub line: usize,
    /// Where in the line.
    pub column: usize,
}

impl ExportFiles {
    /// Whether MinIO wrote the archive, and not Holdfast.
    #[must_use]
    pub const fn is_of_minio(&self) -> bool {
        self.dialects.is_none()
    }

    /// The dialect of a named policy.
    pub(super) fn policy_dialect(&self, name: &str) -> Dialect {
        let listed = |all: &Dialects| all.policies.get(name).copied().unwrap_or_default();
        self.dialects.as_ref().map_or(Dialect::Minio, listed)
    }

    /// The dialect of the policy that limits an access key.
    pub(super) fn key_dialect(&self, access_key: &str) -> Dialect {
        let listed = |all: &Dialects| all.access_keys.get(access_key).copied().unwrap_or_default();
        self.dialects.as_ref().map_or(Dialect::Minio, listed)
    }

    /// Takes in the file at `path` of an archive. Files with other names mean nothing.
    ///
    /// # Errors
    /// [`FileError`] when it is not as MinIO writes it.
    pub fn read(&mut self, path: &str, bytes: &[u8]) -> Result<(), FileError> {
        let read = match path.strip_prefix(FOLDER).unwrap_or_default() {
            "policies.json" => fill(&mut self.policies, bytes),
            "users.json" => fill(&mut self.users, bytes),
            "groups.json" => fill(&mut self.groups, bytes),
            "svcaccts.json" => fill(&mut self.keys, bytes),
            "user_mappings.json" => fill(&mut self.user_policies, bytes),
            "group_mappings.json" => fill(&mut self.group_policies, bytes),
            "stsuser_mappings.json" => fill(&mut self.federated_policies, bytes),
            "dialects.json" => fill(&mut self.dialects, bytes),
            _ => Ok(()),
        };
        read.map_err(|error| FileError {
            path: path.to_owned(),
            line: error.line(),
            column: error.column(),
        })
    }

    /// All files of an archive, by their paths.
    #[must_use]
    pub fn write(&self) -> Vec<(String, String)> {
        let files = [
            ("policies.json", text(&self.policies)),
            ("users.json", text(&self.users)),
            ("groups.json", text(&self.groups)),
            ("svcaccts.json", text(&self.keys)),
            ("user_mappings.json", text(&self.user_policies)),
            ("group_mappings.json", text(&self.group_policies)),
            ("stsuser_mappings.json", text(&self.federated_policies)),
            ("dialects.json", text(&self.dialects)),
        ];
        files.into_iter().map(|(name, text)| (format!("{FOLDER}{name}"), text)).collect()
    }
}

/// An empty file is `null` or `{}`.
fn fill<T: DeserializeOwned + Default>(file: &mut T, bytes: &[u8]) -> serde_json::Result<()> {
    *file = serde_json::from_slice::<Option<T>>(bytes)?.unwrap_or_default();
    Ok(())
}

fn text<T: Serialize>(file: &T) -> String {
    serde_json::to_string(file).expect("names are texts, and writing to memory does not fail")
}

/// Lists and objects without entries come as `null`.
fn null_is_none<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Option::<T>::deserialize(from).map(Option::unwrap_or_default)
}
