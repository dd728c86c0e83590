//! Large stripes go to the client block by block.

use std::time::Duration;

use futures::StreamExt as _;
use holdfast_engine_api::{StoreError, api::Wanted};

use crate::{
    Knobs,
    testing::{cluster_with, pattern},
};

use super::{World, get, open, register};

/// Four drives on which every stripe counts as large, or none.
fn world(is_large: bool) -> World {
    let large_stripe_bytes = if is_large { 0 } else { u64::MAX };
    let knobs = Knobs { background: false, large_stripe_bytes, ..Knobs::default() };
    let (engine, nodes) = cluster_with(4, 1, knobs);
    World { engine, nodes }
}

/// Delays the blocks of one shard of the key.
fn delay_shard(world: &World, shard: u8, millis: u64) {
    let drives = &world.engine.sets().first().drives;
    let slot = drives.slot(drives.route(&register("k")).unwrap().slot_of(shard));
    world.nodes[slot.node.get()].set_block_delay(slot.drive, Duration::from_millis(millis));
}

#[tokio::test(start_paused = true)]
async fn the_first_block_of_a_large_stripe_does_not_wait_for_the_others() {
    let body = pattern(1, 1 << 20);
    for (is_large, blocks_before_response) in [(true, 1), (false, 2)] {
        let world = world(is_large);
        world.put("k", &body).await.unwrap();
        world.settle().await;
        delay_shard(&world, 0, 1);
        delay_shard(&world, 1, 8);
        let read = open(&world.engine, "k", Wanted::Whole).await.unwrap();
        let blocks: u64 = world.nodes.iter().map(|node| node.blocks_read()).sum();
        assert_eq!(blocks, blocks_before_response);
        let chunks: Vec<_> = read.body.map(Result::unwrap).collect().await;
        assert!(chunks.concat() == body);
    }
}

/// Blocks that left early are not repeated when the rest of their stripe has to be restored.
#[tokio::test(start_paused = true)]
async fn ranges_of_large_stripes_are_right_with_late_and_corrupt_shards() {
    let body = pattern(1, 1 << 20);
    for shard in 0..2 {
        for corrupt in [None, Some(0), Some(1), Some(2), Some(3)] {
            let world = world(true);
            world.put("k", &body).await.unwrap();
            world.settle().await;
            delay_shard(&world, shard, 10_000);
            if let Some(at) = corrupt {
                let (node, drive) = &world.drives()[at];
                assert!(node.rot(*drive, world.operation("k").await));
            }
            for first in (0..700_000).step_by(99_991) {
                let wanted = Wanted::Range { first, last: Some(first + 299_999) };
                let got = get(&world.engine, "k", wanted).await.unwrap();
                assert!(got == body[first as usize..][..300_000], "{shard} {corrupt:?} {first}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_degraded_set_reports_a_lost_first_stripe_before_the_response_begins() {
    let world = world(true);
    world.put("k", &pattern(1, 1 << 20)).await.unwrap();
    world.settle().await;
    let operation = world.operation("k").await;
    let drives = &world.engine.sets().first().drives;
    let route = drives.route(&register("k")).unwrap();
    for shard in 1..4 {
        let slot = drives.slot(route.slot_of(shard));
        let node = &world.nodes[slot.node.get()];
        assert!(node.with_drive(slot.drive, |drive| drive.corrupt_at(operation, 10)));
    }
    delay_shard(&world, 1, 5);
    drives.report_stuck([route.slot_of(3)].into_iter(), "a test says so");
    drives.flush_reports().await;
    let opened = open(&world.engine, "k", Wanted::Whole).await;
    assert!(matches!(opened, Err(StoreError::BelowQuorum { .. })));
}
