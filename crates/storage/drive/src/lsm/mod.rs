//! The state of a drive, ordered by key: a memtable with what the log's tail says, above immutable sorted runs with the rest.
//!
//! ```text
//! memtable <- log                 [`layers`] answer from all of these
//! immutable memtable, being written
//! base: runs, and the index that lists for them
//! manifest: names the runs, and where replay of the log starts
//! ```

pub mod base;
pub mod checkpoint;
pub(crate) mod digested;
pub(crate) mod front;
pub mod key_range;
pub(crate) mod layers;
pub mod manifest;
pub(crate) mod prefetched;
pub(crate) mod published;
pub mod rot;
pub mod runs;
