//! Reads when shards are corrupt, gone or late, and while writes go on.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, future::join_all};
use holdfast_engine_api::{StoreError, api::Wanted};

use super::{World, open};
use crate::testing::{MemoryNode, pattern};

const SIZES: [usize; 3] = [10_240, 200_000, 3 << 20];

/// Up to m corrupt or lost shards only cost time. More cause an error, and never wrong bytes. Here
/// k = 2 and m = 2.
#[tokio::test(start_paused = true)]
async fn corrupt_shards_are_read_around() {
    for size in SIZES {
        for lost in [false, true] {
            let world = World::new(4, 1);
            let bytes = pattern(5, size);
            world.put("k", &bytes).await.unwrap();
            world.settle().await;
            let operation = world.operation("k").await;
            for (harmed, (node, drive)) in world.drives().into_iter().enumerate() {
                let read = world.get("k").await;
                if harmed <= 2 {
                    assert!(read.unwrap() == bytes, "{size} {harmed}");
                } else {
                    assert!(matches!(read, Err(StoreError::BelowQuorum { .. })), "{read:?}");
                }
                let done = if lost {
                    node.with_drive(drive, |d| d.lose_shard(operation))
                } else {
                    node.rot(drive, operation)
                };
                assert!(done);
            }
        }
    }
}

/// When a node fails during a GET, the rest of the body comes from spare shards.
#[tokio::test(start_paused = true)]
async fn a_node_lost_in_midstream_is_replaced() {
    let world = World::new(4, 4);
    let bytes = pattern(5, 12 << 20);
    world.put("k", &bytes).await.unwrap();
    let mut read = open(&world.engine, "k", Wanted::Whole).await.unwrap();
    let mut got = read.body.next().await.unwrap().unwrap().to_vec();
    world.nodes[1].set_all_down(true);
    while let Some(chunk) = read.body.next().await {
        got.extend_from_slice(&chunk.unwrap());
    }
    assert!(got == bytes);
}

/// Two drives take 10 s for each block, and hedged reads finish the GET in under 2 s.
#[tokio::test(start_paused = true)]
async fn a_late_shard_is_hedged() {
    let world = World::new(4, 1);
    let bytes = pattern(5, 2 << 20);
    world.put("k", &bytes).await.unwrap();
    for (node, drive) in world.drives().into_iter().take(2) {
        node.set_block_delay(drive, Duration::from_secs(10));
    }
    let begun = crate::task::after(Duration::ZERO);
    assert!(world.get("k").await.unwrap() == bytes);
    assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
}

/// Each drive of 4 x 1 is slow for a while during one GET, and then two go offline.
///
/// Regression: each spare was used only once for a body, so after a few late blocks one failed
/// drive ended the GET, although all other drives were healthy.
#[tokio::test(start_paused = true)]
async fn who_was_late_is_a_spare_again() {
    let world = World::new(4, 1);
    let bytes = pattern(5, 24 << 20);
    world.put("k", &bytes).await.unwrap();
    let mut read = open(&world.engine, "k", Wanted::Whole).await.unwrap();
    let mut got = Vec::new();
    for (node, drive) in world.drives() {
        for delay in [Duration::from_secs(1), Duration::ZERO] {
            node.set_block_delay(drive, delay);
            for _ in 0..16 {
                got.extend_from_slice(&read.body.next().await.unwrap().unwrap());
            }
        }
    }
    world.nodes[..2].iter().for_each(|node| node.set_all_down(true));
    while let Some(chunk) = read.body.next().await {
        got.extend_from_slice(&chunk.unwrap());
    }
    assert!(got == bytes);
}

/// One drive of 4 x 1 is always five times slower than the others, and delays a GET only a little.
///
/// Regression: the drive was used again after each reply, and the GET waited for it each time.
#[tokio::test(start_paused = true)]
async fn who_is_late_again_rests_longer() {
    let world = World::new(4, 1);
    let bytes = pattern(5, 48 << 20);
    world.put("k", &bytes).await.unwrap();
    let drives = world.drives();
    drives.iter().for_each(|(node, drive)| node.set_block_delay(*drive, Duration::from_millis(20)));
    let read = async || {
        let begun = crate::task::after(Duration::ZERO);
        assert!(world.get("k").await.unwrap() == bytes);
        begun.elapsed()
    };
    read().await;
    let usual = read().await;
    for (node, drive) in &drives {
        node.set_block_delay(*drive, Duration::from_millis(100));
        let took = read().await;
        assert!(took < usual * 3 / 2, "{took:?}, usually {usual:?}");
        node.set_block_delay(*drive, Duration::from_millis(20));
    }
}

/// When a drive hangs and no unused spare is left, the GET returns to a drive that was slow
/// earlier.
#[tokio::test(start_paused = true)]
async fn who_was_late_stands_in_for_one_that_hangs() {
    let world = World::new(3, 1);
    let bytes = pattern(5, 48 << 20);
    world.put("k", &bytes).await.unwrap();
    let drives = world.drives();
    let slow = |at: usize, millis| {
        let (node, drive): &(std::sync::Arc<MemoryNode>, _) = &drives[at];
        node.set_block_delay(*drive, Duration::from_millis(millis));
    };
    for late in 0..3 {
        slow(late, 900);
        let mut read = open(&world.engine, "k", Wanted::Whole).await.unwrap();
        let mut got = Vec::new();
        for _ in 0..12 {
            got.extend_from_slice(&read.body.next().await.unwrap().unwrap());
        }
        slow(late, 0);
        slow((late + 1) % 3, 1_000_000);
        let begun = crate::task::after(Duration::ZERO);
        while let Some(chunk) = read.body.next().await {
            got.extend_from_slice(&chunk.unwrap());
        }
        assert!(got == bytes);
        assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
        (0..3).for_each(|at| slow(at, 0));
    }
}

/// A node whose own drive takes 400 ms still sends hedged reads to other drives early.
#[tokio::test(start_paused = true)]
async fn a_slow_drive_of_its_own_makes_no_node_patient() {
    let world = World::new(4, 1);
    world.put("k", &pattern(5, 1_000)).await.unwrap();
    for at in 0..4 {
        let (node, drive) = world.drives()[at].clone();
        node.set_delay(drive, Duration::from_millis(400));
        for _ in 0..30 {
            world.get("k").await.unwrap();
        }
        let begun = crate::task::after(Duration::ZERO);
        world.get("k").await.unwrap();
        assert!(begun.elapsed() < Duration::from_millis(100), "{at}: {:?}", begun.elapsed());
        node.set_delay(drive, Duration::ZERO);
    }
}

/// A GET that began before an overwrite returns the old bytes, which its pins keep until it ends.
#[tokio::test(start_paused = true)]
async fn a_get_keeps_its_entry_while_it_is_overwritten() {
    let world = World::new(4, 1);
    let (old, new) = (pattern(1, 4 << 20), pattern(2, 100));
    world.put("k", &old).await.unwrap();
    let mut read = open(&world.engine, "k", Wanted::Whole).await.unwrap();
    let mut got = read.body.next().await.unwrap().unwrap().to_vec();
    world.put("k", &new).await.unwrap();
    world.settle().await;
    while let Some(chunk) = read.body.next().await {
        got.extend_from_slice(&chunk.unwrap());
    }
    assert!(got == old);
    drop(read);
    world.settle().await;
    assert!(world.get("k").await.unwrap() == new);
    let pins = |(node, drive): &(_, _)| {
        let node: &std::sync::Arc<crate::testing::MemoryNode> = node;
        node.with_drive(*drive, |d| d.pin_count())
    };
    assert_eq!(world.drives().iter().map(pins).sum::<usize>(), 0);
}

/// Three readers never see an older value after a newer one, while drives restart, slow down and
/// lose replies. The writer counts up in the length of the body.
#[tokio::test(start_paused = true)]
async fn reads_never_go_back() {
    let world = World::new(4, 1);
    world.put("k", &Bytes::from(vec![1; 1])).await.unwrap();
    let writer = async {
        for len in 2..60_usize {
            let (node, drive) = world.drives()[len % 4].clone();
            match len % 5 {
                0 => node.drop_answers(drive, 2),
                1 => node.restart(drive),
                2 => node.set_delay(drive, Duration::from_millis(30)),
                _ => world.drives().iter().for_each(|(n, d)| n.set_delay(*d, Duration::ZERO)),
            }
            while world.put("k", &Bytes::from(vec![1; len])).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            tokio::time::sleep(Duration::from_millis(7)).await;
        }
    };
    let reader = || async {
        let mut last = 0;
        while last < 59 {
            match world.get("k").await {
                Ok(read) => {
                    assert!(read.len() >= last, "{} after {last}", read.len());
                    last = read.len();
                }
                Err(error) => assert!(!matches!(error, StoreError::NoSuchKey { .. }), "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
    };
    tokio::join!(writer, join_all([reader(), reader(), reader()]));
}

/// A GET on a healthy 4 x 4 (k = 12, blocks of 128 KiB) takes one round of messages plus its
/// streams, and transfers only the blocks that contain requested bytes.
#[tokio::test(start_paused = true)]
async fn a_healthy_get_costs_one_round_and_the_blocks_it_wants() {
    let world = World::new(4, 4);
    let size = 8_u64 << 20;
    let bytes = pattern(5, size as usize);
    world.put("k", &bytes).await.unwrap();
    world.settle().await;
    let payload = u64::from(holdfast_types::Geometry::new(12, 16, size).block_payload());
    let stripe = 12 * payload;
    let count = |world: &World| {
        let of = |f: fn(&MemoryNode) -> u64| world.nodes.iter().map(|n| f(n)).sum::<u64>();
        (of(MemoryNode::calls), of(MemoryNode::streams), of(MemoryNode::blocks_read))
    };
    let range = |first, len| Wanted::Range { first, last: Some(first + len - 1) };
    // The requested range, and the numbers of streams and blocks that it should need.
    let rows = [
        (Wanted::Whole, 12, 6 * 12),
        (range(100, 4096), 1, 1),
        (range(payload - 10, 20), 2, 2),
        (range(stripe - 10, 20), 2, 2),
        (range(stripe - 10, stripe + 20), 12, 14),
        (Wanted::Suffix(1), 1, 1),
    ];
    for (wanted, streams, blocks) in rows {
        let before = count(&world);
        let read = open(&world.engine, "k", wanted).await.unwrap();
        let (from, to) = (read.range.start as usize, read.range.end as usize);
        let chunks: Vec<Bytes> = read.body.map(|chunk| chunk.unwrap()).collect().await;
        assert!(chunks.concat() == bytes[from..to], "{wanted:?}");
        world.settle().await;
        let after = count(&world);
        let cost = (after.0 - before.0, after.1 - before.1, after.2 - before.2);
        let moved = cost.2 as f64 * payload as f64 / (to - from) as f64;
        println!("{wanted:?}: {cost:?} messages, streams, blocks; {moved:.2} bytes moved per byte");
        assert!(cost.0 <= 2, "R = 5 drives are on two nodes: {wanted:?} {cost:?}");
        assert!(cost.1 <= streams + 2 && cost.2 <= blocks, "{wanted:?} {cost:?}");
    }
}

/// Ranges return the right bytes while any one shard of 4 x 1 is corrupt, lost or slow.
#[tokio::test(start_paused = true)]
async fn ranges_are_read_around_harm() {
    for harm in 0..3 {
        for at in 0..4 {
            let world = World::new(4, 1);
            let bytes = pattern(5, 3 << 20);
            world.put("k", &bytes).await.unwrap();
            world.settle().await;
            let operation = world.operation("k").await;
            let (node, drive) = world.drives()[at].clone();
            match harm {
                0 => assert!(node.rot(drive, operation)),
                1 => assert!(node.with_drive(drive, |d| d.lose_shard(operation))),
                _ => node.set_block_delay(drive, Duration::from_secs(10)),
            }
            for first in (0..(3 << 20) - 300_000).step_by(99_991) {
                let wanted = Wanted::Range { first, last: Some(first + 299_999) };
                let got = super::get(&world.engine, "k", wanted).await.unwrap();
                let first = first as usize;
                assert!(got == bytes[first..first + 300_000], "{harm} {at} {first}");
            }
        }
    }
}

/// INV-ROT-1: a corrupt block invalidates only itself, not the rest of its shard. On 4 x 1 (k = 2),
/// two blocks of each stripe are corrupt, and no drive has an intact shard. The object can still be
/// read, whole and in ranges, and the healer restores every shard.
#[tokio::test(start_paused = true)]
async fn shards_corrupt_in_different_stripes_are_read_and_heal() {
    let world = World::new(4, 1);
    let bytes = pattern(5, 3 << 20);
    world.put("k", &bytes).await.unwrap();
    world.settle().await;
    let (key, operation) = (super::register("k"), world.operation("k").await);
    let set = world.engine.sets().of(&key);
    let found = set.read(super::bucket_stamp(), &key, None).await.unwrap().unwrap();
    let geometry = found.entry.geometry;
    let stripes = geometry.stripe_count();
    assert!(stripes >= 4, "each drive is rotten somewhere: {geometry:?}");
    for (at, (node, drive)) in world.drives().into_iter().enumerate() {
        for stripe in 0..stripes {
            if [stripe as usize % 4, (stripe as usize + 1) % 4].contains(&at) {
                let offset = geometry.block_offset(stripe) as usize + 5;
                assert!(node.with_drive(drive, |d| d.corrupt_at(operation, offset)));
            }
        }
    }
    assert!(world.get("k").await.unwrap() == bytes);
    for first in (0..(3 << 20) - 300_000).step_by(399_991) {
        let wanted = Wanted::Range { first, last: Some(first + 299_999) };
        let got = super::get(&world.engine, "k", wanted).await.unwrap();
        assert!(got == bytes[first as usize..first as usize + 300_000], "{first}");
    }
    for _ in 0..4 {
        world.settle().await;
        for node in 0..4 {
            world.engine.workers.work_off(holdfast_types::NodeIndex(node)).await;
        }
        assert!(world.get("k").await.unwrap() == bytes);
    }
    assert!(super::healing::is_whole(&world, "k").await);
    let corrupt = |(node, drive): &(_, _)| {
        let node: &std::sync::Arc<MemoryNode> = node;
        node.with_drive(*drive, |d| d.corrupt_count())
    };
    assert_eq!(world.drives().iter().map(corrupt).sum::<usize>(), 0);
}
