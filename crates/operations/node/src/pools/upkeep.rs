//! The background work for pools: every process follows the layout, and one node finishes what
//! commands began.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use holdfast_drive_api::node::Node as _;
use holdfast_engine_api::StoreError;
use holdfast_jobs::{Worker, WorkerError, WorkerScope};
use holdfast_macros::dyn_async;
use holdfast_placement::{Layout, NamedVolumes, PoolChange, PoolSpec, needs_rebalance};
use holdfast_services::control::CommandOptions;
use holdfast_types::{SetIndex, moves::PoolProof};
use tokio::sync::watch;

use super::{
    COMMANDS_WORKER, PoolManager, VOLUMES_WORKER, refused, retiring,
    view::{has_moved, pools_to_retire},
};
use crate::{
    cluster::{
        addresses::enter_empty_nodes, bootstrap::merge_surveyed_layouts,
        layout_discovery::StartupNode,
    },
    drives::layout_document::LayoutDocument,
};

/// The time between two rounds, unless the layout changes.
const ROUND: Duration = Duration::from_secs(2);

/// Work that is costly or not urgent is done only once in this many rounds.
const SLOW_ROUNDS: u64 = 15;

/// The number of peers that one round queries for a newer layout. A few are enough, because a
/// layout spreads from peer to peer, and each query reads the layout on every drive of a node.
const PEERS_SURVEYED: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum PoolDuty {
    /// Keeps the links and the list of other nodes in line with the layout.
    FollowNodes,
    /// Reads the newest layout.
    FollowLayout,
    /// Adds a pool that is in this node's volumes but not in the layout.
    AddAppended,
    /// Takes the remaining steps of pool commands, and starts a rebalance if one is needed.
    FinishCommands,
}

/// Starts the workers of one process.
pub fn start(manager: &Arc<PoolManager>) {
    let worker = |duty| PoolUpkeep {
        manager: manager.clone(),
        duty,
        changes: manager.engine.membership.changes(),
        rounds: 0,
        has_announced: false,
    };
    manager.workers.start(worker(PoolDuty::FollowNodes));
    manager.workers.start(worker(PoolDuty::FollowLayout));
    manager.workers.start_after_pause(worker(PoolDuty::AddAppended));
    manager.workers.start_after_pause(worker(PoolDuty::FinishCommands));
}

struct PoolUpkeep {
    manager: Arc<PoolManager>,
    duty: PoolDuty,
    changes: watch::Receiver<u64>,
    rounds: u64,
    has_announced: bool,
}

#[dyn_async]
impl Worker for PoolUpkeep {
    fn name(&self) -> &'static str {
        match self.duty {
            PoolDuty::FollowNodes => "node-links",
            PoolDuty::FollowLayout => "layout",
            PoolDuty::AddAppended => VOLUMES_WORKER,
            PoolDuty::FinishCommands => COMMANDS_WORKER,
        }
    }

    fn scope(&self) -> WorkerScope {
        if self.duty != PoolDuty::FinishCommands {
            return WorkerScope::EveryNode;
        }
        self.predecessors(&self.manager.layout()).map_or(WorkerScope::Elsewhere, WorkerScope::After)
    }

    fn pause(&self) -> Duration {
        ROUND
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        self.rounds += 1;
        let known = self.manager.layout();
        let outcome = match self.duty {
            PoolDuty::FollowNodes => {
                self.manager.nodes.follow(&known, &self.manager.engine.membership.nodes_of_sets());
                Ok(())
            }
            PoolDuty::FollowLayout => self.follow_layout(&known).await,
            PoolDuty::AddAppended => self.add_appended(&known).await,
            PoolDuty::FinishCommands => {
                self.finish_command(&known, self.rounds.is_multiple_of(SLOW_ROUNDS)).await
            }
        };
        outcome.map_err(|error| match error {
            StoreError::InvalidRequest { message } | StoreError::InvalidArgument { message } => {
                WorkerError::Failed(message)
            }
            other => other.into(),
        })
    }

    async fn wait_for_trigger(&mut self) {
        if self.duty == PoolDuty::FollowLayout || self.changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl PoolUpkeep {
    /// Reads the layout register. If the read fails, the registry may have moved. If a set has too
    /// few connected nodes, their addresses may have changed. In both cases, the layout is also
    /// read from the drives of connected nodes.
    async fn follow_layout(&mut self, known: &Layout) -> Result<(), StoreError> {
        let read = self.manager.engine.search_layout().await;
        if read.is_err() || self.manager.nodes.missing(&self.manager.engine).is_some() {
            self.learn_from_peers().await;
        }
        let PoolManager { engine, nodes, volumes, .. } = &*self.manager;
        if let Some(layout) = enter_empty_nodes(known, volumes, &nodes.peers).await {
            engine.adopt_layout(&layout);
        }
        read?;
        // If this node's address has changed, write the layout once. Nodes whose volumes lack the
        // new address then find it in the layout register.
        let has_moved = self.manager.nodes.me().is_some_and(|me| known.nodes[me.get()].epoch > 0);
        if has_moved && !self.has_announced {
            let unchanged = |now: &Layout| Ok(now.clone());
            self.manager.engine.change_layout(&unchanged).await?;
            self.has_announced = true;
        }
        Ok(())
    }

    async fn learn_from_peers(&self) {
        let mut peers = self.manager.nodes.peers.connected();
        peers.sort_by_cached_key(|_| self.manager.random.next_u64());
        let peers: Vec<_> = peers.into_iter().take(PEERS_SURVEYED).map(StartupNode::Peer).collect();
        let surveys = join_all(peers.iter().map(StartupNode::survey)).await;
        self.manager.engine.adopt_layout(
            &merge_surveyed_layouts(LayoutDocument::of(self.manager.layout()), &surveys).layout,
        );
    }

    async fn add_appended(&self, known: &Layout) -> Result<(), StoreError> {
        let may_add = known.adding().is_none() && self.predecessors(known).is_some();
        match self.appended_pool(known) {
            Some(spec) if may_add => self.manager.add_appended(&spec).await,
            _ => Ok(()),
        }
    }

    async fn finish_command(&self, known: &Layout, is_slow_round: bool) -> Result<(), StoreError> {
        if known.has_pending_loss() || (is_slow_round && !known.losses.is_empty()) {
            self.manager.engine.lost_sets().finish_losses().await?;
        }
        if known.adding().is_some() || !pools_to_retire(known).is_empty() {
            let layout = self.manager.engine.read_layout().await?;
            return match layout.adding() {
                Some(pool) => self.manager.continue_adding(&layout, pool).await,
                None => self.retire_emptied(&layout, is_slow_round).await,
            };
        }
        if is_slow_round && known.unretired_pools().count() > 1 {
            self.rebalance_if_needed(known).await?;
        }
        Ok(())
    }

    /// The nodes of active pools that have a lower index than this node; `None` if this node is in
    /// no active pool.
    fn predecessors(&self, layout: &Layout) -> Option<Vec<String>> {
        let me = self.manager.nodes.me()?;
        let slots = layout.active_sets().flat_map(|set| &set.drives);
        let nodes: BTreeSet<_> = slots.map(|slot| slot.node).collect();
        let peers = &self.manager.nodes.peers;
        let before = nodes.range(..me).map(|node| peers.reach(&layout.nodes[node.get()].url));
        nodes.contains(&me).then(|| before.map(|peer| peer.name().to_owned()).collect())
    }

    /// The first pool of this node's volumes that the layout does not have.
    fn appended_pool(&self, layout: &Layout) -> Option<PoolSpec> {
        NamedVolumes::compare(&self.manager.volumes, layout).new_pools.into_iter().next()
    }

    /// Once all buckets have moved, moves the registry, and retires a pool that proves to be empty.
    async fn retire_emptied(&self, layout: &Layout, may_rescan: bool) -> Result<(), StoreError> {
        let retiring = pools_to_retire(layout);
        let status = self.manager.engine.moves.status().await?;
        if retiring.is_empty() || status.paused || !has_moved(layout, &status) {
            return Ok(());
        }
        if self.manager.engine.moves.is_backing_up().await? {
            return Ok(());
        }
        let to = registry_goal(layout, &retiring);
        // This also undoes a move of the registry that was interrupted and then cancelled.
        self.manager.engine.moves.move_registry(to).await?;
        if to != layout.registry {
            tracing::info!(from = %layout.registry, %to, "moved the registry to another set");
            return Ok(());
        }
        for pool in retiring {
            let has_failed = |proof: &PoolProof| usize::from(proof.pool) == pool && proof.left > 0;
            if may_rescan || !status.proofs.iter().any(has_failed) {
                retiring::check_remaining_nodes(&self.manager, layout).await.map_err(refused)?;
                let proof = self.manager.engine.moves.prove_empty(pool).await?;
                if proof.left == 0 {
                    return self.manager.retire(layout, pool, &proof).await;
                }
            }
        }
        Ok(())
    }

    async fn rebalance_if_needed(&self, layout: &Layout) -> Result<(), StoreError> {
        if !needs_rebalance(layout, &self.manager.spaces(layout).await)
            || !has_moved(layout, &self.manager.engine.moves.status().await?)
        {
            return Ok(());
        }
        // Force the rebalance, because balanced pools are better than one full pool, even if all
        // end up fuller than a pool command normally allows.
        let options = CommandOptions { dry_run: false, force: true };
        let started = self.manager.reweigh(layout, &PoolChange::Rebalance, options).await;
        started.map(drop).map_err(|error| refused(format!("cannot rebalance: {error}")))
    }
}

/// The set that should store the registry: its current set or, if that set's pool is retiring, the
/// first set of the pool with the highest weight.
fn registry_goal(layout: &Layout, retiring: &[usize]) -> SetIndex {
    if layout.pool_of(layout.registry).is_some_and(|pool| !retiring.contains(&pool)) {
        return layout.registry;
    }
    let goal = layout.goal_map();
    let largest = (0..layout.pools.len()).max_by_key(|pool| goal.weight(*pool));
    let first = largest.and_then(|pool| layout.remaining_sets(pool).next());
    first.map_or(layout.registry, |set| set.index)
}
