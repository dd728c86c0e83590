//! A store that lets the gateway run without an engine. Every bucket exists, all buckets share
//! their settings, and every key has the metadata of the last upload.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use holdfast_crypt::{Envelope, Key};
use holdfast_engine_api::{
    ObjectMeta, ObjectStore, StoreError,
    api::*,
    conditions::check_read,
    eviction::DelayedWrites,
    replication::{LocalVersion, ReplicationStatus, VersionChange},
    settings::{AuthorizationHook, BucketSettings, Edit},
};
use holdfast_macros::dyn_async;
use holdfast_types::{BucketId, ClusterLevel, OperationId, VersionId};
use parking_lot::Mutex;

type Result<T> = std::result::Result<T, StoreError>;

#[derive(Clone, Default)]
pub(crate) struct StubStore {
    pub(crate) settings: Arc<Mutex<BucketSettings>>,
    /// The buckets in which an object was written.
    pub(crate) written: Arc<Mutex<Vec<String>>>,
    meta: Arc<Mutex<ObjectMeta>>,
    documents: Arc<Mutex<BTreeMap<String, Document>>>,
    hook: Option<Arc<dyn AuthorizationHook>>,
}

impl StubStore {
    fn current(&self) -> Arc<BucketSettings> {
        Arc::new(self.settings.lock().clone())
    }

    fn info(&self) -> ObjectInfo {
        ObjectInfo { version: VersionId::NULL, meta: self.meta.lock().clone() }
    }

    async fn authorize(&self, bucket: &str) -> Result<Arc<BucketSettings>> {
        let settings = self.current();
        if let Some(hook) = &self.hook {
            hook.check(bucket, &settings).await?;
        }
        Ok(settings)
    }

    async fn edit(&self, bucket: &str, edit: &Edit<'_>) -> Result<()> {
        let mut settings = BucketSettings::clone(&*self.authorize(bucket).await?);
        edit(&mut settings.texts)?;
        settings.id.0 += 1;
        *self.settings.lock() = settings;
        Ok(())
    }

    /// A body that ends without an error has its declared length, and its metadata can be stored.
    async fn put(&self, put: PutObject, mut body: BoxBody) -> Result<ObjectInfo> {
        self.authorize(&put.bucket).await?;
        let mut meta = ObjectMeta::from(put.attributes);
        while let Some(chunk) = body.try_next().await? {
            meta.size += chunk.len() as u64;
        }
        assert_eq!(put.length.unwrap_or(meta.size), meta.size);
        BodyDigest { etag: meta.etag, checksum: meta.checksum } = body.digest();
        meta.modified_micros = 1_700_000_000_000_000;
        assert_eq!(ObjectMeta::from_bytes(&meta.to_bytes()).expect("it is readable"), meta);
        *self.meta.lock() = meta;
        self.written.lock().push(put.bucket);
        Ok(self.info())
    }

    async fn get(&self, get: GetObject) -> Result<ObjectRead> {
        self.authorize(&get.bucket).await?;
        let info = self.info();
        check_read(&get.conditions, &info.meta)?;
        if info.meta.size == 0 {
            return Err(StoreError::NoSuchKey { delete_marker: None });
        }
        let body = Box::pin(stream::iter([Ok(Bytes::from(vec![0; info.meta.size as usize]))]));
        Ok(ObjectRead { range: 0..info.meta.size, info, body })
    }
}

fn bucket(name: &str) -> Result<BucketInfo> {
    let name = name.to_owned();
    Ok(BucketInfo { id: BucketId(1), name, created_micros: 0, location: String::new() })
}

fn upload(create: CreateUpload) -> Result<UploadInfo> {
    Ok(UploadInfo {
        key: create.key,
        upload: OperationId(1),
        created_micros: 0,
        checksum_algorithm: create.checksum_algorithm,
        checksum_composite: create.checksum_composite,
        attributes: create.attributes,
        envelope: None,
        replica: create.replica,
    })
}

/// Implements the trait from a table of its fallible methods.
macro_rules! implement_store {
    ($self:ident; $($name:ident($($arguments:tt)*) -> $output:ty = $body:expr;)*) => {
        #[dyn_async]
        impl ObjectStore for StubStore {
            fn under(&self, hook: Arc<dyn AuthorizationHook>) -> Arc<dyn ObjectStore> {
                Arc::new(Self { hook: Some(hook), ..self.clone() })
            }

            fn level(&self) -> ClusterLevel {
                ClusterLevel::NEWEST
            }

            fn losses(&self) -> usize {
                0
            }

            async fn wait_until_writes_resume(&self) {}

            async fn take_crowded_buckets(&self) -> BTreeMap<String, DelayedWrites> {
                std::future::pending().await
            }

            $(async fn $name(&$self, $($arguments)*) -> Result<$output> { $body })*
        }
    };
}

implement_store! {
    self;
    require_level(_: ClusterLevel, _: &'static str) -> () = Ok(());
    create_bucket_with(name: &str, _: &str, _: BTreeMap<String, String>) -> BucketInfo =
        bucket(name);
    bucket(name: &str) -> BucketInfo = bucket(name);
    settings(name: &str) -> Arc<BucketSettings> = self.authorize(name).await;
    known_settings(_: &str) -> Arc<BucketSettings> = Ok(self.current());
    recent_settings(_: &str) -> Arc<BucketSettings> = Ok(self.current());
    newest_settings(_: &str) -> Arc<BucketSettings> = Ok(self.current());
    configure(name: &str, edit: &Edit<'_>) -> () = self.edit(name, edit).await;
    document(name: &str, _: OperationId) -> Document =
        Ok(self.documents.lock().get(name).cloned().unwrap_or(Document::Absent));
    replace_document(name: &str, from: OperationId, bytes: Bytes) -> bool = {
        let document = Document::Changed(OperationId(from.0 + 1), bytes);
        self.documents.lock().insert(name.to_owned(), document);
        Ok(true)
    };
    delete_bucket(_: &str) -> () = Ok(());
    list_buckets(_: &str, _: &str, _: usize) -> BucketPage = Ok(BucketPage::default());
    usage() -> BTreeMap<String, BucketReport> = Ok(BTreeMap::new());
    bucket_usage(name: &str) -> BucketReport =
        Err(StoreError::NoSuchBucket { bucket: name.to_owned() });
    quota_usage(_: &str, _: u64) -> u64 = Ok(0);
    buckets_with_uploads() -> Vec<String> = Ok(Vec::new());
    put_object(put: PutObject, body: BoxBody) -> ObjectInfo = self.put(put, body).await;
    bucket_sets(_: &str) -> BucketSets = Ok(BucketSets::default());
    list_versions_in(_: u16, _: ListVersions) -> VersionPage = Ok(VersionPage::default());
    put_replica_marker(_: &str, _: &Bytes, _: &Replica) -> () = Ok(());
    delete_replica(_: &str, _: &Bytes, _: &Replica) -> Deleted = Ok(Deleted::default());
    head_object(get: GetObject) -> ObjectRead = self.get(get).await;
    get_object(get: GetObject) -> ObjectRead = self.get(get).await;
    delete_object(_: &str, _: DeleteKey) -> Deleted = Ok(Deleted::default());
    delete_objects(_: &str, keys: Vec<DeleteKey>) -> Vec<Result<Deleted>> =
        Ok(keys.iter().map(|_| Ok(Deleted::default())).collect());
    expire_object(_: &str, _: &Bytes, _: &IsDue<'_>) -> Option<Deleted> = Ok(None);
    expire_version(_: &str, _: &Bytes, _: VersionId, _: Option<VersionId>, _: &IsVersionDue<'_>)
        -> Option<Deleted> = Ok(None);
    copy_object(_: CopyObject) -> Copied<ObjectInfo> =
        Ok(Copied { target: self.info(), source_version: VersionId::NULL });
    revise(_: &str, _: &Bytes, _: Option<VersionId>, _: Revision) -> ObjectInfo = Ok(self.info());
    rewrap_object(_: &str, _: &Bytes, _: Option<VersionId>) -> bool = Ok(false);
    version_state(_: &str, _: &Bytes, _: Option<VersionId>) -> (BucketId, Option<LocalVersion>) =
        Ok((BucketId(1), None));
    set_replication_status(_: &VersionChange, _: &str, _: &ObjectMeta, _: ReplicationStatus)
        -> () = Ok(());
    list_objects(_: ListObjects) -> ObjectPage = Ok(ObjectPage::default());
    list_versions(_: ListVersions) -> VersionPage = Ok(VersionPage::default());
    create_upload(create: CreateUpload) -> UploadInfo = upload(create);
    upload(_: &str, _: &[u8], _: OperationId) -> UploadInfo = upload(CreateUpload::default());
    upload_envelope(_: &str, _: &[u8], _: OperationId) -> Option<Envelope> = Ok(None);
    put_part(_: PutPart, _: BoxBody) -> PartInfo = Err(StoreError::NoSuchUpload);
    copy_part(_: GetObject, _: PutPart) -> Copied<PartInfo> = Err(StoreError::NoSuchUpload);
    list_parts(_: &str, _: &[u8], _: OperationId, _: u16, _: usize, _: Option<Key>) -> PartPage =
        Err(StoreError::NoSuchUpload);
    read_part(_: &str, _: &[u8], _: OperationId, _: u16, _: Range<u64>) -> (PartInfo, ByteStream) =
        Err(StoreError::NoSuchUpload);
    list_uploads(_: ListUploads) -> UploadPage = Ok(UploadPage::default());
    complete_upload(_: CompleteUpload) -> ObjectInfo = Ok(self.info());
    abort_upload(_: &str, _: &[u8], _: OperationId) -> () = Ok(());
}
