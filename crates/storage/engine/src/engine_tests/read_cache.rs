//! The read cache, measured in blocks that drives send.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, future::join_all};
use holdfast_engine_api::{StoreError, api::Wanted};
use holdfast_types::NodeIndex;

use crate::{
    Knobs,
    testing::{Cluster, pattern},
};

use super::{World, get, open, put};

/// Two stripes of twelve blocks, and a short third one.
const SIZE: usize = 3 << 20;
const BLOCKS: u64 = 3 * 12;

fn knobs(read_cache_bytes: u64) -> Knobs {
    Knobs { background: false, read_cache_bytes, ..Knobs::default() }
}

async fn with_cache(bytes: u64, body: &Bytes) -> (World, Cluster) {
    let cluster = Cluster::new(4, 4);
    let engine = cluster.engine(Some(NodeIndex(0)), 1, knobs(bytes));
    let world = World { engine, nodes: cluster.nodes.clone() };
    world.put("k", body).await.unwrap();
    world.settle().await;
    (world, cluster)
}

fn blocks_sent(world: &World) -> u64 {
    world.nodes.iter().map(|node| node.blocks_read()).sum()
}

/// The blocks that drives send for one GET, which must return `body`.
async fn cost_of_get(world: &World, key: &str, body: &Bytes) -> u64 {
    let before = blocks_sent(world);
    assert!(world.get(key).await.unwrap() == body, "{key}");
    blocks_sent(world) - before
}

fn delay_blocks(world: &World, millis: u64) {
    for (node, drive) in world.drives() {
        node.set_block_delay(drive, Duration::from_millis(millis));
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_read_fills_the_cache_and_the_second_reads_no_drive() {
    let body = pattern(1, SIZE);
    for (capacity, expected) in [(8 << 20, [BLOCKS, 0, 0]), (0, [BLOCKS; 3])] {
        let (world, _) = with_cache(capacity, &body).await;
        let first = cost_of_get(&world, "k", &body).await;
        let second = cost_of_get(&world, "k", &body).await;
        assert_eq!([first, second, cost_of_get(&world, "k", &body).await], expected);
        let stats = world.engine.read_cache();
        let hit = if capacity > 0 { SIZE as u64 } else { 0 };
        assert_eq!((stats.hit_bytes, stats.miss_bytes), (2 * hit, hit));
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_read_replaces_idle_stripes_but_none_that_are_in_use() {
    let body = pattern(1, SIZE);
    let (world, _) = with_cache(7 << 20, &body).await;
    for key in ["idle", "new"] {
        world.put(key, &body).await.unwrap();
    }
    cost_of_get(&world, "idle", &body).await;
    for _ in 0..2 {
        cost_of_get(&world, "k", &body).await;
        tokio::time::sleep(Duration::from_secs(400)).await;
    }
    assert_eq!(cost_of_get(&world, "new", &body).await, BLOCKS);
    assert_eq!(cost_of_get(&world, "new", &body).await, 0);
    assert_eq!(cost_of_get(&world, "k", &body).await, 0);
}

#[tokio::test(start_paused = true)]
async fn concurrent_readers_share_one_fetch() {
    let body = pattern(1, SIZE);
    let (world, _) = with_cache(8 << 20, &body).await;
    delay_blocks(&world, 2);
    for read in join_all((0..50).map(|_| world.get("k"))).await {
        assert!(read.unwrap() == body);
    }
    assert_eq!(blocks_sent(&world), BLOCKS);
}

#[tokio::test(start_paused = true)]
async fn readers_go_on_when_the_one_that_fetches_for_them_hangs_up() {
    let body = pattern(1, SIZE);
    let (world, _) = with_cache(8 << 20, &body).await;
    delay_blocks(&world, 8);
    let first = tokio::time::timeout(Duration::from_millis(4), world.get("k"));
    let others = async {
        tokio::time::sleep(Duration::from_millis(2)).await;
        join_all((0..3).map(|_| world.get("k"))).await
    };
    let (first, others) = tokio::join!(first, others);
    assert!(first.is_err() && others.into_iter().all(|read| read.unwrap() == body));
}

/// INV-CACHE-1: another node overwrites and deletes an object that this one has cached.
#[tokio::test(start_paused = true)]
async fn a_cached_object_is_never_served_after_it_was_replaced() {
    let old = pattern(1, SIZE);
    let (world, cluster) = with_cache(16 << 20, &old).await;
    let other = World {
        engine: cluster.engine(Some(NodeIndex(1)), 2, knobs(0)),
        nodes: cluster.nodes.clone(),
    };
    for body in [old, pattern(2, SIZE)] {
        put(&other.engine, "k", &body).await.unwrap();
        cost_of_get(&world, "k", &body).await;
        cost_of_get(&world, "k", &body).await;
        assert_eq!(cost_of_get(&world, "k", &body).await, 0);
    }
    world.nodes.iter().for_each(|node| node.set_all_down(true));
    assert!(matches!(world.get("k").await, Err(StoreError::BelowQuorum { .. })));
    world.nodes.iter().for_each(|node| node.set_all_down(false));
    other.delete("k").await.unwrap();
    assert!(matches!(world.get("k").await, Err(StoreError::NoSuchKey { .. })));
}

/// Ranges are cached by themselves, and are also served from whole stripes that were restored.
#[tokio::test(start_paused = true)]
async fn ranges_come_from_the_cache_with_the_right_bytes() {
    let body = pattern(1, SIZE + 1234);
    for is_whole_cached in [false, true] {
        let (world, _) = with_cache(64 << 20, &body).await;
        world.nodes[2].set_all_down(true);
        for _ in 0..2 * usize::from(is_whole_cached) {
            cost_of_get(&world, "k", &body).await;
        }
        for first in (0..body.len()).step_by(393_217) {
            let end = body.len().min(first + 500_000);
            let wanted = Wanted::Range { first: first as u64, last: Some(end as u64 - 1) };
            for read in 0..3 {
                let before = blocks_sent(&world);
                assert!(get(&world.engine, "k", wanted).await.unwrap() == body[first..end]);
                let is_cached = is_whole_cached || read == 2;
                assert!(!is_cached || blocks_sent(&world) == before, "{first} {read}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_cache_keeps_its_limit_and_a_scan_evicts_nothing() {
    let body = pattern(1, SIZE);
    let capacity = 7 << 20;
    let (world, _) = with_cache(capacity, &body).await;
    let keys = ["a", "b", "c", "d"];
    for key in keys {
        world.put(key, &body).await.unwrap();
    }
    for key in [["k"; 4], keys, keys].concat() {
        cost_of_get(&world, key, &body).await;
    }
    assert_eq!(cost_of_get(&world, "k", &body).await, 0);
    assert_eq!(world.engine.read_cache().evicted_bytes, 0);
    for key in keys {
        cost_of_get(&world, key, &body).await;
        cost_of_get(&world, key, &body).await;
        assert!(world.engine.read_cache().used_bytes <= capacity);
        assert_eq!(cost_of_get(&world, key, &body).await, 0, "{key}");
    }
    assert!(world.engine.read_cache().evicted_bytes >= 5 * SIZE as u64 - capacity);
}

#[tokio::test(start_paused = true)]
async fn a_reader_continues_from_the_drives_after_a_cached_beginning() {
    let body = pattern(1, 24 << 20);
    let (world, _) = with_cache(64 << 20, &body).await;
    for _ in 0..2 {
        let mut read = open(&world.engine, "k", Wanted::Whole).await.unwrap();
        read.body.next().await.unwrap().unwrap();
        world.settle().await;
    }
    let cached = world.engine.read_cache().used_bytes / (128 << 10);
    assert!(cached >= 12);
    assert_eq!(cost_of_get(&world, "k", &body).await, 17 * 12 - cached);
}

/// After a cache hit no stream is open, so only pins keep the stripes that are not cached.
#[tokio::test(start_paused = true)]
async fn an_overwrite_does_not_cut_off_a_read_that_began_in_the_cache() {
    let body = pattern(1, 24 << 20);
    let (world, _) = with_cache(64 << 20, &body).await;
    for _ in 0..2 {
        let beginning = Wanted::Range { first: 0, last: Some((6 << 20) - 1) };
        get(&world.engine, "k", beginning).await.unwrap();
    }
    let read = open(&world.engine, "k", Wanted::Whole).await.unwrap();
    world.put("k", &pattern(2, 100)).await.unwrap();
    // The overwrite is settled by then, and a read from the drives would not be pinned yet.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let chunks: Vec<_> = read.body.map(Result::unwrap).collect().await;
    assert!(chunks.concat() == body);
    world.settle().await;
    for (node, drive) in world.drives() {
        assert_eq!(node.with_drive(drive, |drive| drive.pin_count()), 0);
    }
}
