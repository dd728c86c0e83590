//! Opens a drive's runs and finds their corrupt ranges.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive_api::CorruptRange;
use holdfast_types::{
    Ballot, DriveId, Lsn,
    codec::{Reader, Writer},
};

use super::{lost::push_bounded, scratch::ScratchSpace, table::SortedTable};
use crate::{
    device::{Access, Disk},
    lsm::runs::{
        BlockCache, RUNS_DIRECTORY, ReadMode, Run, RunCursor, RunEnv, RunError, RunId, RunMeta,
        RunSizes,
        format::{FOOTER_BYTES, Footer, RunSalt},
        separators::{BlockAt, SeparatorIndex, SeparatorStore},
    },
};

/// The size of the block cache. Lookups of shard locations are random, so a larger cache would gain
/// little.
const CACHE_BYTES: usize = 256 << 10;

/// The size of a read while a run's *separators* (the lower bound of each block's keys) are rebuilt
/// from its blocks.
const READ_BYTES: usize = 256 << 10;

/// The runs of a drive.
#[derive(Default)]
pub(super) struct CheckedRuns {
    pub runs: Vec<Arc<Run>>,
    pub corrupt: Vec<CorruptRange>,
    /// The highest log position of any item.
    pub newest: Lsn,
}

impl CheckedRuns {
    /// Reads the runs that a manifest lists or, without one, all run files.
    pub fn open(
        disk: &Arc<dyn Disk>,
        drive: DriveId,
        listed: Option<Vec<RunMeta>>,
        scratch: &Arc<ScratchSpace>,
    ) -> Result<Self, RunError> {
        let cache = BlockCache::new(CACHE_BYTES);
        let sizes = RunSizes { io_bytes: READ_BYTES, ..RunSizes::default() };
        let env = Arc::new(RunEnv { disk: disk.clone(), drive, cache, sizes });
        let mut checked = Self::default();
        for meta in listed.unwrap_or_else(|| unlisted_runs(&**disk, drive)) {
            let spilled = Box::new(SpilledSeparators { table: SortedTable::new(scratch), end: 0 });
            let run = Arc::new(Run::open_paged(env.clone(), meta, spilled)?);
            let mut cursor = RunCursor::new(run.clone(), &[], None, false, ReadMode::Waits);
            let mut previous = Bytes::new();
            while let Some(next) = cursor.next_item().transpose() {
                match next {
                    Ok(item) => {
                        checked.newest = checked.newest.max(item.lsn);
                        // If a run's keys are out of order, a search can miss any of them.
                        if item.key < previous {
                            push_bounded(&mut checked.corrupt, (&run.whole_range()).into());
                        }
                        previous = item.key;
                    }
                    Err(RunError::Corrupt(range)) => {
                        push_bounded(&mut checked.corrupt, (&range).into());
                    }
                    Err(error) => return Err(error),
                }
            }
            checked.runs.push(run);
        }
        Ok(checked)
    }
}

/// A run's separators, rebuilt from its blocks and kept in a temporary table. Each row's value has
/// the offset and length of its block.
struct SpilledSeparators {
    table: SortedTable,
    end: u64,
}

impl SeparatorStore for SpilledSeparators {
    fn push(&mut self, len: u32, key: &[u8]) {
        let mut out = Writer::new();
        out.varint(self.end);
        out.varint(len.into());
        self.table.push(key, &out.into_bytes());
        self.end += u64::from(len);
    }

    fn finish(self: Box<Self>) -> Box<dyn SeparatorIndex> {
        Box::new(Self { table: self.table.finish(), end: self.end })
    }
}

/// If the temporary table cannot be read, this returns an invalid block position, so that the block
/// is treated as corrupt.
impl SeparatorIndex for SpilledSeparators {
    fn blocks(&self) -> usize {
        self.table.len()
    }

    fn end(&self) -> u64 {
        self.end
    }

    fn block_at(&self, block: usize) -> Option<BlockAt> {
        let stored = self.table.row(block).and_then(|(_, value)| {
            let mut input = Reader::new(&value);
            Some(BlockAt { offset: input.varint().ok()?, len: input.narrow().ok()? })
        });
        (block < self.blocks()).then(|| stored.unwrap_or(BlockAt { offset: self.end, len: 1 }))
    }

    fn key(&self, block: usize) -> Option<Bytes> {
        (block < self.blocks()).then(|| self.table.row(block).unwrap_or_default().0.into())
    }

    fn upto(&self, key: &[u8]) -> usize {
        self.table.partition_point(|separator| separator <= key)
    }

    fn memory_bytes(&self) -> usize {
        0
    }
}

/// Describes each run file by its footer, as a run that may hold any key.
fn unlisted_runs(disk: &dyn Disk, drive: DriveId) -> Vec<RunMeta> {
    let describe = |name: &String| {
        let id = RunId(u64::from_str_radix(name.strip_suffix(".run")?, 16).ok()?);
        let file = disk.open(&id.path(), Access::Cached).ok();
        let bytes = file.as_ref().and_then(|file| file.len().ok()).unwrap_or(0);
        let footer = file.and_then(|file| {
            let end = file.read_new(bytes.checked_sub(FOOTER_BYTES as u64)?, FOOTER_BYTES).ok()?;
            Footer::from_bytes(&end, RunSalt { drive, run: id }).ok()
        });
        Some(RunMeta {
            id,
            items: footer.as_ref().map_or(0, |footer| footer.items),
            removals: 0,
            bytes,
            lsn_min: Lsn(0),
            lsn_max: footer.map_or(Lsn(u64::MAX), |footer| footer.lsn_max),
            first: Bytes::new(),
            last: Bytes::from_static(&[u8::MAX]),
            highest: Ballot::ZERO,
        })
    };
    disk.list(RUNS_DIRECTORY).unwrap_or_default().iter().rev().filter_map(describe).collect()
}
