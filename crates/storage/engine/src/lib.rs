//! Objects across drives: sets, writing, reading, listing, multipart, buckets, healing.
//!
//! Owns the exchange with drives; decides by pure functions of `holdfast-register` and its own.
//! Never touches a disk and knows nothing of HTTP or S3's XML. It implements the `ObjectStore`
//! trait of `holdfast-engine-api`, which is all that most callers need.
//!
//! [`engine`] builds the components. Each module below uses those above it alone:
//!
//! | module | holds |
//! |---|---|
//! | `knobs` | what can be tuned |
//! | `latest` | values that are rarely replaced |
//! | `live_meta` | an object's metadata from its entry |
//! | `seams`, `task` | time, chance and nodes; where tasks are started |
//! | `background`, `key_refresh` | reporting to the worker runner; the worker of the key ring |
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
//!
//! A PUT goes through `object/store`, `object/put`, `body/receive`, `set/write`, `set/coordinator`, `drives/messages`; a GET
//! through `object/store`, `object/get`, `set/read`, `set/coordinator`, `body/read_ahead`, `body/stripes`, `body/stored`.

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
mod task;

#[cfg(test)]
mod engine_tests;
#[cfg(test)]
mod objects_tests;
#[cfg(test)]
mod primitives_tests;
// As a dependency, that package would bring a second copy of the engine, with other types.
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
pub use moves::{BackupRequest, Moves, lost_sets::LostSets, restore::RestoreState};
pub use overview::repairs::PendingRepairs;
pub use repair::{
    accept::{AcceptStep, Acceptance},
    losses::{LossFinder, LossScope},
};
pub use seams::Connect;
pub use set::{documents::LayoutChange, membership::ReplacedDriveData};
