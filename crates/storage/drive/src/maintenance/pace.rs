//! [`Pace`]: limits background work to an average number of bytes per second. Within that limit,
//! each step can follow the previous one immediately.

use crate::state::core::Core;

/// The lowest value of [`rate`], in bytes per second.
const LEAST: u64 = 8 << 20;

/// How far work may get ahead of its rate. This must be longer than the interval of the drive's
/// maintenance timer, or the work would fall short of the rate.
const AHEAD_MICROS: u64 = 1_000_000;

/// A rate limiter.
#[derive(Default)]
pub(crate) struct Pace {
    /// The time on the monotonic clock at which the work so far would end if it ran at its rate.
    until: u64,
}

impl Pace {
    /// Whether the work has exceeded its rate and must pause.
    pub(crate) const fn is_ahead(&self, now: u64) -> bool {
        self.until > now.saturating_add(AHEAD_MICROS)
    }

    /// Charges `bytes` of work at a rate of `per_second`.
    pub fn note(&mut self, now: u64, bytes: u64, per_second: u64) {
        let micros = u128::from(bytes) * 1_000_000 / u128::from(per_second.max(1));
        let micros = u64::try_from(micros).unwrap_or(u64::MAX);
        self.until = self.until.max(now).saturating_add(micros);
    }
}

/// The rate, in bytes per second, of work that must continue even if volume defragmentation is
/// configured to be slow or off.
pub(crate) fn rate(core: &Core) -> u64 {
    core.options.move_bytes_per_second.max(LEAST)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The work reaches its average rate and does not exceed it, whatever the size of its steps.
    /// The test checks the pace five times a second for a minute.
    #[test]
    fn a_rate_is_kept_over_time() {
        for step in [100, 90_000, 3_000_000] {
            let (mut pace, mut done) = (Pace::default(), 0);
            for now in (0..60_000_000).step_by(200_000) {
                while !pace.is_ahead(now) {
                    pace.note(now, step, 1_000_000);
                    done += step;
                }
            }
            assert!((59_000_000..=61_000_000 + step).contains(&done), "{done} by {step}");
        }
    }
}
