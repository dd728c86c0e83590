//! The part of `adminctl drive accept` that a node carries out on its own drives.
//!
//! The command opens *refused* drives, which stay closed because they may have lost writes. It runs
//! in *steps*, each of which is an [`AcceptNodeCommand`]. A *marker* on a drive records that the
//! command has begun and not finished. While any of its drives has a marker, the node suspends its
//! comparisons.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use holdfast_drive::{
    acceptance::{is_marked, lost_keys, lost_tail, set_marked},
    device::Disk,
    host::supervisor::{NodeHandle, SeatProblem, SeatReport},
};
use holdfast_engine::Engine;
use holdfast_fabric::PeerList;
use holdfast_types::{
    DriveId, NodeIndex, RegisterKey,
    view::{ACCEPT_COMMAND, AcceptNodeCommand, InspectedDrive, LossKind, LossView},
};
use parking_lot::Mutex;

use crate::{
    drives::{
        directories::DriveDirectories,
        directory_contents::DirectoryContents,
        incarnations::{self, Incarnations},
        stale_drives::recorded_on,
    },
    reconciler::Reconciler,
};

/// How long a step waits for drives that are being opened or closed.
const BUSY_WAIT: Duration = Duration::from_secs(20);
const BUSY_POLL: Duration = Duration::from_millis(50);

/// How long a node searches for the names of the keys that are lost with corrupt ranges.
const SEARCH_TIME: Duration = Duration::from_secs(60);

/// The most lost changes that one report lists. A report must fit into one message between nodes.
const CHANGES_PER_REPORT: usize = 32;

/// Inspects, marks and opens the drives of this node.
pub(crate) struct DriveAcceptance {
    engine: Arc<Engine>,
    me: NodeIndex,
    drives: NodeHandle,
    directories: Arc<DriveDirectories>,
    incarnations: Arc<Incarnations>,
    peers: PeerList,
    /// The directories for which the command has begun and not finished. They are cached so that a
    /// status query never waits for a disk.
    marked: Arc<Mutex<BTreeSet<String>>>,
    /// Held during a step, so that one step runs at a time.
    turn: tokio::sync::Mutex<()>,
}

/// A drive of the layout in one of this node's directories.
struct OwnDrive {
    at: usize,
    /// Whether its set has no other drive.
    is_only_drive: bool,
    seat: SeatReport,
    drive: DriveId,
    set: u16,
}

impl DriveAcceptance {
    /// Reads which of the node's drives have a marker. Blocks.
    pub(crate) fn new(reconciler: &Reconciler) -> Self {
        let Reconciler { engine, me, drives, directories, incarnations, peers, .. } = reconciler;
        // Skip drives that are still being opened, because their disks may hang.
        let paths = drives.seats().into_iter().filter(|seat| !seat.is_busy).map(|seat| seat.path);
        let marked: BTreeSet<_> = paths.filter(|it| directories.is_being_accepted(it)).collect();
        engine.comparisons.set_suspended(!marked.is_empty());
        Self {
            engine: engine.clone(),
            me: *me,
            drives: drives.clone(),
            directories: directories.clone(),
            incarnations: incarnations.clone(),
            peers: peers.clone(),
            marked: Arc::new(Mutex::new(marked)),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// The problem to report while the command has not finished.
    pub(crate) fn warning(&self) -> Option<String> {
        (!self.marked.lock().is_empty()).then(|| {
            format!(
                "{ACCEPT_COMMAND} has not finished, so nodes may give different answers; if it \
                 was interrupted, run it again"
            )
        })
    }

    /// Carries out a step. Only `Inspect` returns drives.
    pub(crate) async fn carry_out(
        &self,
        order: AcceptNodeCommand,
    ) -> Result<Vec<InspectedDrive>, String> {
        let _turn = self.turn.lock().await;
        let result = self.apply(order).await;
        self.engine.comparisons.set_suspended(!self.marked.lock().is_empty());
        result
    }

    async fn apply(&self, order: AcceptNodeCommand) -> Result<Vec<InspectedDrive>, String> {
        let mut own = self.own_drives().await;
        match order {
            AcceptNodeCommand::Inspect => return self.inspect(own).await,
            AcceptNodeCommand::Mark(set) | AcceptNodeCommand::Unmark(set) => {
                own.retain(|it| it.set == set);
                self.mark(own, order == AcceptNodeCommand::Mark(set)).await?;
            }
            AcceptNodeCommand::Open(drives) => {
                own.retain(|it| drives.contains(&it.drive) && it.is_refused());
                self.open(&own).await?;
            }
        }
        Ok(Vec::new())
    }

    /// This node's drives. Waits up to `BUSY_WAIT` for drives that are being opened or closed, and
    /// leaves out those that are still busy. The result includes outdated copies of other nodes'
    /// drives. The command opens such a copy only if no other copy is found (INV-MEMBER-4).
    async fn own_drives(&self) -> Vec<OwnDrive> {
        let idle = async {
            while self.drives.seats().iter().any(|seat| seat.is_busy) {
                tokio::time::sleep(BUSY_POLL).await;
            }
        };
        // A drive that hangs is reported as out of service.
        let _ = tokio::time::timeout(BUSY_WAIT, idle).await;
        let layout = self.engine.membership.current_layout();
        let seats = self.drives.seats();
        // A seat at a path that the layout does not know has no drive assigned. Such a seat is
        // paired with one of this node's drives that is not assigned to any seat.
        let slots = layout.active_sets().flat_map(|set| &set.drives);
        let mut missing = slots.filter(|slot| {
            slot.node == self.me && seats.iter().all(|seat| seat.drive != Some(slot.drive))
        });
        let own = |(at, seat): (usize, SeatReport)| {
            let drive = seat.drive.or_else(|| Some(missing.next()?.drive));
            let drive = drive.filter(|_| !seat.is_busy)?;
            let (last_node, _) = self.incarnations.place_of(&layout, drive)?;
            let (set, _) = layout.slot_of(drive)?;
            let is_only_drive = set.drives.len() == 1;
            let own = OwnDrive { at, is_only_drive, seat, drive, set: set.index.0 };
            (last_node == self.me || own.is_refused()).then_some(own)
        };
        seats.iter().cloned().enumerate().filter_map(own).collect()
    }

    async fn inspect(&self, own: Vec<OwnDrive>) -> Result<Vec<InspectedDrive>, String> {
        let node = self.engine.membership.current_layout().nodes[self.me.get()].url.clone();
        let directories = self.directories.clone();
        let marked = self.marked.clone();
        let inspect = move || {
            let deadline = Instant::now() + SEARCH_TIME;
            let mut reports = Vec::new();
            for drive in own {
                let mut report = drive.inspect(&directories, &node)?;
                if !report.is_marked {
                    // The marked drive may have been replaced.
                    marked.lock().remove(&drive.seat.path);
                }
                let mut changes = std::mem::take(&mut report.changes);
                if drive.is_only_drive && drive.seat.serves {
                    let disk = directories.storage().open(&drive.seat.path);
                    let disk = disk.map_err(|error| error.to_string())?;
                    changes = list_lost_keys(&disk, drive.drive, deadline);
                }
                reports.push(report.clone());
                for chunk in changes.chunks(CHANGES_PER_REPORT) {
                    reports.push(InspectedDrive { changes: chunk.to_vec(), ..report.clone() });
                }
            }
            Ok(reports)
        };
        holdfast_blocking::spawn(inspect).await.expect("reading a log does not panic")
    }

    async fn mark(&self, own: Vec<OwnDrive>, has_begun: bool) -> Result<(), String> {
        let directories = self.directories.clone();
        let marked = self.marked.clone();
        let write = move || {
            for drive in own {
                let path = &drive.seat.path;
                // An empty drive gets no marker, because a marker would keep it from being
                // replaced.
                if drive.seat.serves || !drive.inspect(&directories, "")?.loss.is_empty() {
                    let disk = directories.storage().open(path);
                    disk.and_then(|disk| set_marked(&*disk, has_begun))
                        .map_err(|error| format!("cannot write to drive {path}: {error}"))?;
                }
                match has_begun {
                    true => marked.lock().insert(path.clone()),
                    false => marked.lock().remove(path),
                };
            }
            Ok(())
        };
        holdfast_blocking::spawn(write).await.expect("writing a file does not panic")
    }

    async fn open(&self, refused: &[OwnDrive]) -> Result<(), String> {
        // The new open counts must exceed those that any node remembers (INV-MEMBER-3).
        let peers = self.peers.now();
        incarnations::exchange(&self.incarnations, &peers, &[], incarnations::TIMEOUT).await;
        for OwnDrive { at, seat, drive, .. } in refused {
            tracing::warn!(path = seat.path, %drive, "an operator accepted a drive as it is");
            self.drives.accept(*at, *drive).await;
        }
        self.own_drives().await;
        let seats = self.drives.seats();
        let closed = refused.iter().map(|it| &seats[it.at]).find(|seat| !seat.serves);
        closed.map_or(Ok(()), |seat| Err(format!("{}: {}", seat.path, seat.reason)))
    }
}

/// The keys that are lost with the corrupt ranges of a set's only drive. Blocks.
fn list_lost_keys(disk: &Arc<dyn Disk>, drive: DriveId, deadline: Instant) -> Vec<LossView> {
    let found = lost_keys(disk, drive, &|| Instant::now() > deadline);
    let registers = found.registers.iter().filter_map(|it| RegisterKey::decode_register(it).ok());
    let rest = found.is_cut_short.then(|| LossView {
        bucket: String::new(),
        key: "possibly more keys, because the search for their names ended early".to_owned(),
        version: String::new(),
        outcome: LossKind::Lost,
    });
    registers
        .map(|(key, version)| LossView::of(&key, version, LossKind::Lost))
        .chain(rest)
        .collect()
}

impl OwnDrive {
    const fn is_refused(&self) -> bool {
        !self.seat.serves && matches!(self.seat.problem, SeatProblem::Amnesic | SeatProblem::Unread)
    }

    /// Reports whether the drive is empty or has a marker, and what it has lost. Blocks.
    fn inspect(
        &self,
        directories: &DriveDirectories,
        node: &str,
    ) -> Result<InspectedDrive, String> {
        let path = &self.seat.path;
        let place = format!("{node}{path}");
        let mut report = InspectedDrive { drive: self.drive, place, ..InspectedDrive::default() };
        if !self.seat.serves {
            // Only `survey`, which checks the mounts, distinguishes an empty disk from one that is
            // not mounted.
            let mut surveyed = directories.survey().into_iter();
            report.is_empty =
                surveyed.any(|it| it.path == *path && it.found == DirectoryContents::Blank);
        }
        if report.is_empty || !(self.seat.serves || self.is_refused()) {
            return Ok(report);
        }
        let disk = directories.storage().open(path).map_err(|error| error.to_string())?;
        report.is_marked = is_marked(&*disk);
        if self.seat.serves {
            return Ok(report);
        }
        let Some(tail) = lost_tail(&disk, self.drive).map_err(|error| error.to_string())? else {
            return Ok(InspectedDrive { is_empty: true, ..report });
        };
        report.loss = match (tail.batches, self.seat.problem) {
            (0, SeatProblem::Unread) => {
                "bad sectors may hide the last writes in its log".to_owned()
            }
            (0, _) => "it is an older copy, and lacks all later changes".to_owned(),
            (batches, _) => format!("its log is damaged, and loses its last {batches} batches"),
        };
        let marks = recorded_on(&*disk).into_iter().filter(|(drive, ..)| *drive == self.drive);
        report.current_until_micros = marks.map(|(.., micros)| micros).max().unwrap_or(0);
        let registers =
            tail.registers.iter().filter_map(|it| RegisterKey::decode_register(it).ok());
        let change = |(key, version)| LossView::of(&key, version, LossKind::ChangeLost);
        report.changes = registers.map(change).collect();
        Ok(report)
    }
}
