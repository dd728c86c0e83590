//! Revisions, which change an object's metadata and keep its bytes.

use std::time::Duration;

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta, ObjectStore, StoreError,
    api::{DeleteKey, GetObject, ObjectInfo, Revision},
    attributes::{AttributeTimes, Tags},
};
use holdfast_types::{OperationId, RegisterKey, VersionId};

use super::{
    down,
    multipart::{at, completion, create, part},
    pattern, put_object, read_whole, with_bucket,
};
use crate::{Engine, testing::MemoryNode};

async fn tag(engine: &Engine, key: &str, value: &str) -> Result<ObjectInfo, StoreError> {
    let tags = Revision::Tags([("tag".to_owned(), value.to_owned())].into());
    let key = Bytes::copy_from_slice(key.as_bytes());
    engine.store.revise("b", &key, Some(VersionId::NULL), tags).await
}

async fn head(engine: &Engine, key: &str) -> ObjectMeta {
    let key = Bytes::copy_from_slice(key.as_bytes());
    let get = GetObject { bucket: "b".to_owned(), key, ..GetObject::default() };
    engine.store.head_object(get).await.expect("it is there").info.meta
}

/// The operations whose bytes an object's entry names.
async fn bytes_of(engine: &Engine, key: &str) -> Vec<OperationId> {
    let stamp = engine.store.buckets.scope("b").await.expect("the bucket is live");
    let key = RegisterKey::object(stamp.id, key.as_bytes().to_vec());
    let found = engine.sets().of(&key).read(stamp, &key, None).await.expect("the set answers");
    found.expect("it is there").entry.data_operations().collect()
}

fn shards(nodes: &[std::sync::Arc<MemoryNode>]) -> usize {
    let of = |node: &MemoryNode| -> usize {
        node.drives().iter().map(|d| node.with_drive(*d, |drive| drive.shard_count())).sum()
    };
    nodes.iter().map(|node| of(node)).sum()
}

/// Waits until the drives have received the Settles.
async fn settled() {
    tokio::time::sleep(Duration::from_secs(1)).await;
}

/// Repeated tagging changes only the tags and their time. It rewrites inline shards, but does not
/// copy a streamed body or leave shards behind.
#[tokio::test(start_paused = true)]
async fn nothing_but_the_header_changes() {
    let (engine, nodes) = with_bucket().await;
    for size in [0, 100, 3 << 20] {
        let bytes = pattern(size as u64, size);
        let before = put_object(&engine, "k", bytes.clone(), None).await.unwrap().meta;
        settled().await;
        let written = bytes_of(&engine, "k").await;
        for value in ["one", "two", "three"] {
            let after = tag(&engine, "k", value).await.expect("it is there").meta;
            let tags = Tags::from([("tag".to_owned(), value.to_owned())]);
            let times = AttributeTimes { tags: after.times.tags, ..before.times };
            assert!(times.tags > before.modified_micros);
            assert_eq!(after, ObjectMeta { tags, times, ..before.clone() });
            assert_eq!(head(&engine, "k").await, after);
            settled().await;
            assert!(read_whole(&engine, "k").await == bytes);
        }
        let is_named = bytes_of(&engine, "k").await == written;
        assert_eq!(is_named, size != 100, "{size} bytes: what is small is written anew");
    }
    assert_eq!(shards(&nodes), 4, "no bytes are left over");
    assert_eq!(tag(&engine, "none", "x").await, Err(StoreError::NoSuchVersion));
}

/// The parts of a tagged object outlive the cleanup of its upload, are not copied, and are freed
/// when the object is deleted.
#[tokio::test(start_paused = true)]
async fn parts_go_with_the_last_who_names_them() {
    let (engine, nodes) = with_bucket().await;
    let upload = create(&engine, "k").await;
    let bytes = [pattern(1, 5 << 20), pattern(2, 300_000)];
    let mut named = Vec::new();
    for (number, bytes) in (1..).zip(&bytes) {
        named.push(part(&engine, &upload, number, bytes.clone()).await.unwrap());
    }
    let etags: Vec<String> = named.iter().map(|part| part.etag.clone()).collect();
    let before = engine.store.complete_upload(completion(&upload, named)).await.unwrap().meta;
    let written = bytes_of(&engine, "k").await;
    tag(&engine, "k", "early").await.unwrap();
    tokio::time::sleep(Duration::from_secs(2000)).await;
    engine.store.uploads.clean_up().await.unwrap();
    let after = tag(&engine, "k", "late").await.unwrap().meta;
    assert_eq!(after.etag, before.etag);
    let parts = after.parts.iter().map(|part| (part.etag.clone(), part.size as usize));
    assert!(
        parts.eq(etags.into_iter().zip(bytes.iter().map(bytes::Bytes::len))),
        "{:?}",
        after.parts
    );
    assert_eq!(bytes_of(&engine, "k").await, written, "no byte was copied");
    settled().await;
    down(&nodes[2], true);
    assert!(read_whole(&engine, "k").await == bytes.concat());
    down(&nodes[2], false);
    tokio::time::sleep(Duration::from_secs(60)).await;
    let delete = DeleteKey { key: "k".into(), ..DeleteKey::default() };
    engine.store.delete_object("b", delete).await.unwrap();
    settled().await;
    assert_eq!(shards(&nodes), 0, "nobody else names them");
}

/// Tagging that races with a PUT never hides or undoes that PUT.
#[tokio::test(start_paused = true)]
async fn no_write_is_lost_to_an_annotation() {
    let (engine, nodes) = with_bucket().await;
    for node in &nodes {
        node.drives()
            .into_iter()
            .for_each(|drive| node.set_delay(drive, Duration::from_micros(300)));
    }
    for round in 0..20_u64 {
        put_object(&engine, "k", pattern(0, 50), None).await.unwrap();
        let putting = async {
            tokio::time::sleep(Duration::from_micros(round * 100)).await;
            put_object(&engine, "k", pattern(round + 1, 60), None).await
        };
        let (tagged, put) = tokio::join!(tag(&engine, "k", "x"), putting);
        tagged.expect("it is tried again");
        put.expect("it has no condition");
        assert!(read_whole(&engine, "k").await == pattern(round + 1, 60), "round {round}");
    }
}

/// A completion dies after it has written the object, which is then tagged and so no longer has the
/// completion's operation ID. Uploading the part again reopens the upload, and must not free the
/// object's bytes.
#[tokio::test(start_paused = true)]
async fn an_upload_that_is_opened_again_takes_no_bytes() {
    let (engine, nodes) = with_bucket().await;
    let upload = create(&engine, "k").await;
    let bytes = pattern(1, 3 << 20);
    let named = vec![part(&engine, &upload, 1, bytes.clone()).await.unwrap()];
    let complete = completion(&upload, named.clone());
    let (at, dead) = (at(&engine, &upload).await, engine.sets().draw_operation());
    let request = crate::multipart::assembly::request_digest(&named);
    engine.store.uploads.freeze_for_tests(&at, dead, &request, Some(&complete)).await;
    tag(&engine, "k", "x").await.unwrap();
    part(&engine, &upload, 1, pattern(2, 3 << 20)).await.expect("the upload is open again");
    settled().await;
    for lost in [0, 1] {
        down(&nodes[lost], true);
    }
    assert!(read_whole(&engine, "k").await == bytes);
}
