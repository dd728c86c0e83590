//! [`Registration`]: what the registry says of a bucket.
//!
//! ```text
//!            create            complete            mark              list again: empty
//!  (absent) -------> Creating ---------> Live <===========> Deleting ----------------> (tombstone)
//!                    epoch 1             +1     +1    +1 revert                        +1, Deleted
//!                                      |    ^
//!                                      `----' other settings, +1
//! ```
//!
//! INV-BUCKET-1: every transition raises the epoch by one and names the registration it starts from, so of
//! two that meet the same one exactly one is carried out.

use holdfast_types::{BucketEpoch, BucketId, BucketPhase, BucketStamp, OperationId};

/// How long a creation or deletion under way is left to who began it; then whoever meets it completes
/// it. Longer than the clock skew bound and the calls of either, shorter than a client's patience.
pub const STEP_MICROS: u64 = 15_000_000;

/// The incarnation that a bucket's name stands for, where it is in its life, until when a change under way is
/// left to who began it, and which settings it has. Two registrations of an incarnation that are equal stand for the
/// same record, whatever else the registry keeps of a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct Registration {
    /// What requests to the bucket carry.
    pub stamp: BucketStamp,
    /// While creating or deleting: from when on anybody completes it.
    pub deadline_micros: u64,
    /// The change that gave the bucket its settings, nil when it never had any. Of two changes that began at the same
    /// epoch it tells whose settings these are.
    pub settings: OperationId,
}

impl Registration {
    /// A bucket about to be.
    #[must_use]
    pub const fn creating(id: BucketId, now_micros: u64) -> Self {
        let (epoch, phase) = (BucketEpoch(1), BucketPhase::Creating);
        let stamp = BucketStamp { id, epoch, phase };
        Self { stamp, deadline_micros: now_micros + STEP_MICROS, settings: OperationId::NIL }
    }

    /// Whether anybody may complete what is under way.
    #[must_use]
    pub const fn is_overdue(&self, now_micros: u64) -> bool {
        now_micros > self.deadline_micros
    }

    /// The next registration, when the transition is legal.
    #[must_use]
    pub fn into_phase(self, phase: BucketPhase, now_micros: u64) -> Option<Self> {
        use BucketPhase::{Creating, Deleted, Deleting, Live};
        let legal = matches!(
            (self.stamp.phase, phase),
            (Creating | Deleting, Live) | (Live, Deleting) | (Deleting, Deleted)
        );
        let epoch = BucketEpoch(self.stamp.epoch.0 + 1);
        let deadline_micros = if phase == Deleting { now_micros + STEP_MICROS } else { 0 };
        let stamp = BucketStamp { epoch, phase, ..self.stamp };
        legal.then_some(Self { stamp, deadline_micros, ..self })
    }

    /// The same bucket with the settings of a change, when it is live.
    #[must_use]
    pub(crate) fn with_settings(self, settings: OperationId) -> Option<Self> {
        let epoch = BucketEpoch(self.stamp.epoch.0 + 1);
        let is_live = self.stamp.phase == BucketPhase::Live;
        let stamp = BucketStamp { epoch, ..self.stamp };
        is_live.then_some(Self { stamp, deadline_micros: 0, settings })
    }
}

/// A conditional write of the registry's entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct Replacement {
    /// What is expected there; `None` for no bucket.
    pub from: Option<Registration>,
    /// What is written in its place: a tombstone when its phase is `Deleted`.
    pub to: Registration,
}

/// What a [`Replacement`] comes to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Ruling {
    /// It is to be written.
    Write,
    /// It stands already: written in an earlier round, or by another who completed the same change.
    Stands,
    /// Something else is there: another's change came first.
    Overtaken,
}

impl Replacement {
    /// Decides on what the registry holds.
    #[must_use]
    pub fn decide(&self, current: Option<Registration>) -> Ruling {
        let is_claim = self.from.is_none();
        let is_end = self.to.stamp.phase == BucketPhase::Deleted;
        // Two deletions in one microsecond have equal marks, and only the mark's writer may report
        // success. The conditional write recognizes its own mark by the operation ID.
        let is_mark = self.to.stamp.phase == BucketPhase::Deleting;
        match current {
            _ if current == self.from => Ruling::Write,
            None if is_end => Ruling::Stands,
            Some(met) if met == self.to && !is_mark => Ruling::Stands,
            // Whoever met the claim may have carried the creation on: to write it anew would take that back.
            Some(met) if is_claim && met.stamp.id == self.to.stamp.id => Ruling::Stands,
            _ => Ruling::Overtaken,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [BucketPhase; 4] =
        [BucketPhase::Creating, BucketPhase::Live, BucketPhase::Deleting, BucketPhase::Deleted];

    fn in_phase(id: u128, phase: BucketPhase) -> Registration {
        let fresh = Registration::creating(BucketId(id), 10);
        Registration { stamp: BucketStamp { phase, ..fresh.stamp }, ..fresh }
    }

    /// Goal: the table of legal transitions is the drawing above. Method: the whole matrix.
    #[test]
    fn the_matrix_of_transitions() {
        use BucketPhase::{Creating, Deleted, Deleting, Live};
        let mut legal = Vec::new();
        for from in ALL {
            for to in ALL {
                if let Some(next) = in_phase(7, from).into_phase(to, 20) {
                    assert_eq!((next.stamp.epoch.0, next.stamp.phase), (2, to));
                    assert!(next.is_overdue(20 + STEP_MICROS + 1));
                    legal.push((from, to));
                }
            }
        }
        let drawn = [(Creating, Live), (Live, Deleting), (Deleting, Live), (Deleting, Deleted)];
        assert_eq!(legal, drawn);
        let settings = OperationId(5);
        let set = ALL.map(|phase| in_phase(7, phase).with_settings(settings));
        assert_eq!(set.map(|set| set.is_some()), [false, true, false, false]);
        let marked = set[1].and_then(|set| set.into_phase(Deleting, 20)).expect("live");
        assert_eq!((marked.stamp.epoch.0, marked.settings), (3, settings), "they stay with it");
    }

    /// Goal: of two that meet the same registration one is carried out, and a change is never taken back by who
    /// began it. Method: every replacement against nothing, the expected, the outcome, another epoch of
    /// the same incarnation, and another incarnation.
    #[test]
    fn the_matrix_of_replacements() {
        use Ruling::{Overtaken, Stands, Write};
        let creating = in_phase(7, BucketPhase::Creating);
        let live = creating.into_phase(BucketPhase::Live, 20).expect("legal");
        let deleting = live.into_phase(BucketPhase::Deleting, 30).expect("legal");
        let deleted = deleting.into_phase(BucketPhase::Deleted, 40).expect("legal");
        let lives_on = deleting.into_phase(BucketPhase::Live, 40).expect("legal");
        let other = in_phase(8, BucketPhase::Live);
        let met = [None, Some(creating), Some(live), Some(deleting), Some(lives_on), Some(other)];
        let [set, set_by_another] =
            [3, 4].map(|id| live.with_settings(OperationId(id)).expect("live"));
        assert_eq!(set.stamp, set_by_another.stamp, "both begin at the same epoch");
        let change = Replacement { from: Some(live), to: set };
        let found = [Some(live), Some(set), Some(set_by_another), Some(deleting), None];
        let rulings = found.map(|met| change.decide(met));
        assert_eq!(rulings, [Write, Stands, Overtaken, Overtaken, Overtaken]);
        let rows = [
            (None, creating, [Write, Stands, Stands, Stands, Stands, Overtaken]),
            (Some(creating), live, [Overtaken, Write, Stands, Overtaken, Overtaken, Overtaken]),
            (Some(live), deleting, [Overtaken, Overtaken, Write, Overtaken, Overtaken, Overtaken]),
            (Some(deleting), lives_on, [Overtaken, Overtaken, Overtaken, Write, Stands, Overtaken]),
            (Some(deleting), deleted, [Stands, Overtaken, Overtaken, Write, Overtaken, Overtaken]),
        ];
        for (from, to, expected) in rows {
            let replacement = Replacement { from, to };
            assert_eq!(met.map(|met| replacement.decide(met)), expected, "{replacement:?}");
        }
    }
}
