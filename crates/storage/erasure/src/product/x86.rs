//! The inner loops of the matrix multiplication for x86-64, with vectors of 32 and of 16 bytes.
#![allow(unsafe_code)]

use std::arch::x86_64::{
    __m128i, __m256i, _mm_and_si128, _mm_load_si128, _mm_loadu_si128, _mm_set1_epi8,
    _mm_setzero_si128, _mm_shuffle_epi8, _mm_srli_epi64, _mm_storeu_si128, _mm_xor_si128,
    _mm256_and_si256, _mm256_broadcastsi128_si256, _mm256_loadu_si256, _mm256_set1_epi8,
    _mm256_setzero_si256, _mm256_shuffle_epi8, _mm256_srli_epi64, _mm256_storeu_si256,
    _mm256_xor_si256,
};

use super::{NibbleTables, Results};

/// The bytes in one iteration of the AVX2 loop. Two vectors share each load of a factor's tables.
const PAIR: usize = 64;

/// The [`super::Loop`] that uses AVX2.
pub(super) fn by_32_bytes<const M: usize>(
    factors: &[[&NibbleTables; M]],
    payloads: &[&[u8]],
    results: &mut Results<'_, M>,
) -> usize {
    assert!(is_x86_feature_detected!("avx2"));
    // SAFETY: the processor has AVX2.
    unsafe { long(factors, payloads, results) }
}

/// The [`super::Loop`] that uses SSSE3.
pub(super) fn by_16_bytes<const M: usize>(
    factors: &[[&NibbleTables; M]],
    payloads: &[&[u8]],
    results: &mut Results<'_, M>,
) -> usize {
    assert!(is_x86_feature_detected!("ssse3"));
    // SAFETY: the processor has SSSE3.
    unsafe { short(factors, payloads, results) }
}

/// The shortest length among the payloads and results, which no loop may read or write beyond.
fn common_len<const M: usize>(payloads: &[&[u8]], results: &Results<'_, M>) -> usize {
    let payloads = payloads.iter().map(|payload| payload.len());
    payloads.chain(results.iter().map(|result| result.len())).min().unwrap_or(0)
}

/// Loads a factor's two tables, each into both 128-bit lanes of a vector.
#[target_feature(enable = "avx2")]
fn tables(halves: &NibbleTables) -> (__m256i, __m256i) {
    // SAFETY: both tables have 16 bytes and are 16-byte aligned, because `NibbleTables` is aligned
    // to 32.
    let (low, high) = unsafe {
        (_mm_load_si128(halves.low.as_ptr().cast()), _mm_load_si128(halves.high.as_ptr().cast()))
    };
    (_mm256_broadcastsi128_si256(low), _mm256_broadcastsi128_si256(high))
}

/// The low and the high nibble of each byte.
#[target_feature(enable = "avx2")]
fn split(bytes: __m256i, mask: __m256i) -> (__m256i, __m256i) {
    (_mm256_and_si256(bytes, mask), _mm256_and_si256(_mm256_srli_epi64::<4>(bytes), mask))
}

#[target_feature(enable = "avx2")]
fn long<const M: usize>(
    factors: &[[&NibbleTables; M]],
    payloads: &[&[u8]],
    results: &mut Results<'_, M>,
) -> usize {
    let whole = common_len(payloads, results) / PAIR * PAIR;
    let mask = _mm256_set1_epi8(15);
    for at in (0..whole).step_by(PAIR) {
        let mut sums = [[_mm256_setzero_si256(); 2]; M];
        for (factors, payload) in factors.iter().zip(payloads) {
            // SAFETY: `at + PAIR` is at most the payload's length.
            let (first, second) = unsafe {
                let bytes = payload.as_ptr().add(at);
                (_mm256_loadu_si256(bytes.cast()), _mm256_loadu_si256(bytes.add(32).cast()))
            };
            let halves = [split(first, mask), split(second, mask)];
            for (sums, factor) in sums.iter_mut().zip(factors) {
                let (low, high) = tables(factor);
                for (sum, bytes) in sums.iter_mut().zip(&halves) {
                    let product = _mm256_xor_si256(
                        _mm256_shuffle_epi8(low, bytes.0),
                        _mm256_shuffle_epi8(high, bytes.1),
                    );
                    *sum = _mm256_xor_si256(*sum, product);
                }
            }
        }
        for (result, sums) in results.iter_mut().zip(&sums) {
            for (half, sum) in sums.iter().enumerate() {
                // SAFETY: `at + PAIR` is at most the result's length.
                unsafe {
                    _mm256_storeu_si256(result.as_mut_ptr().add(at + 32 * half).cast(), *sum);
                }
            }
        }
    }
    whole
}

#[target_feature(enable = "ssse3")]
fn short<const M: usize>(
    factors: &[[&NibbleTables; M]],
    payloads: &[&[u8]],
    results: &mut Results<'_, M>,
) -> usize {
    let whole = common_len(payloads, results) / 16 * 16;
    let mask = _mm_set1_epi8(15);
    for at in (0..whole).step_by(16) {
        let mut sums: [__m128i; M] = [_mm_setzero_si128(); M];
        for (factors, payload) in factors.iter().zip(payloads) {
            // SAFETY: `at + 16` is at most the payload's length.
            let bytes = unsafe { _mm_loadu_si128(payload.as_ptr().add(at).cast()) };
            let high = _mm_and_si128(_mm_srli_epi64::<4>(bytes), mask);
            let low = _mm_and_si128(bytes, mask);
            for (sum, factor) in sums.iter_mut().zip(factors) {
                // SAFETY: both tables have 16 bytes and are 16-byte aligned, because `NibbleTables`
                // is aligned to 32.
                let (lows, highs) = unsafe {
                    (
                        _mm_load_si128(factor.low.as_ptr().cast()),
                        _mm_load_si128(factor.high.as_ptr().cast()),
                    )
                };
                let product =
                    _mm_xor_si128(_mm_shuffle_epi8(lows, low), _mm_shuffle_epi8(highs, high));
                *sum = _mm_xor_si128(*sum, product);
            }
        }
        for (result, sum) in results.iter_mut().zip(&sums) {
            // SAFETY: `at + 16` is at most the result's length.
            unsafe {
                _mm_storeu_si128(result.as_mut_ptr().add(at).cast(), *sum);
            }
        }
    }
    whole
}
