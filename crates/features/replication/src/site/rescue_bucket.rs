//! The *rescue bucket*, in which a former primary saves the versions that the new primary lacks, as
//! `BUCKET/VERSION-ID/KEY`. It is not copied to the other site.

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::{
        CompleteUpload, CompletedPart, Conditions, CopyObject, CreateUpload, EtagCondition,
        GetObject, ListedObject, ObjectAttributes, PutPart, Sse, Wanted,
    },
    shared_settings::{SITE_LOCAL, local_bucket_settings},
};
use holdfast_remote::s3::part_ranges;
use holdfast_services::site::RESCUE_BUCKET_PREFIX;
use holdfast_types::limits::KEY_BYTES_MAX;
use tokio::sync::OnceCell;

use super::{digest, local::LocalSite};

/// Larger objects are copied in parts, because one request copies at most 5 GiB.
const PART_BYTES: u64 = 16 << 20;

pub(super) struct RescueBucket<'a> {
    site: &'a LocalSite,
    term: u64,
    name: OnceCell<String>,
}

impl<'a> RescueBucket<'a> {
    /// The bucket is created when the first version is saved.
    pub(super) fn new(site: &'a LocalSite, term: u64) -> Self {
        Self { site, term, name: OnceCell::new() }
    }

    /// Copies a version with its metadata, tags and encryption, but without its ACL and lock.
    /// Returns the new key if it had to be shortened.
    pub(super) async fn save(
        &self,
        bucket: &str,
        object: &ListedObject,
    ) -> Result<Option<String>, StoreError> {
        let name = self.name.get_or_try_init(|| self.create()).await?;
        let prefix = format!("{bucket}/{}/", object.version);
        let is_too_long = prefix.len() + object.key.len() > KEY_BYTES_MAX;
        let short = is_too_long.then(|| format!("{prefix}{}", digest(&object.key)));
        let whole = || Bytes::from([prefix.as_bytes(), &object.key].concat());
        let source = GetObject {
            bucket: bucket.to_owned(),
            key: object.key.clone(),
            version: Some(object.version),
            conditions: Conditions {
                // Another node may have finished the rescue, and the primary may have sent its own
                // `null` version since. That version must not overwrite the saved one.
                if_match: Some(EtagCondition::Tags(vec![object.meta.etag.clone()])),
                ..Conditions::default()
            },
            ..GetObject::default()
        };
        let ObjectAttributes { headers, user, tags, .. } =
            object.attributes.clone().unwrap_or_default();
        let copy = CopyObject {
            source,
            bucket: name.clone(),
            key: short.clone().map_or_else(whole, Bytes::from),
            attributes: ObjectAttributes { headers, user, tags, ..ObjectAttributes::default() },
            encryption: object.envelope.as_deref().map(Sse::inherited_from),
            ..CopyObject::default()
        };
        if object.meta.size > PART_BYTES {
            self.copy_in_parts(copy, object.meta.size).await?;
        } else {
            self.site.store.copy_object(copy).await?;
        }
        Ok(short)
    }

    /// Creates the rescue bucket under the first name that no replicated bucket has, and returns
    /// that name.
    async fn create(&self) -> Result<String, StoreError> {
        let Self { site, term, .. } = self;
        let mut name = format!("{RESCUE_BUCKET_PREFIX}{term}");
        for next in 2..u32::MAX {
            match site.store.create_bucket_with(&name, "", local_bucket_settings()).await {
                Ok(_) | Err(StoreError::BucketExists { .. }) => {}
                Err(error) => return Err(error),
            }
            if site.store.newest_settings(&name).await?.get(SITE_LOCAL).is_some() {
                break;
            }
            name = format!("{RESCUE_BUCKET_PREFIX}{term}-{next}");
        }
        site.progress.update(*term, &|progress| progress.rescue_bucket.clone_from(&name)).await?;
        Ok(name)
    }

    async fn copy_in_parts(&self, copy: CopyObject, size: u64) -> Result<(), StoreError> {
        let store = &self.site.store;
        let CopyObject { source, bucket, key, attributes, encryption, .. } = copy;
        let target = PutPart { bucket: bucket.clone(), key: key.clone(), ..PutPart::default() };
        let create = CreateUpload { bucket, key, attributes, encryption, ..Default::default() };
        let upload = store.create_upload(create).await?.upload;
        let mut parts = Vec::new();
        for (number, range) in (1..).zip(part_ranges(size, PART_BYTES)) {
            let wanted = Wanted::Range { first: range.start, last: Some(range.end - 1) };
            let part = PutPart { upload, number, ..target.clone() };
            let copied = store.copy_part(GetObject { wanted, ..source.clone() }, part).await;
            if copied.is_err() {
                store.abort_upload(&target.bucket, &target.key, upload).await?;
            }
            parts.push(CompletedPart { number, etag: copied?.target.part.etag, checksum: None });
        }
        let PutPart { bucket, key, .. } = target;
        let complete = CompleteUpload { bucket, key, upload, parts, ..Default::default() };
        store.complete_upload(complete).await.map(drop)
    }
}
