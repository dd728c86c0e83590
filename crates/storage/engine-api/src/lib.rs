//! The interface of the engine: [`ObjectStore`], its requests and replies, and the values that the
//! engine and its callers both use.
//!
//! The gateway, the services and the background jobs depend on this crate and not on the engine, so
//! they compile beside it, and the engine can use the worker runner. Nothing here accesses drives
//! or erasure sets, or speaks HTTP.
//!
//! | module | holds |
//! |---|---|
//! | `object_store` | [`ObjectStore`], the operations on buckets, objects and uploads |
//! | [`api`], [`conditions`], [`error`] | their requests, preconditions, replies and errors |
//! | `replica` | how a version from another store compares with a stored one |
//! | [`meta`], [`attributes`], [`checksum`] | the stored metadata of an object |
//! | [`remote_body`] | versions whose bodies are in a tier |
//! | [`body_hasher`], `hash_pool` | hashing one body, and many bodies together |
//! | [`settings`], [`settings_check`] | bucket settings, and the rules for changing them |
//! | [`bucket_lock`], `site_setting` | two of those: object lock, and the role in a pair of sites |
//! | [`eviction`] | quotas that evict, and the settings that rule them out |
//! | [`shared_settings`] | the settings that two sites share |
//! | [`events`] | the events of writes, and the interface of their targets |
//! | [`replication`] | which destinations get a write, and the interface of their sender |
//! | [`documents`] | the formats of cluster documents, and a node's copies of them |
//! | [`keys`] | the key ring and its root keys |
//! | [`wait_queue`], [`fair_pool`] | limits on requests and memory, and their queues |
//! | [`waits`] | how long a request has waited for drives |

pub mod api;
pub mod attributes;
pub mod body_hasher;
pub mod bucket_lock;
pub mod checksum;
pub mod conditions;
pub mod documents;
pub mod error;
pub mod events;
pub mod eviction;
pub mod fair_pool;
mod hash_pool;
pub mod keys;
pub mod meta;
mod object_store;
pub mod remote_body;
mod replica;
pub mod replication;
pub mod settings;
pub mod settings_check;
pub mod shared_settings;
mod site_setting;
pub mod wait_queue;
pub mod waits;

pub use error::StoreError;
pub use meta::ObjectMeta;
pub use object_store::ObjectStore;

/// The formats of this crate's cluster documents.
pub const DOCUMENTS: &[&dyn documents::AnyDocumentFormat] = &[&keys::ring::DOCUMENT];
