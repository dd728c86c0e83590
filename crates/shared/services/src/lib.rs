//! The state that all nodes share, as one node holds it. The daemon builds one [`Services`], and
//! passes it to the gateway, replication, administration and metrics. Never handles HTTP requests.
//!
//! | module | holds |
//! |---|---|
//! | `services`, `config` | [`Services`], and the configuration that the daemon passes to it |
//! | [`users`] | [`Users`], the directory of users |
//! | `caller`, `credentials` | the sender of a request; root's keys and the cluster secrets |
//! | `external` | [`LdapDirectory`], and the records of users who sign in elsewhere |
//! | [`openid`] | the interfaces to OpenID Connect providers |
//! | `directory_writes`, `log_slots` | storing changes of the directory, and its log |
//! | `token_order` | the newest token of each OpenID user |
//! | [`minio_origin`] | whether the cluster has imported from MinIO |
//! | [`site`] | the role in a pair of sites, and the other site's key |
//! | [`events`] | bucket notifications: rules, targets and listeners |
//! | [`destinations`] | the servers that buckets are replicated to |
//! | `encrypted_entries` | the stored form of targets and destinations |
//! | [`tiers`] | the interface to the servers that old versions move to |
//! | [`usage`] | the last known usage of all buckets |
//! | [`settings_cache`] | parsed bucket settings |
//! | [`control`] | the interfaces through which the admin API changes pools, drives and the level |
//! | `refresh` | the workers that keep this node's copies current |

mod caller;
mod config;
pub mod control;
mod credentials;
pub mod destinations;
mod directory_writes;
mod encrypted_entries;
pub mod events;
mod external;
mod log_slots;
pub mod minio_origin;
pub mod openid;
mod refresh;
mod services;
pub mod settings_cache;
pub mod site;
pub mod tiers;
mod token_order;
pub mod usage;
pub mod users;

pub use caller::Caller;
pub use config::ServicesConfig;
pub use credentials::{ClusterSecrets, CredentialSource, NodeSecret, RootCredentials};
pub use external::LdapDirectory;
pub use services::Services;
pub use users::Users;

/// The formats of this crate's cluster documents.
pub const DOCUMENTS: &[&dyn holdfast_engine_api::documents::AnyDocumentFormat] = &[
    &destinations::registry::DOCUMENT,
    &events::targets::FORMAT,
    &site::DELETIONS_DOCUMENT,
    &site::DOCUMENT,
    &site::revocations::DOCUMENT,
    &token_order::DOCUMENTS,
];
