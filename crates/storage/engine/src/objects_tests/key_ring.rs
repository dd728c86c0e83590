//! The key ring: its changes, its cache, and what a wrong root key or an absent KMS does.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use holdfast_crypt::key_ring::{RingDocument, WrappedVersion};
use holdfast_engine_api::{
    ObjectStore, StoreError,
    keys::{Key, KeySettings, KeyVersionId, LocalRootKey, RootKey, RootKeyError, removal},
};
use holdfast_macros::dyn_async;
use holdfast_types::OperationId;
use parking_lot::Mutex;

use super::{two_engines, with_bucket};
use crate::{Engine, testing::Fuse};

pub(super) fn root(byte: u8) -> Arc<dyn RootKey> {
    Arc::new(LocalRootKey::of_cluster_secret(&[byte]))
}

pub(super) fn use_roots(engine: &Engine, roots: &[u8]) {
    let roots = roots.iter().copied().map(root).collect();
    engine.keys.configure(KeySettings { roots, ..KeySettings::default() });
}

/// The current version of a key, and the fingerprint of its secret.
async fn current(engine: &Engine, name: &str) -> Result<(KeyVersionId, String), StoreError> {
    engine.keys.for_writing(name).await.map(|(id, key)| (id, key.fingerprint()))
}

async fn has(engine: &Engine, name: &str, (id, fingerprint): &(KeyVersionId, String)) -> bool {
    engine.keys.key(name, *id).await.is_ok_and(|key| key.fingerprint() == *fingerprint)
}

fn is_unavailable<T>(outcome: &Result<T, StoreError>) -> bool {
    matches!(outcome, Err(StoreError::KeyUnavailable { .. }))
}

#[tokio::test(start_paused = true)]
async fn nodes_that_race_to_create_the_default_key_agree_on_it() {
    let (one, two, _cluster) = two_engines().await;
    use_roots(&one, &[1]);
    use_roots(&two, &[1]);
    let (first, second, third) =
        tokio::join!(current(&one, "default"), current(&two, "default"), current(&one, "default"));
    let first = first.unwrap();
    assert_eq!([second.unwrap(), third.unwrap()], [first.clone(), first]);
    let unknown = current(&one, "other").await;
    assert_eq!(unknown, Err(StoreError::NoSuchKmsKey { name: "other".to_owned() }));
}

#[tokio::test(start_paused = true)]
async fn rotation_reaches_other_nodes_and_keeps_old_versions() {
    let (one, two, _cluster) = two_engines().await;
    use_roots(&one, &[1]);
    use_roots(&two, &[1]);
    assert_eq!(one.keys.create("a").await, Ok(true));
    assert_eq!(two.keys.create("a").await, Ok(false));
    assert!(one.keys.create("a/b").await.is_err() && one.keys.rotate("b").await.is_err());
    let old = current(&two, "a").await.unwrap();
    assert_eq!(one.keys.rotate("a").await, Ok(2));
    let new = current(&one, "a").await.unwrap();
    assert!(new.0 != old.0 && new.1 != old.1);
    assert!(has(&two, "a", &new).await && has(&one, "a", &old).await);
    one.keys.rotate("a").await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(current(&two, "a").await, current(&one, "a").await);
}

/// INV-CRYPT-4.
#[tokio::test(start_paused = true)]
async fn a_wrong_root_key_never_changes_the_ring() {
    let (engine, _nodes) = with_bucket().await;
    use_roots(&engine, &[1]);
    engine.keys.create("a").await.unwrap();
    let key = current(&engine, "a").await.unwrap();
    let before = engine.keys.export().await.unwrap().unwrap();
    use_roots(&engine, &[2]);
    assert!(is_unavailable(&current(&engine, "a").await));
    assert!(is_unavailable(&current(&engine, "default").await));
    assert!(is_unavailable(&engine.keys.create("b").await));
    assert!(is_unavailable(&engine.keys.rotate("a").await));
    assert!(is_unavailable(&engine.keys.rewrap().await));
    assert_eq!(engine.keys.export().await.unwrap().unwrap(), before);
    let failure = engine.keys.status().await.unwrap().keys.remove(0).failure.unwrap();
    assert!(failure.contains(root(1).id()), "{failure}");
    use_roots(&engine, &[1]);
    assert!(has(&engine, "a", &key).await);
}

#[tokio::test(start_paused = true)]
async fn a_new_root_key_takes_over_only_with_a_rewrap() {
    let (one, two, _cluster) = two_engines().await;
    use_roots(&one, &[1]);
    use_roots(&two, &[1]);
    let default = current(&one, "default").await.unwrap();
    use_roots(&one, &[2, 1]);
    one.keys.create("a").await.unwrap();
    let added = current(&two, "a").await.expect("a node without the new root key can use it");
    assert_eq!(one.keys.rewrap().await.unwrap().versions, 2);
    let status = one.keys.status().await.unwrap();
    assert_eq!((status.root.as_deref(), status.previous_root), (Some(root(2).id()), None));
    use_roots(&two, &[2]);
    assert!(has(&two, "default", &default).await && has(&two, "a", &added).await);
}

#[tokio::test(start_paused = true)]
async fn an_export_merges_into_a_ring_with_another_history() {
    let (source, _nodes) = with_bucket().await;
    use_roots(&source, &[1]);
    assert_eq!(source.keys.export().await, Ok(None));
    source.keys.create("a").await.unwrap();
    let exported_default = current(&source, "default").await.unwrap();
    let exported = source.keys.export().await.unwrap().unwrap();
    let (target, _nodes) = with_bucket().await;
    use_roots(&target, &[2]);
    let own_default = current(&target, "default").await.unwrap();
    assert!(target.keys.import(&exported).await.is_err(), "its root key is missing");
    use_roots(&target, &[2, 1]);
    assert!(target.keys.import(&exported[1..]).await.is_err());
    assert_eq!(target.keys.import(&exported).await.unwrap().versions, 2);
    assert_eq!(target.keys.import(&exported).await.unwrap().versions, 0);
    use_roots(&target, &[2]);
    assert_eq!(current(&target, "default").await, Ok(own_default));
    assert_eq!(current(&target, "a").await, current(&source, "a").await);
    assert!(has(&target, "default", &exported_default).await);
}

/// INV-CRYPT-3: the node is cut off after each number of messages, and another one reads the ring.
#[tokio::test(start_paused = true)]
async fn an_interrupted_rotation_or_rewrap_loses_no_key() {
    for answered in 0.. {
        let (one, two, cluster) = two_engines().await;
        use_roots(&one, &[1]);
        let key = current(&one, "default").await.unwrap();
        use_roots(&one, &[2, 1]);
        let fuse = Fuse::new(answered * 3, 0, false);
        cluster.nodes.iter().for_each(|node| node.set_fuse(Some(fuse.clone())));
        let _ = async { one.keys.rotate("default").await.and(one.keys.rewrap().await) }.await;
        cluster.nodes.iter().for_each(|node| node.set_fuse(None));
        tokio::time::sleep(Duration::from_secs(30)).await;
        use_roots(&two, &[2, 1]);
        assert!(has(&two, "default", &key).await, "cut after {answered}");
        let newest = current(&two, "default").await.unwrap();
        two.keys.rewrap().await.unwrap();
        use_roots(&two, &[2]);
        assert!(has(&two, "default", &key).await && has(&two, "default", &newest).await);
        if !fuse.is_burnt() {
            assert!(answered > 5 && newest != key, "the last round went through all steps");
            return;
        }
    }
}

/// A KMS that can fail, and counts its calls.
#[derive(Default)]
struct Kms {
    error: Mutex<Option<RootKeyError>>,
    unwraps: AtomicUsize,
}

#[dyn_async]
impl RootKey for Kms {
    fn id(&self) -> &str {
        "kms"
    }

    async fn wrap(&self, name: &str, key: &Key) -> Result<Vec<u8>, RootKeyError> {
        root(9).wrap(name, key).await
    }

    async fn unwrap(&self, name: &str, wrapped: &[u8]) -> Result<Key, RootKeyError> {
        self.unwraps.fetch_add(1, Ordering::SeqCst);
        let error = self.error.lock().clone();
        error.map_or(root(9).unwrap(name, wrapped).await, Err)
    }
}

#[tokio::test(start_paused = true)]
async fn keys_outlast_an_unreachable_kms_for_an_hour_but_not_a_refusal() {
    let minutes = |count: u64| tokio::time::sleep(Duration::from_secs(count * 60));
    let (engine, _nodes) = with_bucket().await;
    let kms = Arc::new(Kms::default());
    engine.keys.configure(KeySettings { roots: vec![kms.clone()], ..KeySettings::default() });
    let key = current(&engine, "default").await.unwrap();
    engine.start_key_refresh();
    minutes(1).await;
    let calls = kms.unwraps.load(Ordering::SeqCst);
    assert!(has(&engine, "default", &key).await);
    assert_eq!(kms.unwraps.load(Ordering::SeqCst), calls, "requests use the cache");
    *kms.error.lock() = Some(RootKeyError::Unavailable("sealed".to_owned()));
    minutes(58).await;
    assert!(has(&engine, "default", &key).await);
    assert!(engine.keys.status().await.unwrap().keys[0].failure.is_some());
    minutes(2).await;
    assert!(is_unavailable(&current(&engine, "default").await));
    *kms.error.lock() = None;
    minutes(1).await;
    assert!(has(&engine, "default", &key).await);
    *kms.error.lock() = Some(RootKeyError::Refused("deleted".to_owned()));
    minutes(5).await;
    let refused = current(&engine, "default").await;
    assert!(matches!(refused, Err(StoreError::AccessDenied { .. })), "{refused:?}");
}

fn use_unprotected(engine: &Engine, preferred: Option<u8>) {
    let mut roots = Vec::from_iter(preferred.map(root));
    roots.push(Arc::new(LocalRootKey::unprotected()));
    engine.keys.configure(KeySettings { roots, ..KeySettings::default() });
}

/// Stores an unprotected ring with one key, as releases up to 0.5 did, and returns that key.
async fn store_unprotected(engine: &Engine, name: &str) -> (KeyVersionId, String) {
    use_unprotected(engine, None);
    let id = KeyVersionId::generate();
    let key = Key::generate();
    let wrapped = LocalRootKey::unprotected().wrap(name, &key).await.unwrap();
    let mut ring = RingDocument::new(LocalRootKey::UNPROTECTED);
    ring.add(name, WrappedVersion::new(id, 1, wrapped));
    ring.keys.get_mut(name).unwrap().current = Some(id);
    let bytes = ring.to_bytes().unwrap().into();
    assert!(engine.store.replace_document("key-ring", OperationId::NIL, bytes).await.unwrap());
    (id, key.fingerprint())
}

/// INV-CRYPT-6.
#[tokio::test(start_paused = true)]
async fn without_a_secret_root_key_old_keys_only_decrypt_and_none_is_created() {
    let (engine, _nodes) = with_bucket().await;
    let is_refused = |error| matches!(error, StoreError::Unsupported { .. });
    use_unprotected(&engine, None);
    assert!(current(&engine, "default").await.is_err_and(is_refused));
    assert_eq!(engine.keys.export().await, Ok(None));
    let exposed = store_unprotected(&engine, "default").await;
    assert!(current(&engine, "default").await.is_err_and(is_refused));
    assert!(engine.keys.create("a").await.is_err_and(is_refused));
    assert!(engine.keys.rotate("default").await.is_err_and(is_refused));
    assert!(has(&engine, "default", &exposed).await);
}

/// INV-CRYPT-6: the node is cut off after each number of messages, and another one writes.
#[tokio::test(start_paused = true)]
async fn an_interrupted_protection_never_leaves_an_exposed_key_in_use() {
    for answered in 0.. {
        let (one, two, cluster) = two_engines().await;
        let exposed = store_unprotected(&one, "default").await;
        use_unprotected(&one, Some(1));
        let fuse = Fuse::new(answered * 3, 0, false);
        cluster.nodes.iter().for_each(|node| node.set_fuse(Some(fuse.clone())));
        assert_ne!(current(&one, "default").await.as_ref(), Ok(&exposed));
        cluster.nodes.iter().for_each(|node| node.set_fuse(None));
        tokio::time::sleep(Duration::from_secs(30)).await;
        use_unprotected(&two, Some(1));
        let fresh = current(&two, "default").await.unwrap();
        assert!(fresh.1 != exposed.1 && has(&two, "default", &exposed).await, "cut at {answered}");
        use_unprotected(&two, None);
        assert!(!has(&two, "default", &fresh).await);
        if !fuse.is_burnt() {
            assert!(answered > 5);
            return;
        }
    }
}

/// INV-CRYPT-6.
#[tokio::test(start_paused = true)]
async fn an_exposed_key_is_replaced_after_an_import_or_a_restore() {
    let (source, _nodes) = with_bucket().await;
    let exposed = store_unprotected(&source, "a").await;
    let (target, _nodes) = with_bucket().await;
    use_unprotected(&target, Some(1));
    target.keys.import(&source.keys.export().await.unwrap().unwrap()).await.unwrap();
    removal::remove(&source.keys, "a").await.unwrap();
    use_unprotected(&source, Some(1));
    source.keys.check("default").await.unwrap();
    removal::restore(&source.keys, "a").await.unwrap();
    for engine in [source, target] {
        assert_ne!(current(&engine, "a").await.unwrap().1, exposed.1);
        assert!(has(&engine, "a", &exposed).await);
    }
}

#[tokio::test(start_paused = true)]
async fn an_export_under_an_earlier_root_key_recovers_lost_keys_but_undoes_no_removal() {
    let (engine, _nodes) = with_bucket().await;
    use_roots(&engine, &[1]);
    engine.keys.create("a").await.unwrap();
    let removed = current(&engine, "a").await.unwrap();
    let lost = current(&engine, "default").await.unwrap();
    let exported = engine.keys.export().await.unwrap().unwrap();
    removal::remove(&engine.keys, "a").await.unwrap();
    use_roots(&engine, &[2, 1]);
    engine.keys.rewrap().await.unwrap();
    use_roots(&engine, &[3, 1]);
    removal::reset(&engine.keys).await.unwrap();
    assert!(!has(&engine, "default", &lost).await);
    engine.keys.import(&exported).await.unwrap();
    use_roots(&engine, &[3]);
    assert!(has(&engine, "default", &lost).await && !has(&engine, "a", &removed).await);
    assert_eq!(removal::restore(&engine.keys, "a").await, Ok((1, 0)));
    assert!(has(&engine, "a", &removed).await);
}

#[tokio::test(start_paused = true)]
async fn an_import_replaces_a_version_that_no_longer_unwraps() {
    let (engine, _nodes) = with_bucket().await;
    use_roots(&engine, &[1]);
    engine.keys.create("a").await.unwrap();
    let key = current(&engine, "default").await.unwrap();
    let stored = engine.store.document("key-ring", OperationId::NIL).await;
    let Ok(holdfast_engine_api::api::Document::Changed(version, backup)) = stored else {
        panic!("no ring")
    };
    let mut ring = RingDocument::from_bytes(&backup).unwrap();
    let foreign = root(2).generate("default").await.unwrap();
    ring.keys.get_mut("default").unwrap().versions[0].wrapped = foreign;
    let broken = ring.to_bytes().unwrap();
    assert!(engine.store.replace_document("key-ring", version, broken.into()).await.unwrap());
    assert_eq!(engine.keys.import(&backup).await.unwrap().versions, 1);
    use_roots(&engine, &[1]);
    assert!(has(&engine, "default", &key).await);
}
