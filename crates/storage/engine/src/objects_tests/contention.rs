//! Clients at four nodes count up one object with `If-Match`, as the writers of a table or a lock
//! do. Times are those of the paused clock, so they do not depend on the machine.

use std::{sync::Arc, time::Duration};

use futures::{TryStreamExt, future::join_all};
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{Conditions, EtagCondition, GetObject, PutObject},
};
use holdfast_types::{HybridTime, NodeIndex, seam::Clock};
use tokio::time::{Instant, sleep};

use super::{
    body,
    hot_key::{four_engines, with_jitter},
    put_object, quiet,
    versions::{KEY, set_versioning},
};
use crate::Engine;

async fn read_counter(engine: &Engine) -> (usize, String) {
    let get = GetObject { bucket: "b".to_owned(), key: KEY, ..GetObject::default() };
    let read = engine.store.get_object(get).await.unwrap();
    let bytes = read.body.try_collect::<Vec<_>>().await.unwrap().concat();
    (String::from_utf8(bytes).unwrap().parse().unwrap(), read.info.meta.etag)
}

/// Tries once to add 1. Returns the result of the PUT, and how long it took.
async fn increment(engine: &Engine) -> (Result<(), StoreError>, Duration) {
    let (count, etag) = read_counter(engine).await;
    let if_match = Some(EtagCondition::Tags(vec![etag]));
    let conditions = Conditions { if_match, ..Conditions::default() };
    let put = PutObject { bucket: "b".to_owned(), key: KEY, conditions, ..PutObject::default() };
    let began = Instant::now();
    let result = engine.store.put_object(put, body((count + 1).to_string().into())).await;
    (result.map(drop), began.elapsed())
}

/// A clock that is ahead of another one.
struct FastClock(Arc<dyn Clock>, Duration);

impl Clock for FastClock {
    fn wall_micros(&self) -> u64 {
        self.0.wall_micros() + self.1.as_micros() as u64
    }

    fn monotonic_micros(&self) -> u64 {
        self.0.monotonic_micros()
    }
}

/// Runs the race while the clock of the first node is ahead by `skew`.
async fn race(is_versioned: bool, skew: Duration) {
    let (mut cluster, mut engines) = four_engines().await;
    cluster.clock = Arc::new(FastClock(cluster.clock.clone(), skew));
    engines[0] = cluster.engine(Some(NodeIndex(0)), 9, quiet());
    if is_versioned {
        set_versioning(&engines[0], "Enabled").await.unwrap();
    }
    put_object(&engines[0], "k", "0".into(), None).await.unwrap();
    // After a start, the drives' memory is incomplete for as long as clocks may differ.
    sleep(Duration::from_secs(30)).await;
    let client = async |client: usize| {
        let mut results = Vec::new();
        for _ in 0..150 {
            results.push(increment(&engines[client % engines.len()]).await);
        }
        results
    };
    let began = Instant::now();
    let results = with_jitter(&cluster, join_all((0..8).map(client))).await;
    let (answered, unclear): (Vec<_>, Vec<_>) = results
        .into_iter()
        .flatten()
        .partition(|it| matches!(it.0, Ok(()) | Err(StoreError::PreconditionFailed { .. })));
    // Two versions that were both interrupted can be adopted one after the other, and then only the
    // first is known to have met its condition. The manual names that rare 503.
    assert!(unclear.len() <= usize::from(is_versioned), "{unclear:?}");
    let mut times: Vec<Duration> = answered.iter().map(|it| it.1).collect();
    times.sort();
    let median = times[times.len() / 2];
    let slowest = times[times.len() - 1];
    let won = answered.iter().filter(|it| it.0.is_ok()).count();
    println!("{won} won in {:?}, median {median:?}, slowest {slowest:?}", began.elapsed());
    assert!(slowest < 20 * median + 4 * skew, "median {median:?}, slowest {slowest:?}");
    let ballot = engines[1].sets().first().draw_above(HybridTime(0)).ballot;
    let ahead = ballot.time.micros().saturating_sub(cluster.clock.wall_micros());
    assert!(ahead < 600_000, "turns have led the ballots {ahead} us ahead of the fastest clock");
    let count = read_counter(&engines[0]).await.0;
    assert!((won..=won + unclear.len()).contains(&count), "{won} successes made {count}");
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn no_conditional_writer_of_a_hot_key_starves() {
    race(false, Duration::ZERO).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn no_conditional_writer_of_a_hot_versioned_key_starves() {
    race(true, Duration::ZERO).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_node_with_a_fast_clock_starves_no_conditional_writer() {
    for is_versioned in [false, true] {
        race(is_versioned, Duration::from_millis(400)).await;
    }
}
