//! The settings of the Vault client.

use std::path::PathBuf;

use holdfast_services::NodeSecret;

/// A Vault server, and how to authenticate to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VaultSettings {
    /// Its URL, without a slash at the end.
    pub url: String,
    /// Whether this server is used only to unwrap keys, because the cluster is moving to another
    /// root key.
    pub is_old: bool,
    /// The path at which the Transit engine is mounted.
    pub mount: String,
    /// The namespace, if the server has namespaces.
    pub namespace: Option<String>,
    /// The CA certificates for an `https` URL; `None` for the CAs that the node trusts by default.
    pub ca: Option<PathBuf>,
    /// The credentials.
    pub login: VaultLogin,
}

/// How a node gets its Vault token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VaultLogin {
    /// From a file, which is read for every request so that Vault Agent can renew it.
    TokenFile(PathBuf),
    /// By logging in with an AppRole.
    AppRole {
        /// The role.
        role_id: String,
        /// Its password.
        secret_id: NodeSecret,
        /// The file that the secret ID came from. It is read again for every login.
        secret_id_file: Option<PathBuf>,
    },
}
