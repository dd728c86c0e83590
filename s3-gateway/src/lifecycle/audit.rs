//! Records of what lifecycle deletes, for the audit log and for traces.

use holdfast_engine_api::api::Deleted;
use holdfast_notify::event::EventOrigin;
use holdfast_types::view::RequestView;

/// The value of `identity` and `user` in these records.
pub(super) const LIFECYCLE: &str = "lifecycle";

/// The origin of the events that lifecycle causes.
pub(super) fn event_origin() -> EventOrigin {
    EventOrigin { principal: LIFECYCLE.to_owned(), ..EventOrigin::default() }
}

/// The record of a deleted object or version, as the equivalent S3 request would have it.
pub(super) fn deletion(
    bucket: &str,
    key: &[u8],
    is_by_id: bool,
    deleted: &Deleted,
    why: String,
) -> RequestView {
    let action = if is_by_id { "s3:DeleteObjectVersion" } else { "s3:DeleteObject" };
    RequestView {
        version_id: deleted.version.map(|version| version.to_string()).unwrap_or_default(),
        ..record("DeleteObject", action, bucket, key, why)
    }
}

/// The record of an aborted upload.
pub(super) fn abort(bucket: &str, key: &[u8], why: String) -> RequestView {
    record("AbortMultipartUpload", "s3:AbortMultipartUpload", bucket, key, why)
}

fn record(operation: &str, action: &str, bucket: &str, key: &[u8], why: String) -> RequestView {
    let key = String::from_utf8_lossy(key).into_owned();
    RequestView {
        operation: operation.to_owned(),
        method: "DELETE".to_owned(),
        path: format!("/{bucket}/{}", holdfast_sigv4::text::path(key.as_bytes())),
        resource: format!("arn:aws:s3:::{bucket}/{key}"),
        bucket: bucket.to_owned(),
        key,
        status: 204,
        is_complete: true,
        identity: LIFECYCLE.to_owned(),
        user: LIFECYCLE.to_owned(),
        decision: "allowed".to_owned(),
        action: action.to_owned(),
        why,
        ..RequestView::default()
    }
}
