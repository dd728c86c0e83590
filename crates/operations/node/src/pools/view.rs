//! Builds the status of the pools, and of the move of objects between them, for operators.

use std::time::Duration;

use holdfast_placement::{Endpoint, Layout, MapId, PoolPlan, PoolSpace, PoolSpec, PoolState};
use holdfast_services::control::{CommandOptions, PoolCommand, PoolControl as _};
use holdfast_types::{
    drive_path::volume_of,
    moves::{MoveBlocker, MoveStatus},
    view::{
        ClusterView, PlannedPool, PoolPhase, PoolPlanView, PoolStatus, PoolView, PoolsView, SetView,
    },
};

use super::{PoolManager, retiring, shorten};

/// The view waits this long for the registry's set, and then shows what this node knows.
const READ_TIMEOUT: Duration = Duration::from_secs(4);

/// The pools, the move, and everything that delays it.
pub(super) async fn describe(manager: &PoolManager) -> PoolsView {
    let (cluster, status) = tokio::join!(manager.engine.overview.cluster(), move_status(manager));
    let layout = manager.layout();
    retiring::announce(manager, &layout).await;
    let workers = [super::COMMANDS_WORKER, super::VOLUMES_WORKER];
    let error = workers.iter().find_map(|name| manager.workers.current_error(name));
    let mut obstacles = Vec::from_iter(error);
    let progress = status.unwrap_or_else(|why| {
        obstacles.push(format!("cannot read the move's status: {why}"));
        MoveStatus::default()
    });
    let in_progress = is_in_progress(&layout, &progress);
    if let Some(pool) = layout.adding()
        && let Some(closed) = manager.closed_drives(&layout, pool).await
    {
        obstacles.push(format!("pool {pool} waits for its drives to open: {closed}"));
    }
    if obstacles.is_empty() && has_moved(&layout, &progress) {
        obstacles.extend(retirement_obstacle(manager, &layout).await);
    }
    obstacles.extend(sets_without_quorum(&layout, &cluster));
    if in_progress {
        obstacles.extend(move_obstacles(&layout, &progress));
    }
    let goal = layout.goal_map();
    let command = match layout.goal() {
        _ if layout.adding().is_some_and(|pool| layout.pools[pool].widens.is_some()) => "widen",
        _ if layout.adding().is_some() => "add",
        MapId::FIRST => "",
        _ => goal.reason.name(),
    };
    let bytes_left = goal.planned_bytes.saturating_sub(progress.bytes_moved);
    let seconds_left = bytes_left.checked_div(progress.bytes_per_second);
    let pool = |index| pool_status(&layout, index, &cluster, &manager.volumes, in_progress);
    let lacks_space = in_progress && progress.blockers.iter().any(|it| it.lacks_space);
    let pools = Vec::from_iter((0..layout.pools.len()).map(pool));
    let widened = pools.last().filter(|_| command == "widen" && !in_progress);
    let next_step = widened.map(|new| after_widening(&layout, new));
    PoolsView {
        can_cancel_for_space: lacks_space && has_space_to_cancel(manager).await,
        pools,
        command: command.to_owned(),
        in_progress,
        planned_bytes: if layout.adding().is_some() { 0 } else { goal.planned_bytes },
        seconds_left: seconds_left.filter(|_| in_progress && !progress.paused),
        progress,
        obstacles,
        next_step: next_step.flatten().unwrap_or_default(),
    }
}

/// What is left to do once a widening has finished: nothing if it only changed the parity.
fn after_widening(layout: &Layout, new: &PoolStatus) -> Option<String> {
    let pool = &layout.pools[new.pool.index as usize];
    let has_grown = pool.slots().count() > layout.pools[pool.widens?].slots().count();
    has_grown.then(|| {
        format!(
            "the volumes of every node should name the pool as {}; where they do not yet, change \
             them and restart that node, one node at a time",
            new.argument
        )
    })
}

/// Whether a dry run of `pool cancel` is accepted, and no pool would end up more than full.
async fn has_space_to_cancel(manager: &PoolManager) -> bool {
    let options = CommandOptions { dry_run: true, force: false };
    let plan =
        tokio::time::timeout(READ_TIMEOUT, manager.command(PoolCommand::Cancel(None), options));
    let Ok(Ok(plan)) = plan.await else { return false };
    plan.has_effect && plan.pools.iter().all(|pool| pool.final_bytes <= pool.usable_bytes)
}

/// Reads the status of the move. It reads the layout first, so that the view includes a command
/// that another node just stored.
async fn move_status(manager: &PoolManager) -> Result<MoveStatus, String> {
    let read = async {
        manager.engine.read_layout().await?;
        manager.engine.moves.status().await
    };
    let status = tokio::time::timeout(READ_TIMEOUT, read).await;
    status.map_err(|_| "no response".to_owned())?.map_err(|error| error.to_string())
}

/// Why an emptied pool is not retired yet. Only the node that retires pools knows the result of
/// `check_remaining_nodes`, so this node runs the check again.
async fn retirement_obstacle(manager: &PoolManager, layout: &Layout) -> Option<String> {
    if pools_to_retire(layout).is_empty() {
        return None;
    }
    tokio::time::timeout(READ_TIMEOUT, retiring::check_remaining_nodes(manager, layout))
        .await
        .ok()?
        .err()
}

/// Whether every bucket is placed by the layout's newest map.
pub(super) fn has_moved(layout: &Layout, status: &MoveStatus) -> bool {
    layout.goal() == MapId::FIRST || (status.goal == layout.goal().0 && status.is_done())
}

/// The pools that are being decommissioned.
pub(super) fn pools_to_retire(layout: &Layout) -> Vec<usize> {
    let mut retiring = layout.goal_map().retiring;
    retiring.retain(|pool| layout.pools[*pool].state == PoolState::Active);
    retiring
}

/// Whether the last pool command has not finished.
pub fn is_in_progress(layout: &Layout, status: &MoveStatus) -> bool {
    layout.adding().is_some()
        || layout.has_pending_loss()
        || !has_moved(layout, status)
        || !pools_to_retire(layout).is_empty()
}

/// The phase of a pool. `in_progress` is the result of [`is_in_progress`].
pub fn phase_of(layout: &Layout, pool: usize, in_progress: bool) -> PoolPhase {
    let goal = layout.goal_map();
    let before = layout.map(MapId(layout.goal().0 - 1)).unwrap_or_else(|| goal.clone());
    let is_moving = in_progress && layout.adding().is_none();
    match layout.pools[pool].state {
        PoolState::Retired => PoolPhase::Retired,
        _ if layout.adding() == Some(pool) => PoolPhase::Joining,
        _ if goal.retiring.contains(&pool) => PoolPhase::Draining,
        _ if goal.weight(pool) == 0 && is_moving && before.weight(pool) > 0 => PoolPhase::Draining,
        _ if goal.weight(pool) == 0 => PoolPhase::Empty,
        _ if is_moving && goal.share(pool) > before.share(pool) => PoolPhase::Filling,
        _ => PoolPhase::Active,
    }
}

/// A plan as operators see it before they confirm it.
pub(super) fn plan_view(
    layout: &Layout,
    spaces: &[PoolSpace],
    plan: &PoolPlan,
    summary: String,
) -> PoolPlanView {
    let pools = (0..spaces.len()).filter(|pool| layout.pools[*pool].state != PoolState::Retired);
    let pools = pools.map(|pool| PlannedPool {
        index: pool as u32,
        usable_bytes: spaces[pool].usable_bytes,
        stored_bytes: spaces[pool].used_bytes,
        final_bytes: plan.final_bytes[pool],
        share_goal: plan.map.share(pool),
        tolerance: layout.pools[pool].tolerance(),
    });
    let planned_bytes = plan.map.planned_bytes;
    PoolPlanView {
        summary,
        has_effect: true,
        planned_bytes,
        pools: pools.collect(),
        ..PoolPlanView::default()
    }
}

fn pool_status(
    layout: &Layout,
    index: usize,
    cluster: &ClusterView,
    volumes: &[PoolSpec],
    in_progress: bool,
) -> PoolStatus {
    let planned = &layout.pools[index];
    let measured = cluster.pools.iter().find(|pool| pool.index as usize == index).cloned();
    let drives = planned.slots().count();
    let pool = measured.unwrap_or_else(|| PoolView {
        index: index as u32,
        sets: planned.sets.len() as u32,
        drives: drives as u32,
        tolerance: planned.tolerance(),
        ..PoolView::default()
    });
    // Prefer the argument from the volumes setting to the one in the layout. The setting has the
    // pool's current addresses, and also has arguments for the pools that the cluster began with.
    let is_its = |spec: &&PoolSpec| {
        let is_slot = |drive: &Endpoint| {
            let node = layout.node_of(drive);
            planned
                .slots()
                .any(|slot| Some(slot.node) == node && volume_of(&slot.path) == drive.path)
        };
        spec.endpoints.len() == drives && spec.endpoints.first().is_some_and(is_slot)
    };
    let argument = volumes.iter().find(is_its).map(|spec| spec.arguments().join(" "));
    let stored: u64 = cluster.pools.iter().map(PoolView::stored_bytes).sum();
    let lost = planned.sets.iter().filter(|set| layout.is_lost(set.index));
    PoolStatus {
        state: phase_of(layout, index, in_progress),
        argument: argument.unwrap_or_else(|| planned.argument.clone()),
        share_now: pool.stored_bytes() as f64 / stored.max(1) as f64,
        share_goal: layout.goal_map().share(index),
        compared_versions: planned.compared_versions,
        lost_sets: lost.map(|set| set.index.0.into()).collect(),
        pool,
    }
}

/// A message for each active set that lacks a write quorum. The workers that move objects report
/// such sets only after several attempts, and not at all if their own node is down.
fn sets_without_quorum(layout: &Layout, cluster: &ClusterView) -> Vec<String> {
    let is_active = |set: &&SetView| {
        layout.pools.get(set.pool as usize).is_some_and(|pool| pool.state == PoolState::Active)
    };
    let describe = |SetView { set, pool, cure, .. }: &SetView| {
        let offline = cluster.drives.iter().filter(|it| it.set == *set && !it.state.serves());
        let offline = offline.map(|drive| format!("{}{}", drive.node, drive.path)).collect();
        let advice = shorten(offline, ", ").map(|names| {
            format!("bring back its drives {names}, or see `adminctl set list` if they are lost")
        });
        format!("set {set} of pool {pool} has no write quorum; {}", advice.as_ref().unwrap_or(cure))
    };
    // Count drives instead of checking whether the set takes writes. A full set takes no writes
    // either, but objects can still move off it.
    let lacks_drives = |set: &&SetView| set.drives_serving < set.quorum().write().into();
    cluster.sets.iter().filter(is_active).filter(lacks_drives).map(describe).collect()
}

fn move_obstacles(layout: &Layout, status: &MoveStatus) -> Vec<String> {
    let describe =
        |MoveBlocker { bucket, key, cause, .. }: &MoveBlocker| match (&bucket[..], &key[..]) {
            ("", _) => format!("the registry: {cause}"),
            (_, "") => format!("bucket {bucket}: {cause}"),
            _ => format!("{bucket}/{key}: {cause}"),
        };
    let mut obstacles: Vec<String> = status.blockers.iter().map(describe).collect();
    let retiring = pools_to_retire(layout);
    let failed =
        status.proofs.iter().filter(|it| it.left > 0 && retiring.contains(&it.pool.into()));
    obstacles.extend(failed.map(|proof| {
        format!(
            "pool {0} still has {1} keys after the move, such as {2}; \
             `adminctl pool discard {0}` retires it, and loses them for good",
            proof.pool,
            proof.left,
            proof.left_keys.join(", ")
        )
    }));
    obstacles
}
