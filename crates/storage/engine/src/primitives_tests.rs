//! Reads, writes, scans and updates of a set, on in-memory drives.

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use holdfast_types::{EntryKind, Keyspace, RegisterKey, VersionId};

use crate::{
    body::data::Data,
    set::draft::{Draft, DraftDecision},
    testing::{bucket_stamp, cluster, pattern},
};

fn key(name: &str) -> RegisterKey {
    RegisterKey::object(bucket_stamp().id, name.as_bytes().to_vec())
}

#[tokio::test(start_paused = true)]
async fn what_is_written_is_read_scanned_and_gone_after_a_tombstone() {
    let (engine, _nodes) = cluster(4, 4);
    let (scope, key) = (bucket_stamp(), key("a/b"));
    let set = engine.sets().of(&key);
    let operation = engine.sets().draw_operation();
    let draft = Draft::record(operation, Bytes::from_static(b"meta"))
        .with_data(Data::Inline(pattern(1, 10_000)));
    set.write(scope, key.clone(), VersionId::NULL, draft).await.unwrap();
    let read = set.read(scope, &key, None).await.unwrap().unwrap();
    assert_eq!((read.entry.operation, read.entry.geometry.size), (operation, 10_000));
    let page = set.scan(scope, Keyspace::Object, Bytes::new(), None, 10).await.unwrap();
    assert_eq!(page.entries.len(), 1);
    assert_eq!(page.entries[0].0, key);
    assert_eq!(page.next, None);
    let gone = Draft::tombstone(engine.sets().draw_operation());
    set.write(scope, key.clone(), VersionId::NULL, gone).await.unwrap();
    let read = set.read(scope, &key, None).await.unwrap();
    assert!(read.is_none_or(|c| c.entry.kind == EntryKind::Tombstone));
    let page = set.scan(scope, Keyspace::Object, Bytes::new(), None, 10).await.unwrap();
    assert!(page.entries.is_empty());
}

#[tokio::test(start_paused = true)]
async fn of_concurrent_conditional_writes_exactly_one_wins() {
    let (engine, _nodes) = cluster(4, 1);
    let (scope, key) = (bucket_stamp(), key("lock"));
    let set = engine.sets().of(&key);
    let create = |operation| {
        let (set, key) = (set.clone(), key.clone());
        async move {
            let decide = move |current: Option<&holdfast_register::Candidate>| match current {
                Some(_) => Err(StoreError::PreconditionFailed { condition: "If-None-Match" }),
                None => Ok(DraftDecision::Write(Draft::record(operation, Bytes::new()), ())),
            };
            set.update(scope, key, VersionId::NULL, decide).await
        }
    };
    let tries: Vec<_> = (0..20).map(|_| create(engine.sets().draw_operation())).collect();
    let outcomes = futures::future::join_all(tries).await;
    let won = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
    assert_eq!(won, 1, "{outcomes:?}");
}
