//! The default retention of a bucket at MinIO. MinIO does not apply it to replicas, so the sender
//! does.

use holdfast_engine_api::{
    ObjectMeta,
    bucket_lock::{BucketLock, Period},
};
use holdfast_remote::s3::{XmlElement, expect_root};
use holdfast_types::{ObjectLock, RetentionMode};
use http::Method;

use super::{
    error::{SendError, SendResult},
    transfer::ChangeTransfer,
};
use crate::client::object_call;

/// A change of the configuration takes effect within this time.
const CACHED_MICROS: u64 = 10_000_000;

/// Whether the replica gets the default retention. It does if the version has never had a
/// retention. If a client has removed the retention, the replica gets none either.
pub(super) const fn gets_default(meta: &ObjectMeta) -> bool {
    meta.lock.retention.is_none() && meta.times.retention == 0
}

/// The lock of the replica of a new version.
pub(super) async fn lock_of_replica(
    transfer: &ChangeTransfer<'_>,
    meta: &ObjectMeta,
) -> SendResult<ObjectLock> {
    if !gets_default(meta) {
        return Ok(meta.lock);
    }
    let clock = &transfer.context.clock;
    let mut cached = transfer.link.remote_lock.lock().await;
    if cached.1 <= clock.monotonic_micros() {
        *cached = (read(transfer).await?, clock.monotonic_micros() + CACHED_MICROS);
    }
    Ok(ObjectLock { retention: cached.0.default_for(meta.modified_micros), ..meta.lock })
}

async fn read(transfer: &ChangeTransfer<'_>) -> SendResult<BucketLock> {
    let call = object_call(transfer.destination, Method::GET, &transfer.change.bucket, "");
    let document = match transfer.request(call.query("object-lock", "")).await {
        // The bucket has no object lock, or the access key may not read its configuration.
        Err(error) if matches!(error.status(), Some(403 | 404 | 501)) => {
            return Ok(BucketLock::default());
        }
        response => expect_root(&response?, "ObjectLockConfiguration")?,
    };
    let default = document.child("Rule").and_then(|rule| rule.child("DefaultRetention"));
    let invalid = || SendError::invalid("cannot parse the default retention of the destination");
    let default_retention = default.map(|it| parse(it).ok_or_else(invalid)).transpose()?;
    Ok(BucketLock { default_retention })
}

pub(super) fn parse(default: &XmlElement) -> Option<(RetentionMode, Period)> {
    let count = |name| default.text_of(name).parse().ok().filter(|count| *count > 0);
    let period = count("Days").map(Period::Days).or_else(|| count("Years").map(Period::Years))?;
    Some((RetentionMode::named(&default.text_of("Mode").to_ascii_uppercase())?, period))
}
