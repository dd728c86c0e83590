//! [`ObjectStore`], which the gateway calls.
//!
//! Guarantees of every method (`docs/protocol.md`): success means durable on a write quorum; answers are
//! linearizable per key from every node; a [`StoreError::Unknown`] may take effect later, never partly.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_types::{OperationId, VersionId};

use crate::{
    api::{
        BoxBody, BucketInfo, BucketPage, CompleteUpload, CopyObject, CreateUpload, DeleteKey,
        Deleted, Document, GetObject, HeaderEdit, IsDue, ListObjects, ListUploads, ObjectInfo,
        ObjectPage, ObjectRead, PartInfo, PartPage, PutObject, PutPart, UploadInfo, UploadPage,
    },
    error::StoreError,
    settings::{BucketSettings, Edit, Terms},
};

/// The store.
#[async_trait]
pub trait ObjectStore: Send + Sync + 'static {
    /// The same store for one request, which goes by these terms in every bucket that it comes to.
    fn under(&self, terms: Arc<dyn Terms>) -> Arc<dyn ObjectStore>;

    /// Creates a bucket without settings.
    async fn create_bucket(&self, name: &str, location: &str) -> Result<BucketInfo, StoreError> {
        self.create_bucket_with(name, location, BTreeMap::new()).await
    }

    /// Creates a bucket that has settings from the beginning. S3: CreateBucket; answers [`StoreError::BucketExists`] when
    /// it is there.
    async fn create_bucket_with(
        &self,
        name: &str,
        location: &str,
        settings: BTreeMap<String, String>,
    ) -> Result<BucketInfo, StoreError>;

    /// S3: HeadBucket, GetBucketLocation.
    async fn bucket(&self, name: &str) -> Result<BucketInfo, StoreError>;

    /// The settings of a bucket, as they were set last.
    async fn settings(&self, name: &str) -> Result<Arc<BucketSettings>, StoreError>;

    /// The settings that requests to a bucket go by now. A request that meets newer ones is decided anew.
    async fn known_settings(&self, name: &str) -> Result<Arc<BucketSettings>, StoreError>;

    /// The same, after a look whether there are newer ones: for whoever would be refused by those that are known, and no
    /// request of his would meet others.
    async fn newest_settings(&self, name: &str) -> Result<Arc<BucketSettings>, StoreError>;

    /// Changes settings of a bucket. With the answer no request to any node goes by those before (INV-BUCKET-5).
    /// `edit` may be called several times.
    async fn configure(&self, name: &str, edit: &Edit<'_>) -> Result<(), StoreError>;

    /// A document of the cluster, which no request of S3 reaches: users, say. `known` is what the caller has of it.
    async fn document(&self, name: &str, known: OperationId) -> Result<Document, StoreError>;

    /// Writes a document whole, if it is still as it was at `from` (nil: not there). Answers whether it was.
    async fn replace_document(
        &self,
        name: &str,
        from: OperationId,
        bytes: Bytes,
    ) -> Result<bool, StoreError>;

    /// S3: DeleteBucket. Anything but tombstones in it: [`StoreError::BucketNotEmpty`].
    async fn delete_bucket(&self, name: &str) -> Result<(), StoreError>;

    /// S3: ListBuckets, names that begin with `prefix` and lie behind `after`.
    async fn list_buckets(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<BucketPage, StoreError>;

    /// S3: PutObject.
    async fn put_object(&self, put: PutObject, body: BoxBody) -> Result<ObjectInfo, StoreError>;

    /// S3: HeadObject, GetObjectAttributes. `wanted` is resolved to a range as GET would.
    async fn head_object(&self, get: GetObject) -> Result<ObjectRead, StoreError>;

    /// S3: GetObject.
    async fn get_object(&self, get: GetObject) -> Result<ObjectRead, StoreError>;

    /// S3: DeleteObject.
    async fn delete_object(&self, bucket: &str, key: DeleteKey) -> Result<Deleted, StoreError>;

    /// S3: DeleteObjects: at most 1,000 keys, one result a key, in order. The outer error is for the
    /// bucket.
    async fn delete_objects(
        &self,
        bucket: &str,
        keys: Vec<DeleteKey>,
    ) -> Result<Vec<Result<Deleted, StoreError>>, StoreError>;

    /// Deletes an object if what is at its key by then `is_due`. Answers whether it was.
    async fn expire_object(
        &self,
        bucket: &str,
        key: &Bytes,
        is_due: &IsDue<'_>,
    ) -> Result<bool, StoreError>;

    /// S3: CopyObject.
    async fn copy_object(&self, copy: CopyObject) -> Result<ObjectInfo, StoreError>;

    /// S3: PutObjectTagging, PutObjectAcl. Changes headers of an object that is there; its bytes, entity tag, checksum and
    /// time stay. `edit` may be called several times.
    async fn annotate(
        &self,
        bucket: &str,
        key: &Bytes,
        version: Option<VersionId>,
        edit: &HeaderEdit<'_>,
    ) -> Result<ObjectInfo, StoreError>;

    /// S3: ListObjects, ListObjectsV2, ListObjectVersions of an unversioned bucket.
    async fn list_objects(&self, list: ListObjects) -> Result<ObjectPage, StoreError>;

    /// S3: CreateMultipartUpload.
    async fn create_upload(&self, create: CreateUpload) -> Result<UploadInfo, StoreError>;

    /// The upload itself: what UploadPart's gateway needs to know of it.
    async fn upload(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
    ) -> Result<UploadInfo, StoreError>;

    /// S3: UploadPart.
    async fn put_part(&self, put: PutPart, body: BoxBody) -> Result<PartInfo, StoreError>;

    /// S3: UploadPartCopy.
    async fn copy_part(&self, source: GetObject, put: PutPart) -> Result<PartInfo, StoreError>;

    /// S3: ListParts, numbers above `after`.
    async fn list_parts(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
        after: u16,
        limit: usize,
    ) -> Result<PartPage, StoreError>;

    /// S3: ListMultipartUploads.
    async fn list_uploads(&self, list: ListUploads) -> Result<UploadPage, StoreError>;

    /// S3: CompleteMultipartUpload.
    async fn complete_upload(&self, complete: CompleteUpload) -> Result<ObjectInfo, StoreError>;

    /// S3: AbortMultipartUpload.
    async fn abort_upload(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
    ) -> Result<(), StoreError>;
}
