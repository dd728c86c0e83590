//! The JSON files of an export.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::times::Time;
use crate::{
    Dialect,
    directory::{ExternalUser, sealing::Secret},
};

/// The directory of the files in the archive.
const ARCHIVE_DIRECTORY: &str = "iam-assets/";

/// The parsed files of an export.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExportFiles {
    /// Documents by name.
    pub policies: BTreeMap<String, Value>,
    /// Users by name.
    pub users: BTreeMap<String, ExportedUser>,
    /// Groups by name.
    pub groups: BTreeMap<String, ExportedGroup>,
    /// Service accounts by access key.
    pub keys: BTreeMap<String, ExportedKey>,
    /// Policies of users.
    pub user_policies: BTreeMap<String, Mapping>,
    /// Policies of groups.
    pub group_policies: BTreeMap<String, Mapping>,
    /// Policies of LDAP and OpenID users.
    pub federated_policies: BTreeMap<String, Mapping>,
    /// The *dialects* of the policies: whether each is evaluated by AWS's or by MinIO's rules. Only
    /// Holdfast writes this file, and MinIO ignores it.
    pub dialects: Option<Dialects>,
    /// What is known about how the exporting cluster used LDAP. This is not stored in the archive.
    pub ldap: SourceLdap,
    /// The owners of the keys of MinIO's SSO users, by access key. An import derives them from the
    /// keys' claims, and they are not stored in the archive.
    pub sso_owners: BTreeMap<String, Arc<ExternalUser>>,
}

/// How MinIO used LDAP. This decides which of the exported entries were in effect there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceLdap {
    /// Whether LDAP may have been on, in which case MinIO ignored its local users.
    pub doubts_local_users: bool,
    /// Whether LDAP may have been off, in which case the keys of LDAP users are imported disabled.
    pub doubts_ldap_keys: bool,
    /// Whether the importing cluster has no LDAP server. This counts for Holdfast's archives too.
    pub lacks_server: bool,
    /// Whether that MinIO release normalises a DN before it looks up policies; `None` if unknown.
    pub normalises: Option<bool>,
    /// DNs as the LDAP server capitalises them, indexed by `DistinguishedName::key`.
    pub spellings: BTreeMap<String, String>,
}

/// The dialects of the policies in an export of Holdfast. A policy that is not listed has AWS's
/// dialect.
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
    /// The user's secret key.
    pub secret_key: Secret,
    /// `enabled` or `disabled`.
    #[serde(default)]
    pub status: String,
}

/// A group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportedGroup {
    /// The format version of the entry, which is 1.
    #[serde(default)]
    pub version: u32,
    /// `enabled` or `disabled`.
    #[serde(default)]
    pub status: String,
    /// Names of users.
    #[serde(default, deserialize_with = "null_is_none")]
    pub members: Vec<String>,
    /// When the group was last changed.
    #[serde(default)]
    pub updated_at: Time,
}

/// A service account.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportedKey {
    /// The owner's name.
    pub parent: String,
    /// The key.
    #[serde(default)]
    pub access_key: String,
    /// Its secret key.
    pub secret_key: Secret,
    /// The LDAP groups of its owner.
    #[serde(default, deserialize_with = "null_is_none", skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The claims of MinIO's token for the key. `sa-policy` says whether the key has a policy of
    /// its own.
    #[serde(default, deserialize_with = "null_is_none")]
    pub claims: BTreeMap<String, Value>,
    /// The key's own policy, or null.
    #[serde(default)]
    pub session_policy: Value,
    /// `on` or `off`.
    #[serde(default)]
    pub status: String,
    /// A display name.
    #[serde(default)]
    pub name: String,
    /// A description for people to read.
    #[serde(default)]
    pub description: String,
    /// When the key expires.
    #[serde(default)]
    pub expiration: Time,
}

/// The policies that are attached to one user or group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Mapping {
    /// The format version of the entry, which is 1.
    #[serde(default)]
    pub version: u32,
    /// Names of policies, separated by commas.
    #[serde(default)]
    pub policy: String,
    /// When the mapping was last changed.
    #[serde(default)]
    pub updated_at: Time,
}

impl Mapping {
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.policy.split(',').map(str::trim).filter(|name| !name.is_empty())
    }
}

/// A file does not have the expected format. The error quotes none of its content, because that may
/// be a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path} is not in MinIO's export format at line {line}, column {column}")]
pub struct FileError {
    /// The file's path in the archive.
    pub path: String,
    /// The line of the error, counted from 1.
    pub line: usize,
    /// The column of the error.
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

    /// Parses one file of an archive. Files with unknown paths are ignored.
    ///
    /// # Errors
    /// [`FileError`] if the file is not in MinIO's format.
    pub fn read(&mut self, path: &str, bytes: &[u8]) -> Result<(), FileError> {
        let read = match path.strip_prefix(ARCHIVE_DIRECTORY).unwrap_or_default() {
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
        files.into_iter().map(|(name, text)| (format!("{ARCHIVE_DIRECTORY}{name}"), text)).collect()
    }
}

/// Parses `bytes` into `file`. A file without entries may contain `null` instead of `{}`.
fn fill<T: DeserializeOwned + Default>(file: &mut T, bytes: &[u8]) -> serde_json::Result<()> {
    *file = serde_json::from_slice::<Option<T>>(bytes)?.unwrap_or_default();
    Ok(())
}

fn text<T: Serialize>(file: &T) -> String {
    serde_json::to_string(file).expect("the file serializes to JSON")
}

/// MinIO writes empty lists and objects as `null`.
fn null_is_none<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Option::<T>::deserialize(from).map(Option::unwrap_or_default)
}
