//! Runs: immutable sorted files that, with the log's tail, are the state of a drive
//! (docs/internals/drive.md).
//!
//! Owns the run format (docs/internals/format/index.md), its writer, its readers and the merge of
//! runs. Never changes a run once it is written, and never answers from a block that fails its
//! checksum: rot is reported as the range of keys between the block's fences
//! ([`RunError::Rotten`]).
//!
//! ```text
//! memtable -> RunWriter -> file, fsync, folder fsync -> manifest names it -> RunSet answers
//!            MergeIter over a window of runs -> RunWriter -> manifest swaps them -> old files go
//! ```
//!
//! | module | holds |
//! |---|---|
//! | [`format`](mod@format) | bytes of blocks and footer |
//! | [`fences`] | where blocks lie and which keys part them, in the file and in memory |
//! | [`section`] | fences and filter read piece by piece, however long |
//! | [`filter`] | the filter that spares a look into runs that do not hold a key |
//! | [`cache`] | blocks in memory, within a byte budget |
//! | [`writer`] | [`RunWriter`]: a run from items in key order |
//! | [`reader`] | [`Run`], one open run: get and cursor |
//! | `paged` | fences that stay in the file, for a salvage |
//! | `reframe` | fences and filter rebuilt from the blocks |
//! | `spare` | the second copy of the fences and of the blocks with cluster records |
//! | `decoded` | long values of those blocks, decoded |
//! | [`medium`] | a run read back past all caches: by the scrub, and before anything goes that it replaces |
//! | [`set`] | [`RunSet`]: the runs of a drive, newest first, as one ordered map |
//! | `intact` | the current items of a corrupt range |
//! | [`merging`] | [`Merging`]: a merge in steps of bounded size |
//! | [`store`] | [`RunStore`]: the files: write, merge, swap, remove |
//! | [`plan`] | which runs to merge, a pure function |
//! | `removals` | which removals a merge drops, and merges for their sake |

pub(crate) mod cache;
mod decoded;
pub(crate) mod fences;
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

/// Sizes that runs are written, merged and read by. With tiny ones a tiny drive behaves as a huge one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RunSizes {
    /// A block is closed when it has reached this. A look-up reads, verifies and walks one: at 32 KiB it cost twice
    /// as much.
    pub block_bytes: usize,
    /// Bytes written or read at once: few calls, bounded memory.
    pub io_bytes: usize,
    /// Bytes of one step of a merge. What is written is synced as often, so that the log, whose syncs wait behind it,
    /// waits some tenths of a second on the slowest devices.
    pub step_bytes: u64,
    /// Runs of one tier that are merged into one: each item is written about log(items) times, to this base.
    pub fan_in: usize,
    /// Whether runs store their fences and the blocks with cluster records twice, and have larger
    /// filters.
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
    /// Its device.
    pub disk: Arc<dyn Disk>,
    /// The drive.
    pub drive: DriveId,
    /// Their blocks in memory.
    pub cache: BlockCache,
    /// Sizes.
    pub sizes: RunSizes,
}

/// The folder of a drive's runs.
pub(crate) const RUNS_FOLDER: &str = "runs";

/// A run of one drive; numbers rise and are never used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct RunId(pub u64);

impl RunId {
    /// Where the run lies on its drive.
    #[must_use]
    pub fn path(self) -> String {
        format!("{RUNS_FOLDER}/{:016x}.run", self.0)
    }
}

/// What a run says about a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RunContent {
    /// It is held.
    Value {
        /// The highest ballot in the value; a rotten block refuses up to the highest of its values.
        highest: Ballot,
        /// The value.
        bytes: Bytes,
    },
    /// It was removed, whatever older runs say.
    Removed,
}

/// One key of a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RunItem {
    /// The key; its byte order is the run's order.
    pub key: Bytes,
    /// The log position of the last change.
    pub lsn: Lsn,
    /// What it was changed to.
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

/// What the manifest knows of a run: enough to refuse for its whole range when the file is lost.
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
    /// The log positions of its items lie between this one
    pub lsn_min: Lsn,
    /// and this one.
    pub lsn_max: Lsn,
    /// Its first key.
    pub first: Bytes,
    /// Its last key.
    pub last: Bytes,
    /// The highest ballot of its values.
    pub highest: Ballot,
}

/// Keys a drive cannot answer for, because the block that held them is rotten.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RottenRange {
    /// The run.
    pub run: RunId,
    /// First key that may be affected.
    pub start: Bytes,
    /// First key that is not, `None` when all that follow are.
    pub end: Option<Bytes>,
    /// No ballot that the block held is higher.
    pub highest: Ballot,
    /// What it held came at log positions up to here.
    pub upto: Lsn,
}

/// Whether a look-up may wait for the device.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadMode {
    /// It may: on I/O threads, and before a drive serves.
    Waits,
    /// Only what is in memory answers; the rest is [`RunError::NotInMemory`]. For the thread that
    /// drives share (INV-ACTOR-1).
    InMemory,
}

/// Why a run does not answer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RunError {
    /// The device failed.
    #[error("sorted run I/O failed: {0}")]
    Disk(#[from] DiskError),
    /// Bytes are not what was written: nothing is known of the keys of this range.
    #[error("cannot read run {run}: a key range is corrupt", run = .0.run.0)]
    Rotten(RottenRange),
    /// Nothing is wrong, but the answer has to be read from the device, and the look-up was not to
    /// wait for it.
    #[error("read run: it is not in memory")]
    NotInMemory,
    /// What was just written does not read back: it is not used, and what it was to replace stays.
    #[error("cannot write run {run}: {cause}; the data it would replace is kept", run = .run.0)]
    Unsound {
        /// The run.
        run: RunId,
        /// What was found.
        cause: String,
    },
    /// Items came out of order, or are beyond a limit: a defect of the caller.
    #[error("cannot write run: {what}")]
    Unwritable {
        /// What was wrong.
        what: &'static str,
    },
}

/// Removes run files that no manifest names: what crashed writers and finished merges left.
///
/// # Errors
/// When the device fails.
pub fn sweep(disk: &dyn Disk, is_named: impl Fn(RunId) -> bool) -> Result<Vec<RunId>, DiskError> {
    let names = match disk.list(RUNS_FOLDER) {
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
