//! Moves between pools at scale: several nodes on one bucket, large objects and empty buckets.

use std::{cell::Cell, collections::BTreeMap, time::Duration};

use futures::future::join_all;
use holdfast_types::NodeIndex;
use tokio::time::{Instant, sleep, timeout};

use super::{
    move_clients::{delay_calls, delay_reads, with_rising_epoch},
    move_faults::{client, delete, slow_down},
    moves::{Pools, check, fill, finish},
    multipart::{completion, create, part},
    *,
};

/// A node that shares even the smallest window, and copies `at_once` registers at a time.
async fn node(pools: &Pools, index: u16, at_once: usize) -> Arc<Engine> {
    let knobs = Knobs { move_task_bytes: 1, rebuilt_at_once: at_once, ..quiet() };
    let engine = pools.cluster.engine(Some(NodeIndex(index)), 20 + u64::from(index), knobs);
    engine.read_layout().await.unwrap();
    engine
}

async fn assist(engine: &Engine) {
    loop {
        let _ = engine.moves.assist().await;
        sleep(Duration::from_millis(10)).await;
    }
}

/// The time in which `count` nodes finish the move, with one register at a time each.
async fn move_with(pools: &Pools, count: u16) -> Duration {
    let nodes = join_all((0..count).map(|index| node(pools, index, 1))).await;
    let began = Instant::now();
    let moving = async {
        finish(&nodes[0]).await;
        let took = began.elapsed();
        // Workers report their counters with their leases.
        sleep(Duration::from_secs(5)).await;
        took
    };
    tokio::select! {
        biased;
        took = moving => took,
        _ = join_all(nodes[1..].iter().map(|it| assist(it))), if count > 1 => unreachable!(),
    }
}

/// Stores `k` in `count` parts, and returns its bytes.
async fn put_parts(engine: &Engine, count: u16) -> Vec<u8> {
    let upload = create(engine, "k").await;
    let mut parts = Vec::new();
    let mut whole = Vec::new();
    for number in 1..=count {
        let bytes = pattern(number.into(), 5 << 20);
        whole.extend_from_slice(&bytes);
        parts.push(part(engine, &upload, number, bytes).await.unwrap());
    }
    engine.store.complete_upload(completion(&upload, parts)).await.unwrap();
    whole
}

async fn bytes_moved(pools: &Pools) -> usize {
    pools.gateway.moves.status().await.unwrap().bytes_moved as usize
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn four_nodes_move_a_bucket_three_times_as_fast_as_one() {
    let mut times = Vec::new();
    for nodes in [1, 4] {
        let pools = Pools::new(4).await;
        let objects: BTreeMap<_, _> =
            (0..48).map(|at| (format!("{at:02}"), pattern(at, 140_000))).collect();
        for (key, bytes) in &objects {
            put_object(&pools.gateway, key, bytes.clone(), None).await.unwrap();
        }
        delay_reads(&pools.cluster.nodes, 200);
        pools.aim([0, 1]).await;
        times.push(move_with(&pools, nodes).await);
        assert_eq!(bytes_moved(&pools).await, 48 * 140_000, "each object is copied once");
        assert_eq!(pools.shards_on(0..4).await, 0);
        check(&pools.gateway, &objects).await;
    }
    assert!(times[0] >= 3 * times[1], "{times:?}");
}

/// A node with many cores divides the keys of a pass among several tasks.
#[tokio::test(start_paused = true)]
async fn a_large_node_copies_and_clears_each_key_once() {
    let pools = Pools::new(4).await;
    let objects = fill(&pools.gateway, 200).await;
    pools.aim([0, 1]).await;
    let knobs = Knobs { rebuilt_at_once: 512, move_task_bytes: 1 << 30, ..quiet() };
    let engine = pools.cluster.engine(Some(NodeIndex(1)), 21, knobs);
    engine.read_layout().await.unwrap();
    finish(&engine).await;
    assert_eq!(bytes_moved(&pools).await, 200 * 1_000);
    assert_eq!(pools.shards_on(0..4).await, 0);
    check(&pools.gateway, &objects).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn nodes_share_the_parts_of_one_object() {
    let pools = Pools::new(4).await;
    let bytes = put_parts(&pools.gateway, 7).await;
    delay_reads(&pools.cluster.nodes, 100);
    let mut times = Vec::new();
    for (weights, nodes) in [([0, 1], 1), ([1, 0], 2)] {
        pools.aim(weights).await;
        times.push(move_with(&pools, nodes).await);
        assert_eq!(bytes_moved(&pools).await, bytes.len());
    }
    assert!(4 * times[1] < 3 * times[0], "{times:?}");
    assert_eq!([pools.shards_on(0..4).await, pools.shards_on(4..8).await], [4 * 7, 0]);
    assert!(read_whole(&pools.gateway, "k").await == bytes);
}

#[tokio::test(start_paused = true)]
async fn one_node_copies_the_versions_and_parts_of_a_key_concurrently() {
    let pools = Pools::new(4).await;

    let engine = &pools.gateway;
    versions::set_versioning(engine, "Enabled").await.unwrap();
    for seed in 0..40 {
        put_object(engine, "k", pattern(seed, 140_000), None).await.unwrap();
    }
    put_parts(engine, 3).await;
    let before = versions::listed(engine).await;
    delay_reads(&pools.cluster.nodes[..4], 300);
    let began = Instant::now();
    read_whole(engine, "k").await;
    let in_sequence = began.elapsed();
    pools.aim([0, 1]).await;
    let began = Instant::now();
    finish(&*node(&pools, 1, 16).await).await;
    assert!(3 * began.elapsed() < 2 * in_sequence, "{:?} {in_sequence:?}", began.elapsed());
    assert_eq!(versions::listed(engine).await, before);
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn clients_read_their_writes_while_four_nodes_copy() {
    for seed in 1..=2 {
        let pools = Pools::new(6).await;
        let mut objects = fill(&pools.gateway, 30).await;
        slow_down(&pools, seed);
        pools.aim([0, 1]).await;
        let is_over = Cell::new(false);
        let busy = ["d0/busy", "d2/busy", "d4/busy"];
        let clients = (10 * seed..).zip(busy).map(|(at, key)| client(&pools, key, at, &is_over));
        let moving = async {
            move_with(&pools, 4).await;
            is_over.set(true);
        };
        let last = busy.into_iter().zip(tokio::join!(join_all(clients), moving).0);
        objects.extend(last.filter_map(|(key, bytes)| Some((key.to_owned(), bytes?))));
        check(&pools.gateway, &objects).await;
    }
}

/// The worker stalls a little later each time, and wakes up after the hand-over (INV-MOVE-8).
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_worker_that_stalls_at_any_step_overwrites_nothing() {
    for millis in (120..400).step_by(14) {
        let pools = Pools::new(4).await;
        let mut objects = fill(&pools.gateway, 16).await;
        slow_down(&pools, millis);
        pools.aim([0, 1]).await;
        let mover = node(&pools, 0, 1).await;
        let worker = node(&pools, 1, 1).await;
        let mut working = Box::pin(assist(&worker));
        let overwrite = async {
            let _ = timeout(Duration::from_millis(millis), &mut working).await;
            for (key, bytes) in &mut objects {
                *bytes = pattern(millis, 10);
                while put_object(&pools.gateway, key, bytes.clone(), None).await.is_err() {}
            }
        };
        tokio::join!(finish(&mover), overwrite);
        delete(&pools.gateway, &objects.pop_last().unwrap().0).await.unwrap();
        let _ = timeout(Duration::from_secs(10), working).await;
        check(&pools.gateway, &objects).await;
    }
}

#[tokio::test(start_paused = true)]
async fn copied_parts_outlast_a_pause_a_new_rate_and_a_restart() {
    let pools = Pools::new(4).await;
    let Pools { mover, gateway, .. } = &pools;
    let bytes = put_parts(gateway, 4).await;
    gateway.moves.set_rate(512 << 10).await.unwrap();
    pools.aim([0, 1]).await;
    let operator = async {
        for parts in [1, 2] {
            gateway.moves.set_paused(false).await.unwrap();
            while bytes_moved(&pools).await < parts * (5 << 20) {
                sleep(Duration::from_millis(100)).await;
            }
            gateway.moves.set_paused(true).await.unwrap();
            sleep(Duration::from_secs(60)).await;
            assert_eq!(pools.shards_on(4..8).await, 4 * parts);
            assert_eq!(gateway.moves.status().await.unwrap().active, []);
        }
    };
    tokio::select! {
        ended = mover.moves.round() => panic!("the window was given up: {ended:?}"),
        () = operator => {}
    }
    let resume = async {
        sleep(Duration::from_secs(40)).await;
        gateway.moves.set_rate(0).await.unwrap();
        gateway.moves.set_paused(false).await.unwrap();
    };
    let successor = node(&pools, 1, 16).await;
    tokio::join!(finish(&successor), resume);
    assert_eq!(bytes_moved(&pools).await, bytes.len());
    assert!(read_whole(gateway, "k").await == bytes);
}

#[tokio::test(start_paused = true)]
async fn a_body_is_copied_once_although_the_epoch_keeps_rising() {
    let pools = Pools::new(4).await;
    let bytes = pattern(1, 6 << 20);
    put_object(&pools.gateway, "k", bytes.clone(), None).await.unwrap();
    delay_reads(&pools.cluster.nodes, 170);
    pools.aim([0, 1]).await;
    let moving = timeout(Duration::from_secs(60), pools.mover.moves.round());
    assert_eq!(with_rising_epoch(&pools, moving).await, Ok(Ok(true)));
    assert_eq!(bytes_moved(&pools).await, bytes.len());
    assert!(read_whole(&pools.gateway, "k").await == bytes);
}

#[tokio::test(start_paused = true)]
async fn an_empty_bucket_moves_with_two_writes_of_its_record() {
    let pools = Pools::new(4).await;
    let epoch = async || pools.mover.store.buckets.newest("b").await.unwrap().stamp.epoch.0;
    let before = epoch().await;
    pools.move_to([0, 1]).await;
    assert_eq!(epoch().await - before, 2);
    assert_eq!(pools.set_of("k").await, 1);
}

#[tokio::test(start_paused = true)]
async fn the_first_write_to_an_empty_bucket_is_kept_at_any_step_of_its_move() {
    for millis in (0..80).step_by(2) {
        let pools = Pools::new(4).await;
        pools.gateway.store.buckets.scope("b").await.unwrap();
        pools.aim([0, 1]).await;
        delay_calls(&pools.cluster.nodes, 3);
        let write = async {
            sleep(Duration::from_millis(millis)).await;
            while put_object(&pools.gateway, "k", "first".into(), None).await.is_err() {}
        };
        tokio::join!(finish(&pools.mover), write);
        assert_eq!(read_whole(&pools.mover, "k").await, b"first", "after {millis} ms");
    }
}

/// The time in which a node that copies `at_once` registers moves 96 objects, as 96 keys or as the
/// versions of one. Each message takes 1 ms, and each read of a shard `read_millis`.
async fn time_to_move(is_one_key: bool, at_once: usize, read_millis: u64) -> Duration {
    let pools = Pools::new(4).await;

    versions::set_versioning(&pools.gateway, "Enabled").await.unwrap();
    for seed in 0..96 {
        let key = format!("k{}", if is_one_key { 0 } else { seed });
        put_object(&pools.gateway, &key, pattern(seed, 140_000), None).await.unwrap();
    }
    let before = versions::listed(&pools.gateway).await;
    delay_calls(&pools.cluster.nodes, 1);
    delay_reads(&pools.cluster.nodes, read_millis);
    pools.aim([0, 1]).await;
    let began = Instant::now();
    finish(&*node(&pools, 1, at_once).await).await;
    let took = began.elapsed();
    assert_eq!(versions::listed(&pools.gateway).await, before);
    println!("one key: {is_one_key}, {at_once} at once, reads of {read_millis} ms: {took:?}");
    took
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn the_bodies_of_one_key_move_about_as_fast_as_those_of_many() {
    let many_keys = time_to_move(false, 32, 500).await;
    let one_key = time_to_move(true, 32, 500).await;
    let narrow = time_to_move(true, 8, 500).await;
    assert!(2 * one_key < 3 * many_keys && 2 * one_key < narrow);
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn small_versions_of_one_key_move_about_as_fast_as_many_keys() {
    for at_once in [16, 32, 512] {
        let many_keys = time_to_move(false, at_once, 0).await;
        let one_key = time_to_move(true, at_once, 0).await;
        assert!(4 * one_key < 5 * many_keys, "{at_once} at once: {one_key:?}, {many_keys:?}");
    }
}
