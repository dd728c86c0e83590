//! Replica writes that have no body: delete markers, removals, and changes of metadata.

use bytes::Bytes;
use holdfast_engine::api::{DeleteKey, Revision};
use holdfast_types::replica::DELETE_MARKER;
use http::StatusCode;
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    convert::etag,
    dates::timestamp,
    error::{invalid, s3_error},
    headers::{original_headers::OriginalHeaders, replica},
    identity::asks,
    ops::{Gateway, put::attributes},
};

/// Stores a delete marker, or removes a version. Governance mode does not protect a replica whose
/// original is gone.
pub(super) async fn delete(
    gateway: &Gateway,
    request: S3Request<DeleteObjectInput>,
) -> S3Result<S3Response<DeleteObjectOutput>> {
    let version = replica::version(&request.uri)?;
    let DeleteObjectInput { bucket, key, .. } = request.input;
    let key = Bytes::from(key);
    let is_marker = match request.headers.get(DELETE_MARKER) {
        Some(sent) if sent == "true" => {
            let marker = replica::described(&request.uri, &request.headers)?;
            gateway.store.put_replica_marker(&bucket, &key, &marker).await.map_err(s3_error)?;
            true
        }
        Some(_) => return Err(invalid("InvalidArgument", format!("{DELETE_MARKER} must be true"))),
        None => {
            let version = Some(version);
            let key = DeleteKey { key, version, bypass_governance: true, ..DeleteKey::default() };
            gateway.store.delete_object(&bucket, key).await.map_err(s3_error)?.delete_marker
        }
    };
    let output = DeleteObjectOutput {
        delete_marker: is_marker.then_some(true),
        version_id: Some(version.to_string()),
        ..Default::default()
    };
    Ok(S3Response::with_status(output, StatusCode::NO_CONTENT))
}

/// A copy of a version onto itself, which replaces its headers, metadata, tags and lock in place.
pub(super) async fn revise(
    gateway: &Gateway,
    request: S3Request<CopyObjectInput>,
) -> S3Result<S3Response<CopyObjectOutput>> {
    let version = replica::version(&request.uri)?;
    let CopyObjectInput { bucket, key, metadata, .. } = &request.input;
    let itself = asks::AskedAction::on_version("s3:GetObject", bucket, key, &version.to_string());
    if asks::copied(&request.headers) != Some(itself) {
        let message = "a replica write can copy a version only onto itself";
        return Err(invalid("InvalidRequest", message));
    }
    let original = OriginalHeaders::of(&request);
    let attributes =
        attributes(gateway, bucket, (&request.headers, &original), metadata.clone()).await?;
    let key = Bytes::from(key.clone());
    let revision = Revision::Replica(Box::new(attributes));
    let info = gateway.store.revise(bucket, &key, Some(version), revision).await;
    let meta = info.map_err(s3_error)?.meta;
    let result = CopyObjectResult {
        e_tag: Some(etag(&meta.etag)),
        last_modified: Some(timestamp(meta.modified_micros)),
        ..Default::default()
    };
    Ok(S3Response::new(CopyObjectOutput {
        copy_object_result: Some(result),
        version_id: Some(version.to_string()),
        ..Default::default()
    }))
}
