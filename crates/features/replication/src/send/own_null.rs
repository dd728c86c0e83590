//! Protects a `null` version that a client wrote at a bucket's destination.
//!
//! If both buckets had a key before versioning was enabled, two objects have the same version ID.

use holdfast_engine_api::replication::ChangeKind;
use holdfast_services::destinations::DestinationKind;
use http::Method;

use super::{
    error::{SendError, SendResult},
    headers::text,
    transfer::{ChangeTransfer, SourceState},
};

/// Whether a change is to be sent. Fails if it would replace the destination's own object.
pub(super) async fn may_send(transfer: &ChangeTransfer<'_>) -> SendResult<bool> {
    let ChangeTransfer { change, destination, .. } = transfer;
    if !change.version.is_null() || destination.kind == DestinationKind::Site {
        return Ok(true);
    }
    let state = match transfer.read_for_sending().await? {
        SourceState::Present(state) => Some(state),
        _ if change.kind == ChangeKind::Removed => None,
        _ => return Ok(false),
    };
    let found = match transfer.head(transfer.version_call(Method::HEAD)).await {
        // The destination has a delete marker.
        Err(error) if error.status() == Some(405) => None,
        found => found?,
    };
    let own = found.filter(|found| text(found, "x-amz-replication-status") != "REPLICA");
    let Some(own) = own else { return Ok(true) };
    // The destination's own object is deleted only if the source has deleted a replica of it.
    let Some(state) = state else {
        return Ok(change.removed.as_ref().is_some_and(|meta| meta.origin.is_some()));
    };
    if text(&own, "etag").trim_matches('"') == state.meta.etag {
        return Ok(true);
    }
    transfer.note_sending(&state.meta)?;
    Err(SendError::invalid(
        "the destination has another object as this key's version null; at one side, copy that \
         version to a new one if you need it, and delete it",
    ))
}
