//! [`CachedDocument`] with a counter as its content.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    cached_document::{CachedDocument, DocumentOwner},
};
use holdfast_types::seam::ManualClock;

use super::{down, with_bucket};
use crate::Engine;

struct Counter {
    store: Arc<dyn ObjectStore>,
    document: CachedDocument<u8>,
    decodes: AtomicUsize,
}

impl Counter {
    fn new(engine: &Engine) -> Self {
        let document = CachedDocument::new("counter", Arc::new(ManualClock::at(1)));
        Self { store: engine.store.clone(), document, decodes: AtomicUsize::new(0) }
    }

    async fn increment(&self) {
        let add = |count: &mut u8| {
            *count += 1;
            Ok::<_, StoreError>(())
        };
        self.document.change(self, add).await.unwrap();
    }
}

impl DocumentOwner<u8> for Counter {
    fn store(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        Ok(self.store.clone())
    }

    async fn decode(&self, bytes: Option<Bytes>) -> Result<u8, StoreError> {
        self.decodes.fetch_add(1, Relaxed);
        Ok(bytes.map_or(0, |bytes| bytes[0]))
    }

    async fn encode(&self, count: &u8) -> Result<Vec<u8>, StoreError> {
        Ok(vec![*count])
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_are_all_kept_and_a_version_is_decoded_once() {
    let (engine, _nodes) = with_bucket().await;
    let writers: Vec<_> = (0..8).map(|_| Counter::new(&engine)).collect();
    join_all(writers.iter().map(Counter::increment)).await;
    let reader = Counter::new(&engine);
    for _ in 0..3 {
        assert_eq!(reader.document.read(&reader).await.unwrap().content, 8);
    }
    assert_eq!(reader.decodes.load(Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_only_a_fresh_enough_copy_is_returned() {
    let (engine, nodes) = with_bucket().await;
    let counter = Counter::new(&engine);
    counter.increment().await;
    let read_at = counter.document.read(&counter).await.unwrap().read_micros;
    nodes.iter().for_each(|node| down(node, true));
    assert!(counter.document.read(&counter).await.is_err());
    assert!(counter.document.read_since(&counter, read_at + 1).await.is_err());
    assert_eq!(counter.document.read_since(&counter, read_at).await.unwrap().content, 1);
}
