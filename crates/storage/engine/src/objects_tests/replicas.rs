//! Replica writes, and versions with foreign IDs.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{
        CompleteUpload, GetObject, KeyVersion, ListObjects, ListVersions, PutObject, Replica,
        Revision,
    },
};
use holdfast_types::{HybridTime, NodeIndex, VersionId};
use tokio::time::sleep;

use super::{
    body, down,
    multipart::{at, completion, create, part},
    pattern, two_engines,
    versions::{KEY, delete, enabled, get, listed, put, set_versioning},
    with_bucket,
};
use crate::{
    Engine,
    multipart::{UploadParts, assembly::request_digest},
};

const NULL: VersionId = VersionId::NULL;
const VERSION_EXISTS: StoreError = StoreError::PreconditionFailed { condition: "versionId" };

/// A UUID of version 4, as MinIO has them.
const fn foreign(number: u128) -> VersionId {
    VersionId(0x4 << 76 | 0b10 << 62 | number << 96 | number)
}

fn replica(version: VersionId, micros: u64) -> Replica {
    let order = HybridTime::from_micros(micros);
    Replica {
        version,
        order,
        modified_micros: 7,
        etag: Some("theirs".to_owned()),
        ..Replica::default()
    }
}

async fn store(engine: &Engine, replica: Replica, bytes: Bytes) -> Result<VersionId, StoreError> {
    let replica = Some(Box::new(replica));
    let put = PutObject { bucket: "b".to_owned(), key: KEY, replica, ..PutObject::default() };
    Ok(engine.store.put_object(put, body(bytes)).await?.version)
}

async fn page(
    engine: &Engine,
    limit: usize,
    after: Option<VersionId>,
) -> holdfast_engine_api::api::VersionPage {
    let key_marker = after.map(|_| KEY).unwrap_or_default();
    let list =
        ListObjects { bucket: "b".to_owned(), after: key_marker, limit, ..Default::default() };
    engine.store.list_versions(ListVersions { list, after_version: after }).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn replicas_rank_by_their_order_whenever_they_arrive() {
    let (engine, _nodes) = enabled().await;
    for (version, micros) in [(foreign(1), 30), (NULL, 20), (foreign(3), 10), (foreign(2), 40)] {
        let stored = store(&engine, replica(version, micros), pattern(micros, 100_000)).await;
        assert_eq!(stored, Ok(version));
    }
    engine.store.put_replica_marker("b", &KEY, &replica(foreign(9), 25)).await.unwrap();
    assert_eq!(listed(&engine).await, [foreign(2), foreign(1), foreign(9), NULL, foreign(3)]);
    assert_eq!(get(&engine, None).await, Ok(pattern(40, 100_000)));
    assert_eq!(get(&engine, Some(foreign(3))).await, Ok(pattern(10, 100_000)));
    assert_eq!(get(&engine, Some(foreign(4))).await, Err(StoreError::NoSuchVersion));
    let Err(StoreError::IsDeleteMarker(marker)) = get(&engine, Some(foreign(9))).await else {
        panic!("it is a delete marker");
    };
    assert_eq!((marker.version, marker.modified_micros), (foreign(9), 7));
    let head = GetObject { bucket: "b".to_owned(), key: KEY, ..GetObject::default() };
    let info = engine.store.head_object(head).await.unwrap().info;
    assert_eq!(
        (info.version, &*info.meta.etag, info.meta.modified_micros),
        (foreign(2), "theirs", 7)
    );
}

#[tokio::test(start_paused = true)]
async fn every_operation_finds_a_foreign_id_and_none_accepts_its_register() {
    let (engine, _nodes) = enabled().await;
    for number in 1..=40 {
        store(&engine, replica(foreign(number), number as u64), "v".into()).await.unwrap();
    }
    let tags = Revision::Tags([("a".to_owned(), "b".to_owned())].into());
    let revised = engine.store.revise("b", &KEY, Some(foreign(2)), tags.clone()).await;
    assert_eq!(revised.unwrap().version, foreign(2));
    assert_eq!(page(&engine, 1, Some(foreign(3))).await.versions[0].object.version, foreign(2));
    assert_eq!(delete(&engine, Some(foreign(2))).await.version, Some(foreign(2)));
    let is_oldest = |versions: &[KeyVersion], at: usize| at + 1 == versions.len();
    for (number, anchor, is_expired) in
        [(1, None, true), (3, Some(99), false), (99, Some(40), false), (3, Some(40), true)]
    {
        let version = foreign(number);
        let anchor = anchor.map(foreign);
        let expired = engine.store.expire_version("b", &KEY, version, anchor, &is_oldest).await;
        assert_eq!(expired.unwrap().and_then(|it| it.version), is_expired.then_some(version));
    }

    let register = page(&engine, 1, None).await.next.unwrap().1;
    assert_eq!(get(&engine, register).await, Err(StoreError::NoSuchVersion));
    assert_eq!(
        engine.store.revise("b", &KEY, register, tags).await,
        Err(StoreError::NoSuchVersion)
    );
    delete(&engine, register).await;
    assert_eq!(listed(&engine).await, (4..=40).rev().map(foreign).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_repeated_replica_changes_nothing_and_null_gives_way_to_a_later_one() {
    let (engine, _nodes) = with_bucket().await;
    let refused = store(&engine, replica(foreign(1), 5), "a".into()).await;
    assert!(matches!(refused, Err(StoreError::InvalidRequest { .. })), "{refused:?}");
    for (micros, bytes, expected) in [
        (5, "a", Ok(NULL)),
        (6, "b", Ok(NULL)),
        (6, "c", Err(VERSION_EXISTS)),
        (5, "d", Err(VERSION_EXISTS)),
    ] {
        assert_eq!(store(&engine, replica(NULL, micros), bytes.into()).await, expected);
    }
    assert_eq!(get(&engine, None).await, Ok("b".into()));
    set_versioning(&engine, "Enabled").await.unwrap();
    store(&engine, replica(foreign(1), 9), "e".into()).await.unwrap();
    assert_eq!(store(&engine, replica(foreign(1), 9), "f".into()).await, Err(VERSION_EXISTS));
    assert_eq!(get(&engine, None).await, Ok("e".into()));
}

#[tokio::test(start_paused = true)]
async fn two_importers_store_each_version_once() {
    let (one, two, _cluster) = two_engines().await;
    set_versioning(&one, "Enabled").await.unwrap();
    let import = async |engine: &Engine| {
        for number in 1..=8 {
            let stored = store(engine, replica(foreign(number), number as u64), "v".into()).await;
            assert!(stored.is_ok() || stored == Err(VERSION_EXISTS), "{stored:?}");
        }
    };
    join_all([import(&one), import(&two)]).await;
    assert_eq!(listed(&two).await, (1..=8).rev().map(foreign).collect::<Vec<_>>());
}

/// INV-REPLICA-1.
#[tokio::test(start_paused = true)]
async fn a_later_write_ranks_above_a_replica_from_a_fast_clock() {
    let (engine, _nodes) = enabled().await;
    let now = engine.sets().now_micros();
    let too_far = store(&engine, replica(foreign(1), now + 11_000_000), "a".into()).await;
    assert!(matches!(too_far, Err(StoreError::Overloaded { .. })), "{too_far:?}");
    store(&engine, replica(foreign(1), now + 9_000_000), "a".into()).await.unwrap();
    let own = put(&engine, "b").await;
    assert_eq!(listed(&engine).await, [own, foreign(1)]);
}

#[tokio::test(start_paused = true)]
async fn an_id_of_holdfast_keeps_its_own_order() {
    let (engine, _nodes) = enabled().await;
    let older = put(&engine, "a").await;
    let newer = put(&engine, "b").await;
    delete(&engine, Some(older)).await;
    let late = engine.sets().now_micros() + 1_000;
    assert_eq!(store(&engine, replica(older, late), "a".into()).await, Ok(older));
    assert_eq!(listed(&engine).await, [newer, older]);
}

/// The parts are swept by the register that the upload names, which is not the foreign ID.
#[tokio::test(start_paused = true)]
async fn a_multipart_replica_keeps_its_bytes_when_its_upload_is_swept() {
    for (version, is_interrupted) in
        [(foreign(1), false), (foreign(1), true), (NULL, false), (NULL, true)]
    {
        let (engine, _nodes) = enabled().await;
        let newer = put(&engine, "newer").await;
        let upload = create(&engine, "k").await;
        let parts = vec![part(&engine, &upload, 1, pattern(1, 300_000)).await.unwrap()];
        let replica = Some(Box::new(replica(version, 5)));
        let complete = CompleteUpload { replica, ..completion(&upload, parts) };
        let at = at(&engine, &upload).await;
        if is_interrupted {
            let request = request_digest(&complete.parts);
            let operation = engine.sets().draw_operation();
            engine.store.uploads.freeze_for_tests(&at, operation, &request, Some(&complete)).await;
        }
        for _ in 0..2 {
            let info = engine.store.complete_upload(complete.clone()).await.unwrap();
            assert_eq!((info.version, &*info.meta.etag), (version, "theirs"));
        }
        sleep(Duration::from_secs(5)).await;
        let parts = UploadParts { set: engine.sets().of(&at.register()), at: &at };
        assert_eq!(parts.clean_up().await, Ok(true));
        assert_eq!(listed(&engine).await, [newer, version]);
        assert_eq!(get(&engine, Some(version)).await, Ok(pattern(1, 300_000)));
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_that_a_drive_missed_are_healed_in_their_places() {
    let (one, two, cluster) = two_engines().await;
    set_versioning(&one, "Enabled").await.unwrap();
    store(&one, replica(foreign(1), 10), pattern(1, 50_000)).await.unwrap();
    down(&cluster.nodes[1], true);
    store(&one, replica(foreign(2), 30), pattern(2, 50_000)).await.unwrap();
    store(&one, replica(NULL, 20), pattern(3, 50_000)).await.unwrap();
    down(&cluster.nodes[1], false);
    assert_eq!(get(&two, None).await, Ok(pattern(2, 50_000)));
    one.membership.set_below_quorum().await;
    for node in 0..4 {
        sleep(Duration::from_secs(1)).await;
        one.workers.work_off(NodeIndex(node)).await;
    }
    let healed = &cluster.nodes[1];
    assert_eq!(healed.with_drive(healed.drives()[0], |drive| drive.shard_count()), 3);
    down(&cluster.nodes[0], true);
    assert_eq!(listed(&two).await, [foreign(2), NULL, foreign(1)]);
    assert_eq!(get(&two, Some(NULL)).await, Ok(pattern(3, 50_000)));
}
