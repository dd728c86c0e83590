//! CopyObject and UploadPartCopy.
//!
//! A copy reads and verifies the source, and stores its own bytes, so keys never share bytes. A
//! copy of an object onto itself goes through [`super::rewrite`] instead, which keeps the stored
//! bytes where possible. That requires a bucket without versions, and that neither the source nor
//! the copy is encrypted. A copy of an encrypted object is always encrypted (INV-CRYPT-9).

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
    multipart::{Uploads, check_number},
};

use super::{
    Objects, check_key,
    digested::{algorithm_of, digested},
    rewrite::{DigestPolicy, MetadataRewrite, NewMetadata},
};

/// Ends a metadata-only copy when the object turns out to be encrypted. No client sees this error.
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
            && copy.encryption.is_none()
            && copy.default_encryption.is_none()
            && let Some(target) = self.rewrite(&copy).await?
        {
            return Ok(Copied { target, source_version: VersionId::NULL });
        }
        let algorithm = wanted_algorithm(&copy)?;
        let read = self.read_source(&copy.source).await?;
        let ObjectInfo { version: source_version, meta } = read.info;
        let algorithm = algorithm.or_else(|| algorithm_of(&meta)).or(Some(Algorithm::DEFAULT));
        let attributes = target_attributes(&copy, &meta)?;
        let inherited = meta.envelope().map(Sse::inherited_from);
        let encryption = copy.encryption.or(inherited).or(copy.default_encryption);
        // An encrypted copy onto the same key must not undo a write that came after the source was
        // read.
        let replaces_source = onto_itself && copy.source.version.is_none() && encryption.is_some();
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
        match self.objects.put_under(bucket, put, digested(read.body, algorithm)).await {
            Err(StoreError::PreconditionFailed { .. }) if replaces_source => {
                Err(StoreError::ConditionalConflict)
            }
            target => Ok(Copied { target: target?, source_version }),
        }
    }

    /// Copies an object onto itself by replacing its metadata. Returns `None` if the bucket has
    /// versions. Also returns `None` if the object is encrypted, because the copy must be encrypted
    /// with a new key.
    async fn rewrite(&self, copy: &CopyObject) -> Result<Option<ObjectInfo>, StoreError> {
        let kind = wanted_algorithm(copy)?;
        let revise = |old: &ObjectMeta| {
            if old.encryption.is_some() {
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
            let meta = meta.with_attributes(attributes);
            Ok(NewMetadata { meta, sums: DigestPolicy::Fresh(kind) })
        };
        let object = (copy.bucket.as_str(), &copy.key);
        let rewriting = &MetadataRewrite {
            objects: &self.objects,
            object,
            version: None,
            bypass_governance: false,
            change: Some((ObjectChange::Created, WriteCause::Client)),
            revise: &revise,
        };
        let work = |live: LiveBucket| async move {
            match live.destination().is_ranked() {
                true => Ok(None),
                false => match rewriting.under(live).await {
                    Err(error) if error == NEEDS_NEW_BYTES => Ok(None),
                    outcome => outcome.map(Some),
                },
            }
        };
        self.objects.buckets.with_live(&copy.bucket, work).await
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
        let target = self.uploads.put_part(put, digested(read.body, algorithm)).await?;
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
