//! Versions whose bodies are in a tier. The tier here is one body in memory.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{ByteStream, CopyObject, GetObject, Revision},
    remote_body::{BodyChange, BodyExchange, FoundBody, RemoteBody, RemoteBodyReader, VersionName},
};
use holdfast_macros::dyn_async;
use holdfast_types::VersionId;

use super::{pattern, put_object, read_whole, with_bucket};
use crate::{Engine, testing::MemoryNode};

const SIZE: u64 = 900_000;

struct OneBody(Bytes);

impl OneBody {
    fn stream(&self, range: Range<u64>) -> ByteStream {
        stream::iter([Ok(self.0.slice(range.start as usize..range.end as usize))]).boxed()
    }
}

#[dyn_async]
impl RemoteBodyReader for OneBody {
    async fn open(
        &self,
        _: &VersionName,
        _: &RemoteBody,
        range: Range<u64>,
    ) -> Result<ByteStream, StoreError> {
        Ok(self.stream(range))
    }
}

fn remote() -> RemoteBody {
    RemoteBody { tier: "WARM".to_owned(), stored_bytes: SIZE, ..RemoteBody::default() }
}

async fn find(engine: &Engine) -> Box<dyn FoundBody> {
    let name = VersionName { bucket: "b".to_owned(), key: "k".into(), version: VersionId::NULL };
    engine.find(&name).await.unwrap().expect("it is there")
}

/// The shards on all drives, once the old ones are freed.
async fn shards(nodes: &[Arc<MemoryNode>]) -> usize {
    tokio::time::sleep(Duration::from_secs(2)).await;
    let of = |node: &Arc<MemoryNode>| node.with_drive(node.drives()[0], |it| it.shard_count());
    nodes.iter().map(of).sum()
}

async fn moved_object() -> (Arc<Engine>, Vec<Arc<MemoryNode>>, Arc<OneBody>) {
    let (engine, nodes) = with_bucket().await;
    let tier = Arc::new(OneBody(pattern(1, SIZE as usize)));
    engine.attach_remote_bodies(Arc::<OneBody>::downgrade(&tier));
    put_object(&engine, "k", tier.0.clone(), None).await.unwrap();
    assert_eq!(find(&engine).await.change(BodyChange::Release(remote())).await, Ok(true));
    (engine, nodes, tier)
}

#[tokio::test(start_paused = true)]
async fn a_moved_version_keeps_its_usage_and_comes_back_in_pieces() {
    let (engine, nodes, tier) = moved_object().await;
    assert_eq!(shards(&nodes).await, 0);
    for range in [0..400_000, 400_000..800_000, 800_000..SIZE] {
        let tags = Revision::Tags([("at".to_owned(), range.start.to_string())].into());
        engine.store.revise("b", &"k".into(), None, tags).await.unwrap();
        assert!(read_whole(&engine, "k").await == tier.0);
        assert_eq!(engine.store.bucket_usage("b").await.unwrap().usage.bytes, SIZE);
        let found = find(&engine).await;
        assert_eq!(found.state().local_bytes, range.start);
        let length = range.end - range.start;
        let bytes = tier.stream(range);
        let append = BodyChange::Append { remote: remote(), bytes, length };
        assert_eq!(found.change(append).await, Ok(true));
    }
    let body = tier.0.clone();
    drop(tier);
    assert!(read_whole(&engine, "k").await == body, "a restored copy needs no tier");
    assert_eq!(find(&engine).await.change(BodyChange::Release(remote())).await, Ok(true));
    engine.store.uploads.clean_up().await.unwrap();
    assert_eq!(shards(&nodes).await, 0, "no staged part is left");
}

/// INV-TIER-1 and INV-TIER-3: a stalled transition fails after an overwrite, and after a seal.
#[tokio::test(start_paused = true)]
async fn only_the_write_that_was_found_is_released() {
    let (engine, _nodes) = with_bucket().await;
    put_object(&engine, "k", pattern(1, SIZE as usize), None).await.unwrap();
    let overwritten = find(&engine).await;
    put_object(&engine, "k", pattern(2, SIZE as usize), None).await.unwrap();
    assert_eq!(overwritten.change(BodyChange::Release(remote())).await, Ok(false));
    let sealed = find(&engine).await;
    find(&engine).await.seal().await.unwrap();
    assert_eq!(sealed.change(BodyChange::Release(remote())).await, Ok(false));
    assert!(read_whole(&engine, "k").await == pattern(2, SIZE as usize));
}

#[tokio::test(start_paused = true)]
async fn a_copy_onto_itself_leaves_the_tier() {
    let (engine, nodes, tier) = moved_object().await;
    let source = GetObject { bucket: "b".to_owned(), key: "k".into(), ..GetObject::default() };
    let bucket = source.bucket.clone();
    let key = source.key.clone();
    let copy = CopyObject { source, bucket, key, replace_metadata: true, ..CopyObject::default() };
    assert_eq!(engine.store.copy_object(copy).await.unwrap().target.meta.remote, None);
    assert_eq!(shards(&nodes).await, 4);
    assert!(read_whole(&engine, "k").await == tier.0);
}
