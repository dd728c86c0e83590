//! The key ring as operators see it from one node. Nothing here is secret.

use std::collections::BTreeMap;

use holdfast_crypt::key_ring::{RingDocument, VersionState};
use holdfast_macros::dyn_async;
use holdfast_types::view::InactiveKeyView;

use crate::error::StoreError;

use super::{
    ring::{KeyRing, KnownRing},
    root::RootKeyError,
};

/// The ring, and whether this node can unwrap its keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RingStatus {
    /// The IDs of this node's root keys, the preferred one first.
    pub node_roots: Vec<String>,
    /// The ID of the root key that wraps the ring. `None` if the cluster has no ring yet.
    pub root: Option<String>,
    /// The root key from before an unfinished rewrap. It is needed until a rewrap succeeds.
    pub previous_root: Option<String>,
    /// Earlier root keys that still wrap a version which is not removed.
    pub other_roots: Vec<String>,
    /// The name of the key for SSE-S3. It is created on its first use.
    pub default_key: String,
    /// The active keys, sorted by name.
    pub keys: Vec<KeyStatus>,
    /// The versions that were removed, or whose root key was declared lost.
    pub inactive_keys: Vec<InactiveKeyView>,
    /// The key that this node lacks, if it lacks one that the ring needs.
    pub missing: Option<MissingKey>,
}

/// A key that the ring needs and a node does not have. Such a node is not ready.
///
/// A key does not count as missing if the KMS is unavailable or denies access to it. Nor does a key
/// that was changed in the KMS after the node had used it. These problems affect all nodes at once,
/// and the nodes must keep serving the other objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingKey {
    /// The cluster secret from which the root key is derived.
    ClusterSecret,
    /// Any other root key.
    RootKey,
    /// The node has a root key with the ID that the ring names, but this root key cannot unwrap the
    /// ring.
    SameName,
}

impl MissingKey {
    /// The problem and its fix. It names no key, because anonymous health checks show it.
    #[must_use]
    pub const fn advice(self) -> &'static str {
        match self {
            Self::ClusterSecret => {
                "the keys of encrypted objects need a different cluster secret; restore that \
                 secret as HOLDFAST_CLUSTER_SECRET or HOLDFAST_CLUSTER_SECRET_OLD and restart, or \
                 run `adminctl kms reset` if it is lost"
            }
            Self::RootKey => {
                "the keys of encrypted objects need the root key that `adminctl kms status` names; \
                 restore it as HOLDFAST_KMS_KEY or HOLDFAST_KMS_VAULT_URL, or in their _OLD \
                 variables, and restart, or run `adminctl kms reset` if it is lost"
            }
            Self::SameName => {
                "the keys of encrypted objects were wrapped by other KMS keys than this node has; \
                 correct its KMS settings and restart, or if the keys that `adminctl kms status` \
                 names are lost, run `adminctl kms remove KEY` or `adminctl kms reset`"
            }
        }
    }
}

/// One named key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyStatus {
    /// Its name.
    pub name: String,
    /// When its first active version was created, in microseconds since the Unix epoch.
    pub created_micros: u64,
    /// When its current version was created.
    pub rotated_micros: u64,
    /// The number of its active versions.
    pub versions: usize,
    /// Why this node's last attempt to unwrap a version failed. A cached key may still be in use.
    pub failure: Option<String>,
}

impl RingStatus {
    /// Whether discarding this root key could lose a key version that is not removed.
    #[must_use]
    pub fn depends_on(&self, root: &str) -> bool {
        self.root.iter().chain(&self.previous_root).chain(&self.other_roots).any(|id| id == root)
    }
}

impl KeyRing {
    /// Reads the ring and returns its status. This does not call the KMS; to test the KMS, call
    /// [`Self::refresh`] first.
    ///
    /// # Errors
    /// When the ring cannot be read.
    #[dyn_async]
    pub async fn status(&self) -> Result<RingStatus, StoreError> {
        Ok(self.status_of(&self.read().await?))
    }

    /// As [`Self::status`], of the ring as this node last read it. `None` before the first read.
    #[must_use]
    pub fn cached_status(&self) -> Option<RingStatus> {
        self.document.last_read().map(|known| self.status_of(&known))
    }

    /// As [`Self::missing_key`], but first reads the ring and tries the keys that are not cached.
    ///
    /// # Errors
    /// When the ring cannot be read.
    #[dyn_async]
    pub async fn find_missing_key(&self) -> Result<Option<MissingKey>, StoreError> {
        let Some(ring) = self.read().await?.content else { return Ok(None) };
        for (name, version) in ring.versions().filter(|(_, version)| version.is_regular()) {
            // During an outage, each further key would only wait for its own timeout.
            if self.key(name, version.id).await.is_err() && self.refusal(version.id).is_none() {
                break;
            }
        }
        Ok(self.missing_in(&ring))
    }

    /// The key that this node lacks, as far as it knows. This does no I/O.
    #[must_use]
    pub fn missing_key(&self) -> Option<MissingKey> {
        self.missing_in(self.document.last_read()?.content.as_deref()?)
    }

    fn missing_in(&self, ring: &RingDocument) -> Option<MissingKey> {
        if self.root(&ring.root).is_err() {
            let is_secret = ring.root.starts_with("secret:");
            return Some(if is_secret { MissingKey::ClusterSecret } else { MissingKey::RootKey });
        }
        let regular = ring.versions().filter(|(_, version)| version.is_regular());
        let refusals: Vec<_> = regular.map(|(_, version)| self.refusal(version.id)).collect();
        let is_wrong = refusals.iter().any(|it| matches!(it, Some(RootKeyError::WrongRoot(_))));
        // Operators delete single keys on purpose, but a KMS with none of them is the wrong one.
        let has_none = !refusals.is_empty()
            && refusals.iter().all(|it| matches!(it, Some(RootKeyError::Deleted(_))));
        (is_wrong || has_none).then_some(MissingKey::SameName)
    }

    fn status_of(&self, known: &KnownRing) -> RingStatus {
        let ring = known.content.as_deref();
        let keys = |ring: &RingDocument| {
            ring.keys.keys().filter_map(|name| self.key_status(ring, name)).collect()
        };
        RingStatus {
            node_roots: self.settings().roots.iter().map(|root| root.id().to_owned()).collect(),
            root: ring.map(|ring| ring.root.clone()),
            previous_root: ring.and_then(|ring| ring.previous_root.clone()),
            other_roots: ring
                .into_iter()
                .flat_map(RingDocument::other_roots)
                .map(str::to_owned)
                .collect(),
            inactive_keys: ring.map(inactive_keys).unwrap_or_default(),
            default_key: self.default_key(),
            keys: ring.map(keys).unwrap_or_default(),
            missing: ring.and_then(|ring| self.missing_in(ring)),
        }
    }

    /// `None` for a key that is inactive, or whose creation is not complete.
    fn key_status(&self, ring: &RingDocument, name: &str) -> Option<KeyStatus> {
        let current = ring.version(name, ring.current(name)?)?;
        let versions: Vec<_> = ring.keys.get(name)?.active().collect();
        let wrong_root = self.root(&ring.root).err().map(|error| error.to_string());
        let failed = || versions.iter().find_map(|version| self.failure(version.id));
        Some(KeyStatus {
            name: name.to_owned(),
            created_micros: versions.first()?.created_micros,
            rotated_micros: current.created_micros,
            versions: versions.len(),
            failure: wrong_root.or_else(|| failed().map(|error| error.to_string())),
        })
    }
}

fn inactive_keys(ring: &RingDocument) -> Vec<InactiveKeyView> {
    let mut counts = BTreeMap::new();
    for (name, version) in ring.versions() {
        let state = match version.state {
            VersionState::Active => continue,
            VersionState::Lost => "lost",
            VersionState::Removed => "removed",
        };
        *counts.entry([name, state, ring.root_of(version)]).or_default() += 1;
    }
    let view = |(group, versions): ([&str; 3], usize)| {
        let [name, state, root_key] = group.map(str::to_owned);
        InactiveKeyView { name, state, root_key, versions }
    };
    counts.into_iter().map(view).collect()
}
