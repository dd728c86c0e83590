//! Refills the corrupt key ranges of a drive (INV-FILL-1). This is a rebuild of those ranges alone,
//! and the drive keeps counting towards read quorums for all other keys.
//!
//! The *proof* is the last pass of a rebuild, which checks that nothing is missing.
//!
//! A range is *hidden* until its refill begins, and then *open* until it is filled.
//!
//! 1. The set gets a new epoch, which the other drives adopt. It is higher than every epoch under
//!    which the drive accepted its lost entries.
//! 2. The drive opens the ranges. It voids its outdated records there, and accepts writes above its
//!    floor.
//! 3. The entries that the other drives hold in the ranges are settled and installed.
//! 4. The proof compares the ranges again, with min(R, n - 1) other counting drives for each key.
//! 5. The drive counts for the ranges again.
//!
//! After a crash, the refill starts at step 1 if a range is still hidden, and otherwise at step 3.
//! Installed entries are kept.

use std::sync::Arc;

use holdfast_drive_api::{
    CorruptRange, DriveReply, Filled, Gap, Issue, MemberReply, MemberRequest,
};
use holdfast_engine_api::StoreError;
use holdfast_jobs::WorkerError;
use holdfast_types::SetEpoch;

use crate::{background::worker_error, set::membership::SetMembership};

use super::{Rebuild, plan::RebuildPass};

impl Rebuild {
    /// Runs all steps. Returns the number of ranges that still have to be filled.
    pub(super) async fn fill(self: &Arc<Self>) -> Result<usize, WorkerError> {
        if self.set.drives.n() == 1 {
            let why = "a set with one drive has no other drive to restore from";
            return Err(WorkerError::Waiting(why.to_owned()));
        }
        let open = self.open().await.map_err(worker_error)?;
        let gap = |range: &CorruptRange| Gap { first: range.start.clone(), end: range.end_key() };
        let gaps: Vec<Gap> = open.iter().map(gap).collect();
        self.note(|view| view.error.clear());
        self.progress.lock().begin_pass(RebuildPass::All);
        self.scan(RebuildPass::All, gaps.clone()).await.map_err(worker_error)?;
        let (epoch, failures) = self.prove(gaps, &mut None).await.map_err(worker_error)?;
        failures.check()?;
        let count = open.len();
        let filled = MemberRequest::Filled(Filled { epoch, ranges: open });
        self.ask(self.slots[0], filled).await.map_err(worker_error)?;
        let left = self.ranges().await.map_err(worker_error)?;
        let left = left.iter().filter(|range| range.is_unfilled()).count();
        let drive = self.drives[0];
        tracing::info!(%drive, ranges = count, left, "corrupt key ranges are restored");
        if left == 0 {
            self.all.finish_view(drive);
        }
        Ok(left)
    }

    /// Opens the hidden ranges (steps 1 and 2), and returns all open ones.
    async fn open(&self) -> Result<Vec<CorruptRange>, StoreError> {
        self.note(|view| "listing corrupt key ranges".clone_into(&mut view.phase));
        let mut ranges = self.ranges().await?;
        let hidden = ranges.iter().filter(|range| range.is_hidden());
        if let Some(older) = hidden.map(|range| range.epoch).max() {
            self.open_under_new_epoch(older).await?;
            ranges = self.ranges().await?;
        }
        Ok(ranges.into_iter().filter(|range| !range.is_hidden() && range.is_unfilled()).collect())
    }

    /// Makes min(W, n - 1) other drives adopt an epoch above `older`, and then tells the corrupt
    /// drive to open its ranges. After that, no writer can complete a quorum with an accept that
    /// the drive has forgotten.
    async fn open_under_new_epoch(&self, older: SetEpoch) -> Result<(), StoreError> {
        let membership = SetMembership(&self.set).renew(older, self.slots[0]).await?;
        let (epoch, bytes) = (membership.epoch, membership.to_bytes().into());
        let issue = Issue { set: self.set.index(), epoch, membership: bytes };
        self.ask(self.slots[0], MemberRequest::Fill(issue)).await.map(drop)
    }

    /// The drive's corrupt ranges of registers.
    async fn ranges(&self) -> Result<Vec<CorruptRange>, StoreError> {
        match self.ask(self.slots[0], MemberRequest::Ranges).await? {
            DriveReply::Member(MemberReply::Ranges(mut ranges)) => {
                ranges.retain(CorruptRange::is_of_registers);
                Ok(ranges)
            }
            _ => Err(StoreError::Internal {
                message: "corrupt key ranges: unexpected reply".to_owned(),
            }),
        }
    }
}
