//! A drive's metrics. They are read from memory, without waiting for the device.

use holdfast_drive_api::{DriveFacts, scrub::ScrubStatus};
use holdfast_types::ClusterLevel;

use super::parts::Parts;
use crate::maintenance::scrub;

/// The metrics of a drive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DriveMetrics {
    /// Its status, as operators see it.
    pub facts: DriveFacts,
    /// The cluster level that it is durably marked with.
    pub level: ClusterLevel,
    /// The status of its scrub.
    pub scrub: ScrubStatus,
    /// The number of known unreadable sectors.
    pub bad_sectors: u64,
    /// The unreadable sectors that were found since it was opened, including rewritten ones.
    pub bad_sectors_found: u64,
    /// The corrupt shards that were found since it was opened.
    pub corrupt_shards_found: u64,
    /// Reads, writes and flushes that its device failed since it was opened.
    pub errors: u64,
    /// The number of files that can still be created; `None` if only space limits them.
    pub free_inodes: Option<u64>,
    /// The number of unused bytes that the file system gets back only after live data has been
    /// moved. These are the dead bytes of log segments and, if holes cannot be punched, the free
    /// blocks of volumes.
    pub stranded_bytes: u64,
    /// Requests that wait for a lookup or for space.
    pub waiting: u64,
    /// Its log.
    pub log: LogMetrics,
    /// Its memtable and sorted runs.
    pub index: LsmMetrics,
}

/// The metrics of a drive's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogMetrics {
    /// Batches written since the drive was formatted; each took one flush.
    pub batches: u64,
    /// Bytes of records that wait to be written.
    pub waiting_bytes: u64,
    /// Segments, free ones included.
    pub segments: u64,
    /// Segments that are free for reuse.
    pub free_segments: u64,
}

/// The metrics of a drive's memtable and sorted runs. They do not cover the sled index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LsmMetrics {
    /// Bytes of records that are in no run yet.
    pub memtable_bytes: u64,
    /// Sorted runs.
    pub runs: u64,
    /// Their bytes on the drive.
    pub run_bytes: u64,
    /// The bytes of memory for the runs' block indexes, Bloom filters and cached blocks.
    pub cached_bytes: u64,
}

impl DriveMetrics {
    pub(super) fn new(parts: &Parts, facts: DriveFacts, waiting: usize) -> Self {
        let core = &parts.core;
        let (segments, device) = (&core.table.usage.segments, core.disk.health());
        let runs = &core.saved.store.runs;
        Self {
            facts,
            level: core.level,
            scrub: scrub::status(core),
            bad_sectors: device.bad_sectors as u64,
            bad_sectors_found: device.bad_sectors_found,
            corrupt_shards_found: parts.verification.corrupt_shards_found,
            errors: device.errors,
            free_inodes: core.room.device.free_inodes,
            stranded_bytes: core.stranded_bytes(),
            waiting: waiting as u64,
            log: LogMetrics {
                batches: core.commits.durable(),
                waiting_bytes: core.log.pending_bytes() as u64,
                segments: segments.len() as u64,
                free_segments: segments.free() as u64,
            },
            index: LsmMetrics {
                memtable_bytes: core.table.layers.weight(),
                runs: runs.set().runs().len() as u64,
                run_bytes: core.saved.run_bytes(),
                cached_bytes: runs.resident_bytes() as u64,
            },
        }
    }
}
