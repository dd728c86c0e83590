//! The quorum table (docs/internals/protocol/registers.md, "Quorums").
//!
//! | name | meaning |
//! |---|---|
//! | n, m, k | drives of the set, parity, n - m |
//! | f | drives that may be away while writes go on: `min(m, (n-1)/2)` |
//! | W, R | write quorum `n - f`, read quorum `f + 1`: `W + R > n`, `2W > n` |
//! | d | drives known to be down or full when a write begins |
//! | `k_v` | data shards of one version |
//! | `T_v` | drives that must accept one ballot before the version is *chosen* |
//! | `A_v` | drives that must hold it before it is *acknowledged* |

use serde::{Deserialize, Serialize};

use crate::{
    limits,
    sabotage::{Bug, planted},
};

/// The largest set there is; shard masks are `u16`.
pub const DRIVES_MAX: u8 = 16;

/// The parity of a set, as its layout and its drives store it. `None` is the default for its size.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Parity(pub Option<u8>);

impl Parity {
    /// The default for the set's size.
    pub const DEFAULT: Self = Self(None);
}

/// The quorums of a set. They depend on its parity, so get them from the set's layout or view.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct Quorum {
    n: u8,
    parity: u8,
}

impl Quorum {
    /// The quorums of a set of `n` drives. `None` unless `n` is 1 to 16 and the parity is 1 to half
    /// of `n`, or 0 for a single drive.
    #[must_use]
    pub const fn new(n: u8, parity: Parity) -> Option<Self> {
        let parity = match parity.0 {
            Some(chosen) => chosen,
            None => default_parity(n),
        };
        let is_valid = n >= 1 && n <= DRIVES_MAX && parity <= n / 2 && (parity >= 1 || n == 1);
        if is_valid { Some(Self { n, parity }) } else { None }
    }

    /// The quorums of `n` drives with the default parity, for tests.
    ///
    /// # Panics
    /// When `n` is outside 1 to 16.
    #[must_use]
    pub const fn with_default_parity(n: u8) -> Self {
        Self::new(n, Parity::DEFAULT).expect("a set has 1 to 16 drives")
    }

    /// Drives of the set.
    #[must_use]
    pub const fn n(self) -> u8 {
        self.n
    }

    /// Parity m: how many shards of a version at full width may be lost.
    #[must_use]
    pub const fn parity(self) -> u8 {
        self.parity
    }

    /// The parity in its stored form, in which the default is never written as a number.
    #[must_use]
    pub const fn stored_parity(self) -> Parity {
        if self.parity == default_parity(self.n) {
            Parity::DEFAULT
        } else {
            Parity(Some(self.parity))
        }
    }

    /// Data shards of a version written with all drives there: k = n - m.
    #[must_use]
    pub const fn data(self) -> u8 {
        self.n - self.parity()
    }

    /// Drives that may be away while writes go on: f.
    #[must_use]
    pub const fn away(self) -> u8 {
        let half = (self.n - 1) / 2;
        if self.parity() < half { self.parity() } else { half }
    }

    /// Write quorum W.
    #[must_use]
    pub const fn write(self) -> u8 {
        self.n - self.away()
    }

    /// Read quorum R.
    #[must_use]
    pub fn read(self) -> u8 {
        self.away() + 1 - u8::from(planted(Bug::ReadBelowQuorum))
    }

    /// Data shards `k_v` of a new version while `down` drives are known to be down.
    #[must_use]
    pub fn data_shards(self, down: u8) -> u8 {
        if self.parity() == 0 {
            return self.data();
        }
        let narrow = self.data().saturating_sub(down).max(self.n.div_ceil(2));
        narrow.min((self.n - 1).saturating_sub(down)).max(1)
    }

    /// Data shards `k_v` of a tiny version: few enough that a read quorum restores it.
    #[must_use]
    pub fn data_shards_tiny(self, down: u8) -> u8 {
        self.data_shards(down).min(self.read())
    }

    /// Data shards `k_v` of a body of `size` bytes while `down` drives are known to be down.
    #[must_use]
    pub fn width(self, size: u64, down: u8) -> u8 {
        if size <= limits::TINY_OBJECT_BYTES {
            self.data_shards_tiny(down)
        } else {
            self.data_shards(down)
        }
    }

    /// `T_v`: acceptances under one ballot that make a version of `data_shards` chosen.
    #[must_use]
    pub fn chosen(self, data_shards: u8) -> u8 {
        self.write().max(data_shards)
    }

    /// `A_v`: holders of data that a version of `data_shards` needs before success is answered.
    #[must_use]
    pub fn acknowledged(self, data_shards: u8) -> u8 {
        let early = u8::from(planted(Bug::AckEarly));
        self.n.min(self.write().max(data_shards + 1)) - early
    }
}

/// Stored layouts rely on this function, so it never changes.
const fn default_parity(n: u8) -> u8 {
    if n < 8 { n / 2 } else { 4 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_the_protocol() {
        // n, m, k, f, W, R, as in the table of docs/internals/protocol/registers.md.
        let rows = [
            (1, 0, 1, 0, 1, 1),
            (2, 1, 1, 0, 2, 1),
            (3, 1, 2, 1, 2, 2),
            (4, 2, 2, 1, 3, 2),
            (5, 2, 3, 2, 3, 3),
            (6, 3, 3, 2, 4, 3),
            (7, 3, 4, 3, 4, 4),
            (8, 4, 4, 3, 5, 4),
            (9, 4, 5, 4, 5, 5),
            (10, 4, 6, 4, 6, 5),
            (11, 4, 7, 4, 7, 5),
            (12, 4, 8, 4, 8, 5),
            (13, 4, 9, 4, 9, 5),
            (14, 4, 10, 4, 10, 5),
            (15, 4, 11, 4, 11, 5),
            (16, 4, 12, 4, 12, 5),
        ];
        for (n, m, k, f, w, r) in rows {
            let q = Quorum::with_default_parity(n);
            let got = (q.n(), q.parity(), q.data(), q.away(), q.write(), q.read());
            assert_eq!(got, (n, m, k, f, w, r));
        }
    }

    #[test]
    fn a_chosen_parity_sets_the_quorums_and_the_width_of_degraded_writes() {
        // n, m, then f, W, R, and `k_v` with 0 and with f drives offline.
        for (n, parity, expected) in [
            (4, 1, [1, 3, 2, 3, 2]),
            (8, 2, [2, 6, 3, 6, 4]),
            (16, 1, [1, 15, 2, 15, 14]),
            (15, 7, [7, 8, 8, 8, 7]),
            (16, 8, [7, 9, 8, 8, 8]),
        ] {
            let q = Quorum::new(n, Parity(Some(parity))).expect("a valid parity");
            let got = [q.away(), q.write(), q.read(), q.data_shards(0), q.data_shards(q.away())];
            assert_eq!(got, expected, "{q:?}");
        }
    }

    #[test]
    fn quorums_intersect_and_acknowledged_bytes_have_a_spare() {
        let of_size = |n| (0..=n).filter_map(move |parity| Quorum::new(n, Parity(Some(parity))));
        let all: Vec<Quorum> = (0..=DRIVES_MAX + 1).flat_map(of_size).collect();
        assert_eq!(all.len(), 1 + (2..=16).map(|n| n / 2).sum::<usize>());
        for q in all {
            let n = q.n();
            assert_eq!(Quorum::new(n, q.stored_parity()), Some(q));
            assert!(n - q.parity() >= q.read(), "a set that can be decoded has a read quorum");
            // INV-QUORUM-1.
            assert!(q.write() + q.read() > n && 2 * q.write() > n);
            for down in 0..=q.away() {
                for k in [q.data_shards(down), q.data_shards_tiny(down)] {
                    assert!(k >= 1 && k <= q.data());
                    assert!(q.chosen(k) >= k && q.acknowledged(k) >= q.chosen(k));
                    // INV-QUORUM-2: for n > 1 success means one holder more than the bytes need, and
                    // the drives that are up can give it.
                    if n > 1 {
                        assert!(q.acknowledged(k) > k, "n {n} down {down}");
                    }
                    assert!(q.acknowledged(k) <= n - down, "n {n} down {down} k {k}");
                }
            }
        }
    }
}
