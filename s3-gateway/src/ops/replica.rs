//! Replica writes, with which a replication source or an import stores a version under its original
//! ID and time. This module parses the version that such a request describes, and handles the
//! replica writes that have no body: deletes, metadata updates and trial writes. A trial write only
//! checks that replica writes are allowed.

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::{self, Replica, ReplicaSender, ReplicaState, Revision, UploadInfo, UploadReplica},
};
use holdfast_types::{
    HybridTime, VersionId,
    replica::{BUCKET_ID, CHECK_PASSED, CLUSTER_ID, DELETE_MARKER},
};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use s3s::{S3Error, S3Request, S3Response, S3Result, dto::*};

use crate::{
    convert::etag,
    dates::timestamp,
    error::{invalid, s3_error},
    headers::{minio_extensions::is_replica_write, original_headers::OriginalHeaders, replica},
    identity::asks,
    ops::{
        Gateway, acl, new_object::attributes, object_lock, replica_headers::LOSSES, tagging,
        write_gate,
    },
    query,
};

fn sender(gateway: &Gateway) -> S3Result<ReplicaSender> {
    let facts = &gateway.authority.facts;
    replica::sender(&facts.uri, &facts.headers, facts.now_micros())
}

/// The version that the request describes. Its tags, ACL and lock are included unless the request
/// comes from an import.
pub(super) async fn described(gateway: &Gateway, bucket: &str) -> S3Result<Box<Replica>> {
    let facts = &gateway.authority.facts;
    let headers = &facts.headers;
    let mut sent = replica::described(replica::version(&facts.uri)?, sender(gateway)?, headers)?;
    if sent.sender != ReplicaSender::Importer {
        sent.state = Some(ReplicaState {
            tags: tagging::of_header(headers)?,
            acl: acl::of_new(gateway, bucket, headers).await?,
            lock: object_lock::headers::of_new_object(gateway, bucket, headers).await?,
            times: replica::times(headers)?,
        });
    }
    Ok(Box::new(sent))
}

/// The replica fields that a new upload must store, because MinIO does not repeat them in the
/// completion.
pub(super) fn of_new_upload(gateway: &Gateway) -> S3Result<Option<UploadReplica>> {
    let facts = &gateway.authority.facts;
    if !is_replica_write(&facts.headers) || !sender(gateway)?.is_minio() {
        return Ok(None);
    }
    let version = replica::version(&facts.uri)?.to_string();
    let times = replica::times(&facts.headers)?;
    Ok(Some(UploadReplica { version, times, etag: replica::etag(&facts.headers)? }))
}

/// The version that a completion stores. `upload` is `None` if the upload has already ended.
pub(super) async fn of_completion(
    gateway: &Gateway,
    bucket: &str,
    upload: Option<&UploadInfo>,
) -> S3Result<Box<Replica>> {
    let sender = sender(gateway)?;
    if !sender.is_minio() {
        return described(gateway, bucket).await;
    }
    let mut sent = replica::described(VersionId::NULL, sender, &gateway.authority.facts.headers)?;
    if let Some(UploadInfo { attributes, replica: kept, .. }) = upload {
        let unnamed = || invalid("InvalidArgument", "a replica write needs a versionId");
        let UploadReplica { version, times, etag } = kept.as_ref().ok_or_else(unnamed)?;
        let api::ObjectAttributes { tags, acl, lock, .. } = attributes.clone();
        sent.etag = sent.etag.take().or_else(|| etag.clone());
        sent.version = version.parse().map_err(|_| unnamed())?;
        sent.state = Some(ReplicaState { tags, acl, lock, times: *times });
    }
    Ok(Box::new(sent))
}

/// Whether a ListObjectVersions request asks for a digest of each version's attributes. Fails if
/// the request asks for digests and the caller may not replicate into the bucket.
pub(super) async fn lists_digests(gateway: &Gateway, bucket: &str) -> S3Result<bool> {
    let query = query::pairs(gateway.authority.facts.uri.query().unwrap_or_default());
    if query::value(&query, "digests") != Some("true") {
        return Ok(false);
    }
    let settings = gateway.store.settings(bucket).await.map_err(s3_error)?;
    write_gate::check_replica_writer(&gateway.authority, bucket, &settings).map_err(s3_error)?;
    Ok(true)
}

/// The response to a trial write. As in MinIO, it is an error even if the write is allowed.
pub(super) async fn trial(gateway: &Gateway, bucket: &str) -> S3Error {
    let mut response = match gateway.store.settings(bucket).await {
        Ok(_) => invalid(CHECK_PASSED, "replication is allowed; this trial stored nothing"),
        // The bucket refuses the write, but the caller has the permission and still gets the
        // cluster and bucket IDs. A sender uses them to detect that it would replicate to itself.
        Err(closed @ StoreError::InvalidBucketState { .. }) => s3_error(closed),
        Err(error) => return s3_error(error),
    };
    let any_key = Bytes::from_static(b"trial");
    let id = match gateway.authority.authorizer.store.version_state(bucket, &any_key, None).await {
        Ok((id, _)) => id.to_string(),
        Err(error) => return s3_error(error),
    };
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    for (name, id) in [(CLUSTER_ID, &gateway.names.deployment_id), (BUCKET_ID, &id)] {
        headers.insert(name, id.try_into().expect("IDs are ASCII"));
    }
    headers.insert(LOSSES, gateway.store.losses().into());
    response.set_headers(headers);
    response
}

/// Stores a delete marker, or removes a version.
pub(super) async fn delete(
    gateway: &Gateway,
    request: S3Request<DeleteObjectInput>,
) -> S3Result<S3Response<DeleteObjectOutput>> {
    let DeleteObjectInput { bucket, key, .. } = request.input;
    if replica::is_trial(&request.headers) {
        return Err(trial(gateway, &bucket).await);
    }
    let version = replica::version(&request.uri)?;
    let key = Bytes::from(key);
    let is_marker = match request.headers.get(DELETE_MARKER) {
        Some(sent) if sent == "true" => {
            let marker = replica::described(version, sender(gateway)?, &request.headers)?;
            put_marker(gateway, &bucket, &key, &marker).await.map_err(s3_error)?;
            true
        }
        Some(_) => return Err(invalid("InvalidArgument", format!("{DELETE_MARKER} must be true"))),
        None => {
            let removed = match sender(gateway)? {
                ReplicaSender::Holdfast { .. } => *described(gateway, &bucket).await?,
                // MinIO and the importer do not say when the version was written.
                sender => {
                    let order = HybridTime::from_micros(gateway.authority.facts.now_micros());
                    Replica { version, order, sender, ..Replica::default() }
                }
            };
            let deleted = gateway.store.delete_replica(&bucket, &key, &removed).await;
            deleted.map_err(s3_error)?.delete_marker
        }
    };
    let output = DeleteObjectOutput {
        delete_marker: is_marker.then_some(true),
        version_id: Some(version.to_string()),
        ..Default::default()
    };
    Ok(S3Response::with_status(output, StatusCode::NO_CONTENT))
}

/// Stores a delete marker, or removes it. To remove a marker, MinIO repeats the request that
/// created the marker, but sends a later time in it.
async fn put_marker(
    gateway: &Gateway,
    bucket: &str,
    key: &Bytes,
    marker: &Replica,
) -> Result<(), StoreError> {
    match gateway.store.put_replica_marker(bucket, key, marker).await {
        Err(StoreError::PreconditionFailed { .. }) if marker.sender.is_minio() => {}
        outcome => return outcome,
    }
    let version = Some(marker.version);
    let get = api::GetObject {
        bucket: bucket.to_owned(),
        key: key.clone(),
        version,
        ..Default::default()
    };
    let time = match gateway.store.head_object(get).await {
        Err(StoreError::IsDeleteMarker(stored)) => stored.modified_micros,
        Ok(_) | Err(StoreError::NoSuchVersion) => return Ok(()),
        Err(error) => return Err(error),
    };
    if time < marker.modified_micros && !marker.has_time(time) {
        gateway.store.delete_replica(bucket, key, marker).await?;
    }
    Ok(())
}

/// Handles a replica write that copies a version onto itself. It updates the version's headers,
/// metadata, tags and lock in place.
pub(super) async fn revise(
    gateway: &Gateway,
    request: S3Request<CopyObjectInput>,
) -> S3Result<S3Response<CopyObjectOutput>> {
    let version = replica::version(&request.uri)?;
    let CopyObjectInput { bucket, key, metadata, .. } = &request.input;
    let itself =
        asks::RequiredAction::on_version("s3:GetObject", bucket, key, &version.to_string());
    if asks::copied(&request.headers) != Some(itself) {
        let message = "a replica write can copy a version only onto itself";
        return Err(invalid("InvalidRequest", message));
    }
    let original = OriginalHeaders::of(&request);
    let attributes =
        attributes(gateway, bucket, (&request.headers, &original), metadata.clone()).await?;
    let attributes = Box::new(attributes);
    let key = Bytes::from(key.clone());
    let (tag, modified_micros) = if sender(gateway)? == ReplicaSender::Importer {
        let info = gateway.store.revise(bucket, &key, Some(version), Revision::Replica(attributes));
        let meta = info.await.map_err(s3_error)?.meta;
        (Some(meta.etag), meta.modified_micros)
    } else {
        let sent = described(gateway, bucket).await?;
        let merge = Revision::Merge { replica: sent.clone(), metadata: Some(attributes) };
        match gateway.store.revise(bucket, &key, Some(version), merge).await {
            Ok(_) | Err(StoreError::PreconditionFailed { .. }) => (sent.etag, sent.modified_micros),
            // This bucket's `null` version is a delete marker, so it is not the version that the
            // sender means.
            Err(StoreError::IsDeleteMarker(_)) => return Err(s3_error(StoreError::NoSuchVersion)),
            Err(error) => return Err(s3_error(error)),
        }
    };
    let result = CopyObjectResult {
        e_tag: tag.as_deref().map(etag),
        last_modified: Some(timestamp(modified_micros)),
        ..Default::default()
    };
    Ok(S3Response::new(CopyObjectOutput {
        copy_object_result: Some(result),
        version_id: Some(version.to_string()),
        ..Default::default()
    }))
}
