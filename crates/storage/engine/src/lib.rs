//! Objects across drives: sets, writing, reading, listing, multipart, buckets, healing.
//!
//! Owns the exchange with drives; decides by pure functions of `holdfast-register` and its own.
//! Never touches a disk and knows nothing of HTTP or S3's XML.
//!
//! [`engine`] builds the components. Each module below uses those above it alone:
//!
//! | module | holds |
//! |---|---|
//! | [`api`], [`meta`], [`checksum`], `conditions`, [`error`] | what the gateway asks and is told; what is stored of an object |
//! | [`events`] | the notes of writes, their events, and the way to their targets |
//! | `site_setting` | a bucket's role in a pair of sites |
//! | [`settings`], `object_store` | settings of buckets, and the terms that requests go by; the trait [`ObjectStore`] |
//! | [`replication`] | which destinations get a write, and the status of a version |
//! | [`settings_check`] | the rules for changes of those settings |
//! | [`shared_settings`] | the settings that two sites share |
//! | [`attributes`], [`bucket_lock`] | what clients set on an object; a bucket's object lock |
//! | [`wait_queue`], `knobs` | a bound, and the line of those that wait for it; what can be tuned |
//! | `latest` | values that are rarely replaced |
//! | `seams`, `task` | time, chance and nodes; where tasks are started |
//! | [`cached_document`] | a node's copy of a cluster document |
//! | [`keys`] | the key ring and its root keys |
//! | [`waits`] | how long a request waits for drives |
//! | `drives` | the drives of one set: who they are, how they fare, and the way to them |
//! | `body` | bodies on their way to the drives of a set, and back |
//! | `set` | the registers on a set: reading, writing, scanning, membership |
//! | `feed` | events that are stored until their target has them |
//! | `encryption` | encrypting and decrypting bodies and checksums |
//! | `bucket` | the registry, the life of a bucket, clean-up |
//! | `replica` | versions that are stored as another store had them, and their foreign IDs |
//! | `multipart` | uploads, their completion, clean-up |
//! | `object` | put, get, copy, delete, list |
//! | `repair` | healer, rebuild, quarantine, scrub orders |
//! | `moves` | moving data between pools |
//! | `overview` | what operators see |
//! | [`offline`] | decoding records and encrypted bodies without a running engine |
//! | `testing` | a cluster of real drives on simulated disks, behind the feature `testing` |
//!
//! A PUT goes through `object/store`, `object/put`, `body/receive`, `set/write`, `set/coordinator`, `drives/messages`; a GET
//! through `object/store`, `object/get`, `set/read`, `set/coordinator`, `body/read_ahead`, `body/stripes`, `body/stored`.

pub mod api;
pub mod attributes;
mod body;
mod bucket;
pub mod bucket_lock;
pub mod cached_document;
pub mod checksum;
mod conditions;
mod drives;
mod encryption;
pub mod engine;
pub mod error;
pub mod events;
mod feed;
pub mod keys;
mod knobs;
mod latest;
pub mod meta;
mod moves;
mod multipart;
mod object;
mod object_store;
pub mod offline;
mod overview;
mod repair;
mod replica;
pub mod replication;
mod seams;
mod set;
pub mod settings;
pub mod settings_check;
pub mod shared_settings;
mod site_setting;
mod task;
pub mod wait_queue;
pub mod waits;

#[cfg(test)]
mod engine_tests;
#[cfg(test)]
mod objects_tests;
#[cfg(test)]
mod primitives_tests;
#[cfg(any(test, feature = "testing"))]
#[cfg_attr(not(test), allow(dead_code, reason = "only this crate's tests inject faults"))]
pub mod testing;

pub use body::{
    cache::ReadCacheStats,
    fair_pool::{PoolGrant, UserSlots},
};
pub use drives::members::Places;
pub use engine::{Engine, EngineConfig};
pub use error::StoreError;
pub use feed::{ChangeFeed, Feed};
pub use knobs::Knobs;
pub use meta::ObjectMeta;
pub use moves::{Moves, lost_sets::LostSets};
pub use object_store::ObjectStore;
pub use overview::repairs::PendingRepairs;
pub use repair::accept::{AcceptStep, Acceptance};
pub use seams::Connect;
pub use set::{documents::LayoutChange, membership::Holdings};
