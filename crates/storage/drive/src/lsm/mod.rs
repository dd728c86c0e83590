//! The state of a drive as a log-structured merge tree: a memtable with the effect of the log's
//! tail, above immutable sorted runs with everything older.
//!
//! ```text
//! memtable            gets every change that is appended to the log
//! flushing memtable   immutable, while it is being written as a run
//! base                the sorted runs, and the index that speeds up some scans of them
//! manifest            lists the runs, and the log position at which replay starts
//! ```
//!
//! `layers` reads the first three as one ordered map. These terms are used throughout:
//!
//! - An *item* is a key with its value, or with a *removal*, which hides the key's older values.
//! - The *log position* of an item (`Lsn`) is the number of a batch.
//! - The *basis* of a value is the batch that must be durable before a reply may depend on it.
//! - A *decision* is one attempt to process a request under the drive's lock.
//! - An *encoded key* is a register's key without the version at its end.

pub mod base;
pub mod checkpoint;
pub mod corruption;
pub(crate) mod digested;
pub(crate) mod front;
pub mod key_range;
pub(crate) mod layers;
pub(crate) mod listing;
pub mod manifest;
pub(crate) mod prefetched;
pub(crate) mod published;
pub mod rollup;
pub mod runs;
