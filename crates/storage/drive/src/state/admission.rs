//! The checks that precede the evaluation of a request: the set epoch, the bucket stamp, and
//! whether the drive has joined its set. Also maintains the *promise ceiling*, a durable upper
//! limit on all promises.

use holdfast_drive_api::{DriveRequest, MemberRequest, Scope, Standing};
use holdfast_register::{DriveContext, decide};
use holdfast_types::{Ballot, BucketPhase, ErrorClass, HybridTime, SetEpoch, limits};

use crate::{log::record::Record, lsm::layers::prefix_end};

use super::{
    core::Core,
    decision::{BasisBatch, Rejection},
};

/// How far ahead of the clock the promise ceiling is set. After a restart, the drive refuses
/// ballots up to the ceiling. This lead is half the clock skew limit, so writers with correct
/// clocks can exceed the ceiling within their retries.
const CEILING_LEAD_MICROS: u64 = limits::CLOCK_SKEW_MICROS_MAX / 2;

impl Core {
    /// The drive's time, floors and set epoch, as the rules of `holdfast-register` need them.
    pub fn view(&self, scope: &Scope) -> DriveContext {
        DriveContext {
            now: self.now(),
            floor: self.promises.floor,
            purge_floor: self.table.facts.purge_floor,
            set_epoch: self.table.facts.set_epoch,
            memory_since: self.promises.since,
            ahead_of_clock: scope.ahead_of_clock,
        }
    }

    /// Checks a request's set epoch and bucket stamp. If either is newer than the drive's, the
    /// drive first logs the newer value.
    pub fn admit(
        &mut self,
        scope: &Scope,
        write: bool,
        basis: &mut BasisBatch,
    ) -> Result<(), Rejection> {
        self.adopt_newer_epoch(scope.set_epoch, basis)?;
        let known = self.table.buckets.get(&scope.bucket.id).copied();
        basis.add(known.map_or(0, |known| known.basis));
        let stamp = known.map(|known| known.stamp);
        if let Some(newer) = decide::newer_stamp(stamp, scope.bucket) {
            let appended = self.record(&Record::Bucket(newer), true)?;
            if newer.phase == BucketPhase::Deleted {
                self.deleted_buckets.push(newer.id);
            }
            basis.add(appended.batch);
        }
        let asked = (scope.bucket, scope.set_epoch);
        Ok(decide::admit(&self.view(scope), stamp, asked.0, asked.1, write)?)
    }

    /// Logs a request's set epoch if it is newer, so that the drive refuses older epochs from now
    /// on. Without this step, a write that one drive refuses for its old epoch could still be
    /// chosen by other drives (INV-MEMBER-1).
    fn adopt_newer_epoch(
        &mut self,
        asked: SetEpoch,
        basis: &mut BasisBatch,
    ) -> Result<(), Rejection> {
        if asked > self.table.facts.set_epoch {
            self.adopt_epoch(asked, bytes::Bytes::new())?;
        }
        basis.add(self.table.epoch_basis);
        Ok(())
    }

    /// Logs a set epoch. `membership` is the epoch's document, or empty if that is unknown.
    pub(crate) fn adopt_epoch(
        &mut self,
        epoch: SetEpoch,
        membership: bytes::Bytes,
    ) -> Result<(), Rejection> {
        assert!(
            epoch >= self.table.facts.set_epoch,
            "the set's epoch never decreases (INV-MEMBER-1)"
        );
        self.record(&Record::Member { epoch, membership }, true)?;
        Ok(())
    }

    /// Raises the promise ceiling to at least `ballot`. Returns the batch that must be durable
    /// before a promise of `ballot` is sent.
    pub(crate) fn raise_ceiling(&mut self, ballot: Ballot) -> Result<u64, Rejection> {
        if ballot > self.table.facts.ceiling {
            let lead = self.clock.wall_micros() + CEILING_LEAD_MICROS;
            let time = HybridTime::from_micros(lead).max(ballot.time);
            self.record(&Record::Ceiling(Ballot::ceiling(ballot.generation, time)), true)?;
        }
        assert!(
            ballot <= self.table.facts.ceiling,
            "no promise exceeds the ceiling, which replaces all promises after a restart"
        );
        Ok(self.table.ceiling_basis)
    }

    /// Whether this is a counting drive. For a single key, use [`Self::counts_for`].
    pub fn counts(&self) -> bool {
        self.table.facts.standing == Standing::Counting
    }

    /// Whether the drive's replies about `key` count towards a read quorum. They do not while any
    /// register of the key is in a corrupt range that is not refilled yet (INV-FILL-1).
    pub(crate) fn counts_for(&self, key: &[u8]) -> bool {
        let corruption = self.table.layers.corruption();
        let hidden = || corruption.first_unfilled_in(key, prefix_end(key).as_deref()).is_some();
        self.counts() && (corruption.is_empty() || !hidden())
    }

    /// Rejects the request if the drive is still joining its set, except for the requests that
    /// joining needs. Such a drive has no floor yet, so it could contradict promises that it has
    /// forgotten.
    pub(crate) fn check_joined(&self, request: &DriveRequest) -> Result<(), Rejection> {
        use DriveRequest::{Facts, Member};
        let may =
            matches!(request, Facts | Member(MemberRequest::Membership | MemberRequest::Begin(_)));
        if may || self.table.facts.standing != Standing::Joining {
            return Ok(());
        }
        let message = "it is new in its set, and the other drives have not admitted it yet";
        Err(Rejection::Failed(ErrorClass::Unavailable, message.to_owned()))
    }
}
