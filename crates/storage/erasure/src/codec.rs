//! The erasure code: systematic Reed-Solomon over GF(2^8).
//!
//! A *payload* is a block without its checksum.
//!
//! The matrices come from the `reed-solomon-erasure` crate, but [`multiply_rows`] applies them.
//! That function selects the CPU's vector instructions at run time, whereas the crate fixes them at
//! build time.

use std::sync::OnceLock;

use bytes::BufMut;
use reed_solomon_erasure::galois_8::{self, ReedSolomon};

use crate::product::{SHARDS_MAX, multiply_rows};

/// The bytes of each payload that are processed at a time. At this length, the inputs and outputs
/// of 16 shards fit in a core's L2 cache.
pub(crate) const SLICE_BYTES: usize = 16 << 10;

/// One row of a matrix with at most [`SHARDS_MAX`] columns.
type Row = [u8; SHARDS_MAX];

/// The code for k data shards out of n.
pub(crate) struct Codec {
    k: usize,
    n: usize,
    /// Row i has the factors that compute shard i from the data shards. The first k rows are the
    /// identity matrix.
    rows: [Row; SHARDS_MAX],
}

impl Codec {
    /// The code for `1 <= k <= n <= 16`, built once per process.
    pub(crate) fn of(k: u8, n: u8) -> &'static Self {
        static CODECS: [[OnceLock<Codec>; SHARDS_MAX]; SHARDS_MAX] =
            [const { [const { OnceLock::new() }; SHARDS_MAX] }; SHARDS_MAX];
        assert!(k >= 1 && k <= n && n <= SHARDS_MAX as u8, "a code has 1 <= k <= n <= 16");
        let (k, n) = (usize::from(k), usize::from(n));
        CODECS[k - 1][n - 1].get_or_init(|| Self::new(k, n))
    }

    fn new(k: usize, n: usize) -> Self {
        let mut rows = [[0; SHARDS_MAX]; SHARDS_MAX];
        for (i, row) in rows.iter_mut().enumerate().take(k) {
            row[i] = 1;
        }
        if n > k {
            let encoder = ReedSolomon::new(k, n - k).expect("1 <= k < n <= 16 is a valid code");
            read_matrix(&encoder, k, &mut rows[..n]);
        }
        Self { k, n, rows }
    }

    /// Appends the parity of `data`, which must not be empty, to buffers with enough capacity.
    pub(crate) fn encode(&self, data: &[&[u8]], parity: &mut [impl BufMut]) {
        assert!(data.len() == self.k && parity.len() == self.n - self.k);
        let len = data[0].len();
        for start in (0..len).step_by(SLICE_BYTES) {
            let range = start..len.min(start + SLICE_BYTES);
            let mut input: [&[u8]; SHARDS_MAX] = [&[]; SHARDS_MAX];
            for (slot, payload) in input.iter_mut().zip(data) {
                *slot = &payload[range.clone()];
            }
            multiply_rows(&self.rows[self.k..self.n], &input[..self.k], parity);
        }
    }

    /// Appends the `wanted` shards to `out`, in one pass over `present`, which has exactly k
    /// payloads with their shard indexes.
    pub(crate) fn restore(
        &self,
        present: &[(usize, &[u8])],
        wanted: &[usize],
        out: &mut [Vec<u8>],
    ) {
        assert!(present.len() == self.k && wanted.len() == out.len());
        let equations = self.solve(present);
        let mut rows = [[0; SHARDS_MAX]; SHARDS_MAX];
        let mut payloads: [&[u8]; SHARDS_MAX] = [&[]; SHARDS_MAX];
        for (column, (shard, payload)) in present.iter().enumerate() {
            payloads[column] = payload;
            for (row, wanted) in rows.iter_mut().zip(wanted) {
                row[column] = equations[*wanted][*shard];
            }
        }
        multiply_rows(&rows[..wanted.len()], &payloads[..self.k], out);
    }

    /// For each shard, the factors that compute it from the present shards, indexed by shard.
    ///
    /// Each present parity shard gives one equation, in which only the missing data shards are
    /// unknown. Eliminating those costs far less than inverting a matrix of k rows.
    fn solve(&self, present: &[(usize, &[u8])]) -> [Row; SHARDS_MAX] {
        let present = present.iter().fold(0_u32, |mask, (shard, _)| mask | 1 << shard);
        let mut unused = present;
        let mut rows = self.rows;
        for missing in (0..self.k).filter(|shard| present & 1 << shard == 0) {
            // INV-CODE-1: any k rows of the code's matrix are independent.
            let parity = (self.k..self.n)
                .find(|shard| unused & 1 << shard != 0 && rows[*shard][missing] != 0)
                .expect("any k rows of a Reed-Solomon matrix are independent");
            unused &= !(1 << parity);
            // `rows[parity]` computes the parity shard. Addition in GF(2^8) is XOR, so adding the
            // parity shard itself gives a row whose result is zero. Any multiple of `zero` can
            // therefore be added to a row without changing that row's result.
            let mut zero = rows[parity];
            zero[parity] = 1;
            for row in rows[..self.n].iter_mut().filter(|row| row[missing] != 0) {
                let factor = galois_8::div(row[missing], zero[missing]);
                add_multiple(row, &zero, factor);
            }
        }
        rows
    }
}

/// Extracts the parity rows from an encoder by encoding the identity matrix. Byte c of data shard d
/// is 1 only if c = d, so byte c of a parity shard is column c of that shard's row.
fn read_matrix(encoder: &ReedSolomon, k: usize, rows: &mut [Row]) {
    let (units, parity) = rows.split_at_mut(k);
    encoder.encode_sep(units, parity).expect("k rows in, n - k rows out, all of one length");
}

/// `target += factor * row`.
fn add_multiple(target: &mut Row, row: &Row, factor: u8) {
    for (sum, value) in target.iter_mut().zip(row) {
        *sum ^= galois_8::mul(factor, *value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The code is an on-disk format (INV-CODE-2). If this test fails, existing shards can no
    /// longer be decoded.
    #[test]
    fn the_matrix_is_pinned() {
        assert_eq!(Codec::of(2, 4).rows[2][..2], [3, 2]);
        assert_eq!(Codec::of(2, 4).rows[3][..2], [2, 3]);
        let first = [175, 180, 150, 140, 245, 232, 196, 216, 27, 28, 18, 20];
        assert_eq!(Codec::of(12, 16).rows[12][..12], first);
        let last = [140, 150, 180, 175, 216, 196, 232, 245, 20, 18, 28, 27];
        assert_eq!(Codec::of(12, 16).rows[15][..12], last);
    }

    /// With one data shard, every shard is a copy. With n data shards, there is no parity.
    #[test]
    fn the_edges_of_the_table() {
        for n in 1..=SHARDS_MAX as u8 {
            let replicas = Codec::of(1, n);
            assert!(replicas.rows[..usize::from(n)].iter().all(|row| row[0] == 1));
            Codec::of(n, n).encode(&vec![&[1][..]; usize::from(n)], &mut Vec::<Vec<u8>>::new());
        }
    }
}
