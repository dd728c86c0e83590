//! The views that `adminctl import` reads from the cluster into which it imports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A bucket whose import is in progress or has finished.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportMarkView {
    /// The bucket.
    pub bucket: String,
    /// The URL of the server that it comes from.
    pub source: String,
    /// When the import began, in microseconds since the Unix epoch.
    pub started_micros: u64,
    /// Whether the import has ended, so that clients can write.
    pub is_finished: bool,
    /// Whether the import of the source's user accounts is still unfinished. That is the case if
    /// the operator has finished the import only for this bucket.
    pub has_pending_users: bool,
    /// The server and the bucket that were copied.
    pub identity: ImportSourceIdentity,
    /// A hash of the bucket on MinIO's drives, if a `finish --drives` has verified the bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
}

/// Distinguishes a source's bucket from a later one with the same URL and name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportSourceIdentity {
    /// MinIO's deployment ID, if the source has shown it.
    pub deployment_id: Option<String>,
    /// The bucket's creation time in microseconds since the Unix epoch, if the source has shown it.
    pub created_micros: Option<u64>,
}

/// A page of a bucket's versions, by key and newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportedPage {
    /// The versions and delete markers.
    pub versions: Vec<ImportedVersion>,
    /// The key marker and version marker of the next page, if there is one.
    pub next: Option<(String, String)>,
}

/// A version or delete marker, with all that an import compares.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportedVersion {
    /// The key.
    pub key: String,
    /// The version ID.
    pub version: String,
    /// The time that ranks it among the versions of its key; `None` if a client wrote it.
    pub order_micros: Option<u64>,
    /// Last-Modified, in microseconds since the Unix epoch.
    pub modified_micros: u64,
    /// Whether it is a delete marker.
    pub is_delete_marker: bool,
    /// Bytes of the body.
    pub size: u64,
    /// The ETag, without quotes.
    pub etag: String,
    /// Its metadata, tags and lock.
    pub details: VersionDetails,
}

/// The attributes of a version that can change while its ID and content stay the same.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VersionDetails {
    /// Standard headers and `x-amz-meta-*`, by lower-case name.
    pub headers: BTreeMap<String, String>,
    /// The tags.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// The retention mode, and the retain-until date in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<(String, u64)>,
    /// Whether a legal hold is on; `None` if it was never set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub legal_hold: Option<bool>,
}
