//! Whether a request may be decided at all: its set epoch, its bucket, and how the drive stands in its set.

use holdfast_drive_api::{DriveRequest, MemberRequest, Scope, Standing};
use holdfast_register::{DriveContext, decide};
use holdfast_types::{Ballot, BucketPhase, ErrorClass, HybridTime, SetEpoch, limits};

use crate::{log::record::Record, lsm::layers::prefix_end};

use super::{
    core::Core,
    decision::{BasisBatch, Rejection},
};

/// How far the promise ceiling leads the clock: half the skew bound, so that after a restart writers
/// with good clocks get above it within their retries.
const CEILING_LEAD_MICROS: u64 = limits::CLOCK_SKEW_MICROS_MAX / 2;

impl Core {
    /// The facts that decisions on a request rest on.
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

    /// Checks the scope of a request, and installs its bucket stamp first when it is newer.
    pub fn admit(
        &mut self,
        scope: &Scope,
        write: bool,
        basis: &mut BasisBatch,
    ) -> Result<(), Rejection> {
        self.meet_epoch(scope.set_epoch, basis)?;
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

    /// Adopts the epoch of a request that is ahead: from here on older ones are refused. Without it
    /// what one drive refuses could still be chosen by others (INV-MEMBER-1).
    fn meet_epoch(&mut self, asked: SetEpoch, basis: &mut BasisBatch) -> Result<(), Rejection> {
        if asked > self.table.facts.set_epoch {
            self.adopt_epoch(asked, bytes::Bytes::new())?;
        }
        basis.add(self.table.epoch_basis);
        Ok(())
    }

    /// Adopts an epoch, with its membership document when that is known.
    pub(crate) fn adopt_epoch(
        &mut self,
        epoch: SetEpoch,
        membership: bytes::Bytes,
    ) -> Result<(), Rejection> {
        assert!(epoch >= self.table.facts.set_epoch, "epochs only rise (INV-MEMBER-1)");
        self.record(&Record::Member { epoch, membership }, true)?;
        Ok(())
    }

    /// Makes sure that the ceiling covers a promise; returns the batch that the promise waits for.
    pub(crate) fn raise_ceiling(&mut self, ballot: Ballot) -> Result<u64, Rejection> {
        if ballot > self.table.facts.ceiling {
            let lead = self.clock.wall_micros() + CEILING_LEAD_MICROS;
            let time = HybridTime::from_micros(lead).max(ballot.time);
            self.record(&Record::Ceiling(Ballot::ceiling(ballot.generation, time)), true)?;
        }
        assert!(
            ballot <= self.table.facts.ceiling,
            "after a restart the ceiling stands for every promise"
        );
        Ok(self.table.ceiling_basis)
    }

    /// Whether its answers count, where rot hid nothing.
    pub fn counts(&self) -> bool {
        self.table.facts.standing == Standing::Counting
    }

    /// Whether its answers about a key count: it stands so, and no register of it lies in a range that is
    /// still to be filled (INV-FILL-1).
    pub(crate) fn counts_for(&self, key: &[u8]) -> bool {
        let rot = self.table.layers.rot();
        let hidden = || rot.first_unfilled_in(key, prefix_end(key).as_deref()).is_some();
        self.counts() && (rot.is_empty() || !hidden())
    }

    /// A joining drive has no floor: whatever it said could contradict what it forgot.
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
