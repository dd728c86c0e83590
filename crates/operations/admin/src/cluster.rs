//! The drives and sets of a cluster, as operators see and change them.

use std::sync::Arc;

use holdfast_engine::{Acceptance, Engine, PendingRepairs};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_services::control::DriveControl;
use holdfast_types::{
    DriveId, ScrubOrder, SetIndex, VersionId,
    view::{
        AcceptOrder, ClusterView, HealView, InspectedDrive, ObjectView, QuarantineView, ScrubView,
    },
};

/// A change that an operator asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminAction {
    /// Work off the repair records now, and have the drives of every set compared.
    HealStart,
    /// Hold rebuilding, or let it go on.
    HealPause(bool),
    /// Bound rebuilding: bytes a second, 0 for no bound.
    HealRate(u64),
    /// Tell the scrub of every drive of the cluster.
    Scrub(ScrubOrder),
    /// Take a drive of this node out of service until it is put back, or the node restarts.
    DriveOffline(DriveId),
    /// Put it back.
    DriveOnline(DriveId),
    /// Set a drive's files aside and make a new drive of its folder.
    DriveReplace(DriveId),
    /// Try at once to restore a version that this node has on record, named as its row names it.
    QuarantineRestore(String),
    /// Give up drives that are gone for good, more than the set can do without.
    SetRecover {
        /// The set.
        set: SetIndex,
        /// The drives.
        dead: Vec<DriveId>,
    },
}

/// The source of what operators see: the engine, or a double in tests.
#[dyn_async]
pub trait AdminView: Send + Sync + 'static {
    /// The whole cluster. This answers however ill the cluster is.
    async fn cluster(&self) -> ClusterView;

    /// Where a version of an object is stored, by default the latest.
    async fn locate(
        &self,
        bucket: &str,
        key: &[u8],
        version: Option<VersionId>,
    ) -> Result<ObjectView, StoreError>;

    /// What this node does to bring its drives back to full width.
    async fn heal(&self) -> HealView {
        HealView::default()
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

    /// How the scrub of every drive of the cluster stands.
    async fn scrub(&self) -> ScrubView {
        ScrubView::default()
    }

    /// Versions that this node knows to be short of good shards everywhere.
    async fn quarantine(&self) -> QuarantineView {
        QuarantineView::default()
    }

    /// The engine's steps of `adminctl drive accept`.
    fn acceptance(&self) -> Option<Acceptance> {
        None
    }

    /// Carries out a step of that command on this node's drives, if it has any.
    async fn accept_drives(&self, _order: AcceptOrder) -> Result<Vec<InspectedDrive>, String> {
        Ok(Vec::new())
    }

    /// The problem to report if that command has not finished on this node's drives.
    fn unfinished_acceptance(&self) -> Option<String> {
        None
    }

    /// Changes something; one line on what was done.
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
        let mut view = self.engine.overview.cluster().await;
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

    fn acceptance(&self) -> Option<Acceptance> {
        Some(self.engine.acceptance())
    }

    async fn accept_drives(&self, order: AcceptOrder) -> Result<Vec<InspectedDrive>, String> {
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
                let (is_paused, _) = self.engine.rebuilds.bounds();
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
        })
    }
}

/// One line on how many drives took an order, and which did not; an error when none did.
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
