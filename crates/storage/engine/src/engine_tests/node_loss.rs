//! Streamed uploads that lose a node of 4 x 4 while they are in flight.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_engine_api::{
    StoreError,
    api::{Conditions, EtagCondition, PutObject},
};

use super::{World, register};
use crate::{
    Knobs,
    testing::{Fuse, MemoryNode, body_from, bucket_stamp, cluster_with, pattern},
};

/// One size that stays in memory, and one that has to be read back from the drives.
const SIZES: [usize; 2] = [(3 << 20) + 5, (9 << 20) + 17];

/// Uploads `bytes` as key `k`. The client pauses for `pause` after `offset` bytes.
async fn put_pausing(
    world: &World,
    put: PutObject,
    bytes: &Bytes,
    offset: usize,
    pause: impl Future<Output = ()> + Send + 'static,
) -> Result<(), StoreError> {
    let chunks = |bytes: Bytes| {
        let chunks: Vec<_> =
            bytes.chunks(300_000).map(|chunk| Ok(bytes.slice_ref(chunk))).collect();
        stream::iter(chunks)
    };
    let pause = stream::once(pause).filter_map(|()| async { None });
    let body = chunks(bytes.slice(..offset)).chain(pause).chain(chunks(bytes.slice(offset..)));
    let put = PutObject { key: "k".into(), ..put };
    world.engine.store.objects.put_under(bucket_stamp(), put, body_from(body)).await.map(drop)
}

/// A PUT of known length, one of unknown length, and a conditional one.
fn requests(size: usize) -> [PutObject; 3] {
    let length = Some(size as u64);
    let conditions = Conditions { if_none_match: Some(EtagCondition::Any), ..Default::default() };
    [
        PutObject { length, ..PutObject::default() },
        PutObject::default(),
        PutObject { length, conditions, ..PutObject::default() },
    ]
}

/// Checks that the object is intact and has a spare shard (INV-QUORUM-2), and that the abandoned
/// upload takes no space on the first three nodes.
async fn check_stored(world: &World, bytes: &Bytes, case: &str) {
    world.settle().await;
    assert!(world.get("k").await.expect(case) == *bytes, "{case}");
    world.settle().await;
    let drives = world.drives();
    for (node, drive) in &drives[..12] {
        let held = node.with_drive(*drive, |d| (d.shard_count(), d.upload_count(), d.pin_count()));
        assert_eq!(held, (1, 0, 0), "{case}");
    }
    drives[0].0.set_down(drives[0].1, true);
    assert!(world.get("k").await.expect(case) == *bytes, "{case}: with one more drive down");
}

#[tokio::test(start_paused = true)]
async fn an_upload_survives_a_node_that_dies_at_any_byte() {
    for size in SIZES {
        let bytes = pattern(1, size);
        for offset in [0, size / 2, size] {
            for put in requests(size) {
                let case = format!("{size} bytes, at {offset}, {put:?}");
                let world = World::new(4, 4);
                let node = world.nodes[3].clone();
                let dies = async move { node.set_all_down(true) };
                put_pausing(&world, put, &bytes, offset, dies).await.expect(&case);
                check_stored(&world, &bytes, &case).await;
            }
        }
    }
}

/// The node has its shards, and dies before it accepts the entry. The other 12 drives choose a
/// version that needs 13 holders.
#[tokio::test(start_paused = true)]
async fn an_upload_survives_a_node_that_dies_before_the_accept() {
    for size in SIZES {
        let bytes = pattern(2, size);
        for answered in [0, 4, 8] {
            for put in requests(size) {
                let case = format!("{size} bytes, after {answered} requests, {put:?}");
                let world = World::new(4, 4);
                world.nodes[3].set_fuse(Some(Fuse::new(answered, 0, false)));
                put_pausing(&world, put, &bytes, 0, async {}).await.expect(&case);
                world.nodes[3].set_all_down(true);
                world.settle().await;
                assert!(world.get("k").await.expect(&case) == bytes, "{case}");
                let key = register("k");
                let set = world.engine.sets().of(&key);
                let entry = set.read(bucket_stamp(), &key, None).await.unwrap().unwrap().entry;
                let holds = |(node, drive): &&(Arc<MemoryNode>, _)| {
                    node.with_drive(*drive, |d| d.has_shard(entry.operation))
                };
                let holders = world.drives().iter().filter(holds).count();
                assert!(holders > usize::from(entry.data_shards()), "{case}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_survives_a_node_that_hangs() {
    let bytes = pattern(3, SIZES[1]);
    let world = World::new(4, 4);
    world.nodes[3].hang_uploads();
    for drive in world.nodes[3].drives() {
        world.nodes[3].set_delay(drive, Duration::from_secs(3_600));
    }
    world.put("k", &bytes).await.unwrap();
    check_stored(&world, &bytes, "hangs").await;
}

/// Each node stops right after the previous one is back, before any probe has noticed that.
#[tokio::test(start_paused = true)]
async fn a_paused_upload_survives_a_rolling_restart() {
    for (nodes, drives) in [(4, 4), (5, 3), (4, 1)] {
        let bytes = pattern(4, SIZES[1]);
        let world = World::new(nodes, drives);
        let others = world.nodes[1..].to_vec();
        let restarts = async move {
            for node in others {
                node.set_all_down(true);
                tokio::time::sleep(Duration::from_secs(3)).await;
                node.drives().into_iter().for_each(|drive| node.restart(drive));
                node.set_all_down(false);
            }
        };
        let restarts = tokio::spawn(restarts);
        let pause = async move { restarts.await.unwrap() };
        let [put, ..] = requests(bytes.len());
        let put = put_pausing(&world, put, &bytes, bytes.len() / 2, pause).await;
        put.unwrap_or_else(|error| panic!("{nodes} x {drives}: {error}"));
        assert!(world.get("k").await.unwrap() == bytes, "{nodes} x {drives}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_loses_two_nodes_fails_and_leaves_nothing() {
    let bytes = pattern(5, SIZES[1]);
    let world = World::new(4, 4);
    let lost = world.nodes[2..].to_vec();
    let die = async move { lost.iter().for_each(|node| node.set_all_down(true)) };
    let [put, ..] = requests(bytes.len());
    let error = put_pausing(&world, put, &bytes, bytes.len() / 2, die).await.unwrap_err();
    assert!(matches!(error, StoreError::BelowQuorum { have: 8, .. }), "{error}");
    world.settle().await;
    for (node, drive) in &world.drives()[..8] {
        assert_eq!(node.with_drive(*drive, |d| (d.key_count(), d.upload_count())), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_narrowed_upload_is_healed_when_the_node_returns() {
    let (engine, nodes) = cluster_with(4, 4, Knobs::default());
    let world = World { engine, nodes };
    let bytes = pattern(6, SIZES[1]);
    let node = world.nodes[3].clone();
    let [put, ..] = requests(bytes.len());
    let dies = async move { node.set_all_down(true) };
    put_pausing(&world, put, &bytes, bytes.len() / 2, dies).await.unwrap();
    world.settle().await;
    world.nodes[3].set_all_down(false);
    tokio::time::sleep(Duration::from_secs(30)).await;
    let operation = world.operation("k").await;
    for (node, drive) in world.drives() {
        assert!(node.with_drive(drive, |d| d.has_shard(operation)));
    }
}
