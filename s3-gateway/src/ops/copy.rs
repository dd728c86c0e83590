//! CopyObject.

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::{self, TagsOfCopy},
    meta::REDIRECT,
};
use holdfast_types::limits::PART_BYTES_MAX;
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    body::integrity_headers,
    convert::{checksum_type, etag, set_checksum, version, version_header},
    dates::timestamp,
    error::{denied, invalid, not_implemented, s3_error},
    headers::{conditions, minio_extensions::is_replica_write, original_headers::OriginalHeaders},
    identity::asks::RequiredAction,
    ops::{
        Gateway, acl, encryption::Encrypting, new_object, object_lock, object_metadata, replica,
        tagging,
    },
    sse::OF_SOURCE,
};

pub(crate) async fn copy(
    gateway: &Gateway,
    request: S3Request<CopyObjectInput>,
) -> S3Result<S3Response<CopyObjectOutput>> {
    if is_replica_write(&request.headers) {
        return Box::pin(replica::revise(gateway, request)).await;
    }
    let original = OriginalHeaders::of(&request);
    let (of_source, of_target) =
        (conditions::of_source(&original)?, conditions::of_write(&original)?);
    let attributes = object_metadata::from_request(&original, request.input.metadata.clone());
    let input = request.input;
    let mut source = source(gateway, &input.copy_source)?;
    let acl = acl::of_new(gateway, &input.bucket, &request.headers).await?;
    let lock =
        object_lock::headers::of_new_object(gateway, &input.bucket, &request.headers).await?;
    let owner = gateway.authority.writer().await.map_err(s3_error)?;
    let tags = tags(gateway, input.tagging_directive.as_ref()).await?;
    let replace_metadata = match input.metadata_directive.as_ref().map(MetadataDirective::as_str) {
        None | Some(MetadataDirective::COPY) => false,
        Some(MetadataDirective::REPLACE) => true,
        Some(_) => return Err(invalid("InvalidArgument", "Unknown metadata directive.")),
    };
    let attributes = if replace_metadata { attributes? } else { Default::default() };
    let mut attributes = api::ObjectAttributes { acl, owner, lock, ..attributes };
    attributes.headers.extend(input.website_redirect_location.map(|to| (REDIRECT.to_owned(), to)));
    if tags == TagsOfCopy::Replaced {
        attributes.tags = tagging::of_header(&request.headers)?;
    }
    let encryption = Encrypting(gateway).choose(&input.bucket, None).await?;
    let source_bucket = source.bucket.clone();
    let itself = source.bucket == input.bucket && source.key == input.key.as_bytes();
    if itself && !replace_metadata && encryption.named.is_none() && encryption.default.is_none() {
        check_changes_object(gateway, &source, &request.headers).await?;
    }
    source.conditions = of_source;
    source.key_access = Some(Encrypting(gateway).source(&input.bucket).await?);
    let checksum = integrity_headers::asked(&request.headers)?;
    let copy = api::CopyObject {
        source: gateway.resolve(source).await.map_err(s3_error)?,
        bucket: input.bucket,
        key: Bytes::from(input.key),
        attributes: new_object::without_reserved_metadata(gateway, attributes),
        replace_metadata,
        tags,
        conditions: of_target,
        encryption: encryption.named,
        default_encryption: encryption.default,
        checksum_algorithm: checksum.map(|algorithm| algorithm.name().to_owned()),
    };
    let copied = gateway.store.copy_object(copy).await.map_err(source_error)?;
    let info = copied.target;
    gateway.announce(&info).await;
    let mut result = CopyObjectResult {
        e_tag: Some(etag(&info.meta.etag)),
        last_modified: Some(timestamp(info.meta.modified_micros)),
        ..Default::default()
    };
    set_checksum!(result, &info.meta.checksum);
    result.checksum_type = info.meta.checksum.as_ref().map(|sum| checksum_type(sum.composite));
    let output = CopyObjectOutput {
        copy_object_result: Some(result),
        copy_source_version_id: gateway.shown_version(&source_bucket, copied.source_version).await,
        version_id: version_header(info.version),
        expiration: gateway.expiration(&info.meta).await,
        ..Default::default()
    };
    Ok(Encrypting(gateway).respond(output, info.meta.envelope()))
}

/// Fails for a copy of an object onto itself that would change nothing.
async fn check_changes_object(
    gateway: &Gateway,
    source: &api::GetObject,
    headers: &http::HeaderMap,
) -> S3Result<()> {
    // A request with one of these headers counts as a change, even if the value stays the same.
    let names = [REDIRECT, "x-amz-storage-class", "x-amz-checksum-algorithm", OF_SOURCE.key];
    if names.iter().any(|name| headers.contains_key(*name)) {
        return Ok(());
    }
    // Copying a named version onto its key is how S3 restores it.
    if source.version.is_some() && gateway.has_versions(&source.bucket).await? {
        return Ok(());
    }
    Err(invalid(
        "InvalidRequest",
        "This copy request is illegal because it is trying to copy an object to itself without \
         changing the object's metadata, storage class, website redirect location or encryption \
         attributes.",
    ))
}

/// Parses `x-amz-copy-source`. Fails unless the request's required actions include reading exactly
/// this object and version.
pub(crate) fn source(gateway: &Gateway, source: &CopySource) -> S3Result<api::GetObject> {
    let CopySource::Bucket { bucket, key, version_id } = source else {
        return Err(not_implemented("copying from access points"));
    };
    let version = version(version_id.as_deref())?;
    let named = version.map(|version| version.to_string()).unwrap_or_default();
    let read = RequiredAction::on_version("s3:GetObject", bucket, key, &named);
    if !gateway.authority.asked.contains(&read) {
        return Err(denied("AccessDenied", None, &[]));
    }
    Ok(api::GetObject {
        bucket: bucket.to_string(),
        key: Bytes::copy_from_slice(key.as_bytes()),
        version,
        ..Default::default()
    })
}

/// Converts the error of a copy. S3 returns 412 for every failed condition on the source. The error
/// for a source that is too large must not mention a body, because a copy has none.
pub(crate) fn source_error(error: StoreError) -> s3s::S3Error {
    s3_error(match error {
        StoreError::NotModified { .. } => {
            StoreError::PreconditionFailed { condition: "x-amz-copy-source-if-none-match" }
        }
        StoreError::IsDeleteMarker(_) => {
            let message = "The source of a copy request may not specifically refer to a delete \
                           marker by version id.";
            StoreError::InvalidRequest { message: message.to_owned() }
        }
        StoreError::EntityTooLarge => {
            let message = format!(
                "The specified copy source is larger than the maximum allowable size for a copy source: \
                 {PART_BYTES_MAX}"
            );
            StoreError::InvalidRequest { message }
        }
        other => other,
    })
}

/// Decides whether the source's tags are copied. That requires the permissions to read them at the
/// source and to set them at the target (S3 API, CopyObject, "Permissions"), because the copy
/// reveals the tags, and policies can depend on them.
async fn tags(gateway: &Gateway, directive: Option<&TaggingDirective>) -> S3Result<TagsOfCopy> {
    match directive.map(TaggingDirective::as_str) {
        None | Some(TaggingDirective::COPY) => {}
        Some(TaggingDirective::REPLACE) => return Ok(TagsOfCopy::Replaced),
        Some(_) => return Err(invalid("InvalidArgument", "Unknown tagging directive.")),
    }
    let asked = &gateway.authority.asked;
    let read = asked.iter().find(|asked| asked.reads_object());
    let written = asked.iter().find(|asked| asked.action == "s3:PutObject");
    for (of, action) in [(read, "s3:GetObjectTagging"), (written, "s3:PutObjectTagging")] {
        let Some(of) = of else { return Ok(TagsOfCopy::Denied) };
        // Refresh the settings first. Unlike the request's own actions, the two tagging actions are
        // not authorized again if a drive reports newer settings.
        gateway.store.newest_settings(&of.bucket).await.map_err(s3_error)?;
        if !gateway.is_also_allowed(action, of).await? {
            return Ok(TagsOfCopy::Denied);
        }
    }
    Ok(TagsOfCopy::Copied)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An error about a copy's source refers to the source. For example, a source of 5.4 GB must
    /// not be reported as a body that is too large. The test covers errors whose usual meaning does
    /// not fit a source.
    #[test]
    fn errors_of_sources_speak_of_sources() {
        let large = source_error(StoreError::EntityTooLarge);
        assert_eq!(large.code().as_str(), "InvalidRequest");
        assert!(large.message().is_some_and(|text| text.contains("copy source")), "{large:?}");
        let unmodified = StoreError::NotModified { etag: "e".to_owned(), modified_micros: 1 };
        assert_eq!(source_error(unmodified).code().as_str(), "PreconditionFailed");
    }
}
