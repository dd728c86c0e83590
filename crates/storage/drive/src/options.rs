//! [`DriveOptions`]: sizes and bounds of a drive.

use holdfast_types::{ClusterId, ClusterLevel, SharedLevel};

use crate::{
    device::open_files::OPEN_FILES_MAX, index::keeper::IndexBackend, lsm::runs::RunSizes,
    state::promises::REMEMBERED_MAX, volume::VolumeSizes,
};

/// Sizes and bounds of a drive, for real ones and laptops: a first start writes two segments, the first large shard a small volume.
#[derive(Clone, Debug)]
pub struct DriveOptions {
    /// The cluster that opens it; a drive of another one is refused. `None` opens any.
    pub cluster: Option<ClusterId>,
    /// The cluster level that the drive is to be marked with. It may rise while the drive is open.
    pub level: SharedLevel,
    /// How often others know it was opened: an opening not behind those is of an older drive, its memory is lost (INV-MEMBER-3).
    pub opened_before: u64,
    /// A batch that others know to have been durable under that open count.
    pub batch_before: u64,
    /// Bytes of a log segment.
    pub segment_bytes: u64,
    /// Segments written when a drive is formatted.
    pub segments_first: u32,
    /// Segments kept ready, so that the log goes on while the next one is written.
    pub segments_spare: usize,
    /// Bytes of a log batch, unless one record is longer.
    pub batch_bytes_max: usize,
    /// Bytes that may wait for the log before requests are refused as overloaded.
    pub pending_bytes_max: usize,
    /// Requests that may wait for a look-up at once.
    pub waiting_max: usize,
    /// Segments, and volumes, that are open at a time.
    pub open_files_max: usize,
    /// Bytes of the memtable at which it is written out as a run.
    pub memtable_bytes_max: u64,
    /// Processor time that a replay of the memtable would take, at which it is written out, too.
    pub replay_micros_max: u64,
    /// Segments behind the last checkpoint at which the next one is due: bounds what a replay reads.
    pub tail_segments_max: usize,
    /// Segments beyond which live shards are moved out of sparse ones.
    pub segments_soft_max: usize,
    /// Bytes a second that are moved out of fragmented volumes; none are when it is 0.
    pub move_bytes_per_second: u64,
    /// What sizes are divided by that no other option tells; 1 but for small drives that stand for large ones.
    pub scale: u32,
    /// Bytes of the cache of run blocks.
    pub run_cache_bytes: usize,
    /// Accepts that are remembered for as long as somebody may ask for them; of older ones beyond it little is known.
    pub accepts_max: usize,
    /// Sizes of runs and of the steps of their merges.
    pub runs: RunSizes,
    /// How long after the begin of a scrub the next one begins by itself; `None`: only when told to.
    pub scrub_every_micros: Option<u64>,
    /// What the index is kept in; without one the runs alone answer.
    pub index: IndexBackend,
    /// Sizes of volumes, and the reserve.
    pub volumes: VolumeSizes,
    /// Whether an operator has accepted that the drive is outdated or that its log has a gap.
    pub accepts_loss: bool,
    /// Whether its set has no other drive, so that nothing can heal a shard that it gives up.
    pub is_only_drive: bool,
}

impl Default for DriveOptions {
    fn default() -> Self {
        Self {
            cluster: None,
            level: SharedLevel::new(ClusterLevel::NEWEST),
            opened_before: 0,
            batch_before: 0,
            segment_bytes: 16 << 20,
            segments_first: 2,
            segments_spare: 2,
            batch_bytes_max: 1 << 20,
            pending_bytes_max: 16 << 20,
            waiting_max: 4096,
            open_files_max: OPEN_FILES_MAX,
            memtable_bytes_max: 32 << 20,
            // Of the 5 s that an opening may take, the runs and maps of a full drive need 3. Some 45,000 new objects, or 6,000 deletes.
            replay_micros_max: 700_000,
            tail_segments_max: 4,
            segments_soft_max: 12,
            // A quarter of what one hard disk writes.
            move_bytes_per_second: 32 << 20,
            scale: 1,
            run_cache_bytes: 16 << 20,
            accepts_max: REMEMBERED_MAX,
            runs: RunSizes::default(),
            scrub_every_micros: None,
            index: IndexBackend::Off,
            volumes: VolumeSizes { first: 64 << 20, max: 1 << 30, reserve: 256 << 20 },
            accepts_loss: false,
            is_only_drive: false,
        }
    }
}
