//! The inner loop of the matrix multiplication for 64-bit ARM, with vectors of 16 bytes.
#![allow(unsafe_code)]

use std::arch::aarch64::{
    uint8x16_t, vandq_u8, vdupq_n_u8, veorq_u8, vld1q_u8, vqtbl1q_u8, vshrq_n_u8, vst1q_u8,
};

use super::{NibbleTables, Results};

/// The [`super::Loop`] that uses NEON.
pub(super) fn by_16_bytes<const M: usize>(
    factors: &[[&NibbleTables; M]],
    payloads: &[&[u8]],
    results: &mut Results<'_, M>,
) -> usize {
    assert!(std::arch::is_aarch64_feature_detected!("neon"));
    // SAFETY: the processor has NEON.
    unsafe { vectors(factors, payloads, results) }
}

#[target_feature(enable = "neon")]
fn vectors<const M: usize>(
    factors: &[[&NibbleTables; M]],
    payloads: &[&[u8]],
    results: &mut Results<'_, M>,
) -> usize {
    // Four vectors share each load of a factor's tables, and their sums still fit the registers.
    let done = groups::<M, 4>(factors, payloads, results, 0);
    groups::<M, 1>(factors, payloads, results, done)
}

/// Computes whole groups of `N` vectors from `start` on, and returns where they end.
#[inline]
#[target_feature(enable = "neon")]
fn groups<const M: usize, const N: usize>(
    factors: &[[&NibbleTables; M]],
    payloads: &[&[u8]],
    results: &mut Results<'_, M>,
    start: usize,
) -> usize {
    let lengths = payloads.iter().map(|payload| payload.len());
    let len = lengths.chain(results.iter().map(|result| result.len())).min().unwrap_or(0);
    let end = start + len.saturating_sub(start) / (16 * N) * (16 * N);
    let mask = vdupq_n_u8(15);
    for at in (start..end).step_by(16 * N) {
        let mut sums: [[uint8x16_t; N]; M] = [[vdupq_n_u8(0); N]; M];
        for (factors, payload) in factors.iter().zip(payloads) {
            let mut nibbles = [(mask, mask); N];
            for (index, nibbles) in nibbles.iter_mut().enumerate() {
                // SAFETY: `at + 16 * N` is at most the payload's length.
                let bytes = unsafe { vld1q_u8(payload.as_ptr().add(at + 16 * index)) };
                *nibbles = (vandq_u8(bytes, mask), vshrq_n_u8::<4>(bytes));
            }
            for (sums, factor) in sums.iter_mut().zip(factors) {
                // SAFETY: both tables are 16 bytes.
                let (lows, highs) =
                    unsafe { (vld1q_u8(factor.low.as_ptr()), vld1q_u8(factor.high.as_ptr())) };
                for (sum, (low, high)) in sums.iter_mut().zip(&nibbles) {
                    let product = veorq_u8(vqtbl1q_u8(lows, *low), vqtbl1q_u8(highs, *high));
                    *sum = veorq_u8(*sum, product);
                }
            }
        }
        for (result, sums) in results.iter_mut().zip(&sums) {
            for (index, sum) in sums.iter().enumerate() {
                // SAFETY: `at + 16 * N` is at most the result's length.
                unsafe { vst1q_u8(result.as_mut_ptr().add(at + 16 * index).cast(), *sum) };
            }
        }
    }
    end
}
