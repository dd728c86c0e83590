//! Creating, listing and deleting buckets.

use std::time::Duration;

use holdfast_engine_api::{ObjectStore, StoreError, api::BucketInfo};
use holdfast_types::{BucketId, BucketPhase, BucketStamp, RegisterKey, VersionId};

use super::{down, exists, put, quiet, remove, two_engines, with_bucket};
use crate::{
    Engine,
    bucket::{bucket_changes::is_gone, record::BucketRecord},
    set::draft::{Draft, DraftDecision},
    testing::Cluster,
};

fn no_such_bucket<T>() -> Result<T, StoreError> {
    Err(StoreError::NoSuchBucket { bucket: "b".to_owned() })
}

fn not_empty<T>() -> Result<T, StoreError> {
    Err(StoreError::BucketNotEmpty { bucket: "b".to_owned() })
}

/// The record of a live bucket whose deletion has begun.
fn marked(live: BucketRecord, now_micros: u64) -> BucketRecord {
    let marked = live.registration().into_phase(BucketPhase::Deleting, now_micros);
    live.with(marked.expect("a live bucket may be marked"))
}

/// Writes a registry record and does nothing else, like a process that dies after that step.
async fn leave_record(engine: &Engine, record: &BucketRecord) {
    let draft = Draft::record(engine.sets().draw_operation(), record.to_bytes(engine.level()));
    let decide = |_: Option<&_>| Ok(DraftDecision::Write(draft.clone(), ()));
    let (key, scope) = (RegisterKey::bucket("b"), BucketStamp::REGISTRY);
    engine.sets().first().update(scope, key, VersionId::NULL, decide).await.expect("all drives up");
}

/// Marks the bucket as being deleted, like a process that dies before its second listing.
pub(super) async fn begin_deletion(engine: &Engine) {
    let live = engine.store.buckets.record("b").await.unwrap().unwrap();
    let deleting = marked(live, engine.sets().now_micros());
    leave_record(engine, &deleting).await;
    engine.store.buckets.install_stamp(deleting.stamp()).await.unwrap();
}

/// Two engines see the same bucket through its creation, its deletion and its recreation.
#[tokio::test(start_paused = true)]
async fn a_bucket_lives_once_and_every_node_sees_it() {
    let cluster = Cluster::new(4, 1);
    let [one, two] = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
    assert_eq!(one.store.buckets.head("b").await, no_such_bucket());
    assert_eq!(put(&one, "b", "k", b"x").await, no_such_bucket());
    let made = one.store.buckets.create("b", "eu").await.unwrap();
    assert_eq!((made.name.as_str(), made.location.as_str()), ("b", "eu"));
    assert_eq!(two.store.buckets.head("b").await, Ok(made));
    let exists_already = Err(StoreError::BucketExists { bucket: "b".to_owned() });
    assert_eq!(two.store.buckets.create("b", "").await, exists_already);
    put(&two, "b", "k", b"x").await.unwrap();
    assert_eq!(one.store.buckets.delete("b").await, not_empty());
    remove(&one, "b", "k").await.unwrap();
    assert_eq!(two.store.buckets.delete("b").await, Ok(()));
    assert_eq!(one.store.buckets.delete("b").await, no_such_bucket());
    // This engine still has the stamp in its cache, but the drives refuse it.
    assert_eq!(put(&one, "b", "k", b"x").await, no_such_bucket());
    one.store.buckets.create("b", "").await.unwrap();
    assert!(!exists(&two, "b", "k").await);
}

#[tokio::test(start_paused = true)]
async fn of_concurrent_creations_one_wins() {
    let cluster = Cluster::new(4, 1);
    let engines = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
    let tries = (0..20).map(|at| engines[at % 2].store.buckets.create("b", ""));
    let outcomes: Vec<Result<BucketInfo, StoreError>> = futures::future::join_all(tries).await;
    let won = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
    assert_eq!(won, 1, "{outcomes:?}");
}

/// A creation succeeds only once W drives of the set have the stamp, so it fails with two of four
/// nodes offline. The failed attempt does not block a later one.
#[tokio::test(start_paused = true)]
async fn creation_needs_a_write_quorum_of_every_set() {
    let cluster = Cluster::new(4, 1);
    let engine = cluster.engine(None, 1, quiet());
    down(&cluster.nodes[3], true);
    engine.store.buckets.create("a", "").await.expect("one of four may be away");
    down(&cluster.nodes[2], true);
    let refused = engine.store.buckets.create("b", "").await;
    let quorum_is_short =
        matches!(refused, Err(StoreError::BelowQuorum { .. } | StoreError::Unknown { .. }));
    assert!(quorum_is_short, "{refused:?}");
    for node in &cluster.nodes {
        down(node, false);
    }
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    let retried = engine.store.buckets.create("b", "").await;
    let there = matches!(retried, Ok(_) | Err(StoreError::BucketExists { .. }));
    assert!(there, "{retried:?}");
    put(&engine, "b", "k", b"x").await.expect("the bucket is live");
}

/// A request completes or reverts a creation or deletion that a dead process left unfinished, but
/// only once it is overdue.
#[tokio::test(start_paused = true)]
async fn overdue_transitions_are_completed_by_whoever_meets_them() {
    let cluster = Cluster::new(4, 1);
    let engine = cluster.engine(None, 1, quiet());
    let creating = BucketRecord::creating(BucketId(7), "eu", engine.sets().now_micros());
    leave_record(&engine, &creating).await;
    assert_eq!(put(&engine, "b", "k", b"x").await, no_such_bucket());
    tokio::time::sleep(std::time::Duration::from_secs(16)).await;
    put(&engine, "b", "k", b"x").await.expect("the creation was completed");

    begin_deletion(&engine).await;
    let begun = crate::task::after(std::time::Duration::ZERO);
    put(&engine, "b", "k2", b"x").await.expect("the deletion was reverted: there is a key");
    assert!(begun.elapsed().as_secs() >= 14, "the mark was left to who set it until overdue");

    for key in ["k", "k2"] {
        remove(&engine, "b", key).await.unwrap();
    }
    begin_deletion(&engine).await;
    assert_eq!(put(&engine, "b", "k", b"x").await, no_such_bucket());
}

/// The record keeps changing between `Live` and `Deleting` while engines with empty caches look the
/// bucket up, and all of them find it.
///
/// Regression: a request read the record twice, saw `Deleting` the second time and reported
/// `NoSuchBucket`, although the deletion then failed.
#[tokio::test(start_paused = true)]
async fn a_deletion_that_fails_hides_the_bucket_from_nobody() {
    let cluster = Cluster::new(4, 1);
    let engine = cluster.engine(None, 1, quiet());
    engine.store.buckets.create("b", "").await.unwrap();
    for node in &cluster.nodes {
        let delay = Duration::from_micros(500);
        node.drives().into_iter().for_each(|drive| node.set_delay(drive, delay));
    }
    let mut record = engine.store.buckets.record("b").await.unwrap().unwrap();
    let deletions = async {
        for _ in 0..100 {
            let (was, now) = (record.registration(), engine.sets().now_micros());
            let phase = match was.stamp.phase {
                BucketPhase::Live => BucketPhase::Deleting,
                _ => BucketPhase::Live,
            };
            record = record.clone().with(was.into_phase(phase, now).expect("a legal step"));
            leave_record(&engine, &record).await;
        }
        assert_eq!(record.registration().stamp.phase, BucketPhase::Live);
    };
    let asked = futures::future::join_all((2..42).map(|seed| {
        let asking = cluster.engine(None, seed, quiet());
        async move {
            tokio::time::sleep(Duration::from_micros(seed * 130)).await;
            asking.store.buckets.live("b").await.map(|_| ())
        }
    }));
    let ((), found) = futures::future::join(deletions, asked).await;
    assert!(found.iter().all(Result::is_ok), "{found:?}");
}

/// A bucket deletion races with a PUT at many offsets. Either the deletion succeeds and the PUT
/// fails, or the PUT succeeds and its object stays.
#[tokio::test(start_paused = true)]
async fn a_deletion_against_puts_loses_nothing() {
    for round in 0..40_u64 {
        let (one, two, cluster) = two_engines().await;
        for (at, node) in cluster.nodes.iter().enumerate() {
            for drive in node.drives() {
                let micros = (round * 7919 + at as u64 * 104_729) % 4_000;
                node.set_delay(drive, std::time::Duration::from_micros(micros));
            }
        }
        let putter = async {
            tokio::time::sleep(std::time::Duration::from_micros(round * 300)).await;
            put(&two, "b", "k", b"x").await
        };
        let (deleted, stored) = tokio::join!(one.store.buckets.delete("b"), putter);
        match (&deleted, &stored) {
            (Ok(()), Err(StoreError::NoSuchBucket { .. })) => {
                assert_eq!(two.store.buckets.head("b").await, no_such_bucket());
            }
            (Err(StoreError::BucketNotEmpty { .. }), Ok(())) => {
                assert!(exists(&one, "b", "k").await, "round {round}");
            }
            other => panic!("round {round}: {other:?}"),
        }
    }
}

/// The pages are sorted by name, and leave out buckets that are deleted or still being created.
#[tokio::test(start_paused = true)]
async fn buckets_are_listed_in_pages() {
    let (engine, _nodes) = with_bucket().await;
    for name in ["a1", "a2", "a3", "z"] {
        engine.store.buckets.create(name, "").await.unwrap();
    }
    engine.store.buckets.delete("a2").await.unwrap();
    let half = BucketRecord::creating(BucketId(9), "", engine.sets().now_micros());
    let draft = Draft::record(engine.sets().draw_operation(), half.to_bytes(engine.level()));
    let (key, scope) = (RegisterKey::bucket("half"), BucketStamp::REGISTRY);
    engine.sets().first().write(scope, key, VersionId::NULL, draft).await.unwrap();

    let (mut after, mut names) = (String::new(), Vec::new());
    loop {
        let page = engine.store.buckets.list("", &after, 2).await.unwrap();
        assert!(page.buckets.len() <= 2);
        names.extend(page.buckets.into_iter().map(|bucket| bucket.name));
        let Some(next) = page.next else { break };
        after = next;
    }
    assert_eq!(names, ["a1", "a3", "b", "z"]);
    let page = engine.store.buckets.list("a", "a1", 10).await.unwrap();
    assert_eq!((page.buckets.len(), page.next), (1, None));
}

/// INV-BUCKET-4: no register or shard of a deleted bucket stays on any drive, even on one that was
/// offline during the deletion. A new bucket of the same name keeps its data, and so does a bucket
/// whose registry record was lost.
#[tokio::test(start_paused = true)]
async fn nothing_of_a_deleted_bucket_stays_on_a_drive_that_was_away() {
    use holdfast_engine_api::api::{CreateUpload, PutPart};

    use crate::testing::{body, pattern};
    let cluster = Cluster::new(4, 1);
    let engine = cluster.engine(Some(holdfast_types::NodeIndex(0)), 1, quiet());
    let keep = cluster.engine(Some(holdfast_types::NodeIndex(3)), 2, quiet());
    engine.store.buckets.create("b", "").await.unwrap();
    engine.store.buckets.create("other", "").await.unwrap();
    put(&engine, "other", "k", b"stays").await.unwrap();
    put(&engine, "b", "k", &[7; 50_000]).await.unwrap();
    let create = CreateUpload { bucket: "b".into(), key: "u".into(), ..CreateUpload::default() };
    let upload = engine.store.create_upload(create).await.unwrap().upload;
    let part =
        PutPart { bucket: "b".into(), key: "u".into(), upload, number: 1, ..PutPart::default() };
    engine.store.put_part(part, body(pattern(3, 2 << 20))).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let old = engine.store.buckets.record("b").await.unwrap().unwrap().stamp().id;
    let held = |node: usize| {
        let node = &cluster.nodes[node];
        node.with_drive(node.drives()[0], |drive| (drive.registers_of(old), drive.shard_count()))
    };
    assert_eq!(held(3), (3, 3), "object, upload and part; their two shards, and the other's");
    down(&cluster.nodes[3], true);
    let _ = put(&engine, "other", "finds out", b"").await;
    remove(&engine, "b", "k").await.unwrap();
    engine.store.buckets.delete("b").await.unwrap();
    // Drives erase in the background.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    for node in 0..3 {
        assert_eq!(held(node), (0, 1), "node {node} was told");
    }
    down(&cluster.nodes[3], false);
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    engine.store.buckets.create("b", "").await.unwrap();
    put(&engine, "b", "k", b"new").await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(held(3), (3, 4), "nobody has told it");
    crate::bucket::cleanup::clean_up(&keep.store.buckets, holdfast_types::NodeIndex(3))
        .await
        .unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(held(3), (0, 2));
    assert!(exists(&engine, "b", "k").await && exists(&engine, "other", "k").await);
    // The loss of a registry record does not delete the bucket's data.
    let gone = Draft::tombstone(engine.sets().draw_operation());
    let key = RegisterKey::bucket("other");
    let set = engine.sets().first();
    set.write(BucketStamp::REGISTRY, key, VersionId::NULL, gone).await.unwrap();
    crate::bucket::cleanup::clean_up(&keep.store.buckets, holdfast_types::NodeIndex(3))
        .await
        .unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(held(3).1, 2);
}

/// One drive missed an acknowledged delete, and one of its holders is offline. The check for a
/// bucket deletion cannot decide whether the object is gone, so it fails instead of reporting an
/// object.
#[tokio::test(start_paused = true)]
async fn what_cannot_be_told_is_not_called_an_object() {
    let (cluster, engine) = {
        let cluster = Cluster::new(4, 1);
        let engine = cluster.engine(None, 1, quiet());
        (cluster, engine)
    };
    engine.store.buckets.create("b", "").await.unwrap();
    put(&engine, "b", "k", b"x").await.unwrap();
    let stamp = engine.store.buckets.scope("b").await.unwrap();
    let key = RegisterKey::object(stamp.id, b"k".to_vec());
    let set = engine.sets().of(&key);
    assert_eq!(is_gone(set, stamp, key.clone()).await, Ok(false), "an object is one");
    down(&cluster.nodes[0], true);
    remove(&engine, "b", "k").await.unwrap();
    down(&cluster.nodes[0], false);
    down(&cluster.nodes[1], true);
    let undecided = is_gone(set, stamp, key.clone()).await;
    assert!(undecided.is_err(), "{undecided:?}");
    down(&cluster.nodes[1], false);
    assert_eq!(is_gone(set, stamp, key).await, Ok(true));
}
