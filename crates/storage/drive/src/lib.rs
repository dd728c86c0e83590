//! One drive: its device, its log, its state, and the actors that own it; the carriers that reach it.
//!
//! Owns everything that is stored. Never decides about quorums: it answers commands by the rules of
//! `holdfast-register` and leaves conclusions to the engine. How it works, and why:
//! `docs/internals/drive.md`.
//!
//! ```text
//! host -> drive -> requests, maintenance -> state -> log, lsm, index, volume -> value, device
//! ```
//!
//! | module | holds |
//! |---|---|
//! | [`device`] | the device seam; disks real and simulated, the folder's lock and identity, I/O threads |
//! | [`value`] | registers, places and pending items as they are kept |
//! | [`log`] | chained batches in pre-written segments, and who waits for them |
//! | [`lsm`] | the state of the drive: a memtable above immutable sorted runs, and the manifests that name these |
//! | [`index`] | the index that can be lost |
//! | [`volume`] | pre-written files for larger shards |
//! | `state` | what every decision rests on, and how log records change it |
//! | `requests` | how requests are decided, and where they wait |
//! | `maintenance` | what a drive does by itself, one component a job |
//! | [`drive`] | [`Drive`], the state machine of one drive, without threads |
//! | [`offline`] | reading a stopped drive, even a damaged one, without changing it |
//! | [`acceptance`] | what a drive would lose if an operator accepted it |
//! | [`host`] | actors that own drives, who opens and replaces them, and `LocalNode`, the carrier of this process |

pub mod acceptance;
pub mod device;
pub mod drive;
mod error;
#[cfg(test)]
mod harm_tests;
pub mod host;
mod id_map;
pub mod index;
pub mod log;
pub mod lsm;
mod maintenance;
pub mod offline;
mod options;
mod progress_mark;
mod requests;
mod state;
pub mod value;
pub mod volume;

pub use device::identity::Identity;
pub use drive::{BackgroundJob, Drive, JobOutcome, LoadJob, LoadOutcome, ReadJob, ShardDone};
pub use error::DriveFault;
pub use options::DriveOptions;
pub use progress_mark::DriveProgress;
