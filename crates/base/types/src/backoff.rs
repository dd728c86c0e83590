//! [`Backoff`]: exponential backoff. The caller counts its failures, adds jitter and sleeps.

use std::time::Duration;

/// This many doublings take one nanosecond past the longest `Duration`.
const DOUBLINGS_MAX: u32 = 94;

/// A pause between attempts that doubles with each failure.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The pause after the first failure.
    pub first: Duration,
    /// The longest pause.
    pub max: Duration,
}

impl Backoff {
    /// A pause that starts at `first` and doubles up to `max`.
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    /// The pause after this many failures in a row. It is zero if there was none.
    #[must_use]
    pub fn pause(self, failures: u32) -> Duration {
        let Some(doublings) = failures.checked_sub(1) else { return Duration::ZERO };
        let double = |pause: Duration, _| pause.saturating_mul(2);
        (0..doublings.min(DOUBLINGS_MAX)).fold(self.first, double).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_the_longest() {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));
        let pauses = [0, 1, 2, 3, 4, u32::MAX].map(|failures| backoff.pause(failures).as_millis());
        assert_eq!(pauses, [0, 100, 200, 400, 500, 500]);
    }

    #[test]
    fn the_pause_never_overflows() {
        let widest = Backoff::new(Duration::from_nanos(1), Duration::MAX);
        assert_eq!(widest.pause(41), Duration::from_nanos(1 << 40));
        assert_eq!(widest.pause(u32::MAX), Duration::MAX);
    }
}
