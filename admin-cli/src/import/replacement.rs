//! Decides whether a stored version may be replaced by the source's version with the same ID.

use holdfast_remote::s3::CallError;
use holdfast_types::view::ImportedVersion;

use super::{destination::PlacedVersion, transfer::BodyTransfer, unknown::UnknownKind};

/// Whether storing `placed` replaces `stored` atomically. If not, `stored` must be removed first.
pub(super) fn is_overwritten(stored: &ImportedVersion, placed: PlacedVersion<'_>) -> bool {
    placed.version.id.is_null()
        && stored.order_micros < Some(placed.order_micros)
        && stored.details.legal_hold != Some(true)
}

/// Fails if replacing `stored` could lose data, for example because the source's version is older,
/// unreadable or corrupt. Returns true if the source's bytes were read and match their ETag.
pub(super) async fn check_replacement(
    transfer: &BodyTransfer<'_>,
    stored: &ImportedVersion,
    allows_rollback: bool,
) -> Result<bool, CallError> {
    let BodyTransfer { source, destination, placed, .. } = *transfer;
    let version = placed.version;
    let refuse = |message: &str| Err(CallError::Invalid(message.to_owned()));
    if stored.is_delete_marker {
        return Ok(false);
    }
    if version.is_delete_marker {
        return match source.find(&version.key, &version.source_id).await? {
            Some(found) if !found.is_delete_marker => {
                refuse("the source lists a delete marker but serves an object; repeat the pass")
            }
            _ => Ok(false),
        };
    }
    let claims_same_content = match version.etag.as_str() {
        "" => version.modified_micros == stored.modified_micros,
        etag => etag == stored.etag,
    };
    let is_older = version.modified_micros / 1_000_000 < stored.modified_micros / 1_000_000;
    if !claims_same_content && is_older && !allows_rollback {
        return refuse(
            "the source's object is older than its copy, as after a restore from a backup, so the \
             copy was kept; pass --accept-new-source to `run` to replace it",
        );
    }
    if !claims_same_content && is_overwritten(stored, placed) {
        return Ok(false);
    }
    source.details(version).await?;
    if transfer.matches_etag(async |range| source.digest(version, &range).await).await? {
        return Ok(true);
    }
    let original = source.digest(version, &(0..version.size)).await?;
    if !claims_same_content || original == destination.digest(stored, 0..stored.size).await? {
        return Ok(false);
    }
    if transfer.matches_etag(async |range| destination.digest(stored, range).await).await? {
        return refuse(
            "the source's content is corrupt: only the copy matches the ETag, so the copy was \
             kept; repair the source's object, or go on without --content",
        );
    }
    source.accept_unknown(UnknownKind::Content).map(|()| false)
}
