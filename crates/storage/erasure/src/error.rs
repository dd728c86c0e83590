//! The errors of verifying blocks and restoring stripes.
//!
//! A *payload* is a block without its checksum.

use holdfast_types::{DriveId, ErrorClass, OperationId, ShardIndex};

/// A block failed verification. The reader treats it as lost, and has its shard healed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    /// Fewer bytes than a checksum and one byte of payload.
    #[error(
        "invalid block {block} of operation {operation}, shard {shard} on drive {drive}: only \
         {len} bytes"
    )]
    TooShort {
        /// The operation that wrote the body.
        operation: OperationId,
        /// The drive that the block was read from.
        drive: DriveId,
        /// Which shard.
        shard: ShardIndex,
        /// Which block of it.
        block: u64,
        /// The number of bytes that were read.
        len: usize,
    },
    /// The bytes are corrupt, or belong to another operation, drive, shard or block.
    #[error(
        "invalid block {block} of operation {operation}, shard {shard} on drive {drive}: \
         checksum differs"
    )]
    Checksum {
        /// The operation that wrote the body.
        operation: OperationId,
        /// The drive that the block was read from.
        drive: DriveId,
        /// Which shard.
        shard: ShardIndex,
        /// Which block of it.
        block: u64,
    },
}

impl BlockError {
    /// The error's class. The caller should read the other shards, and have this one healed.
    #[must_use]
    pub const fn class(&self) -> ErrorClass {
        ErrorClass::Damaged
    }
}

/// The reason why a stripe cannot be restored from some payloads.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ErasureError {
    /// More blocks are missing than the code tolerates. The caller should try other drives.
    #[error("cannot restore stripe {stripe}: need {need} of its payloads, have {have}")]
    TooFewShards {
        /// The stripe.
        stripe: u64,
        /// Payloads needed.
        need: u8,
        /// Payloads present.
        have: u8,
    },
    /// A verified payload has a different length than the entry's geometry requires.
    #[error(
        "cannot restore stripe {stripe}: shard {shard} has {have} bytes of payload, expected {need}"
    )]
    WrongLength {
        /// The stripe.
        stripe: u64,
        /// The shard.
        shard: ShardIndex,
        /// The length that the geometry requires, in bytes.
        need: u32,
        /// The actual length, in bytes.
        have: usize,
    },
    /// The stripe or the shard does not exist in this geometry, or the number of payloads differs
    /// from the number of shards.
    #[error("cannot restore stripe {stripe}: outside the geometry")]
    OutOfRange {
        /// The stripe.
        stripe: u64,
    },
}

impl ErasureError {
    /// The error's class, which tells the caller how to react.
    #[must_use]
    pub const fn class(&self) -> ErrorClass {
        match self {
            Self::TooFewShards { .. } => ErrorClass::Unavailable,
            Self::WrongLength { .. } => ErrorClass::Damaged,
            Self::OutOfRange { .. } => ErrorClass::Invalid,
        }
    }
}
