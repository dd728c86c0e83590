//! Expiring objects, as lifecycle rules do.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta, ObjectStore, StoreError,
    api::KeyVersion,
    settings::{AuthorizationHook, BucketSettings},
};
use holdfast_macros::dyn_async;
use holdfast_types::{Keyspace, RegisterKey, VersionId};

use super::{
    multipart::{completion, create, part},
    pattern, put_object, read_whole, two_engines,
    versions::{KEY, delete, enabled, get, put},
};
use crate::{drives::corruption_reports::UnreadableShard, set::census::Census};

/// Expiration evaluates the current object, so one that another node has just overwritten stays. An
/// absent key is not an error.
#[tokio::test(start_paused = true)]
async fn what_was_written_anew_stays() {
    let (one, two, _cluster) = two_engines().await;
    let key = Bytes::from_static(b"k");
    put_object(&one, "k", pattern(1, 100), None).await.unwrap();
    put_object(&two, "k", pattern(2, 200), None).await.unwrap();
    let old = |meta: &ObjectMeta| meta.size == 100;
    assert_eq!(one.store.expire_object("b", &key, &old).await, Ok(None));
    assert!(read_whole(&one, "k").await == pattern(2, 200));
    let expired = one.store.expire_object("b", &key, &|meta| meta.size == 200).await;
    assert_eq!(expired, Ok(Some(holdfast_engine_api::api::Deleted::default())));
    for engine in [&one, &two] {
        let gone = engine.store.expire_object("b", &key, &|_| panic!("nothing is there")).await;
        assert_eq!(gone, Ok(None));
    }
}

struct Settled;

#[dyn_async]
impl AuthorizationHook for Settled {
    async fn check(&self, _: &str, settings: &Arc<BucketSettings>) -> Result<(), StoreError> {
        let message = "the rules have changed".to_owned();
        settings.texts.is_empty().then_some(()).ok_or(StoreError::AccessDenied { message })
    }

    async fn check_source(&self, _: &str, _: &[u8], _: &ObjectMeta) -> Result<(), StoreError> {
        Ok(())
    }
}

/// A node with outdated settings cannot expire an object after another node has changed the
/// lifecycle rules.
#[tokio::test(start_paused = true)]
async fn rules_that_have_changed_delete_nothing() {
    let (one, two, _cluster) = two_engines().await;
    put_object(&one, "k", pattern(1, 100), None).await.unwrap();
    let store = one.store.clone().under(Arc::new(Settled));
    two.store
        .configure("b", &|texts| {
            texts.insert("lifecycle".to_owned(), "others".to_owned());
            Ok(())
        })
        .await
        .unwrap();
    let refused = store.expire_object("b", &Bytes::from_static(b"k"), &|_| true).await;
    assert!(matches!(refused, Err(StoreError::AccessDenied { .. })), "{refused:?}");
    assert!(read_whole(&two, "k").await == pattern(1, 100));
}

/// INV-VERSION-8. The current version, a plain or a multipart object, loses three of its four
/// shards. The version before it stays until the key is written again or deleted.
#[tokio::test(start_paused = true)]
async fn the_last_readable_version_does_not_expire() {
    for (is_multipart, is_deleted) in [(false, false), (false, true), (true, false)] {
        let (engine, nodes) = enabled().await;
        let is_noncurrent = |_: &[KeyVersion], index: usize| index > 0;
        let expire = async |version, anchor| {
            let store = &engine.store;
            let expired = store.expire_version("b", &KEY, version, anchor, &is_noncurrent).await;
            expired.unwrap().is_some()
        };
        let oldest = put(&engine, pattern(1, 100_000)).await;
        let last_readable = put(&engine, pattern(2, 100_000)).await;
        if is_multipart {
            let upload = create(&engine, "k").await;
            let named = part(&engine, &upload, 1, pattern(3, 100_000)).await.unwrap();
            engine.store.complete_upload(completion(&upload, vec![named])).await.unwrap();
        } else {
            put(&engine, pattern(3, 100_000)).await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(expire(oldest, None).await, "the current version is intact");

        let stamp = engine.store.buckets.scope("b").await.unwrap();
        let key = RegisterKey::object(stamp.id, KEY);
        let current = engine.sets().of(&key).read(stamp, &key, None).await.unwrap().unwrap();
        let parts = &current.entry.parts;
        let body = parts.iter().next().map_or(current.entry.operation, |it| it.operation);
        for node in &nodes[..3] {
            assert!(node.with_drive(node.drives()[0], |drive| drive.lose_shard(body)));
        }
        // The drives verify their shards, as they do after a failed read.
        let held = nodes[0].with_drive(nodes[0].drives()[0], |drive| drive.keys_held());
        let of_part = held.into_iter().find(|it| it.space == Keyspace::Part);
        let (register, version) =
            of_part.map_or((key.clone(), current.version), |it| (it, VersionId::NULL));
        let set = engine.sets().of(&key);
        for shard in 0..set.drives.n() {
            let route = set.drives.route(&register).unwrap();
            UnreadableShard { version, operation: body, shard }.report(&set.drives, stamp, &route);
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        let census = Census::take(set, stamp, (&key, current.version), current.entry.operation);
        assert!(census.await.unwrap().is_lost(), "the healer would quarantine it");
        for anchor in [None, Some(current.version)] {
            assert!(!expire(last_readable, anchor).await, "multipart: {is_multipart}");
        }
        assert!(get(&engine, Some(last_readable)).await.unwrap() == pattern(2, 100_000));

        if is_deleted {
            delete(&engine, None).await;
        } else {
            put(&engine, pattern(4, 100_000)).await;
        }
        assert!(expire(last_readable, None).await);
    }
}
