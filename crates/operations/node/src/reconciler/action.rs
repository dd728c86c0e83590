//! Decides what to do about a seat. The decisions are pure functions.
//!
//! They depend on the seat's state, the layout, an operator's pending command and the contents of
//! the seat's directory. Some also need the contents of the directories of all nodes.
//!
//! | The seat | Action |
//! |---|---|
//! | serves, but its identity file is gone or names another drive | close the drive |
//! | serves a drive not yet admitted to its set | have the set admit it; the engine rebuilds it |
//! | has an amnesic drive | set its files aside and replace it, if the set can spare it |
//! | has a replaced drive, and that drive's successor was last here | as for an amnesic drive |
//! | has had bad sectors for long | as for an amnesic drive, once the rest of its set is healthy |
//! | is blank, or has only leftover files | replace a drive that is in no directory, if any |
//! | is blank, and the missing drive is its set's only one | report it; an operator decides |
//! | has no disk, is hidden by a mount, or is inaccessible | report it; open it when it is back |
//! | has a drive that failed to open | retry with growing pauses, unless the cause is lasting |
//! | has a drive of another cluster | report it, and leave it alone (`late_disks`) |
//! | has a drive that was last on another node | open it, unless another directory has it too |
//!
//! INV-MEMBER-4: a drive serves on one node at a time. The node that last opened a drive reopens it
//! without querying its peers. Any other node opens it only if no node that responds has it in
//! another directory, and the previous node either responds or has been unreachable for long.

use holdfast_drive::{
    DriveFault,
    host::supervisor::{SeatProblem, SeatReport},
};
use holdfast_drive_api::Standing;
use holdfast_placement::Layout;
use holdfast_types::{ClusterId, DriveId, DriveState, NodeIndex, SetIndex};

use crate::{
    drives::{directory_contents::DirectoryContents, incarnations::Incarnations},
    reconciler::{
        desired_state::{DesiredState, TAKEN_OFFLINE},
        drive_inventory::DriveInventory,
        late_disks,
    },
};

/// The status of a drive that the cluster has replaced.
const REPLACED: &str = "it was replaced while it was offline; run `adminctl drive replace` to \
                        move its files aside and add it as a new drive";

/// The reconciler's decision about a seat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SeatAction {
    /// Leave the seat as it is.
    Nothing,
    /// Find out what the directories of all nodes contain, and decide again.
    SurveyAllNodes,
    /// Only report a problem, because this node cannot fix it. The text has the cause and the fix.
    Explain(String),
    /// As `Explain`, for a drive that has lost writes and has the only copy of its data.
    AwaitAccept(String),
    /// Close the drive: its files are gone or were exchanged, the cluster has replaced it, or an
    /// operator took it offline.
    Fail {
        /// The drive that serves in the seat.
        drive: DriveId,
        /// Its state from now on.
        state: DriveState,
        /// The cause and the fix, in one line.
        reason: String,
    },
    /// Create a new drive in the seat, which takes over the slot of `gone`.
    Replace {
        /// The set that has the slot.
        set: SetIndex,
        /// The drive that has the slot.
        gone: DriveId,
        /// Whether files have to be moved aside first.
        set_aside: bool,
    },
    /// Open the drive that is in the directory.
    Reseat(DriveId),
    /// Retry a drive that failed to open for a reason that may be temporary, after a pause.
    OpenAgain(DriveId),
    /// Ask the other drives of the set to admit this joining drive.
    AdmitToSet(SetIndex, DriveId),
    /// Open a drive here that was last opened on the given node.
    TakeOver(DriveId, NodeIndex),
}

/// The facts that a decision is based on.
pub(crate) struct ObservedState<'a> {
    /// The layout, which says which drive has which slot.
    pub layout: &'a Layout,
    /// This node.
    pub me: NodeIndex,
    /// Where each drive was last opened.
    pub incarnations: &'a Incarnations,
    /// The directories of all nodes; `None` until [`SeatAction::SurveyAllNodes`] has requested
    /// them.
    pub inventory: Option<&'a DriveInventory>,
    /// Whether something was mounted over the seat's directory since its drive was opened there.
    pub is_covered: bool,
}

impl ObservedState<'_> {
    /// Decides what to do about a seat of this node. `standing` is the membership state that a
    /// serving drive reports, and `desired` is an operator's pending command.
    #[must_use]
    pub(crate) fn next_action(
        &self,
        seat: &SeatReport,
        found: &DirectoryContents,
        standing: Option<Standing>,
        desired: Option<DesiredState>,
    ) -> SeatAction {
        if seat.is_busy {
            return SeatAction::Nothing;
        }
        match (seat.serves, seat.drive, desired) {
            (true, Some(drive), Some(DesiredState::Offline)) => {
                let reason = TAKEN_OFFLINE.to_owned();
                SeatAction::Fail { drive, state: DriveState::Offline, reason }
            }
            (true, Some(drive), desired) => match self.layout.slot_of(drive) {
                Some((set, _)) if desired == Some(DesiredState::Replace) => {
                    SeatAction::Replace { set: set.index, gone: drive, set_aside: true }
                }
                _ => self.serving(drive, found, standing),
            },
            (_, _, Some(DesiredState::Offline)) => SeatAction::Nothing,
            (_, Some(drive), Some(DesiredState::Online)) => SeatAction::Reseat(drive),
            (_, Some(gone), Some(DesiredState::Replace)) => {
                match self.layout.slot_of(gone) {
                    Some((set, _)) => SeatAction::Replace { set: set.index, gone, set_aside: true },
                    // The drive has lost its slot since the command, but its files may still be
                    // there.
                    None => self.vacant(&seat.path, *found != DirectoryContents::Blank),
                }
            }
            _ => self.silent(seat, found),
        }
    }

    /// Decides about a seat whose drive serves.
    fn serving(
        &self,
        drive: DriveId,
        found: &DirectoryContents,
        standing: Option<Standing>,
    ) -> SeatAction {
        let fail = |reason: String| SeatAction::Fail { drive, state: DriveState::Faulty, reason };
        match found {
            DirectoryContents::Formatted { drive: there, .. } if *there == drive => {
                match self.layout.slot_of(drive) {
                    Some((set, _)) if standing == Some(Standing::Joining) => {
                        SeatAction::AdmitToSet(set.index, drive)
                    }
                    Some(_) => SeatAction::Nothing,
                    None => fail(REPLACED.to_owned()),
                }
            }
            DirectoryContents::Formatted { cluster, .. } if self.is_late(*cluster) => {
                fail(late_disks::tell(*cluster))
            }
            DirectoryContents::Formatted { drive: there, .. } => fail(format!(
                "its directory now contains drive {there}; mount the correct file system"
            )),
            DirectoryContents::Blank
            | DirectoryContents::Proposed(_)
            | DirectoryContents::Remains => fail("it was wiped while it was online".to_owned()),
            DirectoryContents::Missing(why) => fail(format!("it has disappeared: {why}")),
            // If the device is failing, the drive's own reads and writes report that.
            DirectoryContents::Unusable(_) => SeatAction::Nothing,
        }
    }

    /// Whether a disk of another cluster, `found`, was mounted over this seat's drive.
    fn is_late(&self, found: ClusterId) -> bool {
        self.is_covered && found != self.layout.cluster
    }

    /// Decides about a seat in which no drive serves.
    fn silent(&self, seat: &SeatReport, found: &DirectoryContents) -> SeatAction {
        match found {
            DirectoryContents::Blank => self.vacant(&seat.path, false),
            DirectoryContents::Remains => self.vacant(&seat.path, true),
            DirectoryContents::Formatted { drive, cluster, .. }
                if *cluster == self.layout.cluster =>
            {
                match self.incarnations.place_of(self.layout, *drive) {
                    Some((last, _)) => self.member(seat, *drive, last),
                    None => self.former_member(&seat.path),
                }
            }
            DirectoryContents::Formatted { cluster, .. } if self.is_late(*cluster) => {
                SeatAction::Explain(late_disks::tell(*cluster))
            }
            DirectoryContents::Formatted { cluster, .. } => {
                let (path, expected) = (seat.path.clone(), self.layout.cluster);
                let foreign = DriveFault::Foreign { path, found: *cluster, expected };
                SeatAction::Explain(foreign.to_string())
            }
            DirectoryContents::Missing(why) | DirectoryContents::Unusable(why) => {
                SeatAction::Explain(why.clone())
            }
            // The node has tried to form another cluster, and a peer has refused that.
            DirectoryContents::Proposed(other) if other.layout.cluster != self.layout.cluster => {
                self.vacant(&seat.path, true)
            }
            DirectoryContents::Proposed(_) => SeatAction::Nothing,
        }
    }

    /// Decides about a drive of the layout that is in this seat but does not serve. It was last
    /// opened on the node `last`.
    fn member(&self, seat: &SeatReport, drive: DriveId, last: NodeIndex) -> SeatAction {
        let is_amnesic = seat.problem == SeatProblem::Amnesic && seat.drive == Some(drive);
        match last == self.me {
            true if is_amnesic => {}
            true if seat.drive == Some(drive) => {
                return match seat.problem {
                    // The directory was blank before, and its file system has been mounted since.
                    SeatProblem::Blank => SeatAction::Reseat(drive),
                    SeatProblem::Lasting => SeatAction::Nothing,
                    SeatProblem::Other | SeatProblem::Amnesic | SeatProblem::Unread => {
                        SeatAction::OpenAgain(drive)
                    }
                };
            }
            true => return SeatAction::Reseat(drive),
            false => {}
        }
        let Some(inventory) = self.inventory else { return SeatAction::SurveyAllNodes };
        let before = &self.layout.nodes[last.get()].url;
        if let Some((node, path)) = inventory.directory_of(drive, (self.me, &seat.path)) {
            let node = &self.layout.nodes[node.get()].url;
            return SeatAction::Explain(format!(
                "drive {drive} is both in this directory and in {node}{path}; a copy of a drive \
                 must never be used, so remove one of them"
            ));
        }
        match (last == self.me, self.layout.slot_of(drive)) {
            (_, None) => SeatAction::Nothing,
            (true, Some((set, _))) if set.drives.len() == 1 => SeatAction::AwaitAccept(format!(
                "drive {drive} has lost part of its data, and no other copy exists, so its files \
                 are left untouched; `adminctl drive accept` uses them as they are, and `adminctl \
                 drive replace` moves them aside and starts with an empty drive"
            )),
            (true, Some((set, _))) => {
                SeatAction::Replace { set: set.index, gone: drive, set_aside: true }
            }
            (false, _) if is_amnesic => SeatAction::Explain(format!(
                "this is an outdated copy of drive {drive}, which was later opened at {before}; \
                 move that one here and run `adminctl drive online`, or run `adminctl drive \
                 replace` to move these files aside and add a new drive; after a restore from a \
                 backup, run `adminctl drive accept --restored`"
            )),
            (false, _)
                if inventory.silent().any(|node| node == last) && !inventory.is_timed_out =>
            {
                SeatAction::Explain(format!(
                    "drive {drive} was last at {before}, which is unreachable; if it stays \
                     unreachable, the drive comes online here within a minute"
                ))
            }
            _ => SeatAction::TakeOver(drive, last),
        }
    }

    /// Decides about a drive that the cluster has replaced. If it is in the directory where its
    /// replacement was last opened, the directory was restored to a snapshot from before the
    /// replacement.
    fn former_member(&self, path: &str) -> SeatAction {
        let was_here = |drive| {
            let last = self.incarnations.place_of(self.layout, drive);
            last.is_some_and(|(node, last)| node == self.me && last == path)
        };
        let has_peers =
            |drive| self.layout.slot_of(drive).is_some_and(|(set, _)| set.drives.len() > 1);
        match self.vacant(path, true) {
            SeatAction::SurveyAllNodes => SeatAction::SurveyAllNodes,
            action @ SeatAction::Replace { gone, .. } if was_here(gone) && has_peers(gone) => {
                action
            }
            _ => SeatAction::Explain(REPLACED.to_owned()),
        }
    }

    /// Decides about a directory without a drive.
    fn vacant(&self, path: &str, set_aside: bool) -> SeatAction {
        let Some(inventory) = self.inventory else { return SeatAction::SurveyAllNodes };
        let missing = inventory.missing_for((self.me, path), self.layout, self.incarnations);
        let Some((set, at)) = missing else {
            let free = "the directory is empty, but no drive is missing: every drive is in another \
                 directory";
            return SeatAction::Explain(free.to_owned());
        };
        let gone = set.drives[at].drive;
        // INV-MEMBER-5: nothing can rebuild a set's only drive. If its slot is being rebuilt, an
        // operator has given the data up already.
        if set.drives.len() == 1 && !set.drives[at].rebuilding {
            return SeatAction::Explain(format!(
                "the drive is not in {path}, and no other drive has its objects; mount its disk or \
                 a copy of it there, or give the objects up with `adminctl drive replace {gone}`"
            ));
        }
        let last = self.incarnations.place_of(self.layout, gone).map_or(self.me, |(last, _)| last);
        let url = |node: NodeIndex| &self.layout.nodes[node.get()].url;
        if inventory.silent().any(|node| node == last) {
            return SeatAction::Explain(format!(
                "drive {gone} was last at {}, which is unreachable; start that node, move the \
                 drive here, or declare it lost with `adminctl set recover`",
                url(last)
            ));
        }
        match inventory.silent().next().filter(|_| !inventory.is_timed_out) {
            Some(node) => SeatAction::Explain(format!(
                "drive {gone} may have been moved to {}, which is unreachable; if it stays \
                 unreachable, a new drive replaces it within a minute",
                url(node)
            )),
            None => SeatAction::Replace { set: set.index, gone, set_aside },
        }
    }
}

#[cfg(test)]
mod tests;
