//! CopyObject and UploadPartCopy.
//!
//! A copy reads and verifies the source, and stores its own bytes, so keys never share bytes. A
//! copy of an object onto itself goes through [`super::rewrite`] instead, which keeps the stored
//! bytes where possible. That requires a bucket without versions, and that the encryption stays as
//! it is. A copy of an encrypted object is always encrypted (INV-CRYPT-9). A copy of an object in a
//! tier is stored on the drives.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{
        Copied, CopyObject, EtagCondition, GetObject, ObjectAttributes, ObjectInfo, ObjectRead,
        PartInfo, PutObject, PutPart, Sse, TagsOfCopy, Wanted,
    },
    bucket_lock::lock_of_new_version,
    checksum::Algorithm,
    conditions::{as_copy_source, check_copy_source, check_write},
    events::ObjectChange,
    meta::REDIRECT,
    replication::WriteCause,
};
use holdfast_types::VersionId;

use crate::{
    bucket::LiveBucket,
    encryption::{self, ObjectKey},
    live_meta::live_meta,
    multipart::{Uploads, check_number},
};

use super::{
    Objects, check_key,
    digested::{algorithm_of, digested},
    rewrite::{DigestPolicy, MetadataRewrite, NewMetadata},
};

/// Ends a metadata-only copy when the object needs a new key, or is in a tier. No client sees this
/// error.
const NEEDS_NEW_BYTES: StoreError = StoreError::Unsupported { what: "keeping encrypted bytes" };

/// Copies objects to objects and to parts.
pub(super) struct Copies {
    pub(super) objects: Arc<Objects>,
    pub(super) uploads: Arc<Uploads>,
}

impl Copies {
    /// S3: `CopyObject`.
    pub(super) async fn copy(&self, copy: CopyObject) -> Result<Copied<ObjectInfo>, StoreError> {
        check_key(&copy.key)?;
        let onto_itself = copy.source.bucket == copy.bucket && copy.source.key == copy.key;
        if onto_itself
            && copy.source.version.is_none_or(VersionId::is_null)
            && let Some(target) = Box::pin(self.rewrite(&copy)).await?
        {
            return Ok(Copied { target, source_version: VersionId::NULL });
        }
        let algorithm = wanted_algorithm(&copy)?;
        let read = self.read_source(&copy.source).await?;
        let ObjectInfo { version: source_version, meta } = read.info;
        let algorithm = algorithm.or_else(|| algorithm_of(&meta)).or(Some(Algorithm::DEFAULT));
        let attributes = target_attributes(&copy, &meta)?;
        let encryption = target_encryption(&copy, &meta);
        let body = digested(read.body, (&meta, &read.range), algorithm);
        // A copy onto the same key that needs new bytes must not undo a write that came after the
        // source was read.
        let needs_bytes = encryption.is_some() || meta.remote.is_some();
        let replaces_source = onto_itself && copy.source.version.is_none() && needs_bytes;
        let mut conditions = copy.conditions;
        if replaces_source {
            check_write(&conditions, Some(&meta))?;
            conditions.if_match = Some(EtagCondition::Tags(vec![meta.etag]));
        }
        let put = PutObject {
            bucket: copy.bucket,
            key: copy.key,
            attributes,
            conditions,
            encryption,
            length: Some(read.range.end - read.range.start),
            replica: None,
        };
        let bucket = self.objects.buckets.allowed(&put.bucket).await?;
        match self.objects.put_under(bucket, put, body).await {
            Err(StoreError::PreconditionFailed { .. }) if replaces_source => {
                Err(StoreError::ConditionalConflict)
            }
            target => Ok(Copied { target: target?, source_version }),
        }
    }

    /// Copies an object onto itself by replacing its metadata. Returns `None` if the bucket has
    /// versions, or if the copy needs new bytes.
    async fn rewrite(&self, copy: &CopyObject) -> Result<Option<ObjectInfo>, StoreError> {
        let kind = wanted_algorithm(copy)?;
        let work = |live: LiveBucket| async move {
            if live.destination().is_ranked() {
                return Ok(None);
            }
            let key = self.reusable_key(copy, &live).await;
            let key = key.as_deref();
            let rewriting = MetadataRewrite {
                objects: &self.objects,
                object: (&copy.bucket, &copy.key),
                version: None,
                bypass_governance: false,
                change: Some((ObjectChange::Created, WriteCause::Client)),
                revise: &|old| self.rewritten(copy, kind, key, old),
            };
            let mut info = match rewriting.under(live).await {
                Err(error) if error == NEEDS_NEW_BYTES => return Ok(None),
                outcome => outcome?,
            };
            if let Some(key) = key {
                encryption::reveal(key, &mut info.meta)?;
            }
            Ok(Some(info))
        };
        self.objects.buckets.with_live(&copy.bucket, work).await
    }

    /// The object's key, if it has one that a copy onto itself can keep. A copy that keeps the
    /// metadata is made to get a new key. After an error, the copy fails in the usual way.
    async fn reusable_key(&self, copy: &CopyObject, live: &LiveBucket) -> Option<Box<ObjectKey>> {
        if !copy.replace_metadata {
            return None;
        }
        let stored = self.objects.stored(&copy.bucket, &copy.key).await.ok()?;
        let meta = live_meta(Some(&stored.candidate)).ok()??;
        let customer_key = copy.source.key_access.as_ref().and_then(|it| it.customer_key.as_ref());
        let keys = &self.objects.keys;
        let object = (live.stamp.id, &copy.key[..]);
        let key = ObjectKey::open(keys, meta.envelope(), customer_key, object).await.ok()??;
        key.is_wrapped_as(keys, &target_encryption(copy, &meta)?, object).await.then_some(key)
    }

    /// The record that a copy onto itself makes of `old`. `key` is from [`Self::reusable_key`].
    fn rewritten(
        &self,
        copy: &CopyObject,
        kind: Option<Algorithm>,
        key: Option<&ObjectKey>,
        old: &ObjectMeta,
    ) -> Result<NewMetadata, StoreError> {
        let sums = digest_policy(old, kind);
        let keeps_encryption = match key {
            Some(key) => old.envelope() == Some(&key.envelope) && sums == DigestPolicy::Copied,
            None => old.encryption.is_none() && target_encryption(copy, old).is_none(),
        };
        if !keeps_encryption || old.remote.is_some() {
            return Err(NEEDS_NEW_BYTES);
        }
        check_copy_source(&copy.source.conditions, old)?;
        check_write(&copy.conditions, Some(old))?;
        let attributes = target_attributes(copy, old)?;
        let modified_micros = self.objects.sets.now_micros();
        // A bucket without versions has no object lock.
        let lock = lock_of_new_version(&BTreeMap::new(), attributes.lock, modified_micros)?;
        let attributes = ObjectAttributes { lock, ..attributes };
        let meta = ObjectMeta { modified_micros, origin: None, ..old.clone() };
        Ok(NewMetadata { meta: meta.with_attributes(attributes), sums })
    }

    /// S3: `UploadPartCopy`. The range must be within the source.
    pub(super) async fn copy_part(
        &self,
        source: GetObject,
        put: PutPart,
    ) -> Result<Copied<PartInfo>, StoreError> {
        check_number(put.number)?;
        let upload = self.uploads.info(&put.bucket, &put.key, put.upload).await?;
        let of_upload = upload.checksum_algorithm.as_deref();
        let algorithm = of_upload.map_or(Some(Algorithm::DEFAULT), Algorithm::by_name);
        let read = self.read_source(&source).await?;
        let size = read.info.meta.size;
        if let Wanted::Range { last: Some(last), .. } = source.wanted
            && last >= size
        {
            return Err(StoreError::InvalidRange { size });
        }
        let is_plain = upload.envelope.is_none() && put.customer_key.is_none();
        if let Some(envelope) = read.info.meta.envelope().filter(|_| is_plain) {
            let sse = Sse::inherited_from(envelope);
            Box::pin(self.uploads.start_encrypting(&put, &sse)).await?;
        }
        let length = Some(read.range.end - read.range.start);
        let put = PutPart { length, checksum: algorithm, ..put };
        let body = digested(read.body, (&read.info.meta, &read.range), algorithm);
        let target = self.uploads.put_part(put, body).await?;
        Ok(Copied { target, source_version: read.info.version })
    }

    /// Opens the source of a copy, if the copy-source conditions and the caller's permissions allow
    /// it. All bytes are from one version, even if the version is overwritten meanwhile.
    async fn read_source(&self, source: &GetObject) -> Result<ObjectRead, StoreError> {
        let read = |bucket| self.objects.get_under(bucket, source);
        let buckets = &self.objects.buckets;
        let read = buckets.with_live(&source.bucket, read).await.map_err(as_copy_source)?;
        buckets.check_source(&source.bucket, &source.key, &read.info.meta).await?;
        Ok(read)
    }
}

fn wanted_algorithm(copy: &CopyObject) -> Result<Option<Algorithm>, StoreError> {
    let Some(name) = copy.checksum_algorithm.as_deref() else { return Ok(None) };
    let unknown =
        || StoreError::InvalidArgument { message: format!("unknown checksum algorithm {name}") };
    Algorithm::by_name(name).map(Some).ok_or_else(unknown)
}

/// A copy onto itself keeps the ETag, the checksum and the parts, as in MinIO, unless it asks for a
/// checksum that the whole object lacks. A replica's hidden parts must not appear.
fn digest_policy(old: &ObjectMeta, kind: Option<Algorithm>) -> DigestPolicy {
    let is_composite = old.checksum.as_ref().is_some_and(|checksum| checksum.composite);
    let has_checksum = kind.is_none() || (kind == algorithm_of(old) && !is_composite);
    let hides_parts = old.origin.as_ref().is_some_and(|origin| origin.hides_parts);
    match has_checksum && !hides_parts {
        true => DigestPolicy::Copied,
        false => DigestPolicy::Fresh(kind.or_else(|| algorithm_of(old))),
    }
}

/// The encryption of the target of a copy.
fn target_encryption(copy: &CopyObject, source: &ObjectMeta) -> Option<Sse> {
    let inherited = source.envelope().map(Sse::inherited_from);
    copy.encryption.clone().or(inherited).or_else(|| copy.default_encryption.clone())
}

/// The attributes of the target of a copy.
///
/// # Errors
/// [`StoreError::AccessDenied`] when the source has tags that the client may not copy.
fn target_attributes(
    copy: &CopyObject,
    source: &ObjectMeta,
) -> Result<ObjectAttributes, StoreError> {
    let mut target = copy.attributes.clone();
    if !copy.replace_metadata {
        let redirect = target.headers.remove_entry(REDIRECT);
        target.headers.clone_from(&source.headers);
        target.headers.remove(REDIRECT);
        target.headers.extend(redirect);
        target.user.clone_from(&source.user);
    }
    match copy.tags {
        TagsOfCopy::Replaced => {}
        TagsOfCopy::Denied if !source.tags.is_empty() => {
            let message = "the source has x-amz-tagging, which may not be copied".to_owned();
            return Err(StoreError::AccessDenied { message });
        }
        TagsOfCopy::Copied | TagsOfCopy::Denied => target.tags.clone_from(&source.tags),
    }
    Ok(target)
}
