//! MD5 of eight or sixteen lanes with NEON. A register holds one word of each of four lanes. A step
//! has about seven instructions and a latency of about ten cycles. Eight lanes therefore take the
//! same time as four, and sixteen lanes keep both vector pipelines busy.
//!
//! A *lane* is one of the streams that are hashed together.

use std::arch::aarch64::{
    uint32x4_t, vaddq_u32, vbslq_u32, vdupq_n_u32, veorq_u32, vld1q_u8, vld1q_u32, vornq_u32,
    vreinterpretq_u32_u8, vreinterpretq_u32_u64, vreinterpretq_u64_u32, vshlq_n_u32, vsriq_n_u32,
    vst1q_u32, vtrn1q_u32, vtrn1q_u64, vtrn2q_u32, vtrn2q_u64,
};

use crate::{
    constants::{MD5_ROTATIONS, Md5Chain, SINES},
    lanes::{BLOCK_BYTES, columns, filled, store_columns},
};

/// A round of sixteen steps. Step `i` uses word `($mul * i + $add) % 16`, which reproduces the
/// order in RFC 1321. This is a macro because the instructions need the rotation amounts at compile
/// time.
macro_rules! round {
    ($round:literal, $mul:literal, $add:literal, $state:ident, $words:ident) => {
        for i in (0..16).step_by(4) {
            round!($round, $mul, $add, $state, $words, i, 0 1 2 3);
        }
    };
    ($round:literal, $mul:literal, $add:literal, $state:ident, $words:ident, $i:ident, $($nth:literal)*) => {
        $(
            for (state, words) in $state.iter_mut().zip(&$words) {
                const LEFT: i32 = MD5_ROTATIONS[$round][$nth] as i32;
                *state = step::<$round, LEFT, { 32 - LEFT }>(
                    *state,
                    words[($mul * ($i + $nth) + $add) % 16],
                    SINES[16 * $round + $i + $nth],
                );
            }
        )*
    };
}

/// Hashes the first `blocks` blocks of up to `LANES` lanes, in `GROUPS` groups of four.
#[target_feature(enable = "neon")]
pub(super) fn hash_lanes<const LANES: usize, const GROUPS: usize>(
    chains: &mut [Md5Chain],
    lanes: &[&[u8]],
    blocks: usize,
) {
    const { assert!(LANES == 4 * GROUPS) };
    let lanes: [&[u8]; LANES] = filled(lanes);
    let mut columns: [[u32; LANES]; 4] = columns(chains);
    let mut state = [[vdupq_n_u32(0); 4]; GROUPS];
    for (group, state) in state.iter_mut().enumerate() {
        for (word, column) in state.iter_mut().zip(&columns) {
            // SAFETY: the slice is 16 bytes, and the load needs no alignment.
            *word = unsafe { vld1q_u32(column[4 * group..][..4].as_ptr()) };
        }
    }
    for block in 0..blocks {
        let mut words = [[vdupq_n_u32(0); 16]; GROUPS];
        for (words, lanes) in words.iter_mut().zip(lanes.as_chunks().0) {
            transpose(lanes, block * BLOCK_BYTES, words);
        }
        let before = state;
        round!(0, 1, 0, state, words);
        round!(1, 5, 1, state, words);
        round!(2, 3, 5, state, words);
        round!(3, 7, 0, state, words);
        for (word, before) in state.as_flattened_mut().iter_mut().zip(before.as_flattened()) {
            *word = vaddq_u32(*word, *before);
        }
    }
    for (group, state) in state.iter().enumerate() {
        for (word, column) in state.iter().zip(&mut columns) {
            // SAFETY: the slice is 16 bytes, and the store needs no alignment.
            unsafe { vst1q_u32(column[4 * group..][..4].as_mut_ptr(), *word) };
        }
    }
    store_columns(&columns, chains);
}

/// Loads a block of each of four lanes, so that a register has the same word of all of them.
#[inline]
#[target_feature(enable = "neon")]
fn transpose(lanes: &[&[u8]; 4], at: usize, words: &mut [uint32x4_t; 16]) {
    let blocks: [&[u8; BLOCK_BYTES]; 4] =
        lanes.map(|lane| lane[at..].first_chunk().expect("the lane is long enough"));
    for (quarter, words) in words.as_chunks_mut().0.iter_mut().enumerate() {
        let mut rows = [vdupq_n_u32(0); 4];
        for (row, block) in rows.iter_mut().zip(blocks) {
            // SAFETY: the quarter is 16 bytes, and the load needs no alignment.
            let four = unsafe { vld1q_u8(block.as_chunks::<16>().0[quarter].as_ptr()) };
            *row = vreinterpretq_u32_u8(four);
        }
        *words = transpose_4x4(rows);
    }
}

/// Transposes four rows of four words.
#[inline]
#[target_feature(enable = "neon")]
fn transpose_4x4([a, b, c, d]: [uint32x4_t; 4]) -> [uint32x4_t; 4] {
    // Each register of `even` has words 0 and 2 of two rows. `odd` has their words 1 and 3.
    let even = (vtrn1q_u32(a, b), vtrn1q_u32(c, d));
    let odd = (vtrn2q_u32(a, b), vtrn2q_u32(c, d));
    let even = (vreinterpretq_u64_u32(even.0), vreinterpretq_u64_u32(even.1));
    let odd = (vreinterpretq_u64_u32(odd.0), vreinterpretq_u64_u32(odd.1));
    [
        vreinterpretq_u32_u64(vtrn1q_u64(even.0, even.1)),
        vreinterpretq_u32_u64(vtrn1q_u64(odd.0, odd.1)),
        vreinterpretq_u32_u64(vtrn2q_u64(even.0, even.1)),
        vreinterpretq_u32_u64(vtrn2q_u64(odd.0, odd.1)),
    ]
}

/// One step: computes `b + rotl(a + f(b, c, d) + word + sine, LEFT)`, which becomes the next `b`.
/// The old `b`, `c` and `d` become the next `c`, `d` and `a`.
#[inline]
#[target_feature(enable = "neon")]
fn step<const ROUND: usize, const LEFT: i32, const RIGHT: i32>(
    [a, b, c, d]: [uint32x4_t; 4],
    word: uint32x4_t,
    sine: u32,
) -> [uint32x4_t; 4] {
    const { assert!(LEFT + RIGHT == 32) };
    // Terms that do not depend on the previous step are added first.
    let known = vaddq_u32(a, vaddq_u32(word, vdupq_n_u32(sine)));
    let all = vaddq_u32(known, logic::<ROUND>(b, c, d));
    let turned = vsriq_n_u32::<RIGHT>(vshlq_n_u32::<LEFT>(all), all);
    [d, vaddq_u32(turned, b), b, c]
}

/// RFC 1321's F, G, H or I.
#[inline]
#[target_feature(enable = "neon")]
fn logic<const ROUND: usize>(b: uint32x4_t, c: uint32x4_t, d: uint32x4_t) -> uint32x4_t {
    match ROUND {
        0 => vbslq_u32(b, c, d),
        1 => vbslq_u32(d, b, c),
        2 => veorq_u32(b, veorq_u32(c, d)),
        _ => veorq_u32(c, vornq_u32(b, d)),
    }
}
