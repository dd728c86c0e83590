//! [`JsonDocument`] over an engine: its cache, its versions and the merging of twins.

use std::sync::Arc;

use futures::future::try_join_all;
use holdfast_engine_api::{
    ObjectStore as _, StoreError,
    api::Document,
    documents::{DocumentFormat, DocumentMigration, JsonDocument},
};
use holdfast_types::{ClusterLevel, OperationId, seam::ManualClock};
use serde_json::{Value, json};

use super::{down, with_bucket};
use crate::Engine;

const COUNTER: DocumentFormat<u8> = DocumentFormat::json("counter");

/// A level that the engine has not reached, as for a node that has not heard of a raise.
const LATER: ClusterLevel = ClusterLevel(u8::MAX);

const EARLY: &[DocumentMigration] =
    &[DocumentMigration { level: ClusterLevel::FLOOR, raise: join, lower: split }];
const LATE: &[DocumentMigration] = &[DocumentMigration { level: LATER, raise: join, lower: split }];

/// In version 1, the document has the even numbers, and the twin the odd ones.
fn numbers(migrations: &'static [DocumentMigration]) -> DocumentFormat<Vec<u64>> {
    DocumentFormat::json("even").with_migrations(migrations).with_twin("odd")
}

fn join(twins: Value) -> Value {
    twins.as_array().unwrap().iter().filter_map(Value::as_array).flatten().cloned().collect()
}

fn split(all: Value) -> Value {
    let all = all.as_array().unwrap().iter().filter_map(Value::as_u64);
    let (even, odd): (Vec<_>, Vec<_>) = all.partition(|number| number % 2 == 0);
    json!([even, odd])
}

fn open<T>(engine: &Engine, format: DocumentFormat<T>) -> JsonDocument<T>
where
    T: Clone + Default + Send + Sync,
{
    JsonDocument::new(format, engine.store.clone(), Arc::new(ManualClock::at(1)))
}

async fn stored(engine: &Engine, name: &str) -> (OperationId, String) {
    match engine.store.document(name, OperationId::NIL).await.unwrap() {
        Document::Changed(version, bytes) => (version, String::from_utf8_lossy(&bytes).into()),
        _ => (OperationId::NIL, String::new()),
    }
}

async fn plant(engine: &Engine, name: &str, text: &'static str) {
    let (version, _) = stored(engine, name).await;
    assert!(engine.store.replace_document(name, version, text.into()).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_are_all_kept_and_a_version_is_decoded_once() {
    let (engine, _nodes) = with_bucket().await;
    let writers: Vec<_> = (0..8).map(|_| open(&engine, COUNTER)).collect();
    let add = |count: &mut u8| {
        *count += 1;
        Ok::<_, StoreError>(())
    };
    try_join_all(writers.iter().map(|writer| writer.try_change(add))).await.unwrap();
    let reader = open(&engine, COUNTER);
    let first = reader.read().await.unwrap();
    assert_eq!(*first, 8);
    assert!(Arc::ptr_eq(&first, &reader.read().await.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_only_a_fresh_enough_copy_is_returned() {
    let (engine, nodes) = with_bucket().await;
    let counter = open(&engine, COUNTER);
    counter.change(&|count| *count = 1).await.unwrap();
    let read_at = counter.read_copy().await.unwrap().read_micros;
    nodes.iter().for_each(|node| down(node, true));
    assert!(counter.read().await.is_err());
    assert!(counter.read_since(read_at + 1).await.is_err());
    assert_eq!(*counter.read_since(read_at).await.unwrap(), 1);
}

/// INV-LEVEL-3.
#[tokio::test(start_paused = true)]
async fn a_change_keeps_unknown_fields_and_refuses_an_unknown_version() {
    #[derive(Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Known {
        count: u8,
    }
    let (engine, _nodes) = with_bucket().await;
    let document = open(&engine, DocumentFormat::json("a").replacing_corrupt(Known::default));
    for (before, after) in [
        (r#"{"count":1,"later":2}"#, r#"{"count":5,"later":2}"#),
        ("{", r#"{"count":5}"#),
        ("Version 2\n{}", "Version 2\n{}"),
    ] {
        plant(&engine, "a", before).await;
        let outcome = document.change(&|known| known.count = 5).await;
        assert_eq!(outcome.is_err(), before == after, "{before}");
        assert_eq!(stored(&engine, "a").await.1, after);
    }
}

#[tokio::test(start_paused = true)]
async fn twins_become_one_and_a_late_node_loses_no_change() {
    let (engine, _nodes) = with_bucket().await;
    let late = open(&engine, numbers(LATE));
    late.change(&|all| *all = vec![1, 2]).await.unwrap();
    assert_eq!([stored(&engine, "even").await.1, stored(&engine, "odd").await.1], ["[2]", "[1]"]);
    let before = late.read_copy().await.unwrap();

    open(&engine, numbers(EARLY)).change(&|_| {}).await.unwrap();
    assert_eq!(stored(&engine, "even").await.1, "Version 2\n[2,1]");
    for lost in [vec![2, 1, 3], vec![2, 4, 1]] {
        assert!(!late.replace(&before, &lost).await.unwrap(), "{lost:?}");
    }
    late.change(&|all| all.push(3)).await.unwrap();
    assert_eq!(stored(&engine, "even").await.1, "Version 2\n[2,1,3]");
}

#[tokio::test(start_paused = true)]
async fn a_merge_that_stopped_after_closing_the_twin_is_finished_by_the_next_writer() {
    let (engine, _nodes) = with_bucket().await;
    plant(&engine, "even", "[2]").await;
    plant(&engine, "odd", "Version 2\n[1]").await;
    let late = open(&engine, numbers(LATE));
    assert_eq!(*late.read().await.unwrap(), [2, 1]);
    late.change(&|all| all.push(3)).await.unwrap();
    assert_eq!(stored(&engine, "even").await.1, "Version 2\n[2,1,3]");
}
