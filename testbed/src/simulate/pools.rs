//! An operator who moves the keys between two pools during the faults, decommissions the first
//! pool, and removes it as soon as any node reports it as retired.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::Value as Json;

use super::{cluster::SimulatedCluster, faults::run_wave, plan::Fault, selection::FaultKind};
use crate::torture::moves::{PoolOperator, WEIGHTS};

/// The first pool retires within this time, which includes the faults.
const RETIRED_WITHIN: Duration = Duration::from_secs(400);

/// The operator checks this often at first, and the clients send a few requests each time.
const POLL: Duration = Duration::from_millis(100);

/// After this many checks, a move is waiting for the end of a fault, and the operator slows down.
const FAST_POLLS: u32 = 60;

pub(super) async fn replace_first_pool(cluster: &SimulatedCluster) -> Result<()> {
    let mut random = ChaCha8Rng::seed_from_u64(cluster.plan.seed);
    let mut operator = PoolOperator::new(&cluster.shared, cluster.plan.seed);
    let end = Instant::now() + RETIRED_WITHIN;
    tokio::time::sleep(Duration::from_millis(random.random_range(0..3_000))).await;
    cluster.note("pool resume");
    operator.insist("resume", &[], end).await;
    if random.random() {
        operator.insist("rebalance", &[("weights", WEIGHTS[0])], end).await;
        cluster.note("pool rebalance");
        if random.random() {
            operator.cancel_soon().await;
            cluster.note("pool cancel");
        }
        watch(cluster, &mut operator, |view| view["in_progress"] == false, end).await?;
    }
    operator.decommission(end).await;
    cluster.note("pool decommission");
    watch(cluster, &mut operator, |view| view["pools"][0]["state"] == "retired", end).await?;
    cluster.note("the first pool is retired");
    cluster.remove_first_pool().await?;
    // The remaining nodes must have stored all that they need to start without it.
    let mut faults = cluster.plan.waves.iter().flatten();
    match faults.find(|fault| matches!(fault.kind, FaultKind::Blackout | FaultKind::Rolling)) {
        Some(fault) => run_wave(cluster, &[Fault { delay: Duration::ZERO, ..*fault }]).await,
        None => Ok(()),
    }
}

/// Keeps the clients busy until the pools reach a state.
async fn watch(
    cluster: &SimulatedCluster,
    operator: &mut PoolOperator,
    is_reached: fn(&Json) -> bool,
    end: Instant,
) -> Result<()> {
    let mut polls = 0;
    while let Err(seen) = operator.wait_for(is_reached, Instant::now()).await {
        ensure!(Instant::now() < end, "the move does not finish: {seen}");
        polls += 1;
        cluster.shared.pace.release(cluster.plan.burst / 4);
        tokio::time::sleep(if polls < FAST_POLLS { POLL } else { 5 * POLL }).await;
    }
    Ok(())
}
