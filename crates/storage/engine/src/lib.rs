//! Objects across drives: sets, writing, reading, listing, multipart, buckets, healing.
//!
//! This crate exchanges messages with the drives. Its decisions are made by pure functions, here
//! and in `holdfast-register`. It never touches a disk and knows nothing of HTTP or S3's XML. It
//! implements the `ObjectStore` trait of `holdfast-engine-api`, which is all that most callers
//! need.
//!
//! [`engine`] builds the components. Each module in this table uses only those above it:
//!
//! | module | holds |
//! |---|---|
//! | `knobs` | what can be tuned |
//! | `latest` | values that are rarely replaced |
//! | `live_meta` | an object's metadata from its entry |
//! | `seams`, `task` | the interfaces to time, randomness and nodes; starting tasks |
//! | `background`, `key_refresh` | reporting to the worker runner; the worker of the key ring |
//! | `drives` | the membership and health of one set's drives, and messages to them |
//! | `body` | writing bodies to a set's drives, and reading them |
//! | `set` | the registers on a set: reading, writing, scanning, membership |
//! | `feed` | events that are stored until their target has them |
//! | `encryption` | encrypting and decrypting bodies and checksums |
//! | `bucket` | the registry, the life of a bucket, clean-up |
//! | `replica` | versions that are stored as another store had them, and their foreign IDs |
//! | `multipart` | uploads, their completion, clean-up |
//! | `object` | put, get, copy, delete, list |
//! | `repair` | healer, rebuild, quarantine, scrub commands |
//! | `moves` | moving data between pools |
//! | `overview` | what operators see; the rule for space |
//! | `space_worker` | keeping clients out of the space that re-encoding and moves need |
//! | [`offline`] | decoding records and encrypted bodies without a running engine |
//!
//! A PUT goes through `object/store`, `object/put`, `body/receive`, `set/write`, `set/coordinator`
//! and `drives/messages`. A GET goes through `object/store`, `object/get`, `set/read`,
//! `set/coordinator`, `body/read_ahead`, `body/stripes` and `body/stored`.

mod background;
mod body;
mod bucket;
mod drives;
mod encryption;
pub mod engine;
mod feed;
mod key_refresh;
mod knobs;
mod latest;
mod live_meta;
mod moves;
mod multipart;
mod object;
pub mod offline;
mod overview;
mod repair;
mod replica;
mod seams;
mod set;
mod space_worker;
mod task;

#[cfg(test)]
mod engine_tests;
#[cfg(test)]
mod objects_tests;
#[cfg(test)]
mod primitives_tests;
// `testbed/memory-cluster` is included by path. As a dependency, it would bring a second copy of
// the engine, with other types.
#[cfg(test)]
#[path = "../../../../testbed/memory-cluster/src/lib.rs"]
#[allow(dead_code, reason = "the tests of other crates use the rest")]
mod testing;
#[cfg(test)]
extern crate self as holdfast_engine;

pub use body::{cache::ReadCacheStats, stored_object::StoredObject};
pub use drives::members::DriveLocations;
pub use engine::{Engine, EngineConfig};
pub use feed::{ChangeFeed, Feed};
pub use knobs::Knobs;
pub use moves::{
    BackupRequest, Moves,
    large_keys::{KeyCheck, LargeKeys},
    lost_sets::LostSets,
    restore::RestoreState,
};
pub use repair::{
    accept::{AcceptStep, Acceptance},
    losses::{LossFinder, LossScope},
};
pub use seams::Connect;
pub use set::{documents::LayoutChange, membership::ReplacedDriveData};

/// The formats of this crate's cluster documents.
pub const DOCUMENTS: &[&dyn holdfast_engine_api::documents::AnyDocumentFormat] = &[
    &bucket::move_document::DOCUMENT,
    &moves::restore::DOCUMENT,
    &moves::tasks::TASKS,
    &repair::comparison_record::DOCUMENT,
    &repair::rebuild::plan::PLAN,
    &repair::rebuild::plan::RANGES,
    &set::backup_gate::DOCUMENT,
];
