//! Finds the fetches that crawl at the end of a load.
//!
//! Loaders request dozens of ranges at once, and a narrow link then drops many packets. TCP's BBR
//! takes that for a policer, and holds some connections at 50 KB/s long after the others have
//! finished. They are never silent, so no timeout ends them, but a new connection is fast at once.
//! Fetching less at once does not help, because a connection that has to wait recovers even later.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use holdfast_types::seam::Clock;
use parking_lot::Mutex;

const SECOND_MICROS: u64 = 1_000_000;

/// How long a peak says what the link can do.
const PEAK_MICROS: u64 = 60 * SECOND_MICROS;

/// What all fetches have received, and how fast.
pub(crate) struct LinkPace {
    clock: Arc<dyn Clock>,
    received_bytes: AtomicU64,
    fetch_count: AtomicU64,
    peaks: Mutex<LinkPeaks>,
}

/// Rates are in bytes per second.
#[derive(Default)]
struct LinkPeaks {
    link_rate: RecentPeak,
    fetch_rate: RecentPeak,
    fetch_count: RecentPeak,
}

#[derive(Default)]
struct RecentPeak {
    value: u64,
    at_micros: u64,
}

/// Measures one fetch, for each second that it has waited for the upstream.
pub(crate) struct FetchPace {
    link: Arc<LinkPace>,
    sample: PaceSample,
    /// Cleared when it has crawled, and for a replacement, so that no reader starts over and over.
    is_replaceable: bool,
}

struct PaceSample {
    began_micros: u64,
    link_bytes_before: u64,
    waited_micros: u64,
    bytes: u64,
}

impl RecentPeak {
    /// Adds a value, and returns the peak.
    const fn with(&mut self, value: u64, at_micros: u64) -> u64 {
        if value >= self.value || at_micros > self.at_micros + PEAK_MICROS {
            *self = Self { value, at_micros };
        }
        self.value
    }
}

impl LinkPace {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        let [received_bytes, fetch_count] = [0, 0].map(AtomicU64::new);
        Arc::new(Self { clock, received_bytes, fetch_count, peaks: Mutex::default() })
    }

    pub(crate) fn watch(self: &Arc<Self>, is_replaceable: bool) -> FetchPace {
        self.fetch_count.fetch_add(1, Relaxed);
        FetchPace { link: self.clone(), sample: self.begin_sample(), is_replaceable }
    }

    fn begin_sample(&self) -> PaceSample {
        PaceSample {
            began_micros: self.clock.monotonic_micros(),
            link_bytes_before: self.received_bytes.load(Relaxed),
            waited_micros: 0,
            bytes: 0,
        }
    }

    /// Returns the best rate of a recent fetch, if the link has room. That needs half the traffic
    /// and half the fetches to be gone. Less traffic alone means that the store has become slower.
    fn finish_sample(&self, sample: &PaceSample) -> Option<u64> {
        let now = self.clock.monotonic_micros();
        let micros = now.saturating_sub(sample.began_micros);
        let link_rate = rate(self.received_bytes.load(Relaxed) - sample.link_bytes_before, micros);
        let fetch_count = self.fetch_count.load(Relaxed);
        let mut peaks = self.peaks.lock();
        let best_rate = peaks.fetch_rate.with(rate(sample.bytes, micros), now);
        let has_room = 2 * link_rate < peaks.link_rate.with(link_rate, now);
        let is_ending = 2 * fetch_count <= peaks.fetch_count.with(fetch_count, now);
        (has_room && is_ending).then_some(best_rate)
    }
}

impl FetchPace {
    pub(crate) fn now_micros(&self) -> u64 {
        self.link.clock.monotonic_micros()
    }

    /// Notes `bytes` for which the fetch has waited since `began_micros`. Returns whether a new
    /// fetch of all `total_bytes` would end well before this one has brought its `left_bytes`.
    pub(crate) fn is_crawling(
        &mut self,
        began_micros: u64,
        bytes: u64,
        left_bytes: u64,
        total_bytes: u64,
    ) -> bool {
        self.link.received_bytes.fetch_add(bytes, Relaxed);
        self.sample.bytes += bytes;
        self.sample.waited_micros += self.now_micros().saturating_sub(began_micros);
        if self.sample.waited_micros < SECOND_MICROS {
            return false;
        }
        let sample = std::mem::replace(&mut self.sample, self.link.begin_sample());
        let Some(best_rate) = self.link.finish_sample(&sample) else { return false };
        let own_rate = rate(sample.bytes, sample.waited_micros);
        let is_slow = 4 * own_rate < best_rate;
        is_slow
            && left_bytes / own_rate > total_bytes / best_rate
            && std::mem::take(&mut self.is_replaceable)
    }
}

impl Drop for FetchPace {
    fn drop(&mut self) {
        self.link.finish_sample(&self.sample);
        self.link.fetch_count.fetch_sub(1, Relaxed);
    }
}

/// At least 1. Less than a second counts as one, because a burst says little about the link.
fn rate(bytes: u64, micros: u64) -> u64 {
    (bytes.saturating_mul(1_000) / (micros.max(SECOND_MICROS) / 1_000)).max(1)
}
