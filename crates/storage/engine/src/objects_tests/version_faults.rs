//! Keys with versions while drives are offline or replaced, clocks differ and writers compete.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{Conditions, EtagCondition, PutObject},
};
use holdfast_types::{DriveId, NodeIndex, RegisterKey, SetIndex, VersionId, seam::Clock};
use tokio::time::sleep;

use super::{
    body, down,
    hot_key::with_jitter,
    pattern, put_object, quiet, two_engines,
    versions::{KEY, delete, enabled, get, if_absent, listed, put, put_if, set_versioning, upload},
};
use crate::{
    Engine,
    drives::{corruption_reports::UnreadableShard, read_query::ReadQuery},
    testing::{Cluster, MemoryNode},
};

struct SkewedClock(Arc<dyn Clock>, i64);

impl Clock for SkewedClock {
    fn wall_micros(&self) -> u64 {
        self.0.wall_micros().saturating_add_signed(self.1)
    }

    fn monotonic_micros(&self) -> u64 {
        self.0.monotonic_micros()
    }
}

/// An engine at each of four nodes, whose clocks are up to `skew_micros` apart, and a bucket `b`.
async fn four_engines(drives: usize, skew_micros: i64) -> (Cluster, Vec<Arc<Engine>>) {
    let cluster = Cluster::new(4, drives);
    let engine = |node: u16| {
        let clock =
            Arc::new(SkewedClock(cluster.clock.clone(), -skew_micros * i64::from(node) / 3));
        let nodes = cluster.nodes.clone();
        let seen = Cluster {
            nodes,
            layout: cluster.layout.clone(),
            clock,
            level: cluster.level,
            workers_panic: Arc::default(),
        };
        seen.engine(Some(NodeIndex(node)), u64::from(node) + 1, quiet())
    };
    let engines: Vec<_> = (0..4).map(engine).collect();
    engines[0].store.create_bucket("b", "").await.unwrap();
    set_versioning(&engines[0], "Enabled").await.unwrap();
    (cluster, engines)
}

async fn object_key(engine: &Engine) -> RegisterKey {
    RegisterKey::object(engine.store.buckets.scope("b").await.unwrap().id, KEY)
}

async fn work_off(engine: &Engine) {
    for node in 0..4 {
        sleep(Duration::from_secs(1)).await;
        engine.workers.work_off(NodeIndex(node)).await;
    }
    sleep(Duration::from_secs(1)).await;
}

fn registers(node: &MemoryNode, key: &RegisterKey) -> usize {
    node.with_drive(node.drives()[0], |drive| drive.state(key).registers.len())
}

/// INV-VERSION-1.
#[tokio::test(start_paused = true)]
async fn a_later_write_is_the_latest_whatever_its_clock() {
    let (cluster, engines) = four_engines(1, 5_000_000).await;
    let mut written = Vec::new();
    for turn in 0..12 {
        let engine = &engines[turn % 4];
        let bytes = pattern(turn as u64, 100);
        let version = match turn {
            1 | 2 => upload(engine, bytes.clone()).await.unwrap(),
            _ => put(engine, bytes.clone()).await,
        };
        written.insert(0, version);
        // The next write has the slowest clock, and the drives have lost their in-memory state.
        if turn % 4 == 2 {
            sleep(Duration::from_secs(1)).await;
            cluster.nodes.iter().for_each(|node| node.restart(node.drives()[0]));
        }
        for reader in &engines {
            assert_eq!(get(reader, None).await.as_ref(), Ok(&bytes), "turn {turn}");
        }
    }
    assert_eq!(listed(&engines[3]).await, written);
}

/// INV-VERSION-2: writes that are overtaken leave no second version behind.
#[tokio::test(start_paused = true)]
async fn concurrent_writers_each_add_exactly_one_version() {
    let mut sealed = Vec::new();
    // Twice, because about one pass in 300 has no overtaken write.
    for (drives, offline, skew) in [(1, false, 0), (4, false, 5_000_000), (1, true, 0)].repeat(2) {
        let (cluster, engines) = four_engines(drives, skew).await;
        down(&cluster.nodes[3], offline);
        let client = async |client: usize| {
            let engine = &engines[client % if offline { 3 } else { 4 }];
            let mut written = Vec::new();
            for round in 0..6 {
                let size = if round == 2 { 1 << 20 } else { 100 };
                let bytes = pattern((client * 10 + round) as u64, size);
                let version = match (client + round) % 4 {
                    0 => upload(engine, bytes.clone()).await,
                    _ => put_object(engine, "k", bytes.clone(), None).await.map(|put| put.version),
                };
                let context = format!("{drives} drives, offline: {offline}, client {client}");
                written.push((version.expect(&context), bytes));
            }
            assert!(written.is_sorted_by(|earlier, later| earlier.0 > later.0));
            written
        };
        let written = with_jitter(&cluster, join_all((0..4).map(client))).await.concat();
        let acknowledged: BTreeSet<VersionId> = written.iter().map(|(id, _)| *id).collect();
        assert_eq!(acknowledged.len(), 24);
        assert!(listed(&engines[1]).await.iter().eq(&acknowledged));
        let key = object_key(&engines[0]).await;
        sealed.push(registers(&cluster.nodes[0], &key).saturating_sub(24));
        for (version, bytes) in written {
            assert_eq!(get(&engines[2], Some(version)).await, Ok(bytes));
        }
    }
    assert!(sealed.iter().any(|count| *count > 0), "no write was overtaken");
}

/// Twelve drives choose a version that needs 13 holders, and the fourth node dies. Another client
/// adds a newer version before the first writer has encoded its body again.
#[tokio::test(start_paused = true)]
async fn a_version_that_lost_a_node_is_encoded_again_below_a_newer_one() {
    for if_none_match in [None, Some(EtagCondition::Any)] {
        let (cluster, engines) = four_engines(4, 0).await;
        sleep(Duration::from_secs(30)).await;
        let key = object_key(&engines[0]).await;
        let older = pattern(1, 300_000);
        let newer = pattern(2, 100);
        let last = &cluster.nodes[3];
        for drive in last.drives() {
            last.set_delay(drive, Duration::from_millis(400));
            last.drop_answers(drive, usize::MAX);
        }
        let conditions = Conditions { if_none_match, ..Conditions::default() };
        let request = PutObject { bucket: "b".into(), key: KEY, conditions, ..Default::default() };
        let first = engines[0].store.put_object(request, body(older.clone()));
        let second = async {
            while cluster.nodes[..3].iter().any(|node| registers(node, &key) == 0) {
                sleep(Duration::from_millis(1)).await;
            }
            last.set_all_down(true);
            put(&engines[1], newer.clone()).await
        };
        let (first, second) = tokio::join!(first, second);
        let first = first.unwrap().version;
        assert_eq!(listed(&engines[2]).await, [second, first]);
        sleep(Duration::from_secs(1)).await;
        cluster.nodes[0].set_down(cluster.nodes[0].drives()[0], true);
        assert_eq!(get(&engines[2], Some(first)).await, Ok(older), "it has a spare shard");
        assert_eq!(get(&engines[2], None).await, Ok(newer));
    }
}

#[tokio::test(start_paused = true)]
async fn one_of_several_conditional_creations_wins() {
    let (cluster, engines) = four_engines(1, 0).await;
    for round in 0..10 {
        let creations = engines.iter().map(|engine| put_if(engine, if_absent()));
        let results = with_jitter(&cluster, join_all(creations)).await;
        let has_lost = |result: &&_| matches!(result, Err(StoreError::PreconditionFailed { .. }));
        assert_eq!(results.iter().filter(has_lost).count(), 3, "{results:?}");
        delete(&engines[0], None).await;
        assert_eq!(listed(&engines[0]).await.len(), 2 * (round + 1));
    }
}

/// INV-VERSION-3. The returned drive's front ends at a version that was deleted, and it is one of
/// only two drives that reply.
#[tokio::test(start_paused = true)]
async fn a_drive_that_missed_deletions_does_not_bring_versions_back() {
    let (engine, nodes) = enabled().await;
    let mut versions = Vec::new();
    for seed in 0..40 {
        versions.push(put(&engine, pattern(seed, 100)).await);
    }
    sleep(Duration::from_secs(1)).await;
    down(&nodes[0], true);
    for version in versions.drain(2..) {
        delete(&engine, Some(version)).await;
    }
    down(&nodes[0], false);
    sleep(Duration::from_secs(30)).await;
    down(&nodes[1], true);
    down(&nodes[2], true);
    assert_eq!(get(&engine, None).await, Ok(pattern(1, 100)));
    down(&nodes[1], false);
    sleep(Duration::from_secs(30)).await;
    let failed = put_if(&engine, if_absent()).await;
    assert!(matches!(failed, Err(StoreError::PreconditionFailed { .. })), "{failed:?}");
    assert_eq!(listed(&engine).await, [versions[1], versions[0]]);
}

/// INV-VERSION-5. One drive has not heard that versioning is enabled, and accepts the stale write.
#[tokio::test(start_paused = true)]
async fn a_put_decided_before_versioning_is_never_acknowledged_as_null() {
    let (one, two, cluster) = two_engines().await;
    put(&one, "before").await;
    down(&cluster.nodes[3], true);
    set_versioning(&one, "Enabled").await.unwrap();
    down(&cluster.nodes[3], false);
    let version = put(&two, "after").await;
    assert_eq!(listed(&one).await, [version, VersionId::NULL]);
    assert_eq!(get(&one, Some(VersionId::NULL)).await.unwrap(), "before");
}

#[tokio::test(start_paused = true)]
async fn every_version_is_healed_and_rebuilt_and_tombstones_are_purged() {
    let (engine, nodes) = enabled().await;
    let key = object_key(&engine).await;
    down(&nodes[0], true);
    let mut kept = vec![(upload(&engine, pattern(0, 300_000)).await.unwrap(), pattern(0, 300_000))];
    for seed in 1..12 {
        let bytes = pattern(seed, [100, 300_000][seed as usize % 2]);
        let version = put(&engine, bytes.clone()).await;
        match seed % 3 {
            0 => _ = delete(&engine, Some(version)).await,
            _ => kept.push((version, bytes)),
        }
    }
    delete(&engine, None).await;
    down(&nodes[0], false);
    sleep(Duration::from_secs(200)).await;
    work_off(&engine).await;
    work_off(&engine).await;
    assert!(nodes.iter().all(|node| registers(node, &key) == kept.len() + 1));

    let set = SetIndex(0);
    let old = nodes[1].drives()[0];
    let fresh = DriveId(0xf5e5);
    nodes[1].wipe(old, fresh);
    engine.membership.replace_drive(set, old, fresh).await.unwrap();
    engine.membership.admit_drive(set, fresh).await.unwrap();
    engine.rebuilds.rebuild_drive(set, fresh).await.unwrap();
    down(&nodes[2], true);
    down(&nodes[3], true);
    assert!(matches!(
        get(&engine, None).await,
        Err(StoreError::NoSuchKey { delete_marker: Some(_) })
    ));
    for (version, bytes) in kept {
        assert_eq!(get(&engine, Some(version)).await, Ok(bytes), "from the two repaired drives");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_old_version_is_quarantined_until_it_is_deleted() {
    let (engine, nodes) = enabled().await;
    let lost = put(&engine, pattern(1, 200_000)).await;
    put(&engine, pattern(2, 200_000)).await;
    sleep(Duration::from_secs(1)).await;
    let key = object_key(&engine).await;
    let scope = engine.store.buckets.scope("b").await.unwrap();
    let set = engine.sets().first();
    let operation = set.read(scope, &key, Some(lost)).await.unwrap().unwrap().entry.operation;
    for node in &nodes[1..] {
        assert!(node.with_drive(node.drives()[0], |drive| drive.lose_shard(operation)));
    }
    for shard in 0..4 {
        let suspected = UnreadableShard { version: lost, operation, shard };
        suspected.report(&set.drives, scope, &set.drives.route(&key).unwrap());
    }
    work_off(&engine).await;
    let rows = engine.quarantine.view().await.entries;
    assert!(rows.iter().map(|row| &row.version).eq([&lost.to_string()]), "{rows:?}");
    assert_eq!(get(&engine, None).await, Ok(pattern(2, 200_000)));
    delete(&engine, Some(lost)).await;
    work_off(&engine).await;
    engine.workers.retry_quarantine().await;
    assert_eq!(engine.quarantine.counts(), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn many_versions_cost_no_more_calls_or_registers_than_one() {
    let (engine, nodes) = enabled().await;
    let calls = || nodes.iter().map(|node| node.calls()).sum::<u64>();
    let cost = async || {
        sleep(Duration::from_secs(1)).await;
        let before = calls();
        put(&engine, "measured").await;
        sleep(Duration::from_secs(1)).await;
        get(&engine, None).await.unwrap();
        calls() - before
    };
    let key = object_key(&engine).await;
    let of_one = cost().await;
    for _ in 0..500 {
        put(&engine, "filler").await;
    }
    assert_eq!(cost().await, of_one);
    let drives = &engine.sets().first().drives;
    let route = drives.route(&key).unwrap();
    let scope = engine.store.buckets.scope("b").await.unwrap();
    let views = ReadQuery { scope, route, version: None, inline: false }.views(drives).await;
    assert!(views.unwrap().iter().all(|(_, view)| view.registers.len() == 1 && view.more));
}
