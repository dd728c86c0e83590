//! Tiers: buckets on other S3 servers, to which lifecycle rules move the bodies of versions
//! (`docs/internals/protocol/tiers.md`).
//!
//! This crate owns the remote objects. It never decides which version moves, and sees only stored
//! bytes, so it needs no encryption key. No delete of a version tells it anything: a daily *check*
//! compares each tier with the versions, and finds both the unused and the missing objects.
//!
//! | module | holds |
//! |---|---|
//! | [`format`], `names` | the bytes and the keys of remote objects |
//! | `error` | why a tier has failed |
//! | `bucket`, `listing`, `read`, `upload` | the requests to a tier's server |
//! | `suitability` | the checks of a new or edited tier |
//! | `records` | the cluster documents |
//! | `tiers` | [`Tiers`], this node's connections and limits |
//! | `moved` | listing the versions that are in a tier |
//! | `claims` | noticing that another copy of the cluster uses a tier |
//! | `transition`, `restore`, `recall` | moving bodies out and back |
//! | `used_ids`, `unused`, `check` | comparing a tier with the versions, and deleting from it |
//! | `worker` | when tiers are probed and checked |
//! | `service` | the commands of operators and clients |

mod bucket;
mod check;
mod claims;
mod error;
pub mod format;
mod listing;
mod moved;
mod names;
mod read;
mod recall;
mod records;
mod restore;
mod service;
mod suitability;
mod tiers;
mod transition;
mod unused;
mod upload;
mod used_ids;
mod worker;

pub use self::{
    bucket::TierBucket,
    error::TierError,
    names::remote_key,
    records::{TIERS_DOCUMENT, TierRecord, read_tiers},
    tiers::{TierConfig, TierCounters, Tiers},
};

/// The formats of this crate's cluster documents.
pub const DOCUMENTS: &[&dyn holdfast_engine_api::documents::AnyDocumentFormat] =
    &[&records::RECORDS, &records::STATES];
