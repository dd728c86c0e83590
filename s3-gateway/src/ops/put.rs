//! PutObject.

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::{self, Body as _},
    checksum::Algorithm,
};
use holdfast_types::limits::{INLINE_SHARD_BYTES_MAX, PART_BYTES_MAX};
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    body::{
        integrity_headers::{ChecksumSource, IntegrityHeaders},
        replayable::ReplayableBody,
        request_body::RequestBody,
        upload_body::UploadBody,
    },
    convert::{checksum_type, etag, set_checksum, version_header},
    error::{coded, s3_error},
    headers::{
        conditions, minio_extensions::is_replica_write, original_headers::OriginalHeaders,
        replica::is_trial,
    },
    ops::{
        Gateway,
        encryption::Encrypting,
        new_object::{attributes, owner},
        replica,
    },
};

pub(crate) async fn put(
    gateway: &Gateway,
    request: S3Request<PutObjectInput>,
) -> S3Result<S3Response<PutObjectOutput>> {
    let bucket = &request.input.bucket;
    let replica = match is_replica_write(&request.headers) {
        false => None,
        true if is_trial(&request.headers) => {
            return Err(Box::pin(replica::trial(gateway, bucket)).await);
        }
        true => Some(Box::pin(replica::described(gateway, bucket)).await?),
    };
    let mut announced = IntegrityHeaders::from_headers(&request.headers)?;
    // A replica from another Holdfast gets no default checksum, because the sender includes the
    // original version's checksum if that version has one.
    if !replica.as_ref().is_some_and(|it| matches!(it.sender, api::ReplicaSender::Holdfast { .. }))
    {
        announced.checksum.get_or_insert((Algorithm::DEFAULT, ChecksumSource::Computed));
    }
    let sent = RequestBody::of(&request);
    if !sent.ends_by_itself() {
        check_length(&announced)?;
    }
    let original = OriginalHeaders::of(&request);
    let conditions = conditions::of_write(&original)?;
    let metadata = request.input.metadata.clone();
    let attributes = attributes(gateway, bucket, (&request.headers, &original), metadata).await?;
    let input = request.input;
    let encryption = Encrypting(gateway).new_object(&input.bucket, announced.length).await?;
    let put = api::PutObject {
        bucket: input.bucket,
        key: Bytes::from(input.key),
        attributes,
        conditions,
        length: announced.length,
        encryption,
        replica,
    };
    let mut body = UploadBody::new(sent, announced);
    // The MD5 of an empty body costs nothing, and some clients recognize directories by it.
    if !gateway.names.has_md5_etags && put.length != Some(0) && put.replica.is_none() {
        body.skip_md5();
    }
    let info = if put.length.is_some_and(|length| length <= INLINE_SHARD_BYTES_MAX) {
        put_small(gateway, put, ReplayableBody::new(body)).await?
    } else {
        gateway.store.put_object(put, Box::pin(body)).await.map_err(s3_error)?
    };
    gateway.announce(&info).await;
    let mut output = PutObjectOutput {
        e_tag: Some(etag(&info.meta.etag)),
        version_id: version_header(info.version),
        expiration: gateway.expiration(&info.meta).await,
        ..Default::default()
    };
    set_checksum!(output, &info.meta.checksum);
    output.checksum_type = info.meta.checksum.as_ref().map(|sum| checksum_type(sum.composite));
    Ok(Encrypting(gateway).respond(output, info.meta.envelope()))
}

/// Writes a small object. `put` was built from cached bucket settings, so the write is retried once
/// if the default encryption has changed or the bucket was recreated.
async fn put_small(
    gateway: &Gateway,
    mut put: api::PutObject,
    body: ReplayableBody,
) -> S3Result<api::ObjectInfo> {
    match gateway.store.put_object(put.clone(), Box::pin(body.clone())).await {
        Err(StoreError::DefaultEncryptionChanged) => {}
        Err(StoreError::BucketRecreated) => {
            put.attributes.owner = Box::pin(owner(gateway)).await?;
        }
        outcome => return outcome.map_err(s3_error),
    }
    put.encryption = Box::pin(Encrypting(gateway).new_object(&put.bucket, put.length)).await?;
    gateway.store.put_object(put, Box::pin(body)).await.map_err(s3_error)
}

/// S3 requires the length of a body, and accepts at most 5 GiB in one request.
pub(crate) fn check_length(announced: &IntegrityHeaders) -> S3Result<()> {
    match announced.length {
        None => Err(coded("MissingContentLength", http::StatusCode::LENGTH_REQUIRED, "")),
        Some(length) if length > PART_BYTES_MAX => Err(s3_error(StoreError::EntityTooLarge)),
        Some(_) => Ok(()),
    }
}
