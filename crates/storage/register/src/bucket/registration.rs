//! [`Registration`]: a bucket's state in the registry, and its legal transitions.
//!
//! ```text
//! (absent) --create-------------------------> Creating, with epoch 1
//! Creating --complete the creation----------> Live
//! Live     --change the settings------------> Live
//! Live     --start a deletion---------------> Deleting
//! Deleting --revert the deletion------------> Live
//! Deleting --a second listing is empty too--> Deleted, stored as a tombstone
//! ```
//!
//! Every transition raises the epoch by one, and names the registration that it starts from
//! (INV-BUCKET-1). Of two transitions from the same registration, at most one is carried out.

use holdfast_types::{BucketEpoch, BucketId, BucketPhase, BucketStamp, OperationId};

/// The time after which a creation or deletion is overdue, and any request may complete it.
///
/// This time exceeds both the clock skew limit and the duration of the calls that a creation or
/// deletion makes. It is shorter than the timeouts of clients.
pub const STEP_MICROS: u64 = 15_000_000;

/// The part of a bucket's record that the protocol depends on. If two registrations are equal, the
/// other fields of their records are equal too.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct Registration {
    /// The stamp that requests to the bucket carry.
    pub stamp: BucketStamp,
    /// During a creation or deletion, the time after which it is overdue.
    pub deadline_micros: u64,
    /// The ID of the change that wrote the bucket's settings, or nil if there was none. It
    /// distinguishes two changes that started from the same epoch.
    pub settings: OperationId,
}

impl Registration {
    /// The first registration of a new bucket.
    #[must_use]
    pub const fn creating(id: BucketId, now_micros: u64) -> Self {
        let (epoch, phase) = (BucketEpoch(1), BucketPhase::Creating);
        let stamp = BucketStamp { id, epoch, phase };
        Self { stamp, deadline_micros: now_micros + STEP_MICROS, settings: OperationId::NIL }
    }

    /// Whether any request may complete the creation or deletion in progress.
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

    /// The next registration after a change of settings. `None` unless the bucket is live.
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
    /// The expected registration, or `None` if no bucket is expected.
    pub from: Option<Registration>,
    /// The new registration. It is written as a tombstone if its phase is `Deleted`.
    pub to: Registration,
}

/// The decision on a [`Replacement`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum ReplacementDecision {
    /// The new registration must be written.
    Write,
    /// The change is already in effect. An earlier round wrote it, or another request completed it.
    AlreadyApplied,
    /// The registry has another state, because a concurrent change came first.
    Overtaken,
}

impl Replacement {
    /// Decides the replacement, given the registry's current state.
    #[must_use]
    pub fn decide(&self, current: Option<Registration>) -> ReplacementDecision {
        let is_claim = self.from.is_none();
        let is_end = self.to.stamp.phase == BucketPhase::Deleted;
        // Two deletions in the same microsecond produce equal `Deleting` registrations, and only
        // the request whose write took effect may report success. An equal registration therefore
        // does not count as already applied. The conditional write recognizes its own entry by the
        // operation ID instead.
        let is_mark = self.to.stamp.phase == BucketPhase::Deleting;
        match current {
            _ if current == self.from => ReplacementDecision::Write,
            None if is_end => ReplacementDecision::AlreadyApplied,
            Some(met) if met == self.to && !is_mark => ReplacementDecision::AlreadyApplied,
            // Another request may have advanced this creation. Writing it again would undo that.
            Some(met) if is_claim && met.stamp.id == self.to.stamp.id => {
                ReplacementDecision::AlreadyApplied
            }
            _ => ReplacementDecision::Overtaken,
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

    /// Tries every pair of phases, and checks that only the transitions in the module's diagram are
    /// legal.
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

    /// Of two replacements that start from the same registration, only one is carried out, and a
    /// request never undoes its own change. Each replacement is decided against no bucket, the
    /// expected registration, the new one, other epochs of the same incarnation, and another
    /// incarnation.
    #[test]
    fn the_matrix_of_replacements() {
        use ReplacementDecision::{AlreadyApplied, Overtaken, Write};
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
        assert_eq!(rulings, [Write, AlreadyApplied, Overtaken, Overtaken, Overtaken]);
        let rows = [
            (
                None,
                creating,
                [Write, AlreadyApplied, AlreadyApplied, AlreadyApplied, AlreadyApplied, Overtaken],
            ),
            (
                Some(creating),
                live,
                [Overtaken, Write, AlreadyApplied, Overtaken, Overtaken, Overtaken],
            ),
            (Some(live), deleting, [Overtaken, Overtaken, Write, Overtaken, Overtaken, Overtaken]),
            (
                Some(deleting),
                lives_on,
                [Overtaken, Overtaken, Overtaken, Write, AlreadyApplied, Overtaken],
            ),
            (
                Some(deleting),
                deleted,
                [AlreadyApplied, Overtaken, Overtaken, Write, Overtaken, Overtaken],
            ),
        ];
        for (from, to, expected) in rows {
            let replacement = Replacement { from, to };
            assert_eq!(met.map(|met| replacement.decide(met)), expected, "{replacement:?}");
        }
    }
}
