//! Reports why changes or expiring versions wait for a destination. `adminctl status` uses the
//! cause to suggest a fix.

use holdfast_diagnosis::{DestinationWaitCause, DestinationWaitView, HeldVersionView};
use holdfast_engine_api::replication::{SendObstacle, VersionChange};
use holdfast_replication::verify::waits::{self, HeldVersion, RepairNeed};
use holdfast_s3_gateway::admin::error::AdminResult;
use holdfast_services::destinations::RemoteDestination;
use holdfast_types::view::FailingKeyView;

use super::{
    blocking::path_of,
    changes,
    status::{FAILING_KEYS_MAX, read_counters},
};
use crate::operations::Admin;

/// The destinations that hold up changes or the expiry of versions, each with the cause. The feed
/// is searched for failing writes only if a node has reported a failure.
pub(crate) async fn list(admin: &Admin) -> AdminResult<Vec<DestinationWaitView>> {
    admin.destinations.refresh().await?;
    let destinations = admin.destinations.all();
    let mut views = Vec::new();
    if destinations.is_empty() {
        return Ok(views);
    }
    let counters = read_counters(admin).await;
    for destination in destinations {
        let own = counters.iter().filter(|part| part.id == destination.id);
        let failing: Vec<_> = own.flat_map(|part| part.failing_keys.clone()).collect();
        let view = Box::pin(describe(admin, &destination, &failing)).await?;
        views.extend((view.cause.is_some() || view.held.is_some()).then_some(view));
    }
    Ok(views)
}

async fn describe(
    admin: &Admin,
    destination: &RemoteDestination,
    failing: &[FailingKeyView],
) -> AdminResult<DestinationWaitView> {
    let verifier = admin.verifier()?;
    let need = waits::repair_need(verifier, &destination.id).await?.map(|need| match need {
        RepairNeed::Time => DestinationWaitCause::Comparing,
        RepairNeed::Decision => DestinationWaitCause::Undecided,
        RepairNeed::Repair => DestinationWaitCause::Lost,
        RepairNeed::ContentRepair => DestinationWaitCause::Corrupt,
    });
    let (of_writes, path) = find_failing(admin, destination, failing).await?.unzip();
    let left_out = waits::left_out(verifier, &destination.id).await?.as_ref().map(path_of);
    let cause = of_writes.or(need).or(left_out.as_ref().map(|_| DestinationWaitCause::LeftOut));
    let held = waits::held_version(verifier, destination).await?.map(|held| {
        let HeldVersion { bucket, key, has_disabled_rule, is_queued } = held;
        HeldVersionView { bucket, key, has_disabled_rule, is_queued }
    });
    Ok(DestinationWaitView {
        id: destination.id.clone(),
        url: destination.url(),
        bucket: destination.bucket.clone(),
        cause,
        path: path.unwrap_or_default(),
        left_out: left_out.unwrap_or_default(),
        held,
    })
}

/// Returns why writes do not reach the destination, and the path of one such write. `failing` has
/// the failures that nodes remember.
async fn find_failing(
    admin: &Admin,
    destination: &RemoteDestination,
    failing: &[FailingKeyView],
) -> AdminResult<Option<(DestinationWaitCause, String)>> {
    if failing.is_empty() {
        return Ok(None);
    }
    // A list of failures that has reached its limit may omit this write, so assume that it fails.
    let fails = |write: &VersionChange| {
        let mut own = failing.iter().filter(|it| it.bucket == write.bucket);
        own.clone().count() >= FAILING_KEYS_MAX || own.any(|it| write.key == it.key)
    };
    let is_full = |write: &VersionChange| write.obstacle == SendObstacle::NoSpace;
    let oldest = changes(admin)?.oldest_write(&destination.id).await?;
    let mut found = oldest.filter(|it| (is_full(it) || fails(it)) && !destination.is_left_out(it));
    if found.is_none() {
        let unblocked = waits::unblocked_writes(admin.verifier()?, destination).await?;
        found = unblocked.into_iter().find(fails);
    }
    let Some(write) = found else { return Ok(None) };
    let cause = match write.obstacle {
        SendObstacle::NoSpace => DestinationWaitCause::Full,
        SendObstacle::Unsendable => DestinationWaitCause::FailingWrite,
        _ if write.gone_micros == 0 => DestinationWaitCause::FailingWrite,
        _ => DestinationWaitCause::UnblockedWrite,
    };
    Ok(Some((cause, path_of(&write))))
}
