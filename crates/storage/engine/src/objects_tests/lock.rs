//! Object lock and revisions of versions, below the gateway.

use std::{collections::BTreeMap, time::Duration};

use holdfast_engine_api::{
    api::{DeleteKey, Revision},
    attributes::AttributeTimes,
    settings::{OBJECT_LOCK, VERSIONING},
};
use holdfast_register::Candidate;
use holdfast_types::{
    ObjectLock, Retention,
    RetentionMode::{self, Compliance, Governance},
};
use tokio::time::sleep;

use crate::live_meta::live_meta;

use super::{
    multipart::{completion, create, part},
    *,
};
use crate::testing::cluster_with;

const DAY_MICROS: u64 = 86_400_000_000;
const HOLD: ObjectLock = ObjectLock { retention: None, legal_hold: Some(true) };

async fn set(engine: &Engine, name: &str, text: &str) -> Result<(), StoreError> {
    let edit = |texts: &mut BTreeMap<String, String>| {
        texts.insert(name.to_owned(), text.to_owned());
        Ok(())
    };
    engine.store.configure("b", &edit).await
}

async fn enable_lock(engine: &Engine) {
    set(engine, VERSIONING, "Enabled").await.unwrap();
    set(engine, OBJECT_LOCK, "Enabled").await.unwrap();
}

/// One node of four drives with its healer running, and a bucket `b` with object lock.
async fn with_lock() -> (Arc<Engine>, Arc<MemoryNode>) {
    let (engine, mut nodes) = cluster_with(1, 4, Knobs::default());
    engine.store.buckets.create("b", "").await.unwrap();
    enable_lock(&engine).await;
    (engine, nodes.remove(0))
}

async fn set_offline(engine: &Engine, node: &MemoryNode, drive: usize, is_offline: bool) {
    node.set_down(node.drives()[drive], is_offline);
    engine.membership.set_below_quorum().await;
}

fn retained(engine: &Engine, mode: RetentionMode, micros: u64) -> ObjectLock {
    let until_micros = engine.sets().now_micros() + micros;
    ObjectLock { retention: Some(Retention { mode, until_micros }), legal_hold: None }
}

async fn put_locked(engine: &Engine, bytes: Bytes, lock: ObjectLock) -> VersionId {
    let attributes = ObjectAttributes { lock, ..ObjectAttributes::default() };
    put_object(engine, "k", bytes, Some(attributes)).await.unwrap().version
}

async fn revise(engine: &Engine, version: VersionId, revision: Revision) -> ObjectInfo {
    engine.store.revise("b", &"k".into(), Some(version), revision).await.unwrap()
}

async fn delete(engine: &Engine, version: VersionId, bypass: bool) -> Result<(), StoreError> {
    let version = Some(version);
    let key =
        DeleteKey { key: "k".into(), version, bypass_governance: bypass, ..Default::default() };
    engine.store.delete_object("b", key).await.map(drop)
}

async fn register(engine: &Engine) -> (holdfast_types::BucketStamp, RegisterKey) {
    let stamp = engine.store.buckets.scope("b").await.unwrap();
    (stamp, RegisterKey::object(stamp.id, b"k".to_vec()))
}

async fn stored(engine: &Engine, version: VersionId) -> Option<Candidate> {
    let (stamp, key) = register(engine).await;
    let found = engine.sets().of(&key).read(stamp, &key, Some(version)).await.unwrap();
    found.filter(|found| found.entry.kind == EntryKind::Put)
}

#[track_caller]
fn assert_locked<T: std::fmt::Debug>(outcome: Result<T, StoreError>) {
    assert!(matches!(outcome, Err(StoreError::ObjectLocked { .. })), "{outcome:?}");
}

/// INV-LOCK-1 and INV-LOCK-2, for every way to remove a version.
#[tokio::test(start_paused = true)]
async fn nothing_removes_a_locked_version() {
    let (engine, _node) = with_lock().await;
    for lock in [HOLD, retained(&engine, Compliance, DAY_MICROS)] {
        let version = put_locked(&engine, pattern(1, 100), lock).await;
        sleep(Duration::from_secs(1)).await;
        assert_locked(delete(&engine, version, true).await);
        // A newer version and a delete marker leave it alone, so they are allowed.
        put_object(&engine, "k", pattern(2, 10), None).await.unwrap();
        assert!(engine.store.expire_object("b", &"k".into(), &|_| true).await.unwrap().is_some());
        assert_locked(
            engine.store.expire_version("b", &"k".into(), version, None, &|_, _| true).await,
        );
        let (stamp, key) = register(&engine).await;
        let blind = Draft::tombstone(engine.sets().draw_operation());
        assert_locked(engine.sets().of(&key).write(stamp, key, version, blind).await);
        let not_empty = StoreError::BucketNotEmpty { bucket: "b".to_owned() };
        assert_eq!(engine.store.delete_bucket("b").await, Err(not_empty));
        let found = stored(&engine, version).await;
        assert_eq!(live_meta(found.as_ref()).unwrap().unwrap().lock, lock);
    }
}

#[tokio::test(start_paused = true)]
async fn retention_ends_by_time_or_by_bypassing_governance() {
    let (engine, _node) = with_lock().await;
    let governed =
        put_locked(&engine, pattern(1, 9), retained(&engine, Governance, DAY_MICROS)).await;
    assert_locked(delete(&engine, governed, false).await);
    delete(&engine, governed, true).await.unwrap();
    let minute =
        put_locked(&engine, pattern(2, 9), retained(&engine, Compliance, 60_000_000)).await;
    let removal = Revision::Retention { retention: None, bypass_governance: true };
    assert_locked(engine.store.revise("b", &"k".into(), None, removal).await);
    sleep(Duration::from_secs(65)).await;
    assert_locked(delete(&engine, minute, true).await);
    sleep(Duration::from_secs(6)).await;
    delete(&engine, minute, false).await.unwrap();
    assert!(stored(&engine, governed).await.is_none() && stored(&engine, minute).await.is_none());
}

/// The drive that missed the release still has the hold when the delete arrives.
#[tokio::test(start_paused = true)]
async fn a_version_released_while_a_drive_was_offline_is_deleted_for_good() {
    let (engine, node) = with_lock().await;
    let version = put_locked(&engine, pattern(1, 3 << 20), HOLD).await;
    sleep(Duration::from_secs(1)).await;
    set_offline(&engine, &node, 3, true).await;
    revise(&engine, version, Revision::LegalHold(false)).await;
    set_offline(&engine, &node, 3, false).await;
    set_offline(&engine, &node, 0, true).await;
    delete(&engine, version, false).await.expect("it needs the stale drive for its quorum");
    set_offline(&engine, &node, 0, false).await;
    sleep(Duration::from_secs(300)).await;
    let (_, key) = register(&engine).await;
    for drive in node.drives() {
        let left = node.with_drive(drive, |it| (it.state(&key).registers.len(), it.shard_count()));
        assert_eq!(left, (0, 0));
    }
}

/// INV-REF-2. Drive 3 misses the versions, and drive 0 is offline when they are revised.
#[tokio::test(start_paused = true)]
async fn revisions_copy_no_bytes_with_a_drive_offline_and_are_healed() {
    let (engine, node) = with_lock().await;
    let bytes = pattern(1, 3 << 20);
    set_offline(&engine, &node, 3, true).await;
    let single = put_locked(&engine, bytes.clone(), ObjectLock::default()).await;
    let upload = create(&engine, "k").await;
    let named = vec![part(&engine, &upload, 1, bytes.clone()).await.unwrap()];
    let multipart = engine.store.complete_upload(completion(&upload, named)).await.unwrap().version;
    let latest = pattern(2, 10);
    put_object(&engine, "k", latest.clone(), None).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    set_offline(&engine, &node, 3, false).await;
    set_offline(&engine, &node, 0, true).await;
    let mut operations = Vec::new();
    for version in [single, multipart] {
        let before = stored(&engine, version).await.unwrap();
        let streams = node.streams();
        let revised = revise(&engine, version, Revision::LegalHold(true)).await;
        assert_eq!(node.streams(), streams, "no shard was read or written");
        let meta = with_hold(live_meta(Some(&before)).unwrap().unwrap(), &revised);
        assert_eq!(revised, ObjectInfo { version, meta });
        let after = stored(&engine, version).await.unwrap().entry;
        assert_eq!(after.order, before.entry.order);
        assert!(after.data_operations().eq(before.entry.data_operations()));
        operations.extend(after.data_operations());
    }
    assert!(read_whole(&engine, "k").await == latest, "the latest version is still the latest");
    set_offline(&engine, &node, 0, false).await;
    sleep(Duration::from_secs(30)).await;
    for drive in node.drives() {
        assert!(operations.iter().all(|of| node.with_drive(drive, |it| it.has_shard(*of))));
    }
    set_offline(&engine, &node, 1, true).await;
    set_offline(&engine, &node, 2, true).await;
    for version in [single, multipart].map(Some) {
        let get = GetObject { bucket: "b".into(), key: "k".into(), version, ..Default::default() };
        let chunks = engine.store.get_object(get).await.unwrap().body;
        assert!(chunks.map(Result::unwrap).collect::<Vec<_>>().await.concat() == bytes);
    }
}

/// What `meta` must be after a revision has put it on hold.
fn with_hold(meta: ObjectMeta, revised: &ObjectInfo) -> ObjectMeta {
    let times = AttributeTimes { legal_hold: revised.meta.times.legal_hold, ..meta.times };
    assert!(times.legal_hold > meta.modified_micros);
    ObjectMeta { lock: HOLD, times, ..meta }
}

/// The object names one stored part 1,100 times, so that the test does not need its size in memory.
#[tokio::test(start_paused = true)]
async fn an_object_above_5_gib_is_revised_with_a_drive_offline() {
    let (engine, node) = with_lock().await;
    let upload = create(&engine, "k").await;
    let named = vec![part(&engine, &upload, 1, pattern(1, 5 << 20)).await.unwrap()];
    let small = engine.store.complete_upload(completion(&upload, named)).await.unwrap().version;
    let small = stored(&engine, small).await.unwrap();
    let numbered = |number| holdfast_types::PartRef { number, ..small.entry.parts[0].clone() };
    let size = 1_100 * (5 << 20);
    let meta = ObjectMeta { size, ..live_meta(Some(&small)).unwrap().unwrap() };
    let draft = crate::set::draft::Draft::record(engine.sets().draw_operation(), meta.to_bytes());
    let draft = draft.with_parts((1..=1_100).map(numbered).collect());
    let (stamp, key) = register(&engine).await;
    let to = holdfast_register::Destination::NewVersion;
    let version = engine.sets().of(&key).write(stamp, key.clone(), to, draft).await.unwrap();
    let before = stored(&engine, version).await.unwrap().entry;
    assert!(before.body_len() > holdfast_types::limits::STORED_BODY_BYTES_MAX);

    set_offline(&engine, &node, 0, true).await;
    let revised = revise(&engine, version, Revision::LegalHold(true)).await;
    assert_eq!(revised.meta, with_hold(meta, &revised));
    assert_eq!(stored(&engine, version).await.unwrap().entry.parts, before.parts);
}

#[tokio::test(start_paused = true)]
async fn a_revised_null_version_keeps_its_rank() {
    let (engine, _) = with_bucket().await;
    put_object(&engine, "k", pattern(1, 10), None).await.unwrap();
    enable_lock(&engine).await;
    put_object(&engine, "k", pattern(2, 10), None).await.unwrap();
    revise(&engine, VersionId::NULL, Revision::LegalHold(true)).await;
    assert!(read_whole(&engine, "k").await == pattern(2, 10));
    assert_locked(delete(&engine, VersionId::NULL, true).await);
}

/// The second engine has cached the bucket as it was before each change.
#[tokio::test(start_paused = true)]
async fn a_stale_gateway_obeys_the_lock_and_applies_the_default_retention() {
    let (one, stale, _cluster) = two_engines().await;
    put_object(&one, "k", pattern(1, 10), None).await.unwrap();
    enable_lock(&one).await;
    revise(&one, VersionId::NULL, Revision::LegalHold(true)).await;
    assert_locked(delete(&stale, VersionId::NULL, false).await);
    set(&one, OBJECT_LOCK, "COMPLIANCE 2 days").await.unwrap();
    let put = put_object(&stale, "k", pattern(2, 10), None).await.unwrap();
    let upload = create(&stale, "k").await;
    let named = vec![part(&stale, &upload, 1, pattern(3, 10)).await.unwrap()];
    set(&one, OBJECT_LOCK, "GOVERNANCE 5 days").await.unwrap();
    let completed = stale.store.complete_upload(completion(&upload, named)).await.unwrap();
    for (info, mode, days) in [(put, Compliance, 2), (completed, Governance, 5)] {
        let until_micros = info.meta.modified_micros / 1000 * 1000 + days * DAY_MICROS;
        assert_eq!(info.meta.lock.retention, Some(Retention { mode, until_micros }));
        assert_locked(delete(&one, info.version, false).await);
    }
}

/// INV-LOCK-3.
#[tokio::test(start_paused = true)]
async fn object_lock_needs_versioning_and_stays_enabled() {
    let (engine, _) = with_bucket().await;
    let is_refused = |outcome| matches!(outcome, Err(StoreError::InvalidBucketState { .. }));
    let attributes = ObjectAttributes { lock: HOLD, ..ObjectAttributes::default() };
    let put = put_object(&engine, "k", pattern(1, 1), Some(attributes)).await;
    assert!(matches!(put, Err(StoreError::InvalidRequest { .. })), "{put:?}");
    assert!(is_refused(set(&engine, OBJECT_LOCK, "Enabled").await));
    enable_lock(&engine).await;
    assert!(is_refused(set(&engine, VERSIONING, "Suspended").await));
    let disable = |texts: &mut BTreeMap<String, String>| {
        texts.remove(OBJECT_LOCK);
        Ok(())
    };
    assert!(is_refused(engine.store.configure("b", &disable).await));
}
