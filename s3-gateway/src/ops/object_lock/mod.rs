//! S3 Object Lock. These modules parse and authorize requests; the engine enforces the locks.

pub(crate) mod bucket;
pub(crate) mod headers;
pub(crate) mod version;

use holdfast_engine_api::{
    StoreError, api::DeleteKey, bucket_lock::BucketLock, settings::BucketSettings,
};
use holdfast_types::{Retention, RetentionMode};
use http::HeaderMap;
use s3s::S3Result;
use time::OffsetDateTime;

use crate::{
    error::{invalid, s3_error},
    identity::asks::RequiredAction,
    ops::{Gateway, authorization_hook::PreauthorizedActions},
};

/// The permission to override a retention in governance mode.
const BYPASS: &str = "s3:BypassGovernanceRetention";

/// Whether the request asks to override governance mode.
pub(crate) fn asks_to_bypass(headers: &HeaderMap) -> bool {
    let value = headers.get("x-amz-bypass-governance-retention");
    value.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"))
}

/// Decides whether a request for one object overrides governance mode. The returned gateway
/// authorizes the override again if the bucket's settings change. If the caller lacks the
/// permission, `x-amz-bypass-governance-retention` is ignored instead of refused, because clients
/// also send that header for objects that are not locked.
pub(crate) async fn bypass(gateway: &Gateway, headers: &HeaderMap) -> S3Result<(Gateway, bool)> {
    let Some(object) = gateway.authority.asked.first().filter(|_| asks_to_bypass(headers)) else {
        return Ok((gateway.clone(), false));
    };
    let asked = RequiredAction { action: BYPASS, ..object.clone() };
    let settings = gateway.store.newest_settings(&asked.bucket).await.map_err(s3_error)?;
    if !gateway.authority.may(&asked, &settings).await.map_err(s3_error)? {
        return Ok((gateway.clone(), false));
    }
    Ok((
        gateway.decided(PreauthorizedActions { settings: settings.id, allowed: vec![asked] }),
        true,
    ))
}

/// Like [`bypass`], for one key of a bulk delete. `allowed` has the actions that were authorized
/// for that key, and gains the bypass if it is permitted.
pub(crate) async fn authorize_bypass(
    gateway: &Gateway,
    settings: &BucketSettings,
    key: &mut DeleteKey,
    allowed: &mut Vec<RequiredAction>,
) -> Result<(), StoreError> {
    let delete = allowed.first().expect("the key was authorized for its deletion");
    let asked = RequiredAction { action: BYPASS, ..delete.clone() };
    key.bypass_governance = gateway.authority.may(&asked, settings).await?;
    allowed.extend(key.bypass_governance.then_some(asked));
    Ok(())
}

/// Refuses MinIO's forced deletes in a bucket with object lock, as MinIO does. Such a delete would
/// fail at a locked version after it had already deleted other versions.
pub(crate) async fn refuse_forced_delete(gateway: &Gateway, bucket: &str) -> S3Result<()> {
    let settings = gateway.store.settings(bucket).await.map_err(s3_error)?;
    if BucketLock::of(&settings.texts).is_none() {
        return Ok(());
    }
    let message =
        "forced deletes are not allowed in a bucket with object lock; delete each version";
    Err(invalid("InvalidRequest", message))
}

/// Fails unless the bucket has object lock enabled.
async fn require_enabled(gateway: &Gateway, bucket: &str) -> S3Result<()> {
    let known = gateway.store.known_settings(bucket).await.map_err(s3_error)?;
    if BucketLock::of(&known.texts).is_some() {
        return Ok(());
    }
    // Another node may have enabled object lock a moment ago.
    let newest = gateway.store.newest_settings(bucket).await.map_err(s3_error)?;
    let Err(error) = BucketLock::required(&newest.texts) else { return Ok(()) };
    // Only an authorized caller may learn that the bucket has no object lock. `settings` authorizes
    // the request, whereas the two lookups above do not.
    gateway.store.settings(bucket).await.map_err(s3_error)?;
    Err(s3_error(error))
}

/// Validates a requested retention. The date is truncated to milliseconds, the precision of
/// responses.
fn retention(gateway: &Gateway, mode: RetentionMode, until: OffsetDateTime) -> S3Result<Retention> {
    let until_micros = u64::try_from(until.unix_timestamp_nanos() / 1_000_000 * 1000).unwrap_or(0);
    // A write by replication or an import may have a date in the past, because it copies a
    // retention even if that retention has already ended.
    let is_replica = gateway.authority.asked.first().is_some_and(RequiredAction::replicates);
    if until_micros <= gateway.authority.facts.now_micros() && !is_replica {
        return Err(invalid("InvalidArgument", "The retain until date must be in the future!"));
    }
    if until_micros > DATE_MICROS_MAX {
        return Err(invalid("InvalidArgument", "the retain until date is after the year 9999"));
    }
    Ok(Retention { mode, until_micros })
}

/// The last millisecond of the year 9999, which is the latest date that responses can show.
const DATE_MICROS_MAX: u64 = 253_402_300_799_999_000;

fn retain_until(retention: Retention) -> OffsetDateTime {
    let micros = retention.until_micros.min(DATE_MICROS_MAX);
    OffsetDateTime::UNIX_EPOCH + std::time::Duration::from_micros(micros)
}

fn parse_hold(status: &str) -> Option<bool> {
    [true, false].into_iter().find(|is_on| hold_status(*is_on) == status)
}

const fn hold_status(is_on: bool) -> &'static str {
    if is_on { "ON" } else { "OFF" }
}
