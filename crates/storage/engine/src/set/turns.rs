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

/// The longest turn.
const TURN_MICROS_MAX: u64 = 500_000;

/// No turn begins further ahead of the clock than this, so that turns cannot add up to the limit on
/// clock skew.
const AHEAD_MICROS_MAX: u64 = 2_000_000;

/// The upper 48 bits of the writer ID in a ballot that takes a turn. The next 16 are the length of
/// the turn in milliseconds.
const MARK: u128 = u64::from_be_bytes(*b"\0\0myturn") as u128;

/// One writer's part in the turns of its key.
#[derive(Clone, Copy, Default)]
pub(super) struct Turns {
    /// The length of the turn that the next ballot takes, or 0.
    length_micros: u64,
    /// The writer's own last ballot.
    last: Ballot,
}

impl Turns {
    /// Plans the ballot of `attempt`, which must exceed `above` and follows a random wait of up to
    /// `wait_micros`. Returns how long to wait for a competitor's turn first.
    pub(super) fn after_loss(
        &mut self,
        above: Ballot,
        attempt: u32,
        wait_micros: u64,
        now_micros: u64,
    ) -> u64 {
        let ahead = above.time.micros().saturating_sub(now_micros);
        let takes_turn = attempt >= FIRST_ATTEMPT && ahead < AHEAD_MICROS_MAX;
        // A competitor whose clock is fast moves on during the wait, so a turn must be longer.
        self.length_micros = if takes_turn { (2 * wait_micros).min(TURN_MICROS_MAX) } else { 0 };
        if above.writer.0 >> 80 != MARK || above == self.last {
            return 0;
        }
        ahead.min(u64::from((above.writer.0 >> 64) as u16) * 1_000)
    }

    /// The time that the next ballot has to exceed, if that would otherwise be `floor`.
    pub(super) fn floor(self, floor: HybridTime, now_micros: u64) -> HybridTime {
        match self.length_micros {
            0 => floor,
            length => HybridTime::from_micros(floor.micros().max(now_micros) + length),
        }
    }

    /// Writes the length of its turn, if it takes one, into a new ballot.
    pub(super) fn mark(&mut self, ballot: Ballot) -> Ballot {
        let upper = MARK << 16 | u128::from(self.length_micros / 1_000);
        let writer = WriterId(upper << 64 | u128::from(ballot.writer.0 as u64));
        self.last = if self.length_micros == 0 { ballot } else { Ballot { writer, ..ballot } };
        self.last
    }
}
