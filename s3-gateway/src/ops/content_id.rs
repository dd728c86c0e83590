//! What a GET does for the caches of its reader.
//!
//! `holdfastd cache` names the bytes that it has. If they are the object's current bytes, the
//! response is a 304 with all the headers of the GET. `If-None-Match` is not enough for that: its
//! 304 has only the ETag and the date, two objects can be made to have the same MD5, and some
//! stores send it before they check permissions.
//!
//! The ID is that of the stored object, so all keys of a view that stand for one object share it.

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::{GetObject, ObjectInfo, ObjectRead},
};
use http::HeaderValue;

use crate::{ops::Gateway, ticket::content_id};

/// The stored object that a cache's GET has found.
pub(crate) struct FoundContent {
    pub(crate) id: HeaderValue,
    bucket: String,
    key: Bytes,
}

/// Reads an object. If a cache has sent the request with the ID `cached`, this also returns the ID
/// of the object's bytes, and reads only the metadata if the two are equal. An encrypted object is
/// still opened, so that a key that cannot be used fails this GET like any other (INV-CACHE-4).
pub(crate) async fn read(
    gateway: &Gateway,
    get: GetObject,
    cached: Option<&HeaderValue>,
) -> Result<(ObjectRead, Option<FoundContent>), StoreError> {
    let name = cached.map(|_| (get.bucket.clone(), get.key.clone()));
    let find = |object: &ObjectInfo| {
        let (bucket, key) = name.clone()?;
        let id = content_id(&bucket, &key, object).try_into();
        Some(FoundContent { id: id.expect("hex digits are a valid value"), bucket, key })
    };
    if cached.is_some_and(|id| id != "none") {
        let head = gateway.store.head_object(get.clone()).await?;
        let found = find(&head.info);
        if head.info.meta.encryption.is_none() && found.as_ref().map(|it| &it.id) == cached {
            return Ok((head, found));
        }
    }
    let read = gateway.store.get_object(get).await?;
    let found = find(&read.info);
    Ok((read, found))
}

impl FoundContent {
    /// The ticket for the whole object, if it is shared. The GET must have passed all its checks.
    pub(crate) fn ticket(&self, gateway: &Gateway, object: &ObjectInfo) -> Option<HeaderValue> {
        gateway.names.tickets.as_ref()?.issue(&self.bucket, &self.key, object)
    }
}
