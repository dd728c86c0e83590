//! Writes just after a restart, when a drive refuses every ballot below its promise ceiling.

use std::time::Duration;

use holdfast_engine_api::api::{Conditions, EtagCondition, PutObject};
use holdfast_types::{Ballot, HybridTime};

use super::{World, register};
use crate::{
    Engine, Knobs,
    drives::watch::survey,
    testing::{Cluster, body, bucket_stamp, pattern},
};

/// A cluster of 4 x 4 in which one drive of the third node has its ceiling 5 s ahead, and replies
/// after `delay`.
fn with_one_ceiling(delay: Duration) -> World {
    let world = World::new(4, 4);
    let (node, drive) = &world.drives()[8];
    let ceiling = HybridTime::from_micros(node.now().micros() + 5_000_000);
    node.with_drive(*drive, |it| it.promise_all(Ballot::ceiling(1, ceiling)));
    node.set_delay(*drive, delay);
    world
}

/// The refusal arrives before the acknowledgement, or after it.
#[tokio::test(start_paused = true)]
async fn a_write_that_one_drive_refused_survives_the_next_node_stopping() {
    for size in [300_000, 3 << 20, 9 << 20] {
        for delay in [0, 50].map(Duration::from_millis) {
            for if_none_match in [None, Some(EtagCondition::Any)] {
                let case = format!("{size} bytes, {delay:?}, {if_none_match:?}");
                let world = with_one_ceiling(delay);
                let bytes = pattern(1, size);
                let conditions = Conditions { if_none_match, ..Conditions::default() };
                let put = PutObject { key: "k".into(), conditions, ..PutObject::default() };
                let objects = &world.engine.store.objects;
                objects.put_under(bucket_stamp(), put, body(bytes.clone())).await.expect(&case);
                world.nodes[3].set_all_down(true);
                world.settle().await;
                assert!(world.get("k").await.expect(&case) == bytes, "{case}");
                for (node, drive) in &world.drives()[..12] {
                    assert_eq!(node.with_drive(*drive, |it| it.upload_count()), 0, "{case}");
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_refusal_teaches_the_writer_the_ceiling() {
    let world = with_one_ceiling(Duration::ZERO);
    world.put("first", &pattern(1, 100)).await.unwrap();
    // An empty object has no shards, so it reaches the drive by Accept or not at all.
    world.put("second", &pattern(2, 0)).await.unwrap();
    let (node, drive) = &world.drives()[8];
    assert_eq!(node.with_drive(*drive, |it| it.state(&register("second")).registers.len()), 1);
}

/// The previous write is ahead of the clock, and the first node has missed it. The writer does not
/// know yet that the last node has stopped.
#[tokio::test(start_paused = true)]
async fn a_lone_overwrite_succeeds_between_quick_restarts() {
    let put = async |engine: &Engine, seed| {
        let put = PutObject { key: "k".into(), ..PutObject::default() };
        engine.store.objects.put_under(bucket_stamp(), put, body(pattern(seed, 100))).await
    };
    for (nodes, drives) in [(3, 1), (3, 2), (4, 1), (4, 4)] {
        let cluster = Cluster::new(nodes, drives);
        let knobs = Knobs { background: false, ..Knobs::default() };
        let [previous, writer] = [1, 2].map(|seed| cluster.engine(None, seed, knobs.clone()));
        let ceiling = HybridTime::from_micros(cluster.nodes[0].now().micros() + 5_000_000);
        previous.sets().first().draw_above(ceiling);
        cluster.nodes[0].set_all_down(true);
        put(&previous, 1).await.unwrap();
        cluster.nodes[0].set_all_down(false);

        let set = &writer.sets().first().drives;
        let notices_restart = async || {
            survey(set);
            tokio::time::sleep(Duration::from_secs(1)).await;
            set.restarts.is_recent()
        };
        assert!(!notices_restart().await);
        for node in &cluster.nodes[..2] {
            node.drives().into_iter().for_each(|drive| node.restart(drive));
        }
        assert!(notices_restart().await);
        cluster.nodes[nodes - 1].set_all_down(true);
        put(&writer, 2).await.unwrap_or_else(|error| panic!("{nodes}x{drives}: {error}"));

        tokio::time::sleep(Duration::from_secs(20)).await;
        assert!(!notices_restart().await, "writes take one round again");
    }
}

/// Drives keep at most 65 unsettled entries of a key, and the resolver is not running.
#[tokio::test(start_paused = true)]
async fn a_key_whose_writers_died_before_settling_can_be_written_at_once() {
    for is_conditional in [false, true] {
        let world = World::new(4, 1);
        let lose_settles = |loses| {
            for (node, drive) in world.drives() {
                node.with_drive(drive, |it| it.loses_settles = loses);
            }
        };
        lose_settles(true);
        for seed in 0..65 {
            world.put("k", &pattern(seed, 100)).await.unwrap();
        }
        world.settle().await;
        lose_settles(false);
        let bytes = pattern(99, 100);
        let if_match = is_conditional.then_some(EtagCondition::Any);
        let conditions = Conditions { if_match, ..Conditions::default() };
        let put = PutObject { key: "k".into(), conditions, ..PutObject::default() };
        let objects = &world.engine.store.objects;
        objects.put_under(bucket_stamp(), put, body(bytes.clone())).await.unwrap();
        assert_eq!(world.get("k").await.unwrap(), bytes);
    }
}
