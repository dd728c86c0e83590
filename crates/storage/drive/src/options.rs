//! [`DriveOptions`]: the sizes, limits and settings with which a drive is formatted and opened.

use std::sync::{Arc, atomic::AtomicBool};

use holdfast_types::{ClusterId, ClusterLevel, SharedLevel};

use crate::{
    device::open_files::OPEN_FILES_MAX, index::keeper::IndexBackend, lsm::runs::RunSizes,
    state::promises::REMEMBERED_MAX, volume::VolumeSizes,
};

/// The sizes and limits of a drive. The defaults suit both servers and laptops: formatting writes
/// only two log segments, and the first large shard creates a small volume.
#[derive(Clone, Debug)]
pub struct DriveOptions {
    /// The cluster that opens the drive. A drive of another cluster is refused; `None` accepts any.
    pub cluster: Option<ClusterId>,
    /// The cluster level that the drive is to be marked with. It may rise while the drive is open.
    pub level: SharedLevel,
    /// The highest open count that the nodes have stored for this drive. A drive that is behind
    /// this progress mark is an older copy, and is refused as amnesic (INV-MEMBER-3).
    pub opened_before: u64,
    /// The batch number of that progress mark: a batch that was known to be durable when the open
    /// count was `opened_before`.
    pub batch_before: u64,
    /// Bytes of a log segment.
    pub segment_bytes: u64,
    /// Segments written when a drive is formatted.
    pub segments_first: u32,
    /// Segments that are kept ready, so that the log can continue while another one is created.
    pub segments_spare: usize,
    /// The maximum size of a log batch, unless a single record is longer.
    pub batch_bytes_max: usize,
    /// Bytes that may wait for the log before requests are refused as overloaded.
    pub pending_bytes_max: usize,
    /// The most requests that may wait for a lookup at the same time.
    pub waiting_max: usize,
    /// The most segment files that are open at a time. Volume files have the same limit separately.
    pub open_files_max: usize,
    /// The size at which the memtable is written out as a sorted run. Each drive lowers this limit
    /// and the next two by up to half, so that the drives of a set do not all merge at once.
    pub memtable_bytes_max: u64,
    /// The memtable is also written out once its replay would take this much CPU time.
    pub replay_micros_max: u64,
    /// A checkpoint is due this many segments after the last one, which limits what a replay reads.
    pub tail_segments_max: usize,
    /// With more segments than this, log compaction moves live shards out of sparse ones.
    pub segments_soft_max: usize,
    /// The rate at which shards are moved out of fragmented volumes; 0 turns that off.
    pub move_bytes_per_second: u64,
    /// Divides the sizes that have no option of their own. It is 1, except on small drives that
    /// stand in for large ones in tests (`HOLDFAST_SCALE`).
    pub scale: u32,
    /// Bytes of the caches for the blocks and the decoded values of sorted runs.
    pub run_cache_bytes: usize,
    /// The number of recent Accepts that the drive remembers, so that it can tell a coordinator
    /// whether it accepted an operation. Beyond this number, the oldest are forgotten early.
    pub accepts_max: usize,
    /// Sizes of runs and of the steps of their merges.
    pub runs: RunSizes,
    /// The time from the start of one scrub to the automatic start of the next. With `None`, only
    /// an operator starts a scrub.
    pub scrub_every_micros: Option<u64>,
    /// The store for the index. Without one, all listings are served from the sorted runs.
    pub index: IndexBackend,
    /// Sizes of volumes, and the space of the file system that they leave free.
    pub volumes: VolumeSizes,
    /// Whether an operator has accepted that the drive is outdated or that its log has a gap.
    pub accepts_loss: bool,
    /// Whether this is the only drive of its set, so that nothing can heal a shard that the drive
    /// gives up.
    pub is_only_drive: bool,
    /// Whether objects are moving between this drive and another one on its file system. The drive
    /// then keeps only a few free blocks in its own files, and leaves the rest to the file system.
    /// This may change while the drive is open.
    pub shares_disk: Arc<AtomicBool>,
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
            // Opening a drive should take at most 5 s, and a full drive needs 3 s to load its runs
            // and block maps. This value allows about 45,000 new objects, or 6,000 deletes.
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
            shares_disk: Arc::default(),
        }
    }
}
