//! Put/GetObjectRetention and Put/GetObjectLegalHold.

use bytes::Bytes;
use holdfast_engine_api::api::{self, Revision};
use holdfast_types::{ObjectLock, RetentionMode};
use http::StatusCode;
use s3s::{S3Error, S3Request, S3Response, S3Result, dto::*};

use super::{bypass, headers, hold_status, parse_hold, require_enabled, retain_until, retention};
use crate::{
    convert::version,
    error::{coded, invalid, s3_error},
    ops::Gateway,
};

/// The version that a request is about.
struct NamedVersion {
    bucket: String,
    key: String,
    version_id: Option<String>,
}

impl NamedVersion {
    async fn lock(self, gateway: &Gateway) -> S3Result<ObjectLock> {
        let version = version(self.version_id.as_deref())?;
        require_enabled(gateway, &self.bucket).await?;
        let key = Bytes::from(self.key);
        let get = api::GetObject { bucket: self.bucket, key, version, ..Default::default() };
        let get = gateway.resolve(get).await.map_err(s3_error)?;
        let info = gateway.store.head_object(get).await.map_err(s3_error)?.info;
        gateway.announce(&info).await;
        Ok(info.meta.lock)
    }

    async fn revise(self, gateway: &Gateway, revision: Revision) -> S3Result<()> {
        let version = version(self.version_id.as_deref())?;
        require_enabled(gateway, &self.bucket).await?;
        let key = Bytes::from(self.key);
        let revised = gateway.store.revise(&self.bucket, &key, version, revision).await;
        gateway.announce(&revised.map_err(s3_error)?).await;
        Ok(())
    }
}

pub(crate) async fn put_retention(
    gateway: &Gateway,
    request: S3Request<PutObjectRetentionInput>,
) -> S3Result<S3Response<PutObjectRetentionOutput>> {
    let PutObjectRetentionInput { bucket, key, version_id, retention: body, .. } = request.input;
    let body = body.ok_or_else(|| malformed("the request has no Retention element"))?;
    let mode = body.mode.filter(|mode| !mode.as_str().is_empty());
    let retention = match (mode, body.retain_until_date) {
        // An empty Retention element removes the retention. Some clients put an empty Mode in it.
        (None, None) => None,
        (Some(mode), Some(until)) => {
            let mode = RetentionMode::named(mode.as_str())
                .ok_or_else(|| malformed("Mode must be GOVERNANCE or COMPLIANCE"))?;
            Some(retention(gateway, mode, until.into())?)
        }
        _ => return Err(malformed("Mode and RetainUntilDate must both be supplied")),
    };
    if retention.is_none() {
        Box::pin(headers::check_removal(gateway, &bucket)).await?;
    }
    let gateway = headers::setting(gateway, ObjectLock { retention, legal_hold: None });
    let (gateway, bypass_governance) = bypass(&gateway, &request.headers).await?;
    let revision = Revision::Retention { retention, bypass_governance };
    NamedVersion { bucket, key, version_id }.revise(&gateway, revision).await?;
    Ok(S3Response::new(PutObjectRetentionOutput::default()))
}

pub(crate) async fn get_retention(
    gateway: &Gateway,
    request: S3Request<GetObjectRetentionInput>,
) -> S3Result<S3Response<GetObjectRetentionOutput>> {
    let GetObjectRetentionInput { bucket, key, version_id, .. } = request.input;
    let lock = NamedVersion { bucket, key, version_id }.lock(gateway).await?;
    let retention = lock.retention.ok_or_else(not_set)?;
    let retention = Some(ObjectLockRetention {
        mode: Some(ObjectLockRetentionMode::from_static(retention.mode.name())),
        retain_until_date: Some(retain_until(retention).into()),
    });
    Ok(S3Response::new(GetObjectRetentionOutput { retention }))
}

pub(crate) async fn put_legal_hold(
    gateway: &Gateway,
    request: S3Request<PutObjectLegalHoldInput>,
) -> S3Result<S3Response<PutObjectLegalHoldOutput>> {
    let PutObjectLegalHoldInput { bucket, key, version_id, legal_hold, .. } = request.input;
    let is_on = legal_hold.and_then(|hold| parse_hold(hold.status?.as_str()));
    let is_on = is_on.ok_or_else(|| malformed("Status must be ON or OFF"))?;
    let lock = ObjectLock { retention: None, legal_hold: Some(is_on) };
    let gateway = headers::setting(gateway, lock);
    NamedVersion { bucket, key, version_id }.revise(&gateway, Revision::LegalHold(is_on)).await?;
    Ok(S3Response::new(PutObjectLegalHoldOutput::default()))
}

pub(crate) async fn get_legal_hold(
    gateway: &Gateway,
    request: S3Request<GetObjectLegalHoldInput>,
) -> S3Result<S3Response<GetObjectLegalHoldOutput>> {
    let GetObjectLegalHoldInput { bucket, key, version_id, .. } = request.input;
    let lock = NamedVersion { bucket, key, version_id }.lock(gateway).await?;
    let status = hold_status(lock.legal_hold.ok_or_else(not_set)?);
    let status = Some(ObjectLockLegalHoldStatus::from_static(status));
    let legal_hold = Some(ObjectLockLegalHold { status });
    Ok(S3Response::new(GetObjectLegalHoldOutput { legal_hold }))
}

fn malformed(detail: &str) -> S3Error {
    invalid("MalformedXML", detail)
}

fn not_set() -> S3Error {
    coded("NoSuchObjectLockConfiguration", StatusCode::NOT_FOUND, "")
}
