//! `mc admin decommission` and `mc admin rebalance`.

use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_services::control::{CommandOptions, MoveControl, PoolCommand};
use holdfast_types::view::{ClusterView, PoolPhase, PoolStatus, PoolsView};
use serde_json::{Value, json};

use super::{refusals, rfc_3339};
use crate::operations::Admin;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The commands of `mc` that change pools.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PoolCall {
    Decommission,
    Cancel,
    StartRebalance,
    StopRebalance,
}

pub(crate) async fn list(admin: &Admin) -> AdminResult<Value> {
    let view = named_pools(admin).await?;
    Ok(view.pools.iter().map(|pool| pool_document(admin, &view, pool)).collect())
}

pub(crate) async fn status(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<Value> {
    let view = named_pools(admin).await?;
    Ok(pool_document(admin, &view, find(&view, request.required("pool")?)?))
}

pub(crate) async fn rebalance_status(admin: &Admin) -> AdminResult<Value> {
    rebalance_document(admin, &named_pools(admin).await?)
}

pub(crate) async fn change(
    admin: &Admin,
    request: &AdminRequest<'_>,
    call: PoolCall,
) -> AdminResult<Value> {
    let pools = admin.pools()?;
    let view = named_pools(admin).await?;
    let command = match call {
        PoolCall::Decommission => {
            let name = request.required("pool")?;
            // Pass an unknown name on, because the daemon also recognizes other spellings of a
            // pool's volume argument.
            let index = find(&view, name).map(|found| found.pool.index.to_string());
            Some(PoolCommand::Decommission(index.unwrap_or_else(|_| name.to_owned())))
        }
        PoolCall::Cancel => {
            let found = find(&view, request.required("pool")?)?;
            if found.state != PoolPhase::Draining {
                let message = format!("pool {} is not being decommissioned", found.pool.index);
                return Err(invalid("InvalidRequest", message));
            }
            Some(PoolCommand::Cancel(Some(found.pool.index.to_string())))
        }
        // A stopped rebalance needs no new command. It is resumed below.
        PoolCall::StartRebalance if is_rebalance(&view) && view.in_progress => None,
        PoolCall::StartRebalance => Some(PoolCommand::Rebalance(Vec::new())),
        _ if is_rebalance(&view) && view.in_progress => None,
        _ => return Err(refusals::no_rebalance()),
    };
    admin.replay_guard.admit_request(request).await?;
    if let Some(command) = command {
        let plan = pools.command(command, CommandOptions::default()).await?;
        if !plan.has_effect && !view.in_progress {
            return Err(invalid("InvalidRequest", plan.summary));
        }
    }
    // `mc` has no command to resume a move, so every command but `stop` resumes it. The exception
    // is cancelling one pool's decommission while another pool is draining too.
    let draining = view.pools.iter().filter(|pool| pool.state == PoolPhase::Draining).count();
    if call != PoolCall::Cancel || draining == 1 {
        pools.control(MoveControl::Pause(call == PoolCall::StopRebalance)).await?;
    }
    Ok(json!({ "id": pools.view().await.progress.goal.to_string() }))
}

/// The pools, each with a name by which `mc` can refer to it.
async fn named_pools(admin: &Admin) -> AdminResult<PoolsView> {
    let cluster = admin.cluster().await?;
    let mut view = match &admin.pools {
        Some(pools) => pools.view().await,
        None => {
            let pools = cluster.pools.iter().cloned();
            let pools = pools.map(|pool| PoolStatus { pool, ..PoolStatus::default() }).collect();
            PoolsView { pools, ..PoolsView::default() }
        }
    };
    for status in view.pools.iter_mut().filter(|status| status.argument.is_empty()) {
        status.argument = first_and_last(&cluster, status.pool.index);
    }
    Ok(view)
}

/// The directories of a pool, shortened for a table.
fn first_and_last(cluster: &ClusterView, pool: u32) -> String {
    let is_in_pool = |set| cluster.sets.iter().any(|one| one.set == set && one.pool == pool);
    let drives = cluster.drives.iter().filter(|drive| is_in_pool(drive.set));
    let mut paths: Vec<String> =
        drives.map(|drive| format!("{}{}", drive.node, drive.path)).collect();
    paths.sort_unstable();
    match &paths[..] {
        [] => pool.to_string(),
        [only] => only.clone(),
        [first, .., last] => format!("{first} ... {last}"),
    }
}

/// The pool with this volume argument or index. The newest match is returned, because a later pool
/// may reuse the argument of a retired pool.
fn find<'a>(view: &'a PoolsView, name: &str) -> AdminResult<&'a PoolStatus> {
    let is_named = |one: &&PoolStatus| one.argument == name || one.pool.index.to_string() == name;
    view.pools.iter().rev().find(is_named).ok_or_else(|| {
        let message = format!("there is no pool {name}; mc admin decommission status lists them");
        invalid("InvalidArgument", message)
    })
}

/// A pool in MinIO's format, in which `startSize` and `currentSize` are free space.
fn pool_document(admin: &Admin, view: &PoolsView, status: &PoolStatus) -> Value {
    let PoolStatus { pool, state, .. } = status;
    let progress = &view.progress;
    let is_lost = *state == PoolPhase::Retired && status.lost_sets.len() == pool.sets as usize;
    let mut info = json!({
        "totalSize": pool.usable_bytes,
        "currentSize": pool.usable_free_bytes,
        "complete": *state == PoolPhase::Retired && !is_lost,
        "failed": is_lost,
        "canceled": *state == PoolPhase::Filling && view.command == "cancel",
    });
    if *state == PoolPhase::Draining {
        let started = Some(progress.started_micros).filter(|micros| *micros > 0);
        info["startTime"] = json!(started.map_or_else(|| admin.now(), rfc_3339));
        info["startSize"] = json!(pool.usable_bytes.saturating_sub(view.planned_bytes));
        info["objectsDecommissioned"] = json!(progress.versions_moved);
        info["bytesDecommissioned"] = json!(progress.bytes_moved);
    }
    json!({
        "id": pool.index,
        "cmdline": status.argument,
        "lastUpdate": admin.now(),
        "decommissionInfo": info,
    })
}

/// Whether the latest pool command is a rebalance. Adding a pool counts as one because, unlike in
/// MinIO, it also moves data.
fn is_rebalance(view: &PoolsView) -> bool {
    matches!(view.command.as_str(), "rebalance" | "add")
}

fn rebalance_document(admin: &Admin, view: &PoolsView) -> AdminResult<Value> {
    if !is_rebalance(view) {
        return Err(refusals::no_rebalance());
    }
    let progress = &view.progress;
    let status = match (view.in_progress, progress.paused) {
        (false, _) => "Completed",
        (true, true) => "Stopped",
        (true, false) => "Started",
    };
    let end = Some(progress.finished_micros).filter(|micros| *micros > 0);
    let end = end.unwrap_or_else(|| admin.clock.wall_micros());
    let started = Some(progress.started_micros).filter(|micros| *micros > 0);
    let counters = json!({
        "objects": progress.versions_moved,
        "versions": progress.versions_moved,
        "bytes": progress.bytes_moved,
        "elapsed": end.saturating_sub(started.unwrap_or(end)).saturating_mul(1000),
        "eta": view.seconds_left.unwrap_or(0).saturating_mul(NANOS_PER_SECOND).min(1 << 62),
    });
    let in_service = view.pools.iter().filter(|one| one.state != PoolPhase::Retired);
    let pools = in_service.enumerate().map(|(position, PoolStatus { pool, .. })| {
        let used = pool.stored_bytes() as f64 / pool.usable_bytes.max(1) as f64;
        // `mc` adds up the counters of all pools.
        let counters = if position == 0 { counters.clone() } else { json!({}) };
        json!({ "id": pool.index, "status": status, "used": used, "progress": counters })
    });
    Ok(json!({ "ID": progress.goal.to_string(), "pools": pools.collect::<Vec<_>>() }))
}
