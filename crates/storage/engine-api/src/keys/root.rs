//! Root keys, which wrap the keys of the ring.

use std::sync::Weak;

use holdfast_crypt::{Key, stream};
use holdfast_macros::dyn_async;

use crate::{error::StoreError, object_store::ObjectStore};

/// Why a root key did not wrap or unwrap. The text is shown to clients and must hold no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RootKeyError {
    /// The KMS is unreachable or sealed. Cached keys stay in use until they expire.
    #[error("{0}")]
    Unavailable(String),
    /// The KMS refuses this key. The key is dropped from the cache at once.
    #[error("{0}")]
    Refused(String),
    /// The KMS has no key of this name. The key is dropped from the cache at once.
    #[error("{0}")]
    Deleted(String),
    /// Another root key has wrapped this key.
    #[error("{0}")]
    WrongRoot(String),
}

impl RootKeyError {
    /// Whether the KMS was unavailable, so that the error says nothing about the key.
    #[must_use]
    pub const fn is_outage(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }

    /// The error for a request that needs the ring key `name`.
    pub(super) fn for_key(self, name: &str) -> StoreError {
        match self {
            Self::Unavailable(cause) | Self::WrongRoot(cause) => {
                StoreError::KeyUnavailable { message: format!("key {name}: {cause}") }
            }
            Self::Refused(cause) | Self::Deleted(cause) => {
                StoreError::AccessDenied { message: format!("the KMS refuses key {name}: {cause}") }
            }
        }
    }
}

/// A key that is kept outside the cluster's drives, and wraps the keys of the ring. In every
/// method, `name` is the name of the ring key. Each call must end within a few seconds, because
/// requests may be waiting for it.
#[dyn_async]
pub trait RootKey: Send + Sync + 'static {
    /// Identifies this root key in the ring. It is the same on all nodes and is not secret.
    fn id(&self) -> &str;

    /// Provides the cluster's documents, for a root key that coordinates with other nodes.
    fn attach(&self, _store: Weak<dyn ObjectStore>) {}

    /// Wraps an existing key.
    async fn wrap(&self, name: &str, key: &Key) -> Result<Vec<u8>, RootKeyError>;

    /// Unwraps what [`Self::wrap`], [`Self::generate`] or [`Self::rewrap`] returned.
    async fn unwrap(&self, name: &str, wrapped: &[u8]) -> Result<Key, RootKeyError>;

    /// Creates a key and returns it wrapped.
    async fn generate(&self, name: &str) -> Result<Vec<u8>, RootKeyError> {
        self.wrap(name, &Key::generate()).await
    }

    /// Wraps a key again with the newest version of this root key, if it has versions.
    async fn rewrap(&self, name: &str, wrapped: &[u8]) -> Result<Vec<u8>, RootKeyError> {
        self.wrap(name, &self.unwrap(name, wrapped).await?).await
    }
}

/// A root key in this node's memory.
#[derive(Debug)]
pub struct LocalRootKey {
    id: String,
    key: Key,
}

impl LocalRootKey {
    /// The ID of [`Self::unprotected`].
    pub const UNPROTECTED: &str = "unprotected";

    /// A key from a setting. Its ID is `key:` and its fingerprint.
    #[must_use]
    pub fn new(key: Key) -> Self {
        Self { id: format!("key:{}", key.fingerprint()), key }
    }

    /// The key that is derived from a cluster secret. Its ID is `secret:` and its fingerprint.
    #[must_use]
    pub fn of_cluster_secret(secret: &[u8]) -> Self {
        let key = Key::derive(secret, "holdfast root key 1");
        Self { id: format!("secret:{}", key.fingerprint()), key }
    }

    /// A publicly known key, with which releases up to 0.5 wrapped the ring of a node without a
    /// secret. It keeps their objects readable, but no new object uses it. The ring moves to a real
    /// root key as soon as the node has one.
    #[must_use]
    pub fn unprotected() -> Self {
        Self { id: Self::UNPROTECTED.to_owned(), ..Self::of_cluster_secret(b"") }
    }
}

#[dyn_async]
impl RootKey for LocalRootKey {
    fn id(&self) -> &str {
        &self.id
    }

    async fn wrap(&self, name: &str, key: &Key) -> Result<Vec<u8>, RootKeyError> {
        Ok(stream::encrypt(&self.key, &binding(name), key.expose()))
    }

    async fn unwrap(&self, name: &str, wrapped: &[u8]) -> Result<Key, RootKeyError> {
        let bytes = stream::decrypt(&self.key, &binding(name), wrapped).ok();
        let damaged = || RootKeyError::WrongRoot(format!("root key {} cannot unwrap it", self.id));
        bytes.as_deref().and_then(Key::from_slice).ok_or_else(damaged)
    }
}

fn binding(name: &str) -> Vec<u8> {
    [b"holdfast ring key 1", name.as_bytes()].concat()
}
