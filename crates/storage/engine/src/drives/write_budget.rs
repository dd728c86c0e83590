//! [`WriteBudget`]: how much this process's clients may write to a set until its free space is
//! measured again (INV-SPACE-2).

use std::sync::atomic::{AtomicBool, AtomicU16, Ordering::Relaxed};

use holdfast_drive_api::DriveFacts;
use parking_lot::Mutex;

/// The result of one measurement, in bytes on each drive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteLimit {
    /// What the clients of all nodes may write.
    pub(crate) bytes: u64,
    /// This process's part of that. Its last write may exceed the share, but not `bytes`.
    pub(crate) share: u64,
    /// Whether a move is freeing space, so that a write should wait instead of failing.
    pub(crate) is_draining: bool,
}

/// The decision on a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BudgetDecision {
    Granted,
    /// A later measurement may allow it.
    Wait,
    Refused,
}

/// The budget of one set. It has no limit unless re-encoding or a move needs space there.
#[derive(Default)]
pub(crate) struct WriteBudget {
    /// Whether there is a limit, so that writes take no lock otherwise.
    is_limited: AtomicBool,
    /// The limit, and the bytes that were granted under it.
    state: Mutex<Option<(WriteLimit, u64)>>,
    /// The slots whose drives were more than half full in the last survey.
    half_full: AtomicU16,
    /// Those of them that have narrow versions.
    narrow: AtomicU16,
}

impl WriteBudget {
    /// Starts a new budget. `None` removes the limit.
    pub(crate) fn reset(&self, limit: Option<WriteLimit>) {
        *self.state.lock() = limit.map(|limit| (limit, 0));
        self.is_limited.store(limit.is_some(), Relaxed);
    }

    /// Decides whether a write of `bytes` on each drive may start, and counts it if so.
    pub(crate) fn take(&self, bytes: impl FnOnce() -> u64) -> BudgetDecision {
        if !self.is_limited.load(Relaxed) {
            return BudgetDecision::Granted;
        }
        let bytes = bytes();
        let mut state = self.state.lock();
        let Some((limit, taken)) = &mut *state else { return BudgetDecision::Granted };
        if *taken <= limit.share && taken.saturating_add(bytes) <= limit.bytes {
            *taken += bytes;
            BudgetDecision::Granted
        } else if bytes <= limit.bytes || limit.is_draining {
            BudgetDecision::Wait
        } else {
            BudgetDecision::Refused
        }
    }

    /// See [`WriteLimit::is_draining`].
    pub(crate) fn is_draining(&self) -> bool {
        self.state.lock().is_some_and(|(limit, _)| limit.is_draining)
    }

    /// Records a drive's reply to a survey.
    pub(super) fn note(&self, slot: usize, facts: &DriveFacts) {
        let is_half_full = facts.free_bytes < facts.used_bytes;
        let is_narrow = facts.device.footprint.is_some_and(|it| it.narrow_versions > 0);
        for (mask, is_set) in
            [(&self.half_full, is_half_full), (&self.narrow, is_half_full && is_narrow)]
        {
            match is_set {
                true => mask.fetch_or(1 << slot, Relaxed),
                false => mask.fetch_and(!(1 << slot), Relaxed),
            };
        }
    }

    /// Whether clients may soon reach the space that re-encoding needs. Writes create work for it
    /// while the set `lacks_drives`.
    pub(crate) fn may_need_reserve(&self, lacks_drives: bool) -> bool {
        (if lacks_drives { &self.half_full } else { &self.narrow }).load(Relaxed) != 0
    }
}

#[cfg(test)]
mod tests {
    use super::{BudgetDecision::*, *};

    #[test]
    fn writes_wait_beyond_the_share_and_are_refused_beyond_the_limit() {
        let budget = WriteBudget::default();
        let take = |sizes: [u64; 3]| sizes.map(|bytes| budget.take(|| bytes));
        assert_eq!(take([u64::MAX; 3]), [Granted; 3]);
        let limit = WriteLimit { bytes: 100, share: 25, is_draining: false };
        budget.reset(Some(limit));
        assert_eq!(take([20, 70, 1]), [Granted, Granted, Wait]);
        budget.reset(Some(limit));
        assert_eq!(take([101, 20, 90]), [Refused, Granted, Wait]);
        budget.reset(Some(WriteLimit { is_draining: true, ..limit }));
        assert_eq!(take([101, 100, 1]), [Wait, Granted, Wait]);
    }
}
