//! RestoreObject, and the response headers of a version that is in a tier.

use bytes::Bytes;
use holdfast_engine_api::{
    api::GetObject,
    remote_body::{RemoteBody, VersionName},
};
use holdfast_services::tiers::RestoreOutcome;
use http::{HeaderMap, HeaderValue, StatusCode};
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    convert::version,
    dates::http_date,
    error::{coded, invalid, s3_error},
    ops::Gateway,
};

/// Keeps the expiry within the dates that a header can show.
const DAYS_MAX: u32 = 30_000;

pub(crate) async fn restore(
    gateway: &Gateway,
    request: S3Request<RestoreObjectInput>,
) -> S3Result<S3Response<RestoreObjectOutput>> {
    let RestoreObjectInput { bucket, key, version_id, restore_request, .. } = request.input;
    let version = version(version_id.as_deref())?;
    let get = GetObject { bucket, key: Bytes::from(key), version, ..GetObject::default() };
    let get = gateway.resolve(get).await.map_err(s3_error)?;
    // This read authorizes the request.
    let info = match gateway.store.head_object(get.clone()).await {
        Ok(found) => found.info,
        Err(error) => return Err(s3_error(gateway.authority.absent(error).await)),
    };
    let days = restore_request.and_then(|it| u32::try_from(it.days?).ok());
    let days = days.filter(|days| (1..=DAYS_MAX).contains(days)).ok_or_else(|| {
        invalid("InvalidArgument", format!("a RestoreRequest must have 1 to {DAYS_MAX} Days"))
    })?;
    let outcome = if info.meta.remote.is_some() {
        let name = VersionName { bucket: get.bucket, key: get.key, version: info.version };
        let tiers = gateway.names.services.tiers().map_err(s3_error)?;
        tiers.restore(&name, days).await.map_err(s3_error)?
    } else {
        RestoreOutcome::NotMoved
    };
    let mut response = S3Response::new(RestoreObjectOutput::default());
    match outcome {
        RestoreOutcome::Started => {
            gateway.announce(&info).await;
            response.extensions.insert(StatusCode::ACCEPTED);
        }
        RestoreOutcome::Extended => {}
        RestoreOutcome::InProgress => {
            let message = "the object is already being restored";
            return Err(coded("RestoreAlreadyInProgress", StatusCode::CONFLICT, message));
        }
        RestoreOutcome::NotMoved => {
            let message = "the object is not in a tier, so it needs no restore";
            return Err(coded("InvalidObjectState", StatusCode::FORBIDDEN, message));
        }
    }
    Ok(response)
}

/// Adds `x-amz-storage-class` and, after a request for a restore, `x-amz-restore`.
pub(super) fn show(remote: &RemoteBody, headers: &mut HeaderMap) {
    let restore = match remote.restore_until_micros {
        0 => None,
        _ if remote.is_restoring() => Some("ongoing-request=\"true\"".to_owned()),
        until => Some(format!("ongoing-request=\"false\", expiry-date=\"{}\"", http_date(until))),
    };
    let class = Some(remote.tier.clone());
    for (name, text) in [("x-amz-storage-class", class), ("x-amz-restore", restore)] {
        if let Some(Ok(value)) = text.map(HeaderValue::try_from) {
            headers.insert(name, value);
        }
    }
}
