//! Reads and verifies the blocks of a stored body's shards.

use std::{sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_drive_api::{
    DriveError, DriveRequest, Excerpt, MemberRequest, ReadFlow, RepairPart, ShardRead, ShardSource,
    node::{BlockStream, Blocks},
};
use holdfast_erasure::open_block;
use holdfast_register::Refusal;
use holdfast_types::{
    BucketStamp, DriveId, Entry, ErrorClass, Geometry, OperationId, PartRef, ShardIndex, VersionId,
    geometry::CHECKSUM_BYTES, view::ShardState,
};

use crate::drives::{
    SetDrives,
    corruption_reports::{UnreadableShard, indicates_bad_shard},
    placement::Route,
};

/// How long a probe waits for its block. A healthy drive replies in milliseconds.
const PROBE_WAIT: Duration = Duration::from_secs(3);

/// Locates a register whose entry refers to bodies, and its drives.
#[derive(Clone)]
pub(crate) struct RegisterLocator {
    pub(crate) drives: Arc<SetDrives>,
    pub(crate) route: Route,
    pub(crate) scope: BucketStamp,
    pub(crate) version: VersionId,
}

/// A body on its drives: an entry's own data, or one of its parts.
#[derive(Clone)]
pub(crate) struct StoredBody {
    pub(crate) register: RegisterLocator,
    pub(crate) operation: OperationId,
    pub(crate) geometry: Geometry,
    pub(super) flow: ReadFlow,
}

impl RegisterLocator {
    /// The body that is stored under the entry's own operation.
    pub(crate) fn own(self, entry: &Entry) -> StoredBody {
        self.body(entry.operation, entry.geometry)
    }

    /// The body of one of an entry's parts.
    pub(crate) fn part(self, part: &PartRef) -> StoredBody {
        self.body(part.operation, part.geometry)
    }

    pub(super) fn body(self, operation: OperationId, geometry: Geometry) -> StoredBody {
        StoredBody { register: self, operation, geometry, flow: ReadFlow::default() }
    }
}

impl StoredBody {
    /// The drives that hold the body's shards.
    pub(crate) fn drives(&self) -> &Arc<SetDrives> {
        &self.register.drives
    }

    /// The slot of the drive that holds a shard.
    pub(crate) fn slot_of(&self, shard: u8) -> usize {
        self.register.route.slot_of(shard)
    }

    /// The error for a block of `shard` that did not arrive in time.
    pub(crate) fn late(&self, shard: u8) -> DriveError {
        let drive = self.drives().slot(self.slot_of(shard)).drive;
        DriveError::failed(drive, ErrorClass::TimedOut, "timed out waiting for a block")
    }

    /// Notifies the drive of a shard that could not be read, if the error suggests that the shard
    /// is corrupt or missing.
    pub(crate) fn unreadable(&self, shard: u8, error: &DriveError) {
        if indicates_bad_shard(error) {
            let (version, operation) = (self.register.version, self.operation);
            let suspected = UnreadableShard { version, operation, shard };
            suspected.report(self.drives(), self.register.scope, &self.register.route);
        }
    }

    /// Reads and verifies one block of a shard, and notifies the drive if it is corrupt.
    pub(crate) async fn probe(&self, shard: u8, block: u64) -> ShardState {
        if !self.geometry.has_data() {
            return ShardState::Present;
        }
        let read = async {
            let mut blocks = self.open_blocks(shard, block, block).await?;
            self.next_block(shard, block, &mut blocks).await
        };
        match tokio::time::timeout(PROBE_WAIT, read).await {
            Ok(Ok(_)) => ShardState::Present,
            Ok(Err(error)) if indicates_bad_shard(&error) => {
                self.unreadable(shard, &error);
                ShardState::Missing
            }
            Ok(Err(_)) | Err(_) => ShardState::Unknown,
        }
    }

    /// Returns a drive's slot, and the request that gives the drive its shard of a part. With
    /// [`ShardSource::Held`], the request only checks whether the drive has the shard.
    pub(crate) fn repair_part(&self, shard: u8, source: ShardSource) -> (usize, DriveRequest) {
        let repair = RepairPart {
            scope: self.drives().scope(self.register.scope),
            key: self.register.route.key.clone(),
            version: self.register.version,
            operation: self.operation,
            geometry: self.geometry,
            shard: ShardIndex(shard),
            source,
        };
        (self.slot_of(shard), DriveRequest::Member(MemberRequest::RepairPart(Box::new(repair))))
    }

    /// Opens a stream that yields the blocks `first..=last` of a shard, one at a time.
    pub(crate) async fn open_blocks(
        &self,
        shard: u8,
        first: u64,
        last: u64,
    ) -> Result<BlockStream, DriveError> {
        let chunks = self.open_chunks(shard, first, last, None).await?;
        let drive = self.drives().slot(self.slot_of(shard)).drive;
        Ok(single_blocks(chunks, self.geometry, first..=last, move || ended_early(drive)))
    }

    /// Some bytes of a block's payload, verified (INV-BLOCK-1).
    pub(super) async fn read_excerpt(
        &self,
        shard: u8,
        block: u64,
        excerpt: Excerpt,
    ) -> Result<Bytes, DriveError> {
        let mut chunks = self.open_chunks(shard, block, block, Some(excerpt)).await?;
        let chunk = chunks.next().await.transpose()?.unwrap_or_default();
        if chunk.bytes.len() == self.geometry.block_len(block) as usize {
            Ok(self.verify(shard, block, chunk)?.slice(excerpt.range()))
        } else if chunk.bytes.len() == (excerpt.len + CHECKSUM_BYTES) as usize {
            self.verify(shard, excerpt.checksum_number(&self.geometry, block), chunk)
        } else {
            Err(ended_early(self.drives().slot(self.slot_of(shard)).drive))
        }
    }

    async fn open_chunks(
        &self,
        shard: u8,
        first: u64,
        last: u64,
        excerpt: Option<Excerpt>,
    ) -> Result<BlockStream, DriveError> {
        assert!(
            first <= last && last < self.geometry.stripe_count(),
            "the blocks are within the body"
        );
        let (drives, slot) = (self.drives(), self.slot_of(shard));
        let mut bucket = self.register.scope;
        let read = |bucket| ShardRead {
            drive: drives.slot(slot).drive,
            scope: drives.scope(bucket),
            operation: self.operation,
            shard: ShardIndex(shard),
            geometry: self.geometry,
            first_block: first,
            block_count: last - first + 1,
            verify: drives.local == Some(drives.slot(slot).node),
            excerpt,
            flow: self.flow,
        };
        let mut opened = drives.node_of(slot).read_shard(read(bucket)).await;
        // The epochs of both the set and the bucket may have changed since the read began. That
        // does not affect the body's bytes, so retry under the new epochs.
        for _ in 0..2 {
            match &opened {
                Err(DriveError::Refused { refusal: Refusal::SetOutdated { current }, .. }) => {
                    drives.refresh(*current).await;
                }
                Err(DriveError::Refused {
                    refusal: Refusal::BucketOutdated { current }, ..
                }) => {
                    bucket = *current;
                }
                _ => break,
            }
            opened = drives.node_of(slot).read_shard(read(bucket)).await;
        }
        opened
    }

    /// The payload of the next block of a stream, verified (INV-BLOCK-1).
    pub(crate) async fn next_block(
        &self,
        shard: u8,
        block: u64,
        blocks: &mut BlockStream,
    ) -> Result<Bytes, DriveError> {
        let ended = || ended_early(self.drives().slot(self.slot_of(shard)).drive);
        let sealed = blocks.next().await.ok_or_else(ended)??;
        debug_assert_eq!(sealed.bytes.len() as u64, u64::from(self.geometry.block_len(block)));
        self.verify(shard, block, sealed)
    }

    /// Verifies one block unless this process has done so, and returns its payload.
    fn verify(&self, shard: u8, number: u64, block: Blocks) -> Result<Bytes, DriveError> {
        let Blocks { mut bytes, verified } = block;
        if !verified {
            let salt = self.drives().salt(&self.register.route, self.operation, shard);
            open_block(&salt, number, &bytes)
                .map_err(|e| DriveError::failed(salt.drive, ErrorClass::Damaged, e.to_string()))?;
        }
        bytes.truncate(bytes.len() - CHECKSUM_BYTES as usize);
        Ok(bytes)
    }
}

fn ended_early(drive: DriveId) -> DriveError {
    DriveError::failed(drive, ErrorClass::Damaged, "the shard's stream ended early")
}

/// Whether a failure may affect only one block, so that the shard's other blocks are worth trying.
/// They are not worth trying if the drive is offline or does not reply.
pub(super) fn affects_only_one_block(error: &DriveError) -> bool {
    error.class() == ErrorClass::Damaged
}

/// Splits a drive's chunks, which may contain several blocks or part of one, into single blocks.
/// Bytes are copied only where a block spans two chunks.
fn single_blocks(
    mut chunks: BlockStream,
    geometry: Geometry,
    wanted: std::ops::RangeInclusive<u64>,
    ended: impl Fn() -> DriveError + Send + 'static,
) -> BlockStream {
    let mut rest = Blocks::default();
    let (mut block, last) = wanted.into_inner();
    let single = stream::poll_fn(move |cx| {
        loop {
            if block > last {
                return Poll::Ready(None);
            }
            let len = geometry.block_len(block) as usize;
            if rest.bytes.len() >= len {
                block += 1;
                let single = Blocks { bytes: rest.bytes.split_to(len), verified: rest.verified };
                return Poll::Ready(Some(Ok(single)));
            }
            match std::task::ready!(chunks.poll_next_unpin(cx)) {
                Some(Ok(chunk)) if rest.bytes.is_empty() => rest = chunk,
                Some(Ok(chunk)) => {
                    let bytes = [&rest.bytes[..], &chunk.bytes[..]].concat().into();
                    rest = Blocks { bytes, verified: rest.verified && chunk.verified };
                }
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(Some(Err(ended()))),
            }
        }
    });
    single.boxed()
}
