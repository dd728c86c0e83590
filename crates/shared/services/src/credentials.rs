//! The secrets that a node is started with, and the interface for looking up those of users.

use holdfast_macros::dyn_async;

/// Who may sign requests.
#[dyn_async]
pub trait CredentialSource: Send + Sync + 'static {
    /// The secret that belongs to `access_key`; `None` when nobody has that key.
    async fn secret_key(&self, access_key: &str) -> Option<String>;
}

/// The cluster secret, or a token; never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeSecret(pub String);

impl std::fmt::Debug for NodeSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The keys that the nodes were started with. Who has them may do everything.
#[derive(Clone)]
pub struct RootCredentials {
    access_key: String,
    secret_key: String,
}

impl RootCredentials {
    /// The pair.
    #[must_use]
    pub fn new(access_key: impl Into<String>, secret_key: impl Into<String>) -> Self {
        Self { access_key: access_key.into(), secret_key: secret_key.into() }
    }

    /// The access key.
    #[must_use]
    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    /// The secret key that belongs to root's access key.
    pub(crate) fn secret_of(&self, access_key: &str) -> Option<&str> {
        (access_key == self.access_key).then_some(&self.secret_key)
    }
}

/// The secrets of the cluster, which seal those of its users.
#[derive(Clone, Default)]
pub struct ClusterSecrets {
    /// The one in force; `None` when it is another one after each start.
    pub current: Option<Vec<u8>>,
    /// The one before. What it sealed still opens.
    pub old: Option<Vec<u8>>,
}
