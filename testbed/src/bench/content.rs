//! What objects hold: windows of one pad of random bytes.
//!
//! The pad comes from the seed, the window's beginning from the key, so that any client can tell the
//! right bytes of any object, sends them without copying, and checks them at the speed of memcmp. The
//! pad's length is prime: no two blocks or stripes of an object hold the same bytes, and swapped or
//! repeated ones are seen.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use rand::{RngCore as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Bytes of the pad: the first prime above 4 MiB.
const PAD_BYTES: usize = (4 << 20) + 15;

/// Bytes handed to a connection at once.
const PIECE_BYTES: usize = 256 << 10;

/// The content of all objects of one seed.
#[derive(Clone)]
pub struct Content {
    pad: Bytes,
    seed: u64,
}

impl Content {
    /// The content that belongs to `seed`.
    pub fn new(seed: u64) -> Arc<Self> {
        let mut pad = vec![0; PAD_BYTES];
        ChaCha8Rng::seed_from_u64(seed).fill_bytes(&mut pad);
        Arc::new(Self { pad: pad.into(), seed })
    }

    /// The bytes of object `key`, `size` of them.
    pub fn of(&self, key: &str, size: u64) -> Window {
        let start = xxh3_64_with_seed(key.as_bytes(), self.seed) % PAD_BYTES as u64;
        Window { pad: self.pad.clone(), at: start as usize, left: size }
    }
}

/// The rest of one object's bytes.
#[derive(Clone, Debug)]
pub struct Window {
    pad: Bytes,
    at: usize,
    left: u64,
}

impl Window {
    /// Bytes left.
    pub const fn left(&self) -> u64 {
        self.left
    }

    /// The bytes that are left within `range`.
    pub(super) fn slice(mut self, range: Range<u64>) -> Self {
        self.left = self.left.min(range.end);
        self.advance(self.left.min(range.start) as usize);
        self
    }

    /// How long the pieces are that will come.
    pub fn pieces(&self) -> impl Iterator<Item = u64> {
        let mut rest = self.clone();
        std::iter::from_fn(move || rest.next_piece().map(|piece| piece.len() as u64))
    }

    /// The next piece; `None` at the end. Pieces share the pad.
    pub(crate) fn next_piece(&mut self) -> Option<Bytes> {
        let len = self.step(PIECE_BYTES)?;
        let piece = self.pad.slice(self.at..self.at + len);
        self.advance(len);
        Some(piece)
    }

    /// All bytes that are left.
    pub(crate) fn into_vec(mut self) -> Vec<u8> {
        std::iter::from_fn(|| self.next_piece()).collect::<Vec<_>>().concat()
    }

    /// Whether `bytes` are the next ones; they are then behind us.
    pub fn matches(&mut self, mut bytes: &[u8]) -> bool {
        while !bytes.is_empty() {
            let Some(len) = self.step(bytes.len()) else { return false };
            let (now, later) = bytes.split_at(len);
            if now != &self.pad[self.at..self.at + len] {
                return false;
            }
            self.advance(len);
            bytes = later;
        }
        true
    }

    /// How many of the next `want` bytes lie before the pad's end; `None` when none are left.
    fn step(&self, want: usize) -> Option<usize> {
        let left = usize::try_from(self.left).unwrap_or(usize::MAX);
        let len = want.min(self.pad.len() - self.at).min(left);
        (len > 0).then_some(len)
    }

    fn advance(&mut self, len: usize) {
        self.left -= len as u64;
        self.at = (self.at + len) % self.pad.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: an object's bytes are reproducible, of the right length, and its own. Method: compare
    /// two makers of one seed, two keys, two seeds; sizes around the pad's end.
    #[test]
    fn content_belongs_to_key_and_seed() {
        let (one, again, other) = (Content::new(1), Content::new(1), Content::new(2));
        for size in [0, 1, 10_240, PAD_BYTES as u64, 2 * PAD_BYTES as u64 + 3] {
            let bytes = one.of("k", size).into_vec();
            assert_eq!(bytes.len() as u64, size);
            assert!(bytes == again.of("k", size).into_vec());
        }
        let bytes = one.of("k", 1000).into_vec();
        assert!(bytes != one.of("l", 1000).into_vec() && bytes != other.of("k", 1000).into_vec());
        assert!(!one.of("l", 1000).matches(&bytes));
    }

    /// Goal: every wrong byte, missing byte and byte too many is seen, however the bytes arrive.
    /// Method: chunks of several sizes over an object longer than the pad; then damage.
    #[test]
    fn wrong_bytes_are_seen() {
        let content = Content::new(7);
        let size = PAD_BYTES as u64 + 100_000;
        let mut bytes = content.of("k", size).into_vec();
        for chunk in [1000, 16_384, 5_000_000] {
            let mut window = content.of("k", size);
            assert!(bytes.chunks(chunk).all(|part| window.matches(part)));
            assert_eq!(window.left(), 0);
            assert!(!window.matches(b"x"), "a byte too many");
        }
        for at in [0, PAD_BYTES - 1, PAD_BYTES, bytes.len() - 1] {
            bytes[at] ^= 1;
            let mut window = content.of("k", size);
            assert!(!bytes.chunks(16_384).all(|part| window.matches(part)), "{at}");
            bytes[at] ^= 1;
        }
        let block = 131_056;
        let swapped = [&bytes[block..2 * block], &bytes[..block]].concat();
        assert!(!content.of("k", size).matches(&swapped), "swapped blocks");
    }
}
