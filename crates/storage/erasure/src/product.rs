//! Multiplies rows of a matrix over GF(2^8) with payloads. Encoding and restoring spend most of
//! their time here.
//!
//! A *payload* is a block without its checksum.
//!
//! The inner loop is selected at run time. It works on vectors of 32 bytes (AVX2), on vectors of 16
//! bytes (SSSE3, NEON), or on single bytes. All loops produce the same result.
//!
//! The product of a byte and a constant is the sum of two lookups in 16-byte tables, one for each
//! nibble of the byte. A shuffle instruction does such a lookup for a whole vector at once. Several
//! rows are computed together, so that each payload is read once for all of them, and each result
//! is written once.

#[cfg(target_arch = "aarch64")]
mod aarch64;
#[cfg(target_arch = "x86_64")]
mod x86;

use std::mem::MaybeUninit;

use bytes::BufMut;
use holdfast_types::quorum::DRIVES_MAX;

/// The most shards that a stripe can have.
pub(crate) const SHARDS_MAX: usize = DRIVES_MAX as usize;

/// The products of one factor with every low nibble and every high nibble.
#[derive(Clone, Copy)]
#[repr(C, align(32))]
pub(crate) struct NibbleTables {
    low: [u8; 16],
    high: [u8; 16],
}

/// [`NibbleTables`] of every factor.
static PRODUCTS: [NibbleTables; 256] = products();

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

const fn products() -> [NibbleTables; 256] {
    let mut all = [NibbleTables { low: [0; 16], high: [0; 16] }; 256];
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

/// The number of rows that are computed together, which is limited by the CPU's registers.
const ROWS_AT_ONCE: usize = 4;

/// The memory for `M` results, which need not be initialized.
type Results<'a, const M: usize> = [&'a mut [MaybeUninit<u8>]; M];

/// A vector loop for `M` rows. Its arguments are the factors for each payload, the payloads and the
/// results. It writes whole vectors from the start, and returns the number of bytes written.
type Loop<const M: usize> = fn(&[[&NibbleTables; M]], &[&[u8]], &mut Results<'_, M>) -> usize;

/// Appends to `results[r]` the sum of `rows[r][p] * payloads[p]` over all payloads p. All payloads
/// must have the same length, and each result must have that much spare capacity.
pub(crate) fn multiply_rows(
    rows: &[[u8; SHARDS_MAX]],
    payloads: &[&[u8]],
    results: &mut [impl BufMut],
) {
    assert!(rows.len() == results.len() && (1..=SHARDS_MAX).contains(&payloads.len()));
    assert!(payloads.iter().all(|payload| payload.len() == payloads[0].len()));
    for (rows, results) in rows.chunks(ROWS_AT_ONCE).zip(results.chunks_mut(ROWS_AT_ONCE)) {
        match rows.len() {
            4 => append_some::<4>(rows, payloads, results),
            3 => append_some::<3>(rows, payloads, results),
            2 => append_some::<2>(rows, payloads, results),
            _ => append_some::<1>(rows, payloads, results),
        }
    }
}

#[expect(unsafe_code, reason = "results are written to spare capacity, which is not zeroed first")]
fn append_some<const M: usize>(
    rows: &[[u8; SHARDS_MAX]],
    payloads: &[&[u8]],
    results: &mut [impl BufMut],
) {
    assert_eq!(results.len(), M);
    let len = payloads[0].len();
    // SAFETY: nothing reads this memory, and only initialized bytes are written to it.
    let spare = results.iter_mut().map(|to| unsafe { to.chunk_mut()[..len].as_uninit_slice_mut() });
    multiply_some::<M>(rows, payloads, &mut collect(spare));
    for result in results {
        // SAFETY: `multiply_some` has written all `len` bytes.
        unsafe { result.advance_mut(len) };
    }
}

/// Writes every byte of `M` results: whole vectors with the fastest loop, and the rest one by one.
fn multiply_some<const M: usize>(
    rows: &[[u8; SHARDS_MAX]],
    payloads: &[&[u8]],
    results: &mut Results<'_, M>,
) {
    let factor_of =
        |payload: usize| collect(rows.iter().map(|row| &PRODUCTS[usize::from(row[payload])]));
    let mut factors: [[&NibbleTables; M]; SHARDS_MAX] = [[&PRODUCTS[0]; M]; SHARDS_MAX];
    for (payload, slot) in factors.iter_mut().enumerate().take(payloads.len()) {
        *slot = factor_of(payload);
    }
    let factors = &factors[..payloads.len()];
    let done = fastest::<M>()(factors, payloads, results);
    by_bytes(factors, payloads, results, done);
}

/// Collects the first `M` items into an array.
fn collect<T, const M: usize>(mut items: impl Iterator<Item = T>) -> [T; M] {
    std::array::from_fn(|_| items.next().expect("the iterator has at least M items"))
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

/// The loop for a CPU without vector instructions, which leaves all the work to [`by_bytes`].
#[cfg_attr(target_arch = "aarch64", allow(dead_code))]
fn none<const M: usize>(_: &[[&NibbleTables; M]], _: &[&[u8]], _: &mut Results<'_, M>) -> usize {
    0
}

/// Computes the results from `start` on, one byte at a time.
fn by_bytes<const M: usize>(
    factors: &[[&NibbleTables; M]],
    payloads: &[&[u8]],
    results: &mut Results<'_, M>,
    start: usize,
) {
    for (row, result) in results.iter_mut().enumerate() {
        for (at, sum) in result.iter_mut().enumerate().skip(start) {
            let product = |(factors, payload): (&[&NibbleTables; M], &&[u8])| {
                let NibbleTables { low, high } = factors[row];
                let byte = payload[at];
                low[usize::from(byte & 15)] ^ high[usize::from(byte >> 4)]
            };
            sum.write(factors.iter().zip(payloads).map(product).fold(0, |sum, term| sum ^ term));
        }
    }
}

#[cfg(test)]
mod tests {
    use reed_solomon_erasure::galois_8;

    use super::*;

    /// INV-CODE-2: the multiplication tables match the field of the crate that supplies the
    /// matrices.
    #[test]
    fn products_are_those_of_the_matrices() {
        for (a, halves) in (0..=u8::MAX).zip(&PRODUCTS) {
            for b in 0..=u8::MAX {
                let product = halves.low[usize::from(b & 15)] ^ halves.high[usize::from(b >> 4)];
                assert_eq!(product, galois_8::mul(a, b), "{a} * {b}");
            }
        }
    }

    /// The vector implementations that this processor supports, with their names.
    fn loops<const M: usize>() -> Vec<(&'static str, Loop<M>)> {
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("ssse3") {
            return vec![("the fastest", fastest::<M>()), ("16 bytes", x86::by_16_bytes)];
        }
        vec![("the fastest", fastest::<M>())]
    }

    fn agree<const M: usize>(payloads: &[&[u8]], rows: &[[u8; SHARDS_MAX]]) {
        let factor_of = |at: usize| collect(rows.iter().map(|row| &PRODUCTS[usize::from(row[at])]));
        let factors: Vec<[&NibbleTables; M]> = (0..payloads.len()).map(factor_of).collect();
        let len = payloads[0].len();
        let compute = |vectors: Loop<M>, earlier: u8| {
            let mut found = vec![vec![MaybeUninit::new(earlier); len]; M];
            let mut results = collect(found.iter_mut().map(|v| &mut v[..]));
            let done = vectors(&factors, payloads, &mut results);
            assert!(done <= len);
            by_bytes(&factors, payloads, &mut results, done);
            #[expect(unsafe_code, reason = "the loops' results may be uninitialized by type")]
            // SAFETY: every byte was initialized to `earlier`.
            let read = |byte: &MaybeUninit<u8>| unsafe { byte.assume_init() };
            found.iter().flatten().map(read).collect::<Vec<u8>>()
        };
        let expected = compute(none, 0xaa);
        for (name, vectors) in loops::<M>() {
            let found = compute(vectors, 0x55);
            assert!(found == expected, "{name}: {M} rows of {} payloads of {len}", payloads.len());
        }
    }

    /// Every vector implementation gives the same result as the byte-wise one, at lengths around
    /// the vector sizes and at unaligned addresses. No byte of the memory's earlier content stays.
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
