//! Adds, rebalances and retires pools while the cluster runs. The engine moves the objects.
//!
//! A command advances through conditional changes of the layout register, so any node may take its
//! next step, or repeat a step after a crash.
//!
//! | module | holds |
//! |---|---|
//! | `commands` | operators' commands, most of which store a new map |
//! | `adding` | checking, formatting and activating a new pool |
//! | `widening` | planning a pool that replaces another on the same disks |
//! | `retiring` | checking that the other nodes can do without an emptied pool |
//! | `abandoning` | giving up a pool or a set that is gone for good |
//! | `backup` | the steps of a restore that concern all nodes |
//! | [`upkeep`] | following the layout, and finishing what commands began |
//! | [`view`] | the pools and the move as operators see them |

mod abandoning;
mod adding;
mod backup;
mod commands;
mod retiring;
pub mod upkeep;
pub mod view;
mod widening;

use std::{
    collections::BTreeSet,
    fmt::Display,
    sync::{Arc, atomic::AtomicU32},
};

use holdfast_engine::Engine;
use holdfast_engine_api::StoreError;
use holdfast_jobs::WorkerRunner;
use holdfast_placement::{
    Layout, PlacementError, Pool, PoolSpace, PoolSpec, Scheme, parse_volumes,
};
use holdfast_types::{NodeIndex, drive_path::volume_of, seam::Random, view::PoolView};

use crate::cluster::{
    layout_discovery::{LocalStartup, StartupNode},
    nodes::ClusterNodes,
};

/// The worker that finishes pool commands.
const COMMANDS_WORKER: &str = "pools";

/// The worker that adds the pools that were appended to the volumes.
const VOLUMES_WORKER: &str = "appended-pools";

/// The pool management of one process.
pub struct PoolManager {
    /// Stores the layout and moves objects.
    pub engine: Arc<Engine>,
    /// The layout's nodes.
    pub nodes: Arc<ClusterNodes>,
    /// The volumes that this node was started with; none on a gateway.
    pub volumes: Vec<PoolSpec>,
    /// This node's directories, unless it is a gateway.
    pub local: Option<Arc<LocalStartup>>,
    /// The scheme that nodes use.
    pub scheme: Scheme,
    /// The source of drive IDs.
    pub random: Arc<dyn Random>,
    /// Runs the workers of [`upkeep`], and records why their last rounds failed.
    pub workers: Arc<WorkerRunner>,
    /// The newest layout generation that this process has told the other nodes to read.
    pub announced: AtomicU32,
}

impl PoolManager {
    /// The newest layout that this process knows.
    fn layout(&self) -> Layout {
        self.engine.membership.current_layout()
    }

    /// The space of each pool of `layout`; zeros for a pool that is joining or retired. A pool that
    /// shares its disks has the size that it would have alone.
    async fn spaces(&self, layout: &Layout) -> Vec<PoolSpace> {
        let overview = &self.engine.overview;
        let (cluster, footprints) = tokio::join!(overview.cluster(), overview.footprints());
        let space = |index: usize| {
            let pool = cluster.pools.iter().find(|pool| pool.index as usize == index)?;
            let sets = cluster.sets.iter().filter(|set| set.pool == pool.index);
            let fills = sets.map(|set| cluster.capacity_of(|one| one.set == set.set).percent());
            let partner = cluster
                .pools
                .iter()
                .find(|it| Some(it.index as usize) == layout.disk_partner(index));
            Some(PoolSpace {
                usable_bytes: pool.usable_bytes + partner.map_or(0, PoolView::stored_bytes),
                used_bytes: pool.stored_bytes(),
                fullest_percent: fills.max()?,
                footprint: footprints.get(&index).copied().unwrap_or_default(),
            })
        };
        (0..layout.pools.len()).map(|index| space(index).unwrap_or_default()).collect()
    }

    /// Returns a handle for calls to a node of `layout`. The layout may be only a proposal, so the
    /// node may not be in the cluster yet.
    fn reach(&self, layout: &Layout, node: NodeIndex) -> StartupNode {
        let url = &layout.nodes[node.get()].url;
        match &self.local {
            Some(local) if self.nodes.me() == Some(node) => StartupNode::Me(local.clone()),
            _ if self.layout().node(url).is_some() => {
                StartupNode::Peer(self.nodes.peers.reach(url))
            }
            _ => StartupNode::Peer(self.nodes.peers.probe(url)),
        }
    }

    /// Stores `next`, unless the layout's generation has changed since `planned_on` was read.
    async fn store(&self, planned_on: &Layout, next: &Layout) -> Result<(), StoreError> {
        let change = |now: &Layout| {
            let merged = next.clone().merged(now);
            // The stored layout already equals `next` if the reply to an earlier attempt was lost.
            if now.generation == planned_on.generation || is_same(now, next) {
                return Ok(merged);
            }
            Err(refused("the pools were changed at the same time; check them and retry"))
        };
        self.engine.change_layout(&change).await.map(drop)
    }
}

/// Finds a pool by `name`, which is either its index or volume arguments. Arguments select the
/// newest pool that has exactly those drives.
fn find_pool(layout: &Layout, name: &str) -> Result<usize, StoreError> {
    let by_drives = || {
        let arguments: Vec<_> = name.split_whitespace().map(str::to_owned).collect();
        let specs = parse_volumes(&arguments).ok()?;
        let drives = specs.iter().flat_map(|spec| &spec.endpoints);
        let named: BTreeSet<_> =
            drives.map(|drive| (layout.node_of(drive), volume_of(&drive.path))).collect();
        layout.pools.iter().rposition(|pool: &Pool| {
            pool.slots().count() == named.len()
                && pool
                    .slots()
                    .all(|slot| named.contains(&(Some(slot.node), volume_of(&slot.path))))
        })
    };
    name.parse().ok().or_else(by_drives).ok_or_else(|| StoreError::InvalidArgument {
        message: format!("there is no pool {name}; `adminctl pool list` shows the pools' numbers"),
    })
}

/// Fails unless the layout can take a new map.
fn check_changeable(layout: &Layout) -> Result<(), StoreError> {
    if layout.has_pending_loss() {
        return Err(refused("`pool abandon` has not finished; `adminctl pool status` shows why"));
    }
    match layout.adding() {
        Some(pool) => Err(refused(format!(
            "pool {pool} is still being added; wait for it, or run `adminctl pool cancel`"
        ))),
        None => Ok(()),
    }
}

/// Whether two layouts differ only in memberships and addresses.
fn is_same(one: &Layout, other: &Layout) -> bool {
    one.generation == other.generation && one.clone().merged(other) == other.clone().merged(one)
}

/// A message with a long list of problems names this many, and counts the others.
const PROBLEMS_SHOWN: usize = 3;

/// The first few items, and the number of the others; `None` if there are no items.
fn shorten(mut items: Vec<String>, separator: &str) -> Option<String> {
    if items.len() > PROBLEMS_SHOWN + 1 {
        let more = items.split_off(PROBLEMS_SHOWN).len();
        items.push(format!("and {more} more"));
    }
    (!items.is_empty()).then(|| items.join(separator))
}

fn refused(why: impl Display) -> StoreError {
    StoreError::InvalidRequest { message: why.to_string() }
}

fn invalid(error: PlacementError) -> StoreError {
    StoreError::InvalidArgument { message: format!("{error}; {}", error.cure()) }
}
