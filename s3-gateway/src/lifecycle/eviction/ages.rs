//! Estimates how a bucket's bytes are spread over time, in constant memory and without I/O.
//!
//! Listings are sorted by key, so they do not show which objects are the oldest. A pass therefore
//! takes a sample of the objects that it leaves, and the next pass gets its cutoff from that.

use serde::{Deserialize, Serialize};

/// The most samples of one pass. They place a cutoff to within about 0.5 % of the bucket's bytes.
const SAMPLES_MAX: usize = 8192;

/// The number of samples that remain when there are too many. It is [`SAMPLES_MAX`] divided by the
/// golden ratio, so that no regular pattern among the keys falls in step with the samples.
const SAMPLES_THINNED: u64 = 5063;

/// The number of equal shares into which [`AgeMarks`] divide a bucket.
const MARKS: u64 = 64;

/// The modification time of every `step_bytes`-th byte of a listing.
#[derive(Default)]
pub(super) struct AgeSamples {
    /// Each time, with the bytes that it stands for.
    samples: Vec<(u64, u64)>,
    /// 0 while every object is a sample.
    step_bytes: u64,
    /// The bytes since the last sample.
    skipped_bytes: u64,
}

/// The times that divide a bucket's bytes into equal shares, from the oldest to the newest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct AgeMarks {
    share_bytes: u64,
    /// The latest modification time in each share.
    micros: Vec<u64>,
}

impl AgeSamples {
    pub(super) fn add(&mut self, modified_micros: u64, bytes: u64) {
        let all = self.skipped_bytes.saturating_add(bytes);
        self.skipped_bytes = all.checked_rem(self.step_bytes).unwrap_or(0);
        if all > self.skipped_bytes {
            self.samples.push((modified_micros, all - self.skipped_bytes));
        }
        if self.samples.len() == SAMPLES_MAX {
            self.step_bytes = self.bytes().div_ceil(SAMPLES_THINNED);
            for (modified_micros, bytes) in std::mem::take(&mut self.samples) {
                self.add(modified_micros, bytes);
            }
        }
    }

    pub(super) fn into_marks(mut self) -> AgeMarks {
        let share_bytes = (self.bytes() / MARKS).max(1);
        self.samples.sort_unstable();
        let mut micros = Vec::new();
        let mut older_bytes = 0;
        for (modified_micros, bytes) in self.samples {
            older_bytes += bytes;
            micros.resize((older_bytes / share_bytes) as usize, modified_micros);
        }
        AgeMarks { share_bytes, micros }
    }

    fn bytes(&self) -> u64 {
        self.samples.iter().map(|(_, bytes)| bytes).sum()
    }
}

impl AgeMarks {
    /// The time up to which the objects have about `bytes` together. `None` if the marks are too
    /// coarse for so few bytes, or empty. The estimate is rounded down, because the next object may
    /// be a large one that need not be deleted.
    pub(super) fn cutoff(&self, bytes: u64) -> Option<u64> {
        let shares = bytes.checked_div(self.share_bytes)?;
        self.micros.iter().take(shares as usize).next_back().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marks(objects: impl Iterator<Item = (u64, u64)>) -> AgeMarks {
        let mut samples = AgeSamples::default();
        for (modified_micros, bytes) in objects {
            samples.add(modified_micros, bytes);
            assert!(samples.samples.len() < SAMPLES_MAX);
        }
        samples.into_marks()
    }

    /// The cutoff for a tenth of the bytes is right in whatever order the ages are listed. One
    /// object is from 1970 and all others are from the same second, which defeats fixed classes.
    #[test]
    fn the_cutoff_is_accurate_for_any_order_of_keys() {
        const COUNT: u64 = 200_000;
        const NOW: u64 = 1_800_000_000_000_000;
        let orders: [fn(u64) -> u64; 4] =
            [|n| n, |n| COUNT - n, |n| n * 7919 % COUNT, |n| n % 2 * COUNT / 2 + n / 2];
        for order in orders {
            let objects = (0..COUNT).map(|n| (NOW + order(n), 4096)).chain([(0, 4096)]);
            let cutoff = marks(objects).cutoff(COUNT * 4096 / 10).expect("a cutoff");
            let permille = (cutoff - NOW) * 1000 / COUNT;
            assert!((80..=110).contains(&permille), "{permille}");
        }
    }

    #[test]
    fn the_cutoff_spares_a_large_object_that_is_not_needed() {
        let marks = marks([(3, 8000), (1, 500), (2, 500), (0, 0)].into_iter());
        assert_eq!([10, 1000, 1200].map(|bytes| marks.cutoff(bytes)), [None, Some(2), Some(3)]);
        assert_eq!(marks.cutoff(u64::MAX), Some(3));
        assert_eq!(AgeMarks::default().cutoff(1000), None);
    }
}
