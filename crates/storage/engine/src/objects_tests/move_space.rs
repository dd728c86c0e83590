//! A move leaves its target free space for clients' writes.

use std::time::Duration;

use futures::FutureExt;
use holdfast_types::NodeIndex;
use tokio::time::sleep;

use super::{
    moves::{Pools, finish},
    *,
};

/// Each target drive has space for 100 shards of an object.
const OBJECT_BYTES: usize = 20_000;
const DRIVE_BYTES: u64 = 1_000_000;

/// A move of 120 objects in these buckets to a pool that is too small for them.
async fn too_large_a_move(buckets: &[&str]) -> Pools {
    let pools = Pools::new(4).await;
    for name in buckets {
        pools.gateway.store.buckets.create(name, "").await.unwrap();
        for at in 0..120 / buckets.len() {
            put(&pools.gateway, name, &format!("{at:03}"), &pattern(1, OBJECT_BYTES))
                .await
                .unwrap();
        }
    }
    for node in &pools.cluster.nodes[4..] {
        node.with_drive(node.drives()[0], |drive| drive.size_bytes = Some(DRIVE_BYTES));
        node.set_delay(node.drives()[0], Duration::from_millis(2));
    }
    pools.aim([0, 1]).await;
    pools
}

async fn try_for_a_minute(engine: &Engine) {
    engine.read_layout().await.unwrap();
    for _ in 0..12 {
        assert_ne!(engine.moves.round().await, Ok(true));
        sleep(Duration::from_secs(5)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_waits_without_writing_and_finishes_once_objects_are_deleted() {
    let pools = too_large_a_move(&["data"]).await;
    try_for_a_minute(&pools.mover).await;
    let moved = pools.shards_on(4..5).await;
    assert!((90..=95).contains(&moved), "{moved}");
    let footprints = pools.mover.overview.footprints().boxed().await;
    assert!(footprints[&1].record_bytes > 3 * footprints[&0].record_bytes, "{footprints:?}");
    let blockers = pools.gateway.moves.status().await.unwrap().blockers;
    let [blocker] = &blockers[..] else { panic!("{blockers:?}") };
    assert!(blocker.cause.contains("pool 1") && blocker.cause.contains("adminctl pool cancel"));

    let target = &pools.cluster.nodes[4];
    let accepts = || target.with_drive(target.drives()[0], |drive| drive.accepts);
    let before = accepts();
    try_for_a_minute(&pools.mover).await;
    assert_eq!(accepts(), before);
    for at in 0..30 {
        remove(&pools.gateway, "data", &format!("{at:03}")).await.unwrap();
    }
    finish(&pools.mover).await;
    assert_eq!(pools.shards_on(4..5).await, 90);
}

#[tokio::test(start_paused = true)]
async fn several_movers_share_the_space_and_a_waiting_move_can_be_cancelled() {
    let pools = too_large_a_move(&["one", "two", "three", "four", "five", "six"]).await;
    let start = |node| pools.cluster.engine(Some(NodeIndex(node)), 9 + u64::from(node), quiet());
    let nodes = [1, 2].map(start);
    tokio::join!(try_for_a_minute(&nodes[0]), try_for_a_minute(&nodes[1]));
    let moved = pools.shards_on(4..5).await;
    assert!((90..=96).contains(&moved), "{moved}");
    pools.move_to([1, 0]).await;
    assert_eq!([pools.shards_on(0..1).await, pools.shards_on(4..5).await], [120, 0]);
}
