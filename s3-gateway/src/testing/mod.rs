//! An [`ObjectStore`] in memory. Tests of the gateway use it in place of a cluster, and it shows what the trait means.
//! It has one lock, no durability and no bounds.
//!
//! | module | holds |
//! |---|---|
//! | `store` | the operations |
//! | `uploads` | multipart uploads |
//! | `select` | conditions, ranges, roll-up: pure |

mod select;
mod store;
mod uploads;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use futures::StreamExt;
use holdfast_engine::{
    StoreError,
    api::{BodyDigest, BoxBody, BucketInfo, CompletedPart, ObjectInfo, UploadInfo},
    meta::{ObjectMeta, PartMeta},
    settings::{BucketSettings, Terms},
};
use holdfast_types::{
    OperationId,
    seam::{Clock, Random},
};

/// A store that forgets everything with the process.
#[derive(Clone)]
pub struct MemoryStore {
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    buckets: Arc<Mutex<BTreeMap<String, StoredBucket>>>,
    documents: Arc<Mutex<BTreeMap<String, (OperationId, Bytes)>>>,
    terms: Option<Arc<dyn Terms>>,
}

/// Bytes as they came.
type Chunks = Vec<Bytes>;

#[derive(Clone)]
struct StoredObject {
    meta: ObjectMeta,
    body: Chunks,
}

struct StoredPart {
    meta: PartMeta,
    modified_micros: u64,
    body: Chunks,
}

struct StoredUpload {
    info: UploadInfo,
    parts: BTreeMap<u16, StoredPart>,
}

struct StoredBucket {
    info: BucketInfo,
    settings: Arc<BucketSettings>,
    objects: BTreeMap<Bytes, StoredObject>,
    uploads: BTreeMap<(Bytes, OperationId), StoredUpload>,
    /// Responses that were given. Completing an upload again with the same parts succeeds again.
    completed: BTreeMap<OperationId, (Vec<CompletedPart>, ObjectInfo)>,
}

impl MemoryStore {
    /// An empty store.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, random: Arc<dyn Random>) -> Self {
        Self { clock, random, buckets: Arc::default(), documents: Arc::default(), terms: None }
    }

    fn buckets(&self) -> MutexGuard<'_, BTreeMap<String, StoredBucket>> {
        self.buckets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn documents(&self) -> MutexGuard<'_, BTreeMap<String, (OperationId, Bytes)>> {
        self.documents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails when the request's terms do not allow it in a bucket that is there.
    async fn check(&self, name: &str) -> Result<(), StoreError> {
        let settings = self.buckets().get(name).map(|bucket| bucket.settings.clone());
        match (&self.terms, &settings) {
            (Some(terms), Some(settings)) => terms.check(name, settings).await,
            _ => Ok(()),
        }
    }

    /// Does something with a bucket, under the lock.
    fn with<T>(
        &self,
        name: &str,
        act: impl FnOnce(&mut StoredBucket) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        match self.buckets().get_mut(name) {
            Some(bucket) => act(bucket),
            None => Err(StoreError::NoSuchBucket { bucket: name.to_owned() }),
        }
    }

    fn now(&self) -> u64 {
        self.clock.wall_micros()
    }
}

impl StoredBucket {
    fn object(&self, key: &[u8]) -> Result<&StoredObject, StoreError> {
        self.objects.get(key).ok_or(StoreError::NoSuchKey { delete_marker: false })
    }

    fn upload(&mut self, key: &[u8], id: OperationId) -> Result<&mut StoredUpload, StoreError> {
        let place = (Bytes::copy_from_slice(key), id);
        self.uploads.get_mut(&place).ok_or(StoreError::NoSuchUpload)
    }
}

/// Reads a whole body.
async fn drain(mut body: BoxBody) -> Result<(Chunks, u64, BodyDigest), StoreError> {
    let (mut chunks, mut size) = (Chunks::new(), 0);
    while let Some(bytes) = body.next().await {
        let bytes = bytes?;
        size += bytes.len() as u64;
        chunks.push(bytes);
    }
    let digest = body.digest();
    Ok((chunks, size, digest))
}
