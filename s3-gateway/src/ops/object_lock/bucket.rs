//! Put/GetObjectLockConfiguration.

use std::collections::BTreeMap;

use holdfast_engine_api::{
    bucket_lock::{BucketLock, Period},
    settings::{OBJECT_LOCK, VERSIONING, Versioning},
};
use holdfast_types::RetentionMode;
use http::StatusCode;
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    error::{coded, invalid, s3_error},
    ops::{Gateway, setting_version},
};

/// S3's longest default retention.
const DAYS_MAX: u16 = 36_500;
const YEARS_MAX: u16 = 100;

pub(crate) async fn put(
    gateway: &Gateway,
    request: S3Request<PutObjectLockConfigurationInput>,
) -> S3Result<S3Response<PutObjectLockConfigurationOutput>> {
    let input = request.input;
    let lock = parse(input.object_lock_configuration.unwrap_or_default())?;
    gateway.set(&input.bucket, OBJECT_LOCK, Some(lock.to_string()), &|_| Ok(())).await?;
    Ok(S3Response::new(PutObjectLockConfigurationOutput::default()))
}

pub(crate) async fn get(
    gateway: &Gateway,
    request: S3Request<GetObjectLockConfigurationInput>,
) -> S3Result<S3Response<GetObjectLockConfigurationOutput>> {
    let settings = gateway.store.settings(&request.input.bucket).await.map_err(s3_error)?;
    let missing = || coded("ObjectLockConfigurationNotFoundError", StatusCode::NOT_FOUND, "");
    let lock = BucketLock::of(&settings.texts).ok_or_else(missing)?;
    let object_lock_configuration = Some(configuration(lock));
    let output = GetObjectLockConfigurationOutput { object_lock_configuration };
    Ok(setting_version::response(output, settings.get(OBJECT_LOCK)))
}

/// Enables object lock in a bucket's settings, together with the versioning that it requires.
pub(crate) fn enable(settings: &mut BTreeMap<String, String>, lock: BucketLock) {
    settings.insert(OBJECT_LOCK.to_owned(), lock.to_string());
    let status = Versioning::Enabled.status();
    settings.extend(status.map(|status| (VERSIONING.to_owned(), status.to_owned())));
}

/// Validates a configuration.
fn parse(configuration: ObjectLockConfiguration) -> S3Result<BucketLock> {
    let malformed = |detail: &str| invalid("MalformedXML", detail);
    let status = configuration.object_lock_enabled;
    if status.is_none_or(|status| status.as_str() != ObjectLockEnabled::ENABLED) {
        return Err(malformed("ObjectLockEnabled must be Enabled"));
    }
    let Some(rule) = configuration.rule else { return Ok(BucketLock::default()) };
    let default = rule.default_retention.ok_or_else(|| malformed("Rule needs DefaultRetention"))?;
    let mode = default.mode.and_then(|mode| RetentionMode::named(mode.as_str()));
    let mode = mode.ok_or_else(|| malformed("Mode must be GOVERNANCE or COMPLIANCE"))?;
    let period = match (default.days, default.years) {
        (Some(days), None) => Period::Days(length(days, DAYS_MAX, "days")?),
        (None, Some(years)) => Period::Years(length(years, YEARS_MAX, "years")?),
        _ => return Err(malformed("DefaultRetention needs either Days or Years")),
    };
    Ok(BucketLock { default_retention: Some((mode, period)) })
}

fn length(asked: i32, max: u16, unit: &str) -> S3Result<u16> {
    u16::try_from(asked).ok().filter(|length| (1..=max).contains(length)).ok_or_else(|| {
        let code = if asked < 1 { "InvalidRetentionPeriod" } else { "InvalidArgument" };
        invalid(code, format!("the default retention must be 1 to {max} {unit}"))
    })
}

/// The configuration as S3 shows it.
fn configuration(lock: BucketLock) -> ObjectLockConfiguration {
    let rule = lock.default_retention.map(|(mode, period)| {
        let mode = Some(ObjectLockRetentionMode::from_static(mode.name()));
        let default = match period {
            Period::Days(days) => DefaultRetention { mode, days: Some(days.into()), years: None },
            Period::Years(years) => {
                DefaultRetention { mode, days: None, years: Some(years.into()) }
            }
        };
        ObjectLockRule { default_retention: Some(default) }
    });
    let object_lock_enabled = Some(ObjectLockEnabled::from_static(ObjectLockEnabled::ENABLED));
    ObjectLockConfiguration { object_lock_enabled, rule }
}
