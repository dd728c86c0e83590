//! Filling the ranges of a drive that rot hid (INV-FILL-1): a rebuild of these registers alone, while
//! the drive counts for all others.
//!
//! ```text
//! 1 renew   the set's epoch, newer than all the drive forgot; the others adopt it    crash: done again
//! 2 open    the drive voids what it holds there, and accepts above its floor         crash: it is open
//! 3 all     what the others hold is settled and installed                            crash: what is there is there
//! 4 proof   everything once more, R counting others showing every register           crash: again from 3
//! 5 filled  the drive counts there, too
//! ```

use std::sync::Arc;

use holdfast_drive_api::{DriveReply, Filled, Gap, Issue, MemberReply, MemberRequest, RotRange};
use holdfast_engine_api::StoreError;
use holdfast_jobs::WorkerError;
use holdfast_types::SetEpoch;

use crate::{background::worker_error, set::membership::MembersOf};

use super::{Rebuild, plan::RebuildPass};

impl Rebuild {
    /// All steps; the number of ranges that are still to be filled.
    pub(super) async fn fill(self: &Arc<Self>) -> Result<usize, WorkerError> {
        if self.set.drives.n() == 1 {
            let why = "a set with one drive has no other drive to restore from";
            return Err(WorkerError::Waiting(why.to_owned()));
        }
        let open = self.open().await.map_err(worker_error)?;
        let gap = |range: &RotRange| Gap { first: range.start.clone(), end: range.behind() };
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

    /// The open ranges, after those that were hidden have been opened (steps 1 and 2).
    async fn open(&self) -> Result<Vec<RotRange>, StoreError> {
        self.note(|view| "listing corrupt key ranges".clone_into(&mut view.phase));
        let mut ranges = self.ranges().await?;
        let hidden = ranges.iter().filter(|range| range.is_hidden());
        if let Some(older) = hidden.map(|range| range.epoch).max() {
            self.order(older).await?;
            ranges = self.ranges().await?;
        }
        Ok(ranges.into_iter().filter(|range| !range.is_hidden() && range.is_unfilled()).collect())
    }

    /// An epoch newer than `older`, adopted by min(W, n - 1) others before the drive opens anything: a writer that
    /// holds an acceptance that the drive forgot does not complete a quorum with it any more.
    async fn order(&self, older: SetEpoch) -> Result<(), StoreError> {
        let membership = MembersOf(&self.set).renew(older, self.slots[0]).await?;
        let (epoch, bytes) = (membership.epoch, membership.to_bytes().into());
        let issue = Issue { set: self.set.index(), epoch, membership: bytes };
        self.ask(self.slots[0], MemberRequest::Fill(issue)).await.map(drop)
    }

    /// The drive's ranges of registers.
    async fn ranges(&self) -> Result<Vec<RotRange>, StoreError> {
        match self.ask(self.slots[0], MemberRequest::Ranges).await? {
            DriveReply::Member(MemberReply::Ranges(mut ranges)) => {
                ranges.retain(RotRange::is_of_registers);
                Ok(ranges)
            }
            _ => Err(StoreError::Internal {
                message: "corrupt key ranges: unexpected reply".to_owned(),
            }),
        }
    }
}
