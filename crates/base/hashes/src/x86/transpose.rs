//! Transposes the blocks of many lanes, so that each register holds the same word of every lane.
//!
//! A *lane* is one of the streams that are hashed together.

use std::arch::x86_64::{
    __m256i, __m512i, _mm256_loadu_si256, _mm256_permute2x128_si256, _mm256_setzero_si256,
    _mm256_unpackhi_epi32, _mm256_unpackhi_epi64, _mm256_unpacklo_epi32, _mm256_unpacklo_epi64,
    _mm512_loadu_si512, _mm512_setzero_si512, _mm512_shuffle_i32x4, _mm512_unpackhi_epi32,
    _mm512_unpackhi_epi64, _mm512_unpacklo_epi32, _mm512_unpacklo_epi64,
};

use crate::lanes::BLOCK_BYTES;

/// Loads the half block at offset `at` of each of eight lanes. Register `i` of the result has word
/// `i` of every lane.
#[inline]
#[target_feature(enable = "avx2")]
pub fn octets(lanes: &[&[u8]; 8], at: usize) -> [__m256i; 8] {
    // With a closure instead of this loop, each row would cost a function call.
    let mut rows = [_mm256_setzero_si256(); 8];
    for (row, lane) in rows.iter_mut().zip(lanes) {
        let half: &[u8; BLOCK_BYTES / 2] =
            lane[at..].first_chunk().expect("the lane is long enough");
        // SAFETY: half a block is 32 bytes, and the load needs no alignment.
        *row = unsafe { _mm256_loadu_si256(half.as_ptr().cast()) };
    }
    // Transpose each group of four rows. `fours[group + c]` gets word `c` of those rows in its
    // lower half, and word `c + 4` in its upper half.
    let mut fours = [_mm256_setzero_si256(); 8];
    for group in [0, 4] {
        let [a, b, c, d] = [rows[group], rows[group + 1], rows[group + 2], rows[group + 3]];
        let (ab, cd) = (_mm256_unpacklo_epi32(a, b), _mm256_unpacklo_epi32(c, d));
        fours[group] = _mm256_unpacklo_epi64(ab, cd);
        fours[group + 1] = _mm256_unpackhi_epi64(ab, cd);
        let (ab, cd) = (_mm256_unpackhi_epi32(a, b), _mm256_unpackhi_epi32(c, d));
        fours[group + 2] = _mm256_unpacklo_epi64(ab, cd);
        fours[group + 3] = _mm256_unpackhi_epi64(ab, cd);
    }
    let mut words = [_mm256_setzero_si256(); 8];
    for c in 0..4 {
        words[c] = _mm256_permute2x128_si256::<0x20>(fours[c], fours[4 + c]);
        words[4 + c] = _mm256_permute2x128_si256::<0x31>(fours[c], fours[4 + c]);
    }
    words
}

/// Loads the block at offset `at` of each of sixteen lanes. Register `i` of the result has word `i`
/// of every lane. The transposition takes four steps of sixteen shuffles.
#[inline]
#[target_feature(enable = "avx512f")]
pub(crate) fn transposed(lanes: &[&[u8]; 16], at: usize) -> [__m512i; 16] {
    let mut rows = [_mm512_setzero_si512(); 16];
    for (row, lane) in rows.iter_mut().zip(lanes) {
        let block: &[u8; BLOCK_BYTES] = lane[at..].first_chunk().expect("the lane is long enough");
        // SAFETY: a block is 64 bytes, and the load needs no alignment.
        *row = unsafe { _mm512_loadu_si512(block.as_ptr().cast()) };
    }
    let mut pairs = [_mm512_setzero_si512(); 16];
    for pair in (0..16).step_by(2) {
        let (x, y) = (rows[pair], rows[pair + 1]);
        pairs[pair] = _mm512_unpacklo_epi32(x, y);
        pairs[pair + 1] = _mm512_unpackhi_epi32(x, y);
    }
    // Transpose each group of four rows. The four quarters of `fours[group + c]` get words `c`,
    // `c + 4`, `c + 8` and `c + 12` of those rows.
    let mut fours = [_mm512_setzero_si512(); 16];
    for group in (0..16).step_by(4) {
        let [a, b, c, d] = [0, 1, 2, 3].map(|row| pairs[group + row]);
        fours[group] = _mm512_unpacklo_epi64(a, c);
        fours[group + 1] = _mm512_unpackhi_epi64(a, c);
        fours[group + 2] = _mm512_unpacklo_epi64(b, d);
        fours[group + 3] = _mm512_unpackhi_epi64(b, d);
    }
    let mut words = [_mm512_setzero_si512(); 16];
    for c in 0..4 {
        let [a, b, d, e] = [0, 4, 8, 12].map(|group| fours[group + c]);
        let even = [_mm512_shuffle_i32x4::<0x88>(a, b), _mm512_shuffle_i32x4::<0x88>(d, e)];
        let odd = [_mm512_shuffle_i32x4::<0xdd>(a, b), _mm512_shuffle_i32x4::<0xdd>(d, e)];
        words[c] = _mm512_shuffle_i32x4::<0x88>(even[0], even[1]);
        words[4 + c] = _mm512_shuffle_i32x4::<0x88>(odd[0], odd[1]);
        words[8 + c] = _mm512_shuffle_i32x4::<0xdd>(even[0], even[1]);
        words[12 + c] = _mm512_shuffle_i32x4::<0xdd>(odd[0], odd[1]);
    }
    words
}
