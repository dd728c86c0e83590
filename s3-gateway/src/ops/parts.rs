//! Parts of multipart uploads: upload, copy, list.

use bytes::Bytes;
use holdfast_engine_api::{
    api::{self, Body as _, PartInfo, Wanted},
    checksum::Algorithm,
};
use holdfast_types::{ClusterLevel, limits::PAGE_KEYS_MAX};
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    body::{
        integrity_headers::{ChecksumSource, IntegrityHeaders},
        request_body::RequestBody,
        upload_body::UploadBody,
    },
    convert::{etag, part_number, set_checksum, upload_id},
    dates::timestamp,
    error::{invalid, s3_error},
    headers::{conditions, minio_extensions::is_replica_write, original_headers::OriginalHeaders},
    ops::{
        Gateway,
        copy::{source, source_error},
        encryption::Encrypting,
        multipart::{owner_and_initiator, shown_type},
        put::check_length,
    },
};

pub(crate) async fn upload(
    gateway: &Gateway,
    request: S3Request<UploadPartInput>,
) -> S3Result<S3Response<UploadPartOutput>> {
    let mut announced = IntegrityHeaders::from_headers(&request.headers)?;
    check_length(&announced)?;
    let sent = RequestBody::of(&request);
    let input = request.input;
    let upload = upload_id(&input.upload_id)?;
    gateway.authority.facts.set_upload(upload);
    let mut put = api::PutPart {
        customer_key: Encrypting(gateway).upload(&input.bucket).await?,
        bucket: input.bucket,
        key: Bytes::from(input.key),
        upload,
        number: part_number(input.part_number)?,
        length: announced.length,
        checksum: None,
        is_replica: is_replica_write(&request.headers),
    };
    if announced.checksum.is_none() {
        // Compute a checksum for this part, because the whole object would have no checksum if one
        // part had none.
        let upload = gateway.store.upload(&put.bucket, &put.key, put.upload).await;
        let algorithm = upload.map_err(s3_error)?.checksum_algorithm;
        let algorithm =
            algorithm.map_or(Some(Algorithm::DEFAULT), |name| Algorithm::by_name(&name));
        announced.checksum = algorithm.map(|algorithm| (algorithm, ChecksumSource::Computed));
    }
    put.checksum = announced.checksum.as_ref().map(|(algorithm, _)| *algorithm);
    let mut body = UploadBody::new(sent, announced);
    // An import checks the MD5s of its parts, and older nodes complete no upload without them.
    if !gateway.names.has_md5_etags
        && !put.is_replica
        && gateway.store.require_level(ClusterLevel::RECORDS, "a part without an MD5").await.is_ok()
    {
        body.skip_md5();
    }
    let sent = gateway.store.put_part(put, Box::pin(body)).await;
    let PartInfo { part, envelope, .. } = sent.map_err(s3_error)?;
    let mut output = UploadPartOutput { e_tag: Some(etag(&part.etag)), ..Default::default() };
    set_checksum!(output, &part.checksum);
    Ok(Encrypting(gateway).respond(output, envelope.as_ref()))
}

pub(crate) async fn copy(
    gateway: &Gateway,
    request: S3Request<UploadPartCopyInput>,
) -> S3Result<S3Response<UploadPartCopyOutput>> {
    let conditions = conditions::of_source(&OriginalHeaders::of(&request))?;
    let input = request.input;
    let mut source = source(gateway, &input.copy_source)?;
    source.conditions = conditions;
    source.wanted = input.copy_source_range.as_deref().map_or(Ok(Wanted::Whole), copied_range)?;
    let upload = upload_id(&input.upload_id)?;
    gateway.authority.facts.set_upload(upload);
    source.key_access = Some(Encrypting(gateway).source(&input.bucket).await?);
    let put = api::PutPart {
        customer_key: Encrypting(gateway).upload(&input.bucket).await?,
        bucket: input.bucket,
        key: Bytes::from(input.key),
        upload,
        number: part_number(input.part_number)?,
        ..Default::default()
    };
    let source_bucket = source.bucket.clone();
    let source = gateway.resolve(source).await.map_err(s3_error)?;
    let copied = gateway.store.copy_part(source, put).await.map_err(source_error)?;
    let part = copied.target;
    let mut result = CopyPartResult {
        e_tag: Some(etag(&part.part.etag)),
        last_modified: Some(timestamp(part.modified_micros)),
        ..Default::default()
    };
    set_checksum!(result, &part.part.checksum);
    let output = UploadPartCopyOutput {
        copy_part_result: Some(result),
        copy_source_version_id: gateway.shown_version(&source_bucket, copied.source_version).await,
        ..Default::default()
    };
    Ok(Encrypting(gateway).respond(output, part.envelope.as_ref()))
}

/// Parses `x-amz-copy-source-range`. S3 requires both ends: `bytes=first-last`.
fn copied_range(text: &str) -> S3Result<Wanted> {
    match Range::parse(text) {
        Ok(Range::Int { first, last: Some(last) }) => Ok(Wanted::Range { first, last: Some(last) }),
        _ => Err(invalid(
            "InvalidArgument",
            "The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are the \
             zero-based offsets of the first and last bytes to copy",
        )),
    }
}

pub(crate) async fn list(
    gateway: &Gateway,
    request: S3Request<ListPartsInput>,
) -> S3Result<S3Response<ListPartsOutput>> {
    let input = request.input;
    let limit = input.max_parts.map_or(Ok(PAGE_KEYS_MAX), usize::try_from);
    let limit = limit.map_err(|_| {
        invalid("InvalidArgument", "Argument max-parts must be an integer between 0 and 2147483647")
    })?;
    let limit = limit.min(PAGE_KEYS_MAX);
    let marker = input.part_number_marker.unwrap_or(0);
    let after = u16::try_from(marker)
        .map_err(|_| invalid("InvalidArgument", "part-number-marker is out of range"))?;
    let upload = upload_id(&input.upload_id)?;
    let key = input.key.as_bytes();
    let customer_key = Encrypting(gateway).upload(&input.bucket).await?;
    let page =
        gateway.store.list_parts(&input.bucket, key, upload, after, limit, customer_key).await;
    let page = page.map_err(s3_error)?;
    let (owner, initiator) =
        owner_and_initiator(gateway, &page.upload, &gateway.owner_of(&input.bucket).await?);
    let next = page.parts.last().and_then(|last| i32::try_from(last.part.number).ok());
    let (abort_date, abort_rule_id) = gateway.abort_rule(&input.bucket, &page.upload).await.unzip();
    Ok(S3Response::new(ListPartsOutput {
        abort_date,
        abort_rule_id,
        bucket: Some(input.bucket),
        checksum_algorithm: page.upload.checksum_algorithm.clone().map(ChecksumAlgorithm::from),
        checksum_type: shown_type(&page.upload),
        initiator: Some(initiator),
        is_truncated: Some(page.truncated),
        key: Some(input.key),
        max_parts: i32::try_from(limit).ok(),
        next_part_number_marker: Some(next.unwrap_or(0)),
        owner: Some(owner),
        part_number_marker: Some(marker),
        parts: Some(page.parts.iter().map(shown).collect()),
        storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
        upload_id: Some(input.upload_id),
        ..Default::default()
    }))
}

fn shown(info: &PartInfo) -> Part {
    let mut part = Part {
        e_tag: Some(etag(&info.part.etag)),
        last_modified: Some(timestamp(info.modified_micros)),
        part_number: i32::try_from(info.part.number).ok(),
        size: i64::try_from(info.part.size).ok(),
        ..Default::default()
    };
    set_checksum!(part, &info.part.checksum);
    part
}
