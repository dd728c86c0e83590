//! GetObject and HeadObject: a quorum read of the key, and then a read of the body that it found.

use std::{ops::Range, sync::Weak};

use bytes::Bytes;
use futures::{StreamExt, future::Either, stream};
use holdfast_engine_api::{
    StoreError,
    api::{ByteStream, GetObject, ObjectInfo, ObjectRead},
    conditions::check_read,
    error::DeleteMarker,
    remote_body::{RemoteBody, VersionName},
};
use holdfast_types::{EntryKind, RegisterKey, VersionId};

use crate::{
    body::{stored::RegisterLocator, stored_object::StoredObject},
    bucket::LiveBucket,
    drives::read_query::ReadQuery,
    encryption,
    replica::{check_named, register_of},
    set::read::FoundValue,
};

use super::{Objects, check_key, key_version, range::resolve_range};

/// The most attempts of a GET whose entry is overwritten before its first byte is read.
const LOOKS_MAX: u32 = 4;

/// Whether the request is a GET, which wants the body, or a HEAD.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BodyOrHead {
    Bytes,
    Head,
}

impl Objects {
    /// S3: HeadObject.
    pub(super) async fn head(&self, get: &GetObject) -> Result<ObjectRead, StoreError> {
        let head = |bucket| self.read_under(bucket, get, BodyOrHead::Head);
        self.buckets.with_live(&get.bucket, head).await
    }

    /// S3: GetObject. Returns once the first bytes are read and verified.
    pub(super) async fn get(&self, get: &GetObject) -> Result<ObjectRead, StoreError> {
        self.buckets.with_live(&get.bucket, |bucket| self.get_under(bucket, get)).await
    }

    /// As [`Self::get`], in a bucket that was looked up.
    pub(crate) async fn get_under(
        &self,
        bucket: LiveBucket,
        get: &GetObject,
    ) -> Result<ObjectRead, StoreError> {
        self.read_under(bucket, get, BodyOrHead::Bytes).await
    }

    /// The latest version of a key as it is stored.
    pub(crate) async fn stored(
        &self,
        bucket: &str,
        key: &Bytes,
    ) -> Result<StoredObject, StoreError> {
        check_key(key)?;
        let find = |bucket: LiveBucket| async move {
            let scope = bucket.stamp;
            let set = self.buckets.set_of(&bucket, key).await?;
            let route = set.drives.route(&RegisterKey::object(scope.id, key.clone()))?;
            let query = ReadQuery { scope, route, version: None, inline: false };
            let found = set.read_for_client(&query, bucket.destination().is_ranked(), None).await?;
            let candidate = live(found, None)?.candidate;
            let drives = set.drives.clone();
            let version = candidate.version;
            let register = RegisterLocator { drives, route: query.route, scope, version };
            Ok(StoredObject { bodies: set.bodies.clone(), register, candidate })
        };
        self.buckets.with_live(bucket, find).await
    }

    async fn read_under(
        &self,
        bucket: LiveBucket,
        get: &GetObject,
        want: BodyOrHead,
    ) -> Result<ObjectRead, StoreError> {
        check_key(&get.key)?;
        let stamp = bucket.stamp;
        let has_versions = bucket.destination().is_ranked();
        let key = RegisterKey::object(stamp.id, get.key.clone());
        let set = self.buckets.set_of(&bucket, &get.key).await?;
        let route = set.drives.route(&key)?;
        let inline = want == BodyOrHead::Bytes;
        let version = match get.version {
            Some(id) => Some(register_of(set, stamp, &key, id).await?),
            None => None,
        };
        let query = ReadQuery { scope: stamp, route, version, inline };
        let mut cached = self.entries.last_found(&query);
        let mut failed = None;
        for _ in 0..LOOKS_MAX {
            let known = cached.as_ref().map(|cached| &cached.entry);
            let found = set.read_for_client(&query, has_versions, known).await?;
            let found = live(found, get.version)?;
            let operation = found.candidate.entry.operation;
            if let Some((_, error)) = failed.take_if(|(before, _)| *before == operation) {
                // The entry was not overwritten, so the error is real.
                return Err(error);
            }
            let mut meta = self.entries.record_of(&query, &found.candidate, &mut cached)?;
            let version = meta.version_id(found.candidate.version);
            check_named(get.version, version)?;
            let wants_body = want == BodyOrHead::Bytes;
            let parts = cached.as_ref().map(|cached| &cached.revealed_parts);
            let object_key =
                encryption::unlock(&self.keys, stamp.id, get, &mut meta, parts, wants_body);
            let object_key = object_key.await?;
            check_read(&get.conditions, &meta)?;
            let shown = meta.with_parts_hidden().map(Box::new);
            let range = resolve_range(get.wanted, shown.as_deref().unwrap_or(&meta))?;
            let open = |stored| match meta.remote.as_deref().filter(|it| !it.is_local) {
                None => Either::Left(set.open_found(&query, found, stored)),
                Some(remote) => {
                    Either::Right(Box::pin(self.open_remote((get, version), remote, stored)))
                }
            };
            let body = match &object_key {
                _ if !wants_body => Ok(stream::empty().boxed()),
                None => open(range.clone()).await,
                Some(key) => Box::pin(encryption::read(key, &meta, range.clone(), open)).await,
            };
            match body {
                Ok(body) => {
                    let meta = shown.map_or(meta, |shown| *shown);
                    return Ok(ObjectRead { info: ObjectInfo { version, meta }, range, body });
                }
                Err(error) => failed = Some((operation, error)),
            }
        }
        let message = "the object was overwritten repeatedly while it was being read".to_owned();
        Err(failed.map_or(StoreError::Overloaded { message }, |(_, error)| error))
    }

    /// Opens a range of the stored bytes of a version that is in a tier. No cache keeps them.
    async fn open_remote(
        &self,
        (get, version): (&GetObject, VersionId),
        remote: &RemoteBody,
        range: Range<u64>,
    ) -> Result<ByteStream, StoreError> {
        let Some(reader) = self.remote_bodies.get().and_then(Weak::upgrade) else {
            let message = format!("this node is not connected to tier {}; retry", remote.tier);
            return Err(StoreError::TierUnavailable { message });
        };
        let name = VersionName { bucket: get.bucket.clone(), key: get.key.clone(), version };
        reader.open(&name, remote, range).await
    }
}

/// Returns `found` if it is an object, and otherwise S3's error for a missing key, a missing
/// version or a delete marker.
pub(super) fn live(
    found: Option<FoundValue>,
    version: Option<VersionId>,
) -> Result<FoundValue, StoreError> {
    let absent = || match version {
        Some(_) => StoreError::NoSuchVersion,
        None => StoreError::NoSuchKey { delete_marker: None },
    };
    let found = found.ok_or_else(absent)?;
    match found.candidate.entry.kind {
        EntryKind::Put => Ok(found),
        EntryKind::Tombstone => Err(absent()),
        EntryKind::DeleteMarker => {
            let found = key_version(&found.candidate)?;
            check_named(version, found.version)?;
            let modified_micros = found.meta.modified_micros;
            let marker = DeleteMarker { version: found.version, modified_micros };
            Err(match version {
                Some(_) => StoreError::IsDeleteMarker(marker),
                None => StoreError::NoSuchKey { delete_marker: Some(marker) },
            })
        }
    }
}
