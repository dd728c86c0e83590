//! The seams for time and chance. The real ones are chosen in the daemon alone; simulations and
//! tests bring their own.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// Three clocks in one: wall time for ballots and Last-Modified, monotonic time for deadlines, and boot time for leases.
pub trait Clock: Send + Sync + 'static {
    /// Microseconds since the Unix epoch. May step backwards when an operator sets the clock.
    fn wall_micros(&self) -> u64;

    /// Microseconds since some fixed point of this process. Never goes backwards, and stands still while the machine is
    /// suspended: nobody was late then.
    fn monotonic_micros(&self) -> u64;

    /// Microseconds since another fixed point, also those in which the machine was suspended. Others count on it that a
    /// lease is over by then. Clocks of machines that are never suspended need none of their own.
    fn boottime_micros(&self) -> u64 {
        self.monotonic_micros()
    }

    /// Shortens the pause of periodic work by up to a quarter, towards a whole second on the
    /// monotonic clock, or a multiple of a shorter pause. After a few rounds, all such work shares
    /// its wake-ups, which on an idle node cost more than the work does.
    fn align_pause(&self, pause: Duration) -> Duration {
        let micros = u64::try_from(pause.as_micros()).unwrap_or(0);
        let step = micros.clamp(1, 1_000_000);
        if !(micros.is_multiple_of(step) && 1_000_000_u64.is_multiple_of(step)) {
            return pause;
        }
        pause.saturating_sub(Duration::from_micros(self.monotonic_micros() % step).min(pause / 4))
    }
}

/// A source of random bits. Identifiers need 128 unpredictable ones; nothing here draws secrets.
pub trait Random: Send + Sync + 'static {
    /// 64 random bits.
    fn next_u64(&self) -> u64;

    /// 128 random bits.
    fn next_u128(&self) -> u128 {
        (u128::from(self.next_u64()) << 64) | u128::from(self.next_u64())
    }
}

/// A clock that stands still until told to move. For tests and simulations.
#[derive(Debug, Clone, Default)]
pub struct ManualClock {
    micros: Arc<AtomicU64>,
}

impl ManualClock {
    /// A clock that shows `micros` on both faces.
    #[must_use]
    pub fn at(micros: u64) -> Self {
        Self { micros: Arc::new(AtomicU64::new(micros)) }
    }

    /// Moves both faces forward by `micros`.
    pub fn advance_micros(&self, micros: u64) {
        self.micros.fetch_add(micros, Ordering::SeqCst);
    }

    /// Sets both faces back by `micros`.
    #[cfg(test)]
    pub(crate) fn set_back_micros(&self, micros: u64) {
        self.micros.fetch_sub(micros, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn wall_micros(&self) -> u64 {
        self.micros.load(Ordering::SeqCst)
    }

    fn monotonic_micros(&self) -> u64 {
        self.micros.load(Ordering::SeqCst)
    }
}

/// A reproducible source (`SplitMix64`). For tests and simulations: its draws are predictable.
#[derive(Debug)]
pub struct SeededRandom {
    state: AtomicU64,
}

impl SeededRandom {
    /// The sequence that belongs to `seed`.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self { state: AtomicU64::new(seed) }
    }
}

impl Random for SeededRandom {
    fn next_u64(&self) -> u64 {
        const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut z = self.state.fetch_add(GAMMA, Ordering::SeqCst).wrapping_add(GAMMA);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periodic_work_moves_to_whole_seconds_and_is_never_late() {
        for millis in [200, 500, 1000, 2000, 10_000] {
            let pause = Duration::from_millis(millis);
            let clock = ManualClock::at(7_987_000);
            for _ in 0..5 {
                clock.advance_micros(3000);
                let aligned = clock.align_pause(pause);
                assert!(pause * 3 / 4 <= aligned && aligned <= pause, "{aligned:?}");
                clock.advance_micros(aligned.as_micros() as u64);
            }
            assert_eq!(clock.monotonic_micros() % (millis.min(1000) * 1000), 0, "{millis}");
        }
    }

    #[test]
    fn the_time_left_until_a_deadline_is_not_aligned() {
        for pause in [Duration::ZERO, Duration::MAX, Duration::from_millis(730)] {
            assert_eq!(ManualClock::at(123_456).align_pause(pause), pause);
        }
    }
}
