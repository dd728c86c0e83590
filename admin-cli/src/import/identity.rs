//! Recognizes a different server behind the source's URL, and a bucket that was recreated there.
//!
//! A *pass* compares the source with the destination once. A *mark* here is the bucket setting that
//! records an import's source and whether it is finished.

use holdfast_remote::s3::{CallError, PageMarker, PagedLister as _};
use holdfast_types::view::{ImportMarkView, ImportSourceIdentity};

use super::{destination::DestinationBucket, details::format_micros, source::SourceBucket};

const NEXT_STEP: &str = "the copy was left as it is, and may be the only one. Check the source's \
                         volumes. To follow this source anyway, pass --accept-new-source to `run`; \
                         to keep the copy, use `finish --force`";

/// Fails if the `marks` of earlier passes have deployment IDs, and `deployment_id` is not among
/// them. An unknown `deployment_id` passes.
pub(super) fn check_server(
    marks: &[ImportMarkView],
    deployment_id: Option<&str>,
) -> Result<(), CallError> {
    let known: Vec<_> =
        marks.iter().filter_map(|it| it.identity.deployment_id.as_deref()).collect();
    match known.first().zip(deployment_id) {
        Some((before, now)) if !known.contains(&now) => Err(different_server(before, now)),
        _ => Ok(()),
    }
}

/// Fails unless the source's bucket is the one that earlier passes have copied.
pub(super) async fn check_bucket(
    source: &SourceBucket<'_>,
    destination: DestinationBucket<'_>,
    mark: &ImportMarkView,
) -> Result<(), CallError> {
    let now = source.server.catalog.identity(source.name);
    compare(source, destination, &mark.identity, &now, mark.started_micros).await
}

/// Fails if the source or its bucket has been replaced since this command began.
pub(super) async fn check_unchanged(
    source: &SourceBucket<'_>,
    destination: DestinationBucket<'_>,
) -> Result<(), CallError> {
    let catalog = source.server.read_catalog().await?;
    if catalog.lacks(source.name) {
        return Err(vanished());
    }
    let before = source.server.catalog.identity(source.name);
    compare(source, destination, &before, &catalog.identity(source.name), u64::MAX).await
}

pub(super) fn vanished() -> CallError {
    let message = "the source no longer has this bucket, so the copy may be the only one. Check \
                   the source's volumes and the permissions of its key, or end this bucket's \
                   import with `finish --force --bucket NAME`";
    CallError::Invalid(message.to_owned())
}

async fn compare(
    source: &SourceBucket<'_>,
    destination: DestinationBucket<'_>,
    before: &ImportSourceIdentity,
    now: &ImportSourceIdentity,
    started_micros: u64,
) -> Result<(), CallError> {
    if let (Some(before), Some(now)) = (&before.deployment_id, &now.deployment_id)
        && before != now
    {
        return Err(different_server(before, now));
    }
    let doubt = match (before.created_micros, now.created_micros) {
        (None, None) => return Ok(()),
        (Some(before), Some(now)) if before == now => return Ok(()),
        // A mark from an earlier release has no creation date, only the start of the import.
        (None, Some(now)) if now <= started_micros => return Ok(()),
        (_, Some(now)) => format!("was recreated: its creation date is now {}", format_micros(now)),
        (_, None) => "may have been recreated: its creation date can no longer be read".to_owned(),
    };
    // Servers other than MinIO may report the bucket's last change as its creation date.
    let is_certain = source.server.is_minio && now.created_micros.is_some();
    if !is_certain && shares_a_version(source, destination).await? {
        return Ok(());
    }
    Err(CallError::Invalid(format!("the source's bucket {doubt}; {NEXT_STEP}")))
}

/// Whether the first pages of both listings have a version with the same key, time and ETag, or the
/// destination is empty.
async fn shares_a_version(
    source: &SourceBucket<'_>,
    destination: DestinationBucket<'_>,
) -> Result<bool, CallError> {
    let (stored, _) = destination.list("", PageMarker::default()).await?;
    let (listed, _) = source.list("", PageMarker::default()).await?;
    let is_shared = stored.iter().any(|copy| {
        let mut versions = listed.iter().filter(|version| version.key == copy.key);
        versions.any(|it| it.modified_micros == copy.modified_micros && it.etag == copy.etag)
    });
    Ok(is_shared || stored.is_empty())
}

fn different_server(before: &str, now: &str) -> CallError {
    CallError::Invalid(format!(
        "the source is a different server: its deployment ID was {before} and is {now}; {NEXT_STEP}"
    ))
}
