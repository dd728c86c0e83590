//! The parts of a hash function over blocks of 64 bytes.

use std::fmt::Debug;

use crate::lanes::Width;

/// A hash function: a chaining value that takes in one block after the other.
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

    /// Takes the first `blocks` blocks of each lane into its chain.
    ///
    /// # Panics
    /// When there are more lanes than `width` has, or a lane is too short.
    fn compress(width: Width, chains: &mut [Self::Chain], lanes: &[&[u8]], blocks: usize);

    /// The length of a stream in bits, as it stands at the end of the last block.
    fn length(bits: u64) -> [u8; 8];

    /// The digest of a chaining value.
    fn digest(chain: Self::Chain) -> Self::Digest;
}
