//! Protects lifecycle expiration against a wrong clock.
//!
//! If a clock jumps ahead by years, every object seems old enough to delete. The *calendar* is a
//! cluster document with the time of the last clock check. If that check was more than two days
//! ago, expiration pauses for one day, which gives an operator time to correct the clock.

use std::sync::Arc;

use holdfast_engine_api::{ObjectStore, StoreError, documents::DocumentFormat};
use holdfast_types::seam::Clock;
use serde::{Deserialize, Serialize};

/// A corrupt document does not confirm the clock, so it counts as a check long ago.
pub(crate) const DOCUMENT: DocumentFormat<Calendar> = DocumentFormat::json("lifecycle-calendar")
    .replacing_corrupt(|| Calendar { seen: 1, closed_until: 0 });

/// A gap of more than this many days between two checks pauses expiration.
const SILENT_DAYS: u64 = 2;

/// The most attempts to write the document, which other nodes may be writing too.
const WRITES_MAX: u32 = 8;

/// The time of the last check and the end of the pause, in microseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Calendar {
    seen: u64,
    closed_until: u64,
}

impl Calendar {
    /// The calendar after a check at `now`.
    fn seen_at(self, now: u64, day: u64) -> Self {
        let has_jumped = self.seen > 0 && now > self.seen.saturating_add(SILENT_DAYS * day);
        let closed_until = match self.closed_until {
            _ if has_jumped => now + day,
            // The pause ends too far ahead for clock skew between nodes to explain. The clock must
            // have been set back, so end the pause now.
            until if until > now + 2 * day => 0,
            until => until,
        };
        Self { seen: now, closed_until }
    }
}

/// Records a check in the calendar. Returns the current time, or `None` while expiration is paused.
///
/// # Errors
/// When the document cannot be read or written.
pub(super) async fn check_clock(
    store: &Arc<dyn ObjectStore>,
    clock: &dyn Clock,
    day: u64,
) -> Result<Option<u64>, StoreError> {
    for _ in 0..WRITES_MAX {
        let now = clock.wall_micros();
        let stored = DOCUMENT.read(&**store).await?;
        let kept = stored.content;
        let seen = kept.seen_at(now, day);
        match DOCUMENT.replace(&**store, &stored, &seen).await {
            Ok(true) => {}
            // Another node may be checking at the same time.
            Ok(false) | Err(StoreError::Unknown { .. } | StoreError::ConditionalConflict) => {
                continue;
            }
            Err(error) => return Err(error),
        }
        let is_closed = now < seen.closed_until;
        if is_closed && seen.closed_until != kept.closed_until {
            tracing::warn!(
                "lifecycle rules last ran more than {SILENT_DAYS} days ago; check the clocks; \
                 expiration is paused for one day"
            );
        }
        return Ok((!is_closed).then_some(now));
    }
    Err(StoreError::ConditionalConflict)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_calendar_pauses_expiration_for_a_day() {
        assert_eq!(DOCUMENT.decode(Some(b"{")).unwrap().seen_at(1000, 10).closed_until, 1010);
    }

    /// A clock jump pauses expiration for a day, and correcting the clock ends the pause at once.
    /// Each row has the day of a check, and whether expiration may run after it.
    #[test]
    fn a_jump_closes_it_for_a_day() {
        let mut calendar = Calendar::default();
        for (now, is_open) in [
            (100, true),
            (101, true),
            (103, true),
            // Ten years ahead, and back.
            (3750, false),
            (104, true),
            (105, true),
            // The cluster was down for a week. The next check is by a node whose clock is behind.
            (112, false),
            (111, false),
            (113, true),
        ] {
            calendar = calendar.seen_at(now * 10, 10);
            assert_eq!(now * 10 >= calendar.closed_until, is_open, "day {now}: {calendar:?}");
        }
    }
}
