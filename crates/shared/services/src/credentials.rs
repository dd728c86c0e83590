//! The secrets that a node is started with, and the interface for looking up users' secret keys.

use holdfast_iam::directory::{SealingKey, SealingKeys};
use holdfast_macros::dyn_async;

/// Looks up the secret keys that requests are signed with.
#[dyn_async]
pub trait CredentialSource: Send + Sync + 'static {
    /// The secret key of `access_key`; `None` if the key is not valid or the lookup fails.
    async fn secret_key(&self, access_key: &str) -> Option<String>;
}

/// A secret from the node's settings, such as the cluster secret or a token. `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeSecret(pub String);

impl std::fmt::Debug for NodeSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The credentials that the nodes were started with. They grant every permission.
#[derive(Clone)]
pub struct RootCredentials {
    access_key: String,
    secret_key: String,
}

impl RootCredentials {
    /// Creates the credentials from root's access key and secret key.
    #[must_use]
    pub fn new(access_key: impl Into<String>, secret_key: impl Into<String>) -> Self {
        Self { access_key: access_key.into(), secret_key: secret_key.into() }
    }

    /// The access key.
    #[must_use]
    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    /// Root's secret key, if `access_key` is root's.
    pub(crate) fn secret_of(&self, access_key: &str) -> Option<&str> {
        (access_key == self.access_key).then_some(&self.secret_key)
    }
}

/// The cluster secrets, from which the keys that encrypt stored secrets are derived.
#[derive(Clone, Default)]
pub struct ClusterSecrets {
    /// The current secret; `None` if the node generates a new one at each start.
    pub current: Option<Vec<u8>>,
    /// The secret before the last rotation. Values that it encrypted can still be decrypted.
    pub old: Option<Vec<u8>>,
}

impl ClusterSecrets {
    /// The keys of stored secrets, given the key that a node without a secret has `kept` on its
    /// drives. `None` if there is neither such a key nor a current secret.
    #[must_use]
    pub fn sealing_keys(&self, kept: Option<&[u8]>) -> Option<SealingKeys> {
        let mut keys = [self.current.as_deref(), kept].into_iter().flatten();
        let current = SealingKey::of_secret(keys.next()?);
        let earlier = keys.chain(self.old.as_deref()).map(SealingKey::of_secret).collect();
        Some(SealingKeys { current, earlier })
    }
}
