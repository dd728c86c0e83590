//! The attributes that a request gives a new object.

use holdfast_engine_api::api;
use http::HeaderMap;
use s3s::{S3Result, dto::Metadata};

use crate::{
    error::s3_error,
    headers::{original_headers::OriginalHeaders, replica},
    identity::asks::RequiredAction,
    ops::{Gateway, acl, object_lock, object_metadata, tagging},
};

/// The name of the user metadata in which the model hub records that it has verified an object's
/// content.
const VERIFIED_METADATA: &str = "holdfast-verified";

/// The headers, metadata, ACL, tags, lock and owner that a request gives a new object.
pub(crate) async fn attributes(
    gateway: &Gateway,
    bucket: &str,
    (headers, original): (&HeaderMap, &OriginalHeaders<'_>),
    metadata: Option<Metadata>,
) -> S3Result<api::ObjectAttributes> {
    let mut attributes = object_metadata::from_request(original, metadata)?;
    attributes.acl = acl::of_new(gateway, bucket, headers).await?;
    attributes.tags = tagging::of_header(headers)?;
    attributes.lock = object_lock::headers::of_new_object(gateway, bucket, headers).await?;
    attributes.owner = owner(gateway).await?;
    Ok(without_reserved_metadata(gateway, attributes))
}

/// Removes [`VERIFIED_METADATA`] unless the request comes from the node itself or from replication.
/// Programs that edit an object keep its metadata, so the new content would otherwise appear to be
/// verified too.
pub(super) fn without_reserved_metadata(
    gateway: &Gateway,
    mut attributes: api::ObjectAttributes,
) -> api::ObjectAttributes {
    let authority = &gateway.authority;
    let replicates = authority.asked.first().is_some_and(RequiredAction::replicates);
    if !(authority.facts.is_internal || replicates) {
        attributes.user.remove(VERIFIED_METADATA);
    }
    attributes
}

/// The owner of a new object. Only the other site of a primary and standby pair may name an owner
/// in its request, because no other sender has the same users as this cluster.
pub(super) async fn owner(gateway: &Gateway) -> S3Result<Option<String>> {
    match gateway.authority.caller.is_site() {
        true => replica::owner(&gateway.authority.facts.headers),
        false => gateway.authority.writer().await.map_err(s3_error),
    }
}
