//! Moves between pools with slow requests, busy keys, quotas and unusual buckets.

use std::{cell::Cell, collections::BTreeMap, time::Duration};

use futures::{TryStreamExt, stream};
use holdfast_engine_api::{
    api::{CopyObject, CreateUpload, Replica},
    settings::QUOTA,
};
use holdfast_placement::{Layout, PoolMap};
use holdfast_register::bucket::{KeyRange, Ownership};
use holdfast_types::{HybridTime, NodeIndex, OperationId, SetIndex, limits};
use tokio::time::{Instant, sleep, timeout};

use super::{
    moves::{Pools, check, fill, finish, small_windows},
    multipart::{at, completion, create, part},
    *,
};
use crate::{multipart::UploadParts, testing::body_from};

pub(super) fn delay_calls(nodes: &[Arc<MemoryNode>], millis: u64) {
    nodes.iter().for_each(|node| node.set_delay(node.drives()[0], Duration::from_millis(millis)));
}

pub(super) fn delay_reads(nodes: &[Arc<MemoryNode>], millis: u64) {
    for node in nodes {
        node.set_block_delay(node.drives()[0], Duration::from_millis(millis));
    }
}

/// Runs `request` while the epoch of `b` rises every 100 ms, as it does for windows of other keys.
pub(super) async fn with_rising_epoch<T>(pools: &Pools, request: impl Future<Output = T>) -> T {
    let buckets = &pools.mover.store.buckets;
    let raise = async {
        loop {
            sleep(Duration::from_millis(100)).await;
            let record = buckets.record("b").await.unwrap().unwrap();
            buckets.change_ownership("b", record.stamp(), &record.ownership()).await.unwrap();
            buckets.install_stamp(buckets.scope("b").await.unwrap()).await.unwrap();
        }
    };
    tokio::select! {
        biased;
        outcome = request => outcome,
        never = raise => never,
    }
}

/// Stores `k` as an object of two parts, and returns its bytes.
async fn put_in_parts(engine: &Engine) -> Vec<u8> {
    let upload = create(engine, "k").await;
    let bytes = [pattern(1, 5 << 20), pattern(2, 300_000)];
    let mut parts = Vec::new();
    for (number, bytes) in (1..).zip(&bytes) {
        parts.push(part(engine, &upload, number, bytes.clone()).await.unwrap());
    }
    engine.store.complete_upload(completion(&upload, parts)).await.unwrap();
    bytes.concat()
}

fn get_of(key: &'static str) -> GetObject {
    GetObject { bucket: "b".to_owned(), key: key.into(), ..GetObject::default() }
}

#[tokio::test(start_paused = true)]
async fn a_get_and_a_put_send_as_many_messages_with_eight_pools_in_a_move_as_with_one() {
    let mut cluster = Cluster::new(4, 1);
    let added: Vec<_> = (1..8).map(|set| cluster.add_nodes(4, SetIndex(set))).collect();
    let engine = cluster.engine(None, 1, quiet());
    let buckets = &engine.store.buckets;
    buckets.create("b", "").await.unwrap();
    let messages = async || {
        buckets.scope("b").await.unwrap();
        sleep(Duration::from_millis(300)).await;
        let calls = || cluster.nodes.iter().map(|node| node.calls()).sum::<u64>();
        let before = calls();
        fill(&engine, 16).await;
        assert!(read_whole(&engine, "d0/000").await == pattern(0, 1_000));
        calls() - before
    };
    let with_one = messages().await;
    let add = |layout: &Layout| {
        let mut next = layout.clone();
        for (nodes, pool) in added.clone() {
            next.nodes.extend(nodes);
            next.pools.push(pool);
        }
        Ok(next.with_goal(PoolMap::new(vec![1; 8])).unwrap())
    };
    engine.change_layout(&add).await.unwrap();
    let rest = KeyRange { start: "d2".into(), end: None };
    let half = Ownership::uniform(2).relabelled(&rest, 1).unwrap();
    let moving = half.opened(rest, 2, OperationId(1)).unwrap();
    buckets.change_ownership("b", buckets.scope("b").await.unwrap(), &moving).await.unwrap();
    assert_eq!(messages().await, with_one);
}

/// Regression: each attempt copied the body to the key's new set, which took longer than an epoch.
#[tokio::test(start_paused = true)]
async fn a_large_body_follows_its_key_while_the_epoch_keeps_rising() {
    let pools = Pools::new(4).await;
    let bytes = pattern(1, 2_500_000);
    let (go_on, moved) = tokio::sync::oneshot::channel();
    let tail = bytes.slice(2 << 20..);
    let rest = async move { moved.await.map(|()| tail).map_err(|_| StoreError::NoSuchUpload) };
    let chunks = stream::iter([Ok(bytes.slice(..2 << 20))]).chain(stream::once(rest));
    let put = PutObject { bucket: "b".to_owned(), key: "k".into(), ..PutObject::default() };
    let moving = async {
        sleep(Duration::from_millis(100)).await;
        pools.move_to([0, 1]).await;
        delay_reads(&pools.cluster.nodes[..4], 150);
        go_on.send(()).unwrap();
        with_rising_epoch(&pools, std::future::pending::<()>()).await;
    };
    tokio::select! {
        written = pools.gateway.store.put_object(put, body_from(chunks)) => drop(written.unwrap()),
        () = moving => unreachable!("the epoch rises for ever"),
    }
    assert!(read_whole(&pools.mover, "k").await == bytes);
}

#[tokio::test(start_paused = true)]
async fn a_slow_copy_onto_itself_ends_while_the_epoch_keeps_rising() {
    let pools = Pools::new(4).await;
    let engine = &pools.gateway;
    let bytes = put_in_parts(engine).await;
    // The second copy finds the object in one piece.
    for algorithm in ["CRC32", "CRC32C"] {
        sleep(Duration::from_secs(1)).await;
        delay_reads(&pools.cluster.nodes, 150);
        let copy = CopyObject {
            source: get_of("k"),
            bucket: "b".to_owned(),
            key: "k".into(),
            checksum_algorithm: Some(algorithm.to_owned()),
            ..CopyObject::default()
        };
        let copied = with_rising_epoch(&pools, engine.store.copy_object(copy)).await.unwrap();
        assert!(copied.target.meta.parts.is_empty(), "the bytes were stored again");
    }
    assert!(read_whole(engine, "k").await == bytes);
}

#[tokio::test(start_paused = true)]
async fn uploads_are_completed_and_their_parts_freed_while_the_epoch_keeps_rising() {
    let pools = Pools::new(4).await;
    let engine = &pools.gateway;
    versions::set_versioning(engine, "Enabled").await.unwrap();
    delay_calls(&pools.cluster.nodes, 3);
    let mut uploads = Vec::new();
    let complete_all = async {
        for seed in 0..20 {
            let upload = create(engine, "k").await;
            let parts = vec![part(engine, &upload, 1, pattern(seed, 100)).await.unwrap()];
            engine.store.complete_upload(completion(&upload, parts)).await.unwrap();
            uploads.push(upload);
        }
        sleep(Duration::from_secs(20)).await;
    };
    with_rising_epoch(&pools, complete_all).await;
    assert_eq!(versions::listed(engine).await.len(), 20);
    engine.store.buckets.newest("b").await.unwrap();
    for upload in &uploads {
        let parts = UploadParts { set: engine.sets().first(), at: &at(engine, upload).await };
        assert_eq!(parts.numbers().await, Ok(Vec::new()));
    }
}

/// Regression: the mover locked its ledger twice, and blocked its thread for good, when the frozen
/// pass found a part that had changed since the previous pass.
#[tokio::test(start_paused = true)]
async fn a_part_that_is_uploaded_just_before_the_freeze_is_moved() {
    let pools = Pools::new(4).await;
    let engine = &pools.gateway;
    let upload = create(engine, "k").await;
    delay_calls(&pools.cluster.nodes, 3);
    let is_moved = Cell::new(false);
    let uploading = async {
        let mut seed = 0;
        loop {
            let uploaded = part(engine, &upload, 1, pattern(seed, 100)).await.unwrap();
            if is_moved.get() {
                return (seed, uploaded);
            }
            seed += 1;
        }
    };
    let moving = async {
        pools.move_to([0, 1]).await;
        is_moved.set(true);
    };
    let ((seed, last), ()) = tokio::join!(uploading, moving);
    engine.store.complete_upload(completion(&upload, vec![last])).await.unwrap();
    assert_eq!(pools.set_of("k").await, 1);
    assert!(read_whole(engine, "k").await == pattern(seed, 100));
}

/// The gateway and one drive have both missed the move, so that drive accepts the write.
#[tokio::test(start_paused = true)]
async fn a_write_that_one_outdated_drive_accepted_follows_its_key() {
    for (is_versioned, size) in [(false, 100), (true, 100), (true, 2 << 20)] {
        let pools = Pools::new(4).await;
        if is_versioned {
            versions::set_versioning(&pools.gateway, "Enabled").await.unwrap();
        }
        put_object(&pools.gateway, "k", pattern(1, 100), None).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        pools.cluster.nodes[3].set_all_down(true);
        pools.move_to([0, 1]).await;
        pools.cluster.nodes[3].set_all_down(false);
        let bytes = pattern(2, size);
        put_object(&pools.gateway, "k", bytes.clone(), None).await.unwrap();
        pools.move_to([1, 0]).await;
        assert!(read_whole(&pools.mover, "k").await == bytes);
        assert_eq!(versions::listed(&pools.mover).await.len(), 1 + usize::from(is_versioned));
    }
}

#[tokio::test(start_paused = true)]
async fn a_download_goes_on_after_its_source_was_cleared() {
    let pools = Pools::new(4).await;
    let bytes = put_in_parts(&pools.gateway).await;
    let mut body = pools.gateway.store.get_object(get_of("k")).await.unwrap().body;
    let first = body.next().await.unwrap().unwrap();
    pools.move_to([0, 1]).await;
    sleep(Duration::from_secs(2)).await;
    let rest: Vec<Bytes> = body.try_collect().await.unwrap();
    assert!([first.to_vec(), rest.concat()].concat() == bytes);
}

#[tokio::test(start_paused = true)]
async fn a_large_key_that_is_being_written_does_not_hold_up_the_others() {
    let pools = Pools::new(4).await;
    let mut objects = fill(&pools.gateway, 5).await;
    let busy = pattern(1, 20_000);
    put_object(&pools.gateway, "d2/busy", busy.clone(), None).await.unwrap();
    delay_calls(&pools.cluster.nodes, 3);
    pools.aim([0, 1]).await;
    let mover = pools.cluster.engine(None, 5, Knobs { frozen_key_bytes: 10_000, ..quiet() });
    mover.read_layout().await.unwrap();
    let is_over = Cell::new(false);
    let writer = async {
        while !is_over.get() {
            let written = put_object(&pools.gateway, "d2/busy", busy.clone(), None).await;
            assert!(matches!(written, Ok(_) | Err(StoreError::Unknown { .. })), "{written:?}");
        }
    };
    let moving = async {
        assert_eq!(mover.moves.round().await, Ok(false));
        assert_eq!([pools.set_of("d2/busy").await, pools.set_of("d4/004").await], [0, 1]);
        assert_eq!(mover.moves.round().await, Ok(true), "it has a window of its own");
        is_over.set(true);
    };
    tokio::join!(writer, moving);
    objects.insert("d2/busy".to_owned(), busy);
    check(&pools.gateway, &objects).await;
}

#[tokio::test(start_paused = true)]
async fn the_copies_in_an_open_window_do_not_count_against_the_quota() {
    let pools = Pools::new(4).await;
    let Pools { mover, gateway, .. } = &pools;
    fill(gateway, 10).await;
    let set_quota = |texts: &mut BTreeMap<String, String>| {
        texts.insert(QUOTA.to_owned(), "12000".to_owned());
        Ok(())
    };
    gateway.store.configure("b", &set_quota).await.unwrap();
    gateway.moves.set_rate(1_000).await.unwrap();
    pools.aim([0, 1]).await;
    assert!(timeout(Duration::from_millis(7_500), mover.moves.round()).await.is_err());
    gateway.read_layout().await.unwrap();
    assert!(gateway.store.usage().await.unwrap()["b"].usage.bytes > 15_000, "drives count both");
    put_object(gateway, "fits", pattern(1, 2_000), None).await.unwrap();
    let refused = put_object(gateway, "more", pattern(1, 1), None).await;
    assert!(matches!(refused, Err(StoreError::QuotaExceeded { .. })), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn the_rate_limit_holds_after_a_change_of_settings_has_interrupted_the_copying() {
    let pools = Pools::new(4).await;
    fill(&pools.gateway, 11).await;
    pools.gateway.moves.set_rate(1_000).await.unwrap();
    pools.aim([0, 1]).await;
    let began = Instant::now();
    let configure = async {
        sleep(Duration::from_millis(1_500)).await;
        versions::set_versioning(&pools.gateway, "Enabled").await.unwrap();
    };
    assert_eq!(tokio::join!(pools.mover.moves.round(), configure).0, Ok(true));
    assert!(began.elapsed() >= Duration::from_secs(10), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_time_between_two_windows_does_not_lower_the_rate() {
    let pools = Pools::new(4).await;
    fill(&pools.gateway, 240).await;
    pools.gateway.moves.set_rate(5_000).await.unwrap();
    pools.aim([0, 1]).await;
    delay_calls(&pools.cluster.nodes, 15);
    pools.mover.moves.round().await.unwrap();
    let status = pools.gateway.moves.status().await.unwrap();
    let rate = status.bytes_moved * 1_000_000 / (status.finished_micros - status.started_micros);
    assert!((4_500..=5_000).contains(&rate), "{rate} bytes per second");
}

#[tokio::test(start_paused = true)]
async fn open_uploads_count_towards_the_size_of_a_window() {
    let pools = Pools::new(4).await;
    let engine = &pools.gateway;
    let mut uploads = Vec::new();
    for number in 0..3 * small_windows().window_registers {
        uploads.push(create(engine, &format!("k{number:02}")).await);
    }
    let before = engine.store.buckets.scope("b").await.unwrap().epoch.0;
    pools.move_to([0, 1]).await;
    let steps = engine.store.buckets.newest("b").await.unwrap().stamp.epoch.0 - before;
    assert!(steps >= 3 * 4, "three windows have four steps each, but there were {steps}");
    for upload in &uploads {
        part(engine, upload, 1, "still open".into()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn windows_may_end_at_the_longest_keys_and_at_keys_with_zero_bytes() {
    let pools = Pools::new(4).await;
    let longest = "x".repeat(limits::KEY_BYTES_MAX);
    let mut objects = BTreeMap::new();
    let mut uploads = Vec::new();
    for key in ["a", "a\0", "a\0\0", "a\u{1}", &longest[1..], &longest, "z"] {
        let bytes = pattern(objects.len() as u64, 100);
        put_object(&pools.gateway, key, bytes.clone(), None).await.unwrap();
        objects.insert(key.to_owned(), bytes);
        let upload = create(&pools.gateway, key).await;
        let parts = vec![part(&pools.gateway, &upload, 1, "part".into()).await.unwrap()];
        uploads.push(completion(&upload, parts));
    }
    pools.aim([0, 1]).await;
    let mover = pools.cluster.engine(None, 5, Knobs { window_registers: 1, ..small_windows() });
    mover.read_layout().await.unwrap();
    finish(&mover).await;
    assert_eq!(pools.shards_on(0..4).await, 0);
    check(&pools.gateway, &objects).await;
    for complete in uploads {
        pools.gateway.store.complete_upload(complete).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn imported_versions_keep_their_foreign_ids_and_their_order() {
    let pools = Pools::new(6).await;
    let engine = &pools.gateway;
    versions::set_versioning(engine, "Enabled").await.unwrap();
    let foreign = |number: u128| VersionId(0x4 << 76 | 0b10 << 62 | number);
    let import = async |version, micros| {
        let order = HybridTime::from_micros(micros);
        let replica =
            Some(Box::new(Replica { version, order, modified_micros: 7, ..Replica::default() }));
        let key = versions::KEY;
        let put = PutObject { bucket: "b".to_owned(), key, replica, ..PutObject::default() };
        engine.store.put_object(put, body(pattern(micros, 400_000))).await.unwrap();
    };
    for (version, micros) in [(foreign(1), 30), (VersionId::NULL, 20), (foreign(2), 10)] {
        import(version, micros).await;
    }
    pools.move_to([0, 1]).await;
    engine.store.buckets.newest("b").await.unwrap();
    import(foreign(3), 25).await;
    let own = versions::put(engine, "own").await;
    let expected = [own, foreign(1), foreign(3), VersionId::NULL, foreign(2)];
    assert_eq!(versions::listed(engine).await, expected);
    for (version, micros) in expected[1..].iter().zip([30, 25, 20, 10]) {
        assert!(versions::get(engine, Some(*version)).await == Ok(pattern(micros, 400_000)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_that_fills_up_during_a_move_slows_writes_down_instead_of_refusing_them() {
    let pools = Pools::new(4).await;
    let Pools { gateway, cluster, .. } = &pools;
    pools.aim([0, 1]).await;
    gateway.read_layout().await.unwrap();
    crate::space_worker::measure(&gateway.overview).await;
    cluster.nodes[..4].iter().for_each(|node| node.set_full(node.drives()[0], true));
    let unforeseen = put_object(gateway, "k", "late".into(), None).await;
    assert!(matches!(unforeseen, Err(StoreError::Overloaded { .. })), "{unforeseen:?}");
    crate::space_worker::measure(&gateway.overview).await;
    let create = CreateUpload { bucket: "b".to_owned(), key: "k".into(), ..Default::default() };
    let waiting = timeout(limits::ADMISSION_WAIT / 2, gateway.store.create_upload(create)).await;
    assert!(waiting.is_err(), "{waiting:?}");
}

#[tokio::test(start_paused = true)]
async fn several_nodes_share_many_buckets_and_copy_each_object_once() {
    let pools = Pools::new(4).await;
    let names: Vec<String> = (0..24).map(|number| format!("bucket-{number}")).collect();
    for name in &names {
        pools.gateway.store.buckets.create(name, "").await.unwrap();
        put(&pools.gateway, name, "k", b"bytes").await.unwrap();
    }
    delay_calls(&pools.cluster.nodes, 2);
    pools.aim([0, 1]).await;
    let run = async |node: u16| {
        let engine = pools.cluster.engine(Some(NodeIndex(node)), 9 + u64::from(node), quiet());
        engine.read_layout().await.unwrap();
        finish(&engine).await;
        engine
    };
    let _running = tokio::join!(run(1), run(2), run(3));
    let status = pools.gateway.moves.status().await.unwrap();
    assert_eq!((status.versions_moved, status.buckets), (24, 25), "{status:?}");
    assert_eq!(pools.shards_on(0..4).await, 0);
    for name in &names {
        assert!(exists(&pools.gateway, name, "k").await);
    }
}
