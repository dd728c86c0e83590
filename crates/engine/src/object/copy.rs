//! Copies: what is read is written, verified on the way, as an object or a part of its own. Keys never share
//! bytes. A copy onto itself changes the metadata alone ([`super::rewrite`]).

use std::sync::Arc;

use holdfast_types::VersionId;

use crate::{
    api::{
        CopyObject, GetObject, HeaderOfCopy, ObjectAttributes, ObjectInfo, ObjectRead, PartInfo,
        PutObject, PutPart, Wanted,
    },
    checksum::Algorithm,
    conditions::{as_copy_source, check_copy_source, check_write},
    error::StoreError,
    meta::ObjectMeta,
    multipart::{Uploads, check_number},
};

use super::{
    Objects, check_key,
    digested::{algorithm_of, digested},
    rewrite::{Revision, Rewriting, Sums},
};

/// Copies, from objects to objects and parts.
pub(super) struct Copies {
    pub(super) objects: Arc<Objects>,
    pub(super) uploads: Arc<Uploads>,
}

impl Copies {
    /// S3: `CopyObject`.
    pub(super) async fn copy(&self, copy: CopyObject) -> Result<ObjectInfo, StoreError> {
        check_key(&copy.key)?;
        let onto_itself = copy.source.bucket == copy.bucket && copy.source.key == copy.key;
        if onto_itself && copy.source.version.is_none_or(|version| version == VersionId::NULL) {
            return self.rewrite(&copy).await;
        }
        let algorithm = wanted_algorithm(&copy)?;
        let read = self.read_source(&copy.source).await?;
        let meta = read.info.meta;
        let algorithm = algorithm.or_else(|| algorithm_of(&meta)).or(Some(Algorithm::DEFAULT));
        let attributes = copy.attributes(&meta)?;
        let put = PutObject {
            bucket: copy.bucket,
            key: copy.key,
            attributes,
            conditions: copy.conditions,
            length: Some(read.range.end - read.range.start),
        };
        let stamp = self.objects.buckets.scope(&put.bucket).await?;
        self.objects.put_under(stamp, put, digested(read.body, algorithm)).await
    }

    /// A copy onto itself: the same bytes under other metadata.
    async fn rewrite(&self, copy: &CopyObject) -> Result<ObjectInfo, StoreError> {
        let kind = wanted_algorithm(copy)?;
        let revise = |old: &ObjectMeta| {
            check_copy_source(&copy.source.conditions, old)?;
            check_write(&copy.conditions, Some(old))?;
            let ObjectAttributes { headers, user } = copy.attributes(old)?;
            let modified_micros = self.objects.sets.now_micros();
            let meta = ObjectMeta { headers, user, modified_micros, ..old.clone() };
            Ok(Revision { meta, sums: Sums::Fresh(kind) })
        };
        let object = (copy.bucket.as_str(), &copy.key);
        Rewriting { objects: &self.objects, object, revise: &revise }.run().await
    }

    /// S3: `UploadPartCopy`. The range must lie within the source.
    pub(super) async fn copy_part(
        &self,
        source: GetObject,
        put: PutPart,
    ) -> Result<PartInfo, StoreError> {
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
        let length = Some(read.range.end - read.range.start);
        let put = PutPart { length, checksum: algorithm, ..put };
        self.uploads.put_part(put, digested(read.body, algorithm)).await
    }

    /// The source of a copy: one operation's bytes, pinned, under the copy-source conditions.
    async fn read_source(&self, source: &GetObject) -> Result<ObjectRead, StoreError> {
        let read = |stamp| self.objects.get_under(stamp, source);
        let buckets = &self.objects.buckets;
        let read = buckets.with_bucket(&source.bucket, read).await.map_err(as_copy_source)?;
        buckets.check_source(source, &read.info.meta).await?;
        Ok(read)
    }
}

fn wanted_algorithm(copy: &CopyObject) -> Result<Option<Algorithm>, StoreError> {
    let Some(name) = copy.checksum_algorithm.as_deref() else { return Ok(None) };
    let unknown =
        || StoreError::InvalidArgument { message: format!("unknown checksum algorithm {name}") };
    Algorithm::by_name(name).map(Some).ok_or_else(unknown)
}

impl CopyObject {
    /// What the target gets.
    ///
    /// # Errors
    /// [`StoreError::AccessDenied`] when the source has a header that the client may not copy.
    pub fn attributes(&self, source: &ObjectMeta) -> Result<ObjectAttributes, StoreError> {
        let mut target = self.replace.clone().unwrap_or_else(|| source.clone().into());
        for (name, header) in &self.apart {
            let value = match (header, source.headers.get(*name)) {
                (HeaderOfCopy::Given(value), _) => value.clone(),
                (HeaderOfCopy::Copied, value) => value.cloned(),
                (HeaderOfCopy::Denied, None) => None,
                (HeaderOfCopy::Denied, Some(_)) => {
                    let message = format!("the source has {name}, which may not be copied");
                    return Err(StoreError::AccessDenied { message });
                }
            };
            match value {
                Some(value) => target.headers.insert((*name).to_owned(), value),
                None => target.headers.remove(*name),
            };
        }
        Ok(target)
    }
}
