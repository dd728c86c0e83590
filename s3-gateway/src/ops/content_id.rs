//! What a GET does for the caches of its reader.
//!
//! `holdfastd cache` names the bytes that it has. If they are the object's current bytes, the
//! response is a 304 with all the headers of the GET. `If-None-Match` is not enough for that: its
//! 304 has only the ETag and the date, two objects can be made to have the same MD5, and some
//! stores send it before they check permissions.
//!
//! Objects that [`EqualObjects`] recognises have the same ID. A gateway caches by object, so it
//! takes their body from the oldest one.

use std::{
    ops::Range,
    sync::{Arc, Weak},
};

use futures::{StreamExt as _, stream};
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{ByteStream, GetObject, ObjectInfo, ObjectRead, Wanted},
    meta::ObjectMeta,
};
use holdfast_macros::dyn_async;
use holdfast_types::VersionId;
use http::HeaderValue;
use sha2::{Digest as _, Sha256};

use crate::ops::Gateway;

/// Recognises objects that have the same bytes.
#[dyn_async]
pub trait EqualObjects: Send + Sync {
    /// A name that only objects with the same bytes share, if this object has one.
    fn content_name(&self, bucket: &str, key: &str, meta: &ObjectMeta) -> Option<String>;

    /// Whether this process reads the objects of this bucket from their oldest copies.
    fn reads_oldest(&self, bucket: &str) -> bool;

    /// The key of the oldest object with this one's content name, if that is another object.
    async fn oldest(&self, key: &str, meta: &ObjectMeta) -> Option<String>;
}

/// Reads an object. If a cache has sent the request with the ID `cached`, this also returns the ID
/// of the object's bytes, and reads only the metadata if the two are equal. An encrypted object is
/// still opened, so that a key that cannot be used fails this GET like any other (INV-CACHE-4).
pub(crate) async fn read(
    gateway: &Gateway,
    get: GetObject,
    cached: Option<&HeaderValue>,
) -> Result<(ObjectRead, Option<HeaderValue>), StoreError> {
    let equal = &gateway.names.equal_objects;
    let upgrade = || equal.get().and_then(Weak::upgrade);
    let oldest = upgrade().filter(|it| it.reads_oldest(&get.bucket));
    let name = cached.map(|_| (get.bucket.clone(), get.key.clone()));
    let id = |object: &ObjectInfo| {
        name.as_ref().map(|(bucket, key)| id_of(upgrade().as_deref(), bucket, key, object))
    };
    if oldest.is_some() || cached.is_some_and(|id| id != "none") {
        let mut head = gateway.store.head_object(get.clone()).await?;
        let id = id(&head.info);
        if head.info.meta.encryption.is_none() && id.is_some() && id.as_ref() == cached {
            return Ok((head, id));
        }
        let store = &gateway.authority.authorizer.store;
        if let Some(equal) = oldest
            && let Some(body) =
                Box::pin(read_oldest(store, equal, &get, &head.info.meta, head.range.clone())).await
        {
            head.body = body;
            return Ok((head, id));
        }
    }
    let read = gateway.store.get_object(get).await?;
    let id = id(&read.info);
    Ok((read, id))
}

/// A range of an object, from the oldest equal object. If that fails, the rest is the object's own.
async fn read_oldest(
    store: &Arc<dyn ObjectStore>,
    equal: Arc<dyn EqualObjects>,
    get: &GetObject,
    meta: &ObjectMeta,
    range: Range<u64>,
) -> Option<ByteStream> {
    let own_key = str::from_utf8(&get.key).ok()?.to_owned();
    let name = equal.content_name(&get.bucket, &own_key, meta)?;
    let oldest = equal.oldest(&own_key, meta).await?;
    let content =
        Arc::new(Content { store: store.clone(), equal, bucket: get.bucket.clone(), name });
    let body = content.open(&oldest, None, &range).await?;
    let own = Some((content, own_key, get.version));
    let chunks = stream::unfold((body, range, own), |(mut body, mut left, mut own)| async move {
        let mut chunk = body.next().await?;
        if chunk.is_err()
            && let Some((content, key, version)) = own.take()
            && let Some(rest) = Box::pin(content.open(&key, version, &left)).await
        {
            body = rest;
            chunk = body.next().await?;
        }
        left.start += chunk.as_ref().map_or(0, |bytes| bytes.len() as u64);
        Some((chunk, (body, left, own)))
    });
    Some(Box::pin(chunks))
}

/// The bytes that have one content name.
struct Content {
    store: Arc<dyn ObjectStore>,
    equal: Arc<dyn EqualObjects>,
    bucket: String,
    name: String,
}

impl Content {
    /// `None` if the range is empty, or the object cannot be read or has other bytes.
    async fn open(
        &self,
        key: &str,
        version: Option<VersionId>,
        range: &Range<u64>,
    ) -> Option<ByteStream> {
        let last = range.end.checked_sub(1).filter(|last| *last >= range.start)?;
        let get = GetObject {
            bucket: self.bucket.clone(),
            key: key.to_owned().into(),
            version,
            wanted: Wanted::Range { first: range.start, last: Some(last) },
            ..GetObject::default()
        };
        let read = self.store.get_object(get).await.ok()?;
        (self.equal.content_name(&self.bucket, key, &read.info.meta)? == self.name)
            .then_some(read.body)
    }
}

/// An ID that changes with the object's bytes, and with its type, which a 304 does not repeat.
fn id_of(
    equal: Option<&dyn EqualObjects>,
    bucket: &str,
    key: &[u8],
    object: &ObjectInfo,
) -> HeaderValue {
    let ObjectInfo { version, meta } = object;
    let shared = equal.and_then(|it| it.content_name(bucket, str::from_utf8(key).ok()?, meta));
    let (name, fields) = match &shared {
        Some(name) => (name.as_bytes(), format!("type {:?}", meta.headers.get("content-type"))),
        None => (key, format!("{version} {} {} {}", meta.modified_micros, meta.size, meta.etag)),
    };
    let name = Sha256::digest([bucket.as_bytes(), b"/", name].concat());
    let hash = Sha256::new_with_prefix(name).chain_update(fields).finalize();
    hex::encode(hash).try_into().expect("hex digits are a valid value")
}
