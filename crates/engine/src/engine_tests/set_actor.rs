//! The actor of a set: what reaches its mailbox, its batches, its repair schedule and its end.

use std::time::Duration;

use futures::future::join_all;
use holdfast_drive_api::DriveRequest;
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

/// The drive in slot 0 replies to one request after 2 s, and never to `request`, which is sent
/// after 0.1 s. Returns whether it is stuck after 2.7, 4 and 5.3 s.
async fn stuck_behind_a_late_reply(world: &World, request: impl Future) -> Vec<bool> {
    let drives = &world.engine.sets().first().drives;
    let slot = drives.slot(0);
    let node = &world.nodes[slot.node.get()];
    node.set_delay(slot.drive, Duration::from_secs(2));
    let late = drives.ask_slots(vec![(0, DriveRequest::Usage(Vec::new()))]);
    let unanswered = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        node.set_delay(slot.drive, Duration::from_secs(3600));
        request.await;
    };
    let is_stuck_after = |millis| async move {
        tokio::time::sleep(Duration::from_millis(millis)).await;
        drives.health.is_stuck(0)
    };
    let seen = join_all([2700, 4000, 5300].map(is_stuck_after));
    futures::future::join3(late, unanswered, seen).await.2
}

#[tokio::test(start_paused = true)]
async fn a_busy_drive_is_stuck_only_when_its_progress_stops() {
    let world = World::new(4, 4);
    let drives = &world.engine.sets().first().drives;
    let request = drives.ask_slots(vec![(0, DriveRequest::Usage(Vec::new()))]);
    assert_eq!(stuck_behind_a_late_reply(&world, request).await, [false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn a_late_reply_from_memory_does_not_excuse_a_stuck_write() {
    let world = World::new(4, 4);
    let write = Box::pin(put_keys(&world, 1));
    assert_eq!(stuck_behind_a_late_reply(&world, write).await, [false, true, true]);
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
    // The other nodes run no engine, so this one takes their work over.
    tokio::time::sleep(Duration::from_secs(60)).await;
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
