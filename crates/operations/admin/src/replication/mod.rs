//! Operations on the destinations of replication (`docs/replication.md`).
//!
//! A destination is stored twice: a cluster document has its address and keys, and its bucket's
//! settings have its ID, which writes look up. Adding a destination changes the document first, and
//! removing one changes the document last. After an interrupted command the destination is
//! therefore still listed, and the command can be repeated.
//!
//! | module | holds |
//! |---|---|
//! | `add` | adding or changing a destination, with its rule |
//! | `blocking` | the write that holds back a destination's deletes |
//! | `overlap` | checking that a destination does not write another destination's keys |
//! | `probe` | checking that a destination works |
//! | `status` | the backlog, recovery point and counters |
//! | `waits` | what waits for a destination, and why |
//! | `writers` | the keys that may replicate into a bucket |

pub(crate) mod add;
pub(crate) mod blocking;
mod overlap;
mod probe;
mod status;
pub(crate) mod waits;
pub(crate) mod writers;

use std::sync::Arc;

use bytes::Bytes;
use holdfast_engine::ChangeFeed;
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_replication::{discard_destination, verify::IDENTITY_CHECK_EVERY};
use holdfast_s3_gateway::admin::error::{AdminError, AdminResult, coded, invalid, not_implemented};
use holdfast_services::destinations::{DestinationKind, RemoteDestination};
use holdfast_types::view::{DestinationView, NodeQuery};
use http::StatusCode;

pub(crate) use self::status::status;
use crate::operations::Admin;

/// The state of all destinations. Also removes the destination of a deleted bucket, once that
/// destination has received the bucket's last deletes. One node calls this regularly.
///
/// # Errors
/// When the store does not respond.
#[dyn_async]
pub async fn watch_destinations(admin: &Admin) -> AdminResult<Vec<DestinationView>> {
    let views = status::status_within(admin, None, IDENTITY_CHECK_EVERY).await?;
    for view in views.iter().filter(|view| !view.is_used && view.waiting == 0) {
        if let Some(destination) = admin.destinations.get(&view.id)
            && let Ok(true) = is_bucket_deleted(admin, &destination).await
            && let Ok(true) = is_drained(admin, &view.id).await
        {
            discard(admin, &destination).await?;
        }
    }
    Ok(views)
}

/// Returns the destinations of a bucket or, if `which` is given, only those with that ID, ARN or
/// URL. Fails if there are none.
pub(crate) async fn select(
    admin: &Admin,
    bucket: &str,
    which: Option<&str>,
) -> AdminResult<Vec<Arc<RemoteDestination>>> {
    admin.destinations.refresh().await?;
    let mut found = admin.destinations.all();
    found.retain(|it| it.kind != DestinationKind::Site && it.bucket == bucket);
    let which = which.filter(|name| !name.is_empty());
    if let Some(name) = which {
        found.retain(|it| it.id == name || it.arn() == name || it.url() == name);
    }
    if found.is_empty() {
        let named = which.map(|name| format!(" {name}")).unwrap_or_default();
        let message = format!("bucket {bucket} has no replication destination{named}");
        return Err(coded("XMinioAdminRemoteTargetNotFoundError", StatusCode::NOT_FOUND, message));
    }
    Ok(found)
}

/// As [`select`], but fails if there are several.
pub(crate) async fn select_one(
    admin: &Admin,
    bucket: &str,
    which: Option<&str>,
) -> AdminResult<Arc<RemoteDestination>> {
    let selected = select(admin, bucket, which).await?;
    let [destination] = &selected[..] else {
        let names: Vec<_> = selected.iter().map(|it| format!("{} ({})", it.id, it.url())).collect();
        let message = format!("name one of the destinations by its ID: {}", names.join(", "));
        return Err(invalid("InvalidArgument", message));
    };
    Ok(destination.clone())
}

/// Removes a destination and its rules, and returns how many waiting changes were discarded.
pub(crate) async fn discard(admin: &Admin, destination: &RemoteDestination) -> AdminResult<u64> {
    let announce = Box::pin(async {
        admin.query_all_nodes(&NodeQuery::Destinations).await;
    });
    Ok(discard_destination(&admin.services, changes(admin)?, destination, announce).await?)
}

/// The feed of changes.
pub(crate) fn changes(admin: &Admin) -> AdminResult<&Arc<ChangeFeed>> {
    let feed = admin.feed.as_ref().ok_or_else(|| not_implemented("replication on this node"))?;
    Ok(feed.changes())
}

/// The error for a destination that cannot be used as it was described.
pub(crate) fn unusable(why: impl Into<String>) -> AdminError {
    invalid("InvalidDestination", why)
}

/// Whether every change has been sent. A count of the backlog is not used, because it can miss a
/// record that is being moved within the feed.
async fn is_drained(admin: &Admin, id: &str) -> AdminResult<bool> {
    let now = admin.clock.wall_micros();
    Ok(changes(admin)?.delivered_before(id).await? >= now)
}

async fn bucket_id(admin: &Admin, bucket: &str) -> Result<String, StoreError> {
    let any_key = Bytes::from_static(b"key");
    let (id, _) = admin.store.version_state(bucket, &any_key, None).await?;
    Ok(id.to_string())
}

async fn is_bucket_deleted(
    admin: &Admin,
    destination: &RemoteDestination,
) -> Result<bool, StoreError> {
    if destination.kind == DestinationKind::Site {
        return Ok(false);
    }
    match bucket_id(admin, &destination.bucket).await {
        Err(StoreError::NoSuchBucket { .. }) => Ok(true),
        id => Ok(id? != destination.bucket_id),
    }
}
