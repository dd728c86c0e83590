//! Multipart uploads: create, complete, abort, list.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::{self, UploadInfo},
    attributes::encode_tags,
    checksum::Algorithm,
    conditions::{check_write, to_upload_headers},
    meta::{INITIATOR, REDIRECT},
};
use holdfast_types::limits::{PAGE_KEYS_MAX, PARTS_MAX};
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    body::integrity_headers,
    context::RequestInfo,
    convert::{
        KeyText, any_checksum, checksum_type, etag, part_number, set_checksum, upload_id,
        version_header,
    },
    dates::timestamp,
    error::{invalid, s3_error},
    headers::{conditions, minio_extensions::is_replica_write, original_headers::OriginalHeaders},
    identity::authority::authorship,
    ops::{
        Gateway,
        encryption::Encrypting,
        leading_slash::SentKey,
        new_object::attributes,
        object_lock,
        object_metadata::{ACL, TAGGING},
        replica,
        viewed_list::ViewLister,
    },
};

pub(crate) async fn create(
    gateway: &Gateway,
    request: S3Request<CreateMultipartUploadInput>,
) -> S3Result<S3Response<CreateMultipartUploadOutput>> {
    let algorithm = integrity_headers::asked(&request.headers)?;
    let original = OriginalHeaders::of(&request);
    let (bucket, metadata) = (&request.input.bucket, request.input.metadata.clone());
    let mut attributes =
        attributes(gateway, bucket, (&request.headers, &original), metadata).await?;
    let initiator = gateway.authority.initiator().await.map_err(s3_error)?;
    attributes.headers.extend(initiator.map(|user| (INITIATOR.to_owned(), user)));
    let conditions = conditions::of_write(&original)?;
    let input = request.input;
    if !conditions.is_empty() {
        Box::pin(check_early(gateway, &input.bucket, &input.key, &conditions)).await?;
        attributes.headers.extend(to_upload_headers(&conditions));
    }
    let replica = replica::of_new_upload(gateway)?;
    // When MinIO replicates an object, it sends the object's checksum instead of an algorithm, and
    // labels every checksum COMPOSITE. The real type is therefore derived from the value and the
    // algorithm.
    let of_minio = replica.as_ref().map(|_| integrity_headers::named(&request.headers));
    let (algorithm, composite) = match of_minio.transpose()?.flatten() {
        Some(sum) => (Some(sum.algorithm), sum.value.contains('-') || !sum.algorithm.allows(false)),
        None => (algorithm, composite(algorithm, input.checksum_type.as_ref())?),
    };
    let create = api::CreateUpload {
        bucket: input.bucket.clone(),
        key: Bytes::from(input.key.clone()),
        attributes,
        checksum_algorithm: algorithm.map(|algorithm| algorithm.name().to_owned()),
        checksum_composite: composite,
        replica,
        encryption: Encrypting(gateway).new_object(&input.bucket, None).await?,
    };
    let upload = gateway.store.create_upload(create).await.map_err(s3_error)?;
    let (abort_date, abort_rule_id) = gateway.abort_rule(&input.bucket, &upload).await.unzip();
    let output = CreateMultipartUploadOutput {
        abort_date,
        abort_rule_id,
        bucket: Some(input.bucket),
        checksum_algorithm: upload.checksum_algorithm.clone().map(ChecksumAlgorithm::from),
        checksum_type: shown_type(&upload),
        key: Some(input.key),
        upload_id: Some(upload.upload.to_string()),
        ..Default::default()
    };
    Ok(Encrypting(gateway).respond(output, upload.envelope.as_ref()))
}

/// Evaluates the conditions of a new upload, so that its client does not send the parts in vain.
/// The conditions are stored with the upload and evaluated again at its completion, because
/// minio-go sends them only when it creates the upload.
async fn check_early(
    gateway: &Gateway,
    bucket: &str,
    key: &str,
    conditions: &api::Conditions,
) -> S3Result<()> {
    let key = Bytes::copy_from_slice(key.as_bytes());
    let get = api::GetObject { bucket: bucket.to_owned(), key, ..Default::default() };
    let current = match gateway.store.head_object(get).await {
        Err(StoreError::NoSuchKey { .. }) => None,
        found => Some(found.map_err(s3_error)?.info.meta),
    };
    check_write(conditions, current.as_ref()).map_err(s3_error)
}

fn composite(algorithm: Option<Algorithm>, kind: Option<&ChecksumType>) -> S3Result<bool> {
    let Some(algorithm) = algorithm else {
        return match kind {
            None => Ok(false),
            Some(_) => Err(invalid(
                "InvalidRequest",
                "x-amz-checksum-type can only be used with x-amz-checksum-algorithm",
            )),
        };
    };
    // As in S3, the default type is FULL_OBJECT for CRC64NVME and COMPOSITE for all others.
    let composite = kind.map_or(Ok(algorithm != Algorithm::Crc64Nvme), is_composite)?;
    if algorithm.allows(composite) {
        return Ok(composite);
    }
    let kind = checksum_type(composite);
    let message = format!(
        "the {} checksum type cannot be used with the {} checksum algorithm",
        kind.as_str(),
        algorithm.name().to_lowercase()
    );
    Err(invalid("InvalidRequest", message))
}

fn is_composite(kind: &ChecksumType) -> S3Result<bool> {
    match kind.as_str() {
        ChecksumType::COMPOSITE => Ok(true),
        ChecksumType::FULL_OBJECT => Ok(false),
        _ => Err(invalid("InvalidRequest", "x-amz-checksum-type must be COMPOSITE or FULL_OBJECT")),
    }
}

/// Parses `x-amz-mp-object-size`. The completion fails if the parts add up to another size. s3s's
/// value is not used, because s3s ignores anything after the digits.
fn announced_size(headers: &http::HeaderMap) -> S3Result<Option<u64>> {
    let Some(value) = headers.get("x-amz-mp-object-size") else { return Ok(None) };
    let size = value.to_str().ok().and_then(|text| text.trim().parse().ok());
    size.map(Some).ok_or_else(|| invalid("InvalidArgument", "x-amz-mp-object-size is not a number"))
}

pub(crate) fn shown_type(upload: &UploadInfo) -> Option<ChecksumType> {
    upload.checksum_algorithm.as_ref().map(|_| checksum_type(upload.checksum_composite))
}

pub(crate) async fn complete(
    gateway: &Gateway,
    request: S3Request<CompleteMultipartUploadInput>,
) -> S3Result<S3Response<CompleteMultipartUploadOutput>> {
    let conditions = conditions::of_write(&OriginalHeaders::of(&request))?;
    let input = request.input;
    let upload = upload_id(&input.upload_id)?;
    gateway.authority.facts.set_upload(upload);
    let announced = api::AnnouncedObject {
        checksum: integrity_headers::named(&request.headers)?,
        composite: input.checksum_type.as_ref().map(is_composite).transpose()?,
        size: announced_size(&request.headers)?,
    };
    let listed = input.multipart_upload.and_then(|upload| upload.parts).unwrap_or_default();
    let parts = completed(listed)?;
    let mut complete = api::CompleteUpload {
        bucket: input.bucket.clone(),
        key: Bytes::from(input.key.clone()),
        upload,
        parts,
        conditions,
        announced,
        replica: None,
        customer_key: Encrypting(gateway).upload(&input.bucket).await?,
    };
    let begun = match gateway.store.upload(&input.bucket, &complete.key, upload).await {
        // The upload may already be complete: clients retry when the response was lost.
        Err(StoreError::NoSuchUpload) => None,
        begun => Some(begun.map_err(s3_error)?),
    };
    if is_replica_write(&request.headers) {
        let sent = replica::of_completion(gateway, &input.bucket, begun.as_ref());
        let sent = Box::pin(sent).await?;
        // MinIO's checksum type is unreliable; see `create`.
        if sent.sender.is_minio() {
            complete.announced.composite = None;
        }
        complete.replica = Some(sent);
    }
    let gateway =
        begun.map_or_else(|| gateway.clone(), |it| with_upload_attributes(gateway, &it.attributes));
    let info = gateway.store.complete_upload(complete).await.map_err(s3_error)?;
    gateway.announce(&info).await;
    let request_info = request.extensions.get::<Arc<RequestInfo>>();
    let mut output = CompleteMultipartUploadOutput {
        bucket: Some(input.bucket),
        e_tag: Some(etag(&info.meta.etag)),
        key: Some(input.key),
        location: request_info
            .map(|asked| format!("{}://{}{}", asked.scheme(), asked.host, asked.path)),
        version_id: version_header(info.version),
        expiration: gateway.expiration(&info.meta).await,
        ..Default::default()
    };
    set_checksum!(output, &info.meta.checksum);
    output.checksum_type = info.meta.checksum.as_ref().map(|sum| checksum_type(sum.composite));
    Ok(Encrypting(&gateway).respond(output, info.meta.envelope()))
}

/// Returns a gateway that also authorizes the ACL, tags, redirect and lock that the upload was
/// created with. They are authorized again because the object gets them only at the completion.
fn with_upload_attributes(gateway: &Gateway, attributes: &api::ObjectAttributes) -> Gateway {
    let tags = encode_tags(&attributes.tags);
    let said = [
        attributes.acl.is_public().then(|| (ACL, attributes.acl.name())),
        (!tags.is_empty()).then_some((TAGGING, tags.as_str())),
        attributes.headers.get(REDIRECT).map(|to| (REDIRECT, to.as_str())),
    ];
    let lock = object_lock::headers::describe(attributes.lock);
    let lock = lock.iter().map(|(name, value)| (*name, value.as_str()));
    let said: Vec<_> = said.into_iter().flatten().chain(lock).collect();
    gateway.with_implied_headers(&said)
}

fn completed(listed: Vec<CompletedPart>) -> S3Result<Vec<api::CompletedPart>> {
    if listed.is_empty() || listed.len() > PARTS_MAX {
        let message = format!("specify 1 to {PARTS_MAX} parts to complete the upload");
        return Err(invalid("MalformedXML", message));
    }
    let parts = listed.into_iter().map(|part| {
        let number = part.part_number.map(part_number).transpose()?;
        let (Some(number), Some(tag)) = (number, part.e_tag) else {
            return Err(invalid("MalformedXML", "every part must have a PartNumber and an ETag"));
        };
        let checksum = any_checksum!(part);
        Ok(api::CompletedPart { number, etag: tag.into_value(), checksum })
    });
    let mut parts = parts.collect::<S3Result<Vec<_>>>()?;
    if !parts.is_sorted_by_key(|part| part.number) {
        return Err(s3_error(StoreError::InvalidPartOrder));
    }
    // A part that was sent twice may be listed twice. The later entry is used.
    parts.reverse();
    parts.dedup_by_key(|part| part.number);
    parts.reverse();
    Ok(parts)
}

pub(crate) async fn abort(
    gateway: &Gateway,
    request: S3Request<AbortMultipartUploadInput>,
) -> S3Result<S3Response<AbortMultipartUploadOutput>> {
    let input = request.input;
    if input.if_match_initiated_time.is_some() {
        return Err(crate::error::not_implemented("conditional abort by initiation time"));
    }
    let upload = upload_id(&input.upload_id)?;
    let key = input.key.as_bytes();
    gateway.store.abort_upload(&input.bucket, key, upload).await.map_err(s3_error)?;
    Ok(S3Response::new(AbortMultipartUploadOutput::default()))
}

pub(crate) async fn list(
    gateway: &Gateway,
    request: S3Request<ListMultipartUploadsInput>,
) -> S3Result<S3Response<ListMultipartUploadsOutput>> {
    let mut input = request.input;
    let keys = KeyText::new(input.encoding_type.as_ref().map(EncodingType::as_str))?;
    let limit = page_limit(input.max_uploads)?;
    let key_marker = input.key_marker.unwrap_or_default();
    // Without a key marker the upload-id marker is ignored (S3 API, ListMultipartUploads).
    let upload_marker = input.upload_id_marker.filter(|marker| !marker.is_empty());
    let after_upload = match &upload_marker {
        Some(marker) if !key_marker.is_empty() => Some(
            marker
                .parse()
                .map_err(|_| invalid("InvalidArgument", "the upload-id marker is not valid"))?,
        ),
        _ => None,
    };
    let bytes = |text: &Option<String>| Bytes::from(text.clone().unwrap_or_default());
    let list = api::ListUploads {
        bucket: input.bucket.clone(),
        prefix: bytes(&input.prefix),
        delimiter: bytes(&input.delimiter),
        after_key: Bytes::from(key_marker.clone()),
        after_upload,
        limit,
    };
    let page = match gateway.authority.view_of(&input.bucket) {
        Some(view) => Box::pin(ViewLister { gateway, view }.uploads(list)).await,
        None => gateway.store.list_uploads(list).await,
    };
    let mut page = page.map_err(s3_error)?;
    if let Some(sent) = request.extensions.get::<SentKey>() {
        sent.restrict(&mut page, input.prefix.as_deref().unwrap_or_default());
        input.prefix = Some(sent.0.clone());
    }
    let next_key = page
        .uploads
        .last()
        .map(|upload| upload.key.clone())
        .max(page.prefixes.last().cloned())
        .filter(|_| page.truncated);
    let next_upload = page
        .uploads
        .last()
        .filter(|last| next_key.as_ref() == Some(&last.key))
        .map(|last| last.upload.to_string());
    let prefixes =
        page.prefixes.iter().map(|prefix| CommonPrefix { prefix: Some(keys.bytes(prefix)) });
    let owner = gateway.owner_of(&input.bucket).await?;
    let uploads = page
        .uploads
        .iter()
        .map(|upload| shown(owner_and_initiator(gateway, upload, &owner), keys, upload));
    Ok(S3Response::new(ListMultipartUploadsOutput {
        bucket: Some(input.bucket),
        common_prefixes: (!page.prefixes.is_empty()).then(|| prefixes.collect()),
        delimiter: input.delimiter.as_deref().map(|delimiter| keys.text(delimiter)),
        encoding_type: input.encoding_type,
        is_truncated: Some(page.truncated),
        key_marker: Some(keys.text(&key_marker)),
        max_uploads: i32::try_from(limit).ok(),
        next_key_marker: next_key.as_ref().map(|key| keys.bytes(key)),
        next_upload_id_marker: next_upload,
        prefix: Some(keys.text(&input.prefix.unwrap_or_default())),
        request_charged: None,
        upload_id_marker: Some(upload_marker.unwrap_or_default()),
        uploads: (!page.uploads.is_empty()).then(|| uploads.collect()),
    }))
}

fn page_limit(max_uploads: Option<i32>) -> S3Result<usize> {
    let limit = max_uploads.map_or(Ok(PAGE_KEYS_MAX), usize::try_from);
    let message = "Argument max-uploads must be an integer between 0 and 2147483647";
    Ok(limit.map_err(|_| invalid("InvalidArgument", message))?.min(PAGE_KEYS_MAX))
}

/// The owner of an upload's future object, and the user who initiated the upload. If no initiator
/// is recorded, as in uploads from earlier releases, the owner is shown as the initiator.
pub(crate) fn owner_and_initiator(
    gateway: &Gateway,
    upload: &UploadInfo,
    bucket_owner: &Owner,
) -> (Owner, Initiator) {
    let user = |name: &String| gateway.owner_for_user(authorship::name_of(name));
    let owner = upload.attributes.owner.as_ref().map_or_else(|| bucket_owner.clone(), user);
    let began = upload.attributes.headers.get(INITIATOR).map(user);
    let Owner { id, display_name } = began.unwrap_or_else(|| owner.clone());
    (owner, Initiator { id, display_name })
}

fn shown(
    (owner, initiator): (Owner, Initiator),
    keys: KeyText,
    upload: &UploadInfo,
) -> MultipartUpload {
    MultipartUpload {
        checksum_algorithm: upload.checksum_algorithm.clone().map(ChecksumAlgorithm::from),
        checksum_type: shown_type(upload),
        initiated: Some(timestamp(upload.created_micros)),
        initiator: Some(initiator),
        key: Some(keys.bytes(&upload.key)),
        owner: Some(owner),
        storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
        upload_id: Some(upload.upload.to_string()),
    }
}
