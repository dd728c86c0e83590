//! Tests of the engine's own methods on in-memory drives, with injected faults.

mod admin;
mod clocks;
mod conditions;
mod faults;
mod filling;
mod full_drives;
mod healing;
mod holes;
mod lost_nodes;
mod medium_objects;
mod members;
mod moved;
mod node_loss;
mod objects;
mod offline;
mod pausing;
mod quarantine;
mod read_cache;
mod read_pipeline;
mod reads;
mod restarts;
mod set_actor;
mod slow_link;
mod small_ranges;
mod stop_check;
mod thin;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use holdfast_engine_api::{
    StoreError,
    api::{DeleteKey, GetObject, ObjectInfo, ObjectRead, PutObject, Wanted},
};
use holdfast_types::{DriveId, OperationId, RegisterKey};

use crate::{
    Engine,
    testing::{MemoryNode, body, bucket_stamp, cluster},
};

/// An engine and its nodes. The methods use a fixed bucket stamp and bypass the registry.
struct World {
    engine: Arc<Engine>,
    nodes: Vec<Arc<MemoryNode>>,
}

impl World {
    fn new(nodes: usize, drives: usize) -> Self {
        let (engine, nodes) = cluster(nodes, drives);
        Self { engine, nodes }
    }

    /// Every drive with its node.
    fn drives(&self) -> Vec<(Arc<MemoryNode>, DriveId)> {
        let each = |node: &Arc<MemoryNode>| {
            let of = |drive| (node.clone(), drive);
            node.drives().into_iter().map(of).collect::<Vec<_>>()
        };
        self.nodes.iter().flat_map(each).collect()
    }

    async fn put(&self, key: &str, bytes: &Bytes) -> Result<ObjectInfo, StoreError> {
        put(&self.engine, key, bytes).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        get(&self.engine, key, Wanted::Whole).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        let delete = DeleteKey { key: key.to_owned().into(), ..DeleteKey::default() };
        let client = self.engine.store.buckets.client_of("b");
        let objects = &self.engine.store.objects;
        objects.delete_under(&bucket_stamp().into(), &delete, &client).await.map(|_| ())
    }

    /// The operation that wrote a key's current entry.
    async fn operation(&self, key: &str) -> OperationId {
        let key = register(key);
        let set = self.engine.sets().of(&key);
        let read = set.read(bucket_stamp(), &key, None).await.expect("the set answers");
        read.expect("the key is there").entry.operation
    }

    /// Waits until batched settles and the remaining requests of acknowledged writes have arrived.
    async fn settle(&self) {
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    }
}

fn register(key: &str) -> RegisterKey {
    RegisterKey::object(bucket_stamp().id, key.as_bytes().to_vec())
}

async fn put(engine: &Engine, key: &str, bytes: &Bytes) -> Result<ObjectInfo, StoreError> {
    let length = Some(bytes.len() as u64);
    let put = PutObject { key: key.to_owned().into(), length, ..PutObject::default() };
    engine.store.objects.put_under(bucket_stamp(), put, body(bytes.clone())).await
}

async fn open(engine: &Engine, key: &str, wanted: Wanted) -> Result<ObjectRead, StoreError> {
    let get = GetObject { key: key.to_owned().into(), wanted, ..GetObject::default() };
    engine.store.objects.get_under(bucket_stamp().into(), &get).await
}

async fn get(engine: &Engine, key: &str, wanted: Wanted) -> Result<Bytes, StoreError> {
    let mut read = open(engine, key, wanted).await?;
    let mut bytes = BytesMut::new();
    while let Some(chunk) = read.body.next().await {
        bytes.extend_from_slice(&chunk?);
    }
    assert_eq!(bytes.len() as u64, read.range.end - read.range.start);
    Ok(bytes.freeze())
}
