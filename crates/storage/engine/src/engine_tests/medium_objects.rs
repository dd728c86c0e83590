//! GETs of objects whose inline shards are on more drives than a read quorum.

use std::time::Duration;

use bytes::Bytes;
use holdfast_engine_api::api::Wanted;

use super::{World, get};
use crate::{task, testing::pattern};

/// A 4 x 4 cluster that has served enough GETs of the object `medium` to expect more.
async fn world_expecting_medium(size: usize) -> (World, Bytes) {
    let world = World::new(4, 4);
    let bytes = pattern(1, size);
    world.put("medium", &bytes).await.unwrap();
    world.settle().await;
    assert_eq!(count_calls(&world, "medium", &bytes).await, 4, "two rounds of two nodes");
    for _ in 0..8 {
        count_calls(&world, "medium", &bytes).await;
    }
    (world, bytes)
}

async fn count_calls(world: &World, key: &str, expected: &Bytes) -> u64 {
    let calls = || world.nodes.iter().map(|node| node.calls()).sum::<u64>();
    let before = calls();
    assert!(world.get(key).await.unwrap() == expected);
    // Calls that the read did not wait for count, too.
    tokio::task::yield_now().await;
    calls() - before
}

#[tokio::test(start_paused = true)]
async fn unseen_medium_objects_take_one_call_to_each_of_three_nodes() {
    let (world, _) = world_expecting_medium(100 << 10).await;
    for size in [(16 << 10) + 1, 200_000, 768 << 10] {
        let key = size.to_string();
        let bytes = pattern(2, size);
        world.put(&key, &bytes).await.unwrap();
        world.settle().await;
        assert_eq!(count_calls(&world, &key, &bytes).await, 3);
        for (first, last) in [(0, 0), (1, size - 2), (size / 2, size / 2 + 5_000)] {
            let wanted = Wanted::Range { first: first as u64, last: Some(last as u64) };
            assert!(get(&world.engine, &key, wanted).await.unwrap() == bytes[first..=last]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tiny_objects_soon_ask_only_a_read_quorum_again() {
    let (world, _) = world_expecting_medium(100 << 10).await;
    let tiny = pattern(2, 1_000);
    world.put("tiny", &tiny).await.unwrap();
    world.settle().await;
    for expected in [3, 3, 2, 2] {
        assert_eq!(count_calls(&world, "tiny", &tiny).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wide_first_round_reads_around_a_hung_corrupt_or_offline_node() {
    for node in 0..4 {
        for fault in ["hung", "corrupt", "offline"] {
            let (world, bytes) = world_expecting_medium(200_000).await;
            let operation = world.operation("medium").await;
            let node = &world.nodes[node];
            for drive in node.drives() {
                match fault {
                    "hung" => node.set_delay(drive, Duration::from_secs(60)),
                    "corrupt" => assert!(node.rot(drive, operation)),
                    _ => node.set_down(drive, true),
                }
            }
            let begun = task::after(Duration::ZERO);
            assert!(world.get("medium").await.unwrap() == bytes, "{fault}");
            assert!(begun.elapsed() < Duration::from_millis(50), "{fault}: {:?}", begun.elapsed());
        }
    }
}
