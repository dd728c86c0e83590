//! GetObject and HeadObject: a look at the key, then the body that was found there.

use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_types::{BucketStamp, EntryKind, RegisterKey, VersionId};

use crate::{
    api::{ByteStream, GetObject, ObjectInfo, ObjectRead},
    body::{inline::InlineBody, rides_inline},
    conditions::check_read,
    drives::question::Question,
    error::StoreError,
    meta::ObjectMeta,
    set::read::FoundValue,
};

use super::{Objects, check_key, range::resolve_range};

/// Times a GET looks again, because the entry it found was overwritten before its first byte came.
const LOOKS_MAX: u32 = 4;

/// Whether a GET's bytes are wanted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BodyOrHead {
    Bytes,
    Head,
}

impl Objects {
    /// S3: HeadObject.
    pub(super) async fn head(&self, get: &GetObject) -> Result<ObjectRead, StoreError> {
        let head = |stamp| self.read_under(stamp, get, BodyOrHead::Head);
        self.buckets.with_bucket(&get.bucket, head).await
    }

    /// S3: GetObject. The first bytes are there, verified, when this answers.
    pub(super) async fn get(&self, get: &GetObject) -> Result<ObjectRead, StoreError> {
        self.buckets.with_bucket(&get.bucket, |stamp| self.get_under(stamp, get)).await
    }

    /// As [`Self::get`], under a stamp.
    pub(crate) async fn get_under(
        &self,
        stamp: BucketStamp,
        get: &GetObject,
    ) -> Result<ObjectRead, StoreError> {
        self.read_under(stamp, get, BodyOrHead::Bytes).await
    }

    async fn read_under(
        &self,
        stamp: BucketStamp,
        get: &GetObject,
        want: BodyOrHead,
    ) -> Result<ObjectRead, StoreError> {
        check_key(&get.key)?;
        if get.version.is_some_and(|version| version != VersionId::NULL) {
            return Err(StoreError::NoSuchVersion);
        }
        let key = RegisterKey::object(stamp.id, get.key.clone());
        let set = self.sets.of(&key);
        let route = set.drives.route(&key)?;
        let inline = want == BodyOrHead::Bytes;
        let question = Question { scope: stamp, route, version: get.version, inline };
        let mut failed = None;
        for _ in 0..LOOKS_MAX {
            let found = set.look(&question).await?;
            let found = live(found, get.version)?;
            let operation = found.candidate.entry.operation;
            if let Some((_, error)) = failed.take_if(|(before, _)| *before == operation) {
                // Not overwritten: it really cannot be read.
                return Err(error);
            }
            let meta = ObjectMeta::of(Some(&found.candidate))?;
            let meta = meta.expect("what is live has a record");
            check_read(&get.conditions, &meta)?;
            let range = resolve_range(get.wanted, &meta)?;
            let version = found.candidate.version;
            let body = match want {
                BodyOrHead::Head => Ok(stream::empty().boxed()),
                BodyOrHead::Bytes => self.open_found(&question, found, range.clone()).await,
            };
            match body {
                Ok(body) => {
                    return Ok(ObjectRead { info: ObjectInfo { version, meta }, range, body });
                }
                Err(error) => failed = Some((operation, error)),
            }
        }
        let message = "the object was overwritten repeatedly while it was being read".to_owned();
        Err(failed.map_or(StoreError::Overloaded { message }, |(_, error)| error))
    }

    /// The bytes `range` of what a question found.
    pub(super) async fn open_found(
        &self,
        question: &Question,
        found: FoundValue,
        range: Range<u64>,
    ) -> Result<ByteStream, StoreError> {
        let set = self.sets.of(&question.route.key);
        let entry = &found.candidate.entry;
        let size = entry.body_len();
        if range.end > size {
            let message = format!("record says {} bytes, entry has {size}", range.end);
            return Err(StoreError::Internal { message });
        }
        if range.is_empty() {
            return Ok(stream::empty().boxed());
        }
        if entry.parts.is_empty() && rides_inline(&entry.geometry) {
            let body = InlineBody::new(&set.drives, question, &found.candidate);
            let body = body.read(found.inline).await?;
            let bytes: Bytes = body.slice(range.start as usize..range.end as usize);
            return Ok(stream::once(async { Ok(bytes) }).boxed());
        }
        set.bodies.open(question.scope, &question.route.key, &found.candidate, range).await
    }
}

/// What can be read of what was found.
fn live(found: Option<FoundValue>, version: Option<VersionId>) -> Result<FoundValue, StoreError> {
    let absent = || match version {
        Some(_) => StoreError::NoSuchVersion,
        None => StoreError::NoSuchKey { delete_marker: false },
    };
    let found = found.ok_or_else(absent)?;
    match (found.candidate.entry.kind, version) {
        (EntryKind::Put, _) => Ok(found),
        (EntryKind::Tombstone, _) => Err(absent()),
        (EntryKind::DeleteMarker, None) => Err(StoreError::NoSuchKey { delete_marker: true }),
        (EntryKind::DeleteMarker, Some(_)) => Err(StoreError::IsDeleteMarker),
    }
}
