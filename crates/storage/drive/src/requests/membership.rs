//! [`DriveMembership`]: the drive as a member of its set. Set epochs and their documents, the way from joining to counting, and ranges
//! that rot hid, which the other drives fill (INV-MEMBER-1, INV-FILL-1).
//!
//! ```text
//! Joining --Begin: the others' floors--> Rebuilding --Rebuilt: nothing is missing--> Counting
//! ```

use holdfast_drive_api::{
    Begin, DriveReply, Filled, Issue, Issued, MemberReply, MemberRequest, Standing, rot::RANGES_MAX,
};
use holdfast_register::{Refusal, decide::newer_stamp};
use holdfast_types::{Ballot, ErrorClass, SetEpoch};

use crate::{
    log::record::Record,
    state::{
        core::Core,
        decision::{BasisBatch, DriveDecision, Rejection},
    },
};

use super::Decide;

/// Bytes of a membership document at most: 16 drives with the longest paths.
const MEMBERSHIP_BYTES_MAX: usize = 256 << 10;

/// What the drive keeps of its membership beside its table.
#[derive(Default)]
pub(crate) struct DriveMembership {
    /// The epoch of the document adopted in this open: another document of the same epoch is
    /// refused, for two deciders may have met.
    document_epoch: SetEpoch,
}

impl DriveMembership {
    /// Decides a request about how drives come and go.
    pub fn decide(
        &mut self,
        core: &mut Core,
        request: &MemberRequest,
        basis: &mut BasisBatch,
    ) -> DriveDecision {
        match request {
            MemberRequest::Issue(issue) => self.issue(core, issue, basis),
            MemberRequest::Membership => {
                basis.add(core.table.epoch_basis);
                Ok(DriveReply::Member(MemberReply::Membership {
                    epoch: core.table.facts.set_epoch,
                    document: core.table.membership.clone(),
                    standing: core.table.facts.standing,
                    unfilled: unfilled(core) as u32,
                }))
            }
            MemberRequest::Begin(begin) => self.begin_rebuild(core, begin, basis),
            MemberRequest::Rebuilt(epoch) => rebuilt(core, *epoch, basis),
            MemberRequest::Ranges => {
                let ranges = core.table.layers.rot().all().to_vec();
                Ok(DriveReply::Member(MemberReply::Ranges(ranges)))
            }
            MemberRequest::Fill(issue) => self.fill(core, issue, basis),
            MemberRequest::Filled(ranges) => filled(core, ranges, basis),
            MemberRequest::ListIndex(list) => list.decide(core, basis),
            MemberRequest::RepairPart(repair) => repair.decide(core, basis),
        }
    }

    /// Adopts a membership. A newer epoch than the drive's, or the document of the one it has by
    /// number only.
    fn adopt(
        &mut self,
        core: &mut Core,
        issue: &Issue,
        basis: &mut BasisBatch,
    ) -> Result<(), Rejection> {
        if issue.membership.len() > MEMBERSHIP_BYTES_MAX {
            return Err(Rejection::invalid("issue: the membership document is too long"));
        }
        let current = core.table.facts.set_epoch;
        let differs = core.table.membership != issue.membership;
        if issue.epoch < current || (issue.epoch == self.document_epoch && differs) {
            return Err(Refusal::SetOutdated { current }.into());
        }
        if issue.epoch > current || differs {
            core.adopt_epoch(issue.epoch, issue.membership.clone())?;
        }
        self.document_epoch = issue.epoch;
        basis.add(core.table.epoch_basis);
        Ok(())
    }

    /// One step: the epoch, and the highest ballots as of it. The answer waits for its record.
    fn issue(&mut self, core: &mut Core, issue: &Issue, basis: &mut BasisBatch) -> DriveDecision {
        self.adopt(core, issue, basis)?;
        let (table, facts) = (&core.table, &core.table.facts);
        Ok(DriveReply::Member(MemberReply::Issued(Issued {
            floor: core.promises.highest().max(table.highest).max(facts.floor),
            purge_floor: facts.purge_floor,
            buckets: table.buckets.values().map(|known| known.stamp).collect(),
        })))
    }

    /// The standing comes last: a crash before it leaves a joining drive, which begins again.
    fn begin_rebuild(
        &mut self,
        core: &mut Core,
        begin: &Begin,
        basis: &mut BasisBatch,
    ) -> DriveDecision {
        self.adopt(core, &begin.issue, basis)?;
        if core.table.facts.standing != Standing::Joining {
            return Ok(DriveReply::Done);
        }
        for stamp in &begin.collected.buckets {
            let known = core.table.buckets.get(&stamp.id).map(|known| known.stamp);
            if let Some(newer) = newer_stamp(known, *stamp) {
                core.record(&Record::Bucket(newer), true)?;
            }
        }
        let (floor, purge_floor) = (begin.collected.floor, begin.collected.purge_floor);
        let stand = Record::Stand { standing: Standing::Rebuilding, floor, purge_floor };
        basis.add(core.record(&stand, true)?.batch);
        core.promises.floor = core.promises.floor.max(floor);
        Ok(DriveReply::Done)
    }

    /// Opens hidden ranges of registers (INV-FILL-1). One record: with the floor at which all is refused that
    /// was ever accepted or promised here, and with the position below which all is void.
    fn fill(&mut self, core: &mut Core, issue: &Issue, basis: &mut BasisBatch) -> DriveDecision {
        self.adopt(core, issue, basis)?;
        if core.table.layers.rot().to_open(issue.epoch).next().is_none() {
            return Ok(DriveReply::Done);
        }
        if core.table.layers.is_flushing() {
            // It holds slots of before, which are read without their position.
            let message = "fill: a memtable is being written; retry";
            return Err(Rejection::Failed(ErrorClass::Overloaded, message.to_owned()));
        }
        let known = core.table.highest.max(core.table.facts.floor);
        let floor = core.promises.highest().max(known);
        basis.add(match core.keeps_intact_keys() {
            true => open_with_intact_keys(core, issue.epoch, floor)?,
            false => core.record(&Record::Fill { epoch: issue.epoch, floor }, true)?.batch,
        });
        core.promises.floor = core.promises.floor.max(floor);
        // What it accepted in these ranges it does not have any more (INV-REG-4).
        core.promises.forget_all(core.now());
        core.rechecks.cancel_all();
        Ok(DriveReply::Done)
    }
}

/// Raises the floor, and then opens the ranges (INV-FILL-3). Returns the batch that does so.
fn open_with_intact_keys(
    core: &mut Core,
    epoch: SetEpoch,
    floor: Ballot,
) -> Result<u64, Rejection> {
    let Some(opened) = core.saved.opened(core.table.layers.rot().to_open(epoch)) else {
        let message = "it is still copying the intact keys of its corrupt ranges; retry later";
        return Err(Rejection::Failed(ErrorClass::Overloaded, message.to_owned()));
    };
    let facts = core.table.facts;
    let stand = Record::Stand { standing: facts.standing, floor, purge_floor: facts.purge_floor };
    core.record(&stand, true)?;
    Ok(core.record(&Record::Filled(opened), true)?.batch)
}

/// Ranges of registers that are hidden or open.
fn unfilled(core: &Core) -> usize {
    let ranges = core.table.layers.rot().all().iter();
    ranges.filter(|range| range.is_of_registers() && range.is_unfilled()).count()
}

/// The set has changed since the proof was begun: it may have missed something.
fn check_proof(core: &Core, epoch: SetEpoch) -> Result<(), Rejection> {
    let current = core.table.facts.set_epoch;
    if epoch < current { Err(Refusal::SetOutdated { current }.into()) } else { Ok(()) }
}

fn rebuilt(core: &mut Core, epoch: SetEpoch, basis: &mut BasisBatch) -> DriveDecision {
    check_proof(core, epoch)?;
    let facts = core.table.facts;
    if facts.standing == Standing::Rebuilding {
        let (floor, purge_floor) = (facts.floor, facts.purge_floor);
        let stand = Record::Stand { standing: Standing::Counting, floor, purge_floor };
        basis.add(core.record(&stand, true)?.batch);
    }
    Ok(DriveReply::Done)
}

/// Open ranges count from now on.
fn filled(core: &mut Core, filled: &Filled, basis: &mut BasisBatch) -> DriveDecision {
    check_proof(core, filled.epoch)?;
    if filled.ranges.len() > RANGES_MAX {
        return Err(Rejection::invalid("filled: there are not so many ranges"));
    }
    // Of the others the drive finds out by itself.
    let ranges = filled.ranges.iter().filter(|range| range.is_of_registers()).cloned().collect();
    basis.add(core.record(&Record::Filled(ranges), true)?.batch);
    Ok(DriveReply::Done)
}
