//! Encodes one stripe of a streamed body directly into the buffers that are sent to the drives.
//!
//! The encoder copies a short slice of each data shard, computes the parity of those slices, and
//! hashes the data and the parity while they are in the CPU cache. Buffers only grow by appending,
//! so no byte of reused memory can end up in a block.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_types::Geometry;
use twox_hash::XxHash3_128;

use crate::{
    block::{CHECKSUM_LEN, Salt, aligned_buffer},
    codec::{Codec, SLICE_BYTES},
    cutter::StripeBody,
    stripe::Slices,
};

/// The bytes of each shard that one step encodes. A step takes well below a millisecond.
const STEP_BYTES: usize = 8 * SLICE_BYTES;

/// A stripe that is being encoded.
pub struct StripeEncoder<'a> {
    codec: &'static Codec,
    groups: &'a [&'a [u8]],
    /// The body bytes that each data shard has not taken yet.
    sources: Vec<Slices<'a>>,
    /// The blocks that are being built, by shard index. The blocks of a group are adjacent parts of
    /// one allocation.
    blocks: Vec<BytesMut>,
    hashers: Vec<XxHash3_128>,
    payload_len: usize,
    encoded_len: usize,
}

impl<'a> StripeEncoder<'a> {
    /// Starts encoding stripe number `stripe`. Each element of `groups` is a list of shard indexes.
    /// The blocks of those shards are written to one buffer, in the order of the list.
    ///
    /// # Panics
    /// When `body` is empty or longer than a stripe, a salt is missing, or a shard is listed twice.
    #[must_use]
    pub fn new(
        geometry: &Geometry,
        stripe: u64,
        body: &'a StripeBody,
        salts: &[Salt],
        groups: &'a [&'a [u8]],
    ) -> Self {
        assert_eq!(salts.len(), usize::from(geometry.total_shards), "each shard has its salt");
        assert!(
            (1..=geometry.stripe_bytes()).contains(&(body.len() as u64)),
            "the body is 1 byte to 1 stripe long"
        );
        let payload_len = body.len().div_ceil(geometry.data_shards.into());
        let block_len = payload_len + CHECKSUM_LEN;
        let mut blocks: Vec<Option<BytesMut>> = vec![None; salts.len()];
        for group in groups {
            let mut buffer = aligned_buffer(group.len() * block_len);
            for shard in *group {
                let rest = buffer.split_off(block_len);
                let block = std::mem::replace(&mut buffer, rest);
                let earlier = blocks[usize::from(*shard)].replace(block);
                assert!(earlier.is_none(), "a shard is in one group");
            }
        }
        let unwanted = || BytesMut::with_capacity(block_len);
        let mut rest = Slices::of(body.pieces());
        Self {
            codec: Codec::of(geometry.data_shards, geometry.total_shards),
            groups,
            sources: (0..geometry.data_shards).map(|_| rest.split_to(payload_len)).collect(),
            blocks: blocks.into_iter().map(|block| block.unwrap_or_else(unwanted)).collect(),
            hashers: salts.iter().map(|salt| salt.hasher(stripe)).collect(),
            payload_len,
            encoded_len: 0,
        }
    }

    /// Does a bounded part of the work. Returns whether more is left.
    pub fn step(&mut self) -> bool {
        let end = self.payload_len.min(self.encoded_len + STEP_BYTES);
        while self.encoded_len < end {
            self.encode_slice(end.min(self.encoded_len + SLICE_BYTES));
        }
        end < self.payload_len
    }

    /// Does the remaining work. Returns one aligned buffer for each group.
    #[must_use]
    pub fn finish(mut self) -> Vec<Bytes> {
        while self.step() {}
        let mut seal = |shard: &u8| {
            let mut block = std::mem::take(&mut self.blocks[usize::from(*shard)]);
            block.put_u128(self.hashers[usize::from(*shard)].finish_128());
            block
        };
        let join = |mut joined: BytesMut, block| {
            joined.unsplit(block);
            joined
        };
        let groups = self.groups.iter().map(|group| group.iter().map(&mut seal).reduce(join));
        groups.map(|joined| joined.unwrap_or_default().freeze()).collect()
    }

    fn encode_slice(&mut self, end: usize) {
        let start = std::mem::replace(&mut self.encoded_len, end);
        for (source, block) in self.sources.iter_mut().zip(&mut self.blocks) {
            source.take(end - start, |bytes| block.extend_from_slice(bytes));
            // Pad the end of the body.
            block.resize(end, 0);
        }
        let (data, parity) = self.blocks.split_at_mut(self.sources.len());
        let data: Vec<&[u8]> = data.iter().map(|block| &block[start..]).collect();
        self.codec.encode(&data, parity);
        for (hasher, block) in self.hashers.iter_mut().zip(&self.blocks) {
            hasher.write(&block[start..]);
        }
    }
}
