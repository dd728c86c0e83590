//! The key ring for encryption at rest, as operators see it. Nothing here is secret.

use serde::{Deserialize, Serialize};

/// The key ring, and which nodes can open it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KmsView {
    /// The ID of the root key that wraps the ring; empty if the cluster has no ring yet.
    pub root_key: String,
    /// The name of the key for SSE-S3. It is created on its first use.
    pub default_key: String,
    /// The keys, in the order of their names.
    pub keys: Vec<KmsKeyView>,
    /// The nodes, starting with the one that was queried.
    pub nodes: Vec<NodeKmsView>,
    /// Root keys that some node has, but that wrap nothing in the ring and are no node's preferred
    /// root key.
    pub unused_root_keys: Vec<String>,
    /// Key versions that were removed, or whose root key was declared lost.
    pub inactive_keys: Vec<InactiveKeyView>,
}

/// The inactive versions of a key that have the same state and root key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InactiveKeyView {
    /// The key's name.
    pub name: String,
    /// `removed` or `lost`.
    pub state: String,
    /// The ID of the root key that wraps them.
    pub root_key: String,
    /// Their number.
    pub versions: usize,
}

/// The uses of a key in one page of a bucket's listing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyUsageView {
    /// The bucket; empty if there was no further bucket to examine.
    pub bucket: String,
    /// Object versions that are encrypted with the key.
    pub versions: u64,
    /// Their size.
    pub bytes: u64,
    /// The object key of the first of them.
    pub example: String,
    /// Incomplete multipart uploads that are encrypted with the key.
    pub uploads: u64,
    /// Whether the bucket's default encryption names the key.
    pub is_bucket_default: bool,
    /// The query parameters of the next page; empty after the last bucket.
    pub next: Vec<(String, String)>,
}

/// A named key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KmsKeyView {
    /// Its name.
    pub name: String,
    /// The number of its versions.
    pub versions: usize,
    /// When it was created, in seconds since the Unix epoch.
    pub created_at: u64,
    /// When its current version was created.
    pub rotated_at: u64,
    /// Why the queried node cannot unwrap it; empty if it can.
    pub error: String,
}

/// One node's root keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeKmsView {
    /// Its URL.
    pub node: String,
    /// The IDs of its root keys, the preferred one first.
    pub root_keys: Vec<String>,
    /// Its problems with the key ring, each with its fix.
    pub warnings: Vec<String>,
    /// The warning that the node cannot unwrap the whole ring. It is empty if the node can unwrap
    /// the ring, and `None` if the node sent no report. Use [`Self::unwrap_failure`].
    pub unwrap_error: Option<String>,
    /// Why the node sent no report; empty if it sent one.
    pub error: String,
}

impl NodeKmsView {
    /// Whether the node reported that it can use all keys.
    #[must_use]
    pub fn can_use_keys(&self) -> bool {
        self.error.is_empty() && self.unwrap_failure().is_none()
    }

    /// Why the node cannot unwrap the whole ring.
    #[must_use]
    pub fn unwrap_failure(&self) -> Option<&String> {
        self.unwrap_error.as_ref().filter(|error| !error.is_empty())
    }
}

/// A throwaway key, wrapped by a root key. A node that unwraps it can use that root key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootKeyProbe {
    /// The name of the ring key that it stands in for.
    pub name: String,
    /// The wrapped key.
    pub wrapped: Vec<u8>,
}

/// The result of rewrapping a bucket's object keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RewrapView {
    /// Object versions that were examined.
    pub examined: u64,
    /// Those that got a new envelope.
    pub rewrapped: u64,
    /// Those that could not be rewrapped.
    pub failed: u64,
    /// The first version that could not be rewrapped, and the reason.
    pub first_failure: String,
}
