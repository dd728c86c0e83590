//! SHA-256 of two streams (*lanes*) with the SHA2 instructions. The processor can start such an
//! instruction before the previous one has finished, so interleaving two streams is faster than
//! hashing one after the other.

use std::arch::aarch64::{
    uint32x4_t, vaddq_u32, vdupq_n_u32, vld1q_u8, vld1q_u32, vreinterpretq_u32_u8, vrev32q_u8,
    vsha256h2q_u32, vsha256hq_u32, vsha256su0q_u32, vsha256su1q_u32, vst1q_u32,
};

use crate::{
    constants::{SHA256_ROUND_CONSTANTS, Sha256Chain},
    lanes::BLOCK_BYTES,
};

/// Four words of each lane.
type Quads = [uint32x4_t; 2];

/// Hashes the first `blocks` blocks of both lanes.
#[target_feature(enable = "neon,sha2")]
pub fn two(chains: &mut [Sha256Chain; 2], lanes: [&[u8]; 2], blocks: usize) {
    let mut state = load(chains);
    for block in 0..blocks {
        let before = state;
        let mut words = [[vdupq_n_u32(0); 2]; 4];
        for (quad, words) in words.iter_mut().enumerate() {
            for (word, lane) in words.iter_mut().zip(lanes) {
                let four: &[u8; 16] = lane[block * BLOCK_BYTES + 16 * quad..]
                    .first_chunk()
                    .expect("the lane is long enough");
                // SAFETY: `four` is 16 bytes, and the load needs no alignment.
                *word = vreinterpretq_u32_u8(vrev32q_u8(unsafe { vld1q_u8(four.as_ptr()) }));
            }
        }
        for step in 0..16 {
            let [first, second, third, fourth] = words;
            steps(&mut state, first, step);
            // The words that the last four iterations compute are unused, but cost less than a
            // branch.
            words = [second, third, fourth, next(first, second, third, fourth)];
        }
        for (half, before) in state.iter_mut().zip(before) {
            for (words, before) in half.iter_mut().zip(before) {
                *words = vaddq_u32(*words, before);
            }
        }
    }
    store(state, chains);
}

/// Four steps of both lanes, with the constants that start at index `4 * number`. The state's
/// halves are words a to d and e to h.
#[inline]
#[target_feature(enable = "neon,sha2")]
fn steps([abcd, efgh]: &mut [Quads; 2], words: Quads, number: usize) {
    let cubes: &[u32; 4] =
        SHA256_ROUND_CONSTANTS[4 * number..].first_chunk().expect("SHA-256 has 64 rounds");
    // SAFETY: `cubes` is 16 bytes, and the load needs no alignment.
    let cubes = unsafe { vld1q_u32(cubes.as_ptr()) };
    for lane in 0..2 {
        let (known, before) = (vaddq_u32(words[lane], cubes), abcd[lane]);
        abcd[lane] = vsha256hq_u32(before, efgh[lane], known);
        efgh[lane] = vsha256h2q_u32(efgh[lane], before, known);
    }
}

/// The next four words of the message schedule.
#[inline]
#[target_feature(enable = "neon,sha2")]
fn next(first: Quads, second: Quads, third: Quads, fourth: Quads) -> Quads {
    let mut next = first;
    for lane in 0..2 {
        let low = vsha256su0q_u32(first[lane], second[lane]);
        next[lane] = vsha256su1q_u32(low, third[lane], fourth[lane]);
    }
    next
}

#[inline]
#[target_feature(enable = "neon")]
fn load(chains: &[Sha256Chain; 2]) -> [Quads; 2] {
    let mut state = [[vdupq_n_u32(0); 2]; 2];
    for (lane, chain) in chains.iter().enumerate() {
        for (half, words) in chain.as_chunks::<4>().0.iter().enumerate() {
            // SAFETY: `words` is 16 bytes, and the load needs no alignment.
            state[half][lane] = unsafe { vld1q_u32(words.as_ptr()) };
        }
    }
    state
}

#[inline]
#[target_feature(enable = "neon")]
fn store(state: [Quads; 2], chains: &mut [Sha256Chain; 2]) {
    for (lane, chain) in chains.iter_mut().enumerate() {
        for (half, words) in chain.as_chunks_mut::<4>().0.iter_mut().enumerate() {
            // SAFETY: `words` is 16 bytes, and the store needs no alignment.
            unsafe { vst1q_u32(words.as_mut_ptr(), state[half][lane]) };
        }
    }
}
