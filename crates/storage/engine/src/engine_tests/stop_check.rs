//! The check before a node stops waits for repairs, but only while waiting helps.

use std::time::Duration;

use holdfast_drive_api::node::Node;
use tokio::time::sleep;

use super::World;
use crate::testing::pattern;

/// Writes an object that the last drive misses.
async fn miss(world: &World, key: &str) {
    let (node, drive) = &world.drives()[3];
    node.set_down(*drive, true);
    world.put(key, &pattern(1, 100)).await.unwrap();
    world.settle().await;
    node.set_down(*drive, false);
}

/// The size of each backlog that `node` waits for after `seconds`, and whether it has stalled.
async fn awaited(world: &World, node: usize, seconds: u64) -> Vec<(u64, bool)> {
    sleep(Duration::from_secs(seconds)).await;
    let pending = world.engine.overview.repairs_before_stop(world.nodes[node].name()).await;
    pending.iter().map(|it| (it.repairs, it.stalled)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_until_the_online_drives_of_other_nodes_are_healed() {
    let world = World::new(4, 1);
    miss(&world, "a").await;
    assert_eq!(awaited(&world, 0, 2).await, [(1, false)]);
    assert_eq!(awaited(&world, 3, 0).await, [], "the node's own drive");
    world.nodes[3].set_all_down(true);
    assert_eq!(awaited(&world, 0, 2).await, [], "an offline drive");
    world.nodes[3].set_all_down(false);
    assert_eq!(awaited(&world, 0, 2).await, [(1, false)]);
    world.engine.workers.heal_now().await;
    assert_eq!(awaited(&world, 0, 2).await, []);
    miss(&world, "b").await;
    assert_eq!(awaited(&world, 0, 70).await, [(1, false)], "a new backlog gets its own time");
}

#[tokio::test(start_paused = true)]
async fn the_records_of_an_offline_drive_do_not_hide_other_repairs() {
    let world = World::new(6, 1);
    world.nodes[5].set_all_down(true);
    for key in 0..300 {
        world.put(&key.to_string(), &pattern(1, 0)).await.unwrap();
    }
    miss(&world, "z").await;
    assert_eq!(awaited(&world, 0, 2).await, [(1, false)]);
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_only_while_the_backlog_shrinks() {
    let world = World::new(4, 1);
    miss(&world, "a").await;
    miss(&world, "b").await;
    assert_eq!(awaited(&world, 0, 2).await, [(2, false)]);
    sleep(Duration::from_secs(2)).await;
    world.delete("a").await.unwrap();
    assert_eq!(awaited(&world, 0, 70).await, [(1, false)]);
    // Under steady load, new repairs take the place of those that have finished.
    for (key, stalled) in [("c", false), ("d", false), ("e", true)] {
        world.engine.workers.heal_now().await;
        miss(&world, key).await;
        assert_eq!(awaited(&world, 0, 25).await, [(1, stalled)]);
    }
    assert_eq!(awaited(&world, 0, 600).await, [(1, false)], "a later check waits again");
}
