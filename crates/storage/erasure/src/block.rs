//! The format of a block: a payload, and a checksum that is salted with the block's identity.
//!
//! ```text
//! | payload, 1 or more bytes | XXH3-128, big-endian, 16 bytes |
//! ```
//!
//! The checksum's 64-bit seed is the XXH3-64 of `operation 16 | drive 16 | shard u8 | block u64`,
//! with big-endian numbers. A block therefore fails verification if it is left over from a previous
//! shard, was read from the wrong location, or was sent to the wrong drive (INV-BLOCK-1). This
//! holds even if the same payload is stored many times.

use bytes::{Bytes, BytesMut};
use holdfast_types::{DriveId, OperationId, ShardIndex, geometry::CHECKSUM_BYTES};
use twox_hash::{XxHash3_64, XxHash3_128};

use crate::error::BlockError;

/// [`CHECKSUM_BYTES`] as a `usize`.
pub(crate) const CHECKSUM_LEN: usize = CHECKSUM_BYTES as usize;

/// The alignment of memory that a drive can write with `O_DIRECT`.
pub const BUFFER_ALIGN: usize = 4096;

/// The length of the bytes that are hashed into a checksum's seed.
const SALT_LEN: usize = 16 + 16 + 1 + 8;

/// The identity of a shard. Together with a block's number, it salts the block's checksum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Salt {
    /// The operation that wrote the body.
    pub operation: OperationId,
    /// The drive the shard is for.
    pub drive: DriveId,
    /// The shard.
    pub shard: ShardIndex,
}

impl Salt {
    /// The seed of block `block`'s checksum.
    fn seed(&self, block: u64) -> u64 {
        let mut form = [0_u8; SALT_LEN];
        form[..16].copy_from_slice(&self.operation.to_bytes());
        form[16..32].copy_from_slice(&self.drive.to_bytes());
        form[32] = self.shard.0;
        form[33..].copy_from_slice(&block.to_be_bytes());
        XxHash3_64::oneshot(&form)
    }

    /// The checksum that ends block `block`.
    pub(crate) fn checksum(&self, block: u64, payload: &[u8]) -> [u8; CHECKSUM_LEN] {
        XxHash3_128::oneshot_with_seed(self.seed(block), payload).to_be_bytes()
    }

    /// Computes the same checksum from a payload that comes in pieces.
    pub(crate) fn hasher(&self, block: u64) -> XxHash3_128 {
        XxHash3_128::with_seed(self.seed(block))
    }
}

/// An empty buffer for blocks, at a multiple of [`BUFFER_ALIGN`]. Its memory is not cleared. Once
/// the buffer is dropped, the allocator reuses the memory, or returns it to the system when the
/// node is idle.
#[must_use]
pub fn aligned_buffer(capacity: usize) -> BytesMut {
    let mut buffer = BytesMut::with_capacity(capacity + BUFFER_ALIGN);
    buffer.split_off(buffer.as_ptr().addr().wrapping_neg() % BUFFER_ALIGN)
}

/// Turns a payload into a block by appending its checksum. Copies nothing if the vector has
/// capacity for the checksum, as those from [`crate::restore_payload`] do.
#[must_use]
pub fn seal_owned(salt: &Salt, block: u64, mut payload: Vec<u8>) -> Bytes {
    assert!(!payload.is_empty(), "a block has at least one byte of payload");
    let checksum = salt.checksum(block, &payload);
    payload.extend_from_slice(&checksum);
    payload.into()
}

/// Verifies a block and returns its payload (INV-BLOCK-1).
///
/// # Errors
/// [`BlockError`] when the bytes are corrupt, are too short, or belong to another block.
pub fn open_block<'a>(salt: &Salt, block: u64, bytes: &'a [u8]) -> Result<&'a [u8], BlockError> {
    let Salt { operation, drive, shard } = *salt;
    let len = bytes.len();
    if len <= CHECKSUM_LEN {
        return Err(BlockError::TooShort { operation, drive, shard, block, len });
    }
    let (payload, checksum) = bytes.split_at(len - CHECKSUM_LEN);
    if checksum != salt.checksum(block, payload) {
        return Err(BlockError::Checksum { operation, drive, shard, block });
    }
    Ok(payload)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SALT: Salt = Salt { operation: OperationId(1), drive: DriveId(2), shard: ShardIndex(3) };

    fn sealed(payload: &[u8]) -> Vec<u8> {
        seal_owned(&SALT, 4, payload.to_vec()).to_vec()
    }

    /// Corruption of any byte is detected, in blocks with lengths around XXH3's internal thresholds
    /// (3, 8, 16, 128, 240, 1024).
    #[test]
    fn a_flipped_byte_anywhere_is_detected() {
        for len in [1, 2, 3, 4, 8, 9, 16, 17, 128, 129, 240, 241, 1024, 1025] {
            let payload: Vec<u8> = (0..len).map(|i| (i * 7) as u8).collect();
            let block = sealed(&payload);
            assert_eq!(open_block(&SALT, 4, &block), Ok(&payload[..]));
            for at in 0..block.len() {
                for flip in [0x01, 0x80, 0xff] {
                    let mut corrupt = block.clone();
                    corrupt[at] ^= flip;
                    let opened = open_block(&SALT, 4, &corrupt);
                    assert!(matches!(opened, Err(BlockError::Checksum { .. })), "{len} {at}");
                }
            }
        }
    }

    /// A block does not verify under another operation, drive, shard or block number. That includes
    /// a payload of zeros, as in a new file.
    #[test]
    fn misdirected_blocks_are_refused() {
        for payload in [&b"some payload"[..], &[0; 4096]] {
            let block = sealed(payload);
            let others = [
                (Salt { operation: OperationId(9), ..SALT }, 4),
                (Salt { drive: DriveId(9), ..SALT }, 4),
                (Salt { shard: ShardIndex(9), ..SALT }, 4),
                (SALT, 5),
            ];
            for (salt, number) in others {
                assert!(open_block(&salt, number, &block).is_err(), "{salt:?} {number}");
            }
        }
    }

    /// Every prefix of a block is refused without a panic.
    #[test]
    fn truncated_blocks_are_refused() {
        let block = sealed(b"0123456789abcdef0123456789");
        for len in 0..block.len() {
            assert!(open_block(&SALT, 4, &block[..len]).is_err(), "{len}");
        }
    }

    /// The checksum is an on-disk format. If this test fails, existing blocks can no longer be
    /// read.
    #[test]
    fn the_checksum_is_pinned() {
        let block = sealed(b"holdfast");
        assert_eq!(hex(&block[8..]), "2262331538b9aad690eec1f9aea4219c");
        assert_eq!(&seal_owned(&SALT, 4, b"holdfast".to_vec())[..], &block[..]);
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}
