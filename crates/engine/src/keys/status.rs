//! The key ring as operators see it from one node. Nothing here is secret.

use holdfast_crypt::key_ring::RingDocument;

use crate::error::StoreError;

use super::ring::{KeyRing, KnownRing};

/// The ring, and whether this node can open it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RingStatus {
    /// The IDs of this node's root keys, the preferred one first.
    pub node_roots: Vec<String>,
    /// The ID of the root key that wraps the ring. `None` if the cluster has no ring yet.
    pub root: Option<String>,
    /// The root key before an unfinished rewrap. It is needed until a rewrap succeeds.
    pub previous_root: Option<String>,
    /// The name of the key for SSE-S3. It is created on its first use.
    pub default_key: String,
    /// In the order of their names.
    pub keys: Vec<KeyStatus>,
}

/// One named key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyStatus {
    /// Its name.
    pub name: String,
    /// When its first version was created, in microseconds since the Unix epoch.
    pub created_micros: u64,
    /// When its current version was created.
    pub rotated_micros: u64,
    /// The number of its versions.
    pub versions: usize,
    /// Why this node's last attempt to unwrap a version failed. A cached key may still be in use.
    pub failure: Option<String>,
}

impl KeyRing {
    /// Reads the ring. It does not call the KMS: call [`Self::refresh`] first to test that now.
    ///
    /// # Errors
    /// When the ring cannot be read.
    pub async fn status(&self) -> Result<RingStatus, StoreError> {
        Ok(self.status_of(&self.read().await?))
    }

    /// As [`Self::status`], of the ring as this node last read it. `None` before the first read.
    #[must_use]
    pub fn cached_status(&self) -> Option<RingStatus> {
        self.last_read().map(|known| self.status_of(&known))
    }

    fn status_of(&self, known: &KnownRing) -> RingStatus {
        let ring = known.ring.as_deref();
        let keys = |ring: &RingDocument| {
            ring.keys.keys().filter_map(|name| self.key_status(ring, name)).collect()
        };
        RingStatus {
            node_roots: self.settings().roots.iter().map(|root| root.id().to_owned()).collect(),
            root: ring.map(|ring| ring.root.clone()),
            previous_root: ring.and_then(|ring| ring.previous_root.clone()),
            default_key: self.default_key(),
            keys: ring.map(keys).unwrap_or_default(),
        }
    }

    /// `None` for a key whose creation is not complete.
    fn key_status(&self, ring: &RingDocument, name: &str) -> Option<KeyStatus> {
        let current = ring.version(name, ring.current(name)?)?;
        let versions = &ring.keys.get(name)?.versions;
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
