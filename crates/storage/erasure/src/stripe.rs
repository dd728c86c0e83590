//! Encodes the bytes of a stripe into blocks, and decodes verified payloads back into those bytes.
//!
//! A *payload* is a block without its checksum.
//!
//! In a stripe of `len` bytes, data shard `i` holds the bytes `i * p .. (i + 1) * p`, where `p =
//! ceil(len / k)`, padded with zeros. Encoding copies each byte of the body once, into its block,
//! and computes the parity in place. Decoding copies nothing if the data shards are present.

use bytes::Bytes;
use holdfast_types::{Geometry, ShardIndex};

use crate::{
    block::{CHECKSUM_LEN, Salt},
    codec::Codec,
    error::ErasureError,
    product::SHARDS_MAX,
};

/// Encodes one stripe into its n blocks, with their checksums, in shard order.
///
/// The stripe is as long as `body`. The `size` of `geometry` is ignored, so that a body of unknown
/// length can be encoded as it arrives.
///
/// # Panics
/// When `body` is empty or longer than a stripe, or there are not n salts.
#[must_use]
pub fn encode_stripe(geometry: &Geometry, stripe: u64, body: &[u8], salts: &[Salt]) -> Vec<Bytes> {
    let mut shards = buffers(geometry, block_len(geometry, body.len()));
    append_stripe(geometry, stripe, &mut Slices::one(body), salts, &mut shards);
    shards.into_iter().map(Bytes::from).collect()
}

/// Encodes a whole small body into one buffer for each shard, which holds that shard's blocks in
/// order. The shards of an empty body are empty.
///
/// # Panics
/// When `body` is not as long as the geometry says, or there are not n salts.
#[must_use]
pub fn encode_body(geometry: &Geometry, body: &[u8], salts: &[Salt]) -> Vec<Bytes> {
    assert_eq!(body.len() as u64, geometry.size, "the body's size matches the geometry");
    let mut shards = buffers(geometry, geometry.shard_len() as usize);
    let stripe_bytes = geometry.stripe_bytes() as usize;
    for (stripe, part) in (0_u64..).zip(body.chunks(stripe_bytes)) {
        append_stripe(geometry, stripe, &mut Slices::one(part), salts, &mut shards);
    }
    debug_assert!(shards.iter().all(|shard| shard.len() as u64 == geometry.shard_len()));
    shards.into_iter().map(Bytes::from).collect()
}

/// Decodes one stripe from at least k verified `payloads`, which are indexed by shard. Returns the
/// body's bytes in order, as slices of the present or restored payloads of the data shards.
///
/// # Errors
/// [`ErasureError`] when there are too few payloads, or they do not match the geometry.
pub fn decode_stripe(
    geometry: &Geometry,
    stripe: u64,
    payloads: &[Option<Bytes>],
) -> Result<Vec<Bytes>, ErasureError> {
    let len = check(geometry, stripe, payloads)?;
    let mut rest = geometry.stripe_len(stripe) as usize;
    // Data shards entirely past the end of the body are padding, and need not be restored.
    let needed = &payloads[..rest.div_ceil(len)];
    let missing: Vec<usize> = (0..needed.len()).filter(|shard| needed[*shard].is_none()).collect();
    let mut restored: Vec<_> = missing.iter().map(|_| Vec::with_capacity(len)).collect();
    if !missing.is_empty() {
        restore_into(geometry, payloads, &missing, &mut restored);
    }
    let mut restored = restored.into_iter().map(Bytes::from);
    let mut pieces = Vec::with_capacity(needed.len());
    for payload in needed {
        let piece = payload.clone().or_else(|| restored.next());
        let mut piece = piece.expect("each missing payload was restored");
        piece.truncate(rest);
        rest -= piece.len();
        pieces.push(piece);
    }
    assert_eq!(rest, 0, "k payloads cover a stripe");
    Ok(pieces)
}

/// Restores one shard's payload of one stripe, or copies it if it is present. The vector has
/// capacity for the checksum.
///
/// # Errors
/// [`ErasureError`] when there are too few payloads, or they do not match the geometry.
pub fn restore_payload(
    geometry: &Geometry,
    stripe: u64,
    payloads: &[Option<Bytes>],
    wanted: ShardIndex,
) -> Result<Vec<u8>, ErasureError> {
    if wanted.0 >= geometry.total_shards {
        return Err(ErasureError::OutOfRange { stripe });
    }
    let len = check(geometry, stripe, payloads)?;
    Ok(restore(geometry, payloads, wanted.get(), len))
}

/// Length of a block of a stripe of `body_len` bytes.
fn block_len(geometry: &Geometry, body_len: usize) -> usize {
    body_len.div_ceil(geometry.data_shards.into()) + CHECKSUM_LEN
}

/// One empty buffer for each shard.
fn buffers(geometry: &Geometry, capacity: usize) -> Vec<Vec<u8>> {
    (0..geometry.total_shards).map(|_| Vec::with_capacity(capacity)).collect()
}

/// Appends the blocks of one stripe to its shards' buffers.
fn append_stripe(
    geometry: &Geometry,
    stripe: u64,
    body: &mut Slices<'_>,
    salts: &[Salt],
    shards: &mut [Vec<u8>],
) {
    let (k, n) = (usize::from(geometry.data_shards), usize::from(geometry.total_shards));
    assert!(salts.len() == n && shards.len() == n, "each shard has one salt and one buffer");
    assert!(
        body.left >= 1 && body.left as u64 <= geometry.stripe_bytes(),
        "the body is 1 byte to 1 stripe long"
    );
    let start = shards[0].len();
    let len = body.left.div_ceil(k);
    let (data, parity) = shards.split_at_mut(k);
    for shard in data.iter_mut() {
        body.take(len, |bytes| shard.extend_from_slice(bytes));
        shard.resize(start + len, 0);
    }
    append_parity(Codec::of(geometry.data_shards, geometry.total_shards), data, parity, start);
    for (salt, shard) in salts.iter().zip(shards) {
        let checksum = salt.checksum(stripe, &shard[start..]);
        shard.extend_from_slice(&checksum);
    }
}

/// Appends the parity of the data shards' bytes from `start` on.
fn append_parity(codec: &Codec, data: &[Vec<u8>], parity: &mut [Vec<u8>], start: usize) {
    let mut input: [&[u8]; SHARDS_MAX] = [&[]; SHARDS_MAX];
    for (slot, shard) in input.iter_mut().zip(data) {
        *slot = &shard[start..];
    }
    codec.encode(&input[..data.len()], parity);
}

/// Checks that `payloads` can restore the stripe, and returns their common length.
fn check(
    geometry: &Geometry,
    stripe: u64,
    payloads: &[Option<Bytes>],
) -> Result<usize, ErasureError> {
    let inside = geometry.has_data() && stripe < geometry.stripe_count();
    if !inside || payloads.len() != usize::from(geometry.total_shards) {
        return Err(ErasureError::OutOfRange { stripe });
    }
    let need = geometry.payload_len(stripe);
    let mut have = 0;
    for (shard, payload) in (0_u8..).zip(payloads) {
        let Some(payload) = payload else { continue };
        if payload.len() != need as usize {
            let (shard, have) = (ShardIndex(shard), payload.len());
            return Err(ErasureError::WrongLength { stripe, shard, need, have });
        }
        have += 1;
    }
    if have < geometry.data_shards {
        return Err(ErasureError::TooFewShards { stripe, need: geometry.data_shards, have });
    }
    Ok(need as usize)
}

/// Restores or copies the payload of shard `wanted`. The payloads must have passed [`check`].
fn restore(geometry: &Geometry, payloads: &[Option<Bytes>], wanted: usize, len: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(len + CHECKSUM_LEN);
    if let Some(payload) = &payloads[wanted] {
        out.extend_from_slice(payload);
        return out;
    }
    restore_into(geometry, payloads, &[wanted], std::slice::from_mut(&mut out));
    out
}

/// Appends the `wanted` shards to `out`, computed from the first k payloads that are present.
fn restore_into(
    geometry: &Geometry,
    payloads: &[Option<Bytes>],
    wanted: &[usize],
    out: &mut [Vec<u8>],
) {
    let mut present: [(usize, &[u8]); SHARDS_MAX] = [(0, &[]); SHARDS_MAX];
    let there = payloads.iter().enumerate().filter_map(|(i, p)| Some((i, p.as_deref()?)));
    for (slot, payload) in present.iter_mut().zip(there) {
        *slot = payload;
    }
    let codec = Codec::of(geometry.data_shards, geometry.total_shards);
    codec.restore(&present[..geometry.data_shards.into()], wanted, out);
}

/// A cursor over the pieces of one stripe's body.
#[derive(Clone)]
pub(crate) struct Slices<'a> {
    head: &'a [u8],
    tail: std::slice::Iter<'a, Bytes>,
    left: usize,
}

impl<'a> Slices<'a> {
    fn one(body: &'a [u8]) -> Self {
        Self { head: body, tail: [].iter(), left: body.len() }
    }

    pub(crate) fn of(pieces: &'a [Bytes]) -> Self {
        let left = pieces.iter().map(Bytes::len).sum();
        Self { head: &[], tail: pieces.iter(), left }
    }

    /// Splits off the next `len` bytes, or all remaining ones if they are fewer.
    pub(crate) fn split_to(&mut self, len: usize) -> Self {
        let front = Self { left: len.min(self.left), ..self.clone() };
        self.take(len, |_| {});
        front
    }

    /// Passes the next `len` bytes to `out`, or all remaining ones if they are fewer.
    pub(crate) fn take(&mut self, len: usize, mut out: impl FnMut(&[u8])) {
        let mut want = len.min(self.left);
        self.left -= want;
        while want > 0 {
            if self.head.is_empty() {
                self.head = self.tail.next().expect("`left` counts all the pieces' bytes");
            }
            let (now, later) = self.head.split_at(want.min(self.head.len()));
            out(now);
            want -= now.len();
            self.head = later;
        }
    }
}
