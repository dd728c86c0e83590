//! Metrics of the pools' states, and of the move of objects between pools. Every node reports the
//! same values.

use holdfast_node::pools::view::{is_in_progress, phase_of};
use holdfast_placement::MapId;
use holdfast_types::{moves::MoveStatus, view::PoolPhase};

use super::{
    MetricSources, TIMEOUT,
    exposition::{MetricFamily, labels},
};

/// The metrics that need the move's status have no samples while that status cannot be read.
pub(super) async fn families(sources: &MetricSources) -> Vec<MetricFamily> {
    let layout = sources.engine.membership.current_layout();
    let status = match layout.goal() {
        MapId::FIRST => Some(MoveStatus::default()),
        _ => {
            let status = tokio::time::timeout(TIMEOUT, sources.engine.moves.status()).await;
            status.ok().and_then(Result::ok)
        }
    };
    let in_progress = status.as_ref().map(|status| is_in_progress(&layout, status));
    let goal = layout.goal_map();
    let pools = || 0..layout.pools.len();
    let states = pools().flat_map(|pool| {
        let current = phase_of(&layout, pool, in_progress.unwrap_or(true));
        let of =
            move |phase: PoolPhase| labels([("pool", &pool.to_string()), ("state", phase.name())]);
        PoolPhase::ALL.map(|phase| (of(phase), phase == current))
    });
    let shares = pools().map(|pool| (labels([("pool", &pool.to_string())]), goal.share(pool)));
    let gauge = |name, help, value: Option<u64>| {
        MetricFamily::gauge(name, help).with(value.map(|value| (labels([]), value)))
    };
    let of_move = |figure: fn(&MoveStatus) -> u64| status.as_ref().map(figure);
    let left = |status: &MoveStatus| {
        let unproved = status.proofs.iter().filter(|it| goal.retiring.contains(&it.pool.into()));
        (status.blockers.len() + unproved.filter(|it| it.left > 0).count()) as u64
    };
    let blockers = status.as_ref().map(|it| if in_progress == Some(true) { left(it) } else { 0 });
    vec![
        MetricFamily::gauge("holdfast_pool_state", "1 for the state that the pool is in.")
            .with(states),
        MetricFamily::gauge(
            "holdfast_pool_goal_ratio",
            "The pool's share of the objects when the move has finished.",
        )
        .with(shares),
        gauge(
            "holdfast_move_in_progress",
            "1 while a pool is being added, emptied or rebalanced.",
            in_progress.map(u64::from),
        ),
        gauge("holdfast_move_paused", "1 if moves are paused.", of_move(|it| it.paused.into())),
        gauge(
            "holdfast_move_planned_bytes",
            "Estimated object bytes that the last pool command moves.",
            Some(goal.planned_bytes),
        ),
        gauge(
            "holdfast_move_moved_bytes",
            "Object bytes moved since the last pool command.",
            of_move(|it| it.bytes_moved),
        ),
        gauge(
            "holdfast_move_buckets_left",
            "Buckets that the move has not finished.",
            of_move(|it| it.buckets_left),
        ),
        gauge("holdfast_move_blockers", "Errors and keys that block the move.", blockers),
    ]
}
