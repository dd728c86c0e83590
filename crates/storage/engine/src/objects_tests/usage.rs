//! Usage and quotas.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{CompleteUpload, CompletedPart, CopyObject, CreateUpload, GetObject, PutObject, PutPart},
    settings::QUOTA,
};

use super::{body, put_object, two_engines, version_lists::delete, with_bucket};
use crate::Engine;

async fn set_quota(engine: &Engine, bytes: u64) {
    let edit = |texts: &mut BTreeMap<String, String>| {
        texts.insert(QUOTA.to_owned(), bytes.to_string());
        Ok(())
    };
    engine.store.configure("b", &edit).await.unwrap();
}

fn bytes(count: usize) -> Bytes {
    vec![7; count].into()
}

async fn put(engine: &Engine, key: &str, size: usize) -> Result<(), StoreError> {
    put_object(engine, key, bytes(size), None).await.map(drop)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, StoreError>) {
    assert!(matches!(outcome, Err(StoreError::QuotaExceeded { .. })), "{outcome:?}");
}

/// A refused write changes nothing, and a delete frees space at once.
#[tokio::test(start_paused = true)]
async fn every_kind_of_write_stops_at_the_quota() {
    let (engine, _) = with_bucket().await;
    let store = &engine.store;
    let bucket = || "b".to_owned();
    let key = Bytes::from_static(b"new");
    set_quota(&engine, 100).await;
    let create = CreateUpload { bucket: bucket(), key: key.clone(), ..CreateUpload::default() };
    let upload = store.create_upload(create).await.unwrap().upload;
    let part =
        PutPart { bucket: bucket(), key: key.clone(), upload, number: 1, ..PutPart::default() };
    let etag = store.put_part(part.clone(), body(bytes(50))).await.unwrap().part.etag;
    put(&engine, "old", 60).await.unwrap();

    assert_refused(put(&engine, "new", 41).await);
    let unannounced = PutObject { bucket: bucket(), key: key.clone(), ..PutObject::default() };
    assert_refused(store.put_object(unannounced, body(bytes(41))).await);
    let source = GetObject { bucket: bucket(), key: "old".into(), ..GetObject::default() };
    let copy = CopyObject {
        source: source.clone(),
        bucket: bucket(),
        key: key.clone(),
        ..Default::default()
    };
    assert_refused(store.copy_object(copy).await);
    assert_refused(store.put_part(part.clone(), body(bytes(41))).await);
    assert_refused(store.copy_part(source, part).await);
    let parts = vec![CompletedPart { number: 1, etag, checksum: None }];
    let complete = CompleteUpload { bucket: bucket(), key, upload, parts, ..Default::default() };
    assert_refused(store.complete_upload(complete.clone()).await);
    assert_eq!(store.usage().await.unwrap()["b"].usage.bytes, 60);

    delete(&engine, b"old", None).await;
    store.complete_upload(complete).await.unwrap();
    put(&engine, "rest", 50).await.unwrap();
    assert_refused(put(&engine, "more", 1).await);
}

/// Concurrent writes at one node never exceed the quota, and another node learns of them.
#[tokio::test(start_paused = true)]
async fn concurrent_writes_share_the_quota() {
    let (one, two, _cluster) = two_engines().await;
    set_quota(&one, 100).await;
    // The second node has not heard of the quota yet.
    assert_refused(put(&two, "large", 101).await);
    let keys: Vec<String> = (0..30).map(|n| n.to_string()).collect();
    let outcomes = futures::future::join_all(keys.iter().map(|key| put(&one, key, 10))).await;
    assert_eq!(outcomes.iter().filter(|outcome| outcome.is_ok()).count(), 10);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_refused(put(&two, "late", 1).await);
    set_quota(&one, 101).await;
    put(&two, "late", 1).await.unwrap();
}

/// The usage is known as long as one drive of the set has counted it.
#[tokio::test(start_paused = true)]
async fn usage_needs_one_drive_that_has_counted() {
    let (engine, nodes) = with_bucket().await;
    put(&engine, "k", 5).await.unwrap();
    for node in &nodes {
        assert_eq!(engine.store.usage().await.unwrap()["b"].usage.bytes, 5);
        node.with_drive(node.drives()[0], |drive| drive.ignores_hints = true);
    }
    assert!(engine.store.usage().await.is_err());
}

/// A node that has never seen a bucket's usage does not assume that it is 0.
#[tokio::test(start_paused = true)]
async fn writes_under_a_quota_are_refused_until_the_usage_is_known() {
    let (engine, nodes) = with_bucket().await;
    put(&engine, "k", 8).await.unwrap();
    set_quota(&engine, 10).await;
    let set_unknown = |is_unknown| {
        for node in &nodes {
            node.with_drive(node.drives()[0], |drive| drive.ignores_hints = is_unknown);
        }
    };
    set_unknown(true);
    let refused = put(&engine, "other", 5).await;
    assert!(matches!(refused, Err(StoreError::Overloaded { .. })), "{refused:?}");
    set_unknown(false);
    assert_refused(put(&engine, "other", 5).await);
    set_unknown(true);
    tokio::time::sleep(Duration::from_secs(2)).await;
    put(&engine, "other", 2).await.expect("the last sum still serves");
}
