//! What a GET does for the caches of its reader.
//!
//! `holdfastd cache` names the bytes that it has. If they are the object's current bytes, the
//! response is a 304 with all the headers of the GET. `If-None-Match` is not enough for that: its
//! 304 has only the ETag and the date, two objects can be made to have the same MD5, and some
//! stores send it before they check permissions.
//!
//! If [`OlderCopies`] knows an older object with the same bytes, the body and the ID are that
//! object's, because caches and gateways are more likely to have it.

use std::sync::Weak;

use holdfast_engine_api::{
    StoreError,
    api::{GetObject, ObjectInfo, ObjectRead, Wanted},
    meta::ObjectMeta,
};
use holdfast_macros::dyn_async;
use http::HeaderValue;
use sha2::{Digest as _, Sha256};

use crate::{identity::asks::RequiredAction, ops::Gateway};

/// Finds objects that have the same bytes.
#[dyn_async]
pub trait OlderCopies: Send + Sync {
    /// Whether a GET in this bucket should look for a copy. `is_for_cache` says whether
    /// `holdfastd cache` has sent it.
    fn applies_to(&self, bucket: &str, is_for_cache: bool) -> bool;

    /// The key and the version of an older object in the same bucket that has this object's bytes.
    /// Neither of them is encrypted. The caller's permissions are not checked.
    async fn find(&self, key: &str, meta: &ObjectMeta) -> Option<(String, ObjectInfo)>;
}

/// Reads an object. If a cache has sent the request with the ID `cached`, this also returns the ID
/// of the object's bytes, and reads only the metadata if the two are equal. An encrypted object is
/// still opened, so that a key that cannot be used fails this GET like any other (INV-CACHE-4).
pub(crate) async fn read(
    gateway: &Gateway,
    get: GetObject,
    cached: Option<&HeaderValue>,
) -> Result<(ObjectRead, Option<HeaderValue>), StoreError> {
    let copies = gateway.names.older_copies.get().and_then(Weak::upgrade);
    let copies = copies.filter(|it| it.applies_to(&get.bucket, cached.is_some()));
    let name = cached.map(|_| (get.bucket.clone(), get.key.clone()));
    let own_id =
        |object: &ObjectInfo| name.as_ref().map(|(bucket, key)| id_of(bucket, key, object));
    if copies.is_some() || cached.is_some_and(|id| id != "none") {
        let mut head = gateway.store.head_object(get.clone()).await?;
        if let Some(copies) = copies
            && let Some(id) = Box::pin(use_copy(gateway, &*copies, &get, &mut head, cached)).await
        {
            return Ok((head, cached.and(Some(id))));
        }
        let id = own_id(&head.info);
        if head.info.meta.encryption.is_none() && id.is_some() && id.as_ref() == cached {
            return Ok((head, id));
        }
    }
    let read = gateway.store.get_object(get).await?;
    let id = own_id(&read.info);
    Ok((read, id))
}

/// Gives `head` the body of an older copy, unless the cache has that, and returns the copy's ID.
/// The caller must be allowed to read the copy too, because a writer can claim any content.
async fn use_copy(
    gateway: &Gateway,
    copies: &dyn OlderCopies,
    get: &GetObject,
    head: &mut ObjectRead,
    cached: Option<&HeaderValue>,
) -> Option<HeaderValue> {
    let last = head.range.end.checked_sub(1).filter(|last| *last >= head.range.start)?;
    let own_key = str::from_utf8(&get.key).ok().filter(|_| get.version.is_none())?;
    let (key, copy) = copies.find(own_key, &head.info.meta).await?;
    let action = RequiredAction::new("s3:GetObject", &get.bucket, &key);
    if !gateway.is_also_allowed(action.action, &action).await.ok()? {
        return None;
    }
    let id = id_of(&get.bucket, key.as_bytes(), &copy);
    if cached != Some(&id) {
        let wanted = Wanted::Range { first: head.range.start, last: Some(last) };
        let bucket = get.bucket.clone();
        let get = GetObject { bucket, key: key.into(), wanted, ..GetObject::default() };
        let read = gateway.authority.authorizer.store.get_object(get.clone()).await.ok()?;
        head.body = (id_of(&get.bucket, &get.key, &read.info) == id).then_some(read.body)?;
    }
    Some(id)
}

/// An ID that changes whenever the object is written.
fn id_of(bucket: &str, key: &[u8], object: &ObjectInfo) -> HeaderValue {
    let ObjectInfo { version, meta } = object;
    let name = Sha256::digest([bucket.as_bytes(), b"/", key].concat());
    let fields = format!("{version} {} {} {}", meta.modified_micros, meta.size, meta.etag);
    let hash = Sha256::new_with_prefix(name).chain_update(fields).finalize();
    hex::encode(hash).try_into().expect("hex digits are a valid value")
}
