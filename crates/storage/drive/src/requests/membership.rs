//! [`DriveMembership`]: the requests that concern the drive as a member of its set. They install
//! set epochs, take a new drive from joining to counting (INV-MEMBER-1), and begin and end the
//! refill of corrupt ranges (INV-FILL-1). A new drive's *standing* changes as follows:
//!
//! ```text
//! Joining --Begin: takes the others' floors--> Rebuilding --Rebuilt: lacks nothing--> Counting
//! ```
//!
//! `lsm::corruption` defines when a corrupt range is *hidden*, *open*, *filled* or *silent*.

use holdfast_drive_api::{
    Begin, DriveReply, Filled, Issue, Issued, MemberReply, MemberRequest, Standing,
    corruption::RANGES_MAX,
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

/// The maximum size of a membership document, which is enough for 16 drives with the longest paths.
const MEMBERSHIP_BYTES_MAX: usize = 256 << 10;

/// The membership state that exists only in memory. The durable part is in the drive's `Table`.
#[derive(Default)]
pub(crate) struct DriveMembership {
    /// The epoch of the last document that was adopted since the drive opened. A different document
    /// with the same epoch is refused, because two nodes may have changed the membership at once.
    document_epoch: SetEpoch,
}

impl DriveMembership {
    /// Decides a request about membership, rebuilding or refilling.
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
                let ranges = core.table.layers.corruption().all().to_vec();
                Ok(DriveReply::Member(MemberReply::Ranges(ranges)))
            }
            MemberRequest::Fill(issue) => self.fill(core, issue, basis),
            MemberRequest::Filled(ranges) => filled(core, ranges, basis),
            MemberRequest::ListIndex(list) => list.decide(core, basis),
            MemberRequest::RepairPart(repair) => repair.decide(core, basis),
        }
    }

    /// Adopts a membership document. The document is refused if its epoch is older than the
    /// drive's. It is also refused if the drive has adopted a different document for the same epoch
    /// since opening.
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

    /// Adopts a membership and, in the same atomic step, reports the drive's highest ballots. The
    /// reply waits until the epoch is durable.
    fn issue(&mut self, core: &mut Core, issue: &Issue, basis: &mut BasisBatch) -> DriveDecision {
        self.adopt(core, issue, basis)?;
        let (table, facts) = (&core.table, &core.table.facts);
        Ok(DriveReply::Member(MemberReply::Issued(Issued {
            floor: core.promises.highest().max(table.highest).max(facts.floor),
            purge_floor: facts.purge_floor,
            buckets: table.buckets.values().map(|known| known.stamp).collect(),
        })))
    }

    /// Gives a joining drive the bucket stamps and floors that the other drives reported. The new
    /// standing is logged last, so an interrupted request leaves the drive joining, and can be
    /// repeated.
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

    /// Opens the hidden ranges of registers for a refill (INV-FILL-1). This voids their outdated
    /// records, and raises the floor to the highest ballot that the drive ever accepted or
    /// promised.
    fn fill(&mut self, core: &mut Core, issue: &Issue, basis: &mut BasisBatch) -> DriveDecision {
        self.adopt(core, issue, basis)?;
        if core.table.layers.corruption().to_open(issue.epoch).next().is_none() {
            return Ok(DriveReply::Done);
        }
        if core.table.layers.is_flushing() {
            // The items of the memtable that is being flushed have no log position, so the drive
            // could not treat them as void.
            let message = "fill: a memtable is being written; retry";
            return Err(Rejection::Failed(ErrorClass::Overloaded, message.to_owned()));
        }
        let known = core.table.highest.max(core.table.facts.floor);
        let floor = core.promises.highest().max(known);
        basis.add(open_with_intact_keys(core, issue.epoch, floor)?);
        core.promises.floor = core.promises.floor.max(floor);
        // The drive has lost entries in these ranges, and must not report their accepts
        // (INV-REG-4).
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
    let Some(opened) = core.saved.opened(core.table.layers.corruption().to_open(epoch)) else {
        let message = "it is still copying the intact keys of its corrupt ranges; retry later";
        return Err(Rejection::Failed(ErrorClass::Overloaded, message.to_owned()));
    };
    let facts = core.table.facts;
    let stand = Record::Stand { standing: facts.standing, floor, purge_floor: facts.purge_floor };
    core.record(&stand, true)?;
    Ok(core.record(&Record::Filled(opened), true)?.batch)
}

/// The number of corrupt ranges of registers that are hidden or open.
fn unfilled(core: &Core) -> usize {
    let ranges = core.table.layers.corruption().all().iter();
    ranges.filter(|range| range.is_of_registers() && range.is_unfilled()).count()
}

/// Checks a request that claims that the drive lacks nothing. `epoch` is the set epoch at which the
/// sender began to verify that claim. If the epoch has risen since, the request is refused, because
/// the sender may have missed writes.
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

/// Marks open ranges as filled, so that the drive's replies about them count again.
fn filled(core: &mut Core, filled: &Filled, basis: &mut BasisBatch) -> DriveDecision {
    check_proof(core, filled.epoch)?;
    if filled.ranges.len() > RANGES_MAX {
        return Err(Rejection::invalid("filled: there are not so many ranges"));
    }
    // The drive fills the ranges of shard locations and pending items by itself.
    let ranges = filled.ranges.iter().filter(|range| range.is_of_registers()).cloned().collect();
    basis.add(core.record(&Record::Filled(ranges), true)?.batch);
    Ok(DriveReply::Done)
}
