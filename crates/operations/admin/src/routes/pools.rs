//! Pool management and backups.

use std::time::Duration;

use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_services::control::{CommandOptions, MoveControl, PoolCommand};
use holdfast_types::{
    SetIndex,
    view::{PoolPlanView, TierSettings, TierView},
};

use crate::{operations::Admin, route::AdminApi, tiers};

/// Returns the plan of a command, and starts it unless this is a dry run.
pub(crate) async fn command(
    admin: &Admin,
    request: &AdminRequest<'_>,
    command: PoolCommand,
) -> AdminResult<PoolPlanView> {
    let pools = admin.pools()?;
    let options = options(request)?;
    admin.replay_guard.admit_request(request).await?;
    Ok(pools.command(command, options).await?)
}

/// Runs `pool add` or `pool widen`, whose `grow` takes the new volumes and their parity.
pub(crate) async fn extend(
    admin: &Admin,
    request: &AdminRequest<'_>,
    grow: fn(Vec<String>, Option<u8>) -> PoolCommand,
) -> AdminResult<PoolPlanView> {
    let volumes = request.required("volumes")?.lines().map(str::to_owned).collect();
    let parity = request.parameter("parity").map(str::parse).transpose();
    let parity = parity.map_err(|_| {
        invalid("InvalidArgument", "parity must be a number from 1 to half of an erasure set")
    })?;
    command(admin, request, grow(volumes, parity)).await
}

pub(crate) async fn abandon(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<PoolPlanView> {
    let set = request.parameter("set").map(str::parse).transpose();
    let set = set.map_err(|_| invalid("InvalidArgument", "set must be a set's number"))?;
    let pool = request.required("pool")?.to_owned();
    command(admin, request, PoolCommand::Abandon(pool, set.map(SetIndex))).await
}

pub(crate) async fn control(
    admin: &Admin,
    request: &AdminRequest<'_>,
    control: MoveControl,
) -> AdminResult<String> {
    if options(request)?.dry_run {
        let (_, path) = AdminApi::of(request);
        return Err(invalid("InvalidArgument", format!("{path} has no dry run")));
    }
    let pools = admin.pools()?;
    admin.replay_guard.admit_request(request).await?;
    let is_backup = matches!(control, MoveControl::StartBackup { .. } | MoveControl::FinishBackup);
    let message = pools.control(control).await?;
    Ok(if is_backup { message + &describe_omissions(admin).await } else { message })
}

/// A line for each tier whose bodies a backup lacks.
async fn describe_omissions(admin: &Admin) -> String {
    const LACKS: &str = "\nthe copies of the drives do not contain the bodies in";
    let describe = |TierView { settings, .. }: &TierView| {
        let TierSettings { name, keep_days, .. } = settings;
        format!("{LACKS} tier {name}, which keeps unused ones for {keep_days} days (--keep-days)")
    };
    match tiers::existing(admin).await {
        Ok(tiers) => tiers.iter().map(describe).collect(),
        // The command has taken effect, so it must not fail.
        Err(_) => format!("{LACKS} tiers, if there are any; see `adminctl tier list`"),
    }
}

pub(crate) async fn start_backup(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let limit = Duration::from_secs(super::number(request, "seconds")?);
    control(admin, request, MoveControl::StartBackup { limit, hold: None }).await
}

/// Starts a backup that also pauses writes. Version 0.5.0 ignores a hold in `backup/start`.
pub(crate) async fn hold_writes(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let limit = Duration::from_secs(super::number(request, "seconds")?);
    let hold = Some(Duration::from_secs(super::number(request, "hold-seconds")?));
    control(admin, request, MoveControl::StartBackup { limit, hold }).await
}

fn options(request: &AdminRequest<'_>) -> AdminResult<CommandOptions> {
    Ok(CommandOptions { dry_run: flag(request, "dry-run")?, force: flag(request, "force")? })
}

/// A mistyped `dry-run` must not start a move, so only `true` and `false` are accepted.
fn flag(request: &AdminRequest<'_>, name: &str) -> AdminResult<bool> {
    let text = request.parameter(name).unwrap_or("false");
    text.parse().map_err(|_| invalid("InvalidArgument", format!("{name} must be true or false")))
}

pub(crate) fn weights(text: &str) -> AdminResult<Vec<(usize, u64)>> {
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
