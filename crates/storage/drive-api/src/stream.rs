//! The parameters for uploading and reading a shard as a stream of blocks.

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
    /// The key of the object or part that the body belongs to.
    pub key: RegisterKey,
    /// The operation that identifies the body.
    pub operation: OperationId,
    /// Which shard.
    pub shard: ShardIndex,
    /// The encoding. Its `size` is the length that the client announced, or 0 if there was none.
    /// The drive learns the true length when the stream ends, and the entry records it.
    pub geometry: Geometry,
}

/// A range of blocks of one shard to be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardRead {
    /// The drive.
    pub drive: DriveId,
    /// Bucket and set.
    pub scope: Scope,
    /// The operation that identifies the body.
    pub operation: OperationId,
    /// Which shard.
    pub shard: ShardIndex,
    /// The encoding, from the entry or its reference to a part.
    pub geometry: Geometry,
    /// First block.
    pub first_block: u64,
    /// Blocks to read.
    pub block_count: u64,
    /// Whether the drive verifies the blocks as it reads them. This is only for a reader in the
    /// drive's own process, and is never sent to another node.
    pub verify: bool,
    /// The bytes that are needed, if the read is for a single block. The node may still send the
    /// whole block, as it does if the block is corrupt.
    pub excerpt: Option<Excerpt>,
    /// How much is sent at a time.
    pub flow: ReadFlow,
}

/// A reader's wishes about the units in which a shard is sent. They never change its bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReadFlow {
    /// How far another node may send ahead of the reader, if that is to be less than usual. It is
    /// not sent to that node, which is only given less credit.
    pub window_bytes: Option<u64>,
    /// Whether the reader has memory for large chunks. Nodes with much memory always send those.
    pub has_room_for_large_chunks: bool,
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

    /// The block number that salts the excerpt's checksum. It differs from the number of every
    /// stored block, and from that of every excerpt that begins elsewhere in the shard
    /// (INV-BLOCK-1).
    #[must_use]
    pub const fn checksum_number(self, geometry: &Geometry, block: u64) -> u64 {
        1 << 63 | (geometry.block_offset(block) + self.offset as u64)
    }
}
