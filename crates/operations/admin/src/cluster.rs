//! The drives and sets of a cluster, as operators see and change them.

use std::sync::Arc;

use holdfast_engine::{Acceptance, Engine, LossFinder};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_services::control::DriveControl;
use holdfast_types::{
    DriveId, ScrubOrder, SetIndex, VersionId,
    view::{
        AcceptNodeCommand, ClusterView, HardwareView, HealView, InspectedDrive, ObjectView,
        PendingRepairs, QuarantineView, ScrubView,
    },
};

use crate::reports::links::LinkSurvey;

/// An operator's command for drives, sets or repairs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminAction {
    /// Processes this node's repair records now, and starts a comparison in every set.
    HealStart,
    /// Pauses (true) or resumes this node's repairs and rebuilds.
    HealPause(bool),
    /// Limits this node's rebuilds to this many bytes per second; 0 removes the limit.
    HealRate(u64),
    /// Sends a command to the scrub of every drive in the cluster.
    Scrub(ScrubOrder),
    /// Takes a drive of this node out of service until it is brought online, or the node restarts.
    DriveOffline(DriveId),
    /// Puts a drive back into service.
    DriveOnline(DriveId),
    /// Moves a drive's files aside, and creates a new drive in its directory.
    DriveReplace(DriveId),
    /// Forgets the faults of this node's disk at this path or, without one, the node's crashes.
    ClearFaults(Option<String>),
    /// Tries at once to restore a version in this node's quarantine. The argument is the `register`
    /// field of the version's `QuarantineRow`.
    QuarantineRestore(String),
    /// Gives up permanently lost drives of a set that has lost more than it can tolerate.
    SetRecover {
        /// The set.
        set: SetIndex,
        /// The lost drives.
        dead: Vec<DriveId>,
    },
}

/// The state of the drives and sets, and the commands for them. Tests replace the engine with a
/// double.
#[dyn_async]
pub trait AdminView: Send + Sync + 'static {
    /// The state of the whole cluster. This responds however degraded the cluster is.
    async fn cluster(&self) -> ClusterView;

    /// Where a version of an object is stored, by default the latest.
    async fn locate(
        &self,
        bucket: &str,
        key: &[u8],
        version: Option<VersionId>,
    ) -> Result<ObjectView, StoreError>;

    /// The state of this node's repairs and rebuilds.
    async fn heal(&self) -> HealView {
        HealView::default()
    }

    /// The remembered faults of this node and its disks, and the speed of its drives.
    fn hardware(&self) -> HardwareView {
        HardwareView::default()
    }

    /// Heals one version now. Returns the reason if online drives still lack shards of it.
    async fn heal_version(
        &self,
        bucket: &str,
        key: &[u8],
        version: VersionId,
    ) -> Result<Option<String>, StoreError> {
        let _ = (bucket, key, version);
        Ok(Some("this node cannot heal".to_owned()))
    }

    /// The repairs that should finish before the node with this URL stops.
    async fn repairs_before_stop(&self, _node: &str) -> Vec<PendingRepairs> {
        Vec::new()
    }

    /// The state of the scrub on every drive of the cluster.
    async fn scrub(&self) -> ScrubView {
        ScrubView::default()
    }

    /// The versions for which this node has found too few intact shards on all drives together, and
    /// the reverted writes that may have been acknowledged.
    async fn quarantine(&self) -> QuarantineView {
        QuarantineView::default()
    }

    /// The search for the versions that a command would give up.
    fn losses(&self) -> Option<LossFinder> {
        None
    }

    /// The engine's steps of `adminctl drive accept`.
    fn acceptance(&self) -> Option<Acceptance> {
        None
    }

    /// Carries out a step of `adminctl drive accept` on this node's drives, if it has any.
    async fn accept_drives(
        &self,
        _order: AcceptNodeCommand,
    ) -> Result<Vec<InspectedDrive>, String> {
        Ok(Vec::new())
    }

    /// The problem to report if `adminctl drive accept` has not finished on this node's drives.
    fn unfinished_acceptance(&self) -> Option<String> {
        None
    }

    /// Carries out a command, and returns a short message on what was done.
    async fn act(&self, action: AdminAction) -> Result<String, StoreError> {
        let _ = action;
        Err(StoreError::Unsupported { what: "the admin API on this node" })
    }
}

/// The [`AdminView`] of a running process.
pub struct EngineAdmin {
    /// The sets.
    pub engine: Arc<Engine>,
    /// This node's drives; `None` on a gateway.
    pub drives: Option<Arc<dyn DriveControl>>,
    /// The links to the other nodes.
    pub links: LinkSurvey,
}

impl EngineAdmin {
    fn local_drives(&self) -> Result<&dyn DriveControl, StoreError> {
        let what = "drive commands on a node without drives";
        self.drives.as_deref().ok_or(StoreError::Unsupported { what })
    }
}

#[dyn_async]
impl AdminView for EngineAdmin {
    async fn cluster(&self) -> ClusterView {
        let (mut view, links) = tokio::join!(self.engine.overview.cluster(), self.links.collect());
        (view.broken_links, view.link_reporters) = links;
        if let Some(drives) = &self.drives {
            drives.add_details(&mut view);
        }
        view
    }

    async fn locate(
        &self,
        bucket: &str,
        key: &[u8],
        version: Option<VersionId>,
    ) -> Result<ObjectView, StoreError> {
        self.engine.overview.locate(bucket, key, version).await
    }

    async fn heal(&self) -> HealView {
        self.engine.overview.heal()
    }

    fn hardware(&self) -> HardwareView {
        self.drives.as_ref().map(|drives| drives.hardware()).unwrap_or_default()
    }

    async fn heal_version(
        &self,
        bucket: &str,
        key: &[u8],
        version: VersionId,
    ) -> Result<Option<String>, StoreError> {
        self.engine.comparisons.heal_version(bucket, key, version).await
    }

    async fn repairs_before_stop(&self, node: &str) -> Vec<PendingRepairs> {
        self.engine.overview.repairs_before_stop(node).await
    }

    async fn scrub(&self) -> ScrubView {
        self.engine.scrubs.order(ScrubOrder::Status).await
    }

    async fn quarantine(&self) -> QuarantineView {
        self.engine.quarantine.view().await
    }

    fn losses(&self) -> Option<LossFinder> {
        Some(self.engine.losses())
    }

    fn acceptance(&self) -> Option<Acceptance> {
        Some(self.engine.acceptance())
    }

    async fn accept_drives(&self, order: AcceptNodeCommand) -> Result<Vec<InspectedDrive>, String> {
        match &self.drives {
            Some(drives) => drives.accept_drives(order).await,
            None => Ok(Vec::new()),
        }
    }

    fn unfinished_acceptance(&self) -> Option<String> {
        self.drives.as_ref()?.unfinished_acceptance()
    }

    async fn act(&self, action: AdminAction) -> Result<String, StoreError> {
        Ok(match action {
            AdminAction::Scrub(ScrubOrder::Rate(0)) => {
                let message =
                    "the rate must be at least one byte per second; use `pause` to pause the scrub"
                        .to_owned();
                return Err(StoreError::InvalidArgument { message });
            }
            AdminAction::Scrub(order) => summary(&self.engine.scrubs.order(order).await)?,
            AdminAction::HealStart => {
                let requested = self.engine.comparisons.request_all().await;
                self.engine.workers.heal_now().await;
                requested?;
                let (is_paused, _) = self.engine.rebuilds.pause_and_limit();
                if is_paused {
                    "the pending repairs and the comparison of all drives start after `adminctl \
                     heal resume`"
                } else {
                    "ran the pending repairs; the comparison of all drives starts now, and \
                     `adminctl heal status` shows its result"
                }
                .to_owned()
            }
            AdminAction::HealPause(paused) => {
                self.engine.rebuilds.pause(paused);
                if paused { "rebuilds are paused" } else { "rebuilds are resumed" }.to_owned()
            }
            AdminAction::HealRate(bytes) => {
                self.engine.rebuilds.limit(bytes);
                format!("rebuilds are limited to {bytes} bytes per second (0 means no limit)")
            }
            AdminAction::QuarantineRestore(register) => {
                self.engine.quarantine.restore(&register).await?
            }
            AdminAction::SetRecover { set, dead } => {
                let epoch = self.engine.membership.recover_set(set, &dead).await?.epoch.0;
                format!(
                    "set {set} is recovered with epoch {epoch}; replace the {} lost drives with \
                     empty ones, or empty their directories",
                    dead.len()
                )
            }
            AdminAction::DriveOffline(drive) => self.local_drives()?.take_offline(drive).await?,
            AdminAction::DriveOnline(drive) => self.local_drives()?.bring_online(drive).await?,
            AdminAction::DriveReplace(drive) => self.local_drives()?.replace(drive).await?,
            AdminAction::ClearFaults(path) => {
                self.local_drives()?.clear_faults(path.as_deref()).await?
            }
        })
    }
}

/// Says how many drives received a scrub command, with a line for each that did not. Fails if none
/// received it.
fn summary(view: &ScrubView) -> Result<String, StoreError> {
    let silent: Vec<_> = view.drives.iter().filter(|row| !row.error.is_empty()).collect();
    let mut lines = vec![format!(
        "sent to {} of {} drives",
        view.drives.len() - silent.len(),
        view.drives.len()
    )];
    lines.extend(silent.iter().map(|row| format!("{}{}: {}", row.node, row.path, row.error)));
    let message = lines.join("\n");
    if silent.len() == view.drives.len() {
        return Err(StoreError::Overloaded { message });
    }
    Ok(message)
}
