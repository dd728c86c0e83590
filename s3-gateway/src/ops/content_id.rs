//! What a GET does for the caches of its reader.
//!
//! `holdfastd cache` names the bytes that it has. If they are the object's current bytes, the
//! response is a 304 with all the headers of the GET. `If-None-Match` is not enough for that: its
//! 304 has only the ETag and the date, two objects can be made to have the same MD5, and some
//! stores send it before they check permissions.
//!
//! The ID is that of the stored object, so all keys of a view that stand for one object share it.

use holdfast_engine_api::{
    StoreError,
    api::{GetObject, ObjectInfo, ObjectRead},
};
use http::HeaderValue;
use sha2::{Digest as _, Sha256};

use crate::ops::Gateway;

/// Reads an object. If a cache has sent the request with the ID `cached`, this also returns the ID
/// of the object's bytes, and reads only the metadata if the two are equal. An encrypted object is
/// still opened, so that a key that cannot be used fails this GET like any other (INV-CACHE-4).
pub(crate) async fn read(
    gateway: &Gateway,
    get: GetObject,
    cached: Option<&HeaderValue>,
) -> Result<(ObjectRead, Option<HeaderValue>), StoreError> {
    let name = cached.map(|_| (get.bucket.clone(), get.key.clone()));
    let id = |object: &ObjectInfo| name.as_ref().map(|(bucket, key)| id_of(bucket, key, object));
    if cached.is_some_and(|id| id != "none") {
        let head = gateway.store.head_object(get.clone()).await?;
        let id = id(&head.info);
        if head.info.meta.encryption.is_none() && id.as_ref() == cached {
            return Ok((head, id));
        }
    }
    let read = gateway.store.get_object(get).await?;
    let id = id(&read.info);
    Ok((read, id))
}

/// An ID that changes with the object's bytes, and with its type, which a 304 does not repeat.
fn id_of(bucket: &str, key: &[u8], object: &ObjectInfo) -> HeaderValue {
    let ObjectInfo { version, meta } = object;
    let fields = format!("{version} {} {} {}", meta.modified_micros, meta.size, meta.etag);
    let name = Sha256::digest([bucket.as_bytes(), b"/", key].concat());
    let hash = Sha256::new_with_prefix(name).chain_update(fields).finalize();
    hex::encode(hash).try_into().expect("hex digits are a valid value")
}
