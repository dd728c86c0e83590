//! One simulated run: faults, recovery, the liveness phase, and the final checks.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Result;
use clap::Parser;
use holdfast_types::sabotage::{self, Bug};

use super::{
    cluster::{SimulatedCluster, Simulator},
    disaster,
    faults::{run_liveness, run_operations, run_wave},
    operator::SimulatedOperator,
    plan::Plan,
    pools,
    replication::{self, PairPlan},
    report::Report,
    selection::{Disaster, FaultKind, Selection, Workload, name_of},
    tiers::{self, TierPlan},
    workloads::Workloads,
};
use crate::torture::availability::Outage;

/// Simulate one seed, and print the result as JSON. `testbed simulate` runs this program.
#[derive(Parser)]
#[command(name = "holdfast-sim", version)]
struct Args {
    /// The seed.
    #[arg(long)]
    seed: u64,
    #[command(flatten)]
    selection: Selection,
}

/// What happens in the run of one seed.
#[derive(Clone)]
pub struct Scenario {
    seed: u64,
    plans: Plans,
    selection: Selection,
}

#[derive(Clone)]
enum Plans {
    Single(Plan),
    Pair(PairPlan),
    Tiered(TierPlan),
}

impl Scenario {
    /// The scenario that the arguments name. Exits if they are invalid.
    pub fn from_command_line() -> Self {
        let Args { seed, selection } = Args::parse();
        let plans = if !selection.tiers.is_empty() {
            Plans::Tiered(TierPlan::draw(seed, &selection))
        } else if selection.replication.is_empty() {
            Plans::Single(Plan::draw(seed, &selection))
        } else {
            Plans::Pair(PairPlan::draw(seed, &selection))
        };
        Self { seed, plans, selection }
    }

    /// The seed.
    pub const fn seed(&self) -> u64 {
        self.seed
    }

    /// The bug to plant.
    pub fn bug(&self) -> Option<Bug> {
        self.selection.sabotage.as_deref().and_then(sabotage::named)
    }

    /// Which of the nodes' log lines to print.
    pub fn log_filter(&self) -> Option<&str> {
        self.selection.log.as_deref()
    }

    /// The number of drives of each node, in all pools and clusters.
    pub fn drives(&self) -> Vec<usize> {
        let clusters = match &self.plans {
            Plans::Single(plan) => std::slice::from_ref(plan),
            Plans::Pair(plan) => &plan.sides[..],
            Plans::Tiered(plan) => std::slice::from_ref(&plan.cluster),
        };
        clusters.iter().flat_map(|plan| vec![plan.shape.drives; plan.nodes()]).collect()
    }

    /// Whether the run fills the drives of a node, which must then be tiny.
    pub fn fills_drives(&self, node: usize) -> bool {
        match &self.plans {
            Plans::Single(plan) => {
                matches!(plan.disaster, Some(Disaster::Rollback | Disaster::FullCluster))
            }
            Plans::Pair(plan) => plan.fills_drives(node),
            Plans::Tiered(_) => false,
        }
    }

    /// Runs the scenario on the clients' host.
    pub async fn run(self, simulator: Arc<dyn Simulator>) -> Report {
        match self.plans {
            Plans::Single(plan) => run_single(plan, simulator).await,
            Plans::Pair(plan) => replication::run(plan, simulator).await,
            Plans::Tiered(plan) => tiers::run(plan, simulator).await,
        }
    }
}

async fn run_single(plan: Plan, simulator: Arc<dyn Simulator>) -> Report {
    let begin = Instant::now();
    let cluster = SimulatedCluster::new(plan, simulator, 0);
    let outcome = tokio::select! {
        outcome = Box::pin(run_phases(&cluster)) => outcome,
        () = first_violation(&cluster) => Ok(()),
    };
    if let Err(error) = outcome {
        cluster.shared.book.violation(format!("{error:#}"));
    }
    report_of(&cluster, begin).await
}

/// Checks the cluster's availability, and sums up its run.
pub(super) async fn report_of(cluster: &SimulatedCluster, begin: Instant) -> Report {
    let SimulatedCluster { plan, shared, .. } = cluster;
    let rare_paths = cluster.rare_paths().await;
    let explained = shared.check_availability(plan.shape);
    let parity = plan.shape.quorum.stored_parity().0.map(|parity| format!(" parity {parity}"));
    Report {
        seed: plan.seed,
        shape: format!("{}x{}{}", plan.shape.nodes, plan.shape.drives, parity.unwrap_or_default()),
        workloads: plan.workloads.iter().map(name_of).collect(),
        clients: plan.clients,
        virtual_seconds: begin.elapsed().as_secs_f64(),
        requests: shared.book.counts().operations,
        faults: cluster.faults.take(),
        timeline: cluster.timeline.take(),
        explained,
        history: format!("{:016x}", shared.availability().digest()),
        trace: String::new(),
        rare_paths,
        violations: shared.book.violations(),
    }
}

/// Returns once the run has failed, so that a failure is quick to find and to replay.
pub(super) async fn first_violation(cluster: &SimulatedCluster) {
    let SimulatedCluster { plan, shared, .. } = cluster;
    let is_available = || shared.availability().check(plan.shape).1.is_empty();
    while shared.book.violations().is_empty() && is_available() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn run_phases(cluster: &SimulatedCluster) -> Result<()> {
    let SimulatedCluster { plan, shared, .. } = cluster;
    if let Some(disaster) = plan.disaster {
        return Box::pin(disaster::run(cluster, disaster)).await;
    }
    let mut operator = SimulatedOperator::new(cluster);
    cluster.start().await?;
    let workloads = Workloads::start(cluster).await?;
    // A move needs something to move.
    run_operations(cluster, if plan.has(Workload::Pools) { 60 } else { plan.burst }).await;
    let waves = async {
        for wave in &plan.waves {
            run_wave(cluster, wave).await?;
        }
        anyhow::Ok(())
    };
    if plan.has(Workload::Pools) {
        tokio::try_join!(waves, pools::replace_first_pool(cluster))?;
    } else {
        waves.await?;
    }
    cluster.note("recovery");
    cluster.wait_healthy().await?;
    if let Some(fault) = plan.waves.iter().flatten().find(|it| it.kind == FaultKind::Corrupt) {
        operator.scrub().await?;
        shared.end_outage(Outage::Corrupt(fault.node, fault.drive), Duration::ZERO);
    }
    // From here on, no earlier fault explains a failure.
    let last_end = shared.availability().last_end();
    let rest = Duration::from_micros(last_end.saturating_sub(shared.book.now()));
    tokio::time::sleep(plan.idle.max(rest)).await;
    cluster.note("liveness");
    run_liveness(cluster, &mut operator).await?;
    cluster.note("convergence");
    operator.recover().await?;
    workloads.finish(cluster, &mut operator).await
}
