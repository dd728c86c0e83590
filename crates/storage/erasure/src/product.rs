//! Rows of a matrix over GF(2^8) times payloads: what encoding and restoring spend their time on.
//!
//! The inner loops are chosen by what the processor has, when they are first needed: vectors of 32 bytes (AVX2), of
//! 16 (SSSE3, NEON), or a byte at a time. All give the same bytes.
//!
//! A product by a constant is the sum of two look-ups, one by the low and one by the high half of a byte, in tables
//! of 16 bytes, which a vector's shuffle does for all its bytes at once. Several rows are worked out side by side, so
//! that each payload is read once for all of them and each result is written once.

#[cfg(target_arch = "aarch64")]
mod aarch64;
#[cfg(target_arch = "x86_64")]
mod x86;

use holdfast_types::quorum::DRIVES_MAX;

/// Shards of a stripe at most.
pub(crate) const SHARDS_MAX: usize = DRIVES_MAX as usize;

/// Products of one factor with every low half of a byte, and with every high half.
#[derive(Clone, Copy)]
#[repr(C, align(32))]
pub(crate) struct Halves {
    low: [u8; 16],
    high: [u8; 16],
}

/// [`Halves`] of every factor.
static PRODUCTS: [Halves; 256] = products();

/// The field's polynomial, x^8 + x^4 + x^3 + x^2 + 1, without its highest term (INV-CODE-2).
const POLYNOMIAL: u8 = 0x1d;

/// `a * b` in the field.
const fn multiply(a: u8, b: u8) -> u8 {
    let (mut a, mut b, mut product) = (a, b, 0);
    while b != 0 {
        if b & 1 == 1 {
            product ^= a;
        }
        let carry = a & 0x80 != 0;
        a <<= 1;
        if carry {
            a ^= POLYNOMIAL;
        }
        b >>= 1;
    }
    product
}

const fn products() -> [Halves; 256] {
    let mut all = [Halves { low: [0; 16], high: [0; 16] }; 256];
    let mut factor = 0;
    while factor < 256 {
        let mut half = 0;
        while half < 16 {
            all[factor].low[half] = multiply(factor as u8, half as u8);
            all[factor].high[half] = multiply(factor as u8, (half as u8) << 4);
            half += 1;
        }
        factor += 1;
    }
    all
}

/// Rows that are worked out side by side: what fits the registers of a processor.
const ROWS_AT_ONCE: usize = 4;

/// A loop for `M` rows: the factors of each payload, the payloads, the results. It does whole vectors from the
/// beginning and returns how many bytes it did.
type Loop<const M: usize> = fn(&[[&Halves; M]], &[&[u8]], &mut [&mut [u8]; M]) -> usize;

/// Writes, for each row, the sum of its factors times `payloads` into its result. The first factors of a row are the
/// payloads'; all payloads and results have one length.
pub(crate) fn multiply_rows(
    rows: &[[u8; SHARDS_MAX]],
    payloads: &[&[u8]],
    results: &mut [&mut [u8]],
) {
    assert!(rows.len() == results.len() && payloads.len() <= SHARDS_MAX);
    let len = payloads.first().map_or(0, |payload| payload.len());
    let lengths = payloads.iter().map(|payload| payload.len());
    assert!(lengths.chain(results.iter().map(|result| result.len())).all(|each| each == len));
    for (rows, results) in rows.chunks(ROWS_AT_ONCE).zip(results.chunks_mut(ROWS_AT_ONCE)) {
        match rows.len() {
            4 => multiply_some::<4>(rows, payloads, results),
            3 => multiply_some::<3>(rows, payloads, results),
            2 => multiply_some::<2>(rows, payloads, results),
            _ => multiply_some::<1>(rows, payloads, results),
        }
    }
}

/// `M` rows at once: whole vectors by the processor's loop, what is left a byte at a time.
fn multiply_some<const M: usize>(
    rows: &[[u8; SHARDS_MAX]],
    payloads: &[&[u8]],
    results: &mut [&mut [u8]],
) {
    let results = results.iter_mut().map(|result| &mut **result);
    let mut results: [&mut [u8]; M] = collect(results);
    let factor_of =
        |payload: usize| collect(rows.iter().map(|row| &PRODUCTS[usize::from(row[payload])]));
    let mut factors: [[&Halves; M]; SHARDS_MAX] = [[&PRODUCTS[0]; M]; SHARDS_MAX];
    for (payload, slot) in factors.iter_mut().enumerate().take(payloads.len()) {
        *slot = factor_of(payload);
    }
    let factors = &factors[..payloads.len()];
    let done = fastest::<M>()(factors, payloads, &mut results);
    by_bytes(factors, payloads, &mut results, done);
}

/// The `M` items there are.
fn collect<T, const M: usize>(mut items: impl Iterator<Item = T>) -> [T; M] {
    std::array::from_fn(|_| items.next().expect("as many rows as were counted"))
}

/// The best loop that this processor can run.
#[cfg(target_arch = "x86_64")]
fn fastest<const M: usize>() -> Loop<M> {
    if is_x86_feature_detected!("avx2") {
        x86::by_32_bytes
    } else if is_x86_feature_detected!("ssse3") {
        x86::by_16_bytes
    } else {
        none
    }
}

/// The best loop that this processor can run.
#[cfg(target_arch = "aarch64")]
fn fastest<const M: usize>() -> Loop<M> {
    if std::arch::is_aarch64_feature_detected!("neon") { aarch64::by_16_bytes } else { none }
}

/// The best loop that this processor can run.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn fastest<const M: usize>() -> Loop<M> {
    none
}

/// A processor without vectors: nothing is done ahead of [`by_bytes`].
#[cfg_attr(target_arch = "aarch64", allow(dead_code))]
fn none<const M: usize>(_: &[[&Halves; M]], _: &[&[u8]], _: &mut [&mut [u8]; M]) -> usize {
    0
}

/// A byte at a time, from `start` on.
fn by_bytes<const M: usize>(
    factors: &[[&Halves; M]],
    payloads: &[&[u8]],
    results: &mut [&mut [u8]; M],
    start: usize,
) {
    for (row, result) in results.iter_mut().enumerate() {
        result[start..].fill(0);
        for (factors, payload) in factors.iter().zip(payloads) {
            let Halves { low, high } = factors[row];
            for (sum, byte) in result[start..].iter_mut().zip(&payload[start..]) {
                *sum ^= low[usize::from(byte & 15)] ^ high[usize::from(byte >> 4)];
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use reed_solomon_erasure::galois_8;

    use super::*;

    /// Goal: the field is the one that shards were written with (INV-CODE-2). Method: every product against the
    /// crate that gives the matrices.
    #[test]
    fn products_are_those_of_the_matrices() {
        for (a, halves) in (0..=u8::MAX).zip(&PRODUCTS) {
            for b in 0..=u8::MAX {
                let product = halves.low[usize::from(b & 15)] ^ halves.high[usize::from(b >> 4)];
                assert_eq!(product, galois_8::mul(a, b), "{a} * {b}");
            }
        }
    }

    /// Every loop of this processor, by name, besides the one that works a byte at a time.
    fn loops<const M: usize>() -> Vec<(&'static str, Loop<M>)> {
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("ssse3") {
            return vec![("the fastest", fastest::<M>()), ("16 bytes", x86::by_16_bytes)];
        }
        vec![("the fastest", fastest::<M>())]
    }

    fn agree<const M: usize>(payloads: &[&[u8]], rows: &[[u8; SHARDS_MAX]]) {
        let factor_of = |at: usize| collect(rows.iter().map(|row| &PRODUCTS[usize::from(row[at])]));
        let factors: Vec<[&Halves; M]> = (0..payloads.len()).map(factor_of).collect();
        let len = payloads[0].len();
        let mut expected = vec![vec![0xaa; len]; M];
        by_bytes(&factors, payloads, &mut collect(expected.iter_mut().map(|v| &mut v[..])), 0);
        for (name, vectors) in loops::<M>() {
            let mut found = vec![vec![0x55; len]; M];
            let mut results = collect(found.iter_mut().map(|v| &mut v[..]));
            let done = vectors(&factors, payloads, &mut results);
            assert!(done <= len);
            by_bytes(&factors, payloads, &mut results, done);
            assert!(found == expected, "{name}: {M} rows of {} payloads of {len}", payloads.len());
        }
    }

    /// Goal: all loops give the same bytes, at every length around a vector's and at odd addresses. Method: compared
    /// with the loop that works a byte at a time.
    #[test]
    fn loops_agree() {
        let bytes: Vec<u8> =
            (0..40_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        let rows: [[u8; SHARDS_MAX]; 4] =
            std::array::from_fn(|row| std::array::from_fn(|at| (row * 71 + at * 37) as u8));
        for count in [1, 2, 12, SHARDS_MAX] {
            for len in [1, 15, 16, 31, 32, 33, 63, 64, 65, 127, 128, 1000] {
                let payload = |n: usize| &bytes[n * 1001 + n..][..len];
                let payloads: Vec<&[u8]> = (0..count).map(payload).collect();
                agree::<1>(&payloads, &rows[..1]);
                agree::<2>(&payloads, &rows[..2]);
                agree::<3>(&payloads, &rows[..3]);
                agree::<4>(&payloads, &rows);
            }
        }
    }
}
