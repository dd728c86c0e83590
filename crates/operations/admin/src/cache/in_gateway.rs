//! How a gateway warms: it reads the plan and writes its report itself, and fetches shards.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_disk_cache::CachedBody;
use holdfast_engine::{Engine, StoredObject};
use holdfast_engine_api::StoreError;
use holdfast_jobs::WorkerError;
use holdfast_macros::dyn_async;
use holdfast_types::seam::Clock;

use super::{
    documents::{CacheDocuments, MachineReport, WarmRequest},
    source::{SourceObject, WarmSource},
    target::{OBJECTS_MAX, TargetKeys},
};

/// Where a gateway gets its requests and their data.
pub struct EngineSource {
    engine: Arc<Engine>,
    documents: CacheDocuments,
}

impl EngineSource {
    /// The source of a gateway with this engine.
    #[must_use]
    pub fn new(engine: Arc<Engine>, clock: Arc<dyn Clock>) -> Self {
        Self { documents: CacheDocuments::new(engine.store.clone(), clock), engine }
    }
}

#[dyn_async]
impl WarmSource for EngineSource {
    async fn requests(&self, name: &str) -> Result<Option<Vec<WarmRequest>>, WorkerError> {
        let plan = self.documents.plan().await?;
        Ok(Some(plan.requests_for(name, self.documents.now_seconds()).cloned().collect()))
    }

    async fn report(&self, report: MachineReport) -> Result<(), WorkerError> {
        Ok(self.documents.record(report).await?)
    }

    fn pause_min(&self) -> Duration {
        Duration::from_secs(5)
    }

    async fn keys(&self, request: &WarmRequest) -> Result<TargetKeys, String> {
        request.target.keys(&*self.engine.store, OBJECTS_MAX).await.map_err(|it| it.to_string())
    }

    async fn open(&self, bucket: &str, key: &str) -> Result<Option<Box<dyn SourceObject>>, String> {
        match self.engine.stored_object(bucket, &Bytes::from(key.to_owned())).await {
            Ok(object) => Ok(Some(Box::new(object))),
            Err(StoreError::NoSuchKey { .. }) => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }
}

#[dyn_async]
impl SourceObject for StoredObject {
    fn bodies(&self) -> Vec<CachedBody> {
        self.cacheable_bodies()
    }

    async fn fetch(
        &self,
        body: CachedBody,
        stripes: Range<u64>,
    ) -> Result<Vec<Vec<Bytes>>, String> {
        self.fetch_stripes(body, stripes).await.map_err(|error| error.to_string())
    }
}
