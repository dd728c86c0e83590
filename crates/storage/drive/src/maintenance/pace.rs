//! [`Pace`]: background work keeps to so many bytes a second, over time, and else goes on as soon as a step is done.

use crate::state::core::Core;

/// Bytes a second that are moved and read at least, when volumes may move less or nothing.
const LEAST: u64 = 8 << 20;

/// How far ahead of its rate work may be: more than from one tick to the next.
const AHEAD_MICROS: u64 = 1_000_000;

/// How far work has come.
#[derive(Default)]
pub(crate) struct Pace {
    /// At its rate, what was done takes up to this time on the monotonic clock.
    until: u64,
}

impl Pace {
    /// Whether more was done than clients should have to put up with.
    pub(crate) const fn is_ahead(&self, now: u64) -> bool {
        self.until > now.saturating_add(AHEAD_MICROS)
    }

    /// Takes note of work on so many bytes.
    pub fn note(&mut self, now: u64, bytes: u64, per_second: u64) {
        let micros = u128::from(bytes) * 1_000_000 / u128::from(per_second.max(1));
        let micros = u64::try_from(micros).unwrap_or(u64::MAX);
        self.until = self.until.max(now).saturating_add(micros);
    }
}

/// Bytes a second for work that goes on even where volumes are not emptied.
pub(crate) fn rate(core: &Core) -> u64 {
    core.options.move_bytes_per_second.max(LEAST)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: over time a rate is kept, whatever the steps are, and no time is lost between them. Method: steps of all lengths for a
    /// minute, looked at five times a second.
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
