//! [`NodeAdmin`]: operators' commands for the drives of this node.

mod acceptance;

use std::{sync::Arc, time::Duration};

use self::acceptance::DriveAcceptance;
use holdfast_drive::host::supervisor::{NodeHandle, SeatReport};
use holdfast_drive_api::node::Node as _;
use holdfast_engine::{Engine, ReplacedDriveData};
use holdfast_engine_api::StoreError;
use holdfast_fabric::PeerList;
use holdfast_macros::dyn_async;
use holdfast_services::control::DriveControl;
use holdfast_types::{
    DriveId, NodeIndex,
    drive_path::volume_of,
    view::{AcceptNodeCommand, ClusterView, HardwareView, InspectedDrive},
};

use crate::{
    drives::{failure_domains, fault_history::FaultHistory, incarnations::Incarnations},
    reconciler::{
        Reconciler,
        desired_state::{DesiredState, DesiredStates},
    },
};

/// How long `drive offline` waits for the reconciler, which runs every two seconds.
const OFFLINE_WAIT: Duration = Duration::from_secs(10);
const OFFLINE_POLL: Duration = Duration::from_millis(50);

/// The administration of a node with drives.
pub struct NodeAdmin {
    /// The engine, which owns the sets' memberships.
    pub engine: Arc<Engine>,
    /// This node's index in the layout.
    pub me: NodeIndex,
    /// The node's drives.
    pub drives: NodeHandle,
    /// The desired states of the drives, which the reconciler carries out.
    pub desired_states: Arc<DesiredStates>,
    /// Where each drive was last opened.
    pub incarnations: Arc<Incarnations>,
    /// The other nodes.
    pub peers: PeerList,
    faults: Arc<FaultHistory>,
    acceptance: DriveAcceptance,
}

impl NodeAdmin {
    /// The administration of the reconciler's node.
    #[must_use]
    pub fn new(reconciler: &Reconciler) -> Self {
        Self {
            engine: reconciler.engine.clone(),
            me: reconciler.me,
            drives: reconciler.drives.clone(),
            desired_states: reconciler.desired_states.clone(),
            incarnations: reconciler.incarnations.clone(),
            peers: reconciler.peers.clone(),
            faults: reconciler.faults.clone(),
            acceptance: DriveAcceptance::new(reconciler),
        }
    }

    /// The set of a serving drive, and how many of that set's drives may fail before writes stop.
    async fn spare_of(&self, drive: DriveId) -> Option<(u32, Option<u32>)> {
        let view = self.engine.overview.cluster().await;
        let drive = drive.to_string();
        let drive = view.drives.iter().find(|one| one.drive == drive && one.state.serves())?;
        let set = view.sets.iter().find(|set| set.set == drive.set)?;
        Some((set.set, set.write_failures_left))
    }

    fn serves(&self, drive: DriveId) -> bool {
        self.drives.seats().iter().any(|seat| seat.drive == Some(drive) && seat.serves)
    }

    /// Waits until a drive stops serving, so that the next `drive offline` counts it as offline
    /// when deciding whether to warn about the write quorum.
    async fn wait_until_offline(&self, drive: DriveId) {
        let stopped = async {
            while self.serves(drive) {
                tokio::time::sleep(OFFLINE_POLL).await;
            }
        };
        // After a timeout the command stays pending, as its response says.
        let _ = tokio::time::timeout(OFFLINE_WAIT, stopped).await;
    }

    fn desired(
        &self,
        drive: DriveId,
        desired: DesiredState,
        what: &str,
    ) -> Result<String, StoreError> {
        let seats = self.drives.seats();
        // The drive may have no seat, because another drive is in its directory.
        let place = self.incarnations.place_of(&self.engine.membership.current_layout(), drive);
        let is_its = |seat: &&SeatReport| {
            !seat.serves
                && place.as_ref().is_some_and(|(node, path)| self.me == *node && *path == seat.path)
        };
        let seat = seats.iter().find(|seat| seat.drive == Some(drive));
        let seat = seat.or_else(|| seats.iter().find(is_its));
        let unknown = || StoreError::InvalidArgument {
            message: format!(
                "drive {drive} is not on this node; use the node that `adminctl drive list` \
                 shows for it"
            ),
        };
        let seat = seat.ok_or_else(unknown)?;
        // A serving drive is online already, so `drive online` only cancels any pending command.
        let done = desired == DesiredState::Online && seat.serves;
        self.desired_states.set(seat.drive.unwrap_or(drive), (!done).then_some(desired));
        Ok(format!("{}: {what} within seconds", seat.path))
    }
}

#[dyn_async]
impl DriveControl for NodeAdmin {
    fn add_details(&self, view: &mut ClusterView) {
        let peers = self.peers.now();
        for node in view.nodes.iter_mut().filter(|node| !node.answers) {
            let peer = peers.iter().find(|peer| peer.name() == node.node);
            node.detail = peer.and_then(|peer| peer.why_down()).unwrap_or_default();
        }
        let layout = self.engine.membership.current_layout();
        view.warnings = failure_domains::of_cluster(&layout, &self.incarnations);
    }

    fn hardware(&self) -> HardwareView {
        self.faults.view()
    }

    async fn clear_faults(&self, path: Option<&str>) -> Result<String, StoreError> {
        let Some(volume) = path.map(|path| volume_of(path.trim_end_matches('/'))) else {
            self.faults.clear(None).await;
            return Ok("the node's crashes are cleared".to_owned());
        };
        if self
            .drives
            .seats()
            .iter()
            .all(|seat| seat.path.is_empty() || volume_of(&seat.path) != volume)
        {
            let message = format!("the node has no drive at {volume}; see `adminctl drive list`");
            return Err(StoreError::InvalidArgument { message });
        }
        self.faults.clear(Some(volume)).await;
        Ok(format!("the faults of the disk at {volume} are cleared"))
    }

    async fn take_offline(&self, drive: DriveId) -> Result<String, StoreError> {
        let spare = self.spare_of(drive).await;
        let confirmation = self.desired(drive, DesiredState::Offline, "will be taken offline")?;
        self.wait_until_offline(drive).await;
        Ok(match spare {
            Some((set, Some(0) | None)) => format!(
                "{confirmation}; set {set} cannot accept writes until this drive or another one \
                 is back"
            ),
            _ => confirmation,
        })
    }

    async fn bring_online(&self, drive: DriveId) -> Result<String, StoreError> {
        self.desired(drive, DesiredState::Online, "will be brought online")
    }

    async fn replace(&self, drive: DriveId) -> Result<String, StoreError> {
        let holdings =
            if self.serves(drive) { ReplacedDriveData::Served } else { ReplacedDriveData::Lost };
        if let Some((set, _)) = self.engine.membership.current_layout().slot_of(drive) {
            self.engine.membership.check_replaceable(set.index, drive, holdings).await?;
        }
        let what = "will have its files moved aside and be replaced with a new drive";
        self.desired(drive, DesiredState::Replace, what)
    }

    async fn accept_drives(&self, order: AcceptNodeCommand) -> Result<Vec<InspectedDrive>, String> {
        self.acceptance.carry_out(order).await
    }

    fn unfinished_acceptance(&self) -> Option<String> {
        self.acceptance.warning()
    }
}
