//! [`Turns`] keep the conditional writers of one key from starving. No safety rule depends on them.
//!
//! A writer that was outbid waits, but a new writer does not, so new writers could win forever. A
//! writer that keeps losing therefore takes a *turn*: it picks its ballot ahead of the others'
//! clocks, so that drives refuse their Prepares. The ballot says how long the turn is, and writers
//! that lose to it wait that long. They cannot tell from its time, because clocks differ.

use holdfast_types::{Ballot, HybridTime, WriterId};

/// The first ballot that takes a turn. An uncontended write may need the earlier ones, to pass a
/// restarted drive's ceiling and to adopt an open entry.
const FIRST_ATTEMPT: u32 = 4;

/// No turn begins further ahead of the clock than this, so that turns cannot add up to the limit on
/// clock skew.
const AHEAD_MICROS_MAX: u64 = 2_000_000;

/// The upper 48 bits of the writer ID in a ballot that takes a turn. The next 16 are the length of
/// the turn in milliseconds.
const MARK: u128 = u64::from_be_bytes(*b"\0\0myturn") as u128;

/// The wait before a ballot, and the limit below which it was picked.
#[derive(Clone, Copy)]
pub(super) struct RandomWait {
    pub(super) micros: u64,
    pub(super) limit_micros: u64,
}

/// One writer's part in the turns of its key.
#[derive(Clone, Copy, Default)]
pub(super) struct Turns {
    /// The length of the turn that the next ballot takes, or 0.
    length_micros: u64,
    /// How far that ballot is above the one that the writer has lost to.
    margin_micros: u64,
    /// The writer's own last ballot.
    last: Ballot,
}

impl Turns {
    /// Plans the ballot of `attempt`, which must exceed `above`. Returns the wait before it, which
    /// is a competitor's turn plus the writer's own `backoff`.
    pub(super) fn after_loss(
        &mut self,
        above: Ballot,
        attempt: u32,
        backoff: RandomWait,
        now_micros: u64,
    ) -> u64 {
        let ahead = above.time.micros().saturating_sub(now_micros);
        let takes_turn = attempt >= FIRST_ATTEMPT && ahead < AHEAD_MICROS_MAX;
        self.length_micros = if takes_turn { backoff.limit_micros } else { 0 };
        // A competitor whose clock is fast moves on during the wait. Beyond that the margin is
        // small, or turns would add up faster than time passes.
        self.margin_micros = backoff.micros + backoff.limit_micros / 4;
        if above.writer.0 >> 80 != MARK || above == self.last {
            return backoff.micros;
        }
        backoff.micros + ahead.min(u64::from((above.writer.0 >> 64) as u16) * 1_000)
    }

    /// The time that the next ballot has to exceed, if that would otherwise be `floor`.
    pub(super) fn floor(self, floor: HybridTime, now_micros: u64) -> HybridTime {
        if self.length_micros == 0 {
            return floor;
        }
        let micros = (now_micros + self.length_micros).max(floor.micros() + self.margin_micros);
        HybridTime::from_micros(micros)
    }

    /// Writes the length of its turn, if it takes one, into a new ballot.
    pub(super) fn mark(&mut self, ballot: Ballot) -> Ballot {
        let upper = MARK << 16 | u128::from(self.length_micros / 1_000);
        let writer = WriterId(upper << 64 | u128::from(ballot.writer.0 as u64));
        self.last = if self.length_micros == 0 { ballot } else { Ballot { writer, ..ballot } };
        self.last
    }
}
