//! Turns the bytes of an arriving shard into verified blocks that `O_DIRECT` can write.
//!
//! A whole block in aligned memory can be used without a copy. This node's encoder produces such
//! blocks, and has just computed their checksums. Other bytes are copied once, and verified while
//! they are in the CPU cache.

use bytes::{Buf, Bytes, BytesMut};
use holdfast_drive_api::DriveError;
use holdfast_erasure::{BUFFER_ALIGN, Salt, aligned_buffer, open_block};

use crate::device::BLOCK;

const _: () = assert!(BUFFER_ALIGN.is_multiple_of(BLOCK));

/// A block whose checksum is right (INV-BLOCK-1).
pub(crate) struct VerifiedBlock {
    /// The block. A shard's short last block is padded with zeros to a multiple of [`BLOCK`].
    padded: Bytes,
    len: usize,
}

impl VerifiedBlock {
    /// Its length without padding.
    pub(crate) const fn size(&self) -> usize {
        self.len
    }

    pub(crate) fn padded(&self) -> &[u8] {
        &self.padded
    }
}

/// Where the bytes of a block come from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BlockOrigin {
    /// The encoder of this process, whose checksums need no verification.
    Encoder,
    Elsewhere,
}

/// Splits the bytes of one shard into blocks, and verifies each.
pub(crate) struct BlockAssembler {
    salt: Salt,
    block_bytes: usize,
    verified: u64,
    /// `Encoder` only while all bytes of the current block came from there.
    origin: BlockOrigin,
    /// The start of a block whose remaining bytes have not arrived yet.
    partial: Option<BytesMut>,
}

impl BlockAssembler {
    pub(super) const fn new(salt: Salt, block_bytes: usize) -> Self {
        Self { salt, block_bytes, verified: 0, origin: BlockOrigin::Elsewhere, partial: None }
    }

    /// Consumes `bytes` until a block is complete. Returns `None` if they run out first.
    ///
    /// # Errors
    /// `Damaged` when the block's checksum is wrong.
    pub(crate) fn next_block(
        &mut self,
        bytes: &mut Bytes,
        origin: BlockOrigin,
    ) -> Result<Option<VerifiedBlock>, DriveError> {
        if self.partial.is_none() || origin == BlockOrigin::Elsewhere {
            self.origin = origin;
        }
        let is_aligned = bytes.as_ptr().addr().is_multiple_of(BLOCK);
        if self.partial.is_none() && is_aligned && bytes.len() >= self.block_bytes {
            return self.verify(bytes.split_to(self.block_bytes), self.block_bytes).map(Some);
        }
        self.copy_block(bytes)
    }

    /// As [`Self::next_block`], but always copies the bytes into an aligned buffer.
    pub(super) fn copy_block(
        &mut self,
        bytes: &mut impl Buf,
    ) -> Result<Option<VerifiedBlock>, DriveError> {
        while bytes.has_remaining() {
            let partial = self.partial.get_or_insert_with(|| aligned_buffer(self.block_bytes));
            let step = bytes.chunk().len().min(self.block_bytes - partial.len());
            partial.extend_from_slice(&bytes.chunk()[..step]);
            bytes.advance(step);
            if partial.len() == self.block_bytes {
                return self.end_block();
            }
        }
        Ok(None)
    }

    /// Ends the block that has begun, if there is one. Only a shard's last block may be short.
    ///
    /// # Errors
    /// As [`Self::next_block`].
    pub(crate) fn end_block(&mut self) -> Result<Option<VerifiedBlock>, DriveError> {
        let Some(mut block) = self.partial.take() else { return Ok(None) };
        let len = block.len();
        block.resize(len.next_multiple_of(BLOCK), 0);
        self.verify(block.freeze(), len).map(Some)
    }

    fn verify(&mut self, padded: Bytes, len: usize) -> Result<VerifiedBlock, DriveError> {
        if std::mem::replace(&mut self.origin, BlockOrigin::Elsewhere) == BlockOrigin::Elsewhere
            && let Err(error) = open_block(&self.salt, self.verified, &padded[..len])
        {
            return Err(DriveError::failed(self.salt.drive, error.class(), error.to_string()));
        }
        self.verified += 1;
        Ok(VerifiedBlock { padded, len })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_erasure::seal_owned;
    use holdfast_types::{DriveId, OperationId, ShardIndex};

    use super::{
        BlockOrigin::{Elsewhere, Encoder},
        *,
    };

    const SALT: Salt = Salt { operation: OperationId(1), drive: DriveId(2), shard: ShardIndex(3) };
    const BLOCK_BYTES: usize = 2 * BLOCK;

    /// A block in memory that begins `shift` bytes after an aligned address.
    fn block(number: u64, len: usize, shift: usize) -> Bytes {
        let mut buffer = aligned_buffer(shift + len);
        buffer.resize(shift, 0);
        buffer.extend_from_slice(&seal_owned(&SALT, number, vec![0xff; len - 16]));
        buffer.freeze().slice(shift..)
    }

    #[test]
    fn aligned_blocks_are_shared_and_others_are_aligned_and_padded_with_zeros() {
        let mut assembler = BlockAssembler::new(SALT, BLOCK_BYTES);
        for (number, shift) in [(0, 0), (1, 9)] {
            let sent = block(number, BLOCK_BYTES, shift);
            let taken = assembler.next_block(&mut sent.clone(), Elsewhere).unwrap().unwrap();
            assert!(taken.padded == sent && taken.padded.as_ptr().addr().is_multiple_of(BLOCK));
            assert_eq!(taken.padded.as_ptr() == sent.as_ptr(), shift == 0);
        }
        let sent = block(2, 100, 0);
        assert!(assembler.next_block(&mut sent.clone(), Elsewhere).unwrap().is_none());
        let last = assembler.end_block().unwrap().unwrap();
        assert!(last.size() == 100 && last.padded == [&sent[..], &[0; BLOCK - 100]].concat());
    }

    #[test]
    fn wrong_checksum_is_refused_in_shared_copied_and_last_blocks() {
        for (len, shift) in [(BLOCK_BYTES, 0), (BLOCK_BYTES, 9), (100, 0)] {
            let mut assembler = BlockAssembler::new(SALT, BLOCK_BYTES);
            let taken = assembler.next_block(&mut block(7, len, shift), Elsewhere);
            assert!(taken.and_then(|_| assembler.end_block()).is_err(), "{len} {shift}");
        }
    }

    /// Each block arrives in two halves and has a wrong checksum, which shows whether it is hashed.
    #[test]
    fn only_blocks_that_come_wholly_from_the_encoder_are_not_hashed_again() {
        let mut assembler = BlockAssembler::new(SALT, BLOCK_BYTES);
        for origins in [[Encoder; 2], [Elsewhere, Encoder], [Encoder; 2], [Encoder, Elsewhere]] {
            let mut second = block(7, BLOCK_BYTES, 0);
            let mut first = second.split_to(BLOCK);
            assert!(assembler.next_block(&mut first, origins[0]).unwrap().is_none());
            let taken = assembler.next_block(&mut second, origins[1]);
            assert_eq!(taken.is_ok(), origins == [Encoder; 2], "{origins:?}");
        }
    }
}
