//! What waits for each destination and why, from which `adminctl status` derives the remedy.

use holdfast_diagnosis::{DestinationWaitCause, DestinationWaitView, HeldVersionView};
use holdfast_engine_api::replication::SendObstacle;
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

/// The destinations for which something waits. A working one costs no scan of the feed.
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
    let (of_writes, path) = find_failing(admin, &destination.id, failing).await?.unzip();
    let cause = match of_writes {
        None | Some(DestinationWaitCause::LeftOut) => need.or(of_writes),
        _ => of_writes,
    };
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
        held,
    })
}

/// Why writes do not arrive, and their path. `failing` has the failures that the nodes remember.
async fn find_failing(
    admin: &Admin,
    id: &str,
    failing: &[FailingKeyView],
) -> AdminResult<Option<(DestinationWaitCause, String)>> {
    if failing.is_empty() {
        return Ok(None);
    }
    if let Some(oldest) = changes(admin)?.oldest_write(id).await? {
        let path = path_of(&oldest);
        let paths = failing.iter().filter(|it| it.bucket == oldest.bucket);
        let paths: Vec<_> = paths.map(|it| format!("{}/{}", it.bucket, it.key)).collect();
        if oldest.obstacle == SendObstacle::NoSpace {
            return Ok(Some((DestinationWaitCause::Full, path)));
        }
        // A full list of failures need not include the oldest write.
        if paths.contains(&path) || paths.len() >= FAILING_KEYS_MAX {
            let all = paths.iter().fold(path.as_str(), |all, other| common_prefix(all, other));
            return Ok(Some((DestinationWaitCause::FailingWrite, all.to_owned())));
        }
    }
    let left_out = waits::left_out(admin.verifier()?, id).await?;
    Ok(left_out.map(|write| (DestinationWaitCause::LeftOut, path_of(&write))))
}

fn common_prefix<'a>(one: &'a str, other: &str) -> &'a str {
    let equal = one.chars().zip(other.chars()).take_while(|(a, b)| a == b);
    &one[..equal.map(|(character, _)| character.len_utf8()).sum::<usize>()]
}
