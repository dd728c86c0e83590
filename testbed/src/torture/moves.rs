//! `--moves`: the cluster gets a second pool, moves its keys back and forth, and retires its first
//! pool.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::Value as Json;

use super::{
    client::Shared,
    plan::{Episode, Shape},
};
use crate::admin::Admin;

/// A pool joins or retires within this time once there are no faults.
const FINISHED_WITHIN: Duration = Duration::from_secs(240);

/// The pause between two attempts or checks.
const RETRY: Duration = Duration::from_millis(500);

/// Clients write for this long before the first move begins.
const FILL: Duration = Duration::from_secs(2);

/// A move runs for up to this many milliseconds before it is cancelled.
const CANCEL_WITHIN_MS: u64 = 2_500;

/// The weights of the rebalances, in turn. Each change moves 80 % of the keys.
pub(crate) const WEIGHTS: [&str; 2] = ["0=1,1=9", "0=9,1=1"];

/// Rebalances begin until this percentage of the run has passed.
const REBALANCE_UNTIL_PERCENT: u32 = 60;

/// The last command is given at this percentage of the run at the latest.
const LAST_COMMAND_PERCENT: u32 = 85;

/// Adds a pool whose nodes are running, and waits until it is active, because a node that
/// is killed before that would not become ready. Its move is paused until there are objects.
pub(crate) async fn add_pool(shared: &Arc<Shared>, volumes: &[String]) -> Result<()> {
    let volumes = volumes.join("\n");
    let mut operator = PoolOperator::new(shared, 0);
    let end = Instant::now() + FINISHED_WITHIN;
    operator.insist("pause", &[], end).await;
    operator.insist("add", &[("volumes", &volumes)], end).await;
    let joined = operator.wait_for(has_second_pool, end).await;
    joined.map_err(|seen| anyhow!("the second pool does not join: {seen}"))
}

/// Whether the second pool has a weight.
fn has_second_pool(view: &Json) -> bool {
    view["pools"][1]["share_goal"].as_f64() > Some(0.0)
}

/// Aims every other episode at the second pool, whose nodes follow the first pool's.
pub(super) fn spread(episodes: &mut [Episode], shape: Shape) {
    for episode in episodes.iter_mut().step_by(2) {
        episode.node += shape.nodes;
        episode.drives.iter_mut().for_each(|(node, _)| *node += shape.nodes);
    }
}

/// Gives the commands during the run, and returns the names of those that took effect.
pub(super) async fn run(shared: &Arc<Shared>, seed: u64, end: Instant) -> Vec<&'static str> {
    let begin = Instant::now();
    let at = |percent: u32| begin + (end - begin) * percent / 100;
    let rebalance_until = at(REBALANCE_UNTIL_PERCENT);
    let mut operator = PoolOperator::new(shared, seed);
    operator.done.push("add");
    tokio::time::sleep(FILL).await;
    operator.insist("resume", &[], end).await;
    for (round, weights) in WEIGHTS.into_iter().cycle().enumerate() {
        if round.is_multiple_of(3) {
            operator.cancel_soon().await;
        }
        operator.wait_for_move(rebalance_until).await;
        if Instant::now() >= rebalance_until {
            break;
        }
        operator.insist("rebalance", &[("weights", weights)], rebalance_until).await;
    }
    operator.decommission(end).await;
    operator.cancel_soon().await;
    operator.wait_for_move(at(LAST_COMMAND_PERCENT)).await;
    operator.decommission(end).await;
    operator.done
}

/// After the last fault, the first pool must retire.
pub(super) async fn finish(shared: &Arc<Shared>) {
    let mut operator = PoolOperator::new(shared, 0);
    let end = Instant::now() + FINISHED_WITHIN;
    operator.insist("resume", &[], end).await;
    operator.decommission(end).await;
    if let Err(seen) = operator.wait_for(|view| view["pools"][0]["state"] == "retired", end).await {
        let seconds = FINISHED_WITHIN.as_secs();
        shared.book.violation(format!("the first pool has not retired after {seconds} s: {seen}"));
    }
}

/// Sends pool commands to one node after the other, because any of them may be down.
pub(crate) struct PoolOperator {
    admin: Admin,
    nodes: usize,
    node: usize,
    random: ChaCha8Rng,
    /// The commands that have changed the weights.
    done: Vec<&'static str>,
    /// Why the last request failed.
    failure: String,
}

impl PoolOperator {
    pub(crate) fn new(shared: &Arc<Shared>, seed: u64) -> Self {
        Self {
            admin: shared.admin(),
            nodes: shared.targets.len(),
            node: 0,
            random: ChaCha8Rng::seed_from_u64(seed),
            done: Vec::new(),
            failure: String::new(),
        }
    }

    /// Sends a command until a node accepts it, refuses it as invalid, or `end` has passed.
    pub(crate) async fn insist(
        &mut self,
        name: &'static str,
        query: &[(&str, &str)],
        end: Instant,
    ) {
        loop {
            match self.admin.post(self.node, &format!("v1/pool/{name}"), query).await {
                Ok(reply) => {
                    let plan: Json = serde_json::from_str(&reply).unwrap_or_default();
                    if plan["has_effect"] == true {
                        eprintln!("testbed: pool {name}");
                        self.done.push(name);
                    }
                    return;
                }
                Err(why) => self.note_failure(why),
            }
            // A move may be over before it is cancelled, or a lost reply may hide a success.
            let is_needless = ["nothing to cancel", "being decommissioned", "no active pool"];
            if is_needless.iter().any(|why| self.failure.contains(why)) || Instant::now() >= end {
                return;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Decommissions the first pool. If the second one is still empty since its addition was
    /// cancelled, it gets a weight first.
    pub(crate) async fn decommission(&mut self, end: Instant) {
        if self.wait_for(has_second_pool, Instant::now()).await.is_err() {
            self.insist("rebalance", &[("weights", WEIGHTS[0])], end).await;
        }
        self.insist("decommission", &[("pool", "0")], end).await;
    }

    /// Cancels the move in progress after a random time.
    pub(crate) async fn cancel_soon(&mut self) {
        let millis = self.random.random_range(0..CANCEL_WITHIN_MS);
        tokio::time::sleep(Duration::from_millis(millis)).await;
        self.insist("cancel", &[], Instant::now() + self.nodes as u32 * RETRY).await;
    }

    /// Waits until the move has finished. After `end`, the next command replaces it.
    async fn wait_for_move(&mut self, end: Instant) {
        let _ = self.wait_for(|view| view["in_progress"] == false, end).await;
    }

    /// Waits for a state of the pools. The error describes what was seen instead.
    pub(crate) async fn wait_for(
        &mut self,
        is_so: fn(&Json) -> bool,
        end: Instant,
    ) -> Result<(), String> {
        let mut view = Json::Null;
        loop {
            match self.admin.get(self.node, "v1/pools", &[]).await {
                Ok(seen) => view = seen.unwrap_or_default(),
                Err(why) => self.note_failure(why),
            }
            if is_so(&view) {
                return Ok(());
            }
            if Instant::now() >= end {
                return Err(format!("{view}; the last failure: {}", self.failure));
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    fn note_failure(&mut self, why: String) {
        self.failure = why;
        self.node = (self.node + 1) % self.nodes;
    }
}
