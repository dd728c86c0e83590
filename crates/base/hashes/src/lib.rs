//! MD5 and SHA-256 of many streams at once.
//!
//! Each step of these hashes depends on the previous one, so a single stream runs at only 0.2 to
//! 0.7 GB/s on a processor without dedicated instructions. A vector register can hold one word of
//! each of sixteen streams, and hashing them together costs little more than hashing one. A *lane*
//! is the input of one stream in such a call. A stream's *chaining value*, or chain, is the state
//! of its hash between two blocks.
//!
//! This crate only computes hashes, and has no threads or queues. MD5 is never used as a protection
//! against attackers.
//!
//! | module | contents |
//! |---|---|
//! | [`lanes`] | how many streams the processor hashes at once |
//! | `function` | the trait that both hash functions implement |
//! | `md5`, `sha256` | the two hash functions |
//! | `constants` | their tables |
//! | `x86` | their steps for AVX2, AVX-512 and SHA extensions |
//! | `aarch64` | their steps for NEON and the SHA2 instructions |

#[cfg(target_arch = "aarch64")]
mod aarch64;
mod constants;
mod function;
pub mod lanes;
mod md5;
mod sha256;
#[cfg(target_arch = "x86_64")]
mod x86;

pub use function::Function;
use lanes::{BLOCK_BYTES, Width};
pub use md5::Md5Function;
pub use sha256::Sha256Function;

/// MD5 of one stream.
pub type Md5 = Hash<Md5Function>;

/// SHA-256 of one stream.
pub type Sha256 = Hash<Sha256Function>;

/// The running hash of one stream.
#[derive(Clone, Debug)]
pub struct Hash<F: Function> {
    chain: F::Chain,
    /// Buffers the bytes of an incomplete block.
    partial: [u8; BLOCK_BYTES],
    total_bytes: u64,
}

impl<F: Function> Default for Hash<F> {
    fn default() -> Self {
        Self::new()
    }
}

impl<F: Function> Hash<F> {
    /// The hash of an empty stream.
    #[must_use]
    pub const fn new() -> Self {
        Self { chain: F::START, partial: [0; BLOCK_BYTES], total_bytes: 0 }
    }

    /// The digest of `bytes`.
    #[must_use]
    pub fn digest(bytes: &[u8]) -> F::Digest {
        let mut hash = Self::new();
        hash.update(bytes);
        hash.finish()
    }

    /// Hashes the next bytes of the stream.
    pub fn update(&mut self, bytes: &[u8]) {
        let (rest, is_whole) = self.fill(bytes);
        if is_whole {
            let block = self.partial;
            F::compress(Width::One, std::slice::from_mut(&mut self.chain), &[&block], 1);
        }
        let (blocks, tail) = rest.split_at(rest.len() - rest.len() % BLOCK_BYTES);
        self.compress(blocks);
        self.keep(tail);
    }

    /// Ends the stream and returns its digest.
    #[must_use]
    pub fn finish(mut self) -> F::Digest {
        let bits = self.total_bytes.wrapping_mul(8);
        let used = self.partial_bytes();
        // The padding is a one bit, zeros up to 56 bytes modulo 64, and the length in bits (RFC
        // 1321, sections 3.1 and 3.2; FIPS 180-4, section 5.1.1).
        let zeros = (BLOCK_BYTES + 55 - used) % BLOCK_BYTES;
        let mut padding = [0; 2 * BLOCK_BYTES];
        padding[0] = 0x80;
        padding[1 + zeros..9 + zeros].copy_from_slice(&F::length(bits));
        self.update(&padding[..9 + zeros]);
        debug_assert_eq!(self.partial_bytes(), 0);
        F::digest(self.chain)
    }

    const fn partial_bytes(&self) -> usize {
        (self.total_bytes % BLOCK_BYTES as u64) as usize
    }

    /// Adds bytes to the incomplete block, if there is one. Returns the remaining bytes, and
    /// whether that block is now complete. If it is, the caller must hash it.
    fn fill<'b>(&mut self, bytes: &'b [u8]) -> (&'b [u8], bool) {
        let used = self.partial_bytes();
        if used == 0 {
            return (bytes, false);
        }
        let (head, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - used));
        self.partial[used..used + head.len()].copy_from_slice(head);
        self.total_bytes += head.len() as u64;
        (rest, self.partial_bytes() == 0)
    }

    /// Hashes whole blocks.
    fn compress(&mut self, blocks: &[u8]) {
        let count = blocks.len() / BLOCK_BYTES;
        F::compress(Width::One, std::slice::from_mut(&mut self.chain), &[blocks], count);
        self.total_bytes += blocks.len() as u64;
    }

    /// Buffers `tail` as the start of a new block.
    fn keep(&mut self, tail: &[u8]) {
        if !tail.is_empty() {
            self.partial[..tail.len()].copy_from_slice(tail);
            self.total_bytes += tail.len() as u64;
        }
    }
}

/// Has the effect of [`Hash::update`] on each stream, but takes a fraction of the work if the
/// slices have similar lengths.
pub fn update_many<F: Function>(streams: &mut [(&mut Hash<F>, &[u8])]) {
    update_many_by(F::width(), streams);
}

fn update_many_by<F: Function>(width: Width, streams: &mut [(&mut Hash<F>, &[u8])]) {
    fill_together(width, streams);
    loop {
        let with_blocks = streams.iter_mut().filter(|(_, bytes)| bytes.len() >= BLOCK_BYTES);
        let mut together: Vec<_> = with_blocks.take(width.lanes()).collect();
        let Some(blocks) = together.iter().map(|(_, bytes)| bytes.len() / BLOCK_BYTES).min() else {
            break;
        };
        let mut chains: Vec<F::Chain> = together.iter().map(|(hash, _)| hash.chain).collect();
        let lanes: Vec<&[u8]> = together.iter().map(|(_, bytes)| *bytes).collect();
        F::compress(width, &mut chains, &lanes, blocks);
        let taken = blocks * BLOCK_BYTES;
        for ((hash, bytes), chain) in together.iter_mut().zip(chains) {
            hash.chain = chain;
            hash.total_bytes += taken as u64;
            *bytes = &bytes[taken..];
        }
    }
    for (hash, bytes) in streams.iter_mut() {
        hash.keep(bytes);
        *bytes = &[];
    }
}

/// Adds bytes to each stream's incomplete block, and hashes the blocks that become complete.
fn fill_together<F: Function>(width: Width, streams: &mut [(&mut Hash<F>, &[u8])]) {
    let mut whole: Vec<&mut Hash<F>> = Vec::with_capacity(streams.len());
    for (hash, bytes) in streams.iter_mut() {
        let (rest, is_whole) = hash.fill(bytes);
        *bytes = rest;
        whole.extend(is_whole.then_some(&mut **hash));
    }
    for together in whole.chunks_mut(width.lanes()) {
        let mut chains: Vec<F::Chain> = together.iter().map(|hash| hash.chain).collect();
        let blocks: Vec<&[u8]> = together.iter().map(|hash| &hash.partial[..]).collect();
        F::compress(width, &mut chains, &blocks, 1);
        for (hash, chain) in together.iter_mut().zip(chains) {
            hash.chain = chain;
        }
    }
}

/// Computes the digests of several messages together. Each message is a list of pieces.
#[must_use]
pub fn digests<F: Function>(messages: &[Vec<impl AsRef<[u8]>>]) -> Vec<F::Digest> {
    let mut hashes = vec![Hash::<F>::new(); messages.len()];
    // For each message: the unhashed rest of the current piece, and the pieces after it.
    let mut rests: Vec<(&[u8], _)> =
        messages.iter().map(|pieces| (&[][..], pieces.iter())).collect();
    loop {
        let mut slices: Vec<(&mut Hash<F>, &[u8])> = Vec::with_capacity(messages.len());
        for (hash, (rest, behind)) in hashes.iter_mut().zip(&mut rests) {
            while rest.is_empty() {
                let Some(piece) = behind.next() else { break };
                *rest = piece.as_ref();
            }
            if !rest.is_empty() {
                slices.push((hash, *rest));
            }
        }
        // Every stream gets the same number of bytes, because a shorter slice would leave its lane
        // idle.
        let Some(len) = slices.iter().map(|(_, rest)| rest.len()).min() else { break };
        slices.iter_mut().for_each(|(_, rest)| *rest = &rest[..len]);
        update_many(&mut slices);
        for (rest, _) in rests.iter_mut().filter(|(rest, _)| !rest.is_empty()) {
            *rest = &rest[len..];
        }
    }
    hashes.into_iter().map(Hash::finish).collect()
}

/// How many streams this processor hashes for little more than the cost of one. The result is 1 if
/// hashing them together gains nothing.
#[must_use]
pub fn streams_at_once<F: Function>() -> usize {
    F::width().lanes()
}

#[cfg(test)]
mod tests {
    use ::md5::Digest as _;

    use super::*;

    fn bytes(len: usize, seed: usize) -> Vec<u8> {
        (0..len).map(|at| (at * 31 + seed * 17 + at / 251) as u8).collect()
    }

    fn md5_of(bytes: &[u8]) -> [u8; 16] {
        ::md5::Md5::digest(bytes).into()
    }

    fn sha256_of(bytes: &[u8]) -> [u8; 32] {
        sha2::Sha256::digest(bytes).into()
    }

    fn every_length_and_cut<F: Function>(expected: impl Fn(&[u8]) -> F::Digest) {
        for len in 0..200 {
            let body = bytes(len, len);
            assert_eq!(Hash::<F>::digest(&body), expected(&body), "{len}");
            for cut in 0..=len {
                let mut hash = Hash::<F>::new();
                hash.update(&body[..cut]);
                hash.update(&body[cut..]);
                assert_eq!(hash.finish(), expected(&body), "{len} cut at {cut}");
            }
        }
    }

    /// MD5 and SHA-256 match other implementations for every length up to about three blocks, in
    /// one piece and split in two at every offset.
    #[test]
    fn every_length_and_cut_gives_the_digest() {
        every_length_and_cut::<Md5Function>(md5_of);
        every_length_and_cut::<Sha256Function>(sha256_of);
    }

    fn streams_that_share_lanes<F: Function>(expected: impl Fn(&[u8]) -> F::Digest) {
        let widths = [Width::One, Width::Two, Width::Eight, Width::Sixteen];
        let here = Width::detect().max(F::width());
        // Only SHA-256 has a width of two lanes, which uses the SHA extensions.
        let is_here =
            |width: &Width| *width <= here && (*width != Width::Two || F::width() == Width::Two);
        for width in widths.into_iter().filter(is_here) {
            for count in 1..40 {
                let len = |n: usize| match n % 5 {
                    0 => n,
                    1 => 64 * n,
                    2 => 5000 - n,
                    3 => 0,
                    _ => 1000 + 63 * n,
                };
                let bodies: Vec<Vec<u8>> = (0..count).map(|n| bytes(len(n), n)).collect();
                let mut hashes = vec![Hash::<F>::new(); count];
                let mut rests: Vec<&[u8]> = bodies.iter().map(Vec::as_slice).collect();
                let mut turn = 0;
                while rests.iter().any(|rest| !rest.is_empty()) {
                    turn += 1;
                    let mut pieces = Vec::new();
                    for (n, (hash, rest)) in hashes.iter_mut().zip(&mut rests).enumerate() {
                        let (piece, after) =
                            rest.split_at(rest.len().min(60 + 97 * (n + turn) % 901));
                        *rest = after;
                        pieces.push((hash, piece));
                    }
                    update_many_by(width, &mut pieces);
                }
                for (n, hash) in hashes.into_iter().enumerate() {
                    assert_eq!(hash.finish(), expected(&bodies[n]), "{n} of {count} at {width:?}");
                }
            }
        }
    }

    /// Messages that consist of several pieces have the same digests as contiguous ones.
    #[test]
    fn messages_may_lie_in_pieces() {
        let bodies: Vec<Vec<u8>> = (0..20).map(|n| bytes(n * 997, n)).collect();
        let cut = |(n, body): (usize, &Vec<u8>)| {
            body.chunks(100 + 41 * n).map(<[u8]>::to_vec).collect::<Vec<_>>()
        };
        let pieces: Vec<Vec<Vec<u8>>> = bodies.iter().enumerate().map(cut).collect();
        let expected: Vec<[u8; 32]> = bodies.iter().map(|body| sha256_of(body)).collect();
        assert_eq!(digests::<Sha256Function>(&pieces), expected);
    }

    /// Streams that are hashed together in SIMD lanes do not affect each other. The test uses up to
    /// 39 streams with unequal lengths and pieces, at every width that this processor supports.
    #[test]
    fn streams_that_share_lanes_are_hashed_as_alone() {
        streams_that_share_lanes::<Md5Function>(md5_of);
        streams_that_share_lanes::<Sha256Function>(sha256_of);
    }
}
