//! [`SegmentHasher`]: the hashes with which caches check the blocks from their peers.

use std::{
    collections::HashMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::{Buf as _, Bytes};
use futures::{
    FutureExt as _, TryStreamExt as _,
    future::{BoxFuture, Shared, ready, try_join_all},
};
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{GetObject, Wanted},
};
use holdfast_peers::{PEER_BLOCK_BYTES, hash_block};
use holdfast_s3_gateway::ticket::ObjectTicket;
use holdfast_types::{VersionId, fifo_cache::FifoCache};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

/// A segment is read in pieces of this size. Each is in memory until it is hashed.
const PIECE_BYTES: u64 = 32 * PEER_BLOCK_BYTES;

/// A node reads one piece at a time for each processor, and for this much memory.
const MEMORY_BYTES_PER_PIECE: u64 = 512 << 20;
const PIECES_MIN: usize = 2;
const PIECES_MAX: usize = 32;

/// The most segments that wait or are being hashed. More would outlast their callers' patience.
const RUNNING_MAX: usize = 256;

/// Enough for the hashes of 1 TiB. A small node keeps a hundredth of its memory.
const KEPT_BYTES_MAX: u64 = 64 << 20;

/// The memory of a kept segment, apart from its hashes.
const ENTRY_BYTES: usize = 400;

/// Why the tracker or the hasher refuses a call. Another node would do the same.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum SharingRefusal {
    Invalid(String),
    /// The object no longer has the ticket's bytes.
    Changed,
    Unavailable(String),
}

/// Hashes each segment once, however many caches ask for it.
pub struct SegmentHasher {
    store: Arc<dyn ObjectStore>,
    /// Its queue is fair, so segments are finished in the order in which they were asked for.
    pieces: Semaphore,
    segments: Mutex<HashedSegments>,
    hashed_bytes: AtomicU64,
}

struct HashedSegments {
    kept: FifoCache<SegmentName, Bytes>,
    running: HashMap<SegmentName, Shared<HashingOutcome>>,
}

/// A content ID and an offset.
type SegmentName = (String, u64);
type HashingOutcome = BoxFuture<'static, Result<Bytes, SharingRefusal>>;

impl SegmentHasher {
    /// The hasher of a node with these resources.
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>, processors: usize, memory_bytes: u64) -> Arc<Self> {
        let pieces = processors.min((memory_bytes / MEMORY_BYTES_PER_PIECE) as usize);
        let kept = FifoCache::new(KEPT_BYTES_MAX.min(memory_bytes / 100) as usize);
        Arc::new(Self {
            store,
            pieces: Semaphore::new(pieces.clamp(PIECES_MIN, PIECES_MAX)),
            segments: Mutex::new(HashedSegments { kept, running: HashMap::new() }),
            hashed_bytes: AtomicU64::new(0),
        })
    }

    pub(super) fn hashed_bytes(&self) -> u64 {
        self.hashed_bytes.load(Relaxed)
    }

    /// The hashes of a segment's blocks. The work has its own task, and outlives its callers.
    pub(super) fn hashes(
        self: &Arc<Self>,
        ticket: &ObjectTicket,
        segment: Range<u64>,
    ) -> HashingOutcome {
        let name = (ticket.content_id.clone(), segment.start);
        let mut segments = self.segments.lock();
        if let Some(hashes) = segments.kept.get(&name) {
            return ready(Ok(hashes.clone())).boxed();
        }
        if let Some(running) = segments.running.get(&name) {
            return running.clone().boxed();
        }
        if segments.running.len() >= RUNNING_MAX {
            let why = format!("{RUNNING_MAX} segments are waiting to be hashed; try again");
            return ready(Err(SharingRefusal::Unavailable(why))).boxed();
        }
        let task = tokio::spawn(self.clone().hash_segment(name.clone(), ticket.clone(), segment));
        let running = task.map(|ended| ended.map_err(unavailable)?).boxed().shared();
        segments.running.insert(name, running.clone());
        running.boxed()
    }

    async fn hash_segment(
        self: Arc<Self>,
        name: SegmentName,
        ticket: ObjectTicket,
        segment: Range<u64>,
    ) -> Result<Bytes, SharingRefusal> {
        let starts = segment.clone().step_by(PIECE_BYTES as usize);
        let pieces =
            starts.map(|at| self.hash_piece(&ticket, at..segment.end.min(at + PIECE_BYTES)));
        let hashes = try_join_all(pieces).await.map(|pieces| Bytes::from(pieces.concat()));
        let mut segments = self.segments.lock();
        segments.running.remove(&name);
        if let Ok(hashes) = &hashes {
            segments.kept.insert(name, hashes.clone(), hashes.len() + ENTRY_BYTES);
        }
        hashes
    }

    async fn hash_piece(
        &self,
        ticket: &ObjectTicket,
        piece: Range<u64>,
    ) -> Result<Vec<u8>, SharingRefusal> {
        let _permit = self.pieces.acquire().await.map_err(unavailable)?;
        let get = GetObject {
            bucket: ticket.bucket.clone(),
            key: ticket.key.clone().into(),
            version: Some(VersionId(ticket.version)),
            wanted: Wanted::Range { first: piece.start, last: Some(piece.end - 1) },
            ..GetObject::default()
        };
        let read = match self.store.get_object(get.clone()).await {
            Ok(read) if ticket.is_for(&read.info) => read,
            Ok(_) => return Err(SharingRefusal::Changed),
            Err(error) => return Err(self.explain(ticket, get, error).await),
        };
        let chunks: Vec<Bytes> = match read.body.try_collect().await {
            Ok(chunks) => chunks,
            Err(error) => return Err(self.explain(ticket, get, error).await),
        };
        let length: u64 = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        if length != piece.end - piece.start {
            return Err(unavailable(format!("the read of {piece:?} has brought {length} bytes")));
        }
        let hashes = holdfast_blocking::spawn(move || hash_blocks(chunks)).await;
        self.hashed_bytes.fetch_add(length, Relaxed);
        hashes.map_err(unavailable)
    }

    /// Finds out whether a read has failed because the object was replaced or deleted.
    async fn explain(
        &self,
        ticket: &ObjectTicket,
        get: GetObject,
        error: StoreError,
    ) -> SharingRefusal {
        match self.store.head_object(GetObject { wanted: Wanted::Whole, ..get }).await {
            Ok(head) if !ticket.is_for(&head.info) => SharingRefusal::Changed,
            Err(
                StoreError::NoSuchBucket { .. }
                | StoreError::NoSuchKey { .. }
                | StoreError::NoSuchVersion
                | StoreError::IsDeleteMarker(_),
            ) => SharingRefusal::Changed,
            _ => unavailable(error),
        }
    }
}

/// Only a block that spans several chunks is copied.
fn hash_blocks(chunks: Vec<Bytes>) -> Vec<u8> {
    const BLOCK_BYTES: usize = PEER_BLOCK_BYTES as usize;
    let mut hashes = Vec::new();
    let mut begun = Vec::new();
    for mut chunk in chunks {
        while chunk.has_remaining() {
            let part = chunk.split_to(chunk.len().min(BLOCK_BYTES - begun.len()));
            if part.len() == BLOCK_BYTES {
                hashes.extend(hash_block(&part));
                continue;
            }
            begun.extend_from_slice(&part);
            if begun.len() == BLOCK_BYTES {
                hashes.extend(hash_block(&begun));
                begun.clear();
            }
        }
    }
    if !begun.is_empty() {
        hashes.extend(hash_block(&begun));
    }
    hashes
}

fn unavailable(why: impl std::fmt::Display) -> SharingRefusal {
    SharingRefusal::Unavailable(format!("cannot hash the object: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_do_not_depend_on_the_chunks() {
        let block = PEER_BLOCK_BYTES as usize;
        let bytes = Bytes::from_iter((0..3 * block + 7).map(|at| (at % 251) as u8));
        let expected = Vec::from_iter(bytes.chunks(block).flat_map(hash_block));
        for size in [1_000, block - 1, block, 2 * block + 1, bytes.len()] {
            let chunks = bytes.chunks(size).map(|chunk| bytes.slice_ref(chunk)).collect();
            assert_eq!(hash_blocks(chunks), expected, "chunks of {size} bytes");
        }
    }
}
