//! Bulk deletes.

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{Conditions, DeleteKey, Deleted, EtagCondition},
};
use holdfast_types::VersionId;

use super::{down, exists, put, with_bucket};

fn key(name: &str) -> DeleteKey {
    DeleteKey { key: Bytes::copy_from_slice(name.as_bytes()), ..DeleteKey::default() }
}

/// A bulk delete sends one message to each node, even with a node offline, and returns one result
/// for each key, including repeated and absent keys.
#[tokio::test(start_paused = true)]
async fn a_bulk_delete_is_one_message_a_node() {
    let (engine, nodes) = with_bucket().await;
    for node_down in [false, true] {
        for at in 0..40 {
            put(&engine, "b", &format!("k{at}"), b"x").await.unwrap();
        }
        // Wait for the Settles and the remaining requests of the PUTs.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        down(&nodes[3], node_down);
        if node_down {
            // These writes let the set notice that the node is offline.
            for _ in 0..8 {
                put(&engine, "b", "other", b"x").await.unwrap();
            }
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        let before: Vec<u64> = nodes.iter().map(|node| node.calls()).collect();
        let mut keys: Vec<_> = (0..40).map(|at| key(&format!("k{at}"))).collect();
        keys.extend([key("k7"), key("never there")]);
        let results = engine.store.delete_objects("b", keys).await.unwrap();
        assert_eq!(results.len(), 42);
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        for (node, before) in nodes[..3].iter().zip(before) {
            assert_eq!(node.calls() - before, 1);
        }
        assert!(!exists(&engine, "b", "k7").await);
        assert!(!exists(&engine, "b", "k39").await);
    }
}

/// Conditions, version IDs and the limit on key length apply to each key separately.
#[tokio::test(start_paused = true)]
async fn each_key_has_its_own_outcome() {
    let (engine, _nodes) = with_bucket().await;
    for name in ["a", "b", "c"] {
        put(&engine, "b", name, b"x").await.unwrap();
    }
    let wrong = EtagCondition::Tags(vec!["no".to_owned()]);
    let conditions = Conditions { if_match: Some(wrong), ..Conditions::default() };
    let keys = vec![
        DeleteKey { conditions, ..key("a") },
        DeleteKey { version: Some(VersionId(5)), ..key("b") },
        DeleteKey { version: Some(VersionId::NULL), ..key("c") },
        key(&"k".repeat(1025)),
    ];
    let results = engine.store.delete_objects("b", keys).await.unwrap();
    let failed = StoreError::PreconditionFailed { condition: "If-Match" };
    assert_eq!(results[0], Err(failed));
    assert_eq!(results[1], Ok(Deleted { version: Some(VersionId(5)), delete_marker: false }));
    assert!(results[2].is_ok());
    assert_eq!(results[3], Err(StoreError::KeyTooLong));
    assert!(exists(&engine, "b", "a").await && exists(&engine, "b", "b").await);
    assert!(!exists(&engine, "b", "c").await);
    let too_many = engine.store.delete_objects("b", vec![key("a"); 1001]).await;
    assert!(matches!(too_many, Err(StoreError::InvalidArgument { .. })));
    let no_bucket = engine.store.delete_objects("none", vec![key("a")]).await;
    assert!(matches!(no_bucket, Err(StoreError::NoSuchBucket { .. })));
}

/// The future that deletes one key stays small, because a request has up to a thousand in flight.
/// At 7.5 KB each, getting fresh memory from the system slowed bulk deletes down.
#[tokio::test(start_paused = true)]
async fn a_delete_in_flight_is_small() {
    let (engine, _nodes) = with_bucket().await;
    let (objects, buckets) = (&engine.store.objects, &engine.store.buckets);
    let live = buckets.allowed("b").await.unwrap();
    let client = buckets.client_of("b");
    let key = key("k");
    let bytes = size_of_val(&objects.delete_under(&live, &key, &client));
    assert!(bytes <= 6 * 1024, "{bytes} bytes: box what is rare");
}
