//! The requests of `adminctl drive accept`, which go to all drives of a set. After drives have lost
//! acknowledged writes, a quorum proves nothing, because any one drive may be the only one that has
//! a write.

use std::collections::BTreeMap;

use holdfast_drive_api::{
    CorruptRange, DriveReply, DriveRequest, DriveResult, Issue, Issued, MemberReply, MemberRequest,
};
use holdfast_engine_api::StoreError;
use holdfast_placement::SetLayout;
use holdfast_register::HolderMask;

use crate::{drives::describe, set::Set};

/// Builds the request for the drive in a slot.
pub(super) type RequestFor<'a> = &'a (dyn Fn(usize) -> DriveRequest + Sync);

/// The drives of a set whose loss is being accepted.
#[derive(Clone, Copy)]
pub(super) struct AllDrives<'a> {
    pub(super) set: &'a Set,
    /// The slots whose directories were empty when the command began.
    pub(super) empty: HolderMask,
}

impl AllDrives<'_> {
    /// Whether the drive in a slot is new, so that a rebuild brings it up to date.
    pub(super) fn is_new(self, slot: usize) -> bool {
        self.empty.has(slot as u8) || self.set.drives.slot(slot).rebuilding
    }

    pub(super) async fn send(self, request: RequestFor<'_>) -> Vec<(usize, DriveResult)> {
        let drives = &self.set.drives;
        let requests = (0..usize::from(drives.n())).map(|slot| (slot, request(slot))).collect();
        drives.ask_slots(requests).await
    }

    /// The replies by slot. Fails unless every drive but the new ones has carried the request out.
    pub(super) async fn ask(
        self,
        request: RequestFor<'_>,
    ) -> Result<Vec<(usize, DriveReply)>, StoreError> {
        self.replies(self.send(request).await)
    }

    pub(super) fn replies(
        self,
        results: Vec<(usize, DriveResult)>,
    ) -> Result<Vec<(usize, DriveReply)>, StoreError> {
        let mut replies = Vec::new();
        let mut failures = Vec::new();
        for (slot, result) in results {
            match result {
                Ok(reply) => replies.push((slot, reply)),
                Err(error) => failures.push((slot, describe(&error))),
            }
        }
        self.check(&failures).map(|()| replies)
    }

    /// Fails if a drive that is not new has not replied.
    pub(super) fn check_replied(
        self,
        has_replied: impl Fn(usize) -> bool,
    ) -> Result<(), StoreError> {
        let silent = (0..usize::from(self.set.drives.n())).filter(|slot| !has_replied(*slot));
        self.check(&silent.map(|slot| (slot, "no response".to_owned())).collect::<Vec<_>>())
    }

    /// Fails if a drive that is not new is among the `failures`.
    pub(super) fn check(self, failures: &[(usize, String)]) -> Result<(), StoreError> {
        let drives = &self.set.drives;
        let have = drives.n() - failures.len() as u8;
        match failures.iter().filter(|(slot, _)| !self.is_new(*slot)).count() as u8 {
            0 => Ok(()),
            needed => Err(drives.below_quorum(have + needed, have, failures)),
        }
    }
}

pub(super) fn issue_of(membership: &SetLayout) -> Issue {
    let SetLayout { index, epoch, .. } = *membership;
    // Drives have no membership document for the first epoch, and would refuse one.
    let document = if epoch.0 == 0 { Vec::new() } else { membership.to_bytes() };
    Issue { set: index, epoch, membership: document.into() }
}

/// The floors and bucket stamps of the drives that respond, by slot.
pub(super) async fn tables(set: &Set) -> BTreeMap<usize, Issued> {
    let results = set.drives.ask_members(MemberRequest::Issue(issue_of(&set.membership()))).await;
    let table = |(slot, result)| match result {
        Ok(DriveReply::Member(MemberReply::Issued(table))) => Some((slot, table)),
        _ => None,
    };
    results.into_iter().filter_map(table).collect()
}

/// For each drive that responds, by slot, its corrupt ranges of registers that are not yet restored
/// from the other drives.
pub(super) async fn unfilled_ranges(set: &Set) -> BTreeMap<usize, Vec<CorruptRange>> {
    let mut found = BTreeMap::new();
    for (slot, result) in set.drives.ask_members(MemberRequest::Ranges).await {
        if let Ok(DriveReply::Member(MemberReply::Ranges(mut ranges))) = result {
            ranges.retain(|range| range.is_of_registers() && range.is_unfilled());
            found.insert(slot, ranges);
        }
    }
    found
}
