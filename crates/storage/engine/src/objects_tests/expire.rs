//! Expiring objects, as lifecycle rules do.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta, ObjectStore, StoreError,
    settings::{AuthorizationHook, BucketSettings},
};
use holdfast_macros::dyn_async;

use super::{pattern, put_object, read_whole, two_engines};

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
