//! Decides whether clients are served faster by the disk or by the network.
//!
//! The disk is *bypassed* if it is what the clients wait for, and the network is clearly faster. A
//! bypass ends after [`BYPASS_MICROS`], so that the disk is measured again, or as soon as the
//! network turns out not to be faster. All times are monotonic, and all rates are in bytes per
//! second.
//!
//! The network's rate is that at which misses follow each other. That is only a lower bound, except
//! during a bypass, when the clients are known to want more than the disk delivers.

use holdfast_types::amount::show_bytes;

const SECOND_MICROS: u64 = 1_000_000;

/// A sample has at least this many transfers, which together took at least this long.
const SAMPLE_TRANSFERS: u32 = 8;
const SAMPLE_MICROS: u64 = 100_000;

const BYPASS_MICROS: u64 = 10 * SECOND_MICROS;

/// A lower bound of the network's rate counts for this long, and a slow disk is reported for as
/// long.
const FRESH_MICROS: u64 = 600 * SECOND_MICROS;

/// The network's rate during a bypass counts for less time, because the link may have been busy.
const TESTED_MICROS: u64 = 60 * SECOND_MICROS;

/// Without such a rate, the network is assumed to deliver at least 1 Gbit/s.
const ASSUMED_RATE: u64 = 110_000_000;

/// Without such a rate, the network is also tried once clients have waited for
/// [`TRIAL_AFTER_MICROS`] for a disk that is slower than this. Beside a faster disk, a trial would
/// more often delay the clients than help them.
const TRIAL_BELOW_RATE: u64 = 1_000_000_000;
const TRIAL_AFTER_MICROS: u64 = 5 * SECOND_MICROS;

/// Before such a trial, a disk is judged only once clients have waited for this many bytes in a
/// row. A busy machine delays reads too, and a short load gains little from the network.
const JUDGED_BYTES_MIN: u64 = 48 << 20;

#[derive(Default)]
pub(crate) struct SourceSpeeds {
    disk: RateMeter,
    network: RateMeter,
    disk_rate: u64,
    /// The last lower bound of the network's rate, and when it expires.
    seen: (u64, u64),
    /// The network's last rate during a bypass, and when it expires.
    tested: (u64, u64),
    bypass_until: u64,
    reported_until: u64,
    /// For how long clients have waited for the disk since the last bypass.
    untried_micros: u64,
}

/// Measures the rate over the time during which any transfer is in progress.
#[derive(Default)]
struct RateMeter {
    open: RateSample,
    total_bytes: u64,
    last_end: u64,
    /// The rate of the sample before the open one.
    previous: Option<u64>,
}

#[derive(Default)]
struct RateSample {
    bytes: u64,
    transfers: u32,
    busy_micros: u64,
    idle_micros: u64,
}

/// The rates of the last two samples, so that one hiccup or burst decides nothing.
struct RecentRates {
    lower: u64,
    higher: u64,
    /// The length of the last sample.
    busy_micros: u64,
}

impl SourceSpeeds {
    pub(crate) const fn is_bypassed(&self, now: u64) -> bool {
        now < self.bypass_until
    }

    /// Counts a read from the disk.
    pub(crate) fn record_read(&mut self, began: u64, now: u64, bytes: u64) {
        // A disk that is idle for a quarter of the time does not limit the load.
        let RateSample { busy_micros, idle_micros, .. } = self.disk.open;
        let idle_micros = idle_micros + began.saturating_sub(self.disk.last_end);
        if idle_micros > busy_micros.max(SAMPLE_MICROS) / 3 {
            self.disk = RateMeter::starting_at(began);
        }
        let Some(rates) = self.disk.record(began, now, bytes) else { return };
        if self.is_bypassed(now) {
            return;
        }
        self.disk_rate = rates.higher;
        if now >= self.tested.1 && self.disk_rate < TRIAL_BELOW_RATE {
            self.untried_micros += rates.busy_micros;
        }
        let is_trial_due = self.untried_micros >= TRIAL_AFTER_MICROS;
        let is_proven = now < self.tested.1 || self.disk.total_bytes >= JUDGED_BYTES_MIN;
        let is_slow = (is_proven || is_trial_due) && self.compare(now);
        if is_slow || is_trial_due {
            self.untried_micros = 0;
            self.bypass_until = now + BYPASS_MICROS;
            self.network = RateMeter::starting_at(now);
        }
    }

    /// Counts bytes that come from the network.
    pub(crate) fn record_miss(&mut self, now: u64, bytes: u64) {
        let Some(rates) = self.network.record(self.network.last_end, now, bytes) else { return };
        self.seen = (rates.lower, now + FRESH_MICROS);
        if self.is_bypassed(now) {
            self.tested = (rates.higher, now + TESTED_MICROS);
            if !self.compare(now) {
                self.bypass_until = 0;
            }
        }
    }

    /// Says so if the disk was slower than the network when clients last waited for it.
    pub(crate) fn problem(&self, now: u64) -> Option<String> {
        (now < self.reported_until).then(|| {
            let rate = show_bytes(self.disk_rate);
            format!("reads are too slow ({rate}/s), so the network is used; use a faster disk")
        })
    }

    /// Notes and returns whether the network is faster. It must be so by half, because the disk
    /// also takes load off the nodes.
    fn compare(&mut self, now: u64) -> bool {
        let fresh = |(rate, until): (u64, u64)| (now < until).then_some(rate);
        let network = fresh(self.tested).unwrap_or(ASSUMED_RATE).max(fresh(self.seen).unwrap_or(0));
        let is_faster = network > self.disk_rate + self.disk_rate / 2;
        self.reported_until = if is_faster { now + FRESH_MICROS } else { 0 };
        is_faster
    }
}

impl RateMeter {
    fn starting_at(now: u64) -> Self {
        Self { last_end: now, ..Self::default() }
    }

    /// Counts a transfer, and returns the rates if it ends a sample.
    fn record(&mut self, began: u64, now: u64, bytes: u64) -> Option<RecentRates> {
        self.total_bytes += bytes;
        self.open.bytes += bytes;
        self.open.transfers += 1;
        self.open.idle_micros += began.saturating_sub(self.last_end);
        self.open.busy_micros += now.saturating_sub(began.max(self.last_end));
        self.last_end = self.last_end.max(now);
        if self.open.transfers < SAMPLE_TRANSFERS || self.open.busy_micros < SAMPLE_MICROS {
            return None;
        }
        let RateSample { bytes, busy_micros, .. } = std::mem::take(&mut self.open);
        let rate = bytes.saturating_mul(SECOND_MICROS) / busy_micros;
        let previous = self.previous.replace(rate)?;
        Some(RecentRates { lower: rate.min(previous), higher: rate.max(previous), busy_micros })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// A client that reads a cached body, one megabyte after the other.
    #[derive(Default)]
    struct Load {
        speeds: SourceSpeeds,
        now: u64,
    }

    impl Load {
        /// The rates are in MB/s. Returns the load's rate, and the megabytes from the network.
        fn run(&mut self, megabytes: u64, [disk, network, client]: [u64; 3]) -> (u64, u64) {
            let start = self.now;
            let mut fetched = 0;
            for _ in 0..megabytes {
                let began = self.now;
                if self.speeds.is_bypassed(began) {
                    self.speeds.record_miss(began, MB);
                    self.now += MB / network;
                    fetched += 1;
                } else {
                    self.now += MB / disk;
                    self.speeds.record_read(began, self.now, MB);
                }
                self.now = self.now.max(began + MB / client);
            }
            (megabytes * MB / (self.now - start), fetched)
        }

        fn is_reported(&self) -> bool {
            self.speeds.problem(self.now).is_some()
        }
    }

    #[test]
    fn a_load_runs_at_nearly_the_rate_of_the_faster_source() {
        for (disk, network) in [(30, 200), (125, 1200), (500, 3000), (30, 10), (500, 100)] {
            let mut load = Load::default();
            let (rate, _) = load.run(200_000, [disk, network, MB]);
            assert!(rate * 100 >= disk.max(network) * 90, "{disk} {network}: {rate}");
            // The load may have ended in a trial.
            load.run(20, [disk, network, MB]);
            assert_eq!(load.is_reported(), disk < network, "{disk} {network}");
        }
    }

    #[test]
    fn a_fast_disk_or_a_slow_client_causes_no_traffic() {
        assert_eq!(Load::default().run(100_000, [3000, 10_000, MB]).1, 0);
        assert_eq!(Load::default().run(10_000, [50, 1000, 20]).1, 0);
    }

    #[test]
    fn the_rate_of_a_first_load_saves_the_wait_for_a_trial() {
        let mut load = Load::default();
        for _ in 0..1000 {
            load.now += 1000;
            load.speeds.record_miss(load.now, MB);
        }
        assert!(load.run(1000, [200, 1000, MB]).0 > 800);
    }

    #[test]
    fn a_short_load_on_a_busy_machine_decides_nothing() {
        let mut load = Load::default();
        for _ in 0..1000 {
            load.now += 1000;
            load.speeds.record_miss(load.now, MB);
        }
        assert_eq!(load.run(40, [10, 1000, MB]).1, 0);
        assert!(!load.is_reported());
    }

    #[test]
    fn one_hiccup_of_the_disk_decides_nothing() {
        let mut load = Load::default();
        for _ in 0..10 {
            assert_eq!(load.run(1000, [2000, 1000, MB]).1 + load.run(1, [1, 1000, MB]).1, 0);
        }
    }

    #[test]
    fn the_disk_is_used_again_when_it_recovers_or_the_network_gets_busy() {
        for later in [[2000, 1000, MB], [100, 50, MB]] {
            let mut load = Load::default();
            load.run(20_000, [100, 1000, MB]);
            assert!(load.is_reported());
            load.run(12_000, later);
            assert!(load.run(5000, later).1 < 50);
            assert!(!load.is_reported());
        }
    }
}
