//! One node's share of a destination's bandwidth limit.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::replication::ChangeQueue;
use holdfast_types::seam::Clock;
use parking_lot::Mutex;

/// Bytes are granted in slices of this time, so that no stream falls idle and a new limit applies
/// soon. Up to one slice of unused time is carried over, because timers fire late.
const SLICE_MICROS: u64 = 100_000;

/// The largest slice. The idle timeout sees progress only in whole slices, so a slice must be small
/// enough to pass a slow link before that timeout.
const SLICE_BYTES_MAX: u64 = 256 << 10;

/// The present limit in bytes per second, if there is any.
pub(super) type RateSource = Box<dyn Fn() -> Option<u64> + Send + Sync>;

pub(super) struct BandwidthLimit {
    rate: RateSource,
    clock: Arc<dyn Clock>,
    /// The monotonic time up to which the bandwidth is used.
    used_until: Mutex<u64>,
    /// One lock for the queue of large bodies, and one for all other changes. Only the holder of a
    /// lock waits for a slice, so each kind gets half of the bandwidth while both are busy.
    queues: [tokio::sync::Mutex<()>; 2],
}

impl BandwidthLimit {
    pub(super) fn new(rate: RateSource, clock: Arc<dyn Clock>) -> Self {
        Self { rate, clock, used_until: Mutex::new(0), queues: Default::default() }
    }

    pub(super) fn rate(&self) -> Option<u64> {
        (self.rate)()
    }

    pub(super) fn slice_bytes(&self) -> u64 {
        let of_rate = |rate: u64| (rate / (1_000_000 / SLICE_MICROS)).clamp(1, SLICE_BYTES_MAX);
        self.rate().map_or(SLICE_BYTES_MAX, of_rate)
    }

    /// Waits until `bytes` may be sent.
    pub(super) async fn wait_for(&self, queue: ChangeQueue, mut bytes: u64) {
        if bytes == 0 || self.rate().is_none() {
            return;
        }
        let _first = self.queues[usize::from(queue == ChangeQueue::Large)].lock().await;
        while let Some(rate) = self.rate().filter(|_| bytes > 0) {
            let slice = bytes.min(self.slice_bytes());
            bytes -= slice;
            let pause = self.reserve((slice * 1_000_000).div_ceil(rate));
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }
    }

    fn reserve(&self, micros: u64) -> Duration {
        let now = self.clock.monotonic_micros();
        let mut until = self.used_until.lock();
        *until = now.saturating_sub(SLICE_MICROS).max(*until) + micros;
        Duration::from_micros(until.saturating_sub(now))
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::Instant;

    use super::*;

    struct PausedClock(Instant);

    impl Clock for PausedClock {
        fn wall_micros(&self) -> u64 {
            0
        }

        fn monotonic_micros(&self) -> u64 {
            self.0.elapsed().as_micros() as u64
        }
    }

    #[tokio::test(start_paused = true)]
    async fn both_queues_share_the_limit_and_neither_starves() {
        let start = Instant::now();
        let limit = BandwidthLimit::new(Box::new(|| Some(1000)), Arc::new(PausedClock(start)));
        let seconds = async |queue, senders: u64| {
            join_all((0..senders).map(|_| limit.wait_for(queue, 1000))).await;
            start.elapsed().as_secs()
        };
        let times = tokio::join!(seconds(ChangeQueue::Small, 200), seconds(ChangeQueue::Large, 3));
        assert_eq!(times, (203, 6));
    }
}
