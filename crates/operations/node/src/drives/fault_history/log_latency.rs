//! [`LogLatency`]: how long a drive's log writes have recently taken.
//!
//! Every write of a client reaches the logs of all drives of its set. Their times can therefore be
//! compared across nodes, unlike those of reads, which depend on each node's page cache.

use std::collections::VecDeque;

use holdfast_drive::host::supervisor::CallTotals;

/// The number of rounds with writes that are kept.
const ROUNDS_MAX: usize = 15;

/// With fewer rounds than this, one stall could decide the median.
const ROUNDS_MIN: usize = 10;

/// A round is forgotten after this time, so that an idle drive does not stay slow.
const AGE_MICROS_MAX: u64 = 300_000_000;

#[derive(Default)]
pub(super) struct LogLatency {
    /// The drive's totals in the last round.
    totals: CallTotals,
    /// The time of each round with writes, and their mean duration.
    rounds: VecDeque<(u64, u64)>,
}

impl LogLatency {
    /// Adds a round, given the totals since the drive was opened and the monotonic time.
    pub(super) fn add(&mut self, totals: CallTotals, now: u64) {
        let before = std::mem::replace(&mut self.totals, totals);
        let micros = totals.micros.saturating_sub(before.micros);
        if let Some(mean) = micros.checked_div(totals.calls.saturating_sub(before.calls)) {
            self.rounds.push_back((now, mean));
        }
        if self.rounds.len() > ROUNDS_MAX {
            self.rounds.pop_front();
        }
        self.rounds.retain(|(at, _)| now.saturating_sub(*at) < AGE_MICROS_MAX);
    }

    pub(super) fn forget_rounds(&mut self) {
        self.rounds.clear();
    }

    /// `None` if the drive has had too few writes lately.
    pub(super) fn median_micros(&self) -> Option<u64> {
        let mut means = Vec::from_iter(self.rounds.iter().map(|(_, mean)| *mean));
        means.sort_unstable();
        (means.len() >= ROUNDS_MIN).then(|| means[(means.len() - 1) / 2])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_ignores_stalls_and_ends_when_the_drive_is_idle() {
        let mut latency = LogLatency::default();
        let mut write = |rounds: usize, micros: u64| {
            for _ in 0..rounds {
                let CallTotals { calls, micros: before } = latency.totals;
                latency.add(CallTotals { calls: calls + 1, micros: before + micros }, 0);
            }
            latency.median_micros()
        };
        assert_eq!(write(ROUNDS_MIN - 1, 1_000), None);
        assert_eq!(write(3, 5_000_000), Some(1_000));
        assert_eq!(write(ROUNDS_MIN, 90_000), Some(90_000));
        latency.add(latency.totals, AGE_MICROS_MAX);
        assert_eq!(latency.median_micros(), None);
    }
}
