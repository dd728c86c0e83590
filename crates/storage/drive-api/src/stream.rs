//! Shards that travel as streams of blocks: what an upload and a read name.

use std::ops::Range;

use holdfast_types::{DriveId, Geometry, OperationId, RegisterKey, ShardIndex};

use crate::Scope;

/// One shard to be streamed to a drive: whole blocks with their checksums, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UploadTarget {
    /// The drive.
    pub drive: DriveId,
    /// Bucket and set.
    pub scope: Scope,
    /// The key whose body it is (the object's, or the part's).
    pub key: RegisterKey,
    /// The operation that names the bytes.
    pub operation: OperationId,
    /// Which shard.
    pub shard: ShardIndex,
    /// The shape. Its `size` is what the client announced, or 0 when it did not; the drive learns
    /// the true length from the stream's end, and the entry names it.
    pub geometry: Geometry,
}

/// A range of blocks of one shard to be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardRead {
    /// The drive.
    pub drive: DriveId,
    /// Bucket and set.
    pub scope: Scope,
    /// Whose bytes.
    pub operation: OperationId,
    /// Which shard.
    pub shard: ShardIndex,
    /// The shape, from the entry or part reference.
    pub geometry: Geometry,
    /// First block.
    pub first_block: u64,
    /// Blocks to read.
    pub block_count: u64,
    /// Whether the drive is to verify them as it reads them, for a reader in its own process: never carried to other nodes.
    pub verify: bool,
    /// The bytes that are needed of a single block. The node may still send the whole block: older
    /// nodes always do, and all nodes do if it is corrupt.
    pub excerpt: Option<Excerpt>,
}

/// A range of one block's payload. The drive's node verifies the block, and sends the range with a
/// checksum of its own, in the format of a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Excerpt {
    /// Its first byte in the payload.
    pub offset: u32,
    /// Its length in bytes.
    pub len: u32,
}

impl Excerpt {
    /// Its bytes in the payload.
    #[must_use]
    pub const fn range(self) -> Range<usize> {
        self.offset as usize..self.offset as usize + self.len as usize
    }

    /// The block number that salts its checksum. No stored block has that number, and neither has
    /// an excerpt that begins elsewhere in the shard (INV-BLOCK-1).
    #[must_use]
    pub const fn checksum_number(self, geometry: &Geometry, block: u64) -> u64 {
        1 << 63 | (geometry.block_offset(block) + self.offset as u64)
    }
}
