//! Pool management for adminctl and the console.
//!
//! | request | response |
//! |---|---|
//! | `GET /_admin/v1/pools` | [`PoolsView`](holdfast_types::view::PoolsView) |
//! | `GET /_admin/v1/pool/lost-versions?marker=` | `LostVersionPage` |
//! | `POST /_admin/v1/pool/add?volumes=`, with one argument per line | `PoolPlanView` |
//! | `POST /_admin/v1/pool/decommission?pool=` | `PoolPlanView` |
//! | `POST /_admin/v1/pool/rebalance?weights=POOL=N,POOL=N` | `PoolPlanView` |
//! | `POST /_admin/v1/pool/cancel`, `/cancel-pool?pool=` | `PoolPlanView` |
//! | `POST /_admin/v1/pool/abandon?pool=`, with `&set=` for one set | `PoolPlanView` |
//! | `POST /_admin/v1/pool/pause`, `/resume`, `/rate?bytes=` | one line of text |
//! | `POST /_admin/v1/pool/accept-loss`, `/discard?pool=` | one line of text |
//! | `POST /_admin/v1/backup/start?seconds=`, `/backup/finish` | one line of text |
//!
//! The requests that return a plan also take `dry-run=true` and `force=true`.

use std::time::Duration;

use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, invalid, not_implemented},
};
use holdfast_types::SetIndex;
use http::Response;

use crate::{
    operations::Admin,
    pools::{CommandOptions, MoveControl, PoolCommand},
    response,
};

/// Whether a path is one of these.
pub(super) fn serves(path: &str) -> bool {
    path == "pools" || path.starts_with("pool/") || path.starts_with("backup/")
}

/// Answers an authorized request.
pub(super) async fn answer(
    admin: &Admin,
    request: &AdminRequest<'_>,
    path: &str,
) -> AdminResult<Response<AdminBody>> {
    let pools = admin.pools()?;
    match (request.method.as_str(), path) {
        ("GET", "pools") => return Ok(response::json(&pools.view().await)),
        ("GET", "pool/lost-versions") => {
            return Ok(response::json(&pools.lost_versions(request.value("marker")).await?));
        }
        ("POST", _) => {}
        _ => return Err(not_implemented("this method on an admin API path")),
    }
    let options =
        CommandOptions { dry_run: flag(request, "dry-run")?, force: flag(request, "force")? };
    let admit = || admin.replay_guard.admit_request(request, request.parameter("ticket"));
    if let Some(command) = command(request, path)? {
        admit().await?;
        return Ok(response::json(&pools.command(command, options).await?));
    }
    let control = control(request, path)?;
    if options.dry_run {
        return Err(invalid("InvalidArgument", format!("{path} has no dry run")));
    }
    admit().await?;
    Ok(response::text(pools.control(control).await?))
}

fn command(request: &AdminRequest<'_>, path: &str) -> AdminResult<Option<PoolCommand>> {
    Ok(Some(match path {
        "pool/add" => {
            PoolCommand::Add(request.required("volumes")?.lines().map(str::to_owned).collect())
        }
        "pool/decommission" => PoolCommand::Decommission(request.required("pool")?.to_owned()),
        "pool/rebalance" => PoolCommand::Rebalance(weights(request.value("weights"))?),
        "pool/cancel" => PoolCommand::Cancel(request.parameter("pool").map(str::to_owned)),
        // An older node refuses this path. At the other one, it would ignore the pool.
        "pool/cancel-pool" => PoolCommand::Cancel(Some(request.required("pool")?.to_owned())),
        "pool/abandon" => {
            let set = request.parameter("set").map(str::parse).transpose();
            let set = set.map_err(|_| invalid("InvalidArgument", "set must be a set's number"))?;
            PoolCommand::Abandon(request.required("pool")?.to_owned(), set.map(SetIndex))
        }
        _ => return Ok(None),
    }))
}

fn control(request: &AdminRequest<'_>, path: &str) -> AdminResult<MoveControl> {
    Ok(match path {
        "pool/pause" => MoveControl::Pause(true),
        "pool/resume" => MoveControl::Pause(false),
        "pool/rate" => MoveControl::Rate(super::number(request, "bytes")?),
        "backup/start" => {
            MoveControl::StartBackup(Duration::from_secs(super::number(request, "seconds")?))
        }
        "backup/finish" => MoveControl::FinishBackup,
        "pool/accept-loss" => MoveControl::AcceptLoss,
        "pool/discard" => MoveControl::Discard(request.required("pool")?.to_owned()),
        _ => return Err(not_implemented("this admin API path")),
    })
}

/// A mistyped `dry-run` must not start a move, so only `true` and `false` are accepted.
fn flag(request: &AdminRequest<'_>, name: &str) -> AdminResult<bool> {
    let text = request.parameter(name).unwrap_or("false");
    text.parse().map_err(|_| invalid("InvalidArgument", format!("{name} must be true or false")))
}

fn weights(text: &str) -> AdminResult<Vec<(usize, u64)>> {
    let parse = |pair: &str| {
        let (pool, weight) = pair.split_once('=')?;
        Some((pool.parse().ok()?, weight.parse().ok()?))
    };
    let mut weights: Vec<(usize, u64)> = Vec::new();
    for pair in text.split(',').filter(|pair| !pair.is_empty()) {
        let wrong = |why| invalid("InvalidArgument", format!("invalid weight {pair}: {why}"));
        let weight = parse(pair).ok_or_else(|| wrong("write POOL=WEIGHT, for example 1=200"))?;
        if weights.iter().any(|(pool, _)| *pool == weight.0) {
            return Err(wrong("give each pool only one weight"));
        }
        weights.push(weight);
    }
    Ok(weights)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_are_pairs_of_numbers() {
        assert_eq!(weights("").ok(), Some(vec![]));
        assert_eq!(weights("0=1,2=0").ok(), Some(vec![(0, 1), (2, 0)]));
        for wrong in ["1", "a=1", "0=-1", "0=1.5", "0=1,0=2"] {
            assert!(weights(wrong).is_err(), "{wrong}");
        }
    }
}
