//! Reports the write that holds back a destination's deletes (INV-FEED-5), and lets an operator
//! unblock them.

use holdfast_engine_api::replication::{SendObstacle, VersionChange};
use holdfast_s3_gateway::admin::error::{AdminResult, invalid};
use holdfast_services::destinations::RemoteDestination;
use holdfast_types::view::{DestinationView, NodeQuery};

use super::changes;
use crate::operations::Admin;

/// If nothing fails, a write is reported only after it has waited this long.
const SLOW_SECONDS: u64 = 300;

/// Says what the destination's deletes wait for, and what the operator can do. The text names an
/// unfinished repair job or, if the destination is failing or slow, the oldest unsent write. Errors
/// from the feed are ignored here, because the recovery point's status reports them.
pub(super) async fn describe(admin: &Admin, view: &DestinationView) -> Option<String> {
    if view.waiting > 0 && waits_for_repair(admin, view).await {
        let bucket = if view.bucket.is_empty() { "BUCKET" } else { &view.bucket };
        return Some(format!(
            "deletes wait until the repair has ended (`adminctl jobs list`); if it never can, run \
             `adminctl replicate unblock {} {bucket}/`",
            view.id
        ));
    }
    let is_failing = !view.error.is_empty() || !view.failing_keys.is_empty();
    if view.waiting == 0 || !(is_failing || view.oldest_seconds >= SLOW_SECONDS) {
        return None;
    }
    let write = changes(admin).ok()?.oldest_write(&view.id).await.ok()??;
    let path = path_of(&write);
    let waiting = match write.obstacle {
        SendObstacle::Unknown => "later deletes wait for",
        SendObstacle::Unsendable => "the recovery point waits for",
        SendObstacle::NoSpace => {
            "the destination is full, and still gets deletes, except of objects that look like an \
             unsent one; the oldest unsent write is"
        }
    };
    Some(format!(
        "{waiting} {path} (version {}); if it can never arrive, run `adminctl \
         replicate unblock {} '{}'`, or delete that version",
        write.version,
        view.id,
        path.replace('\'', r"'\''")
    ))
}

/// Formats the path of a change as `BUCKET/KEY`.
pub(super) fn path_of(change: &VersionChange) -> String {
    format!("{}/{}", change.bucket, String::from_utf8_lossy(&change.key))
}

async fn waits_for_repair(admin: &Admin, view: &DestinationView) -> bool {
    let Ok(feed) = changes(admin) else { return false };
    view.recovery_point_micros.is_none() && feed.repair_horizon(&view.id).await == Ok(u64::MAX)
}

/// Lets deletes proceed although existing versions under `path` fail to arrive. The recovery point
/// also stops waiting for those that can never be sent. With `expire`, lifecycle rules may delete
/// versions under `path` that were not sent.
pub(crate) async fn unblock(
    admin: &Admin,
    id: &str,
    path: &str,
    expire: bool,
) -> AdminResult<String> {
    admin.destinations.refresh().await?;
    let wrong = |message: String| invalid("InvalidArgument", message);
    let stored = admin.destinations.get(id).ok_or_else(|| {
        wrong(format!("no destination has the ID {id}; see `adminctl replicate list`"))
    })?;
    let url = stored.url();
    let bucket = path.split_once('/').map(|(bucket, _)| bucket);
    let bucket = bucket.filter(|name| stored.bucket.is_empty() || stored.bucket == *name);
    let bucket = bucket.ok_or_else(|| {
        wrong(format!("{path} is not sent to {url}; name the source as BUCKET/PREFIX"))
    })?;
    admin.require_bucket(bucket).await?;
    let mut destination = RemoteDestination::clone(&stored);
    let released = expire.then_some(&mut destination.released);
    // The recovery point ignores unsendable versions under a *waived* path.
    for paths in released.into_iter().chain([&mut destination.waived, &mut destination.unblocked]) {
        paths.retain(|other, _| !other.starts_with(path));
        paths.insert(path.to_owned(), admin.clock.wall_micros());
    }
    admin.destinations.insert(&destination).await?;
    admin.query_all_nodes(&NodeQuery::Destinations).await;
    admin.query_all_nodes(&NodeQuery::SendRepairs).await;
    tracing::warn!(%url, path, expire, "deletes no longer wait for failing writes");
    let lifecycle = if expire { "may delete them unsent" } else { "keep them" };
    Ok(format!(
        "deletes for {url} no longer wait for the present versions under {path} that fail; these \
         are still retried, the recovery point passes only those that cannot be sent, and \
         lifecycle rules {lifecycle}"
    ))
}
