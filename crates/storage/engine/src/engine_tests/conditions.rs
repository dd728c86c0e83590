//! Conditional writes.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine_api::{
    StoreError,
    api::{Conditions, EtagCondition, ObjectInfo, PutObject},
};

use super::World;
use crate::{
    Engine, Knobs,
    testing::{Cluster, body, bucket_stamp},
};

async fn put_if(
    engine: &Engine,
    key: &str,
    bytes: Bytes,
    conditions: Conditions,
) -> Result<ObjectInfo, StoreError> {
    let put = PutObject { key: key.to_owned().into(), conditions, ..PutObject::default() };
    engine.store.objects.put_under(bucket_stamp(), put, body(bytes)).await
}

fn none_match() -> Conditions {
    Conditions { if_none_match: Some(EtagCondition::Any), ..Conditions::default() }
}

fn if_match(etag: &str) -> Conditions {
    let tags = Some(EtagCondition::Tags(vec![etag.to_owned()]));
    Conditions { if_match: tags, ..Conditions::default() }
}

/// Three engines each send 8 concurrent PUTs with `If-None-Match: *`, and exactly one succeeds.
#[tokio::test(start_paused = true)]
async fn of_concurrent_creations_exactly_one_wins() {
    let cluster = Cluster::new(4, 1);
    let knobs = Knobs { background: false, ..Knobs::default() };
    let engines: Vec<Arc<Engine>> =
        (0..3).map(|seed| cluster.engine(None, seed + 10, knobs.clone())).collect();
    let tries = engines.iter().flat_map(|engine| {
        (0..8)
            .map(|i| put_if(engine, "k", Bytes::from(vec![i; 100 + usize::from(i)]), none_match()))
    });
    let outcomes = join_all(tries).await;
    let won: Vec<_> = outcomes.iter().flatten().collect();
    assert_eq!(won.len(), 1, "{outcomes:?}");
    for outcome in outcomes.iter().filter_map(|o| o.as_ref().err()) {
        let lost = matches!(
            outcome,
            StoreError::PreconditionFailed { .. } | StoreError::ConditionalConflict
        );
        assert!(lost, "{outcome:?}");
    }
    let read = super::get(&engines[0], "k", holdfast_engine_api::api::Wanted::Whole).await.unwrap();
    assert_eq!(read.len() as u64, won[0].meta.size);
}

/// Four engines each send 16 concurrent PUTs of one key with `If-None-Match: *`, to drives with
/// different delays. One succeeds, and all others get `PreconditionFailed` and no other error.
#[tokio::test(start_paused = true)]
async fn a_crowd_of_creators_hears_who_won() {
    let cluster = Cluster::new(4, 1);
    for (at, node) in cluster.nodes.iter().enumerate() {
        node.set_delay(node.drives()[0], std::time::Duration::from_millis(3 + 7 * at as u64));
    }
    let knobs = Knobs { background: false, ..Knobs::default() };
    let engines: Vec<Arc<Engine>> =
        (0..4).map(|seed| cluster.engine(None, seed + 10, knobs.clone())).collect();
    for key in 0..10 {
        let key = format!("k{key}");
        let tries = engines.iter().flat_map(|engine| {
            let put = |i| put_if(engine, &key, Bytes::from(vec![i; 100]), none_match());
            (0..16).map(put).collect::<Vec<_>>()
        });
        let outcomes = join_all(tries).await;
        assert_eq!(outcomes.iter().flatten().count(), 1, "{key}: {outcomes:?}");
        let lost =
            |outcome: &Result<_, _>| matches!(outcome, Err(StoreError::PreconditionFailed { .. }));
        assert_eq!(
            outcomes.iter().filter(|outcome| lost(outcome)).count(),
            63,
            "{key}: {outcomes:?}"
        );
    }
}

/// Ten writers each retry a compare-and-swap that adds one byte, so the length counts the updates.
#[tokio::test(start_paused = true)]
async fn compare_and_swap_loses_no_update() {
    let world = World::new(4, 1);
    world.put("k", &Bytes::from_static(b"x")).await.unwrap();
    let add = || async {
        for _ in 0..200 {
            let current = world.get("k").await.unwrap();
            // In these tests, the ETag is the length of the body.
            let etag = format!("{:032x}", current.len());
            let grown = Bytes::from(vec![7; current.len() + 1]);
            match put_if(&world.engine, "k", grown, if_match(&etag)).await {
                Ok(_) => return,
                Err(StoreError::PreconditionFailed { .. } | StoreError::ConditionalConflict) => {}
                Err(error) => panic!("{error}"),
            }
        }
        panic!("never won");
    };
    join_all((0..10).map(|_| add())).await;
    assert_eq!(world.get("k").await.unwrap().len(), 11);
}

/// Conditions are evaluated against the current object, and a deleted key can be created again.
#[tokio::test(start_paused = true)]
async fn conditions_see_what_is_there() {
    let world = World::new(4, 1);
    let bytes = Bytes::from_static(b"abc");
    let missing = put_if(&world.engine, "k", bytes.clone(), if_match("e")).await;
    assert_eq!(missing.err(), Some(StoreError::NoSuchKey { delete_marker: None }));
    let made = put_if(&world.engine, "k", bytes.clone(), none_match()).await.unwrap();
    let again = put_if(&world.engine, "k", bytes.clone(), none_match()).await;
    assert!(matches!(again, Err(StoreError::PreconditionFailed { .. })));
    put_if(&world.engine, "k", bytes.clone(), if_match(&made.meta.etag)).await.unwrap();
    world.delete("k").await.unwrap();
    put_if(&world.engine, "k", bytes, none_match()).await.unwrap();
}

/// 32 writers overwrite one key at once, as the ranks of a training job do, with inline and with
/// streamed bodies. The drives have different delays and have just restarted. Every write succeeds,
/// and the object is one of the bodies.
///
/// Regression: some writers got a 503 about missing drives. A drive had dropped their body for a
/// newer one before they retried, or had restarted and could not report which write took effect.
#[tokio::test(start_paused = true)]
async fn a_crowd_of_writers_is_told_that_it_wrote() {
    let cluster = Cluster::new(4, 1);
    for (at, node) in cluster.nodes.iter().enumerate() {
        node.set_delay(node.drives()[0], std::time::Duration::from_millis(3 + 7 * at as u64));
        node.restart(node.drives()[0]);
    }
    let engine = cluster.engine(None, 10, Knobs::default());
    for len in [100, 300_000] {
        let bodies: Vec<Bytes> = (0..32).map(|n| Bytes::from(vec![n; len])).collect();
        let outcomes = join_all(bodies.iter().map(|body| super::put(&engine, "k", body))).await;
        let refused: Vec<_> =
            outcomes.iter().filter_map(|reported| reported.as_ref().err()).collect();
        assert!(refused.is_empty(), "{len}: {refused:?}");
        let read = super::get(&engine, "k", holdfast_engine_api::api::Wanted::Whole).await.unwrap();
        assert!(bodies.contains(&read), "{len}: a mixture");
    }
}
