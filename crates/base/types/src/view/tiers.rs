//! Tiers: buckets on other S3 servers, to which lifecycle rules move the bodies of versions.

use serde::{Deserialize, Serialize};

/// Where a tier is, and how it is used.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TierSettings {
    /// The storage class by which rules name it: capital letters, digits, `-` and `_`.
    pub name: String,
    /// At least one URL of the form `http(s)://HOST[:PORT]`.
    pub endpoints: Vec<String>,
    /// The bucket on that server.
    pub bucket: String,
    /// Empty, or a path that ends with a slash.
    pub prefix: String,
    /// The region that requests are signed for; empty for `us-east-1`.
    pub region: String,
    /// Whether the bucket is named in the host instead of the path.
    pub is_virtual_hosted: bool,
    /// The storage class of the remote objects; empty for the server's default.
    pub storage_class: String,
    /// The access key on that server.
    pub access_key: String,
    /// For how many days a remote object stays after the last use, so that a restored backup still
    /// finds it; 0 for the default.
    pub keep_days: u32,
}

/// Whether a tier takes versions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TierPhase {
    /// It does.
    #[default]
    Open,
    /// It takes none, because an operator has recalled its data.
    Closed,
    /// It is removed, and its name is free. It stays until its remote objects are deleted.
    Removed,
    /// It is removed, and its remote objects are left where they are.
    Abandoned,
}

/// Why a cluster only reads from a tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TierPause {
    /// The cluster was restored or has new addresses, so its original may still run.
    Restored,
    /// Another copy of this cluster has used the tier.
    OtherCluster,
    /// The cluster has lost versions, whose last copies may be in the tier.
    Loss,
}

impl TierPause {
    /// What has happened.
    #[must_use]
    pub const fn cause(self) -> &'static str {
        match self {
            Self::Restored => "this cluster was restored or has new addresses",
            Self::OtherCluster => "another copy of this cluster has used it",
            Self::Loss => "it may have the last copies of versions that this cluster has lost",
        }
    }
}

/// A tier, without its secret key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TierView {
    /// Identifies it, and is never reused.
    pub id: String,
    /// Its settings, with the defaults filled in.
    pub settings: TierSettings,
    /// Whether it takes versions.
    pub phase: TierPhase,
    /// When it was added, in microseconds since the Unix epoch.
    pub created_micros: u64,
    /// Set while nothing is moved to it or deleted from it.
    pub pause: Option<TierPause>,
    /// Why it cannot be read; empty if it can.
    pub error: String,
    /// Why the last transition failed; empty if it succeeded.
    pub write_error: String,
    /// Why the last check failed; empty if it succeeded.
    pub check_error: String,
    /// The result of the last complete check, if there was one.
    pub check: Option<TierCheckView>,
    /// Some of the versions whose remote objects are missing or corrupt.
    pub lost: Vec<TierLossView>,
}

/// The result of comparing a tier with the cluster's versions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TierCheckView {
    /// When the check began, in microseconds since the Unix epoch.
    pub began_micros: u64,
    /// The versions whose bodies are in the tier.
    pub versions: u64,
    /// Those of them that are the current version of their key.
    pub objects: u64,
    /// The bytes of those versions.
    pub bytes: u64,
    /// The versions whose remote objects are missing.
    pub missing: u64,
    /// The remote objects that no version uses, and that wait for their deletion.
    pub unused: u64,
    /// Their bytes.
    pub unused_bytes: u64,
}

/// A version whose remote object cannot be read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TierLossView {
    /// Its bucket.
    pub bucket: String,
    /// Its key.
    pub key: String,
    /// Its version ID.
    pub version: String,
    /// The key of the remote object.
    pub remote_key: String,
    /// Whether that object exists, but with other bytes.
    pub is_corrupt: bool,
}
