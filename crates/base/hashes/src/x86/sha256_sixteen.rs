//! SHA-256 (FIPS 180-4, section 6.2.2) of sixteen streams (*lanes*) with AVX-512, which needs only
//! one instruction for a rotation or for a logic function of three inputs.

use std::arch::x86_64::{
    __m512i, _mm512_add_epi32, _mm512_loadu_si512, _mm512_ror_epi32, _mm512_set1_epi32,
    _mm512_shuffle_epi8, _mm512_srli_epi32, _mm512_ternarylogic_epi32,
};

use super::transpose::transposed;
use crate::{
    constants::{SHA256_ROUND_CONSTANTS, Sha256Chain},
    lanes::{BLOCK_BYTES, columns, filled, store_columns},
};

/// The truth tables of logic functions with three inputs, for `_mm512_ternarylogic_epi32`.
const XOR: i32 = 0x96;
const CHOICE: i32 = 0xca;
const MAJORITY: i32 = 0xe8;

/// Hashes the first `blocks` blocks of up to sixteen lanes.
#[target_feature(enable = "avx512f,avx512bw")]
pub fn sixteen(chains: &mut [Sha256Chain], lanes: &[&[u8]], blocks: usize) {
    let lanes: [&[u8]; 16] = filled(lanes);
    let columns: [[u32; 16]; 8] = columns(chains);
    // SAFETY: each column is 64 bytes, and the load needs no alignment.
    let mut state = columns.map(|column| unsafe { _mm512_loadu_si512(column.as_ptr().cast()) });
    for block in 0..blocks {
        let mut words = transposed(&lanes, block * BLOCK_BYTES);
        for word in &mut words {
            *word = big_endian(*word);
        }
        let before = state;
        round(&mut state, &words, 0);
        for begin in [16, 32, 48] {
            schedule(&mut words);
            round(&mut state, &words, begin);
        }
        for (word, before) in state.iter_mut().zip(before) {
            *word = _mm512_add_epi32(*word, before);
        }
    }
    // SAFETY: both types are 64 bytes of integers.
    let columns = state.map(|word| unsafe { std::mem::transmute::<__m512i, [u32; 16]>(word) });
    store_columns(&columns, chains);
}

/// Reverses the bytes of each word.
#[inline]
#[target_feature(enable = "avx512f,avx512bw")]
fn big_endian(words: __m512i) -> __m512i {
    const TURNED: [u8; 64] = {
        let mut turned = [0; 64];
        let mut at = 0;
        while at < 64 {
            // The shuffle counts bytes within each quarter of a register.
            turned[at] = ((at % 16) ^ 3) as u8;
            at += 1;
        }
        turned
    };
    // SAFETY: `TURNED` is 64 bytes, and the load needs no alignment.
    _mm512_shuffle_epi8(words, unsafe { _mm512_loadu_si512(TURNED.as_ptr().cast()) })
}

/// Replaces sixteen words of the message schedule with the next sixteen.
#[inline]
#[target_feature(enable = "avx512f,avx512bw")]
fn schedule(words: &mut [__m512i; 16]) {
    sixteen_times!(I {
        let (x, y) = (words[(I + 1) % 16], words[(I + 14) % 16]);
        let low = _mm512_ternarylogic_epi32::<XOR>(
            _mm512_ror_epi32::<7>(x),
            _mm512_ror_epi32::<18>(x),
            _mm512_srli_epi32::<3>(x),
        );
        let high = _mm512_ternarylogic_epi32::<XOR>(
            _mm512_ror_epi32::<17>(y),
            _mm512_ror_epi32::<19>(y),
            _mm512_srli_epi32::<10>(y),
        );
        let known = _mm512_add_epi32(_mm512_add_epi32(words[I], words[(I + 9) % 16]), low);
        words[I] = _mm512_add_epi32(known, high);
    });
}

/// Sixteen steps, with the constants that start at index `begin`.
#[inline]
#[target_feature(enable = "avx512f,avx512bw")]
fn round(state: &mut [__m512i; 8], words: &[__m512i; 16], begin: usize) {
    let [mut a, mut b, mut c, mut d, mut e, mut f, mut g, mut h] = *state;
    sixteen_times!(I {
        let cube = _mm512_set1_epi32(SHA256_ROUND_CONSTANTS[begin + I] as i32);
        let known = _mm512_add_epi32(_mm512_add_epi32(h, cube), words[I]);
        let turned = _mm512_ternarylogic_epi32::<XOR>(
            _mm512_ror_epi32::<6>(e),
            _mm512_ror_epi32::<11>(e),
            _mm512_ror_epi32::<25>(e),
        );
        let chosen = _mm512_add_epi32(known, _mm512_ternarylogic_epi32::<CHOICE>(e, f, g));
        let first = _mm512_add_epi32(chosen, turned);
        let turned = _mm512_ternarylogic_epi32::<XOR>(
            _mm512_ror_epi32::<2>(a),
            _mm512_ror_epi32::<13>(a),
            _mm512_ror_epi32::<22>(a),
        );
        let second = _mm512_add_epi32(turned, _mm512_ternarylogic_epi32::<MAJORITY>(a, b, c));
        (h, g, f, e) = (g, f, e, _mm512_add_epi32(d, first));
        (d, c, b, a) = (c, b, a, _mm512_add_epi32(first, second));
    });
    *state = [a, b, c, d, e, f, g, h];
}
