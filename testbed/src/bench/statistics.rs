//! Medians, and how far they can be trusted.

use std::fmt;

use serde::Serialize;

/// A median with its 95 % confidence interval.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Estimate {
    median: f64,
    low: f64,
    high: f64,
}

impl Estimate {
    /// The interval comes from the ranks alone, so outliers do not widen it. The number of samples
    /// below the true median is binomial, with a standard deviation of half the root of all.
    pub(super) fn of(mut samples: Vec<f64>) -> Self {
        samples.sort_by(f64::total_cmp);
        let count = samples.len() as f64;
        let outside = ((count - 1.96 * count.sqrt() - 1.0) / 2.0) as usize;
        let low = samples[outside];
        let high = samples[samples.len() - 1 - outside];
        Self { median: median(samples), low, high }
    }
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{:.3} ({:.3} to {:.3})", self.median, self.low, self.high))
    }
}

/// The median of at least one value.
pub(super) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_has_the_ranks_of_the_sign_test() {
        let of = |count: u32| Estimate::of((1..=count).rev().map(f64::from).collect());
        assert_eq!(of(100), Estimate { median: 50.5, low: 40.0, high: 61.0 });
        assert_eq!(of(20), Estimate { median: 10.5, low: 6.0, high: 15.0 });
        assert_eq!(of(6), Estimate { median: 3.5, low: 1.0, high: 6.0 });
    }
}
