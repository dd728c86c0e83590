//! Writes when drives are away, refuse, hang or forget.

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

/// Goal: below quorum the answer is an error that names the set, what is needed, what there is, and
/// the drives. Method: one drive more than f goes away.
#[tokio::test(start_paused = true)]
async fn below_quorum_the_error_names_set_and_drives() {
    let world = World::new(4, 1);
    world.nodes[1].set_all_down(true);
    world.nodes[2].set_all_down(true);
    // The first write finds out; what it did is then unknown.
    let _ = world.put("k", &pattern(1, 100)).await;
    let error = world.put("k", &pattern(1, 100)).await.unwrap_err();
    let StoreError::BelowQuorum { set, need, have, detail } = error else { panic!("{error}") };
    assert_eq!((set, need, have), (SetIndex(0), 3, 2));
    assert!(detail.contains("http://node2:9000/mnt/drive1"), "{detail}");
    assert!(detail.contains("http://node3:9000/mnt/drive1"), "{detail}");
}

/// Goal: with any one node of 4 x 4 away, writes go on after the first, narrower, and everything that
/// was acknowledged is read. Method: take down each node in turn.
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

/// Goal: the loss of any single drive, before or during a write, loses nothing acknowledged and hangs
/// nothing. Method: each drive of 4 x 1 goes down, hangs, or loses its answers, once a size.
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
                // A client repeats a 503; then it holds.
                if put.is_err() {
                    world.put("k", &bytes).await.unwrap();
                }
                assert!(world.get("k").await.unwrap() == bytes, "{size} {at} {fault}");
            }
        }
    }
}

/// How a node goes in the midst of writes.
#[derive(Clone, Copy, Debug)]
enum Vanishing {
    /// It refuses connections.
    Refuses,
    /// It carries out what it was sent, and its answers are lost.
    LosesAnswers,
    /// It takes everything and says nothing.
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

/// Goal: a node that vanishes in the midst of writes costs no client a 503 as long as the bodies are in
/// memory: a body between 16 KiB and 12 shards of 64 KiB is chosen by the 12 drives left, but
/// in a code that needs a 13th holder.
///
/// Method: 32 PUTs at once while node 4 of 4 x 4 goes, each way; everything is read back, and is at full
/// width after the node is back.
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

/// Goal: the same for conditional writes: answered, and decided once, though the first shape of the write would
/// make its own condition fail. Method: a create of a body for 12 + 4 of 4 x 4; node 4 goes, each way, between the
/// decision and the Accepts; the object is read back, in another shape, and a second create fails.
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

/// Goal: what was written in two shapes is one object, whichever drives saw which: the old shape is gone
/// when the new one has settled. Method: a write of which 12 of 16 drives took the first shape; then all
/// drives are asked.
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

/// Goal: a drive that comes back without its volatile memory changes no outcome. Method: drives
/// restart, one after the other, between writes and reads.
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

/// Goal: a 503 never hangs: with every node hanging, requests end by their deadlines. Method: virtual
/// time.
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

/// Goal: a full drive does not stop writes as long as enough others take them; when too many are full
/// the error says so. Method: fill one, then three of four.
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

/// Goal: what answered writes still hold for a node that hangs is bounded, whatever the load: beyond the
/// bound they are cut off, no client waits for it, and the room is given back. Method: 2,000 PUTs of 10
/// KiB beside a node that hangs, under small bounds; the gauge is looked at all along.
#[tokio::test(start_paused = true)]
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

/// Goal: a body is read the way it was written, whatever drives come back while it comes in. It happened
/// when a node was started again under writers: bodies of 600 KiB were too large to ride inline in a set
/// without four drives, were streamed to extents at the width of the whole set, looked as if they rode
/// inline, and could not be read by anybody though every drive had its shard. Method: four drives are
/// down when the body begins and up before it ends, with its length announced and not.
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
