//! Bucket settings, and the requests that depend on them.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta, ObjectStore, StoreError,
    api::{
        CompleteUpload, CreateUpload, DeleteKey, Document, GetObject, ListObjects, PutObject,
        PutPart,
    },
    settings::{AuthorizationHook, BucketSettings, SETTINGS_BYTES_MAX},
};
use holdfast_macros::dyn_async;
use holdfast_types::{SetIndex, limits};

use super::{body, pattern, put, quiet, with_bucket};
use crate::{Engine, testing::Cluster};

/// The hook of a user who may do everything in a bucket without the setting `closed`, except to
/// copy an object with user metadata.
pub(super) struct OpenOnly;

#[dyn_async]
impl AuthorizationHook for OpenOnly {
    async fn check(&self, _: &str, settings: &Arc<BucketSettings>) -> Result<(), StoreError> {
        match settings.get("closed") {
            None => Ok(()),
            Some(_) => Err(StoreError::AccessDenied { message: "closed".to_owned() }),
        }
    }

    async fn check_source(&self, _: &str, _: &[u8], found: &ObjectMeta) -> Result<(), StoreError> {
        let message = "private".to_owned();
        found.user.is_empty().then_some(()).ok_or(StoreError::AccessDenied { message })
    }
}

async fn set(engine: &Engine, name: &str, value: &str) -> Result<(), StoreError> {
    let edit = |texts: &mut std::collections::BTreeMap<String, String>| {
        texts.insert(name.to_owned(), value.to_owned());
        Ok(())
    };
    engine.store.configure("b", &edit).await
}

/// Creates an upload for the key that [`outcomes`] uses.
async fn upload(engine: &Engine) -> holdfast_types::OperationId {
    let create = CreateUpload { bucket: "b".to_owned(), key: "k".into(), ..Default::default() };
    engine.store.create_upload(create).await.unwrap().upload
}

/// The result of each kind of request to the bucket.
async fn outcomes(store: &dyn ObjectStore, upload: holdfast_types::OperationId) -> Vec<String> {
    let (bucket, key) = (|| "b".to_owned(), Bytes::from_static(b"k"));
    let put = PutObject { bucket: bucket(), key: key.clone(), ..PutObject::default() };
    let get = GetObject { bucket: bucket(), key: key.clone(), ..GetObject::default() };
    let list = ListObjects { bucket: bucket(), limit: 10, ..ListObjects::default() };
    let create = CreateUpload { bucket: bucket(), key: key.clone(), ..CreateUpload::default() };
    let number = 1;
    let part = PutPart { bucket: bucket(), key: key.clone(), upload, number, ..PutPart::default() };
    let complete =
        CompleteUpload { bucket: bucket(), key: key.clone(), upload, ..CompleteUpload::default() };
    let delete = || DeleteKey { key: key.clone(), ..DeleteKey::default() };
    let reported = |outcome: Result<(), StoreError>| match outcome {
        Ok(()) => "done".to_owned(),
        Err(error) => error.to_string(),
    };
    let x = || body(Bytes::from_static(b"x"));
    vec![
        reported(store.put_object(put, x()).await.map(|_| ())),
        reported(store.get_object(get.clone()).await.map(|_| ())),
        reported(store.head_object(get).await.map(|_| ())),
        reported(store.list_objects(list).await.map(|_| ())),
        reported(store.create_upload(create).await.map(|_| ())),
        reported(store.put_part(part, x()).await.map(|_| ())),
        reported(store.complete_upload(complete).await.map(|_| ())),
        reported(store.delete_object("b", delete()).await.map(|_| ())),
        reported(store.delete_objects("b", vec![delete()]).await.map(|_| ())),
        reported(store.settings("b").await.map(|_| ())),
        reported(store.bucket("b").await.map(|_| ())),
    ]
}

/// INV-BUCKET-5: once a change of settings is acknowledged, it applies to every kind of request at
/// every node, even at one that has cached the old settings.
#[tokio::test(start_paused = true)]
async fn all_nodes_go_by_new_settings_at_once() {
    let cluster = Cluster::new(4, 1);
    let [one, two] = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
    one.store.buckets.create("b", "").await.unwrap();
    let upload = upload(&one).await;
    let client = one.store.under(Arc::new(OpenOnly));
    let before = outcomes(&*client, upload).await;
    assert_eq!(before[..6], ["done"; 6].map(str::to_owned), "{before:?}");
    put(&one, "b", "k", b"x").await.unwrap();
    set(&two, "closed", "yes").await.unwrap();
    for outcome in outcomes(&*client, upload).await {
        assert_eq!(outcome, "access denied: closed");
    }
    put(&one, "b", "k", b"y").await.expect("upkeep has no terms");
}

/// A new permission takes effect at once, even at a node whose cached settings would refuse the
/// request without querying any drive.
#[tokio::test(start_paused = true)]
async fn all_nodes_go_by_new_rights_at_once() {
    let cluster = Cluster::new(4, 1);
    let [one, two] = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
    one.store.buckets.create("b", "").await.unwrap();
    let (upload, client) = (upload(&one).await, one.store.under(Arc::new(OpenOnly)));
    set(&two, "closed", "yes").await.unwrap();
    assert_eq!(outcomes(&*client, upload).await[0], "access denied: closed");
    let open = |texts: &mut std::collections::BTreeMap<String, String>| {
        texts.clear();
        Ok(())
    };
    two.store.configure("b", &open).await.unwrap();
    assert_eq!(outcomes(&*client, upload).await[0], "done");
    set(&two, "closed", "yes").await.unwrap();
    assert_eq!(one.store.known_settings("b").await.unwrap().get("closed"), None);
    assert_eq!(one.store.newest_settings("b").await.unwrap().get("closed"), Some("yes"));
}

/// Listing buckets refreshes their cached settings, which decide what the caller may see of each.
#[tokio::test(start_paused = true)]
async fn a_list_of_buckets_brings_their_settings() {
    let cluster = Cluster::new(4, 1);
    let [one, two] = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
    one.store.buckets.create("b", "").await.unwrap();
    let closed = async || one.store.known_settings("b").await.unwrap().get("closed").is_some();
    assert!(!closed().await);
    set(&two, "closed", "yes").await.unwrap();
    assert!(!closed().await, "nothing has told it yet");
    assert_eq!(one.store.list_buckets("", "", 10).await.unwrap().buckets.len(), 1);
    assert!(closed().await);
}

/// If new settings reach too few drives of a set, the change fails promptly with an error that
/// names the drives and the fix. Repeating the change once they are back makes it take effect.
#[tokio::test(start_paused = true)]
async fn settings_that_reach_too_few_drives_are_told_to() {
    /// Enough for one call that times out, but not for two.
    const SOON_MICROS: u64 = limits::CALL_MICROS * 3 / 2;
    for hangs in [false, true] {
        let cluster = Cluster::with_sets(4, 2, 2);
        let [one, two] = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
        one.store.buckets.create("b", "").await.unwrap();
        let (upload, client) = (upload(&one).await, one.store.under(Arc::new(OpenOnly)));
        let fail = |fails: bool| {
            for node in &cluster.nodes[2..] {
                let drive = node.drives()[1];
                let hour = Duration::from_secs(3_600);
                node.set_delay(drive, if fails && hangs { hour } else { Duration::ZERO });
                node.set_down(drive, fails && !hangs);
            }
        };
        fail(true);
        let began = cluster.clock.monotonic_micros();
        let error = set(&two, "closed", "yes").await.unwrap_err();
        let took = cluster.clock.monotonic_micros() - began;
        assert!(took < SOON_MICROS, "{took}");
        let StoreError::BelowQuorum { set: SetIndex(1), need: 3, have: 2, detail } = &error else {
            panic!("{error:?}")
        };
        for word in ["may use the previous ones until you set them again", "node3", "node4"] {
            assert!(detail.contains(word), "{detail}");
        }
        assert!(!detail.contains("node1"), "{detail}");
        fail(false);
        while let Err(error) = set(&two, "closed", "yes").await {
            assert!(matches!(error, StoreError::BelowQuorum { .. }), "{error}");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        for outcome in outcomes(&*client, upload).await {
            assert_eq!(outcome, "access denied: closed");
        }
    }
}

/// A bucket has its initial settings from its creation on. Their ID, which caches use as a key,
/// differs between buckets and changes with the settings.
#[tokio::test(start_paused = true)]
async fn buckets_begin_with_settings() {
    let (engine, _) = with_bucket().await;
    let of = |owner: &str| [("owner".to_owned(), owner.to_owned())].into();
    for (name, owner) in [("one", "alice"), ("two", "bob")] {
        engine.store.create_bucket_with(name, "", of(owner)).await.unwrap();
    }
    let again = engine.store.create_bucket_with("b", "", of("eve")).await;
    assert_eq!(again, Err(StoreError::BucketExists { bucket: "b".to_owned() }));
    let [one, two, plain] = ["one", "two", "b"].map(|name| engine.store.known_settings(name));
    let [one, two, plain] = [one.await.unwrap(), two.await.unwrap(), plain.await.unwrap()];
    assert_eq!(
        (one.get("owner"), two.get("owner"), plain.get("owner")),
        (Some("alice"), Some("bob"), None)
    );
    assert!(one.id != two.id && one.id != plain.id);
    let add = |texts: &mut std::collections::BTreeMap<String, String>| {
        texts.insert("a".to_owned(), "1".to_owned());
        Ok(())
    };
    engine.store.configure("one", &add).await.unwrap();
    let changed = engine.store.settings("one").await.unwrap();
    assert_eq!((changed.get("owner"), changed.get("a")), (Some("alice"), Some("1")));
    assert_ne!(changed.id, one.id);
}

/// Concurrent changes of different settings at two engines do not undo each other.
#[tokio::test(start_paused = true)]
async fn settings_that_are_set_side_by_side_all_stand() {
    let cluster = Cluster::new(4, 1);
    let engines = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
    engines[0].store.buckets.create("b", "").await.unwrap();
    let changes = (0..20).map(|at: usize| {
        let engine = engines[at % 2].clone();
        async move {
            let name = at.to_string();
            while let Err(error) = set(&engine, &name, "set").await {
                assert!(matches!(error, StoreError::Overloaded { .. }), "{error}");
            }
        }
    });
    futures::future::join_all(changes).await;
    let found = engines[1].store.settings("b").await.unwrap();
    assert_eq!(found.texts.len(), 20, "{found:?}");
    assert_eq!(engines[0].store.known_settings("b").await.unwrap().texts.len(), 20);
}

/// Concurrent changes at one node are queued, so none is refused.
///
/// Regression: half of fifty concurrent changes were refused after five seconds, because each was
/// retried whenever another succeeded.
#[tokio::test(start_paused = true)]
async fn changes_at_one_node_wait_their_turn() {
    let engine = Cluster::new(4, 1).engine(None, 1, quiet());
    engine.store.buckets.create("b", "").await.unwrap();
    let names: Vec<String> = (0..60).map(|at| at.to_string()).collect();
    let changes = futures::future::join_all(names.iter().map(|name| set(&engine, name, "set")));
    assert!(changes.await.iter().all(Result::is_ok));
    assert_eq!(engine.store.settings("b").await.unwrap().texts.len(), names.len());
}

/// Writes in flight succeed while another engine keeps changing settings that still allow them.
#[tokio::test(start_paused = true)]
async fn writes_go_on_while_settings_change() {
    let cluster = Cluster::new(4, 1);
    let [one, two] = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
    one.store.buckets.create("b", "").await.unwrap();
    let client = one.store.under(Arc::new(OpenOnly));
    let writers = (0..8).map(|at: usize| {
        let client = client.clone();
        async move {
            for round in 0..40 {
                let key = Bytes::from(format!("{at}/{}", round % 3));
                let put = PutObject { bucket: "b".to_owned(), key, ..PutObject::default() };
                let put = client.put_object(put, body(Bytes::from_static(b"x"))).await;
                put.expect("nothing speaks against it");
            }
        }
    });
    let setter = async {
        for round in 0..20 {
            set(&two, "tags", &round.to_string()).await.unwrap();
        }
    };
    tokio::join!(futures::future::join_all(writers), setter);
}

/// Settings above the size limit are refused. Neither they nor a failed edit change anything.
#[tokio::test(start_paused = true)]
async fn refused_settings_change_nothing() {
    let (engine, _) = with_bucket().await;
    set(&engine, "a", "1").await.unwrap();
    let large = set(&engine, "b", &"x".repeat(SETTINGS_BYTES_MAX)).await;
    assert!(matches!(large, Err(StoreError::InvalidRequest { .. })), "{large:?}");
    let refuse = |_: &mut _| Err(StoreError::KeyTooLong);
    assert_eq!(engine.store.configure("b", &refuse).await, Err(StoreError::KeyTooLong));
    let found = engine.store.settings("b").await.unwrap();
    assert_eq!(found.texts, [("a".to_owned(), "1".to_owned())].into());
    let none = engine.store.configure("none", &|_| Ok(())).await;
    assert_eq!(none, Err(StoreError::NoSuchBucket { bucket: "none".to_owned() }));
}

/// Of two replacements of the same version of a document, the second fails, and both engines read
/// the first. The documents range from empty to too large for inline shards.
#[tokio::test(start_paused = true)]
async fn documents_are_replaced_one_after_the_other() {
    let cluster = Cluster::new(4, 1);
    let [one, two] = [1, 2].map(|seed| cluster.engine(None, seed, quiet()).store.clone());
    let nil = holdfast_types::OperationId::NIL;
    assert_eq!(one.document("users", nil).await, Ok(Document::Absent));
    let mut from = nil;
    for size in [0, 10, 3_000_000] {
        let bytes = pattern(size as u64, size);
        assert_eq!(one.replace_document("users", from, bytes.clone()).await, Ok(true));
        assert_eq!(two.replace_document("users", from, Bytes::new()).await, Ok(false));
        let Ok(Document::Changed(now, found)) = two.document("users", from).await else {
            panic!("it was changed")
        };
        assert!(found == bytes, "{} bytes of {size}", found.len());
        assert_eq!(one.document("users", now).await, Ok(Document::Unchanged));
        from = now;
    }
}
