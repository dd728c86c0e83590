//! The content of a provisioning file, as `adminctl` sends it to a node, and the node's report.
//!
//! If a field of a user, group or access key is `None`, it keeps its value in the cluster. Unknown
//! fields are refused, so that a node never ignores part of what a newer `adminctl` sends.

use std::{collections::BTreeSet, fmt};

use holdfast_types::view::SecretText;
use serde::{Deserialize, Serialize};

use crate::tiers::TierRequest;

/// A value and its line in the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Located<T> {
    /// The line, from 1.
    pub line: usize,
    /// The value.
    pub value: T,
}

/// Everything that a file names, with its secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// A hash of the file and its secrets. It is secret, because it can confirm a guessed password.
    pub digest: SecretText,
    /// The buckets.
    pub buckets: Vec<BucketSpec>,
    /// The named policies.
    pub policies: Vec<PolicySpec>,
    /// The users.
    pub users: Vec<UserSpec>,
    /// The groups.
    pub groups: Vec<GroupSpec>,
    /// The access keys (service accounts).
    pub access_keys: Vec<AccessKeySpec>,
    /// The tiers. Version 0.5.0 refuses this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tiers: Vec<Located<TierRequest>>,
}

/// A bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketSpec {
    /// Its name.
    pub name: Located<String>,
    /// Its settings, ordered so that each comes after the settings that it depends on.
    pub settings: Vec<Located<SettingSpec>>,
}

/// One setting of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub enum SettingSpec {
    /// A setting as the body of its S3 operation.
    Xml {
        /// Its file name in an archive of bucket settings.
        file: String,
        /// The body; `None` removes the setting.
        text: Option<String>,
    },
    /// A bucket policy, as JSON.
    Policy(String),
    /// One of the predefined bucket policies.
    Anonymous(AnonymousAccess),
    /// Whether versioning is enabled.
    Versioning(bool),
    /// Whether object lock is enabled. A default retention stays as it is.
    ObjectLock(bool),
    /// The quota in bytes; 0 for none.
    Quota(u64),
    /// A quota that deletes the oldest objects instead of refusing new ones.
    EvictingQuota(u64),
    /// Whether the leading slash of keys is dropped, as in MinIO.
    DropsLeadingSlash(bool),
}

/// The permissions of anonymous clients, as `mc anonymous set` names them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AnonymousAccess {
    /// No access.
    None,
    /// List and read.
    Download,
    /// Write and delete.
    Upload,
    /// The permissions of both `Download` and `Upload`.
    Public,
}

/// A policy document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyText {
    /// The document.
    pub json: String,
    /// Whether it follows MinIO's rules instead of AWS's.
    pub is_minio: bool,
}

/// A named policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicySpec {
    /// Its name.
    pub name: Located<String>,
    /// Its document.
    pub policy: PolicyText,
}

/// A user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserSpec {
    /// The user's name.
    pub name: Located<String>,
    /// The secret key, which a new user needs.
    pub secret: Option<SecretText>,
    /// All attached policies.
    pub policies: Option<Located<BTreeSet<String>>>,
    /// Whether the user may sign requests.
    pub is_enabled: Option<bool>,
}

/// A group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupSpec {
    /// Its name.
    pub name: Located<String>,
    /// All members.
    pub members: Option<Located<BTreeSet<String>>>,
    /// All attached policies.
    pub policies: Option<Located<BTreeSet<String>>>,
    /// Whether its policies apply.
    pub is_enabled: Option<bool>,
}

/// An access key of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessKeySpec {
    /// The access key.
    pub name: Located<String>,
    /// The secret key, which a new access key needs.
    pub secret: Option<SecretText>,
    /// Its owner.
    pub user: String,
    /// The policy that restricts it.
    pub policy: Option<PolicyText>,
    /// Whether it may sign requests.
    pub is_enabled: Option<bool>,
}

/// The outcome of applying a manifest, or of a dry run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ApplyReport {
    /// The differences between the cluster and the manifest.
    pub changes: Vec<Difference>,
    /// Changes that open a bucket to anonymous clients, a sentence each.
    pub warnings: Vec<String>,
    /// The access that remains from an earlier file, and that the current file no longer lists.
    pub omitted_grants: Vec<String>,
}

/// The action for access that an earlier file granted, and that the current file no longer lists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OmittedAction {
    /// The access that this file has dropped is withdrawn, and its former accounts are disabled.
    Withdraw,
    /// The access stays, and is reported.
    Report,
    /// All such access is withdrawn for good, and the accounts are removed.
    Prune,
    /// The access stays, and is no longer reported.
    Keep,
}

impl OmittedAction {
    /// The value of the admin API's parameter `omitted`.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Withdraw => "withdraw",
            Self::Report => "report",
            Self::Prune => "prune",
            Self::Keep => "keep",
        }
    }
}

/// One change. It never contains a secret.
#[derive(Debug, Serialize, Deserialize)]
pub struct Difference {
    /// The kind and the name, such as `bucket logs`.
    pub subject: String,
    /// The change, such as `create`.
    pub action: String,
    /// The previous value, if there is one to show.
    pub old: Option<String>,
    /// The new value, if there is one to show.
    pub new: Option<String>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subject, self.action)
    }
}
