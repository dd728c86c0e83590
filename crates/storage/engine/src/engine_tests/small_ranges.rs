//! Ranges that are read as excerpts of blocks, and the budget for hedged reads. The test drives
//! send whole blocks, as nodes of older releases do.

use std::time::Duration;

use bytes::Bytes;
use holdfast_engine_api::api::Wanted;

use crate::{
    Knobs, task,
    testing::{cluster_with, pattern},
};

use super::{World, get, register};

const PAYLOAD: usize = (128 << 10) - 16;

async fn world_with(body: &Bytes, read_cache_bytes: u64) -> World {
    let knobs = Knobs { background: false, read_cache_bytes, ..Knobs::default() };
    let (engine, nodes) = cluster_with(4, 4, knobs);
    let world = World { engine, nodes };
    world.put("k", body).await.unwrap();
    world.settle().await;
    world
}

/// Checks 4 KiB from `first` on, and returns the number of shards that were opened for them.
async fn read_range(world: &World, body: &Bytes, first: usize) -> u64 {
    let opened = || world.nodes.iter().map(|node| node.streams()).sum::<u64>();
    let before = opened();
    let wanted = Wanted::Range { first: first as u64, last: Some(first as u64 + 4095) };
    assert!(get(&world.engine, "k", wanted).await.unwrap() == body[first..][..4096], "{first}");
    opened() - before
}

#[tokio::test(start_paused = true)]
async fn small_ranges_are_restored_when_their_shard_is_corrupt_lost_or_hung() {
    let body = pattern(1, 2 << 20);
    for fault in ["corrupt", "lost", "hung"] {
        let world = world_with(&body, 0).await;
        let operation = world.operation("k").await;
        let drives = &world.engine.sets().first().drives;
        let slot = drives.slot(drives.route(&register("k")).unwrap().slot_of(0));
        let node = &world.nodes[slot.node.get()];
        match fault {
            "corrupt" => {
                assert!(node.with_drive(slot.drive, |drive| drive.corrupt_at(operation, 10)));
            }
            "lost" => assert!(node.with_drive(slot.drive, |drive| drive.lose_shard(operation))),
            _ => node.set_block_delay(slot.drive, Duration::from_secs(3600)),
        }
        // These are more reads than the hedge budget pays for.
        for first in [0, 5000, PAYLOAD - 1, 12 * PAYLOAD - 100].repeat(4) {
            let begun = task::after(Duration::ZERO);
            read_range(&world, &body, first).await;
            assert!(begun.elapsed() < Duration::from_millis(500), "{fault} {first}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_is_cached_when_a_second_small_range_needs_it() {
    let body = pattern(1, 2 << 20);
    let world = world_with(&body, 8 << 20).await;
    assert_eq!(read_range(&world, &body, 0).await, 1);
    assert_eq!(world.engine.read_cache().used_bytes, 0);
    assert_eq!(read_range(&world, &body, 10_000).await, 1);
    assert_eq!(read_range(&world, &body, 20_000).await, 0);
}

/// Most drives have been fast so far, so a delay of 15 ms makes each of the ranges late.
#[tokio::test(start_paused = true)]
async fn hedges_stay_within_their_budget_when_all_drives_become_a_little_slower() {
    let body = pattern(1, 8 << 20);
    let world = world_with(&body, 0).await;
    world.get("k").await.unwrap();
    for (node, drive) in world.drives() {
        node.set_block_delay(drive, Duration::from_millis(15));
    }
    let mut shards = 0;
    for _ in 0..200 {
        shards += read_range(&world, &body, 0).await;
    }
    assert!((201..300).contains(&shards), "{shards} shards for 200 ranges");
}
