//! Unconditional writers of one key at four nodes (INV-REG-9), and lists beside changing settings.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream};
use holdfast_engine_api::{
    ObjectStore,
    api::{Conditions, DeleteKey, ListObjects, PutObject},
};
use holdfast_register::{Held, ResolveMode, Target};
use holdfast_types::{
    Ballot, HybridTime, NodeIndex, OperationId, RegisterKey, VersionId,
    seam::{Random, SeededRandom},
};

use super::{
    body,
    multipart::{completion, create, part},
    pattern, put, put_object, quiet, read_whole,
    versions::{KEY, if_absent},
};
use crate::{
    Engine,
    body::stored::RegisterLocator,
    testing::{Cluster, MemoryNode},
};

/// A 4 x 4 cluster with an engine at each node and a bucket `b`.
pub(super) async fn four_engines() -> (Cluster, Vec<Arc<Engine>>) {
    let cluster = Cluster::new(4, 4);
    let engine = |node: u16| cluster.engine(Some(NodeIndex(node)), u64::from(node) + 1, quiet());
    let engines: Vec<_> = (0..4).map(engine).collect();
    engines[0].store.buckets.create("b", "").await.unwrap();
    (cluster, engines)
}

/// Runs `work` while the nodes' latencies keep changing, so they see writes in different orders.
pub(super) async fn with_jitter<T>(cluster: &Cluster, work: impl Future<Output = T>) -> T {
    let random = SeededRandom::new(7);
    let jitter = async {
        loop {
            for node in &cluster.nodes {
                let delay = Duration::from_millis(1 + random.next_u64() % 12);
                node.drives().into_iter().for_each(|drive| node.set_delay(drive, delay));
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        () = jitter => unreachable!("it never ends"),
        done = work => done,
    }
}

/// Eight clients replace key `k` in turn by PUT, DELETE and multipart upload.
async fn overwrite(engines: &[Arc<Engine>], body: &Bytes, rounds: usize) {
    let client = async |client: usize| {
        let engine = &engines[client % engines.len()];
        for round in 0..rounds {
            let done = match (client + round) % 5 {
                0 => {
                    let delete = DeleteKey { key: "k".into(), ..DeleteKey::default() };
                    engine.store.delete_object("b", delete).await.map(drop)
                }
                1 => {
                    let upload = create(engine, "k").await;
                    let parts = vec![part(engine, &upload, 1, body.clone()).await.unwrap()];
                    engine.store.complete_upload(completion(&upload, parts)).await.map(drop)
                }
                _ => put_object(engine, "k", body.clone(), None).await.map(drop),
            };
            done.unwrap_or_else(|error| panic!("client {client}, round {round}: {error}"));
        }
    };
    join_all((0..8).map(client)).await;
}

/// Drives that just restarted, or are down, cannot tell a writer whether they accepted its entry.
/// A writer that lost then needs a later write to succeed, so the key stays hot to the end.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn small_writes_of_a_hot_key_all_succeed() {
    for fault in ["none", "restarted", "node down"] {
        let (cluster, engines) = four_engines().await;
        for node in cluster.nodes.iter().filter(|_| fault == "restarted") {
            node.drives().into_iter().for_each(|drive| node.restart(drive));
        }
        cluster.nodes[3].set_all_down(fault == "node down");
        println!("fault: {fault}");
        let body = pattern(1, 1_000);
        let ticks = stream::repeat(Duration::from_millis(400)).then(tokio::time::sleep);
        let keep_hot = ticks.for_each_concurrent(None, |()| async {
            put_object(&engines[0], "k", body.clone(), None).await.unwrap();
        });
        tokio::select! {
            () = keep_hot, if fault != "none" => unreachable!("it never ends"),
            () = with_jitter(&cluster, overwrite(&engines, &body, 60)) => {}
        }
    }
}

/// These bodies are too large to stay in memory, and drives drop the shards of replaced ones.
#[tokio::test(start_paused = true)]
async fn large_writes_of_a_hot_key_all_succeed_and_leave_no_uploads() {
    let (cluster, engines) = four_engines().await;
    let body = pattern(2, (8 << 20) + 1);
    with_jitter(&cluster, overwrite(&engines, &body, 5)).await;
    put_object(&engines[0], "k", body.clone(), None).await.unwrap();
    assert!(read_whole(&engines[1], "k").await == body);
    tokio::time::sleep(Duration::from_secs(1)).await;
    for node in &cluster.nodes {
        for drive in node.drives() {
            assert_eq!(node.with_drive(drive, |d| (d.upload_count(), d.pin_count())), (0, 0));
        }
    }
}

fn promise_a_later_ballot(node: &MemoryNode) {
    let time = HybridTime::from_micros(node.now().micros() + 9_000_000);
    let promised = Ballot { generation: 1, time, ..Ballot::ZERO };
    node.with_drive(node.drives()[0], |it| it.promise_all(promised));
}

/// The slow drive replies after the write is acknowledged. It still has its upload when Accept
/// arrives, and does not keep the upload if it refuses Accept. After 2.5 s, it counts as stuck.
#[tokio::test(start_paused = true)]
async fn a_slow_drive_takes_its_shard_or_discards_it() {
    let cases = [(false, false), (false, true), (true, false), (true, true)];
    let cases = [200, 2_500].into_iter().flat_map(|millis| cases.map(|case| (millis, case)));
    for (millis, (is_conditional, refuses)) in cases {
        let cluster = Cluster::new(8, 1);
        let engine = cluster.engine(None, 1, quiet());
        engine.store.buckets.create("b", "").await.unwrap();
        let key = RegisterKey::object(engine.store.buckets.scope("b").await.unwrap().id, KEY);
        let slow = &cluster.nodes[7];
        let drive = slow.drives()[0];
        slow.set_delay(drive, Duration::from_millis(millis));
        if refuses {
            promise_a_later_ballot(slow);
        }
        let conditions = if is_conditional { if_absent() } else { Conditions::default() };
        let put = PutObject { bucket: "b".to_owned(), key: KEY, conditions, ..Default::default() };
        engine.store.put_object(put, body(pattern(1, 3 << 20))).await.unwrap();
        let uploads = || slow.with_drive(drive, |it| it.upload_count());
        assert_eq!(uploads(), 1, "the drive has not replied yet");
        tokio::time::sleep(Duration::from_secs(15)).await;
        let case = format!("{millis} ms, conditional: {is_conditional}, refuses: {refuses}");
        assert_eq!(uploads(), 0, "{case}");
        let is_intact = slow.with_drive(drive, |it| {
            let state = it.state(&key);
            state.registers.values().any(|register| register.head().is_some_and(Held::is_whole))
        });
        assert_eq!(is_intact, !refuses, "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_drive_takes_a_restored_shard_or_discards_it() {
    for refuses in [false, true] {
        let cluster = Cluster::new(8, 1);
        let [writer, adopter] = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
        writer.store.buckets.create("b", "").await.unwrap();
        let slow = &cluster.nodes[7];
        let drive = slow.drives()[0];
        slow.set_all_down(true);
        put_object(&writer, "k", pattern(1, 3 << 20), None).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        slow.set_all_down(false);
        slow.set_delay(drive, Duration::from_millis(200));
        if refuses {
            promise_a_later_ballot(slow);
        }
        let scope = adopter.store.buckets.scope("b").await.unwrap();
        let key = RegisterKey::object(scope.id, KEY);
        let set = adopter.sets().of(&key);
        let route = set.drives.route(&key).unwrap();
        let target = Target::Version(VersionId::NULL);
        set.resolve(scope, &route, target, ResolveMode::Rewrite(OperationId(1))).await.unwrap();
        let shards = || slow.with_drive(drive, |it| (it.upload_count(), it.shard_count()));
        assert_eq!(shards(), (1, 0), "the drive has not replied yet");
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(shards(), (0, usize::from(!refuses)), "refuses: {refuses}");
    }
}

/// A drive that missed a write is healed while the writer still waits for a slow drive.
#[tokio::test(start_paused = true)]
async fn a_writer_does_not_discard_the_upload_of_a_healer() {
    let cluster = Cluster::new(8, 1);
    let [writer, healer] = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
    writer.store.buckets.create("b", "").await.unwrap();
    let scope = healer.store.buckets.scope("b").await.unwrap();
    let absent = &cluster.nodes[6];
    let slow = &cluster.nodes[7];
    absent.set_all_down(true);
    slow.set_delay(slow.drives()[0], Duration::from_secs(8));
    put_object(&writer, "k", pattern(1, 3 << 20), None).await.unwrap();
    absent.set_all_down(false);

    let key = RegisterKey::object(scope.id, KEY);
    let set = healer.sets().of(&key);
    let drives = set.drives.clone();
    let route = drives.route(&key).unwrap();
    let state = cluster.nodes[0].with_drive(cluster.nodes[0].drives()[0], |it| it.state(&key));
    let entry = &state.registers[&VersionId::NULL].head().unwrap().entry;
    let drive = absent.drives()[0];
    let shard = (0..8).find(|shard| drives.slot(route.slot_of(*shard)).drive == drive).unwrap();
    let body = RegisterLocator { drives, route, scope, version: VersionId::NULL }.own(entry);
    set.bodies.restore(&body, &[shard]).await.unwrap();
    let uploads = || absent.with_drive(drive, |it| it.upload_count());
    assert_eq!(uploads(), 1);
    assert_eq!(writer.stragglers().writes, 1, "the writer still waits");
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(uploads(), 1);
}

/// A page of 40 common prefixes takes many scans, and the settings change several times meanwhile.
#[tokio::test(start_paused = true)]
async fn a_list_finishes_while_settings_keep_changing() {
    let (cluster, engines) = four_engines().await;
    for key in 0..40 * 45 {
        put(&engines[0], "b", &format!("{:02}/{key}", key % 40), b"").await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let change = async {
        for round in 0_u32.. {
            let edit = |texts: &mut BTreeMap<String, String>| {
                texts.insert("tags".to_owned(), round.to_string());
                Ok(())
            };
            engines[1].store.configure("b", &edit).await.unwrap();
        }
    };
    let delimiter = Bytes::from_static(b"/");
    let list = ListObjects { bucket: "b".to_owned(), limit: 40, delimiter, ..Default::default() };
    let list = async {
        tokio::select! {
            () = change => unreachable!("it never ends"),
            page = engines[0].store.list_objects(list) => page,
        }
    };
    let expected: Vec<Bytes> = (0..40).map(|prefix| format!("{prefix:02}/").into()).collect();
    assert_eq!(with_jitter(&cluster, list).await.unwrap().prefixes, expected);
}
