//! The interface that MD5 and SHA-256 have in common.
//!
//! A *lane* is one of the streams that are hashed together. Its *chaining value* is the state of
//! its hash between two blocks.

use std::fmt::Debug;

use crate::lanes::Width;

/// A hash function that updates a chaining value with one 64-byte block after another.
pub trait Function: Copy + Debug {
    /// The chaining value.
    type Chain: Copy + Debug;
    /// The result.
    type Digest: PartialEq + Debug;

    /// The chaining value at the beginning of every stream.
    const START: Self::Chain;

    /// The number of streams that are best hashed together on this processor.
    fn width() -> Width {
        Width::detect()
    }

    /// Hashes the first `blocks` blocks of each lane into that lane's chaining value.
    ///
    /// # Panics
    /// When there are more lanes than `width` allows, or a lane is too short.
    fn compress(width: Width, chains: &mut [Self::Chain], lanes: &[&[u8]], blocks: usize);

    /// Encodes the length of a stream in bits, for the end of the padding.
    fn length(bits: u64) -> [u8; 8];

    /// Converts the final chaining value to the digest.
    fn digest(chain: Self::Chain) -> Self::Digest;
}
