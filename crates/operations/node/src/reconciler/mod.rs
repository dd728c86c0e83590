//! The worker that opens, closes and replaces this node's drives while the node runs.
//!
//! Every few seconds it *surveys* the directory of each seat (finds out what it contains), and
//! [`action`] decides what to do. `carry_out` then asks the engine to change the membership,
//! [`DriveDirectories`] to format the directory, or the supervisor to open or close the drive.
//!
//! The same rounds store the layout, the open counts and the quarantine list on the drives.

pub mod action;
mod carry_out;
pub mod desired_state;
pub mod drive_inventory;
pub mod history;
mod late_disks;
pub mod old_files;
mod outside;
mod seats;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use holdfast_drive::host::supervisor::{NodeHandle, Seat, SeatProblem, SeatReport};
use holdfast_drive_api::{DriveReply, DriveRequest, MemberReply, MemberRequest, Standing};
use holdfast_engine::{Engine, ReplacedDriveData};
use holdfast_fabric::PeerList;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_placement::{Layout, PoolSpec};
use holdfast_types::{
    DriveCause, DriveId, DriveState, NodeIndex, drive_path::volume_of, error::limit_message,
    seam::Random,
};
use tokio::sync::watch;

use crate::{
    cluster::{bootstrap::NodeSurvey, layout_discovery::StartupNode},
    drives::{
        covering_mounts::KnownLocations,
        directories::DriveDirectories,
        directory_contents::{DirectoryContents, SurveyedDirectory},
        failure_domains,
        fault_history::FaultHistory,
        incarnations::{self, Incarnations},
        layout_document::LayoutDocument,
        quarantine_file,
        stale_drives::{ProgressWatch, WENT_BACK},
    },
    node_sizes::NodeSizes,
    reconciler::{
        action::{ObservedState, SeatAction},
        desired_state::{DesiredState, DesiredStates},
        drive_inventory::DriveInventory,
        history::History,
    },
    system::ending::{ExitReason, ExitRequests},
};

/// The time between two rounds.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The drives are queried for their sets' memberships once in this many rounds. A node without
/// traffic has no other way to learn of a change. The exchange of open counts, and surveys for a
/// seat that has waited for `SILENCE_MAX`, use the same interval.
const HEAR_EVERY: u32 = 5;

/// Once in this many rounds, the layout is written again to the drives that missed it.
const REWRITE_EVERY: u32 = 15;

/// The time limit for a query to one of this node's drives.
const ASK_WAIT: Duration = Duration::from_secs(2);

/// The time that peers have to report their open counts. It is short, because the round waits for
/// their replies.
const COMPARE_WAIT: Duration = Duration::from_secs(1);

/// How long a seat waits for a node that does not respond, which may be gone for good. Nodes that
/// are switched on together all start within this time.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// A drive that bad sectors have kept closed for this long is replaced, if all other drives of its
/// set are healthy. The wait leaves time to fix a loose cable. `HOLDFAST_SCALE` shortens it.
const UNREAD_MAX: Duration = Duration::from_secs(600);

/// The text that is appended to the status of a drive while it waits for another attempt to open.
const TRIED_AGAIN: &str =
    "its node retries opening it within two minutes, or run `adminctl drive online` to retry now";

/// Creates the seat for a directory of this node.
pub type SeatFactory = Box<dyn Fn(&Layout, &str) -> Seat + Send + Sync>;

/// Reconciles the drives of a node.
pub struct Reconciler {
    /// The node's drive directories.
    pub directories: Arc<DriveDirectories>,
    /// The supervisor of the node's drives.
    pub drives: NodeHandle,
    /// Creates the seats of the directories that `pool widen` adds.
    pub new_seat: SeatFactory,
    /// The engine, which owns the sets' memberships.
    pub engine: Arc<Engine>,
    /// This node's index in the layout.
    pub me: NodeIndex,
    /// The source of new drive IDs.
    pub random: Arc<dyn Random>,
    /// The sizes that drives are opened with.
    pub sizes: Arc<NodeSizes>,
    /// Operators' pending commands.
    pub desired_states: Arc<DesiredStates>,
    /// The incarnations of all drives.
    pub incarnations: Arc<Incarnations>,
    /// The progress marks of all drives.
    pub progress: Arc<ProgressWatch>,
    /// The faults of this node's disks.
    pub faults: Arc<FaultHistory>,
    /// The other nodes.
    pub peers: PeerList,
    /// The volumes that this node was started with.
    pub volumes: Vec<PoolSpec>,
    /// Whether enough nodes are connected for every set to work.
    pub is_ready: Box<dyn Fn() -> bool + Send + Sync>,
    /// Restarts the process when the disks of another cluster are mounted late.
    pub end_orders: ExitRequests,
    /// Starts a round as soon as the layout changes. The round writes the new layout to the drives,
    /// from which the node reads it at its next start.
    pub layout_changes: watch::Receiver<u64>,
    /// The state from earlier rounds.
    pub history: History,
}

#[dyn_async]
impl Worker for Reconciler {
    fn name(&self) -> &'static str {
        "drives"
    }

    fn pause(&self) -> Duration {
        LOOK_EVERY
    }

    async fn wait_for_trigger(&mut self) {
        let _ = self.layout_changes.changed().await;
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        if self.history.saved_quarantine.is_none() {
            self.load().await;
        }
        let layout = self.engine.membership.current_layout();
        let is_retry_due = self.history.looks.is_multiple_of(REWRITE_EVERY);
        if self.history.written.as_ref() != Some(&layout) || is_retry_due {
            let document = LayoutDocument::of(layout.clone());
            self.blocking(move |directories| directories.rewrite_layout(&document)).await;
            self.history.written = Some(layout.clone());
        }
        let unsaved_quarantine = self.keep_quarantine().await.err();
        self.history.looks += 1;
        let is_due = self.history.looks.is_multiple_of(HEAR_EVERY);
        if is_due {
            self.engine.membership.hear().await;
        }
        if is_due || self.history.announced != self.serving() {
            self.exchange_open_counts(&layout).await;
        }
        // The locations include those that peers have reported since the last round.
        self.engine.membership.locate_drives(self.incarnations.locations(&layout)).await;
        let deletable = self.follow_directories(&layout).await;
        self.remember_locations(&layout);
        self.advise(&layout);
        self.look(&layout, deletable).await;
        if !self.history.has_learnt && (self.is_ready)() {
            // Read the membership registers only once the node is ready, because sets whose nodes
            // are still starting would count as down.
            self.engine.membership.learn().await;
            self.history.has_learnt = true;
        }
        let unsaved = unsaved_quarantine.or_else(|| self.history.unsaved_counts.clone());
        let failure = unsaved.or_else(|| self.history.undeleted.clone());
        failure.map_or(Ok(()), |why| Err(WorkerError::Failed(why)))
    }
}

impl Reconciler {
    /// Gives the engine the open counts, locations, memberships and quarantine list that were
    /// stored before the start.
    async fn load(&mut self) {
        self.engine.quarantine.note_saved(0);
        self.incarnations.report_to(&self.engine);
        let places = self.incarnations.locations(&self.engine.membership.current_layout());
        self.engine.membership.locate_drives(places).await;
        self.engine.membership.hear().await;
        self.engine.quarantine.load(self.blocking(quarantine_file::load).await);
        self.history.saved_quarantine = Some(0);
        self.layout_changes.mark_unchanged();
    }

    /// The drives that serve, and their directories.
    fn serving(&self) -> Vec<(DriveId, String)> {
        let seats = self.drives.seats().into_iter().filter(|seat| seat.serves);
        seats.filter_map(|seat| Some((seat.drive?, seat.path))).collect()
    }

    /// Tells `directories` where drives were before. It needs those locations to tell a wiped drive
    /// from a missing disk.
    fn remember_locations(&mut self, layout: &Layout) {
        let serving = self.serving().into_iter().map(|(_, path)| path);
        self.history.served.extend(serving);
        self.directories.remember(KnownLocations {
            last: self.incarnations.last_locations(layout, self.me),
            served: self.history.served.clone(),
            in_use: self.volumes_in_use(layout),
            has_drive_in_memory: self.incarnations.drives_in_memory(layout).next().is_some(),
        });
    }

    /// Logs the warnings about drives that would fail together, if they have changed.
    fn advise(&mut self, layout: &Layout) {
        let advice = failure_domains::of_node(layout, &self.incarnations, self.me);
        if advice != self.history.advice {
            advice.iter().for_each(|one| tracing::warn!("{one}"));
            self.history.advice = advice;
        }
    }

    /// Tracks whether a seat's drive is missing or inaccessible. When the drive comes back, the
    /// seat gets `SeatProblem::Blank`, so that it is opened at once. `closed` is the permission
    /// error, if any.
    fn note(
        &mut self,
        at: usize,
        seat: &mut SeatReport,
        there: &SurveyedDirectory,
        closed: Option<&String>,
    ) {
        if seat.serves {
            self.history.absent.remove(&at);
            self.history.openings.end(at);
        } else if !seat.is_busy {
            let has_drive = matches!(there.found, DirectoryContents::Formatted { .. });
            if closed.is_some()
                || matches!(there.found, DirectoryContents::Blank | DirectoryContents::Missing(_))
            {
                self.history.absent.insert(at);
            } else if has_drive && self.history.absent.contains(&at) {
                seat.problem = SeatProblem::Blank;
            }
        }
    }

    /// The directories of the volumes setting over which a disk was mounted since their drives were
    /// opened.
    async fn covered(&self) -> BTreeSet<String> {
        let was = |seat: SeatReport| {
            Some((
                volume_of(&seat.path).to_owned(),
                self.incarnations.disk_location_of(seat.drive?)?,
            ))
        };
        let were = self.drives.seats().into_iter().filter_map(was).collect();
        self.blocking(move |directories| late_disks::covered(directories.storage(), were)).await
    }

    /// Whether a directory belongs to no pool in service. If so, its seat shows the reason.
    fn is_outside(
        &self,
        at: usize,
        seat: &SeatReport,
        layout: &Layout,
        directory: &SurveyedDirectory,
    ) -> bool {
        let reason = outside::reason(layout, self.me, &self.volumes, directory);
        if let Some(why) = reason.as_ref().filter(|_| !seat.serves) {
            self.explain(at, seat, why, DriveCause::Other);
        }
        reason.is_some()
    }

    /// The state that an operator wants for a seat's drive, if it can be carried out now.
    async fn desired_now(&self, layout: &Layout, seat: &SeatReport) -> Option<DesiredState> {
        match seat.drive.and_then(|drive| self.desired_states.of(drive)) {
            // The drives of a set are replaced one after the other, and each serves until its turn.
            Some(DesiredState::Replace) if !self.is_dispensable(layout, seat).await => None,
            desired => desired,
        }
    }

    /// Surveys the directories, and decides and carries out an action for each seat.
    async fn look(&mut self, layout: &Layout, deletable: Vec<String>) {
        let (surveyed, closed) = self.blocking(DriveDirectories::survey_with_permissions).await;
        let covered = self.covered().await;
        if let Some(next) = late_disks::successor(layout, &surveyed, &covered) {
            tracing::error!("{}", late_disks::restart_message(layout.cluster, next));
            self.end_orders.give(ExitReason::Restart);
            // The process is restarting, and must not touch the drives any more.
            return std::future::pending().await;
        }
        self.update_seats(layout, deletable).await;
        let mut asked = None;
        for (at, mut seat) in self.drives.seats().into_iter().enumerate() {
            let Some(there) = surveyed.iter().find(|there| there.path == seat.path) else {
                continue;
            };
            let closed = closed.get(&seat.path);
            self.note(at, &mut seat, there, closed);
            if let Some(why) = closed.filter(|_| !seat.serves && !seat.is_busy) {
                self.explain(at, &seat, why, DriveCause::Other);
                continue;
            }
            if self.is_outside(at, &seat, layout, there) {
                continue;
            }
            if !seat.is_busy {
                self.expire_unreadable_drive(at, &mut seat, layout).await;
            }
            mark_replaced(&mut seat, there, layout);
            let standing = match seat.drive.filter(|_| seat.serves) {
                Some(drive) => self.standing(drive).await,
                None => None,
            };
            let desired = self.desired_now(layout, &seat).await;
            let incarnations = self.incarnations.clone();
            let decide = |inventory: Option<&DriveInventory>| {
                let observed = ObservedState {
                    layout,
                    me: self.me,
                    incarnations: &incarnations,
                    inventory,
                    is_covered: covered.contains(volume_of(&seat.path)),
                };
                observed.next_action(&seat, &there.found, standing, desired)
            };
            let mut action = decide(None);
            if action == SeatAction::SurveyAllNodes {
                let waited = self.history.since.entry(at).or_insert_with(Instant::now).elapsed();
                let is_over = waited >= SILENCE_MAX;
                if is_over && !self.history.looks.is_multiple_of(HEAR_EVERY) {
                    // Only an operator can help now, so the peers are surveyed less often.
                    continue;
                }
                if asked.is_none() {
                    asked = Some(self.survey_all(layout, &surveyed).await);
                }
                let surveys = asked.clone().unwrap_or_default();
                action = decide(Some(&DriveInventory::new(layout, surveys, is_over)));
            } else {
                self.history.since.remove(&at);
            }
            if self.is_paused(at, &seat, &action) {
                continue;
            }
            let is_ordered = desired.is_some();
            match self.carry_out(at, &seat, action, is_ordered).await {
                Ok(()) => drop(self.history.logged_failures.remove(&at)),
                Err(failure) => self.report_failure(at, &seat, failure.why, failure.cause),
            }
        }
    }

    /// Treats a drive as amnesic if bad sectors have kept it closed for `UNREAD_MAX` and its set
    /// can spare it.
    async fn expire_unreadable_drive(&mut self, at: usize, seat: &mut SeatReport, layout: &Layout) {
        let timeout = UNREAD_MAX / self.sizes.current().machine.scale.clamp(1, 60);
        if self.history.unread_for(at, seat.problem, Instant::now()) < timeout {
            return;
        }
        let Some((drive, (set, _))) = seat.drive.and_then(|id| Some((id, layout.slot_of(id)?)))
        else {
            return;
        };
        let membership = &self.engine.membership;
        if membership.check_replaceable(set.index, drive, ReplacedDriveData::Unread).await.is_ok() {
            seat.problem = SeatProblem::Amnesic;
        }
    }

    /// Whether an action has to wait because an earlier attempt at this seat failed.
    fn is_paused(&self, at: usize, seat: &SeatReport, action: &SeatAction) -> bool {
        match action {
            SeatAction::Replace { .. } => self.history.creation_backoff.is_paused(at),
            SeatAction::OpenAgain(_) if self.history.openings.is_paused(at) => {
                if !seat.reason.ends_with(TRIED_AGAIN) {
                    self.drives.explain(
                        at,
                        &format!("{}; {TRIED_AGAIN}", seat.reason),
                        DriveCause::Other,
                    );
                }
                true
            }
            _ => false,
        }
    }

    /// Reports a failed action in the seat's status, and in the log if the failure is new.
    fn report_failure(&mut self, at: usize, seat: &SeatReport, why: String, cause: DriveCause) {
        let why = limit_message(why);
        if seat.reason != why {
            self.drives.explain(at, &why, cause);
        }
        if self.history.logged_failures.get(&at) != Some(&why) {
            tracing::warn!(path = seat.path, "drive maintenance failed: {why}");
            self.history.logged_failures.insert(at, why);
        }
    }

    /// Reports why a seat does not serve.
    fn explain(&self, at: usize, seat: &SeatReport, reason: &str, cause: DriveCause) {
        let reason = limit_message(reason);
        if seat.reason != reason {
            tracing::warn!(path = seat.path, "a drive directory is not in service: {reason}");
            self.drives.explain(at, &reason, cause);
        }
    }

    /// Whether a seat's drive can be replaced now. That is always true of a drive that does not
    /// serve.
    async fn is_dispensable(&self, layout: &Layout, seat: &SeatReport) -> bool {
        let Some(drive) = seat.drive.filter(|_| seat.serves && !seat.is_busy) else { return true };
        let Some((set, _)) = layout.slot_of(drive) else { return true };
        let can = self
            .engine
            .membership
            .check_replaceable(set.index, drive, ReplacedDriveData::Served)
            .await;
        if let Err(error) = &can {
            tracing::info!(%drive, %error, "a drive is due for replacement but is still needed");
        }
        can.is_ok()
    }

    /// Surveys the directories of all nodes.
    async fn survey_all(&self, layout: &Layout, own: &[SurveyedDirectory]) -> Vec<NodeSurvey> {
        let peers = self.peers.now().into_iter().map(StartupNode::Peer);
        let ask = peers.map(|peer| async move { peer.survey().await });
        let mut all = join_all(ask).await;
        let url = layout.nodes[self.me.get()].url.clone();
        all.push(NodeSurvey { url, drives: Ok(own.to_vec()), parity: Default::default() });
        all
    }

    /// Writes the quarantine to the drives if it has changed.
    async fn keep_quarantine(&mut self) -> Result<(), String> {
        let changes = self.engine.quarantine.changes();
        if Some(changes) != self.history.saved_quarantine {
            let rows = self.engine.quarantine.rows();
            self.blocking(move |directories| quarantine_file::keep(directories, &rows)).await?;
            self.history.saved_quarantine = Some(changes);
            self.engine.quarantine.note_saved(changes);
        }
        Ok(())
    }

    /// Exchanges open counts with the peers, including those that were unreachable when the drives
    /// were opened. Closes any drive of this node for which a higher count is known.
    async fn exchange_open_counts(&mut self, layout: &Layout) {
        let announced = self.serving();
        let url = &layout.nodes[self.me.get()].url;
        let own = incarnations::of_facts(url, &self.drives.drives(ASK_WAIT).await);
        self.incarnations.learn(own.iter().cloned());
        let (known, seen) = (self.incarnations.clone(), own.clone());
        self.blocking(move |directories| known.see(directories.storage(), &seen)).await;
        incarnations::exchange(&self.incarnations, &self.peers.now(), &own, COMPARE_WAIT).await;
        self.incarnations.retain(layout);
        self.progress.retain(layout);
        let known = self.incarnations.clone();
        self.history.unsaved_counts =
            self.blocking(move |directories| known.keep(directories)).await.err();
        for (drive, open) in own {
            let (count, last) = (open.count, self.incarnations.of(drive));
            if last.count <= count {
                continue;
            }
            match last.place.filter(|place| layout.node(&place.node) != Some(self.me)) {
                None => self.drives.fail_now(drive, WENT_BACK),
                Some(place) => {
                    let reason = format!(
                        "this is an outdated copy of a drive that was later opened at {}{}; \
                         remove it",
                        place.node, place.path
                    );
                    let seat =
                        self.drives.seats().iter().position(|seat| seat.drive == Some(drive));
                    if let Some(at) = seat {
                        self.drives.fail(at, drive, DriveState::Faulty, reason);
                    }
                }
            }
        }
        self.history.announced = announced;
    }

    async fn standing(&self, drive: DriveId) -> Option<Standing> {
        use holdfast_drive_api::node::Node as _;
        let ask = DriveRequest::Member(MemberRequest::Membership);
        let answers = self.drives.node().call(ASK_WAIT, vec![(drive, ask)]).await;
        match answers.into_iter().next() {
            Some(Ok(DriveReply::Member(MemberReply::Membership { standing, .. }))) => {
                Some(standing)
            }
            _ => None,
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DriveDirectories) -> T + Send + 'static,
    ) -> T {
        let directories = self.directories.clone();
        let done = holdfast_blocking::spawn(move || work(&directories)).await;
        done.expect("accessing the directories does not panic")
    }
}

/// Marks a seat as amnesic if its directory contains a drive that no longer has a slot in the
/// layout. As with a drive that lost writes, an object may still need that drive's shards.
fn mark_replaced(seat: &mut SeatReport, there: &SurveyedDirectory, layout: &Layout) {
    if let DirectoryContents::Formatted { drive, .. } = there.found
        && layout.slot_of(drive).is_none()
    {
        seat.problem = SeatProblem::Amnesic;
    }
}
