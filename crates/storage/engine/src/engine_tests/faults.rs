//! Writes while drives are offline, full, hung or restarting.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_engine_api::{ObjectMeta, StoreError, api::PutObject};
use holdfast_register::Candidate;
use holdfast_types::{SetIndex, VersionId};

use super::{World, register};
use crate::{
    body::data::Data,
    set::draft::{Draft, DraftDecision},
    testing::{body_from, bucket_stamp, pattern},
};

const SIZES: [usize; 3] = [10_240, 200_000, 2 << 20];

/// Below quorum, the error names the set, the required and available counts, and the offline
/// drives.
#[tokio::test(start_paused = true)]
async fn below_quorum_the_error_names_set_and_drives() {
    let world = World::new(4, 1);
    world.nodes[1].set_all_down(true);
    world.nodes[2].set_all_down(true);
    // The first write discovers the offline drives, and its outcome is unknown.
    let _ = world.put("k", &pattern(1, 100)).await;
    let error = world.put("k", &pattern(1, 100)).await.unwrap_err();
    let StoreError::BelowQuorum { set, need, have, detail } = error else { panic!("{error}") };
    assert_eq!((set, need, have), (SetIndex(0), 3, 2));
    assert!(detail.contains("http://node2:9000/mnt/drive1"), "{detail}");
    assert!(detail.contains("http://node3:9000/mnt/drive1"), "{detail}");
}

/// With any one node of 4 x 4 offline, the writes after the first succeed with narrow bodies, and
/// every acknowledged object can be read.
#[tokio::test(start_paused = true)]
async fn writes_go_on_without_any_one_node() {
    for away in 0..4 {
        let world = World::new(4, 4);
        for size in SIZES {
            world.put(&format!("before/{size}"), &pattern(1, size)).await.unwrap();
        }
        world.nodes[away].set_all_down(true);
        let _ = world.put("finds out", &pattern(1, 10)).await;
        for size in SIZES {
            world.put(&format!("after/{size}"), &pattern(2, size)).await.unwrap();
            assert!(world.get(&format!("after/{size}")).await.unwrap() == pattern(2, size));
            assert!(world.get(&format!("before/{size}")).await.unwrap() == pattern(1, size));
        }
    }
}

/// Each drive of 4 x 1 in turn is offline, hangs or loses its replies. The write ends in time,
/// succeeds at the latest on its first retry, and can be read back.
#[tokio::test(start_paused = true)]
async fn any_single_drive_may_be_lost_during_a_write() {
    for size in SIZES {
        for at in 0..4 {
            for fault in 0..3 {
                let world = World::new(4, 1);
                let (node, drive) = world.drives()[at].clone();
                match fault {
                    0 => node.set_down(drive, true),
                    1 => node.set_delay(drive, Duration::from_secs(3600)),
                    _ => node.drop_answers(drive, usize::MAX),
                }
                let bytes = pattern(7, size);
                let begun = crate::task::after(Duration::ZERO);
                let put = world.put("k", &bytes).await;
                assert!(begun.elapsed() < Duration::from_secs(40), "never hangs");
                if let Err(error) = &put {
                    assert!(
                        matches!(
                            error,
                            StoreError::Unknown { .. } | StoreError::BelowQuorum { .. }
                        ),
                        "{error}"
                    );
                }
                // A client retries after a 503, and the retry succeeds.
                if put.is_err() {
                    world.put("k", &bytes).await.unwrap();
                }
                assert!(world.get("k").await.unwrap() == bytes, "{size} {at} {fault}");
            }
        }
    }
}

/// The ways in which a node fails during writes.
#[derive(Clone, Copy, Debug)]
enum Vanishing {
    /// The node refuses connections.
    Refuses,
    /// The node executes its requests, but the replies are lost.
    LosesAnswers,
    /// The node receives requests and never replies.
    Hangs,
}

impl Vanishing {
    fn apply(self, world: &World, node: usize) {
        let node = &world.nodes[node];
        for drive in node.drives() {
            match self {
                Self::Refuses => node.set_down(drive, true),
                Self::LosesAnswers => node.drop_answers(drive, usize::MAX),
                Self::Hangs => node.set_delay(drive, Duration::from_secs(3600)),
            }
        }
    }
}

/// One node of 4 x 4 fails unnoticed before 32 concurrent PUTs, and none of them gets a 503,
/// because their bodies are still in memory.
///
/// A body between 16 KiB and 12 shards of 64 KiB is chosen by the 12 remaining drives, but needs a
/// 13th holder to be acknowledged, so it must be encoded again.
#[tokio::test(start_paused = true)]
async fn a_node_that_vanishes_costs_no_write_its_answer() {
    let mut refusals = 0;
    for vanishing in [Vanishing::Refuses, Vanishing::LosesAnswers, Vanishing::Hangs] {
        for size in [10_240, 200_000, 700_000] {
            let world = World::new(4, 4);
            vanishing.apply(&world, 3);
            let begun = crate::task::after(Duration::ZERO);
            let bytes = pattern(9, size);
            let keys: Vec<String> = (0..32).map(|at| format!("k/{at}")).collect();
            let puts = keys.iter().map(|key| world.put(key, &bytes));
            let answers = futures::future::join_all(puts).await;
            let refused = answers.iter().filter(|answer| answer.is_err()).count();
            let took = begun.elapsed();
            println!("{vanishing:?} {size}: {refused} of 32 answered 503 after {took:?}");
            refusals += refused;
            let written = keys.iter().zip(answers).filter(|(_, answer)| answer.is_ok());
            for (key, _) in written {
                assert!(world.get(key).await.unwrap() == bytes, "{vanishing:?} {size} {key}");
            }
            assert!(took < Duration::from_secs(12), "{vanishing:?} {size}: {took:?}");
        }
    }
    assert_eq!(refusals, 0);
}

/// A node fails between the evaluation of a condition and the Accepts. The write is encoded again
/// with fewer data shards, without evaluating the condition again, which its own first attempt
/// would now fail. A second create does fail.
#[tokio::test(start_paused = true)]
async fn a_node_that_vanishes_costs_no_conditional_write_its_answer() {
    for vanishing in [Vanishing::Refuses, Vanishing::LosesAnswers, Vanishing::Hangs] {
        let world = World::new(4, 4);
        let (key, bytes) = (register("k"), pattern(9, 200_000));
        let set = world.engine.sets().of(&key);
        let meta = ObjectMeta { size: 200_000, ..ObjectMeta::default() };
        let first = world.engine.sets().draw_operation();
        let mut decided = 0;
        let mut create = |held: Option<&Candidate>| {
            decided += 1;
            if decided == 1 {
                vanishing.apply(&world, 3);
            }
            if held.is_some() {
                return Err(StoreError::PreconditionFailed { condition: "If-None-Match" });
            }
            let draft = Draft::record(first, meta.to_bytes());
            Ok(DraftDecision::Write(draft.with_data(Data::Inline(bytes.clone())), ()))
        };
        let (scope, version) = (bucket_stamp(), VersionId::NULL);
        let created = set.update(scope, key.clone(), version, &mut create).await;
        assert!(created.is_ok(), "{vanishing:?}: {created:?}");
        let again = set.update(scope, key.clone(), version, &mut create).await;
        assert!(
            matches!(again, Err(StoreError::PreconditionFailed { .. })),
            "{vanishing:?}: {again:?}"
        );
        assert_eq!(decided, 2, "{vanishing:?}");
        assert_ne!(world.operation("k").await, first, "{vanishing:?}: the first shape cannot do");
        assert!(world.get("k").await.unwrap() == bytes, "{vanishing:?}");
    }
}

/// A write that 12 of 16 drives accepted is encoded again. Once the new entry is settled, the
/// drives have freed the shards of the first encoding.
#[tokio::test(start_paused = true)]
async fn the_first_shape_of_a_write_is_dropped_with_its_bytes() {
    let world = World::new(4, 4);
    Vanishing::Refuses.apply(&world, 3);
    world.put("k", &pattern(1, 200_000)).await.unwrap();
    world.settle().await;
    let operation = world.operation("k").await;
    for (node, drive) in &world.drives()[..12] {
        node.with_drive(*drive, |d| {
            assert!(d.has_shard(operation));
            assert_eq!(d.shard_count(), 1, "the bytes of the first shape are gone");
        });
    }
}

/// Drives restart one after another between a write and a read, which returns the written bytes.
#[tokio::test(start_paused = true)]
async fn restarts_lose_nothing() {
    let world = World::new(4, 1);
    for round in 0..8_usize {
        let bytes = pattern(round as u64, 50_000 + round);
        world.put("k", &bytes).await.unwrap();
        let (node, drive) = world.drives()[round % 4].clone();
        node.restart(drive);
        assert!(world.get("k").await.unwrap() == bytes);
    }
}

/// When every drive hangs, requests fail by their deadlines.
#[tokio::test(start_paused = true)]
async fn requests_end_by_their_deadlines_when_everything_hangs() {
    let world = World::new(4, 1);
    world.put("k", &pattern(1, 100)).await.unwrap();
    for (node, drive) in world.drives() {
        node.set_delay(drive, Duration::from_secs(100_000));
    }
    let begun = crate::task::after(Duration::ZERO);
    assert!(world.put("k", &pattern(2, 100)).await.is_err());
    assert!(world.get("k").await.is_err());
    assert!(begun.elapsed() < Duration::from_secs(90), "{:?}", begun.elapsed());
}

/// A write succeeds beside one full drive, and fails with `Full` when all drives are full.
#[tokio::test(start_paused = true)]
async fn full_drives_are_named() {
    let world = World::new(4, 4);
    let drives = world.drives();
    drives[0].0.set_full(drives[0].1, true);
    world.put("k", &Bytes::from_static(b"abc")).await.unwrap();
    for (node, drive) in &drives {
        node.set_full(*drive, true);
    }
    for body in [Bytes::from_static(b"abc"), pattern(1, 3 << 20)] {
        let error = world.put("k", &body).await.unwrap_err();
        assert!(matches!(error, StoreError::Full { .. }), "{error:?}");
    }
}

/// Acknowledged writes that still wait for a hung node stay within the limits on their number and
/// bytes. During 2,000 PUTs no client waits for that node, and the memory is released in the end.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_hung_node_holds_bounded_room() {
    let knobs = crate::Knobs {
        background: false,
        stragglers_max: 50,
        straggler_bytes_max: 200_000,
        ..crate::Knobs::default()
    };
    let (engine, nodes) = crate::testing::cluster_with(4, 4, knobs);
    let world = World { engine, nodes };
    Vanishing::Hangs.apply(&world, 3);
    let mut most = crate::body::admission::Stragglers::default();
    for at in 0..100 {
        let keys: Vec<String> = (0..20).map(|n| format!("{at}/{n}")).collect();
        let body = pattern(at, 10_240);
        let puts = keys.iter().map(|key| world.put(key, &body));
        let begun = crate::task::after(Duration::ZERO);
        for put in futures::future::join_all(puts).await {
            put.unwrap();
        }
        assert!(begun.elapsed() < Duration::from_millis(100), "no client waits for it");
        let load = world.engine.stragglers();
        most.writes = most.writes.max(load.writes);
        most.bytes = most.bytes.max(load.bytes);
    }
    println!("{most:?}");
    assert!(most.writes >= 20 && most.writes <= 50 && most.bytes <= 200_000);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(world.engine.stragglers(), crate::body::admission::Stragglers::default());
}

/// Four drives are offline when a body begins and return before it ends. The object can be read,
/// whether or not its length was announced.
///
/// Regression: a body of 600 KiB was too large for inline shards without those drives, so it was
/// streamed, but at the width of the whole set. Its geometry then looked inline, and it could not
/// be read although every drive had its shard.
#[tokio::test(start_paused = true)]
async fn what_is_streamed_is_not_taken_for_inline() {
    use holdfast_drive_api::{DriveError, DriveReply};
    use holdfast_types::{DriveId, ErrorClass};
    let bytes = pattern(3, 600 << 10);
    for length in [Some(bytes.len() as u64), None] {
        let world = World::new(4, 4);
        let set = world.engine.sets().of(&super::register("k"));
        let down: Vec<usize> = (0..4).collect();
        let away = Err(DriveError::failed(DriveId(1), ErrorClass::Unavailable, "away"));
        down.iter().for_each(|slot| assert!(set.drives.learn(*slot, &away)));
        set.drives.flush_reports().await;
        assert_eq!(set.drives.health.down_count(), 4);
        let (shared, first, rest) =
            (set.drives.clone(), bytes.slice(..530_000), bytes.slice(530_000..));
        let back = async move {
            down.iter().for_each(|slot| assert!(shared.learn(*slot, &Ok(DriveReply::Done))));
            shared.flush_reports().await;
            Ok(first)
        };
        let body = stream::once(back).chain(stream::once(async { Ok(rest) }));
        let put = PutObject { key: "k".into(), length, ..PutObject::default() };
        let put = world.engine.store.objects.put_under(bucket_stamp(), put, body_from(body)).await;
        put.expect("all drives are there");
        assert!(world.get("k").await.expect("it was acknowledged") == bytes, "{length:?}");
    }
}
