//! A host's clock, in virtual time.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering::Relaxed},
};

use holdfast_types::seam::Clock;
use tokio::time::Instant;

/// Every run starts on 2027-01-01.
pub(crate) const EPOCH_MICROS: u64 = 1_798_761_600_000_000;

/// The clock of the host on which it was started.
pub(crate) struct SimClock {
    started: Instant,
    started_wall_micros: u64,
    skew_ms: Arc<AtomicI64>,
}

impl SimClock {
    /// A clock whose wall time is ahead by the current value of `skew_ms`.
    pub(crate) fn start(skew_ms: Arc<AtomicI64>) -> Arc<Self> {
        let elapsed = turmoil::sim_elapsed().expect("clocks are started on a host");
        let started_wall_micros = EPOCH_MICROS + elapsed.as_micros() as u64;
        Arc::new(Self { started: Instant::now(), started_wall_micros, skew_ms })
    }
}

impl Clock for SimClock {
    fn wall_micros(&self) -> u64 {
        let true_micros = self.started_wall_micros + self.monotonic_micros();
        true_micros.saturating_add_signed(self.skew_ms.load(Relaxed) * 1000)
    }

    fn monotonic_micros(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }
}
