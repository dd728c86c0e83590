//! Gives an object a new envelope after a key rotation, so that the object's key is wrapped by the
//! newest version of its wrapping key in the key ring. The object's body is not touched.

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::{GetObject, Revision},
};
use holdfast_types::VersionId;

use crate::encryption;

use super::{Objects, rewrite::revise};

/// Returns whether the envelope changed.
pub(super) async fn rewrap(
    objects: &Objects,
    (bucket, key): (&str, &Bytes),
    version: Option<VersionId>,
) -> Result<bool, StoreError> {
    let stamp = objects.buckets.scope(bucket).await?;
    let get =
        GetObject { bucket: bucket.to_owned(), key: key.clone(), version, ..GetObject::default() };
    let info = objects.head(&get).await?.info;
    let Some(old) = info.meta.envelope() else { return Ok(false) };
    let Some(new) = encryption::rewrap(&objects.keys, old, (stamp.id, key)).await? else {
        return Ok(false);
    };
    let revision = Revision::Envelope { old: old.clone(), new };
    revise(objects, (bucket, key), Some(info.version), &revision).await.map(|_| true)
}
