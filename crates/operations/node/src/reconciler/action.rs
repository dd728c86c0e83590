//! Decides what is to be done about a seat, which is a folder for a drive. The decisions are pure functions of the
//! folder's contents and, where these do not tell enough, of the folders of all nodes.
//!
//! ```text
//! serves, its identity is gone or another's ----> closed
//! does not serve, amnesic ----------------------> set aside and replaced, if the set can spare it
//! a replaced drive, in its successor's place ---> the same
//! bad sectors keep it closed for long ----------> the same, once all others of its set are whole
//! does not serve, blank or remains -------------> the same for the drive that is missing, if one is
//! its disk is not mounted, or closed to us -----> told, and looked at again: served as soon as it is there
//! another file system hides it -----------------> the same
//! it is there, and did not open ----------------> opened again, after pauses that grow
//! a drive of another cluster -------------------> told, and left as it is ([`late_disks`])
//! serves, joining ------------------------------> taken in by the others: rebuilding (the engine's work)
//! a member that was last at another node -------> served here, unless it is in a folder there, too
//! ```
//!
//! INV-MEMBER-4: a drive is at one node at a time. A node opens a drive without asking where it was opened last.
//! Elsewhere it opens the drive only when no node that answers has it in a folder, and the node where it was last
//! answers or has been silent for long.

use holdfast_drive::{
    DriveFault,
    host::supervisor::{SeatReport, Trouble},
};
use holdfast_drive_api::Standing;
use holdfast_placement::Layout;
use holdfast_types::{ClusterId, DriveId, DriveState, NodeIndex, SetIndex};

use crate::{
    drives::{folder_contents::FolderContents, incarnations::Incarnations},
    reconciler::{
        desired_state::{DesiredState, TAKEN_OFFLINE},
        drive_inventory::DriveInventory,
        late_disks,
    },
};

/// What is said of a drive that the cluster gave up.
const REPLACED: &str = "it was replaced while it was offline; run `adminctl drive replace` to \
                        move its files aside and add it as a new drive";

/// What is to be done about a seat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SeatAction {
    /// Nothing.
    Nothing,
    /// The action depends on other folders, which have to be surveyed.
    LookAround,
    /// This node can do nothing. The text says what is wrong, and what somebody else can do.
    Explain(String),
    /// As `Explain`, for a drive that has lost writes and has the only copy of its data.
    AwaitAccept(String),
    /// The drive's files are gone or were replaced while it served.
    Fail {
        /// The drive that served there.
        drive: DriveId,
        /// Its state from now on.
        state: DriveState,
        /// Cause and cure in one line.
        reason: String,
    },
    /// A new drive takes a slot over.
    Replace {
        /// The set.
        set: SetIndex,
        /// The drive that has the slot.
        gone: DriveId,
        /// Whether files have to be moved aside first.
        set_aside: bool,
    },
    /// The drive in the folder belongs there. It is opened.
    Reseat(DriveId),
    /// The drive belongs there, and did not open for a reason that may pass. It is opened again after a pause.
    OpenAgain(DriveId),
    /// The drive is joining. The others take it in.
    TakeIn(SetIndex, DriveId),
    /// The drive was at another node before. It is opened here.
    TakeOver(DriveId, NodeIndex),
}

/// What a node observes, and decides on.
pub(crate) struct ObservedState<'a> {
    /// The layout, which says which drive has which slot.
    pub layout: &'a Layout,
    /// This node.
    pub me: NodeIndex,
    /// Where drives were opened last.
    pub incarnations: &'a Incarnations,
    /// The folders of all nodes, once they were surveyed.
    pub inventory: Option<&'a DriveInventory>,
    /// Whether something was mounted over the seat's folder since its drive was opened there.
    pub is_covered: bool,
}

impl ObservedState<'_> {
    /// Decides what is to be done about a seat of this node. `standing` is what a serving drive says of itself,
    /// `desired` what an operator wants.
    #[must_use]
    pub(crate) fn next_action(
        &self,
        seat: &SeatReport,
        found: &FolderContents,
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
                    // The drive was given up meanwhile, and its files are still there.
                    None => self.vacant(&seat.path, *found != FolderContents::Blank),
                }
            }
            _ => self.silent(seat, found),
        }
    }

    /// A seat whose drive serves.
    fn serving(
        &self,
        drive: DriveId,
        found: &FolderContents,
        standing: Option<Standing>,
    ) -> SeatAction {
        let fail = |reason: String| SeatAction::Fail { drive, state: DriveState::Faulty, reason };
        match found {
            FolderContents::Formatted { drive: there, .. } if *there == drive => {
                match self.layout.slot_of(drive) {
                    Some((set, _)) if standing == Some(Standing::Joining) => {
                        SeatAction::TakeIn(set.index, drive)
                    }
                    Some(_) => SeatAction::Nothing,
                    None => fail(REPLACED.to_owned()),
                }
            }
            FolderContents::Formatted { cluster, .. } if self.is_late(*cluster) => {
                fail(late_disks::tell(*cluster))
            }
            FolderContents::Formatted { drive: there, .. } => fail(format!(
                "its directory now contains drive {there}; mount the correct file system"
            )),
            FolderContents::Blank | FolderContents::Proposed(_) | FolderContents::Remains => {
                let reason =
                    "it was wiped while it was online; it is being replaced with a new drive";
                fail(reason.to_owned())
            }
            FolderContents::Missing(why) => fail(format!("it has disappeared: {why}")),
            // The device fails, which reads and writes will report.
            FolderContents::Unusable(_) => SeatAction::Nothing,
        }
    }

    /// Whether a drive of cluster `found` was mounted over the folder of one of this node.
    fn is_late(&self, found: ClusterId) -> bool {
        self.is_covered && found != self.layout.cluster
    }

    /// A seat where nobody serves.
    fn silent(&self, seat: &SeatReport, found: &FolderContents) -> SeatAction {
        match found {
            FolderContents::Blank => self.vacant(&seat.path, false),
            FolderContents::Remains => self.vacant(&seat.path, true),
            FolderContents::Formatted { drive, cluster, .. } if *cluster == self.layout.cluster => {
                match self.incarnations.place_of(self.layout, *drive) {
                    Some((last, _)) => self.member(seat, *drive, last),
                    None => self.former_member(&seat.path),
                }
            }
            FolderContents::Formatted { cluster, .. } if self.is_late(*cluster) => {
                SeatAction::Explain(late_disks::tell(*cluster))
            }
            FolderContents::Formatted { cluster, .. } => {
                let (path, expected) = (seat.path.clone(), self.layout.cluster);
                let foreign = DriveFault::Foreign { path, found: *cluster, expected };
                SeatAction::Explain(foreign.to_string())
            }
            FolderContents::Missing(why) | FolderContents::Unusable(why) => {
                SeatAction::Explain(why.clone())
            }
            FolderContents::Proposed(_) => SeatAction::Nothing,
        }
    }

    /// Decides about a member of the cluster that was opened last at node `last`, and that nobody serves from this
    /// folder.
    fn member(&self, seat: &SeatReport, drive: DriveId, last: NodeIndex) -> SeatAction {
        let is_amnesic = seat.trouble == Trouble::Amnesic && seat.drive == Some(drive);
        match last == self.me {
            true if is_amnesic => {}
            true if seat.drive == Some(drive) => {
                return match seat.trouble {
                    // The folder was blank before. Its file system has been mounted since.
                    Trouble::Blank => SeatAction::Reseat(drive),
                    Trouble::Lasting => SeatAction::Nothing,
                    Trouble::Other | Trouble::Amnesic | Trouble::Unread => {
                        SeatAction::OpenAgain(drive)
                    }
                };
            }
            true => return SeatAction::Reseat(drive),
            false => {}
        }
        let Some(inventory) = self.inventory else { return SeatAction::LookAround };
        let before = &self.layout.nodes[last.get()].url;
        if let Some((node, path)) = inventory.folder_of(drive, (self.me, &seat.path)) {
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

    /// Decides about a drive that the cluster has given up. If it has taken the place of its
    /// successor, the directory was put back to a snapshot from before the replacement.
    fn former_member(&self, path: &str) -> SeatAction {
        let was_here = |drive| {
            let last = self.incarnations.place_of(self.layout, drive);
            last.is_some_and(|(node, last)| node == self.me && last == path)
        };
        let has_peers =
            |drive| self.layout.slot_of(drive).is_some_and(|(set, _)| set.drives.len() > 1);
        match self.vacant(path, true) {
            SeatAction::LookAround => SeatAction::LookAround,
            action @ SeatAction::Replace { gone, .. } if was_here(gone) && has_peers(gone) => {
                action
            }
            _ => SeatAction::Explain(REPLACED.to_owned()),
        }
    }

    /// Decides about a folder without a drive.
    fn vacant(&self, path: &str, set_aside: bool) -> SeatAction {
        let Some(inventory) = self.inventory else { return SeatAction::LookAround };
        let missing = inventory.missing_for((self.me, path), self.layout, self.incarnations);
        let Some((set, at)) = missing else {
            let free = "the directory is empty, but no drive is missing: every drive is in another \
                 directory";
            return SeatAction::Explain(free.to_owned());
        };
        let gone = set.drives[at].drive;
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
