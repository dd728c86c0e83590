//! [`MovePace`]: a node's share of the operator's rate limit.
//!
//! A *mover* moves one bucket between pools, range by range. It copies nothing while it plans a
//! range, hands it over to the new sets, and deletes the originals. It makes up for that time
//! afterwards by exceeding the limit for a while, so that the move as a whole keeps the rate.

use std::{sync::Arc, time::Duration};

use holdfast_types::seam::Clock;
use parking_lot::Mutex;

/// The longest break that a mover makes up for, in seconds.
const SAVED_SECONDS_MAX: f64 = 10.0;

/// While a mover makes up for a break, it copies at up to this multiple of the limit.
const PEAK_FACTOR: f64 = 1.5;

/// The largest burst, in seconds of copying at the peak rate. Bursts make up for late timers.
const BURST_SECONDS: f64 = 0.1;

/// Movers set the limit with each renewal of their lease. If the limit was not set for longer than
/// this, the node had no mover, and so it does not make up for that time.
const IDLE_MICROS: u64 = 3_000_000;

/// The longest wait before the limit is read again, in seconds. An operator may have changed it.
const POLL_SECONDS: f64 = 0.2;

/// The rate limit of all movers of a node.
pub(super) struct MovePace {
    clock: Arc<dyn Clock>,
    allowance: Mutex<CopyAllowance>,
}

/// Two token buckets, in bytes. A copy of any size may start while neither is in debt.
#[derive(Default)]
struct CopyAllowance {
    /// Bytes per second; 0 for no limit.
    rate: f64,
    /// The token bucket that fills at `rate`.
    average: f64,
    /// The token bucket that fills at `PEAK_FACTOR` times `rate`.
    peak: f64,
    filled_micros: u64,
    limited_micros: u64,
}

impl MovePace {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, allowance: Mutex::default() }
    }

    /// Sets the limit; 0 removes it.
    pub(super) fn limit(&self, bytes_per_second: u64) {
        self.allowance.lock().limit(self.clock.monotonic_micros(), bytes_per_second);
    }

    /// Waits until `bytes` may be copied.
    pub(super) async fn wait_for(&self, bytes: u64) {
        loop {
            let wait = self.allowance.lock().take(self.clock.monotonic_micros(), bytes);
            let Some(wait) = wait else { return };
            tokio::time::sleep(wait).await;
        }
    }

    /// Counts bytes that are copied without waiting, so that later copies wait longer.
    pub(super) fn charge(&self, bytes: u64) {
        let mut allowance = self.allowance.lock();
        allowance.fill(self.clock.monotonic_micros());
        allowance.average -= bytes as f64;
    }
}

impl CopyAllowance {
    fn limit(&mut self, now_micros: u64, bytes_per_second: u64) {
        self.fill(now_micros);
        if now_micros.saturating_sub(self.limited_micros) > IDLE_MICROS {
            self.average = self.average.min(0.0);
        }
        self.limited_micros = now_micros;
        self.rate = bytes_per_second as f64;
    }

    /// Counts `bytes` as copied, or returns the time until the next attempt.
    fn take(&mut self, now_micros: u64, bytes: u64) -> Option<Duration> {
        self.fill(now_micros);
        let debt = (-self.average).max(-self.peak / PEAK_FACTOR);
        if debt >= 1.0 {
            return Some(Duration::from_secs_f64((debt / self.rate).min(POLL_SECONDS)));
        }
        self.average -= bytes as f64;
        self.peak -= bytes as f64;
        None
    }

    fn fill(&mut self, now_micros: u64) {
        let earned = self.rate * now_micros.saturating_sub(self.filled_micros) as f64 / 1e6;
        self.filled_micros = now_micros;
        if self.rate > 0.0 {
            let burst = self.rate * PEAK_FACTOR * BURST_SECONDS;
            self.average = (self.average + earned).min(self.rate * SAVED_SECONDS_MAX);
            self.peak = (self.peak + earned * PEAK_FACTOR).min(burst);
        } else {
            self.average = 0.0;
            self.peak = 0.0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: u64 = 1_000_000;
    const SECOND: u64 = 1_000_000;

    /// Copies bodies of `bytes` each during `seconds`, and returns the total bytes copied.
    fn copied(allowance: &mut CopyAllowance, seconds: std::ops::Range<u64>, bytes: u64) -> u64 {
        let mut now = seconds.start * SECOND;
        let mut sum = 0;
        while now < seconds.end * SECOND {
            match allowance.take(now, bytes) {
                None => sum += bytes,
                Some(wait) => now += (wait.as_micros() as u64 + 1).next_multiple_of(1_000),
            }
        }
        sum
    }

    #[test]
    fn a_break_is_made_up_for_below_the_peak_rate() {
        for bytes in [100, 30_000, 400_000] {
            let mut allowance = CopyAllowance::default();
            allowance.limit(0, RATE);
            let before = copied(&mut allowance, 0..20, bytes);
            let at_peak = copied(&mut allowance, 25..29, bytes);
            let after = copied(&mut allowance, 29..60, bytes);
            assert!((6 * RATE..7 * RATE).contains(&at_peak), "{at_peak} by {bytes}");
            assert!((before + at_peak + after).abs_diff(60 * RATE) <= RATE / 2, "by {bytes}");
        }
    }

    #[test]
    fn the_time_without_a_mover_is_not_made_up_for() {
        let mut allowance = CopyAllowance::default();
        allowance.limit(0, RATE);
        allowance.limit(100 * SECOND, RATE);
        assert!(copied(&mut allowance, 100..110, 1_000).abs_diff(10 * RATE) <= 2_000);
    }

    #[test]
    fn removing_the_limit_ends_a_long_wait() {
        let mut allowance = CopyAllowance::default();
        allowance.limit(0, 1);
        assert_eq!(allowance.take(0, 1 << 30), None);
        assert!(allowance.take(1, 1).is_some_and(|wait| wait <= Duration::from_millis(201)));
        allowance.limit(2, 0);
        assert_eq!([allowance.take(3, 1 << 30), allowance.take(3, 1)], [None; 2]);
    }
}
