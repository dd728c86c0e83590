//! Repeated reads of a multipart object, whose entry the drives only confirm (INV-CACHE-2).

use futures::TryStreamExt;
use holdfast_engine_api::api::{Revision, Wanted};

use super::{
    multipart::{completion, create, part},
    *,
};

const PART: usize = 5 << 20;

/// Stores four parts under the key `k`, and returns the bytes of each.
async fn upload(engine: &Engine, seed: u64) -> Bytes {
    let bytes = pattern(seed, PART);
    let upload = create(engine, "k").await;
    let mut parts = Vec::new();
    for number in 1..=4 {
        parts.push(part(engine, &upload, number, bytes.clone()).await.unwrap());
    }
    engine.store.complete_upload(completion(&upload, parts)).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    bytes
}

/// Checks a range across the start of the last part, and returns the object's record.
async fn read_range(engine: &Engine, part: &[u8]) -> Result<ObjectMeta, StoreError> {
    let first = 3 * PART as u64 - 10;
    let wanted = Wanted::Range { first, last: Some(first + 19) };
    let get = GetObject { bucket: "b".to_owned(), key: "k".into(), wanted, ..GetObject::default() };
    let read = engine.store.get_object(get).await?;
    let chunks: Vec<Bytes> = read.body.try_collect().await?;
    assert_eq!(chunks.concat(), [&part[PART - 10..], &part[..10]].concat());
    Ok(read.info.meta)
}

#[tokio::test(start_paused = true)]
async fn only_the_first_range_fetches_and_decodes_the_part_list() {
    let (engine, nodes) = with_bucket().await;
    let bytes = upload(&engine, 1).await;
    let sent_by = |node: &Arc<MemoryNode>| node.with_drive(node.drives()[0], |it| it.parts_sent);
    let sent = || nodes.iter().map(sent_by).sum::<usize>();
    let first = read_range(&engine, &bytes).await.unwrap();
    let before = sent();
    let second = read_range(&engine, &bytes).await.unwrap();
    assert_eq!(second, first);
    assert_eq!(second.parts.as_ptr(), first.parts.as_ptr());
    assert_eq!(sent(), before);

    for node in &nodes[1..] {
        node.with_drive(node.drives()[0], |drive| drive.ignores_hints = true);
    }
    assert_eq!(read_range(&engine, &bytes).await, Ok(first));
    assert!(sent() > before);
    nodes[1..].iter().for_each(|node| down(node, true));
    let alone = read_range(&engine, &bytes).await;
    assert!(matches!(alone, Err(StoreError::BelowQuorum { .. })), "{alone:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cached_entry_hides_no_change_by_another_node() {
    let (reader, writer, _cluster) = two_engines().await;
    let bytes = upload(&writer, 1).await;
    let untagged = read_range(&reader, &bytes).await.unwrap();
    let tags = Revision::Tags([("a".to_owned(), "b".to_owned())].into_iter().collect());
    writer.store.revise("b", &Bytes::from("k"), None, tags).await.unwrap();
    assert_ne!(read_range(&reader, &bytes).await.unwrap().tags, untagged.tags);
    let bytes = upload(&writer, 2).await;
    assert_ne!(read_range(&reader, &bytes).await.unwrap().etag, untagged.etag);
    remove(&writer, "b", "k").await.unwrap();
    let deleted = read_range(&reader, &bytes).await;
    assert_eq!(deleted, Err(StoreError::NoSuchKey { delete_marker: None }));
}
