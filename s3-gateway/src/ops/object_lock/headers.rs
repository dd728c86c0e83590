//! The `x-amz-object-lock-*` headers of requests and responses.

use holdfast_types::{ObjectLock, RetentionMode};
use http::{HeaderMap, HeaderValue};
use s3s::S3Result;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{hold_status, parse_hold, require_enabled, retain_until, retention};
use crate::{
    error::{invalid, s3_error},
    ops::Gateway,
};

const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";

/// The lock that a request gives a new object.
pub(crate) async fn of_new_object(
    gateway: &Gateway,
    bucket: &str,
    headers: &HeaderMap,
) -> S3Result<ObjectLock> {
    let text = |name| {
        let value = headers.get(name).filter(|value| !value.is_empty());
        value.map(|value| value.to_str().unwrap_or_default())
    };
    let bad = |message: String| invalid("InvalidArgument", message);
    let retention = match (text(MODE), text(UNTIL)) {
        (None, None) => None,
        (Some(mode), Some(until)) => {
            let mode = RetentionMode::named(mode)
                .ok_or_else(|| bad(format!("{MODE} must be GOVERNANCE or COMPLIANCE")))?;
            let until = OffsetDateTime::parse(until, &Rfc3339)
                .map_err(|_| bad(format!("{UNTIL} must be a date such as 2040-01-31T00:00:00Z")))?;
            Some(retention(gateway, mode, until)?)
        }
        _ => return Err(bad(format!("{UNTIL} and {MODE} must both be supplied"))),
    };
    let hold = |status| parse_hold(status).ok_or_else(|| bad(format!("{HOLD} must be ON or OFF")));
    let lock = ObjectLock { retention, legal_hold: text(HOLD).map(hold).transpose()? };
    if lock.protects() {
        Box::pin(require_enabled(gateway, bucket)).await?;
    }
    Ok(lock)
}

/// Authorizes the removal of a retention as if the request set a retention of 0 days. A policy that
/// demands a minimum retention period therefore also refuses the removal.
pub(super) async fn check_removal(gateway: &Gateway, bucket: &str) -> S3Result<()> {
    let settings = gateway.store.newest_settings(bucket).await.map_err(s3_error)?;
    let authority = gateway.with_implied_headers(&[(UNTIL, "1970-01-01T00:00:00Z")]).authority;
    for asked in &authority.asked {
        authority.judge(asked, &settings).await.map_err(s3_error)?;
    }
    Ok(())
}

/// The headers that describe a lock.
pub(crate) fn describe(lock: ObjectLock) -> Vec<(&'static str, String)> {
    let mut headers = Vec::new();
    if let Some(retention) = lock.retention {
        let until = humantime::format_rfc3339_millis(retain_until(retention).into());
        headers.push((MODE, retention.mode.name().to_owned()));
        headers.push((UNTIL, until.to_string()));
    }
    headers.extend(lock.legal_hold.map(|is_on| (HOLD, hold_status(is_on).to_owned())));
    headers
}

/// A gateway that authorizes the request as if `lock` had been sent in headers, so that the
/// `s3:object-lock-*` condition keys see a lock that came in the body.
pub(crate) fn setting(gateway: &Gateway, lock: ObjectLock) -> Gateway {
    let headers = describe(lock);
    let said: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
    gateway.with_implied_headers(&said)
}

/// Adds to a GET or HEAD response the parts of the lock that the caller has permission to read.
pub(crate) async fn show(
    gateway: &Gateway,
    mut lock: ObjectLock,
    headers: &mut HeaderMap,
) -> S3Result<()> {
    let Some(object) = gateway.authority.asked.first() else { return Ok(()) };
    if lock.retention.is_some() && !gateway.is_also_allowed("s3:GetObjectRetention", object).await?
    {
        lock.retention = None;
    }
    if lock.legal_hold.is_some()
        && !gateway.is_also_allowed("s3:GetObjectLegalHold", object).await?
    {
        lock.legal_hold = None;
    }
    for (name, value) in describe(lock) {
        headers.insert(name, HeaderValue::try_from(value).expect("names and dates are ASCII"));
    }
    Ok(())
}
