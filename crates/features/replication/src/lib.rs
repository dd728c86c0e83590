//! Replication to other servers.
//!
//! Sends the changes that wait in the feed to the destinations, which `holdfast-services` stores,
//! and compares the destinations with the source. Never takes part in a client's request, and never
//! decides which writes are replicated: the bucket's settings do.
//!
//! | module | holds |
//! |---|---|
//! | [`verify`] | comparison, repair and the recovery point |
//! | [`site`] | the standby site: pairing, its users and buckets, and failover |
//! | `removal` | removing a destination with its backlog |
//! | `send` | the sender |
//! | `client` | the S3 client of a destination |
//! | `mirror_state` | the metadata by which a mirror's object names its original |
//! | `refused_keys` | keys that a destination cannot store |

mod client;
mod mirror_state;
mod refused_keys;
mod removal;
mod send;
pub mod site;
pub mod verify;

#[cfg(debug_assertions)]
#[doc(hidden)]
pub use self::send::fuzzing;
pub use self::{
    client::connect,
    removal::discard_destination,
    send::{Replicator, SendCounters},
};

/// The formats of this crate's cluster documents.
pub const DOCUMENTS: &[&dyn holdfast_engine_api::documents::AnyDocumentFormat] = &[
    &send::saved_uploads::DOCUMENT,
    &site::history::DOCUMENT,
    &site::term_status::DOCUMENT,
    &verify::identity::DOCUMENT,
    &verify::ledger::DOCUMENT,
    &verify::spot_check::DOCUMENT,
    &verify::waits::DOCUMENT,
];
