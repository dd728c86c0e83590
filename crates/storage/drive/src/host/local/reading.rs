//! Reads shards of this process's drives.
//!
//! A stream that uses the page cache copies blocks on the reader's thread, until its first cache
//! miss. All other blocks are read by the drive's I/O threads, one *chunk* (a group of consecutive
//! blocks) ahead of the reader.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_drive_api::{
    DriveError, Excerpt, ShardRead,
    node::{BlockStream, Blocks},
};
use holdfast_types::{DriveId, ErrorClass, limits};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tracing::Instrument as _;

use crate::{
    device::{
        io_pool::{IoPool, Priority},
        suspect::Meter,
    },
    host::{actor::OpenShard, recent_reads::RecentReads, supervisor::NodeShared},
    volume::read::{Medium, ShardReader},
};

/// While this many reads of a drive have missed the page cache and are unfinished, further reads go
/// straight to the I/O threads. Even a non-blocking read may start I/O when it misses the cache.
/// Once a hung device's queue is full, starting I/O would block the reader's thread (INV-ACTOR-1).
const CACHE_MISSES_MAX: usize = 4;

/// The longest chunk of a read that needs several chunks. Such a read keeps three chunks in memory
/// at a time.
const STREAMED_CHUNK_BYTES_MAX: usize = 512 << 10;

/// The stream fails if the drive delivers no chunk for this long.
const PROGRESS: Duration = Duration::from_micros(limits::STREAM_IDLE_MICROS);

/// Opens a stream of blocks.
pub(crate) async fn open(shared: &NodeShared, read: ShardRead) -> Result<BlockStream, DriveError> {
    let drive = read.drive;
    let routes = shared.routes();
    let route = routes.route_to(drive)?;
    let (done, opened) = oneshot::channel();
    let done = Box::new(move |reader| {
        // If the caller has gone, the reader is dropped, which releases the shard.
        let _ = done.send(reader);
    });
    let (first, count, verify) = (read.first_block, read.block_count, read.verify);
    let (chunk_blocks, large_chunks) = choose_chunk_blocks(shared, &read);
    let excerpt = read.excerpt.filter(|_| count == 1);
    let medium = route.bulk.recent_reads.choose_medium(&read);
    if let Some(done) = route.drive.try_open_shard(&read, done) {
        route.actor.do_send(OpenShard { read, done });
    }
    let reader = match tokio::time::timeout(PROGRESS, opened).await {
        Ok(Ok(reader)) => reader?,
        Ok(Err(_)) => return Err(crate::host::actor::gone(drive)),
        Err(_) => return Err(stalled(drive)),
    };
    let end = first.checked_add(count).filter(|end| *end <= reader.block_count());
    let Some(end) = end else {
        let message = format!("read shard: it has {} blocks", reader.block_count());
        return Err(DriveError::failed(drive, ErrorClass::Invalid, message));
    };
    let chunks = Chunks {
        source: Arc::new(ChunkSource {
            reader,
            meter: route.bulk.meter.clone(),
            recent_reads: route.bulk.recent_reads.clone(),
            medium,
            verify,
            excerpt,
        }),
        io: route.bulk.reads.clone(),
        cache_misses: route.bulk.cache_misses.clone(),
        unread: first..end,
        chunk_blocks,
        // A reader in this process takes one block at a time, and has no network frames to fill.
        cached_chunk_blocks: if verify { 1 } else { chunk_blocks },
        ahead: None,
        _large_chunks: large_chunks,
    };
    let next =
        |mut chunks: Chunks| async move { Ok(chunks.next().await?.map(|blocks| (blocks, chunks))) };
    Ok(stream::try_unfold(chunks, next).boxed())
}

/// The number of blocks in each chunk of a read, and its permit if it needs one for that number.
fn choose_chunk_blocks(
    shared: &NodeShared,
    read: &ShardRead,
) -> (u64, Option<OwnedSemaphorePermit>) {
    let block_bytes = u64::from(read.geometry.block_bytes.max(1));
    let blocks_in = |bytes: usize| (bytes as u64 / block_bytes).max(1);
    let chunk_blocks = |bytes: usize| match read.block_count <= blocks_in(bytes) {
        true => read.block_count,
        false => blocks_in(bytes.min(STREAMED_CHUNK_BYTES_MAX)),
    };
    let usual = chunk_blocks(shared.limits.read_chunk_bytes);
    let large = chunk_blocks(limits::CHUNK_BYTES_LARGE);
    if read.flow.has_room_for_large_chunks
        && large > usual
        && let Ok(permit) = shared.large_chunk_reads.clone().try_acquire_owned()
    {
        return (large, Some(permit));
    }
    (usual, None)
}

/// The shard that a stream reads, and the form in which its reader wants the blocks.
struct ChunkSource {
    reader: ShardReader,
    meter: Arc<Meter>,
    recent_reads: Arc<RecentReads>,
    medium: Medium,
    verify: bool,
    excerpt: Option<Excerpt>,
}

impl ChunkSource {
    /// Verifies blocks for a reader in this process, while they are in the processor's cache. A
    /// reader on another node verifies the blocks itself. If an excerpt was requested, this
    /// verifies the block for any reader, and returns only the excerpt. Corrupt blocks are passed
    /// on for the reader to report.
    fn prepare(&self, first: u64, count: u64, bytes: Bytes) -> Blocks {
        let cut = |excerpt| self.reader.cut_excerpt(first, &bytes, excerpt);
        if let Some(bytes) = self.excerpt.and_then(cut) {
            return Blocks { bytes, verified: self.verify };
        }
        let verified = self.verify && self.reader.verify(first, first + count, &bytes).is_ok();
        Blocks { bytes, verified }
    }

    fn span(&self, first: u64, count: u64) -> tracing::Span {
        let drive = self.reader.drive;
        holdfast_trace::span!("shard.read", %drive, first, count)
    }
}

/// The receiver for a chunk that an I/O thread reads, or the error if the I/O pool rejected the
/// read.
type SubmittedChunk = Result<oneshot::Receiver<Result<Blocks, DriveError>>, DriveError>;

/// The chunks of one stream, in order.
struct Chunks {
    source: Arc<ChunkSource>,
    io: IoPool,
    cache_misses: Arc<AtomicUsize>,
    /// Blocks that are neither read nor submitted.
    unread: Range<u64>,
    chunk_blocks: u64,
    cached_chunk_blocks: u64,
    /// The next chunk, which was submitted in advance. Once a stream has needed the I/O threads,
    /// they read all its remaining chunks.
    ahead: Option<SubmittedChunk>,
    _large_chunks: Option<OwnedSemaphorePermit>,
}

impl Chunks {
    async fn next(&mut self) -> Result<Option<Blocks>, DriveError> {
        let submitted = match self.ahead.take() {
            Some(ahead) => ahead,
            None if self.unread.is_empty() => return Ok(None),
            None if self.may_try_cache() => match self.read_cached() {
                Some(blocks) => return Ok(Some(blocks)),
                None => self.submit(Some(CacheMiss::count(&self.cache_misses))),
            },
            None => self.submit(None),
        }?;
        self.ahead = (!self.unread.is_empty()).then(|| self.submit(None));
        let drive = self.source.reader.drive;
        match tokio::time::timeout(PROGRESS, submitted).await {
            Ok(Ok(chunk)) => chunk.map(Some),
            Ok(Err(_)) => Err(crate::host::actor::gone(drive)),
            Err(_) => Err(stalled(drive)),
        }
    }

    fn may_try_cache(&self) -> bool {
        self.source.medium == Medium::Cache && self.cache_misses.load(Relaxed) < CACHE_MISSES_MAX
    }

    fn read_cached(&mut self) -> Option<Blocks> {
        let first = self.unread.start;
        let count = self.cached_chunk_blocks.min(self.unread.end - first);
        let _within = self.source.span(first, count).entered();
        let bytes = self.source.reader.try_read_sealed(first, count)?;
        self.unread.start += count;
        Some(self.source.prepare(first, count, bytes))
    }

    fn submit(&mut self, miss: Option<CacheMiss>) -> SubmittedChunk {
        let first = self.unread.start;
        let count = self.chunk_blocks.min(self.unread.end - first);
        self.unread.start += count;
        let source = self.source.clone();
        let span = source.span(first, count);
        let (done, chunk) = oneshot::channel();
        let job = async move {
            // Skip the read if the stream was dropped while this job was queued.
            if !done.is_closed() {
                let read = || source.reader.read_sealed(source.medium, first, count);
                let (sealed, micros) = source.meter.time(read).await;
                if let (Medium::Device, Ok(bytes)) = (source.medium, &sealed) {
                    source.recent_reads.record_direct_read(bytes.len() as u64, micros);
                }
                drop(miss);
                let _ = done.send(sealed.map(|bytes| source.prepare(first, count, bytes)));
            }
        };
        let drive = self.source.reader.drive;
        self.io
            .submit(Priority::Foreground, job.instrument(span))
            .map_err(|refusal| DriveError::failed(drive, refusal.class(), refusal.to_string()))?;
        Ok(chunk)
    }
}

/// Counts towards [`CACHE_MISSES_MAX`] until it is dropped.
struct CacheMiss(Arc<AtomicUsize>);

impl CacheMiss {
    fn count(misses: &Arc<AtomicUsize>) -> Self {
        misses.fetch_add(1, Relaxed);
        Self(misses.clone())
    }
}

impl Drop for CacheMiss {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

fn stalled(drive: DriveId) -> DriveError {
    let message = "the drive returns no data; its device may be hanging";
    DriveError::failed(drive, ErrorClass::TimedOut, message)
}
