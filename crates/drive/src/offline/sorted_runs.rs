//! Opens a drive's runs and finds their corrupt ranges.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive_api::RotRange;
use holdfast_types::{Ballot, DriveId, Lsn};

use crate::{
    device::{Access, Disk},
    lsm::runs::{
        BlockCache, RUNS_FOLDER, ReadMode, Run, RunCursor, RunEnv, RunError, RunId, RunMeta,
        RunSizes,
        format::{FOOTER_BYTES, Footer, RunSalt},
    },
};

/// Lookups of shard locations are random, so a larger cache would gain little.
const CACHE_BYTES: usize = 1 << 20;

/// The runs of a drive.
#[derive(Default)]
pub(super) struct CheckedRuns {
    pub runs: Vec<Arc<Run>>,
    pub corrupt: Vec<RotRange>,
    /// The highest log position of an item.
    pub newest: Lsn,
}

impl CheckedRuns {
    /// Reads the runs that a manifest lists or, without one, all run files.
    pub fn open(
        disk: &Arc<dyn Disk>,
        drive: DriveId,
        listed: Option<Vec<RunMeta>>,
    ) -> Result<Self, RunError> {
        let cache = BlockCache::new(CACHE_BYTES);
        let env = Arc::new(RunEnv { disk: disk.clone(), drive, cache, sizes: RunSizes::default() });
        let mut checked = Self::default();
        for meta in listed.unwrap_or_else(|| unlisted_runs(&**disk, drive)) {
            let run = Arc::new(Run::open_paged(env.clone(), meta)?);
            let mut cursor = RunCursor::new(run.clone(), &[], None, false, ReadMode::Waits);
            while let Some(next) = cursor.next_item().transpose() {
                match next {
                    Ok(item) => checked.newest = checked.newest.max(item.lsn),
                    Err(RunError::Rotten(range)) => checked.add_corrupt((&range).into()),
                    Err(error) => return Err(error),
                }
            }
            checked.runs.push(run);
        }
        Ok(checked)
    }

    fn add_corrupt(&mut self, range: RotRange) {
        match self.corrupt.last_mut() {
            Some(last) if last.end == range.start && last.upto == range.upto => {
                last.end = range.end;
            }
            _ => self.corrupt.push(range),
        }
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
    disk.list(RUNS_FOLDER).unwrap_or_default().iter().rev().filter_map(describe).collect()
}
