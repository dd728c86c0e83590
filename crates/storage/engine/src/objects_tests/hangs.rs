//! How a drive or node that hangs affects requests, even before the engine has noticed it.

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

/// The same for a paused node, whose drives do not even report their facts.
const PAUSED: Duration = Duration::from_secs(1800);

/// The longest that a request may take beside a hung drive: a few times the wait for the other
/// drives of a node (25 ms) and for a spare (50 ms).
const FELT_MAX: Duration = Duration::from_millis(250);

fn hang(node: &MemoryNode) -> DriveId {
    let drive = node.drives()[0];
    node.set_delay(drive, FOR_EVER);
    node.set_block_delay(drive, FOR_EVER);
    drive
}

/// Delays every request to the drives of these nodes.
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

/// One hung drive of 4 x 4 delays PUTs of every size class, GETs, lists, deletes and bucket
/// creation only briefly, from the first request on. The memory held for it is released.
///
/// Regression: its node held back the replies of all four drives, so reads took nine seconds.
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

/// Two seconds after a write beside a hung drive, every other drive holds it settled, so that
/// readers need not query all drives.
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

/// Writers at two gateways overwrite one key while a node of 4 x 4 is paused, and all succeed. A
/// writer that is overtaken by a write with too few holders waits until that write has been encoded
/// again, instead of retrying in vain.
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

/// A paused node delays the first write by about a second, although the body was encoded for that
/// node too, and later writes not at all. The node gets shards again once it resumes.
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
    // Requests from the pause stay unanswered in this test, and count against the node for 3 s.
    tokio::time::sleep(Duration::from_secs(5)).await;
    put_object(&engine, "after", pattern(1, 200_000), None).await.unwrap();
    let key = RegisterKey::object(engine.store.buckets.scope("b").await.unwrap().id, &b"after"[..]);
    let holds = |drive: &DriveId| {
        nodes[3].with_drive(*drive, |drive| !drive.state(&key).registers.is_empty())
    };
    let held = nodes[3].drives().into_iter().filter(holds);
    assert_eq!(held.count(), 4, "it takes shards again");
}

/// A node that takes 2 s for each request does not count as paused while any data arrives from it.
///
/// Regression: during 32 large uploads to four nodes on two processors, each node marked the
/// others' drives as stuck every few seconds, refused uploads and had to heal the missed shards.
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

/// A streamed upload to 8 x 2 drops a paused node after the time that marks a drive as stuck, and
/// is stored on the other 14 drives. It used to wait for 15 s.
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

/// All drives stall for 4 s, as on a machine with a busy disk, and the next write succeeds.
///
/// Regression: a bucket could not be created, because 11 of 16 drives counted as stuck until they
/// were probed.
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

/// After all drives have timed out, the next write waits until probes find them back, instead of
/// failing. Writes do not wait for drives that are known to be offline.
///
/// Regression: 5 of 16 drives of a busy machine counted as down, and a write was refused although
/// all of them worked.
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

/// A paused node of the same set delays neither the probes of a drive nor their result. The range
/// of offline times includes a membership query, which waits for the paused node.
#[tokio::test(start_paused = true)]
async fn a_drive_that_is_back_is_noticed_beside_a_paused_node() {
    for offline_millis in (4_100..30_000).step_by(700) {
        let (engine, nodes) = cluster_with(8, 1, quiet());
        engine.store.buckets.create("b", "").await.unwrap();
        let drives = &engine.sets().of(&RegisterKey::bucket("b")).drives;
        all_take(&nodes[7..], PAUSED);
        put_object(&engine, "k", pattern(1, 100), None).await.unwrap();
        tokio::time::sleep(Duration::from_secs(2)).await;
        nodes[6].set_all_down(true);
        put_object(&engine, "k", pattern(2, 100), None).await.unwrap();
        tokio::time::sleep(Duration::from_millis(offline_millis)).await;
        assert_eq!(drives.health.down_count(), 2);
        nodes[6].set_all_down(false);
        tokio::time::sleep(2 * quiet().probe_every + Duration::from_millis(10)).await;
        assert_eq!(drives.health.down_count(), 1, "after {offline_millis} ms");
    }
}
