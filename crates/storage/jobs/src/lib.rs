//! Background work. A [`Worker`] repeats a round for as long as its node runs. A bucket job is one
//! long pass over the objects of a bucket, such as lifecycle expiration.
//!
//! Owns which node runs a job, its stored position, its pace and its status. Never decides what is
//! done with an object, which is the [`JobWork`] of each kind.
//!
//! ```text
//! waiting --a node has a free slot--> running --> done, failed or cancelled
//!                                      |   ^
//!                                      `---' its owner restarts or is silent: resumed
//! ```
//!
//! Ownership only avoids duplicate work. An owner that is cut off goes on, and the work since the
//! last stored position is repeated, so all work must be safe to do twice.
//!
//! | module | holds |
//! |---|---|
//! | `workers` | [`Worker`] and [`WorkerRunner`] |
//! | `runner` | [`Jobs`]: starting, resuming and cancelling jobs |
//! | `pages` | the versions of a bucket from a job's position on |
//! | `run` | [`JobRun`]: the position, counters and pace of a running job |
//! | `records` | the rules for changes of the stored list |
//! | `document` | [`JsonDocument`] |

mod document;
mod pages;
mod records;
mod run;
mod runner;
mod workers;

pub use document::JsonDocument;
pub use pages::{VersionPages, bucket_names, retry_outages};
pub use run::{JobError, JobRun, JobWork};
pub use runner::Jobs;
pub use workers::{
    PeerWorkers, Worker, WorkerError, WorkerPeers, WorkerRunner, WorkerScope, WorkerTask,
};
