//! The actor of a set: what reaches its mailbox, its batches, its repair schedule and its end.

use std::time::Duration;

use futures::future::join_all;
use holdfast_types::NodeIndex;

use crate::{
    Knobs, StoreError,
    testing::{Cluster, pattern},
};

use super::World;

fn node_calls(world: &World) -> u64 {
    world.nodes.iter().map(|node| node.calls()).sum()
}

async fn put_keys(world: &World, count: usize) -> Vec<String> {
    let keys: Vec<String> = (0..count).map(|key| format!("key{key}")).collect();
    for key in &keys {
        world.put(key, &pattern(1, 1000)).await.unwrap();
    }
    keys
}

#[tokio::test(start_paused = true)]
async fn only_changes_of_health_reach_the_actor() {
    let world = World::new(4, 4);
    let drives = &world.engine.sets().first().drives;
    let large = pattern(2, 3 << 20);
    world.put("large", &large).await.unwrap();
    for key in put_keys(&world, 50).await {
        world.get(&key).await.unwrap();
    }
    assert!(world.get("large").await.unwrap() == large);
    assert_eq!(drives.reports_sent(), 0);

    world.nodes[3].set_all_down(true);
    world.put("first", &large).await.unwrap();
    assert_eq!(drives.health.down_count(), 4, "the request waited for its own reports");
    let reports = drives.reports_sent();
    for key in put_keys(&world, 50).await {
        world.get(&key).await.unwrap();
    }
    assert_eq!(drives.reports_sent(), reports);

    world.nodes[3].set_all_down(false);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(drives.health.down_count(), 0, "the actor probes without any request");
}

#[tokio::test(start_paused = true)]
async fn writers_that_wait_for_a_report_add_no_reports() {
    let world = World::new(4, 4);
    let drives = &world.engine.sets().first().drives;
    drives.take_for_stuck([3].into_iter(), "a test says so");
    assert!(join_all((0..20).map(|_| drives.writable())).await.iter().all(Result::is_ok));
    assert_eq!((drives.health.down_count(), drives.reports_sent()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn settles_of_many_writes_share_one_message_for_each_node() {
    let world = World::new(4, 4);
    put_keys(&world, 50).await;
    let before = node_calls(&world);
    world.settle().await;
    assert_eq!((before, node_calls(&world) - before), (50 * 4, 4));
}

#[tokio::test(start_paused = true)]
async fn concurrent_deletes_share_messages() {
    let world = World::new(4, 4);
    let keys = put_keys(&world, 200).await;
    world.settle().await;
    for (node, drive) in world.drives() {
        node.set_delay(drive, Duration::from_millis(2));
    }
    let before = node_calls(&world);
    for deleted in join_all(keys.iter().map(|key| world.delete(key))).await {
        deleted.unwrap();
    }
    // One by one they take 800 messages.
    let calls = node_calls(&world) - before;
    assert!(calls <= 100, "{calls} messages");
    for key in &keys {
        assert!(matches!(world.get(key).await, Err(StoreError::NoSuchKey { .. })), "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_delete_of_a_batch_gets_its_own_error() {
    let world = World::new(4, 1);
    let keys = put_keys(&world, 40).await;
    world.nodes[2..].iter().for_each(|node| node.set_all_down(true));
    for deleted in join_all(keys.iter().map(|key| world.delete(key))).await {
        let error = deleted.unwrap_err();
        let is_expected =
            matches!(error, StoreError::BelowQuorum { .. } | StoreError::Unknown { .. });
        assert!(is_expected, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_set_heals_on_its_own_schedule_and_actors_end_with_the_engine() {
    let cluster = Cluster::with_sets(4, 2, 2);
    let engine = cluster.engine(Some(NodeIndex(0)), 1, Knobs::default());
    let world = World { engine, nodes: cluster.nodes.clone() };
    world.nodes[3].set_all_down(true);
    put_keys(&world, 20).await;
    world.nodes[3].set_all_down(false);
    tokio::time::sleep(Duration::from_secs(20)).await;
    let statuses = world.engine.workers.statuses();
    let names: Vec<_> = statuses.iter().map(|status| status.name).collect();
    assert_eq!(names, ["healer", "purger", "resolver"]);
    assert_eq!((statuses[0].done, statuses[0].left), (20, 0));
    assert!(world.engine.sets().all().iter().all(|set| set.drives.healed_micros().is_some()));

    let sets: Vec<_> = world
        .engine
        .sets()
        .all()
        .iter()
        .map(|set| std::sync::Arc::downgrade(&set.drives))
        .collect();
    drop(world);
    tokio::time::sleep(Duration::from_secs(24 * 3600)).await;
    assert!(sets.iter().all(|set| set.upgrade().is_none()));
    assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
}
