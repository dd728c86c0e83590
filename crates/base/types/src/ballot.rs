//! Ballots: what orders all writes to a key.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use crate::{
    codec::{CodecError, Reader, Writer},
    id::WriterId,
    limits,
    seam::Clock,
};

/// Hybrid logical time: microseconds since the Unix epoch in the upper 52 bits, a counter in the
/// lower 12, so that several ballots may be drawn in one microsecond and time never goes back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct HybridTime(pub u64);

impl HybridTime {
    /// Bits of the counter below the microseconds.
    pub(crate) const COUNTER_BITS: u32 = 12;
    /// The latest time there is.
    pub const MAX: Self = Self(u64::MAX);

    /// The first time of a microsecond.
    #[must_use]
    pub const fn from_micros(micros: u64) -> Self {
        Self(micros << Self::COUNTER_BITS)
    }

    /// The microsecond this time lies in.
    #[must_use]
    pub const fn micros(self) -> u64 {
        self.0 >> Self::COUNTER_BITS
    }

    /// The next time there is: one tick later.
    #[must_use]
    pub const fn tick(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Debug for HybridTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}us+{}", self.micros(), self.0 & ((1 << Self::COUNTER_BITS) - 1))
    }
}

/// Orders writes: (layout generation, hybrid time, writer), compared in this order. Two ballots drawn
/// by one [`BallotClock`] differ; two clocks differ in their writer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Ballot {
    /// Generation of the layout under which it was drawn.
    pub generation: u32,
    /// When it was drawn.
    pub time: HybridTime,
    /// Who drew it.
    pub writer: WriterId,
}

impl Ballot {
    /// Below every ballot that is ever drawn.
    pub const ZERO: Self = Self { generation: 0, time: HybridTime(0), writer: WriterId(0) };

    /// The ownerless ballot at `time`: above every drawn ballot of that time.
    #[must_use]
    pub const fn ceiling(generation: u32, time: HybridTime) -> Self {
        Self { generation, time, writer: WriterId(u128::MAX) }
    }

    /// Appends the 28-byte form: generation u32, time u64, writer u128, each big-endian, so that byte
    /// order is ballot order.
    pub fn encode(&self, out: &mut Writer) {
        out.raw(&self.generation.to_be_bytes());
        out.raw(&self.time.0.to_be_bytes());
        out.raw(&self.writer.to_bytes());
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] when fewer than 28 bytes are left.
    #[inline]
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            generation: u32::from_be_bytes(input.array()?),
            time: HybridTime(u64::from_be_bytes(input.array()?)),
            writer: WriterId::from_bytes(input.array()?),
        })
    }
}

/// A ballot, and what its writer says of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Drawn {
    /// The ballot.
    pub ballot: Ballot,
    /// Whether it lies far ahead of the writer's own clock: ballots that drives hold have led it there, from
    /// a time when clocks were ahead (INV-REG-7).
    pub ahead_of_clock: bool,
}

/// From here on a ballot is ahead of its clock. Less than the skew bound, so that a drive whose clock is behind
/// the writer's by the rest does not refuse what was not said to be.
pub const AHEAD_OF_CLOCK_MICROS: u64 = limits::CLOCK_SKEW_MICROS_MAX / 4 * 3;

/// Draws ballots for one process: no two are alike, and each lies above the ones drawn before it while the
/// wall clock is not set back by more than the skew bound.
pub struct BallotClock {
    writer: WriterId,
    clock: Arc<dyn Clock>,
    last: AtomicU64,
    /// Ballots drawn. Added to the writer's id it tells those of one time apart: above a floor that lies far
    /// ahead many have the same.
    count: AtomicU64,
}

impl BallotClock {
    /// A clock for `writer`, which must be drawn afresh at every process start; its ballots name ids that
    /// count on from it.
    #[must_use]
    pub fn new(writer: WriterId, clock: Arc<dyn Clock>) -> Self {
        Self { writer, clock, last: AtomicU64::new(0), count: AtomicU64::new(0) }
    }

    /// A ballot at or above the wall clock.
    #[must_use]
    pub fn draw(&self, generation: u32) -> Ballot {
        self.draw_above(generation, HybridTime(0)).ballot
    }

    /// A ballot strictly above `floor`. The clock follows a floor only for this ballot when it lies beyond
    /// the skew bound, so that one wild clock in the cluster does not carry the others away; neither does it
    /// follow itself when it was set back.
    #[must_use]
    pub fn draw_above(&self, generation: u32, floor: HybridTime) -> Drawn {
        let wall = HybridTime::from_micros(self.clock.wall_micros());
        let bound = HybridTime::from_micros(wall.micros() + limits::CLOCK_SKEW_MICROS_MAX);
        let mut drawn = wall;
        self.last
            .fetch_update(SeqCst, SeqCst, |last| {
                let last = HybridTime(last);
                drawn = if last <= bound { last.tick().max(wall) } else { wall };
                if floor <= bound {
                    drawn = drawn.max(floor.tick());
                }
                Some(drawn.0)
            })
            .expect("the closure always returns Some");
        let count = self.count.fetch_add(1, SeqCst);
        let writer = WriterId(self.writer.0.wrapping_add(count.into()));
        let ballot = Ballot { generation, time: drawn.max(floor.tick()), writer };
        Drawn {
            ballot,
            ahead_of_clock: ballot.time.micros() > wall.micros() + AHEAD_OF_CLOCK_MICROS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seam::ManualClock;

    #[test]
    fn ballots_rise_even_when_the_wall_clock_stands_still() {
        let clock = BallotClock::new(WriterId(7), Arc::new(ManualClock::at(1_000)));
        let first = clock.draw(1);
        let second = clock.draw(1);
        assert!(second > first);
        assert_eq!(first.time.micros(), 1_000);
        let above = clock.draw_above(1, HybridTime::from_micros(2_000)).ballot;
        assert!(above.time > HybridTime::from_micros(2_000));
        assert!(clock.draw(1) > above);
    }

    #[test]
    fn a_wild_floor_does_not_carry_the_clock_away() {
        let clock = BallotClock::new(WriterId(7), Arc::new(ManualClock::at(1_000)));
        let wild = HybridTime::from_micros(1_000 + limits::CLOCK_SKEW_MICROS_MAX * 100);
        let (first, second) = (clock.draw_above(1, wild), clock.draw_above(1, wild));
        assert!(first.ahead_of_clock && first.ballot.time > wild);
        assert!(second.ballot > first.ballot, "ballots above one floor differ");
        assert!(clock.draw(1).time < wild);
    }

    /// Goal: a clock that was ahead for a while does not lead this process' ballots for as long again.
    /// Method: an hour ahead, a ballot, and back.
    #[test]
    fn a_clock_set_back_is_followed() {
        const HOUR: u64 = 3_600_000_000;
        let clock = Arc::new(ManualClock::at(1_000 + HOUR));
        let ballots = BallotClock::new(WriterId(7), clock.clone());
        let ahead = ballots.draw_above(1, HybridTime(0));
        assert!(!ahead.ahead_of_clock, "a wrong clock is no excuse");
        clock.set_back_micros(HOUR);
        assert_eq!(ballots.draw(1).time.micros(), 1_000);
    }

    #[test]
    fn byte_order_is_ballot_order() {
        let encode = |b: &Ballot| {
            let mut out = Writer::new();
            b.encode(&mut out);
            out.into_bytes()
        };
        let low = Ballot { generation: 1, time: HybridTime(9), writer: WriterId(u128::MAX) };
        let high = Ballot { generation: 1, time: HybridTime(10), writer: WriterId(1) };
        assert!(low < high && encode(&low) < encode(&high));
        assert_eq!(Ballot::decode(&mut Reader::new(&encode(&high))), Ok(high));
    }
}
