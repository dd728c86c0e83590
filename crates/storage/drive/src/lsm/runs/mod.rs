//! Sorted runs: the immutable files that, with the log's tail, are the state of a drive
//! (docs/internals/drive.md).
//!
//! This module owns their format (docs/internals/format/index.md), and writes, reads and merges
//! them. A run consists of blocks of items and a *frame*: the separators, the Bloom filter and the
//! footer. A *separator* is the lower bound of a block's keys. A block that fails its checksum is
//! never used. Unless the block has an intact second copy, its key range is reported as
//! [`RunError::Corrupt`] (INV-RUN-1).
//!
//! ```text
//! flush  memtable -> RunWriter -> sync, read back -> RunSet and manifest gain the run
//! merge  MergeIter over adjoining runs -> RunWriter -> the new run replaces its inputs
//! ```
//!
//! | Module | Content |
//! |---|---|
//! | `format` | The encoding of blocks and the footer |
//! | `separators` | The separators and offsets of the blocks, in the file and in memory |
//! | `section` | Reading separators and filters of any length in pieces |
//! | `filter` | The Bloom filter, which saves lookups in runs that do not hold a key |
//! | `cache` | The block cache |
//! | `writer` | [`RunWriter`], which writes a run from items in key order |
//! | `reader` | [`Run`], one open run, with lookups and cursors |
//! | `paged` | Separators that stay in the file, for a salvage |
//! | `reframe` | Rebuilding the separators and the filter from the blocks |
//! | `spare` | The second copy of the separators and of the registry's blocks |
//! | `decoded` | A cache of long values in decoded form |
//! | `medium` | Verifying a run on the medium, for the scrub and after writing it |
//! | [`set`] | [`RunSet`], the runs of a drive as one ordered map |
//! | `intact` | The current items of a corrupt range |
//! | `merging` | [`Merging`], a merge in steps of limited size |
//! | `store` | [`RunStore`], which writes, merges, swaps and removes the files |
//! | `plan` | Choosing the runs to merge |
//! | `removals` | Dropping the records of deleted keys, and planning merges for that purpose |

pub(crate) mod cache;
mod decoded;
pub(crate) mod filter;
pub(crate) mod format;
mod intact;
pub(crate) mod medium;
pub(crate) mod merging;
mod paged;
pub(crate) mod plan;
pub(crate) mod reader;
mod reframe;
pub(crate) mod removals;
pub(crate) mod section;
pub(crate) mod separators;
pub mod set;
mod spare;
pub(crate) mod store;
pub(crate) mod writer;

#[cfg(test)]
mod harm_tests;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::{Ballot, DriveId, Lsn};

pub use cache::BlockCache;
pub use merging::Merging;
pub use reader::{Run, RunCursor};
pub use set::{Merge, MergeIter, RunSet};
pub use store::RunStore;
pub use writer::RunWriter;

use crate::device::{Disk, DiskError, discard};

/// The sizes for writing, merging and reading runs. Tests use tiny ones, so that a small drive
/// behaves like a huge one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RunSizes {
    /// A block is closed once it reaches this size. A lookup reads, verifies and searches one
    /// block, and would cost twice as much with 32 KiB as with the default.
    pub block_bytes: usize,
    /// Bytes written or read at once, which balances system calls against memory.
    pub io_bytes: usize,
    /// The number of bytes that one step of a merge handles. A run's writer also syncs each time it
    /// has written this many. The log's syncs queue behind the writer's, and this size limits their
    /// wait to some tenths of a second on the slowest devices.
    pub step_bytes: u64,
    /// The number of runs of one size tier that are merged into one. Each item is rewritten about
    /// log(items) / log(`fan_in`) times.
    pub fan_in: usize,
    /// Whether runs have larger filters, and store their separators and the registry's blocks twice
    /// (see `spare`).
    pub has_spares: bool,
}

impl Default for RunSizes {
    fn default() -> Self {
        Self {
            block_bytes: 8 << 10,
            io_bytes: 1 << 20,
            step_bytes: 16 << 20,
            fan_in: 4,
            has_spares: false,
        }
    }
}

/// What the runs of one drive share.
pub struct RunEnv {
    /// The drive's storage.
    pub disk: Arc<dyn Disk>,
    /// The drive.
    pub drive: DriveId,
    /// The block cache.
    pub cache: BlockCache,
    /// Sizes.
    pub sizes: RunSizes,
}

/// The directory of a drive's runs.
pub(crate) const RUNS_DIRECTORY: &str = "runs";

/// The number of a run. A new run gets a higher number than all existing run files.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct RunId(pub u64);

impl RunId {
    /// The run's path within the drive's directory.
    #[must_use]
    pub fn path(self) -> String {
        format!("{RUNS_DIRECTORY}/{:016x}.run", self.0)
    }
}

/// What a run stores for a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RunContent {
    /// The key has a value.
    Value {
        /// The highest ballot in the value. The maximum of these over the whole run becomes
        /// [`CorruptBlockRange::highest`] if a block is corrupt.
        highest: Ballot,
        /// The value.
        bytes: Bytes,
    },
    /// A removal, which hides the key's values in older runs.
    Removed,
}

/// One key of a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RunItem {
    /// The key; its byte order is the run's order.
    pub key: Bytes,
    /// The log position of the last change.
    pub lsn: Lsn,
    /// The value or removal.
    pub content: RunContent,
}

impl RunItem {
    /// Its value, unless it was removed.
    #[must_use]
    pub fn into_value(self) -> Option<Bytes> {
        match self.content {
            RunContent::Value { bytes, .. } => Some(bytes),
            RunContent::Removed => None,
        }
    }
}

/// What the manifest stores about a run. It is enough to report the run's whole key range as
/// corrupt if the file is lost.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RunMeta {
    /// Its number.
    pub id: RunId,
    /// Items, removals included.
    pub items: u64,
    /// Removals among them.
    pub removals: u64,
    /// Bytes of the file.
    pub bytes: u64,
    /// The lowest log position of its items.
    pub lsn_min: Lsn,
    /// The highest log position of its items.
    pub lsn_max: Lsn,
    /// Its first key.
    pub first: Bytes,
    /// Its last key.
    pub last: Bytes,
    /// The highest ballot of its values.
    pub highest: Ballot,
}

/// The keys that a drive cannot look up because a block is corrupt, or a run is lost.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CorruptBlockRange {
    /// The run.
    pub run: RunId,
    /// The first key that may be affected.
    pub start: Bytes,
    /// The first key after the range; `None` if the range has no end.
    pub end: Option<Bytes>,
    /// An upper bound on the ballots that the block held.
    pub highest: Ballot,
    /// An upper bound on the log positions of the block's items.
    pub upto: Lsn,
}

/// Whether a lookup may wait for the device.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadMode {
    /// The lookup may wait. This mode is for I/O threads, and for the time before a drive serves
    /// requests.
    Waits,
    /// The lookup uses only what is in memory, and otherwise returns [`RunError::NotInMemory`].
    /// This mode is for threads that several drives share (INV-ACTOR-1).
    InMemory,
}

/// Why a run cannot be read or written.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RunError {
    /// The device failed.
    #[error("sorted run I/O failed: {0}")]
    Disk(#[from] DiskError),
    /// A block is corrupt, so nothing is known about the keys of this range.
    #[error("cannot read run {run}: a key range is corrupt", run = .0.run.0)]
    Corrupt(CorruptBlockRange),
    /// Not a failure: the block must be read from the device, and the mode is
    /// [`ReadMode::InMemory`].
    #[error("read run: it is not in memory")]
    NotInMemory,
    /// A new run differs on the medium from what was written. It is not used, and whatever it would
    /// have replaced is kept.
    #[error("cannot write run {run}: {cause}; the data it would replace is kept", run = .run.0)]
    Unsound {
        /// The run.
        run: RunId,
        /// What the verification found.
        cause: String,
    },
    /// Items are out of order or exceed a limit, which is a bug in the caller.
    #[error("cannot write run: {what}")]
    Unwritable {
        /// What was wrong.
        what: &'static str,
    },
}

/// Removes the run files that no manifest refers to, such as those left by crashed writers and
/// finished merges. Returns their numbers.
///
/// # Errors
/// When the device fails.
pub fn sweep(disk: &dyn Disk, is_named: impl Fn(RunId) -> bool) -> Result<Vec<RunId>, DiskError> {
    let names = match disk.list(RUNS_DIRECTORY) {
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        other => other?,
    };
    let mut removed = Vec::new();
    for name in names {
        let number = name.strip_suffix(".run").and_then(|hex| u64::from_str_radix(hex, 16).ok());
        let Some(id) = number.map(RunId).filter(|id| !is_named(*id)) else { continue };
        discard(disk, &id.path())?;
        removed.push(id);
    }
    Ok(removed)
}
