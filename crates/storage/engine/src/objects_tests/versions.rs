//! Versions and delete markers in buckets whose versioning is enabled or suspended.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{
        Conditions, CopyObject, DeleteKey, Deleted, EtagCondition, GetObject, KeyVersion,
        ListObjects, ListVersions, PutObject,
    },
    settings::VERSIONING,
};
use holdfast_types::VersionId;
use tokio::time::sleep;

use super::{
    body, down,
    multipart::{at, completion, create, part},
    pattern, put_object, two_engines, with_bucket,
};
use crate::{Engine, multipart::assembly::request_digest, testing::MemoryNode};

const NULL: VersionId = VersionId::NULL;
pub(super) const KEY: Bytes = Bytes::from_static(b"k");

pub(super) async fn set_versioning(engine: &Engine, status: &str) -> Result<(), StoreError> {
    let edit = |texts: &mut BTreeMap<String, String>| {
        texts.insert(VERSIONING.to_owned(), status.to_owned());
        Ok(())
    };
    engine.store.configure("b", &edit).await
}

pub(super) async fn enabled() -> (Arc<Engine>, Vec<Arc<MemoryNode>>) {
    let (engine, nodes) = with_bucket().await;
    set_versioning(&engine, "Enabled").await.unwrap();
    (engine, nodes)
}

pub(super) async fn put(engine: &Engine, bytes: impl Into<Bytes>) -> VersionId {
    put_object(engine, "k", bytes.into(), None).await.unwrap().version
}

fn request(version: Option<VersionId>) -> GetObject {
    GetObject { bucket: "b".to_owned(), key: KEY, version, ..GetObject::default() }
}

pub(super) async fn get(engine: &Engine, version: Option<VersionId>) -> Result<Bytes, StoreError> {
    let read = engine.store.get_object(request(version)).await?;
    let chunks: Vec<Bytes> = read.body.try_collect().await?;
    Ok(chunks.concat().into())
}

pub(super) async fn delete(engine: &Engine, version: Option<VersionId>) -> Deleted {
    let key = DeleteKey { key: KEY, version, ..DeleteKey::default() };
    engine.store.delete_object("b", key).await.unwrap()
}

/// The key's versions and delete markers, newest first.
pub(super) async fn listed(engine: &Engine) -> Vec<VersionId> {
    let list = ListObjects { bucket: "b".to_owned(), limit: 1_000, ..ListObjects::default() };
    let page = engine.store.list_versions(ListVersions { list, after_version: None }).await;
    page.unwrap().versions.iter().map(|listed| listed.object.version).collect()
}

pub(super) async fn put_if(
    engine: &Engine,
    conditions: Conditions,
) -> Result<VersionId, StoreError> {
    let put = PutObject { bucket: "b".to_owned(), key: KEY, conditions, ..PutObject::default() };
    Ok(engine.store.put_object(put, body("conditional".into())).await?.version)
}

pub(super) fn if_absent() -> Conditions {
    Conditions { if_none_match: Some(EtagCondition::Any), ..Conditions::default() }
}

pub(super) async fn upload(engine: &Engine, bytes: Bytes) -> Result<VersionId, StoreError> {
    let upload = create(engine, "k").await;
    let parts = vec![part(engine, &upload, 1, bytes).await?];
    Ok(engine.store.complete_upload(completion(&upload, parts)).await?.version)
}

fn shards(node: &MemoryNode) -> usize {
    node.with_drive(node.drives()[0], |drive| drive.shard_count())
}

#[tokio::test(start_paused = true)]
async fn each_put_adds_a_version_and_deleting_one_uncovers_the_next() {
    let (one, two, cluster) = two_engines().await;
    let bodies = [pattern(0, 10), pattern(1, 0), pattern(2, 2 << 20), pattern(3, 20_000)];
    let mut versions = vec![put(&one, bodies[0].clone()).await];
    set_versioning(&one, "Enabled").await.unwrap();
    for bytes in &bodies[1..] {
        // This engine's first PUT is decided for the unversioned bucket (INV-VERSION-5).
        versions.push(put(&two, bytes.clone()).await);
    }
    assert_eq!(versions[0], NULL);
    assert!(listed(&one).await.iter().eq(versions.iter().rev()));
    for (version, bytes) in versions.iter().zip(&bodies) {
        assert_eq!(get(&one, Some(*version)).await.as_ref(), Ok(bytes));
    }
    for (version, bytes) in versions.iter().zip(&bodies).rev() {
        assert_eq!(get(&two, None).await.as_ref(), Ok(bytes));
        let removed = Deleted { version: Some(*version), delete_marker: false };
        assert_eq!(delete(&one, Some(*version)).await, removed);
        assert_eq!(delete(&one, Some(*version)).await, removed, "deleting it again succeeds");
        assert_eq!(get(&two, Some(*version)).await, Err(StoreError::NoSuchVersion));
    }
    assert_eq!(get(&two, None).await, Err(StoreError::NoSuchKey { delete_marker: None }));
    sleep(Duration::from_secs(700)).await;
    assert_eq!(shards(&cluster.nodes[0]), 0);
}

#[tokio::test(start_paused = true)]
async fn a_delete_adds_a_marker_even_on_a_marker_or_an_absent_key() {
    let (engine, _nodes) = enabled().await;
    let first = delete(&engine, None).await.version.unwrap();
    let object = put(&engine, "object").await;
    let second = delete(&engine, None).await.version.unwrap();
    let deleted = delete(&engine, None).await;
    let third = deleted.version.unwrap();
    assert!(deleted.delete_marker);
    assert_eq!(listed(&engine).await, [third, second, object, first]);
    let Err(StoreError::NoSuchKey { delete_marker: Some(marker) }) = get(&engine, None).await
    else {
        panic!("the latest version is a marker");
    };
    assert_eq!(marker.version, third);
    assert!(marker.modified_micros.abs_diff(engine.sets().now_micros()) < 1_000_000);
    assert_eq!(get(&engine, Some(third)).await, Err(StoreError::IsDeleteMarker(marker)));
    for version in [Some(third), Some(second)] {
        assert_eq!(delete(&engine, version).await, Deleted { version, delete_marker: true });
    }
    assert_eq!(get(&engine, None).await.unwrap(), "object");
}

#[tokio::test(start_paused = true)]
async fn a_suspended_bucket_replaces_null_and_keeps_other_versions() {
    let (engine, _nodes) = with_bucket().await;
    put(&engine, "unversioned").await;
    set_versioning(&engine, "Enabled").await.unwrap();
    let kept = put(&engine, "kept").await;
    set_versioning(&engine, "Suspended").await.unwrap();
    assert_eq!(listed(&engine).await, [kept, NULL]);
    assert_eq!(put(&engine, "suspended").await, NULL);
    assert_eq!(listed(&engine).await, [NULL, kept]);
    assert_eq!(get(&engine, None).await.unwrap(), "suspended");
    let marker = Deleted { version: Some(NULL), delete_marker: true };
    for _ in 0..2 {
        assert_eq!(delete(&engine, None).await, marker);
        assert_eq!(listed(&engine).await, [NULL, kept], "markers do not pile up");
    }
    assert!(matches!(get(&engine, None).await, Err(StoreError::NoSuchKey { .. })));
    assert_eq!(delete(&engine, Some(NULL)).await, marker);
    assert_eq!(get(&engine, None).await.unwrap(), "kept");
}

#[tokio::test(start_paused = true)]
async fn versioning_cannot_be_turned_off() {
    let (engine, _nodes) = enabled().await;
    let clear = |texts: &mut BTreeMap<String, String>| {
        texts.clear();
        Ok(())
    };
    for refused in [set_versioning(&engine, "Off").await, engine.store.configure("b", &clear).await]
    {
        assert!(matches!(refused, Err(StoreError::InvalidArgument { .. })), "{refused:?}");
    }
    assert_ne!(put(&engine, "versioned").await, NULL);
}

#[tokio::test(start_paused = true)]
async fn conditions_are_evaluated_on_the_latest_version() {
    for status in ["Enabled", "Suspended"] {
        let (engine, _nodes) = enabled().await;
        let old = put_object(&engine, "k", "old".into(), None).await.unwrap();
        let new = put_object(&engine, "k", "new".into(), None).await.unwrap();
        set_versioning(&engine, status).await.unwrap();
        let matching = |etag: &str| Conditions {
            if_match: Some(EtagCondition::Tags(vec![etag.to_owned()])),
            ..Conditions::default()
        };
        for conditions in [if_absent(), matching(&old.meta.etag)] {
            let failed = put_if(&engine, conditions).await;
            assert!(matches!(failed, Err(StoreError::PreconditionFailed { .. })), "{failed:?}");
        }
        let written = put_if(&engine, matching(&new.meta.etag)).await.unwrap();
        assert_eq!(written.is_null(), status == "Suspended");
        assert_eq!(listed(&engine).await, [written, new.version, old.version]);
        let stale =
            DeleteKey { key: KEY, conditions: matching(&new.meta.etag), ..DeleteKey::default() };
        let failed = engine.store.delete_object("b", stale).await;
        assert!(matches!(failed, Err(StoreError::PreconditionFailed { .. })), "{failed:?}");
        delete(&engine, None).await;
        put_if(&engine, if_absent()).await.expect("a delete marker counts as no object");
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_onto_itself_is_a_new_version_with_its_own_bytes() {
    let (engine, _nodes) = with_bucket().await;
    let bytes = pattern(1, 1 << 20);
    put(&engine, bytes.clone()).await;
    set_versioning(&engine, "Enabled").await.unwrap();
    let copy = async |version| {
        let source = request(version);
        let copy = CopyObject { source, bucket: "b".to_owned(), key: KEY, ..CopyObject::default() };
        engine.store.copy_object(copy).await.unwrap()
    };
    let first = copy(None).await;
    let other = put(&engine, "other").await;
    let second = copy(Some(first.target.version)).await;
    assert_eq!((first.source_version, second.source_version), (NULL, first.target.version));
    assert_eq!(listed(&engine).await, [second.target.version, other, first.target.version, NULL]);
    delete(&engine, Some(NULL)).await;
    delete(&engine, Some(first.target.version)).await;
    sleep(Duration::from_secs(700)).await;
    assert_eq!(get(&engine, None).await, Ok(bytes));
}

/// INV-VERSION-6. The offline drive gets its shard of a part from the part's register, so the sweep
/// must keep that register although the key's latest version does not use it.
#[tokio::test(start_paused = true)]
async fn a_newer_version_does_not_free_the_parts_of_an_older_one() {
    let (engine, nodes) = enabled().await;
    let old = create(&engine, "k").await;
    let parts = vec![part(&engine, &old, 1, pattern(1, 64)).await.unwrap()];
    down(&nodes[3], true);
    let completed = engine.store.complete_upload(completion(&old, parts.clone())).await.unwrap();
    let newer = upload(&engine, pattern(2, 64)).await.unwrap();
    let repeated = engine.store.complete_upload(completion(&old, parts)).await.unwrap();
    assert_eq!(repeated.version, completed.version);
    assert_eq!(listed(&engine).await, [newer, completed.version]);
    sleep(Duration::from_secs(1_800)).await;
    engine.store.uploads.clean_up().await.unwrap();
    let at = at(&engine, &old).await;
    let set = engine.sets().first();
    let register = set.read(at.stamp, &at.part(1), None).await.unwrap();
    assert!(register.is_some(), "the part's register stays while a drive lacks the object");
    assert_eq!(get(&engine, Some(completed.version)).await, Ok(pattern(1, 64)));

    delete(&engine, Some(completed.version)).await;
    engine.store.uploads.clean_up().await.unwrap();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(shards(&nodes[0]), 1, "only the newer version's part is left");
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_completion_is_found_below_a_newer_version() {
    let (engine, _nodes) = enabled().await;
    let upload = create(&engine, "k").await;
    let parts = vec![part(&engine, &upload, 1, pattern(1, 64)).await.unwrap()];
    let digest = request_digest(&parts);
    let complete = completion(&upload, parts);
    let at = at(&engine, &upload).await;
    let dead = engine.sets().draw_operation();
    engine.store.uploads.freeze_for_tests(&at, dead, &digest, Some(&complete)).await;
    let newer = put(&engine, "newer").await;
    let repeated = engine.store.complete_upload(complete).await.unwrap();
    assert_eq!(listed(&engine).await, [newer, repeated.version]);
    assert_eq!(get(&engine, Some(repeated.version)).await, Ok(pattern(1, 64)));
}

#[tokio::test(start_paused = true)]
async fn a_bucket_is_empty_only_without_versions_and_markers() {
    let (engine, nodes) = enabled().await;
    for _ in 0..300 {
        put(&engine, "version").await;
    }
    delete(&engine, None).await;
    let mut versions = listed(&engine).await;
    let marker = versions.remove(0);
    let not_empty = Err(StoreError::BucketNotEmpty { bucket: "b".to_owned() });
    assert_eq!(engine.store.delete_bucket("b").await, not_empty);
    // One after another, these deletes take longer than a write waits for its key.
    for node in &nodes {
        node.set_delay(node.drives()[0], Duration::from_millis(30));
    }
    let of = |id: &VersionId| DeleteKey { key: KEY, version: Some(*id), ..DeleteKey::default() };
    let results = engine.store.delete_objects("b", versions.iter().map(of).collect()).await;
    let deleted = results.unwrap().into_iter().map(|result| result.unwrap().version.unwrap());
    assert!(deleted.eq(versions));
    assert_eq!(engine.store.delete_bucket("b").await, not_empty);
    delete(&engine, Some(marker)).await;
    assert_eq!(engine.store.delete_bucket("b").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn expiry_is_decided_on_the_versions_at_the_moment_of_the_write() {
    let (engine, _nodes) = with_bucket().await;
    put(&engine, "0").await;
    set_versioning(&engine, "Enabled").await.unwrap();
    for text in ["1", "2", "3"] {
        put(&engine, text).await;
    }
    let store = &engine.store;
    let marked = store.expire_object("b", &KEY, &|_| true).await.unwrap().unwrap();
    assert!(marked.delete_marker);
    assert_eq!(store.expire_object("b", &KEY, &|_| true).await, Ok(None), "no marker on a marker");
    sleep(Duration::from_secs(1)).await;
    let all = listed(&engine).await;
    for (position, version) in all.iter().enumerate() {
        let is_due = |shown: &[KeyVersion], index: usize| {
            let expected = all.iter().take(position + 2);
            assert!(shown.iter().map(|shown| &shown.version).eq(expected), "{position}: {shown:?}");
            assert!(index == position && shown[0].is_delete_marker);
            false
        };
        assert_eq!(store.expire_version("b", &KEY, *version, None, &is_due).await, Ok(None));
    }
    delete(&engine, marked.version).await;
    let is_noncurrent = |_: &[KeyVersion], index: usize| index > 0;
    for version in &all {
        let expired =
            store.expire_version("b", &KEY, *version, None, &is_noncurrent).await.unwrap();
        assert_eq!(expired.is_some(), all[2..].contains(version));
    }
    assert_eq!(listed(&engine).await, [all[1]], "the restored version stays");
}

/// INV-VERSION-7.
#[tokio::test(start_paused = true)]
async fn expiry_behind_an_anchor_skips_the_versions_in_between_and_needs_the_anchor() {
    let (engine, _nodes) = enabled().await;
    for _ in 0..6 {
        put(&engine, "v").await;
    }
    let all = listed(&engine).await;
    let expire = async |at: usize| {
        let is_due = |shown: &[KeyVersion], index: usize| {
            let shown: Vec<_> = shown.iter().map(|shown| shown.version).collect();
            assert_eq!((shown, index), (vec![all[0], all[1], all[at]], 2));
            true
        };
        let expired = engine.store.expire_version("b", &KEY, all[at], Some(all[1]), &is_due).await;
        expired.unwrap().is_some()
    };
    assert!(expire(4).await && expire(2).await);
    assert!(!expire(4).await, "it is gone already");
    delete(&engine, Some(all[1])).await;
    assert!(!expire(5).await, "the anchor is gone");
    assert_eq!(listed(&engine).await, [all[0], all[3], all[5]]);
}
