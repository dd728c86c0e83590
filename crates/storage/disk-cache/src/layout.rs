//! Where a block is stored, and its checksum.
//!
//! A body is cut into sparse files of whole stripes, with at most 64 data blocks each. Every block
//! has a slot at a fixed offset, which is aligned for direct I/O.
//!
//! ```text
//! file | stripe n: slot 0 | slot 1 | ... | slot k-1 | stripe n+1: slot 0 | ...
//! slot | payload | zeros, up to a multiple of 4 KiB less 16 | XXH3-128 of all that, big-endian |
//! ```
//!
//! A file's name is a hash of the format's version, the operation, the geometry and the file's
//! number. A checksum's seed is a hash of the same fields, with the block's number instead of the
//! file's, so a block in any other place fails verification.

use std::ops::Range;

use bytes::Bytes;
use holdfast_types::{Geometry, OperationId};
use twox_hash::{XxHash3_64, XxHash3_128};

use crate::buffers::{ALIGN_BYTES, DirectBuffer};

/// Files of another version have other names, so they are never read, and eventually expire.
const FORMAT_VERSION: u8 = 1;

const CHECKSUM_BYTES: usize = 16;

/// Identifies a file of the cache.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct CacheFileId(pub(crate) u64);

/// A file of the cache, which need not exist.
pub(crate) struct CacheFile {
    pub(crate) id: CacheFileId,
    /// The bytes of the body that belong in it.
    pub(crate) body: Range<u64>,
    /// Its size once it has all its blocks.
    pub(crate) full_bytes: u64,
    /// A bit for each of those blocks.
    pub(crate) full_blocks: u64,
}

impl CacheFile {
    /// The file that has the byte at `offset` of a body.
    pub(crate) fn at(operation: OperationId, geometry: Geometry, offset: u64) -> Self {
        let stripes = stripes_per_file(&geometry);
        let number = offset / geometry.stripe_bytes() / stripes;
        let first = number * stripes;
        let last = (first + stripes).min(geometry.stripe_count()) - 1;
        let last_bytes = geometry.stripe_len(last);
        let last_blocks = data_blocks(&geometry, last);
        let blocks = (last - first) * u64::from(geometry.data_shards) + last_blocks;
        Self {
            id: CacheFileId(hash(operation, &geometry, b'f', number)),
            body: first * geometry.stripe_bytes()..last * geometry.stripe_bytes() + last_bytes,
            full_bytes: slot_offset(&geometry, last, last_blocks),
            full_blocks: u64::MAX >> (u64::from(u64::BITS) - blocks),
        }
    }

    /// How many bytes of `range` belong in this file.
    pub(crate) fn overlap(&self, range: &Range<u64>) -> u64 {
        range.end.min(self.body.end).saturating_sub(range.start.max(self.body.start))
    }
}

/// The data of a single-part object, or of one part of a multipart object. It is not empty.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CachedBody {
    /// The operation that wrote it.
    pub operation: OperationId,
    /// Its geometry.
    pub geometry: Geometry,
}

impl CachedBody {
    /// All blocks of a stripe that have bytes of the body.
    #[must_use]
    pub fn whole_stripe(self, stripe: u64) -> StripeBlocks {
        let Self { operation, geometry } = self;
        StripeBlocks {
            operation,
            geometry,
            stripe,
            blocks: 0..data_blocks(&geometry, stripe) as u8,
        }
    }

    pub(crate) fn files(self) -> impl Iterator<Item = CacheFile> {
        let Self { operation, geometry } = self;
        let step = stripes_per_file(&geometry) * geometry.stripe_bytes();
        let starts = (0..geometry.size).step_by(step as usize);
        starts.map(move |offset| CacheFile::at(operation, geometry, offset))
    }
}

/// Consecutive data blocks of one stripe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StripeBlocks {
    /// The operation that wrote the body.
    pub operation: OperationId,
    /// The body's geometry.
    pub geometry: Geometry,
    /// The stripe's number.
    pub stripe: u64,
    /// The indexes of the blocks' data shards. The range is not empty.
    pub blocks: Range<u8>,
}

/// Why a slot has no valid block.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum SlotFault {
    Empty,
    Corrupt,
}

impl StripeBlocks {
    pub(crate) fn file(&self) -> CacheFile {
        CacheFile::at(self.operation, self.geometry, self.stripe * self.geometry.stripe_bytes())
    }

    /// One bit for each of these blocks, at its position in the file.
    pub(crate) fn mask(&self) -> u64 {
        let stripe = self.stripe % stripes_per_file(&self.geometry);
        let first = stripe * u64::from(self.geometry.data_shards) + u64::from(self.blocks.start);
        ((1_u64 << self.blocks.len()) - 1) << first
    }

    pub(crate) fn offset(&self) -> u64 {
        slot_offset(&self.geometry, self.stripe, self.blocks.start.into())
    }

    pub(crate) fn slot_bytes(&self) -> u64 {
        slot_bytes(&self.geometry, self.stripe)
    }

    pub(crate) fn stored_bytes(&self) -> u64 {
        self.slot_bytes() * self.blocks.len() as u64
    }

    /// The slots for these payloads. The body's last payload may lack its padding.
    pub(crate) fn encode(&self, payloads: &[Bytes]) -> DirectBuffer {
        let mut buffer = DirectBuffer::take(self.stored_bytes() as usize);
        let slots = buffer.as_mut().chunks_exact_mut(self.slot_bytes() as usize);
        for ((block, slot), payload) in self.blocks.clone().zip(slots).zip(payloads) {
            let (content, checksum) = slot.split_at_mut(slot.len() - CHECKSUM_BYTES);
            content[..payload.len()].copy_from_slice(payload);
            content[payload.len()..].fill(0);
            checksum.copy_from_slice(&self.checksum(block, content));
        }
        buffer
    }

    /// Verifies the slots, and returns their payloads.
    pub(crate) fn decode(&self, mut buffer: Bytes) -> Result<Vec<Bytes>, SlotFault> {
        let verify = |block| {
            if (buffer.len() as u64) < self.slot_bytes() {
                return Err(SlotFault::Empty);
            }
            let slot = buffer.split_to(self.slot_bytes() as usize);
            let (content, checksum) = slot.split_at(slot.len() - CHECKSUM_BYTES);
            if checksum == [0; CHECKSUM_BYTES] {
                return Err(SlotFault::Empty);
            }
            if checksum != self.checksum(block, content) {
                return Err(SlotFault::Corrupt);
            }
            Ok(slot.slice(..self.geometry.payload_len(self.stripe) as usize))
        };
        self.blocks.clone().map(verify).collect()
    }

    fn checksum(&self, block: u8, content: &[u8]) -> [u8; CHECKSUM_BYTES] {
        let number = self.stripe * u64::from(self.geometry.data_shards) + u64::from(block);
        let seed = hash(self.operation, &self.geometry, b'b', number);
        XxHash3_128::oneshot_with_seed(seed, content).to_be_bytes()
    }
}

fn data_blocks(geometry: &Geometry, stripe: u64) -> u64 {
    geometry.stripe_len(stripe).div_ceil(geometry.payload_len(stripe).into())
}

fn stripes_per_file(geometry: &Geometry) -> u64 {
    u64::from(u64::BITS) / u64::from(geometry.data_shards)
}

fn slot_bytes(geometry: &Geometry, stripe: u64) -> u64 {
    (geometry.payload_len(stripe) as usize + CHECKSUM_BYTES).next_multiple_of(ALIGN_BYTES) as u64
}

/// The offset of a block's slot in its file. All stripes before the body's last have slots of the
/// same size.
fn slot_offset(geometry: &Geometry, stripe: u64, block: u64) -> u64 {
    let earlier = stripe % stripes_per_file(geometry) * u64::from(geometry.data_shards);
    earlier * slot_bytes(geometry, 0) + block * slot_bytes(geometry, stripe)
}

/// A hash of the body's file (`f`) or block (`b`) with this number.
fn hash(operation: OperationId, geometry: &Geometry, kind: u8, number: u64) -> u64 {
    let fields: [&[u8]; 5] = [
        &[FORMAT_VERSION, kind, geometry.data_shards],
        &operation.to_bytes(),
        &geometry.block_bytes.to_be_bytes(),
        &geometry.size.to_be_bytes(),
        &number.to_be_bytes(),
    ];
    XxHash3_64::oneshot(&fields.concat())
}
