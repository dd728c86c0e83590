//! The space of a multipart object is freed when the object is overwritten.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::{ObjectStore, StoreError};
use tokio::time::sleep;

use super::{
    down,
    multipart::{at, completion, create, part},
    pattern, put_object, read_whole, with_bucket,
};
use crate::{Engine, set::draft::Draft, testing::MemoryNode};

async fn upload(engine: &Engine, key: &str, seed: u8) {
    let upload = create(engine, key).await;
    let named = vec![part(engine, &upload, 1, pattern(seed.into(), 64)).await.unwrap()];
    engine.store.complete_upload(completion(&upload, named)).await.unwrap();
}

/// The shards on the first node's drive.
fn shards(nodes: &[Arc<MemoryNode>]) -> usize {
    nodes[0].with_drive(nodes[0].drives()[0], |drive| drive.shard_count())
}

/// Regression: parts were matched with the object by their number alone, so that an upload which
/// was replaced before its parts were released kept them for ever.
#[tokio::test(start_paused = true)]
async fn uploads_in_quick_succession_leave_one_object() {
    let (engine, nodes) = with_bucket().await;
    for seed in 0..5 {
        upload(&engine, "checkpoint", seed).await;
    }
    sleep(Duration::from_secs(5)).await;
    assert_eq!(shards(&nodes), 1);
    assert_eq!(read_whole(&engine, "checkpoint").await, pattern(4, 64));
}

#[tokio::test(start_paused = true)]
async fn the_next_upload_frees_the_previous_one_while_a_drive_is_offline() {
    let (engine, nodes) = with_bucket().await;
    down(&nodes[3], true);
    for seed in 0..3 {
        upload(&engine, "checkpoint", seed).await;
        sleep(Duration::from_secs(5)).await;
        assert_eq!(shards(&nodes), 1, "after upload {seed}");
        // The upload's own retries end meanwhile.
        sleep(Duration::from_secs(1800)).await;
    }
    assert_eq!(read_whole(&engine, "checkpoint").await, pattern(2, 64));
}

#[tokio::test(start_paused = true)]
async fn the_sweep_continues_after_an_upload_that_fails() {
    let (engine, nodes) = with_bucket().await;
    let damaged = create(&engine, "a").await;
    part(&engine, &damaged, 1, pattern(1, 64)).await.unwrap();
    let at = at(&engine, &damaged).await;
    let garbage = Draft::record(engine.sets().draw_operation(), vec![0xff].into());
    let version = holdfast_types::VersionId::NULL;
    engine.sets().first().write(at.stamp, at.register(), version, garbage).await.unwrap();

    down(&nodes[3], true);
    upload(&engine, "b", 2).await;
    sleep(Duration::from_secs(1800)).await;
    put_object(&engine, "b", pattern(3, 64), None).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(shards(&nodes), 3);

    let swept = engine.store.uploads.clean_up().await;
    assert!(matches!(swept, Err(StoreError::Internal { .. })), "{swept:?}");
    sleep(Duration::from_secs(5)).await;
    assert_eq!(shards(&nodes), 2, "the part of the overwritten object is freed");
}
