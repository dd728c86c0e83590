//! A model loader reads dozens of ranges at once over a link of 200 Mbit/s, and gives up a range
//! that is silent for a few seconds.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, future::join_all};
use holdfast_engine_api::api::Wanted;
use tokio::time::Instant;

use crate::{
    Knobs,
    testing::{cluster_with, pattern},
};

use super::{World, open};

const RANGES: usize = 64;
const RANGE_BYTES: usize = 3 << 20;

/// Sixteen drives with one object, behind a link that takes 5 ms for each block.
async fn behind_a_slow_link(body: &Bytes, read_cache_bytes: u64) -> World {
    let knobs =
        Knobs { background: false, read_cache_bytes, body_bytes_max: 8 << 30, ..Knobs::default() };
    let (engine, nodes) = cluster_with(4, 4, knobs);
    let world = World { engine, nodes };
    world.put("k", body).await.unwrap();
    world.settle().await;
    let link = Arc::default();
    for (node, drive) in world.drives() {
        node.set_block_delay(drive, Duration::from_millis(5));
        node.set_link(drive, Arc::clone(&link));
    }
    world
}

/// Reads unaligned ranges that begin `step` bytes apart, all at once. Returns the longest silence.
async fn load(world: &World, body: &Bytes, step: usize) -> Duration {
    let read = async |range: usize| {
        let first = 70_000 + range * step;
        let wanted =
            Wanted::Range { first: first as u64, last: Some((first + RANGE_BYTES - 1) as u64) };
        let mut heard = Instant::now();
        let mut chunks = open(&world.engine, "k", wanted).await.unwrap().body;
        let mut silence = Duration::ZERO;
        let mut at = first;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.unwrap();
            assert!(chunk == body[at..][..chunk.len()], "range {range}");
            at += chunk.len();
            silence = silence.max(std::mem::replace(&mut heard, Instant::now()).elapsed());
        }
        assert_eq!(at, first + RANGE_BYTES);
        silence
    };
    join_all((0..RANGES).map(read)).await.into_iter().max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn no_range_is_silent_for_long_and_the_link_carries_each_block_once() {
    let body = pattern(1, 10 << 20);
    let world = behind_a_slow_link(&body, 0).await;
    let silence = load(&world, &body, 100_000).await;
    assert!(silence < Duration::from_secs(2), "{silence:?}");
    let blocks: u64 = world.nodes.iter().map(|node| node.blocks_read()).sum();
    let needed = RANGES * (RANGE_BYTES / (128 << 10) + 1);
    assert!(blocks as usize <= needed * 105 / 100, "{blocks} blocks for {needed}");
}

/// The second loader waits in the read cache for the stripes that the first one fetches.
#[tokio::test(start_paused = true)]
async fn two_loaders_of_one_model_share_each_block_as_it_arrives() {
    let body = pattern(1, 110 << 20);
    let world = behind_a_slow_link(&body, 1 << 30).await;
    let load = || load(&world, &body, 1_600_000);
    let silences = tokio::join!(load(), load());
    assert!(silences.0.max(silences.1) < Duration::from_secs(2), "{silences:?}");
}

/// Most ranges have no open stream of their later blocks when the object is replaced.
#[tokio::test(start_paused = true)]
async fn rationed_ranges_outlive_an_overwrite() {
    let body = pattern(1, 10 << 20);
    let world = behind_a_slow_link(&body, 0).await;
    let overwrite = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        world.put("k", &pattern(2, 100)).await.unwrap();
    };
    tokio::join!(load(&world, &body, 100_000), overwrite);
}

#[tokio::test(start_paused = true)]
async fn a_hung_drive_behind_a_slow_link_is_hedged() {
    let body = pattern(1, 10 << 20);
    let world = behind_a_slow_link(&body, 0).await;
    for (node, drive) in world.drives().into_iter().step_by(8) {
        node.set_link(drive, Arc::default());
        node.set_block_delay(drive, Duration::from_secs(600));
    }
    let silence = load(&world, &body, 100_000).await;
    assert!(silence < Duration::from_secs(8), "{silence:?}");
}
