//! The clients for the external services that authenticate users and protect keys: LDAP, OpenID
//! Connect providers, and Vault.
//!
//! Owns each service's protocol, its timeouts, the checks of its responses, and the type of its
//! settings. Other crates use a client through a trait: `LdapDirectory`, `WebIdentity` and
//! `LoginProvider` of `holdfast-services`, and `RootKey` of `holdfast-engine-api`.
//!
//! Never parses environment variables, which the daemon does. Never issues credentials or
//! authorizes a request, and never sees an object or its key.
//!
//! | module | holds |
//! |---|---|
//! | [`ldap`] | signing in at LDAP or Active Directory, and keeping the users' groups current |
//! | [`openid`] | verifying ID tokens, and the console's authorization code flow |
//! | [`vault`] | the Transit engine of Vault or OpenBao as a root key |

pub mod ldap;
pub mod openid;
pub mod vault;

/// The formats of this crate's cluster documents.
pub const DOCUMENTS: &[&dyn holdfast_engine_api::documents::AnyDocumentFormat] =
    &[&vault::approle::HISTORIES];
