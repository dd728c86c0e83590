//! One drive that hangs, from its first moment on, before anybody knows of it: what everybody else feels.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::{ObjectStore, api::ListObjects};
use holdfast_types::{DriveId, RegisterKey, VersionId};

use super::{pattern, put, put_object, quiet, read_whole, remove};
use crate::{
    Engine,
    body::admission::Stragglers,
    task,
    testing::{Cluster, MemoryNode, cluster_with},
};

/// Longer than any test.
const FOR_EVER: Duration = Duration::from_secs(1 << 20);

/// The same for a node that is paused: its drives do not even tell their facts.
const PAUSED: Duration = Duration::from_secs(1800);

/// What a request may take beside it: a few times the wait for a sibling (25 ms) and for a spare (50 ms).
const FELT_MAX: Duration = Duration::from_millis(250);

fn hang(node: &MemoryNode) -> DriveId {
    let drive = node.drives()[0];
    node.set_delay(drive, FOR_EVER);
    node.set_block_delay(drive, FOR_EVER);
    drive
}

/// Every drive of these nodes takes so long for whatever it is asked.
fn all_take(nodes: &[Arc<MemoryNode>], delay: Duration) {
    for node in nodes {
        node.drives().into_iter().for_each(|drive| node.set_delay(drive, delay));
    }
}

async fn four_by_four() -> (Arc<Engine>, Vec<Arc<MemoryNode>>) {
    let (engine, nodes) = cluster_with(4, 4, quiet());
    engine.store.buckets.create("b", "").await.expect("a fresh cluster takes a bucket");
    (engine, nodes)
}

/// Goal: a drive that hangs costs nobody more than a moment, from the first request on: PUTs of every size class, GETs, lists,
/// deletes, uploads' and buckets' registers; and what is held for it is given back. It happened that its node answered for none of
/// its four drives until it did: reads of nine seconds.
///
/// Method: 4 x 4, each drive of node 2 hangs in turn in a cluster of its own; each kind of request is timed on the virtual clock.
#[tokio::test(start_paused = true)]
async fn a_hung_drive_costs_others_a_moment() {
    const SIZES: [usize; 4] = [100, 10_240, 200_000, 3 << 20];
    let (engine, nodes) = four_by_four().await;
    for size in SIZES {
        put_object(&engine, &format!("old/{size}"), pattern(1, size), None).await.unwrap();
    }
    hang(&nodes[1]);
    let mut felt = Vec::new();
    let mut begun = task::after(Duration::ZERO);
    let mut lap = |what: String| {
        felt.push((begun.elapsed(), what));
        begun = task::after(Duration::ZERO);
    };
    for size in SIZES {
        assert!(read_whole(&engine, &format!("old/{size}")).await == pattern(1, size));
        lap(format!("read {size}"));
        put_object(&engine, &format!("new/{size}"), pattern(2, size), None).await.unwrap();
        lap(format!("write {size}"));
        assert!(read_whole(&engine, &format!("new/{size}")).await == pattern(2, size));
        lap(format!("read what was just written {size}"));
        remove(&engine, "b", &format!("old/{size}")).await.unwrap();
        lap(format!("delete {size}"));
        let list = ListObjects { bucket: "b".to_owned(), limit: 100, ..ListObjects::default() };
        assert_eq!(engine.store.list_objects(list).await.unwrap().objects.len(), SIZES.len());
        lap("list".to_owned());
    }
    engine.store.buckets.create("c", "").await.unwrap();
    lap("create a bucket".to_owned());
    felt.sort();
    assert!(felt.last().is_some_and(|(took, _)| *took < FELT_MAX), "{felt:#?}");
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(engine.stragglers(), Stragglers::default(), "nothing is held for it");
}

/// Goal: what was chosen is settled though a drive hangs, soon, so that its readers need not ask everybody; the drive gets repair
/// records, or is heard after all. Method: a write beside a hung drive; two seconds later every other drive holds it settled.
#[tokio::test(start_paused = true)]
async fn a_write_is_settled_without_a_hung_drive() {
    let (engine, nodes) = four_by_four().await;
    let hung = hang(&nodes[1]);
    put_object(&engine, "k", pattern(1, 10_240), None).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    let key = RegisterKey::object(engine.store.buckets.scope("b").await.unwrap().id, &b"k"[..]);
    for node in &nodes {
        for drive in node.drives().into_iter().filter(|drive| *drive != hung) {
            let state = node.with_drive(drive, |drive| drive.state(&key));
            let settled = state.registers[&VersionId::NULL].settled().expect("it is settled");
            assert_eq!(settled.holders.count(), 15, "all but the one that hangs");
        }
    }
}

/// Goal: many writers of one key beside a node that is paused are all answered: whoever is overtaken by a write that its drives cannot
/// give all its holders waits until that one is begun again in another shape, instead of beginning again in vain.
///
/// Method: node 4 of 4 x 4 takes everything and says nothing; writers at two gateways write the same key at once.
#[tokio::test(start_paused = true)]
async fn writers_of_one_key_beside_a_paused_node_are_all_answered() {
    for seed in 0..20 {
        let cluster = Cluster::new(4, 4);
        let engines = [0, 1].map(|at| cluster.engine(None, 2 * seed + at, quiet()));
        engines[0].store.buckets.create("b", "").await.expect("a fresh cluster takes a bucket");
        all_take(&cluster.nodes[3..], PAUSED);
        let bodies: Vec<_> = (0..6).map(|at| pattern(at, 200_000)).collect();
        let writes = bodies.iter().enumerate().map(|(at, bytes)| {
            let engine = &engines[at % 2];
            async move {
                tokio::time::sleep(Duration::from_micros(at as u64 * 700)).await;
                put(engine, "b", "k", bytes).await
            }
        });
        for written in futures::future::join_all(writes).await {
            written.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
        let read = read_whole(&engines[1], "k").await;
        assert!(bodies.iter().any(|bytes| read == *bytes), "one of them stands");
    }
}

/// Goal: a node that is paused costs a write of any size in memory a second at most, though its body was cut for that node, too, and
/// later ones nothing; it was three seconds. Once it goes on, it is written to again. Method: node 4 of 4 x 4 takes everything and says
/// nothing, not even its facts; writes are timed on the virtual clock.
#[tokio::test(start_paused = true)]
async fn a_paused_node_costs_writes_a_second_once() {
    let (engine, nodes) = four_by_four().await;
    all_take(&nodes[3..], PAUSED);
    for (size, most) in [(200_000, 1_250), (200_000, 50), (700_000, 50), (10_240, 50)] {
        let begun = task::after(Duration::ZERO);
        put_object(&engine, "k", pattern(1, size), None).await.unwrap();
        let took = begun.elapsed();
        assert!(took < Duration::from_millis(most), "{size} bytes took {took:?}");
    }
    all_take(&nodes[3..], Duration::ZERO);
    // What it was asked while it was paused stays unanswered here, and tells against it for three seconds.
    tokio::time::sleep(Duration::from_secs(5)).await;
    put_object(&engine, "after", pattern(1, 200_000), None).await.unwrap();
    let key = RegisterKey::object(engine.store.buckets.scope("b").await.unwrap().id, &b"after"[..]);
    let holds = |drive: &DriveId| {
        nodes[3].with_drive(*drive, |drive| !drive.state(&key).registers.is_empty())
    };
    let held = nodes[3].drives().into_iter().filter(holds);
    assert_eq!(held.count(), 4, "it takes shards again");
}

/// Goal: a node that is only busy is not taken for paused, however late its answers are, as long as anything comes from it. The story: 32
/// large uploads to four nodes on two processors; each took the others' drives for stuck every few seconds, refused uploads and healed
/// what had missed shards. Method: node 4 of 4 x 4 takes two seconds for everything; a write that needs it is stored whole.
#[tokio::test(start_paused = true)]
async fn a_busy_node_is_not_taken_for_paused() {
    let (engine, nodes) = four_by_four().await;
    nodes[3].set_busy(true);
    all_take(&nodes[3..], Duration::from_secs(2));
    put_object(&engine, "k", pattern(1, 200_000), None).await.unwrap();
    let key = RegisterKey::object(engine.store.buckets.scope("b").await.unwrap().id, &b"k"[..]);
    for drive in nodes[3].drives() {
        assert!(nodes[3].with_drive(drive, |drive| !drive.state(&key).registers.is_empty()));
    }
}

/// Goal: a body that is being streamed when a node is paused is stored without it, once the others have waited as long as for a stuck
/// drive; it was fifteen seconds. Method: node 3 of 8 x 2 takes a body and says nothing; 14 of 16 drives are enough.
#[tokio::test(start_paused = true)]
async fn an_upload_leaves_a_paused_node() {
    let (engine, nodes) = cluster_with(8, 2, quiet());
    engine.store.buckets.create("b", "").await.expect("a fresh cluster takes a bucket");
    nodes[2].hang_uploads();
    let begun = task::after(Duration::ZERO);
    put_object(&engine, "k", pattern(1, 3 << 20), None).await.unwrap();
    assert!(begun.elapsed() < Duration::from_secs(4), "{:?}", begun.elapsed());
    assert!(read_whole(&engine, "k").await == pattern(1, 3 << 20));
}

/// Goal: when everything stands still for some seconds, as on a machine whose disk is busy, nothing is refused afterwards. The
/// story: a bucket could not be created, for eleven of sixteen drives were taken for stuck until they were probed. Method: all
/// drives take four seconds; just before a write is answered they are quick again, and others write.
#[tokio::test(start_paused = true)]
async fn a_moment_in_which_all_stand_still_refuses_nothing() {
    let (engine, nodes) = four_by_four().await;
    all_take(&nodes, Duration::from_secs(4));
    let slow = put_object(&engine, "slow", pattern(1, 100), None);
    let others = async {
        tokio::time::sleep(Duration::from_millis(3_500)).await;
        all_take(&nodes, Duration::ZERO);
        put_object(&engine, "k", pattern(2, 100), None).await
    };
    let (slow, other) = tokio::join!(slow, others);
    other.expect("all drives are there");
    slow.expect("it only took long");
}

/// Goal: when everything stood still for longer than anybody waits for an answer, the next writes wait until the drives are found
/// to be back, a moment later, and are not refused; but nobody waits for drives that are known to be away. The story: 5 of 16 drives
/// of a busy machine counted as down, and a write was refused though all of them served. Method: two writes time out; then all drives
/// are quick again, and each kind of write is tried; at last two of four nodes are stopped.
#[tokio::test(start_paused = true)]
async fn writes_wait_for_drives_that_may_only_have_been_busy() {
    let (engine, nodes) = four_by_four().await;
    for (what, size) in [("small", 100), ("inline", 200_000), ("streamed", 3 << 20), ("none", 0)] {
        all_take(&nodes, Duration::from_secs(11));
        let late = ["a", "b"].map(|key| put_object(&engine, key, pattern(1, 100), None));
        for late in futures::future::join_all(late).await {
            late.expect_err("nobody answered");
        }
        all_take(&nodes, Duration::ZERO);
        let drives = &engine.sets().of(&RegisterKey::bucket("b")).drives;
        assert!(!drives.is_writable(), "they count as down");
        let written = if size > 0 {
            put_object(&engine, what, pattern(2, size), None).await.map(|_| ())
        } else {
            remove(&engine, "b", "small").await.map(|_| ())
        };
        written.unwrap_or_else(|error| panic!("{what}: {error}"));
    }
    nodes[2..].iter().for_each(|node| node.set_all_down(true));
    for _ in 0..2 {
        let begun = task::after(Duration::ZERO);
        put_object(&engine, "k", pattern(2, 100), None).await.expect_err("half is away");
        assert!(begun.elapsed() < Duration::from_millis(100), "{:?}", begun.elapsed());
    }
}
