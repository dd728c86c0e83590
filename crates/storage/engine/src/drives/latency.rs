//! The recent latencies of one drive's replies. A quantile of them is the threshold after which a
//! reply counts as late.

use std::{
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;

/// The number of samples that are kept, which is a few seconds of a busy drive.
const WINDOW: usize = 256;

/// The samples needed for a threshold. With so few, the threshold is the longest sample, which one
/// reply in five exceeds. Each late reply causes a request to a *spare*, an additional drive.
///
/// A higher minimum would cause even more such requests. Scans collect samples slowly, and until
/// they have a threshold, every slow page of a scan is requested twice.
const SAMPLES_MIN: usize = 4;

/// The quantile is recomputed after this many samples, or after each one while there are few.
const REFRESH_EVERY: usize = 16;

/// The percentile above which a reply is late, so that about 2 % of requests also go to a spare.
const LATE_PERCENT: usize = 98;

/// [`Latencies`] that many requests share without waiting for each other.
#[derive(Default)]
pub(super) struct SharedLatencies {
    samples: Mutex<Latencies>,
    /// The latency that counts as late, in microseconds plus one, or zero while it is unknown.
    late: AtomicU32,
}

impl SharedLatencies {
    /// Records a latency, unless another thread is recording one. Skipping some latencies does no
    /// harm, because a quantile can be estimated from the rest.
    pub(super) fn sample(&self, took: Duration) {
        let Some(mut samples) = self.samples.try_lock() else { return };
        let before = samples.late;
        samples.sample(took);
        if let Some(late) = samples.late.filter(|late| Some(*late) != before) {
            self.late.store(late.saturating_add(1), Relaxed);
        }
    }

    pub(super) fn late(&self) -> Option<Duration> {
        let micros = self.late.load(Relaxed).checked_sub(1)?;
        Some(Duration::from_micros(micros.into()))
    }
}

/// The most recent latencies of one kind of reply.
#[derive(Default)]
struct Latencies {
    micros: Vec<u32>,
    next: usize,
    unseen: usize,
    /// The [`LATE_PERCENT`] percentile of the window, once it has enough samples.
    late: Option<u32>,
}

impl Latencies {
    fn sample(&mut self, took: Duration) {
        let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
        if self.micros.len() < WINDOW {
            self.micros.push(micros);
        } else {
            self.micros[self.next] = micros;
            self.next = (self.next + 1) % WINDOW;
        }
        self.unseen += 1;
        let few = self.micros.len() <= 2 * REFRESH_EVERY;
        if self.micros.len() >= SAMPLES_MIN && (few || self.unseen >= REFRESH_EVERY) {
            self.unseen = 0;
            self.late = Some(quantile(&self.micros));
        }
    }
}

fn quantile(micros: &[u32]) -> u32 {
    assert!(!micros.is_empty(), "a quantile needs at least one sample");
    let mut sorted = micros.to_vec();
    let at = (sorted.len() * LATE_PERCENT / 100).min(sorted.len() - 1);
    *sorted.select_nth_unstable(at).1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The threshold is a quantile of the samples, and follows changes in them.
    #[test]
    fn late_is_the_observed_quantile() {
        let latencies = SharedLatencies::default();
        for at in 0..3 {
            latencies.sample(Duration::from_micros(at));
        }
        assert_eq!(latencies.late(), None, "too few");
        latencies.sample(Duration::from_micros(1));
        assert_eq!(latencies.late(), Some(Duration::from_micros(2)), "the longest of few");
        // If 3 of every 100 replies are slow, their latency becomes the threshold.
        for at in 0..400_u64 {
            latencies.sample(Duration::from_micros(if at % 100 < 97 { 100 } else { 9_000 }));
        }
        assert_eq!(latencies.late(), Some(Duration::from_millis(9)));
        for at in 0..400_u64 {
            latencies.sample(Duration::from_micros(if at % 100 == 0 { 9_000 } else { 100 }));
        }
        assert_eq!(
            latencies.late(),
            Some(Duration::from_micros(100)),
            "1 of 100 does not raise it"
        );
        for _ in 0..WINDOW {
            latencies.sample(Duration::from_millis(50));
        }
        assert_eq!(latencies.late(), Some(Duration::from_millis(50)), "it follows a slow drive");
    }
}
