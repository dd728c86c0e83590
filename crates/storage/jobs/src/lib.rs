//! Background work. A [`Worker`] repeats a round for as long as its node runs. A bucket job is one
//! long pass over the objects of a bucket, such as lifecycle expiration.
//!
//! This crate decides which node runs a job, and keeps its position, pace and status. The
//! [`JobWork`] of each kind decides what is done with an object. A job's *owner* is the node that
//! runs it, and its *position* is the key up to which it is done. Its *pace* is the percentage of
//! the time in which it works.
//!
//! ```text
//! waiting --a node has a free slot--> running --> done, failed or cancelled
//!                                      |   ^
//!                                      `---' resumed if its owner restarts or is silent
//! ```
//!
//! A large job can hand the rest of its work to *parts*, which are jobs too. All nodes take them.
//!
//! Ownership only avoids duplicate work. An owner that is cut off keeps working, and a new owner
//! repeats the work since the last stored position, so all work must be safe to do twice.
//!
//! | module | holds |
//! |---|---|
//! | `workers` | [`Worker`] and [`WorkerRunner`] |
//! | `runner` | [`Jobs`]: starting, resuming and cancelling jobs |
//! | `pages` | the versions of a bucket from a job's position on |
//! | `run` | [`JobRun`]: the position, counters and pace of a running job |
//! | `records` | the rules for changes of the stored list |

mod pages;
mod records;
mod run;
mod runner;
mod workers;

pub use pages::{VersionPages, all_buckets, bucket_names, retry_outages};
pub use records::PART_OF;
pub use run::{JobError, JobRun, JobWork};
pub use runner::Jobs;
pub use workers::{
    PeerWorkers, RoundGate, RuntimeRotation, Worker, WorkerError, WorkerPeers, WorkerRunner,
    WorkerScope, WorkerTask,
};

/// The formats of this crate's cluster documents.
pub const DOCUMENTS: &[&dyn holdfast_engine_api::documents::AnyDocumentFormat] =
    &[&runner::DOCUMENT];
