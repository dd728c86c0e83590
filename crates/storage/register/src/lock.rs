//! Object lock: the rules for replacing a version that has a retention or a legal hold.
//!
//! The coordinator of a conditional write evaluates the lock with [`may_replace`], on the value
//! that a quorum showed under its promise (INV-LOCK-1). If that value has a lock record, the entry
//! that replaces it gets a lock record too, which may be empty. This record is the entry's *mark*.
//! Drives check only that the mark is present (INV-LOCK-2). They evaluate neither the lock nor the
//! time, because a drive that was offline while a hold was lifted would otherwise refuse the
//! version's deletion forever.

use bytes::Bytes;
use holdfast_types::{
    Entry, ObjectLock, Retention, RetentionMode, limits,
    sabotage::{Bug, planted},
};

use crate::state::RegisterState;

/// The entry with which a conditional write wants to replace the current one.
#[derive(Clone, Copy, Debug)]
pub struct Successor<'a> {
    /// Its metadata, including the lock that it asks for.
    pub metadata: &'a Bytes,
    /// Whether it is the same version with other metadata. Anything else destroys the version.
    pub is_revision: bool,
    /// Whether the caller asked to bypass governance mode, and is allowed to.
    pub bypass_governance: bool,
}

/// The protection that a write would break.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LockViolation {
    /// A legal hold is on.
    #[error("it has a legal hold; turn the hold off first")]
    LegalHold,
    /// A retention in compliance mode has not ended.
    #[error("its compliance retention has not ended, and can only be extended")]
    Compliance,
    /// A retention in governance mode has not ended, and is not bypassed.
    #[error(
        "its governance retention has not ended; to override it, send \
         x-amz-bypass-governance-retention with the s3:BypassGovernanceRetention permission"
    )]
    Governance,
}

/// Checks that `new` may replace `current` in its register, and returns the metadata to write. This
/// is the metadata of `new`, with the mark if `current` has a lock record.
///
/// # Errors
/// The [`LockViolation`] that forbids the replacement.
pub fn may_replace(
    current: &Entry,
    new: Successor<'_>,
    now_micros: u64,
) -> Result<Bytes, LockViolation> {
    let Some(lock) = ObjectLock::read(&current.metadata) else { return Ok(new.metadata.clone()) };
    if lock.legal_hold == Some(true) && !new.is_revision {
        return Err(LockViolation::LegalHold);
    }
    let asked = ObjectLock::read(new.metadata);
    let kept = asked.and_then(|lock| lock.retention).filter(|_| new.is_revision);
    let broken = lock.retention.filter(|old| is_active(*old, now_micros) && !extends(kept, *old));
    match broken.filter(|_| !planted(Bug::RetentionIgnored)).map(|retention| retention.mode) {
        Some(RetentionMode::Compliance) => Err(LockViolation::Compliance),
        Some(RetentionMode::Governance) if !new.bypass_governance => Err(LockViolation::Governance),
        _ if asked.is_some() => Ok(new.metadata.clone()),
        _ => Ok(ObjectLock::default().prepend_to(new.metadata)),
    }
}

/// Adds the mark to `metadata`, so that a move between pools can replace `current` with an entry
/// that has this metadata. Returns `None` if `current` has no lock record, or `metadata` already
/// has one. The version itself stays protected in the set that owns its key.
#[must_use]
pub fn marked_over(current: &Entry, metadata: &[u8]) -> Option<Bytes> {
    let needs_mark =
        ObjectLock::read(&current.metadata).is_some() && ObjectLock::read(metadata).is_none();
    needs_mark.then(|| ObjectLock::default().prepend_to(metadata))
}

/// Whether the retention still protects its version. The retention is extended by the largest clock
/// difference that nodes tolerate, so that a single fast clock cannot end it early.
fn is_active(retention: Retention, now_micros: u64) -> bool {
    now_micros < retention.until_micros.saturating_add(limits::CLOCK_SKEW_MICROS_MAX)
}

fn extends(new: Option<Retention>, old: Retention) -> bool {
    new.is_some_and(|new| new.mode == old.mode && new.until_micros >= old.until_micros)
}

/// Whether `entry` lacks the mark that it needs to replace the register's settled entry.
pub(crate) fn lacks_mark(register: Option<&RegisterState>, entry: &Entry) -> bool {
    let settled = register.and_then(RegisterState::settled);
    let lock = settled.and_then(|held| ObjectLock::read(&held.entry.metadata));
    lock.is_some_and(|lock| lock.protects()) && ObjectLock::read(&entry.metadata).is_none()
}

#[cfg(test)]
mod tests {
    use holdfast_types::{
        Ballot, EntryKind, Geometry, HybridTime, OperationId, PartList,
        RetentionMode::{Compliance, Governance},
        SetEpoch, VersionId,
    };

    use super::*;
    use crate::{
        DriveContext, Held, HolderMask, KeyState, Refusal, ShardStatus, decide_accept,
        decide_install,
    };

    const UNTIL: u64 = 1_000_000_000;
    const HOLD: ObjectLock = ObjectLock { retention: None, legal_hold: Some(true) };

    fn retained(mode: RetentionMode, until_micros: u64) -> ObjectLock {
        ObjectLock { retention: Some(Retention { mode, until_micros }), legal_hold: None }
    }

    fn entry(time: u64, metadata: Bytes) -> Entry {
        let ballot = Ballot { time: HybridTime(time), ..Ballot::ZERO };
        Entry {
            ballot,
            order: ballot,
            operation: OperationId(time.into()),
            kind: EntryKind::Put,
            geometry: Geometry::EMPTY,
            metadata,
            parts: PartList::EMPTY,
        }
    }

    /// Replaces a version that has `old` by a revision with `new`, or deletes it.
    fn replace(
        old: ObjectLock,
        new: Option<ObjectLock>,
        bypass_governance: bool,
        now_micros: u64,
    ) -> Result<Bytes, LockViolation> {
        let metadata = &new.map(|lock| lock.prepend_to(&[])).unwrap_or_default();
        let new = Successor { metadata, is_revision: new.is_some(), bypass_governance };
        may_replace(&entry(1, old.prepend_to(b"object")), new, now_micros)
    }

    #[test]
    fn retention_can_only_be_extended_unless_governance_is_bypassed() {
        for (mode, other) in [(Governance, Compliance), (Compliance, Governance)] {
            let old = retained(mode, UNTIL);
            let held = ObjectLock { legal_hold: Some(true), ..old };
            for new in [old, held, retained(mode, UNTIL + 1)] {
                assert_eq!(replace(old, Some(new), false, 0), Ok(new.prepend_to(&[])));
            }
            let weaker = [retained(mode, UNTIL - 1), retained(other, UNTIL + 1), HOLD];
            for new in weaker.map(Some).into_iter().chain([None]) {
                let refusals = [false, true].map(|bypass| replace(old, new, bypass, 0).err());
                let expected = match mode {
                    Governance => [Some(LockViolation::Governance), None],
                    Compliance => [Some(LockViolation::Compliance); 2],
                };
                assert_eq!(refusals, expected, "{old:?} to {new:?}");
            }
        }
    }

    #[test]
    fn retention_outlasts_its_date_by_the_clock_tolerance() {
        let lock = retained(Compliance, UNTIL);
        let end = UNTIL + limits::CLOCK_SKEW_MICROS_MAX;
        assert_eq!(replace(lock, None, false, end - 1), Err(LockViolation::Compliance));
        assert!(replace(lock, None, false, end).is_ok());
        assert!(replace(retained(Compliance, u64::MAX), None, false, u64::MAX - 1).is_err());
    }

    #[test]
    fn a_legal_hold_blocks_deletion_but_not_revisions() {
        assert_eq!(replace(HOLD, None, true, u64::MAX), Err(LockViolation::LegalHold));
        let released = ObjectLock { legal_hold: Some(false), ..HOLD };
        assert!(replace(HOLD, Some(released), false, 0).is_ok());
        assert!(replace(released, None, false, 0).is_ok());
    }

    #[test]
    fn other_content_with_the_same_lock_is_not_a_revision() {
        let metadata = &retained(Compliance, UNTIL).prepend_to(&[]);
        let new = Successor { metadata, is_revision: false, bypass_governance: false };
        let refused = may_replace(&entry(1, metadata.clone()), new, 0);
        assert_eq!(refused, Err(LockViolation::Compliance));
    }

    /// A drive that missed the revision that removed the lock accepts a tombstone with the mark,
    /// and refuses a tombstone without it (INV-LOCK-2).
    #[test]
    fn drives_insist_on_the_mark_and_on_nothing_else() {
        let mut state = KeyState::default();
        let held = Held {
            entry: entry(1, HOLD.prepend_to(&[])),
            shard: ShardStatus::NoData,
            settled: true,
            holders: HolderMask::full(3),
        };
        state.apply_accept(VersionId::NULL, held);
        let drive = DriveContext {
            now: HybridTime(9),
            floor: Ballot::ZERO,
            purge_floor: Ballot::ZERO,
            set_epoch: SetEpoch(1),
            memory_since: HybridTime(0),
            ahead_of_clock: false,
        };
        let marked = replace(ObjectLock::default(), None, false, 0).expect("it is not locked");
        for decide in [decide_accept, decide_install] {
            let refusal = |metadata| {
                let tombstone = Entry { kind: EntryKind::Tombstone, ..entry(2, metadata) };
                decide(&state, &drive, VersionId::NULL, &tombstone, ShardStatus::NoData).err()
            };
            assert_eq!(refusal(Bytes::new()), Some(Refusal::Locked));
            assert_eq!(refusal(marked.clone()), None);
        }
    }
}
