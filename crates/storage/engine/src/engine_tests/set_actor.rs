//! The actor of a set: what reaches its mailbox, its batches, its repair schedule and its end.

use std::time::Duration;

use futures::future::join_all;
use holdfast_engine_api::StoreError;
use holdfast_types::NodeIndex;

use crate::{
    Knobs, task,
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
    drives.report_stuck([3].into_iter(), "a test says so");
    assert!(join_all((0..20).map(|_| drives.writable())).await.iter().all(Result::is_ok));
    assert_eq!((drives.health.down_count(), drives.reports_sent()), (1, 1));
}

fn accepts(world: &World) -> u64 {
    let of_drives = world.drives().into_iter();
    of_drives.map(|(node, drive)| node.with_drive(drive, |drive| drive.accepts)).sum()
}

/// Runs `work` and returns how long after its start a drive first counted as stuck, if one did.
async fn first_stuck(world: &World, work: impl Future) -> Option<Duration> {
    let health = &world.engine.sets().first().drives.health;
    let begun = task::after(Duration::ZERO);
    let mut found = None;
    let watch = async {
        while begun.elapsed() < Duration::from_secs(9) {
            tokio::time::sleep(Duration::from_millis(10)).await;
            if (0..16).any(|slot| health.is_stuck(slot)) {
                found.get_or_insert(begun.elapsed());
            }
        }
    };
    futures::future::join(work, watch).await;
    found
}

/// This node sees no reply at all for 7 s, because the drives are busy with the work of others.
#[tokio::test(start_paused = true)]
async fn a_drive_that_works_for_other_nodes_is_not_stuck_and_gets_no_retries() {
    let world = World::new(4, 4);
    for (node, drive) in world.drives() {
        node.set_queue(drive, Duration::from_secs(7));
    }
    let delete = async { world.delete("key").await.unwrap() };
    assert_eq!(first_stuck(&world, Box::pin(delete)).await, None);
    assert_eq!(accepts(&world), 16);
}

/// A node that lacks CPU time is slow with its facts too, and sends nothing for seconds.
#[tokio::test(start_paused = true)]
async fn the_drives_of_a_starved_node_are_not_stuck() {
    let world = World::new(4, 4);
    let node = &world.nodes[3];
    let delay = |millis| {
        let delay = Duration::from_millis(millis);
        node.drives().into_iter().for_each(|drive| node.set_delay(drive, delay));
    };
    let writes = async {
        for (millis, is_heard) in [(600, true), (2_000, false), (5_000, true)] {
            delay(millis);
            node.set_busy(is_heard);
            put_keys(&world, 1).await;
            tokio::time::sleep(Duration::from_millis(millis.min(2_000))).await;
        }
    };
    assert_eq!(first_stuck(&world, Box::pin(writes)).await, None);

    delay(0);
    tokio::time::sleep(Duration::from_secs(6)).await;
    node.set_busy(false);
    delay(1_800_000);
    let found = first_stuck(&world, Box::pin(put_keys(&world, 1))).await;
    assert!(found.is_some_and(|after| after < Duration::from_millis(3_100)), "{found:?}");
}

/// The first health checks wait for the lock until their deadline. The node fails later ones.
#[tokio::test(start_paused = true)]
async fn a_drive_whose_lock_hangs_is_stuck_after_three_seconds() {
    let world = World::new(4, 4);
    let node = &world.nodes[1];
    let drive = node.drives()[0];
    node.set_delay(drive, Duration::from_secs(1800));
    let write = async {
        let fail_checks = async {
            tokio::time::sleep(Duration::from_millis(2_900)).await;
            node.set_delay(drive, Duration::ZERO);
            node.drop_answers(drive, usize::MAX);
        };
        futures::future::join(put_keys(&world, 1), fail_checks).await;
    };
    let found = first_stuck(&world, Box::pin(write)).await.expect("it hangs");
    assert!((3_000..3_100).contains(&found.as_millis()), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn a_hung_drive_is_stuck_after_three_seconds() {
    let world = World::new(4, 4);
    let drive = world.nodes[1].drives()[0];
    world.nodes[1].set_delay(drive, Duration::from_secs(3600));
    let found = first_stuck(&world, Box::pin(put_keys(&world, 1))).await.expect("it hangs");
    assert!((3_000..3_100).contains(&found.as_millis()), "{found:?}");
    assert_eq!(world.engine.sets().first().drives.health.down_count(), 1);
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
async fn settles_share_one_request_for_each_drive() {
    let cluster = Cluster::new(4, 4);
    let engine = cluster.engine(None, 1, Knobs { background: false, ..Knobs::default() });
    let world = World { engine, nodes: cluster.nodes.clone() };
    let node = &world.nodes[0];
    let requests = || node.with_drive(node.drives()[0], |drive| drive.requests);
    put_keys(&world, 300).await;
    let before = requests();
    world.settle().await;
    assert_eq!(requests() - before, 2);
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
