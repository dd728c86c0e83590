//! The complete record of a replicated version, with which the source cluster can store the version
//! again after losing it.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::{GetObject, KeyAccess, Sse},
    meta::{Mode, ObjectMeta},
    shared_settings::SITE_BUCKET,
};
use http::HeaderValue;
use s3s::{
    Body, S3Response, S3Result,
    dto::{GetObjectInput, GetObjectOutput},
};
use serde::{Deserialize, Serialize};

use crate::{
    convert::version,
    error::s3_error,
    ops::{Gateway, write_gate},
};

/// The request header that makes GetObject return a [`VersionRecord`] as JSON. The response repeats
/// the header, so that the client can detect a server that has ignored it and returned the object.
pub const RECORD_HEADER: &str = "x-holdfast-record";

/// Everything that is stored with a version or delete marker, except for its encryption keys, its
/// replication state and its tier.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRecord {
    /// The version's rank among the versions of its key, as a hybrid time.
    pub order: u64,
    /// Whether the version is a delete marker.
    pub is_delete_marker: bool,
    /// The ID that the bucket has at both the primary and the standby site.
    pub site_bucket: Option<String>,
    /// An [`ObjectMeta`] in Base64.
    meta: String,
    is_encrypted: bool,
    /// The key name and context of SSE-KMS.
    kms: Option<(String, String)>,
}

impl VersionRecord {
    /// The metadata; `None` if it is malformed.
    #[must_use]
    pub fn meta(&self) -> Option<ObjectMeta> {
        ObjectMeta::from_bytes(&STANDARD.decode(&self.meta).ok()?).ok()
    }

    /// The encryption that a copy should get.
    #[must_use]
    pub fn encryption(&self) -> Option<Sse> {
        match self.kms.clone() {
            Some((key_id, context)) => Some(Sse::Kms { key_id: Some(key_id), context }),
            None => self.is_encrypted.then_some(Sse::S3),
        }
    }
}

/// Responds with the [`VersionRecord`] of a version. The caller must be allowed to read the
/// version, and to replicate into the bucket.
pub(super) async fn get(
    gateway: &Gateway,
    input: GetObjectInput,
) -> S3Result<S3Response<GetObjectOutput>> {
    let get = GetObject {
        bucket: input.bucket,
        key: Bytes::from(input.key),
        version: version(input.version_id.as_deref())?,
        key_access: Some(KeyAccess { customer_key: None, wants_checksums: true }),
        ..GetObject::default()
    };
    let record = read(gateway, get).await.map_err(s3_error)?;
    let json = serde_json::to_vec(&record).expect("the value serializes to JSON");
    let output = GetObjectOutput { body: Some(Body::from(json).into()), ..Default::default() };
    let mut response = S3Response::new(output);
    response.headers.insert(RECORD_HEADER, HeaderValue::from_static("true"));
    Ok(response)
}

async fn read(gateway: &Gateway, get: GetObject) -> Result<VersionRecord, StoreError> {
    let authority = &gateway.authority;
    let settings = gateway.store.settings(&get.bucket).await?;
    write_gate::check_replica_writer(authority, &get.bucket, &settings)?;
    let state =
        authority.authorizer.store.version_state(&get.bucket, &get.key, get.version).await?;
    let state = state.1.ok_or(StoreError::NoSuchVersion)?;
    let meta = match state.is_delete_marker {
        true => state.meta.clone(),
        // Unlike `version_state`, `head_object` decrypts the checksums.
        false => gateway.store.head_object(get).await?.info.meta,
    };
    authority.check_read(&meta).await?;
    if meta.modified_micros != state.meta.modified_micros || meta.etag != state.meta.etag {
        return Err(StoreError::ConditionalConflict);
    }
    let kms = meta.envelope().filter(|envelope| envelope.mode() == Mode::Kms);
    Ok(VersionRecord {
        order: state.order.0,
        is_delete_marker: state.is_delete_marker,
        site_bucket: settings.get(SITE_BUCKET).map(str::to_owned),
        is_encrypted: meta.envelope().is_some(),
        kms: kms.map(|envelope| (envelope.key_id.clone(), envelope.context.clone())),
        meta: STANDARD.encode(
            ObjectMeta { encryption: None, replication: None, remote: None, ..meta }.to_bytes(),
        ),
    })
}
