//! [`ObjectStore`]: the engine's operations on buckets, objects, uploads and cluster documents.
//!
//! The store gives these guarantees (`docs/internals/protocol/README.md`):
//!
//! - A successful write is durable on a write quorum.
//! - The operations on one key are linearizable, whichever nodes they are sent to.
//! - A write that fails with [`StoreError::Unknown`] may still take effect later, but never in
//!   part.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_crypt::{Envelope, Key};
use holdfast_macros::dyn_async;
use holdfast_types::{BucketId, ClusterLevel, OperationId, VersionId};

use crate::{
    api::{
        BoxBody, BucketInfo, BucketPage, BucketReport, BucketSets, ByteStream, CompleteUpload,
        Copied, CopyObject, CreateUpload, DeleteKey, Deleted, Document, GetObject, IsDue,
        IsVersionDue, ListObjects, ListUploads, ListVersions, ObjectInfo, ObjectPage, ObjectRead,
        PartInfo, PartPage, PutObject, PutPart, Replica, Revision, UploadInfo, UploadPage,
        VersionPage,
    },
    error::StoreError,
    eviction::DelayedWrites,
    meta::ObjectMeta,
    replication::{LocalVersion, ReplicationStatus, VersionChange},
    settings::{AuthorizationHook, BucketSettings, Edit},
};

/// The operations of the engine.
#[dyn_async]
pub trait ObjectStore: Send + Sync + 'static {
    /// A view of this store for one request, which calls the authorization `hook` for every
    /// bucket that it accesses.
    fn under(&self, hook: Arc<dyn AuthorizationHook>) -> Arc<dyn ObjectStore>;

    /// The cluster level as far as this node knows it, which may lag by a few seconds. Use it to
    /// choose between two formats that both work.
    fn level(&self) -> ClusterLevel;

    /// How many times an operator has given up an erasure set as permanently lost, or accepted the
    /// loss of a set's writes, as far as this node knows.
    fn losses(&self) -> usize;

    /// Waits while writes are held back for a backup. A write would wait anyway, but a request that
    /// calls this first takes no resources while it waits, so they stay free for reads.
    async fn wait_until_writes_resume(&self);

    /// Fails with [`StoreError::LevelTooLow`] unless the cluster has reached `level`. Success
    /// normally costs no I/O.
    async fn require_level(
        &self,
        level: ClusterLevel,
        feature: &'static str,
    ) -> Result<(), StoreError>;

    /// Runs `work`, and combines the concurrent operations that it makes on this store into one
    /// message for each node, as DeleteObjects does.
    async fn in_one_batch(&self, work: BoxFuture<'_, ()>) {
        work.await;
    }

    /// Creates a bucket without settings.
    async fn create_bucket(&self, name: &str, location: &str) -> Result<BucketInfo, StoreError> {
        self.create_bucket_with(name, location, BTreeMap::new()).await
    }

    /// S3: CreateBucket, with initial settings. Fails with [`StoreError::BucketExists`] if the
    /// bucket exists.
    async fn create_bucket_with(
        &self,
        name: &str,
        location: &str,
        settings: BTreeMap<String, String>,
    ) -> Result<BucketInfo, StoreError>;

    /// S3: HeadBucket, GetBucketLocation.
    async fn bucket(&self, name: &str) -> Result<BucketInfo, StoreError>;

    /// The latest settings of a bucket, from the registry. They are also sent to the drives, in
    /// case the last change of settings was interrupted.
    async fn settings(&self, name: &str) -> Result<Arc<BucketSettings>, StoreError>;

    /// The settings of a bucket from this node's cache, which may be outdated. A request that is
    /// refused by a drive with newer settings is authorized again.
    async fn known_settings(&self, name: &str) -> Result<Arc<BucketSettings>, StoreError>;

    /// As [`Self::known_settings`], after a check against the registry. The check is skipped if the
    /// settings were checked in the last second, or if the registry is unavailable.
    async fn recent_settings(&self, name: &str) -> Result<Arc<BucketSettings>, StoreError>;

    /// As [`Self::known_settings`], after a check against the registry. Use it before you reject a
    /// request because of the cached settings: that request reaches no drive that could report
    /// newer ones.
    async fn newest_settings(&self, name: &str) -> Result<Arc<BucketSettings>, StoreError>;

    /// Changes the settings of a bucket. Once this succeeds, no request on any node proceeds under
    /// the previous settings (INV-BUCKET-5). `edit` may be called several times.
    async fn configure(&self, name: &str, edit: &Edit<'_>) -> Result<(), StoreError>;

    /// Reads a cluster document, such as the users. `known` is the version that the caller already
    /// has, or nil.
    async fn document(&self, name: &str, known: OperationId) -> Result<Document, StoreError>;

    /// Replaces a cluster document if it still has the version `from`, which is nil for a document
    /// that does not exist. Returns whether it was replaced.
    async fn replace_document(
        &self,
        name: &str,
        from: OperationId,
        bytes: Bytes,
    ) -> Result<bool, StoreError>;

    /// S3: DeleteBucket. Fails with [`StoreError::BucketNotEmpty`] if the bucket has any version or
    /// delete marker.
    async fn delete_bucket(&self, name: &str) -> Result<(), StoreError>;

    /// S3: ListBuckets, for the names that begin with `prefix` and sort after `after`.
    async fn list_buckets(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<BucketPage, StoreError>;

    /// The usage and quota of all buckets, by name, including every acknowledged write. Fails if
    /// there is a set in which no drive has finished counting its usage.
    async fn usage(&self) -> Result<BTreeMap<String, BucketReport>, StoreError>;

    /// As [`Self::usage`], for one bucket.
    async fn bucket_usage(&self, name: &str) -> Result<BucketReport, StoreError>;

    /// The size of a bucket as its quota counts it. Unlike [`Self::bucket_usage`], this leaves out
    /// the copies that a move between pools has made, unless it is at most `enough` with them.
    async fn quota_usage(&self, name: &str, enough: u64) -> Result<u64, StoreError>;

    /// Waits until this process has written to or configured a bucket that may have to
    /// [evict](crate::eviction), and returns all such buckets since the last call. Safe to cancel.
    async fn take_crowded_buckets(&self) -> BTreeMap<String, DelayedWrites>;

    /// The names of the buckets that have multipart uploads, and perhaps of some others, in order.
    async fn buckets_with_uploads(&self) -> Result<Vec<String>, StoreError>;

    /// S3: PutObject.
    async fn put_object(&self, put: PutObject, body: BoxBody) -> Result<ObjectInfo, StoreError>;

    /// Stores a copy of a delete marker from another store.
    async fn put_replica_marker(
        &self,
        bucket: &str,
        key: &Bytes,
        replica: &Replica,
    ) -> Result<(), StoreError>;

    /// Removes a version that another store has deleted.
    async fn delete_replica(
        &self,
        bucket: &str,
        key: &Bytes,
        replica: &Replica,
    ) -> Result<Deleted, StoreError>;

    /// S3: HeadObject, GetObjectAttributes. `get.wanted` is resolved to a byte range as for a GET.
    async fn head_object(&self, get: GetObject) -> Result<ObjectRead, StoreError>;

    /// S3: GetObject.
    async fn get_object(&self, get: GetObject) -> Result<ObjectRead, StoreError>;

    /// S3: DeleteObject.
    async fn delete_object(&self, bucket: &str, key: DeleteKey) -> Result<Deleted, StoreError>;

    /// S3: DeleteObjects, for at most 1,000 keys. Returns one result for each key, in order. The
    /// outer error is for the request as a whole.
    async fn delete_objects(
        &self,
        bucket: &str,
        keys: Vec<DeleteKey>,
    ) -> Result<Vec<Result<Deleted, StoreError>>, StoreError>;

    /// Deletes the current object as DeleteObject would, if it `is_due` at the moment of the write.
    /// A key whose latest version is a delete marker has no current object.
    async fn expire_object(
        &self,
        bucket: &str,
        key: &Bytes,
        is_due: &IsDue<'_>,
    ) -> Result<Option<Deleted>, StoreError>;

    /// Permanently deletes a version or delete marker, if it `is_due` at the moment of the write.
    ///
    /// An `anchor` is a newer version that must still exist. The versions between the two are then
    /// not read: `is_due` gets the versions from the newest down to the anchor, followed by
    /// `version`.
    ///
    /// # Panics
    /// If the anchor is not newer than the version, or one of them is `null`.
    async fn expire_version(
        &self,
        bucket: &str,
        key: &Bytes,
        version: VersionId,
        anchor: Option<VersionId>,
        is_due: &IsVersionDue<'_>,
    ) -> Result<Option<Deleted>, StoreError>;

    /// S3: CopyObject.
    async fn copy_object(&self, copy: CopyObject) -> Result<Copied<ObjectInfo>, StoreError>;

    /// S3: PutObjectTagging, PutObjectAcl, PutObjectRetention, PutObjectLegalHold. Changes the
    /// metadata of a version, by default the latest. Its ID, order, bytes, ETag, checksum and
    /// Last-Modified stay the same.
    async fn revise(
        &self,
        bucket: &str,
        key: &Bytes,
        version: Option<VersionId>,
        revision: Revision,
    ) -> Result<ObjectInfo, StoreError>;

    /// Wraps the key of an encrypted object with the current version of its ring key. Returns
    /// `false` if there was nothing to do, as with SSE-C.
    async fn rewrap_object(
        &self,
        bucket: &str,
        key: &Bytes,
        version: Option<VersionId>,
    ) -> Result<bool, StoreError>;

    /// Returns the bucket's ID, and the given version or delete marker if it exists. If `version`
    /// is `None`, the key's latest version is read.
    async fn version_state(
        &self,
        bucket: &str,
        key: &Bytes,
        version: Option<VersionId>,
    ) -> Result<(BucketId, Option<LocalVersion>), StoreError>;

    /// Stores the replication status of a version that was sent with the metadata `sent`, unless
    /// the version has changed since or was deleted. This causes no event and is not replicated.
    async fn set_replication_status(
        &self,
        change: &VersionChange,
        destination: &str,
        sent: &ObjectMeta,
        status: ReplicationStatus,
    ) -> Result<(), StoreError>;

    /// S3: ListObjects, ListObjectsV2. A key whose latest version is a delete marker is left out.
    async fn list_objects(&self, list: ListObjects) -> Result<ObjectPage, StoreError>;

    /// S3: ListObjectVersions. The version marker of the next page is a position in the listing,
    /// and not always a version's ID. If a page ends at the version `null` of a key that has other
    /// versions, the marker is an ID that no version has.
    async fn list_versions(&self, list: ListVersions) -> Result<VersionPage, StoreError>;

    /// The sets among which a bucket's keys are divided, after a check against the registry.
    async fn bucket_sets(&self, name: &str) -> Result<BucketSets, StoreError>;

    /// As [`Self::list_versions`], for the keys of one set. The listings of all sets together can
    /// miss keys if [`BucketSets::epoch`] changes meanwhile.
    async fn list_versions_in(
        &self,
        set: u16,
        list: ListVersions,
    ) -> Result<VersionPage, StoreError>;

    /// S3: CreateMultipartUpload.
    async fn create_upload(&self, create: CreateUpload) -> Result<UploadInfo, StoreError>;

    /// Describes an unfinished upload. The gateway needs this for UploadPart.
    async fn upload(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
    ) -> Result<UploadInfo, StoreError>;

    /// The wrapped key of an upload, including a completed upload that is kept for retries of its
    /// completion. `None` if the upload is not encrypted or does not exist.
    async fn upload_envelope(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
    ) -> Result<Option<Envelope>, StoreError>;

    /// S3: UploadPart.
    async fn put_part(&self, put: PutPart, body: BoxBody) -> Result<PartInfo, StoreError>;

    /// S3: UploadPartCopy.
    async fn copy_part(
        &self,
        source: GetObject,
        put: PutPart,
    ) -> Result<Copied<PartInfo>, StoreError>;

    /// S3: ListParts, for the part numbers above `after`.
    async fn list_parts(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
        after: u16,
        limit: usize,
        customer_key: Option<Key>,
    ) -> Result<PartPage, StoreError>;

    /// Describes a part of an unfinished upload, and reads a range of it. S3 has no such operation.
    /// The read can break off once the upload is completed or aborted.
    async fn read_part(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
        number: u16,
        range: Range<u64>,
    ) -> Result<(PartInfo, ByteStream), StoreError>;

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
