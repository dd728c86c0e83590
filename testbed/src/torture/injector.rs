//! Applies faults to real or simulated machines, and records the outages that they cause.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use futures::future::join_all;

use super::{availability::Outage, client::Shared};
use crate::{
    admin::is_ready,
    machines::{Action, DriveAction, LinkAction, Machines, NodeAction},
};

/// The nodes use a drive, a link or a paused node again within this time after its repair.
pub(super) const NOTICED_WITHIN: Duration = Duration::from_secs(5);

/// A node is ready within this time, which outlasts all faults that overlap its start.
const READY_WITHIN: Duration = Duration::from_secs(120);

/// The machines of a run.
#[derive(Clone)]
pub(crate) struct Injector {
    pub machines: Arc<dyn Machines>,
    pub shared: Arc<Shared>,
}

impl Injector {
    /// Applies `action`. A node that it starts is ready on return.
    pub(crate) async fn apply(&self, action: Action) -> Result<()> {
        if let Some(outage) = begun_by(action) {
            self.shared.begin_outage(outage);
        }
        let applied = self.machines.apply(action).await;
        if let Some(outage) = ended_by(action) {
            self.shared.end_outage(outage, NOTICED_WITHIN);
        }
        applied?;
        if let Action::Node(node, NodeAction::Start) = action {
            self.wait_ready(node).await?;
        }
        Ok(())
    }

    /// Applies all `actions` at the same time, even if one of them fails.
    pub(crate) async fn apply_all(&self, actions: Vec<Action>) -> Result<()> {
        join_all(actions.into_iter().map(|action| self.apply(action))).await.into_iter().collect()
    }

    /// Waits until a node is ready, or has been removed with its pool.
    pub(crate) async fn wait_ready(&self, node: usize) -> Result<()> {
        let begin = Instant::now();
        // Clients of real processes do not know the nodes of the second pool.
        while let Some(target) = self.shared.targets.get(node - 1)
            && !is_ready(target).await
        {
            if !self.shared.nodes().contains(&(node - 1)) {
                return Ok(());
            }
            ensure!(begin.elapsed() < READY_WITHIN, "node {node} does not become ready");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        self.shared.end_outage(Outage::Node(node), Duration::ZERO);
        Ok(())
    }
}

const fn begun_by(action: Action) -> Option<Outage> {
    match action {
        Action::Node(_, NodeAction::Start | NodeAction::Resume | NodeAction::Skew(_))
        | Action::Drive(
            _,
            _,
            DriveAction::Slow(_) | DriveAction::Restore | DriveAction::Snapshot,
        )
        | Action::Link(_, _, LinkAction::Release) => None,
        Action::Node(node, _) => Some(Outage::Node(node)),
        Action::Drive(node, drive, DriveAction::Wipe | DriveAction::RollBack) => {
            Some(Outage::Wiped(node, drive))
        }
        Action::Drive(node, drive, DriveAction::Corrupt(_)) => Some(Outage::Corrupt(node, drive)),
        Action::Drive(node, drive, _) => Some(Outage::Drive(node, drive)),
        Action::Link(node, other, _) => Some(Outage::Link(node, other)),
    }
}

const fn ended_by(action: Action) -> Option<Outage> {
    match action {
        Action::Node(node, NodeAction::Resume) => Some(Outage::Node(node)),
        Action::Drive(node, drive, DriveAction::Restore | DriveAction::ScribbleIndex) => {
            Some(Outage::Drive(node, drive))
        }
        Action::Link(node, other, LinkAction::Release | LinkAction::Reset) => {
            Some(Outage::Link(node, other))
        }
        _ => None,
    }
}
