//! [`DiskCache`], and the threads that write its files.
//!
//! The threads are the cache's own, so a hung disk blocks neither a shared pool nor a shutdown.

use std::{
    io,
    ops::Range,
    sync::{
        Arc, Weak,
        mpsc::{self, Receiver},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_blocking::Thread;
use holdfast_types::{Geometry, OperationId, seam::Clock};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{
    layout::{CacheFile, CachedBody, StripeBlocks},
    readers::{CacheReaders, QueuedRead},
    state::{ChangeFault, DiskCacheConfig, DiskCacheState, DiskCacheStats, FileAction, FileChange},
    upkeep::CacheUpkeep,
};

const WRITER_THREADS: usize = 8;

/// The longest that a request waits for the disk. It is short enough that the request's open
/// streams from the drives do not time out meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// A cache of verified data blocks in a local directory.
pub struct DiskCache {
    pub(crate) state: Arc<Mutex<DiskCacheState>>,
    readers: Arc<CacheReaders>,
}

impl DiskCache {
    /// Returns at once, and opens the directory in the background, with retries. Calls of
    /// [`Self::fill`] store nothing while at least `queue_bytes_max` bytes wait to be written.
    /// Nothing is evicted until [`Self::resume_eviction`] is called or ten minutes have passed.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(
        config: DiskCacheConfig,
        queue_bytes_max: u64,
        clock: Arc<dyn Clock>,
    ) -> io::Result<Self> {
        let (writers, queues): (Vec<_>, Vec<_>) =
            (0..WRITER_THREADS).map(|_| mpsc::channel()).unzip();
        let state = DiskCacheState::new(config, queue_bytes_max, clock.clone(), writers);
        let state = Arc::new(Mutex::new(state));
        for queue in queues {
            let state = Arc::downgrade(&state);
            Thread::spawn("cache-write", async move { apply_changes(&state, queue) })?;
        }
        let weak = Arc::downgrade(&state);
        let cache = Self { state, readers: CacheReaders::new(weak.clone(), clock) };
        cache.readers.start()?;
        Thread::spawn("cache-upkeep", async move { CacheUpkeep::default().run(&weak) })?;
        Ok(cache)
    }

    /// Sets the share of the file system that stays free, which is 20 % by default.
    pub fn leave_free(&self, percent: u8) {
        self.state.lock().free_percent = percent;
    }

    /// Whether [`Self::read`] would probably find all of these blocks. It is also false while the
    /// disk is slower than the network.
    #[must_use]
    pub fn may_have(&self, blocks: &StripeBlocks) -> bool {
        let id = blocks.file().id;
        self.state.lock().may_have(id, blocks.mask())
    }

    /// The verified payloads of the blocks; `None` unless the disk delivers them all in time.
    pub async fn read(&self, blocks: &StripeBlocks) -> Option<Vec<Bytes>> {
        self.read_stripes(vec![blocks.clone()]).await.filter(|payloads| !payloads.is_empty())
    }

    /// The verified payloads of as many of the first of these stripes as one read of the disk
    /// delivers in time.
    pub async fn read_run(&self, body: CachedBody, stripes: Range<u64>) -> Vec<Bytes> {
        let id = body.whole_stripe(stripes.start).file().id;
        let is_there = |blocks: &StripeBlocks| blocks.file().id == id && self.may_have(blocks);
        let run: Vec<_> = stripes.map(|it| body.whole_stripe(it)).take_while(is_there).collect();
        if run.is_empty() { Vec::new() } else { self.read_stripes(run).await.unwrap_or_default() }
    }

    async fn read_stripes(&self, stripes: Vec<StripeBlocks>) -> Option<Vec<Bytes>> {
        let directory = self.state.lock().directory.clone()?;
        let (reply, replied) = oneshot::channel();
        self.readers.submit(QueuedRead { directory, stripes, reply });
        let Ok(payloads) = tokio::time::timeout(READ_TIMEOUT, replied).await else {
            self.state.lock().pause_reads();
            return None;
        };
        payloads.ok()
    }

    /// Offers verified payloads (blocks without their checksums) to the cache, which writes them in
    /// the background if it lacks them. `wanted` is the range of the body that the client
    /// requested. Data that is read for the first time evicts only idle data.
    pub fn fill(&self, blocks: &StripeBlocks, payloads: &[Bytes], wanted: &Range<u64>) {
        assert_eq!(payloads.len(), blocks.blocks.len(), "each block has a payload");
        self.state.lock().fill(blocks, payloads, wanted);
    }

    /// Counts blocks that a client's request fetches from the nodes. The network's speed is taken
    /// from these calls.
    pub fn record_miss(&self, blocks: &StripeBlocks) {
        let mut state = self.state.lock();
        state.stats.miss_bytes += blocks.stored_bytes();
        let now = state.clock.monotonic_micros();
        state.speeds.record_miss(now, blocks.stored_bytes());
    }

    /// Notes that a client has taken `range` of a body, from whatever source. If the data is
    /// cached, this delays its expiry. Otherwise a second read of the data may evict other files in
    /// order to cache it.
    pub fn record_read(&self, operation: OperationId, geometry: Geometry, range: &Range<u64>) {
        let mut offset = range.start;
        while offset < range.end {
            let file = CacheFile::at(operation, geometry, offset);
            self.state.lock().record_read(&file, file.overlap(range));
            offset = file.body.end;
        }
    }

    /// The current metrics.
    #[must_use]
    pub fn stats(&self) -> DiskCacheStats {
        let state = self.state.lock();
        DiskCacheStats {
            capacity_bytes: state.index.limit_bytes,
            used_bytes: state.index.total_bytes(),
            pinned_bytes: state.index.pins.bytes,
            files: state.index.file_count() as u64,
            is_healthy: state.is_scanned && state.problem().is_none(),
            ..state.stats
        }
    }

    /// What keeps the cache from working as configured, now or in the last minute.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let state = self.state.lock();
        Some(state.describe(&state.problem()?))
    }
}

impl Drop for DiskCache {
    fn drop(&mut self) {
        self.readers.stop();
    }
}

/// A writer thread, which ends when the cache is dropped.
fn apply_changes(state: &Weak<Mutex<DiskCacheState>>, queue: Receiver<FileChange>) {
    let disk = ChangeFault::Disk;
    for change in queue {
        let FileChange { directory, id, action, .. } = &change;
        let outcome = match action {
            FileAction::Write { blocks, payloads, .. } => directory
                .write(*id, blocks.offset(), blocks.encode(payloads).as_ref())
                .map_err(disk),
            FileAction::Verify { blocks } => {
                let slots = directory.read(std::slice::from_ref(blocks)).map_err(disk);
                let verify = |mut slots: Vec<_>| blocks.decode(slots.remove(0)).map(drop);
                slots.and_then(|slots| verify(slots).map_err(ChangeFault::Slot))
            }
            FileAction::Touch { wall_micros } => directory.touch(*id, *wall_micros).map_err(disk),
            FileAction::Remove { .. } => directory.remove(*id).map_err(disk),
        };
        let Some(state) = state.upgrade() else { return };
        state.lock().finish(change, outcome);
    }
}
