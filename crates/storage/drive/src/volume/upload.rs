//! Writes streamed shards into volumes. The writes are blocking calls, so they run on I/O threads.
//!
//! An upload has these steps. A crash before step 4 leaves its blocks free, and after step 5 the
//! shard is durable (INV-VOL-2).
//!
//! 1. Blocks are allocated, in memory only.
//! 2. The data is written with `O_DIRECT` from aligned buffers.
//! 3. The volumes are synced, and the sender gets a handle, which exists only in memory.
//! 4. An Accept names the handle. Its record is appended to the log and applied to the memtable.
//! 5. That record is flushed.
//! 6. A later checkpoint writes the shard's location to a sorted run.
//!
//! *Block* has two meanings here. Allocating and freeing work on the 4 KiB units of a volume.
//! Verifying and writing work on the larger, checksummed blocks of a shard.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::BytesMut;
use holdfast_drive_api::{DriveError, UploadHandle, UploadTarget};
use holdfast_erasure::{Salt, aligned_buffer};
use holdfast_types::{DriveId, ErrorClass, Geometry, Keyspace, OperationId, Parity, ShardIndex};
use parking_lot::Mutex;

use crate::{
    device::{BLOCK, BLOCK_U64, DiskError, DiskErrorKind, identity::Identity, whole_blocks},
    log::commits::CommitWaiters,
    value::{Extent, LocationRecord, ShardLocation},
    volume::{
        VolumeSet,
        assembler::{BlockAssembler, VerifiedBlock},
        extent::ExtentHeader,
    },
};

/// The length of the first extent of a shard of unknown length, in 4 KiB units (1 MiB). Each
/// further extent is twice as long, up to [`EXTENT_BLOCKS_MAX`].
const FIRST_EXTENT_BLOCKS: u32 = 256;

/// The length of the longest extent, in 4 KiB units (64 MiB). Longer shards are split, so that
/// fragmented volumes can store them.
pub(crate) const EXTENT_BLOCKS_MAX: u32 = 16_384;

/// A finished upload is dropped if no Accept names it within this time, which is longer than any
/// request lasts.
pub(crate) const UPLOAD_TTL_MICROS: u64 = 10 * holdfast_types::limits::REQUEST_MICROS_MAX;

/// A shard that is completely written and synced, but that no record refers to yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UploadedShard {
    /// The operation that wrote the shard.
    pub operation: OperationId,
    /// The shard's index.
    pub shard: ShardIndex,
    /// The shard's length in bytes.
    pub len: u64,
    /// Bytes of a full block.
    pub block_bytes: u32,
    /// The extents that store it, in order.
    pub extents: Vec<Extent>,
    /// When it was finished, on the monotonic clock.
    pub at: u64,
}

/// Begins uploads, and keeps the finished ones until their Accepts arrive. Clones share the state.
#[derive(Clone)]
pub struct UploadPort {
    pub(crate) shared: Arc<PortShared>,
}

/// What the port's clones share.
pub(crate) struct PortShared {
    pub(crate) drive: DriveId,
    pub(crate) parity: Parity,
    pub(crate) open: u64,
    pub(crate) volumes: Arc<VolumeSet>,
    pub(crate) commits: Arc<CommitWaiters>,
    pub(crate) clock: Arc<dyn holdfast_types::seam::Clock>,
    pub(crate) next: AtomicU64,
    pub(crate) finished: Mutex<HashMap<u64, UploadedShard>>,
}

impl PortShared {
    pub(crate) fn new(
        identity: &Identity,
        open: u64,
        volumes: Arc<VolumeSet>,
        commits: Arc<CommitWaiters>,
        clock: Arc<dyn holdfast_types::seam::Clock>,
    ) -> Self {
        Self {
            drive: identity.drive,
            parity: identity.parity,
            open,
            volumes,
            commits,
            clock,
            next: AtomicU64::new(1),
            finished: Mutex::new(HashMap::new()),
        }
    }

    /// As [`Self::report`], for a disk call on one volume. If the error shows that the volume's
    /// file is gone or corrupt, allocations in that volume stop.
    fn report_of(&self, volume: u32, error: &DiskError, fence: bool) -> DriveError {
        if error.means_corruption() {
            self.volumes.lose(volume);
        }
        self.report(error, fence)
    }

    /// Converts the error of a disk call. With `fence`, it also fences the drive, unless the call
    /// had no effect.
    fn report(&self, error: &DiskError, fence: bool) -> DriveError {
        if fence && !error.did_nothing() {
            self.commits.fence(&error.to_string());
        }
        let class = match error.kind {
            DiskErrorKind::Full => ErrorClass::Full,
            _ => ErrorClass::Unavailable,
        };
        DriveError::failed(self.drive, class, error.to_string())
    }
}

impl UploadPort {
    /// Begins an upload. Nothing is written yet.
    ///
    /// # Errors
    /// If the drive is fenced or full, or the target's geometry is invalid.
    pub fn begin(&self, target: &UploadTarget) -> Result<VolumeUpload, DriveError> {
        if let Some(cause) = self.shared.commits.fenced() {
            return Err(self.shared.commits.fence_error(&cause));
        }
        if self.shared.volumes.is_full() && target.key.space != Keyspace::Document {
            let message = "begin upload: only the drive's reserve is left";
            return Err(DriveError::failed(self.shared.drive, ErrorClass::Full, message));
        }
        let geometry = target.geometry;
        let block_bytes = geometry.block_bytes as usize;
        if block_bytes <= BLOCK || !block_bytes.is_multiple_of(BLOCK) || geometry.data_shards == 0 {
            let message = "begin upload: the geometry has no blocks that a drive can write";
            return Err(DriveError::failed(self.shared.drive, ErrorClass::Invalid, message));
        }
        let header = ExtentHeader {
            operation: target.operation,
            drive: self.shared.drive,
            shard: target.shard,
            ordinal: 0,
            geometry,
            key: target.key.clone(),
        };
        Ok(VolumeUpload::new(self.shared.clone(), header, geometry.shard_len(), true))
    }

    /// Begins a copy of one of this drive's shards, of `len` bytes. The copy uses only blocks that
    /// are already free, and never adds a volume.
    pub(crate) fn begin_copy(&self, header: ExtentHeader, len: u64) -> VolumeUpload {
        VolumeUpload::new(self.shared.clone(), header, len, false)
    }

    /// The drive's volumes.
    pub(crate) fn volumes(&self) -> &Arc<VolumeSet> {
        &self.shared.volumes
    }

    /// Frees the blocks of a finished upload.
    pub(crate) fn discard(&self, handle: UploadHandle) {
        for extent in self.take(handle).into_iter().flat_map(|uploaded| uploaded.extents) {
            self.shared.volumes.free(extent);
        }
    }

    /// Frees the finished uploads of these operations.
    pub(crate) fn discard_operations(&self, operations: &[OperationId]) {
        let mut finished = self.shared.finished.lock();
        let discarded = finished.extract_if(|_, upload| operations.contains(&upload.operation));
        for extent in discarded.flat_map(|(_, upload)| upload.extents) {
            self.shared.volumes.free(extent);
        }
    }

    /// Where the finished upload of an operation is stored, for a writer that reads it back.
    pub(crate) fn location_of(&self, operation: OperationId) -> Option<LocationRecord> {
        let finished = self.shared.finished.lock();
        let upload = finished.values().find(|upload| upload.operation == operation)?;
        let location = ShardLocation::Extents { len: upload.len, extents: upload.extents.clone() };
        Some(LocationRecord { shard: upload.shard, location, ..LocationRecord::default() })
    }

    /// Looks a finished upload up.
    #[must_use]
    pub(crate) fn find(&self, handle: UploadHandle) -> Option<UploadedShard> {
        let shared = &self.shared;
        (handle.open == shared.open).then(|| shared.finished.lock().get(&handle.upload).cloned())?
    }

    /// Removes a finished upload from the list. The caller then owns its extents.
    pub(crate) fn take(&self, handle: UploadHandle) -> Option<UploadedShard> {
        assert_eq!(handle.open, self.shared.open, "the drive was not reopened during the upload");
        self.shared.finished.lock().remove(&handle.upload)
    }

    /// Drops finished uploads that no Accept has named in time.
    pub(crate) fn expire(&self, now: u64) {
        let mut finished = self.shared.finished.lock();
        let old = finished.iter().filter(|(_, up)| now.saturating_sub(up.at) > UPLOAD_TTL_MICROS);
        let old: Vec<u64> = old.map(|(id, _)| *id).collect();
        for id in old {
            let uploaded = finished.remove(&id).expect("listed just above");
            for extent in uploaded.extents {
                self.shared.volumes.free(extent);
            }
        }
    }
}

/// One shard that is being written. Dropping it before it is finished frees its blocks.
pub struct VolumeUpload {
    shared: Arc<PortShared>,
    header: ExtentHeader,
    extents: Vec<Extent>,
    /// Bytes written to the last extent.
    at: u64,
    /// Bytes of the shard that were written.
    len: u64,
    assembler: BlockAssembler,
    /// Bytes of the shard as announced; 0 when they are not known.
    announced: u64,
    /// Whether the drive may grow its volumes if this upload finds no free blocks.
    grows: bool,
}

impl VolumeUpload {
    const fn new(
        shared: Arc<PortShared>,
        header: ExtentHeader,
        announced: u64,
        grows: bool,
    ) -> Self {
        let assembler = assembler_for(&header);
        Self { shared, header, extents: Vec::new(), at: 0, len: 0, assembler, announced, grows }
    }

    /// Creates the assembler that turns arriving bytes into verified blocks for
    /// [`Self::write_blocks`]. It may work on another thread.
    pub(crate) const fn assembler(&self) -> BlockAssembler {
        assembler_for(&self.header)
    }

    /// Takes the next bytes of the shard, of any length. Each block is verified and written when it
    /// is whole.
    ///
    /// # Errors
    /// `Damaged` if a block fails its checksum. Otherwise `Full` if there is no space, and
    /// `Unavailable` if the device fails.
    pub fn write(&mut self, mut bytes: &[u8]) -> Result<(), DriveError> {
        let mut blocks = Vec::new();
        while let Some(block) = self.assembler.copy_block(&mut bytes)? {
            blocks.push(block);
        }
        self.write_blocks(&blocks)
    }

    /// Writes the next blocks of the shard, with one write for each extent that they touch.
    ///
    /// # Errors
    /// `Full` if there is no space, and `Unavailable` if the device fails.
    pub(crate) fn write_blocks(&mut self, blocks: &[VerifiedBlock]) -> Result<(), DriveError> {
        assert!(
            blocks.is_empty() || self.len.is_multiple_of(BLOCK_U64),
            "only the last block is padded"
        );
        let len = self.len + blocks.iter().map(|block| block.size() as u64).sum::<u64>();
        let mut rest: VecDeque<&[u8]> = blocks.iter().map(VerifiedBlock::padded).collect();
        while !rest.is_empty() {
            let header = if self.room() == 0 { Some(self.add_extent()?) } else { None };
            let mut run: Vec<&[u8]> = header.as_deref().into_iter().collect();
            let mut room = self.room() - run.len() * BLOCK;
            while room > 0
                && let Some(block) = rest.pop_front()
            {
                let (piece, beyond) = block.split_at(block.len().min(room));
                if !beyond.is_empty() {
                    rest.push_front(beyond);
                }
                room -= piece.len();
                self.len += piece.len() as u64;
                run.push(piece);
            }
            self.write_run(&run)?;
        }
        self.len = len;
        Ok(())
    }

    /// Ends the shard and makes it durable.
    ///
    /// # Errors
    /// As [`Self::write`], and `Invalid` if the upload has no bytes.
    pub fn finish(mut self) -> Result<UploadHandle, DriveError> {
        let short_block = self.assembler.end_block()?;
        self.write_blocks(short_block.as_slice())?;
        if self.len == 0 {
            let message = "finish upload: the shard has no bytes";
            return Err(DriveError::failed(self.shared.drive, ErrorClass::Invalid, message));
        }
        let last = self.extents.last_mut().expect("a shard with bytes has an extent");
        let used = u32::try_from(self.at / BLOCK_U64).expect("extents are short");
        self.shared.volumes.trim(last, used);
        let mut volumes: Vec<u32> = self.extents.iter().map(|extent| extent.volume).collect();
        volumes.sort_unstable();
        volumes.dedup();
        for volume in volumes {
            let synced = self.shared.volumes.sync(volume);
            synced.map_err(|e| self.shared.report_of(volume, &e, true))?;
        }
        let upload = self.shared.next.fetch_add(1, Ordering::Relaxed);
        let uploaded = UploadedShard {
            operation: self.header.operation,
            shard: self.header.shard,
            len: self.len,
            block_bytes: self.header.geometry.block_bytes,
            extents: std::mem::take(&mut self.extents),
            at: self.shared.clock.monotonic_micros(),
        };
        self.shared.finished.lock().insert(upload, uploaded);
        Ok(UploadHandle { open: self.shared.open, upload })
    }

    /// Bytes that still fit into the last extent.
    fn room(&self) -> usize {
        let bytes = self.extents.last().map_or(0, |extent| u64::from(extent.blocks) * BLOCK_U64);
        usize::try_from(bytes - self.at).expect("extents are short")
    }

    /// Step 1: allocates the next extent, and grows the volumes if they have no space for it.
    /// Returns the header that the extent has to begin with.
    fn add_extent(&mut self) -> Result<BytesMut, DriveError> {
        let announced = self.announced.saturating_sub(self.len);
        let blocks = if announced > 0 {
            u32::try_from(whole_blocks(announced) / BLOCK_U64 + 1).unwrap_or(u32::MAX)
        } else {
            FIRST_EXTENT_BLOCKS << self.extents.len().min(6)
        };
        let wanted = blocks.min(EXTENT_BLOCKS_MAX);
        let least = wanted.min(super::maps::USEFUL_RUN_BLOCKS);
        let extent = loop {
            if let Some(extent) = self.shared.volumes.allocate(wanted, least) {
                break extent;
            }
            if !self.grows {
                let message = "no space for a copy";
                return Err(DriveError::failed(self.shared.drive, ErrorClass::Full, message));
            }
            let grown = match self.header.key.space {
                Keyspace::Document => self.shared.volumes.grow_for_document(),
                _ => self.shared.volumes.grow(),
            };
            grown.map_err(|error| {
                self.shared.volumes.refused(&error);
                // A device failure fences the drive, as it does when a background job adds a volume
                // (INV-DRIVE-FENCE). A full file system does not.
                self.shared.report(&error, error.kind != DiskErrorKind::Full)
            })?;
        };
        self.header.ordinal = self.extents.len() as u32;
        self.extents.push(extent);
        self.at = 0;
        let mut header = aligned_buffer(BLOCK);
        header.resize(BLOCK, 0);
        self.header.write_to(&mut header);
        Ok(header)
    }

    /// Step 2: appends to the last extent. A failure does not fence the drive, because it affects
    /// only this upload's blocks, which no record refers to.
    fn write_run(&mut self, run: &[&[u8]]) -> Result<(), DriveError> {
        let bytes: usize = run.iter().map(|piece| piece.len()).sum();
        assert!(bytes <= self.room(), "a write does not pass the end of its extent");
        let extent = self.extents.last().expect("an extent was allocated before the write");
        let (volume, offset) = (extent.volume, u64::from(extent.block) * BLOCK_U64 + self.at);
        self.at += bytes as u64;
        let file = self.shared.volumes.file(volume);
        let written = file.and_then(|file| file.write_pieces_at(offset, run));
        written.map_err(|e| self.shared.report_of(volume, &e, false))
    }
}

const fn assembler_for(header: &ExtentHeader) -> BlockAssembler {
    let salt = Salt { operation: header.operation, drive: header.drive, shard: header.shard };
    BlockAssembler::new(salt, header.geometry.block_bytes as usize)
}

impl Drop for VolumeUpload {
    fn drop(&mut self) {
        for extent in self.extents.drain(..) {
            self.shared.volumes.free(extent);
        }
    }
}

/// Whether an upload is the shard that an entry with this operation and geometry needs.
#[must_use]
pub(crate) fn fits(
    uploaded: &UploadedShard,
    operation: OperationId,
    shard: ShardIndex,
    geometry: &Geometry,
) -> bool {
    uploaded.operation == operation
        && uploaded.shard == shard
        && uploaded.len == geometry.shard_len()
        && uploaded.block_bytes == geometry.block_bytes
}
