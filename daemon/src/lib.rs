//! The process `holdfastd`: settings, startup, listener, shutdown.
//!
//! Owns the real clock, the real randomness, the sockets and signals, and the order in which
//! everything starts and ends. Never decides about objects or drives: it puts the parts together.
//! `holdfast-node` manages the drives, the layout and the pools, and `holdfast-providers` has the
//! clients for LDAP, OpenID Connect and Vault.
//!
//! ```text
//! settings -> which node am I -> folders -> port -> layout (formed once) -> drives -> S3 -> ready
//! ```
//!
//! | module | holds |
//! |---|---|
//! | [`run`] | everything in order, to the end |
//! | [`salvage`] | the command that copies objects from the drives of a stopped cluster |
//! | [`platform`], [`linux`] | the interface to the machine, and the real machine |
//! | [`audit`] | every request, told to a file and to a web server |
//! | [`config`] | command line and environment as one checked value |
//! | `cluster` | which node this process is, and its links to the others |
//! | `events` | the delivery of bucket notifications, and its state |
//! | `kms` | the root keys for encryption at rest |
//! | [`metrics`] | figures for Prometheus |
//! | [`reports`] | what every node tells operators about itself |
//! | [`server`] | one listener for S3 and the fabric |
//! | [`observe`] | log, traces, systemd |
//! | [`system`] | the allocator, the runtimes, the real clock |
//! | `faults` | drives that hang and links that are cut, for tests |
//! | `no_faults` | the replacement of `faults` in release builds |

pub mod audit;
mod cluster;
pub mod config;
mod destinations;
mod events;
#[cfg(any(debug_assertions, feature = "testing"))]
pub mod faults;
mod kms;
pub mod linux;
pub mod metrics;
mod no_faults;
pub mod observe;
pub mod platform;
pub mod reports;
pub mod run;
pub mod salvage;
pub mod server;
pub mod system;

/// The formats of this crate's cluster documents.
pub const DOCUMENTS: &[&dyn holdfast_engine_api::documents::AnyDocumentFormat] =
    &[&run::minio_import::FINISHED];
