//! MD5 of eight lanes with AVX2 or AVX-512, and of sixteen lanes with AVX-512.
//!
//! A *lane* is one of the streams that are hashed together.

use std::arch::x86_64::{
    __m256i, __m512i, _mm256_add_epi32, _mm256_and_si256, _mm256_andnot_si256, _mm256_loadu_si256,
    _mm256_or_si256, _mm256_set1_epi32, _mm256_sllv_epi32, _mm256_srlv_epi32, _mm256_xor_si256,
    _mm512_add_epi32, _mm512_loadu_si512, _mm512_rolv_epi32, _mm512_set1_epi32,
    _mm512_ternarylogic_epi32,
};

use super::transpose::{octets, transposed};
use crate::{
    constants::{MD5_ROTATIONS, Md5Chain, SINES},
    lanes::{BLOCK_BYTES, columns, filled, store_columns},
};

/// One register: a word of each of eight lanes.
type Octet = __m256i;

/// Defines the function for eight lanes, compiled for the given processor features.
macro_rules! eight_lanes {
    ($name:ident, $features:literal) => {
        #[target_feature(enable = $features)]
        pub fn $name(chains: &mut [Md5Chain], lanes: &[&[u8]], blocks: usize) {
            let lanes: [&[u8]; 8] = filled(lanes);
            let columns: [[u32; 8]; 4] = columns(chains);
            // SAFETY: each column is 32 bytes, and the load needs no alignment.
            let mut state =
                columns.map(|column| unsafe { _mm256_loadu_si256(column.as_ptr().cast()) });
            for block in 0..blocks {
                let at = block * BLOCK_BYTES;
                let (low, high) = (octets(&lanes, at), octets(&lanes, at + BLOCK_BYTES / 2));
                let words =
                    std::array::from_fn(|word| if word < 8 { low[word] } else { high[word - 8] });
                let before = state;
                octet_round::<0, 1, 0>(&mut state, &words);
                octet_round::<1, 5, 1>(&mut state, &words);
                octet_round::<2, 3, 5>(&mut state, &words);
                octet_round::<3, 7, 0>(&mut state, &words);
                for (word, before) in state.iter_mut().zip(before) {
                    *word = _mm256_add_epi32(*word, before);
                }
            }
            // SAFETY: both types are 32 bytes of integers.
            let columns = state.map(|word| unsafe { std::mem::transmute::<Octet, [u32; 8]>(word) });
            store_columns(&columns, chains);
        }
    };
}

eight_lanes!(eight, "avx2");
// With AVX-512, the compiler uses one instruction for each rotation and logic function.
eight_lanes!(eight_avx512, "avx2,avx512vl");

/// Like [`round`], for eight lanes.
#[inline]
#[target_feature(enable = "avx2")]
fn octet_round<const ROUND: usize, const MUL: usize, const ADD: usize>(
    state: &mut [Octet; 4],
    words: &[Octet; 16],
) {
    sixteen_times!(I {
        *state = octet_step::<ROUND>(*state, words[(MUL * I + ADD) % 16], I);
    });
}

/// Like [`super::held`], for a vector register.
#[inline]
#[target_feature(enable = "avx2")]
fn octet_held(mut words: Octet) -> Octet {
    // SAFETY: the assembly is only a comment.
    unsafe {
        std::arch::asm!("/* {0} */", inout(ymm_reg) words, options(pure, nomem, nostack, preserves_flags));
    }
    words
}

/// Step `i` of a round. Each logic function uses `b`, the result of the previous step, as late as
/// possible.
#[inline]
#[target_feature(enable = "avx2")]
fn octet_step<const ROUND: usize>([a, b, c, d]: [Octet; 4], word: Octet, i: usize) -> [Octet; 4] {
    let sine = _mm256_set1_epi32(SINES[16 * ROUND + i] as i32);
    let known = octet_held(_mm256_add_epi32(_mm256_add_epi32(a, sine), word));
    let sum = match ROUND {
        0 => {
            let chosen = _mm256_and_si256(b, _mm256_xor_si256(c, d));
            _mm256_add_epi32(known, _mm256_xor_si256(d, chosen))
        }
        // G is `(b & d) | (c & !d)`. The two terms share no bit, so they can be added separately.
        1 => {
            let known = octet_held(_mm256_add_epi32(known, _mm256_andnot_si256(d, c)));
            _mm256_add_epi32(known, _mm256_and_si256(b, d))
        }
        2 => _mm256_add_epi32(known, _mm256_xor_si256(b, _mm256_xor_si256(c, d))),
        _ => {
            let inverse = _mm256_xor_si256(d, _mm256_set1_epi32(-1));
            _mm256_add_epi32(known, _mm256_xor_si256(c, _mm256_or_si256(b, inverse)))
        }
    };
    let turn = MD5_ROTATIONS[ROUND][i % 4] as i32;
    let left = _mm256_sllv_epi32(sum, _mm256_set1_epi32(turn));
    let right = _mm256_srlv_epi32(sum, _mm256_set1_epi32(32 - turn));
    [d, _mm256_add_epi32(_mm256_or_si256(left, right), b), b, c]
}

/// One register: a word of each of sixteen lanes.
type Words = __m512i;

#[target_feature(enable = "avx512f")]
pub fn sixteen(chains: &mut [Md5Chain], lanes: &[&[u8]], blocks: usize) {
    let lanes: [&[u8]; 16] = filled(lanes);
    let columns: [[u32; 16]; 4] = columns(chains);
    // SAFETY: each column is 64 bytes, and the load needs no alignment.
    let mut state = columns.map(|column| unsafe { _mm512_loadu_si512(column.as_ptr().cast()) });
    for block in 0..blocks {
        let words = transposed(&lanes, block * BLOCK_BYTES);
        let before = state;
        round::<0, 0xca, 1, 0>(&mut state, &words);
        round::<1, 0xe4, 5, 1>(&mut state, &words);
        round::<2, 0x96, 3, 5>(&mut state, &words);
        round::<3, 0x39, 7, 0>(&mut state, &words);
        for (word, before) in state.iter_mut().zip(before) {
            *word = _mm512_add_epi32(*word, before);
        }
    }
    // SAFETY: both types are 64 bytes of integers.
    let columns = state.map(|word| unsafe { std::mem::transmute::<Words, [u32; 16]>(word) });
    store_columns(&columns, chains);
}

/// A round of sixteen steps. `LOGIC` is the truth table of RFC 1321's F, G, H or I over b, c, d.
/// Step `i` uses word `(MUL * i + ADD) % 16`.
#[inline]
#[target_feature(enable = "avx512f")]
fn round<const ROUND: usize, const LOGIC: i32, const MUL: usize, const ADD: usize>(
    state: &mut [Words; 4],
    words: &[Words; 16],
) {
    let [mut a, mut b, mut c, mut d] = *state;
    let turns = MD5_ROTATIONS[ROUND].map(|turn| _mm512_set1_epi32(turn as i32));
    sixteen_times!(I {
        let sine = _mm512_set1_epi32(SINES[16 * ROUND + I] as i32);
        let chosen = _mm512_ternarylogic_epi32::<LOGIC>(b, c, d);
        // Terms that do not depend on the previous step are added first.
        let mut known = _mm512_add_epi32(_mm512_add_epi32(a, sine), words[(MUL * I + ADD) % 16]);
        // SAFETY: the assembly is only a comment. It keeps the compiler from reordering additions.
        unsafe {
            std::arch::asm!("/* {0} */", inout(zmm_reg) known, options(pure, nomem, nostack));
        }
        let turned = _mm512_rolv_epi32(_mm512_add_epi32(known, chosen), turns[I % 4]);
        (a, d, c, b) = (d, c, b, _mm512_add_epi32(turned, b));
    });
    *state = [a, b, c, d];
}
