//! Carries out the faults of a plan. Every fault begins and ends in the middle of a burst of
//! requests, and the clients rest in between, because requests are what a seed's CPU time goes to.

use std::{ops::RangeInclusive, time::Duration};

use anyhow::{Context as _, Result, anyhow};
use futures::future::try_join_all;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::time::sleep;

use super::{
    cluster::SimulatedCluster,
    operator::{BrokenPart, SimulatedOperator},
    plan::{Fault, SKEW_MAX},
    problems::Part,
    selection::{FaultKind, name_of},
};
use crate::{
    machines::{Action, DriveAction, LinkAction, NodeAction},
    torture::wiping,
};

/// The operations of the liveness phase.
const LIVENESS_OPERATIONS: usize = 40;

/// How long a drive hangs at most before its node is killed. This outlasts its promise ceiling.
const HANG_BEFORE_KILL_MAX: Duration = Duration::from_secs(6);

/// So many operations include a write, which a rollback then loses.
const OPERATIONS_AFTER_SNAPSHOT: usize = 40;

/// Within this time after a write, all nodes have stored a mark that covers it (INV-MEMBER-3).
pub(super) const PROGRESS_STORED_WITHIN: Duration = Duration::from_secs(8);

/// Runs the faults of a wave at the same time, and repairs all but corruption.
pub(super) async fn run_wave(cluster: &SimulatedCluster, wave: &[Fault]) -> Result<()> {
    let mut wiped = None;
    let needs_rebuild =
        |fault: &&Fault| matches!(fault.kind, FaultKind::Wipe | FaultKind::Rollback);
    if let Some(fault) = wave.iter().find(needs_rebuild) {
        let healthy = wiping::before(&cluster.shared, fault.node, fault.drive).await;
        wiped = Some(healthy.context("the drives do not become healthy between two waves")?);
        if fault.kind == FaultKind::Rollback {
            cluster.apply(Action::Drive(fault.node, fault.drive, DriveAction::Snapshot)).await?;
            run_operations(cluster, OPERATIONS_AFTER_SNAPSHOT).await;
            sleep(PROGRESS_STORED_WITHIN).await;
        }
    }
    try_join_all(wave.iter().map(|fault| Injection::new(cluster, *fault).run())).await?;
    if let Some(wiped) = wiped {
        wiping::after(&cluster.shared, cluster.secret(), &wiped)
            .await
            .map_err(|why| anyhow!(why))?;
    }
    Ok(())
}

/// Sends requests to a cluster that has at most one fault, which it tolerates. The fault is left
/// to the operator.
pub(super) async fn run_liveness(
    cluster: &SimulatedCluster,
    operator: &mut SimulatedOperator<'_>,
) -> Result<()> {
    pause_healing(cluster).await?;
    let Some(fault) = cluster.plan.lasting.filter(|fault| fault.kind != FaultKind::None) else {
        run_operations(cluster, LIVENESS_OPERATIONS).await;
        return Ok(());
    };
    let mut injection = Injection::new(cluster, fault);
    injection.announce().await;
    let repair = if fault.kind == FaultKind::Kill {
        injection.stop(fault.node..=fault.node, NodeAction::Kill).await?;
        vec![Action::Node(fault.node, NodeAction::Start)]
    } else {
        injection.begin().await?
    };
    run_operations(cluster, LIVENESS_OPERATIONS).await;
    sleep(fault.length).await;
    let part = match fault.kind {
        FaultKind::Hold => Part::Link(fault.node, fault.other),
        FaultKind::Hang => Part::Drive(fault.node, fault.drive),
        _ => Part::Node(fault.node),
    };
    operator.broken.push(BrokenPart { part, steps: vec![repair] });
    Ok(())
}

/// Pauses healing if the plan says so. Only `status` can tell the operator about that.
pub(super) async fn pause_healing(cluster: &SimulatedCluster) -> Result<()> {
    if cluster.plan.pauses_healing {
        cluster.note("somebody pauses healing");
        let paused = cluster.adminctl(*cluster.nodes().start(), &["heal", "pause"]).await;
        paused.map_err(|why| anyhow!("`adminctl heal pause` fails: {why}"))?;
    }
    Ok(())
}

/// Returns when the clients have started `count` more operations.
pub(super) async fn run_operations(cluster: &SimulatedCluster, count: usize) {
    cluster.shared.pace.release(count);
    cluster.shared.pace.wait_until_left(0, Duration::from_secs(60)).await;
}

/// A fault in progress.
struct Injection<'a> {
    cluster: &'a SimulatedCluster,
    fault: Fault,
    random: ChaCha8Rng,
}

impl<'a> Injection<'a> {
    fn new(cluster: &'a SimulatedCluster, fault: Fault) -> Self {
        Self { cluster, fault, random: ChaCha8Rng::seed_from_u64(fault.seed) }
    }

    /// Waits until the fault is due, and records it.
    async fn announce(&self) {
        let Fault { number, kind, delay, .. } = self.fault;
        sleep(delay).await;
        self.cluster.note(&format!("fault {number}: {}", name_of(&kind)));
        if kind != FaultKind::None {
            *self.cluster.faults.borrow_mut().entry(name_of(&kind)).or_default() += 1;
        }
    }

    async fn run(mut self) -> Result<()> {
        let Fault { kind, node, .. } = self.fault;
        self.announce().await;
        match kind {
            FaultKind::Rolling => self.roll().await?,
            FaultKind::Kill | FaultKind::Rollback => {
                self.restart(node..=node, NodeAction::Kill).await?;
            }
            FaultKind::Stop => self.restart(node..=node, NodeAction::Stop).await?,
            FaultKind::PowerCut => self.restart(node..=node, NodeAction::PowerCut).await?,
            FaultKind::Blackout => self.restart(self.cluster.nodes(), NodeAction::PowerCut).await?,
            _ => {
                let end = self.begin().await?;
                self.stay().await;
                self.apply(end).await?;
            }
        }
        self.burst().await;
        Ok(())
    }

    /// Begins a fault that stops no node, and returns the actions that end it.
    async fn begin(&mut self) -> Result<Vec<Action>> {
        let (begin, end) = self.steps();
        self.burst().await;
        self.apply(begin).await?;
        Ok(end)
    }

    /// The actions that begin and end a fault that stops no node.
    fn steps(&mut self) -> (Vec<Action>, Vec<Action>) {
        let Fault { kind, node, other, drive, .. } = self.fault;
        let on_drive = |action| vec![Action::Drive(node, drive, action)];
        let on_link = |action| vec![Action::Link(node, other, action)];
        let skew = |millis| vec![Action::Node(node, NodeAction::Skew(millis))];
        match kind {
            FaultKind::Hold => (on_link(LinkAction::Hold), on_link(LinkAction::Release)),
            FaultKind::Reset => (on_link(LinkAction::Reset), on_link(LinkAction::Reset)),
            FaultKind::Partition => {
                let side = if self.random.random() { vec![node] } else { vec![node, other] };
                (self.border(&side, LinkAction::Hold), self.border(&side, LinkAction::Release))
            }
            FaultKind::Skew => {
                let most = SKEW_MAX.as_millis() as i64;
                (skew(self.random.random_range(-most..=most)), skew(0))
            }
            FaultKind::Slow => {
                let delay = Duration::from_millis(self.random.random_range(5..100));
                (on_drive(DriveAction::Slow(delay)), on_drive(DriveAction::Restore))
            }
            FaultKind::Hang => (on_drive(DriveAction::Hang), on_drive(DriveAction::Restore)),
            FaultKind::Full => (on_drive(DriveAction::Fill), on_drive(DriveAction::Restore)),
            FaultKind::Corrupt => (on_drive(DriveAction::Corrupt(30)), Vec::new()),
            FaultKind::Wipe => (on_drive(DriveAction::Wipe), Vec::new()),
            _ => (Vec::new(), Vec::new()),
        }
    }

    /// `action` on every link between `side` and the other nodes.
    fn border(&self, side: &[usize], action: LinkAction) -> Vec<Action> {
        let others = (1..=self.cluster.plan.nodes()).filter(|node| !side.contains(node));
        let links = |other| side.iter().map(move |node| Action::Link(*node, other, action));
        others.flat_map(links).collect()
    }

    async fn roll(&mut self) -> Result<()> {
        let stop = if self.random.random() { NodeAction::Stop } else { NodeAction::Kill };
        for node in self.cluster.nodes() {
            // After a quick restart, drives still refuse ballots below their ceilings. A slow one
            // outlasts the retries of a read.
            self.fault.length = Duration::from_millis(if node % 2 == 1 { 100 } else { 3_000 });
            self.restart(node..=node, stop).await?;
        }
        Ok(())
    }

    async fn restart(&mut self, nodes: RangeInclusive<usize>, stop: NodeAction) -> Result<()> {
        let cluster = self.cluster;
        let mut guards = Vec::new();
        for node in nodes.clone() {
            guards.push(cluster.restarts[node - 1].lock().await);
        }
        let release = self.stop(nodes.clone(), stop).await?;
        let Fault { kind, node, drive, .. } = self.fault;
        if kind == FaultKind::Rollback {
            cluster.apply(Action::Drive(node, drive, DriveAction::RollBack)).await?;
        }
        self.stay().await;
        self.apply(release).await?;
        cluster.apply_to(nodes, NodeAction::Start).await
    }

    /// Stops nodes, and returns the actions that must precede their start.
    async fn stop(
        &mut self,
        nodes: RangeInclusive<usize>,
        stop: NodeAction,
    ) -> Result<Vec<Action>> {
        // A machine without power does not close its connections.
        let silent = Vec::from_iter(nodes.clone().filter(|_| stop == NodeAction::PowerCut));
        let restore = self.hang_before_kill(*nodes.start(), stop).await?;
        self.burst().await;
        let held = self.apply(self.border(&silent, LinkAction::Hold));
        tokio::try_join!(held, self.cluster.apply_to(nodes, stop))?;
        self.apply(Vec::from_iter(restore)).await?;
        Ok(self.border(&silent, LinkAction::Release))
    }

    /// Hangs one drive before half of the kills, so that the drives of a node restart from
    /// different moments. Returns the action that ends the hang.
    async fn hang_before_kill(&mut self, node: usize, stop: NodeAction) -> Result<Option<Action>> {
        if stop != NodeAction::Kill || self.cluster.plan.shape.drives == 1 || self.random.random() {
            return Ok(None);
        }
        let drive = self.fault.drive;
        self.cluster.apply(Action::Drive(node, drive, DriveAction::Hang)).await?;
        sleep(self.random.random_range(Duration::ZERO..HANG_BEFORE_KILL_MAX)).await;
        Ok(Some(Action::Drive(node, drive, DriveAction::Restore)))
    }

    async fn stay(&mut self) {
        sleep(self.fault.length).await;
        self.burst().await;
    }

    /// Releases a burst, and returns at a random moment of it.
    async fn burst(&mut self) {
        let pace = &self.cluster.shared.pace;
        let burst = self.cluster.plan.burst;
        pace.release(burst);
        pace.wait_until_left(self.random.random_range(1..burst * 3 / 4), Duration::from_secs(1))
            .await;
        sleep(Duration::from_millis(self.random.random_range(0..15))).await;
    }

    async fn apply(&self, actions: Vec<Action>) -> Result<()> {
        try_join_all(actions.into_iter().map(|action| self.cluster.apply(action))).await.map(drop)
    }
}
