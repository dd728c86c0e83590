//! [`DiskCache`], and the threads that read and write its files.
//!
//! The threads are the cache's own, so a hung disk blocks neither a shared pool nor a shutdown.

use std::{
    io,
    ops::Range,
    sync::{
        Arc, Weak,
        mpsc::{self, Receiver, SyncSender},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_blocking::Thread;
use holdfast_types::{Geometry, OperationId, seam::Clock};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{
    directory::CacheDirectory,
    layout::{CacheFile, CacheFileId, StripeBlocks},
    state::{ChangeFault, DiskCacheConfig, DiskCacheState, DiskCacheStats, FileAction, FileChange},
    upkeep::CacheUpkeep,
};

/// Each reader thread reads one stripe at a time. This many threads keep an NVMe drive busy.
const READER_THREADS: usize = 16;
const WRITER_THREADS: usize = 8;

/// While this many reads are queued, any further read is a miss at once.
const QUEUED_READS_MAX: usize = 4096;

/// The longest that a request waits for the disk. It is short enough that the request's open
/// streams from the drives do not time out meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// A cache of verified data blocks in a local directory.
pub struct DiskCache {
    pub(crate) state: Arc<Mutex<DiskCacheState>>,
    reads: SyncSender<QueuedRead>,
}

struct QueuedRead {
    directory: Arc<CacheDirectory>,
    blocks: StripeBlocks,
    /// Dropped on a miss.
    reply: oneshot::Sender<Vec<Bytes>>,
}

/// What the reader threads share.
struct CacheReaders {
    state: Weak<Mutex<DiskCacheState>>,
    clock: Arc<dyn Clock>,
    queue: Mutex<Receiver<QueuedRead>>,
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
        let (reads, queue) = mpsc::sync_channel(QUEUED_READS_MAX);
        let readers = Arc::new(CacheReaders {
            state: Arc::downgrade(&state),
            clock,
            queue: Mutex::new(queue),
        });
        for _ in 0..READER_THREADS {
            let readers = readers.clone();
            Thread::spawn("cache-read", async move { readers.run() })?;
        }
        let weak = Arc::downgrade(&state);
        Thread::spawn("cache-upkeep", async move { CacheUpkeep::default().run(&weak) })?;
        Ok(Self { state, reads })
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
        let directory = self.state.lock().directory.clone()?;
        let (reply, replied) = oneshot::channel();
        self.reads.try_send(QueuedRead { directory, blocks: blocks.clone(), reply }).ok()?;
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

impl CacheReaders {
    fn run(&self) {
        loop {
            let Ok(read) = self.queue.lock().recv() else { return };
            if !read.reply.is_closed()
                && let Some(payloads) = self.read(&read.directory, &read.blocks)
            {
                // The request may have stopped waiting.
                let _ = read.reply.send(payloads);
            }
        }
    }

    fn read(&self, directory: &CacheDirectory, blocks: &StripeBlocks) -> Option<Vec<Bytes>> {
        let id = blocks.file().id;
        let began = self.clock.monotonic_micros();
        // Requests that were queued before a pause do not wait for the slow disk either.
        if self.state.upgrade()?.lock().are_reads_paused(began) {
            return None;
        }
        let outcome = read_blocks(directory, id, blocks);
        let ended = self.clock.monotonic_micros();
        let state = self.state.upgrade()?;
        let mut state = state.lock();
        match outcome {
            Ok(payloads) => {
                state.stats.hit_bytes += blocks.stored_bytes();
                state.speeds.record_read(began, ended, blocks.stored_bytes());
                state.touch(id);
                return Some(payloads);
            }
            Err(fault) => drop(state.record_fault(&fault)),
        }
        state.index.forget_blocks(id, blocks.mask());
        None
    }
}

fn read_blocks(
    directory: &CacheDirectory,
    id: CacheFileId,
    blocks: &StripeBlocks,
) -> Result<Vec<Bytes>, ChangeFault> {
    let mut buffer = blocks.buffer();
    directory.read(id, blocks.offset(), &mut buffer).map_err(ChangeFault::Disk)?;
    blocks.decode(buffer.freeze()).map_err(ChangeFault::Slot)
}

/// A writer thread, which ends when the cache is dropped.
fn apply_changes(state: &Weak<Mutex<DiskCacheState>>, queue: Receiver<FileChange>) {
    let disk = ChangeFault::Disk;
    for change in queue {
        let FileChange { directory, id, action, .. } = &change;
        let outcome = match action {
            FileAction::Write { blocks, payloads, .. } => {
                directory.write(*id, blocks.offset(), &blocks.encode(payloads)).map_err(disk)
            }
            FileAction::Verify { blocks } => read_blocks(directory, *id, blocks).map(drop),
            FileAction::Touch { wall_micros } => directory.touch(*id, *wall_micros).map_err(disk),
            FileAction::Remove { .. } => directory.remove(*id).map_err(disk),
        };
        let Some(state) = state.upgrade() else { return };
        state.lock().finish(change, outcome);
    }
}
