//! Installing an entry below a drive's purge floor (INV-PURGE-2).
//!
//! The *purge floor* is the ballot up to which the drive may have purged entries. It covers all
//! keys, so the drive also refuses old entries that were never deleted. To install such an entry, a
//! healer proves that it has missed no purge of the entry's register:
//!
//! ```text
//! 1 Install, Begin(id)   refused as purged; the drive notes the id
//! 2 quorum read          the entry is still the register's value: nothing above it is purged yet
//! 3 Install, Done(id)    accepted if the drive still has the id, which a Purge would have removed
//! ```

use std::collections::BTreeSet;

use holdfast_types::{Ballot, OperationId};

use crate::decide::DriveContext;

/// The most rechecks in progress on one drive. Only abandoned rechecks accumulate. At the limit,
/// all rechecks are dropped, and their healers rewrite the entries instead.
const RECHECKS_MAX: usize = 4096;

/// The step of a recheck that an Install belongs to. The healer generates a new ID for each
/// recheck.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Recheck {
    /// If the purge floor refuses the entry, the healer will read the register again.
    Begin(OperationId),
    /// A read that started after the refusal still returned the entry.
    Done(OperationId),
}

/// The rechecks in progress on one drive, by register. Kept in memory: a restart cancels them.
#[derive(Clone, Debug, Hash)]
pub struct Rechecks<R>(BTreeSet<(R, OperationId)>);

impl<R> Default for Rechecks<R> {
    fn default() -> Self {
        Self(BTreeSet::new())
    }
}

impl<R: Clone + Ord> Rechecks<R> {
    /// The context in which to decide an Install of an entry at `ballot`. It has no purge floor if
    /// the Install completes a recheck. If the Install begins a recheck, its ID is recorded.
    pub fn context(
        &mut self,
        drive: DriveContext,
        register: &R,
        ballot: Ballot,
        recheck: Option<Recheck>,
    ) -> DriveContext {
        match recheck.filter(|_| ballot <= drive.purge_floor) {
            Some(Recheck::Begin(id)) => {
                if self.0.len() >= RECHECKS_MAX {
                    self.cancel_all();
                }
                self.0.insert((register.clone(), id));
                drive
            }
            Some(Recheck::Done(id)) if self.0.contains(&(register.clone(), id)) => {
                DriveContext { purge_floor: Ballot::ZERO, ..drive }
            }
            Some(Recheck::Done(_)) | None => drive,
        }
    }

    /// Ends the rechecks of a register. Call it for every Purge, whether or not the drive holds the
    /// register, and also once the drive has the entry that was to be installed.
    pub fn cancel(&mut self, register: &R) {
        if self.0.is_empty() {
            return;
        }
        let first = (register.clone(), OperationId(0));
        let last = (register.clone(), OperationId(u128::MAX));
        self.0.extract_if(first..=last, |_| true).for_each(drop);
    }

    /// Ends all rechecks, because the drive may have missed a Purge.
    pub fn cancel_all(&mut self) {
        self.0.clear();
    }
}
