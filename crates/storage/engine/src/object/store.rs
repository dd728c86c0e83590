//! The engine's implementation of [`ObjectStore`]. Most of its methods count the client's operation
//! for admission control, and then delegate to the module that does the work.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_crypt::{Envelope, Key};
use holdfast_engine_api::{
    ObjectMeta, ObjectStore, StoreError,
    api::{
        BoxBody, BucketInfo, BucketPage, BucketReport, BucketSets, ByteStream, CompleteUpload,
        Copied, CopyObject, CreateUpload, DeleteKey, Deleted, Document, GetObject, IsDue,
        IsVersionDue, ListObjects, ListUploads, ListVersions, ObjectInfo, ObjectPage, ObjectRead,
        PartInfo, PartPage, PutObject, PutPart, Replica, Revision, UploadInfo, UploadPage,
        VersionPage,
    },
    eviction::DelayedWrites,
    replication::{LocalVersion, ReplicationStatus, VersionChange},
    settings::{AuthorizationHook, BucketSettings, Edit},
};
use holdfast_macros::dyn_async;
use holdfast_types::{BucketId, ClusterLevel, OperationId, SetIndex, VersionId};

use crate::{
    body::admission::Admission,
    bucket::{Buckets, buckets_with_uploads, quota_usage, usage_of_all, usage_of_one},
    drives::cork,
    multipart::Uploads,
    set::backup_gate::BackupGate,
};

use super::{
    Objects,
    copy::Copies,
    document::{self, DocumentUpgrades},
    list::Lists,
    replica::Replicas,
    replica_delete::ReplicaRemoval,
    rewrap::rewrap,
    rewrite::revise,
    source,
};

/// Serves the operations on buckets, objects and uploads.
pub struct Store {
    pub(crate) admission: Arc<Admission>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) objects: Arc<Objects>,
    pub(crate) uploads: Arc<Uploads>,
    copies: Copies,
    lists: Lists,
    document_upgrades: Arc<DocumentUpgrades>,
}

impl Store {
    pub(crate) fn new(
        admission: Arc<Admission>,
        buckets: Arc<Buckets>,
        objects: Arc<Objects>,
        uploads: Arc<Uploads>,
    ) -> Self {
        Self::sharing(Arc::default(), admission, buckets, objects, uploads)
    }

    fn sharing(
        document_upgrades: Arc<DocumentUpgrades>,
        admission: Arc<Admission>,
        buckets: Arc<Buckets>,
        objects: Arc<Objects>,
        uploads: Arc<Uploads>,
    ) -> Self {
        let copies = Copies { objects: objects.clone(), uploads: uploads.clone() };
        let lists = Lists { buckets: buckets.clone(), only_set: None };
        Self { admission, buckets, objects, uploads, copies, lists, document_upgrades }
    }
}

#[dyn_async]
impl ObjectStore for Store {
    fn under(&self, hook: Arc<dyn AuthorizationHook>) -> Arc<dyn ObjectStore> {
        let buckets = Arc::new(self.buckets.under(hook));
        let sets = self.objects.sets.clone();
        let keys = self.objects.keys.clone();
        let objects = Arc::new(Objects { buckets: buckets.clone(), ..(*self.objects).clone() });
        let uploads = Arc::new(Uploads { sets, buckets: buckets.clone(), keys });
        let upgrades = self.document_upgrades.clone();
        Arc::new(Self::sharing(upgrades, self.admission.clone(), buckets, objects, uploads))
    }

    fn level(&self) -> ClusterLevel {
        self.objects.sets.level()
    }

    fn losses(&self) -> usize {
        self.objects.sets.losses()
    }

    async fn wait_until_writes_resume(&self) {
        // Every process reads the registry regularly. A process therefore learns first from the
        // registry's set that a backup has paused writes.
        let sets = &self.objects.sets;
        if let Ok(set) = sets.at(sets.registry_index()) {
            BackupGate(set).wait_until_writes_resume().await;
        }
    }

    async fn require_level(
        &self,
        level: ClusterLevel,
        feature: &'static str,
    ) -> Result<(), StoreError> {
        self.objects.sets.require_level(level, feature).await
    }

    async fn settings(&self, name: &str) -> Result<Arc<BucketSettings>, StoreError> {
        let _in_flight = self.admission.operation();
        self.buckets.settings_in_force(name).await.map(Arc::new)
    }

    async fn known_settings(&self, name: &str) -> Result<Arc<BucketSettings>, StoreError> {
        let _in_flight = self.admission.operation();
        Ok(self.buckets.live(name).await?.settings)
    }

    async fn recent_settings(&self, name: &str) -> Result<Arc<BucketSettings>, StoreError> {
        let _in_flight = self.admission.operation();
        Ok(self.buckets.recent(name).await?.settings)
    }

    async fn newest_settings(&self, name: &str) -> Result<Arc<BucketSettings>, StoreError> {
        let _in_flight = self.admission.operation();
        Ok(self.buckets.newest(name).await?.settings)
    }

    async fn configure(&self, name: &str, edit: &Edit<'_>) -> Result<(), StoreError> {
        let _in_flight = self.admission.operation();
        self.buckets.configure(name, edit).await.map_err(conflict_as_overload)
    }

    async fn document(&self, name: &str, known: OperationId) -> Result<Document, StoreError> {
        document::read(&self.objects, &self.document_upgrades, name, known).await
    }

    async fn replace_document(
        &self,
        name: &str,
        from: OperationId,
        bytes: Bytes,
    ) -> Result<bool, StoreError> {
        let _in_flight = self.admission.operation();
        document::replace(&self.objects, name, from, bytes).await.map_err(conflict_as_overload)
    }

    async fn create_bucket_with(
        &self,
        name: &str,
        location: &str,
        settings: BTreeMap<String, String>,
    ) -> Result<BucketInfo, StoreError> {
        let _in_flight = self.admission.operation();
        self.buckets.create_with(name, location, settings).await.map_err(conflict_as_overload)
    }

    async fn bucket(&self, name: &str) -> Result<BucketInfo, StoreError> {
        let _in_flight = self.admission.operation();
        self.buckets.head(name).await
    }

    async fn delete_bucket(&self, name: &str) -> Result<(), StoreError> {
        let _in_flight = self.admission.operation();
        self.buckets.delete(name).await.map_err(conflict_as_overload)
    }

    async fn list_buckets(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<BucketPage, StoreError> {
        let _in_flight = self.admission.operation();
        self.buckets.list(prefix, after, limit).await
    }

    async fn usage(&self) -> Result<BTreeMap<String, BucketReport>, StoreError> {
        usage_of_all(&self.buckets).await
    }

    async fn bucket_usage(&self, name: &str) -> Result<BucketReport, StoreError> {
        usage_of_one(&self.buckets, name).await
    }

    async fn quota_usage(&self, name: &str, enough: u64) -> Result<u64, StoreError> {
        quota_usage(&self.buckets, name, enough).await
    }

    async fn take_crowded_buckets(&self) -> BTreeMap<String, DelayedWrites> {
        self.buckets.crowded.take().await
    }

    async fn buckets_with_uploads(&self) -> Result<Vec<String>, StoreError> {
        buckets_with_uploads(&self.buckets).await
    }

    async fn put_object(
        &self,
        mut put: PutObject,
        body: BoxBody,
    ) -> Result<ObjectInfo, StoreError> {
        let _in_flight = self.admission.object_operation();
        if let Some(replica) = put.replica.take() {
            return Box::pin(Replicas(&self.objects).put(put, &replica, body)).await;
        }
        self.objects.put(put, body).await
    }

    async fn put_replica_marker(
        &self,
        bucket: &str,
        key: &Bytes,
        replica: &Replica,
    ) -> Result<(), StoreError> {
        let _in_flight = self.admission.operation();
        Replicas(&self.objects).put_marker(bucket, key, replica).await
    }

    async fn delete_replica(
        &self,
        bucket: &str,
        key: &Bytes,
        replica: &Replica,
    ) -> Result<Deleted, StoreError> {
        let _in_flight = self.admission.operation();
        ReplicaRemoval { objects: &self.objects, bucket, key, replica }.run().await
    }

    async fn head_object(&self, get: GetObject) -> Result<ObjectRead, StoreError> {
        let _in_flight = self.admission.object_operation();
        self.objects.head(&get).await
    }

    async fn get_object(&self, get: GetObject) -> Result<ObjectRead, StoreError> {
        let _in_flight = self.admission.object_operation();
        self.objects.get(&get).await
    }

    async fn delete_object(&self, bucket: &str, key: DeleteKey) -> Result<Deleted, StoreError> {
        let _in_flight = self.admission.operation();
        self.objects.delete(bucket, &key).await
    }

    async fn delete_objects(
        &self,
        bucket: &str,
        keys: Vec<DeleteKey>,
    ) -> Result<Vec<Result<Deleted, StoreError>>, StoreError> {
        let _in_flight = self.admission.operation();
        self.objects.delete_many(bucket, keys).await
    }

    async fn expire_object(
        &self,
        bucket: &str,
        key: &Bytes,
        is_due: &IsDue<'_>,
    ) -> Result<Option<Deleted>, StoreError> {
        let _in_flight = self.admission.operation();
        self.objects.expire(bucket, key, is_due).await
    }

    async fn expire_version(
        &self,
        bucket: &str,
        key: &Bytes,
        version: VersionId,
        anchor: Option<VersionId>,
        is_due: &IsVersionDue<'_>,
    ) -> Result<Option<Deleted>, StoreError> {
        let _in_flight = self.admission.operation();
        self.objects.expire_version(bucket, key, version, anchor, is_due).await
    }

    async fn in_one_batch(&self, work: BoxFuture<'_, ()>) {
        cork::gathered(work).await;
    }

    async fn copy_object(&self, copy: CopyObject) -> Result<Copied<ObjectInfo>, StoreError> {
        let _in_flight = self.admission.operation();
        self.copies.copy(copy).await
    }

    async fn revise(
        &self,
        bucket: &str,
        key: &Bytes,
        version: Option<VersionId>,
        revision: Revision,
    ) -> Result<ObjectInfo, StoreError> {
        let _in_flight = self.admission.operation();
        revise(&self.objects, (bucket, key), version, &revision).await
    }

    async fn rewrap_object(
        &self,
        bucket: &str,
        key: &Bytes,
        version: Option<VersionId>,
    ) -> Result<bool, StoreError> {
        let _in_flight = self.admission.operation();
        rewrap(&self.objects, (bucket, key), version).await
    }

    async fn version_state(
        &self,
        bucket: &str,
        key: &Bytes,
        version: Option<VersionId>,
    ) -> Result<(BucketId, Option<LocalVersion>), StoreError> {
        let _in_flight = self.admission.operation();
        source::version_state(&self.objects, (bucket, key), version).await
    }

    async fn set_replication_status(
        &self,
        change: &VersionChange,
        destination: &str,
        sent: &ObjectMeta,
        status: ReplicationStatus,
    ) -> Result<(), StoreError> {
        source::set_status(&self.objects, change, destination, sent, status).await
    }

    async fn list_objects(&self, list: ListObjects) -> Result<ObjectPage, StoreError> {
        let _in_flight = self.admission.operation();
        self.lists.objects(&list).await
    }

    async fn list_versions(&self, list: ListVersions) -> Result<VersionPage, StoreError> {
        let _in_flight = self.admission.operation();
        self.lists.versions(&list).await
    }

    async fn bucket_sets(&self, name: &str) -> Result<BucketSets, StoreError> {
        let _in_flight = self.admission.operation();
        let live = self.buckets.newest(name).await?;
        let sets = self.buckets.sets_of(&live).iter().map(|set| set.index().0).collect();
        Ok(BucketSets { sets, epoch: live.stamp.epoch.0 })
    }

    async fn list_versions_in(
        &self,
        set: u16,
        list: ListVersions,
    ) -> Result<VersionPage, StoreError> {
        let _in_flight = self.admission.operation();
        let only_set = Some(self.objects.sets.at(SetIndex(set))?.clone());
        Lists { buckets: self.buckets.clone(), only_set }.versions(&list).await
    }

    async fn create_upload(&self, create: CreateUpload) -> Result<UploadInfo, StoreError> {
        let _in_flight = self.admission.operation();
        self.uploads.create(create).await
    }

    async fn upload(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
    ) -> Result<UploadInfo, StoreError> {
        let _in_flight = self.admission.operation();
        self.uploads.info(bucket, key, upload).await
    }

    async fn upload_envelope(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
    ) -> Result<Option<Envelope>, StoreError> {
        let _in_flight = self.admission.operation();
        self.uploads.envelope(bucket, key, upload).await
    }

    async fn put_part(&self, put: PutPart, body: BoxBody) -> Result<PartInfo, StoreError> {
        let _in_flight = self.admission.object_operation();
        self.uploads.put_part(put, body).await
    }

    async fn copy_part(
        &self,
        source: GetObject,
        put: PutPart,
    ) -> Result<Copied<PartInfo>, StoreError> {
        let _in_flight = self.admission.operation();
        self.copies.copy_part(source, put).await
    }

    async fn list_parts(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
        after: u16,
        limit: usize,
        customer_key: Option<Key>,
    ) -> Result<PartPage, StoreError> {
        let _in_flight = self.admission.operation();
        self.uploads.list_parts(bucket, key, upload, after, limit, customer_key).await
    }

    async fn read_part(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
        number: u16,
        range: Range<u64>,
    ) -> Result<(PartInfo, ByteStream), StoreError> {
        let _in_flight = self.admission.operation();
        self.uploads.read_part(bucket, key, upload, number, range).await
    }

    async fn list_uploads(&self, list: ListUploads) -> Result<UploadPage, StoreError> {
        let _in_flight = self.admission.operation();
        self.lists.uploads(&list).await
    }

    async fn complete_upload(&self, complete: CompleteUpload) -> Result<ObjectInfo, StoreError> {
        let _in_flight = self.admission.operation();
        let outcome = self.uploads.complete(&complete).await;
        if let (Err(StoreError::PreconditionFailed { .. }), Some(replica)) =
            (&outcome, &complete.replica)
        {
            Replicas(&self.objects).merge(&complete.bucket, &complete.key, replica, None).await?;
        }
        outcome
    }

    async fn abort_upload(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
    ) -> Result<(), StoreError> {
        let _in_flight = self.admission.operation();
        self.uploads.abort(bucket, key, upload).await
    }
}

/// Reports a conflict with concurrent changes of a bucket or document as overload. The client set
/// no condition that could conflict, and standard clients retry `SlowDown`.
fn conflict_as_overload(error: StoreError) -> StoreError {
    match error {
        StoreError::ConditionalConflict => StoreError::Overloaded {
            message: "too many concurrent requests for the bucket interfered".to_owned(),
        },
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Many concurrent requests for a bucket cause a retryable error, not 409
    /// `ConditionalRequestConflict`.
    #[test]
    fn an_overtaken_request_may_repeat() {
        let busy = conflict_as_overload(StoreError::ConditionalConflict);
        assert!(matches!(busy, StoreError::Overloaded { .. }), "{busy:?}");
        assert_eq!(conflict_as_overload(StoreError::NoSuchVersion), StoreError::NoSuchVersion);
    }
}
