//! Cluster documents and bucket settings stay readable with only a read quorum.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::{ObjectStore, api::Document, settings::SETTINGS_BYTES_MAX};
use holdfast_types::{BucketStamp, OperationId, RegisterKey, VersionId};

use super::{pattern, quiet};
use crate::{
    body::{data::Data, reupload::Uploader},
    set::draft::Draft,
    testing::Cluster,
};

/// Leaves five drives of 4 x 4 up: those of the last node, and one of the first.
fn leave_a_read_quorum(cluster: &Cluster) {
    cluster.nodes[..3].iter().for_each(|node| node.set_all_down(true));
    cluster.nodes[3].set_all_down(false);
    cluster.nodes[0].set_down(cluster.nodes[0].drives()[0], false);
}

/// Reads the document through an engine that has never seen it.
async fn read_fresh(cluster: &Cluster) -> Bytes {
    let store = cluster.engine(None, 9, quiet()).store.clone();
    match store.document("users", OperationId::NIL).await {
        Ok(Document::Changed(_, bytes)) => bytes,
        other => panic!("{other:?}"),
    }
}

/// The last node misses the write, so a single drive of the read quorum has the document.
#[tokio::test(start_paused = true)]
async fn documents_of_any_size_are_readable_from_any_read_quorum() {
    for size in [100, 20_000, 64 << 10, (64 << 10) + 1, 1 << 20] {
        let cluster = Cluster::new(4, 4);
        let store = cluster.engine(None, 1, quiet()).store.clone();
        let bytes = pattern(1, size);
        cluster.nodes[3].set_all_down(true);
        assert_eq!(
            store.replace_document("users", OperationId::NIL, bytes.clone()).await,
            Ok(true)
        );
        tokio::time::sleep(Duration::from_secs(1)).await;
        leave_a_read_quorum(&cluster);
        assert!(read_fresh(&cluster).await == bytes, "{size}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_erasure_coded_document_is_rewritten_when_it_is_read() {
    let cluster = Cluster::new(4, 4);
    let engine = cluster.engine(None, 1, quiet());
    let set = engine.sets().first();
    let key = RegisterKey::document("users");
    let route = set.drives.route(&key).unwrap();
    let bytes = pattern(2, 1 << 20);
    let scope = BucketStamp::REGISTRY;
    let operation = engine.sets().draw_operation();
    let uploader = Uploader { bodies: &set.bodies, scope, route: &route };
    let uploaded = uploader.upload_whole(operation, bytes.clone(), 12).await;
    let uploaded = uploaded.unwrap();
    assert_eq!(uploaded.geometry.data_shards, 12);
    let draft = Draft::record(operation, Bytes::new()).with_data(Data::Uploaded(uploaded));
    set.write(scope, key, VersionId::NULL, draft).await.unwrap();

    assert_eq!(engine.store.document("users", operation).await, Ok(Document::Unchanged));
    tokio::time::sleep(Duration::from_secs(1)).await;
    leave_a_read_quorum(&cluster);
    assert!(read_fresh(&cluster).await == bytes);
}

#[tokio::test(start_paused = true)]
async fn large_bucket_settings_are_readable_from_any_read_quorum() {
    let cluster = Cluster::new(4, 4);
    let engine = cluster.engine(None, 1, quiet());
    engine.store.buckets.create("b", "").await.unwrap();
    let policy = "x".repeat(SETTINGS_BYTES_MAX - 100);
    let edit = |texts: &mut BTreeMap<String, String>| {
        texts.insert("policy".to_owned(), policy.clone());
        Ok(())
    };
    engine.store.configure("b", &edit).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    leave_a_read_quorum(&cluster);
    let store = cluster.engine(None, 2, quiet()).store.clone();
    assert!(store.known_settings("b").await.unwrap().get("policy") == Some(policy.as_str()));
    assert!(store.settings("b").await.unwrap().get("policy") == Some(policy.as_str()));
}
