//! A set with a drive that stays offline: work must not grow with the changes that it misses.

use std::time::Duration;

use bytes::Bytes;
use holdfast_types::{DriveId, Keyspace, NodeIndex, SetIndex};
use tokio::time::sleep;

use super::{World, healing::is_whole, register};
use crate::{
    Knobs,
    testing::{MemoryDrive, bucket_stamp, cluster_with, pattern},
};

/// One node, with its background workers running.
fn with_workers(drives: usize) -> World {
    let (engine, nodes) = cluster_with(1, drives, Knobs::default());
    World { engine, nodes }
}

impl World {
    async fn set_offline(&self, at: usize, is_offline: bool) {
        let (node, drive) = &self.drives()[at];
        node.set_down(*drive, is_offline);
        self.engine.membership.set_below_quorum().await;
    }

    fn sum(&self, count: impl Fn(&mut MemoryDrive) -> u64) -> u64 {
        self.drives().iter().map(|(node, drive)| node.with_drive(*drive, &count)).sum()
    }

    async fn delete_all(&self, numbers: std::ops::Range<u32>) {
        for n in numbers {
            self.delete(&format!("q/{n:05}")).await.unwrap();
        }
        self.settle().await;
    }

    /// All live names, in pages of 4.
    async fn names(&self) -> Vec<Bytes> {
        let set = self.engine.sets().first();
        let mut names = Vec::new();
        let mut start = Some(Bytes::new());
        while let Some(from) = start {
            let page = set.scan(bucket_stamp(), Keyspace::Object, from, None, 4).await.unwrap();
            names.extend(page.entries.into_iter().map(|(key, _)| key.name));
            start = page.next;
        }
        names
    }
}

/// An idle healer lists no more records with 3,000 missed changes than with 600, still reports that
/// work is left, and starts at once when the drive returns. It used to list all every second.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn idle_work_does_not_grow_with_missed_changes() {
    let world = with_workers(4);
    world.set_offline(3, true).await;
    for span in [0..600, 600..3_000] {
        world.delete_all(span).await;
        sleep(Duration::from_secs(5)).await;
        let before = world.sum(|drive| drive.listed);
        sleep(Duration::from_secs(20)).await;
        let listed = world.sum(|drive| drive.listed) - before;
        assert!(listed <= 3 * 10 * 256, "{listed} records in 20 s");
    }
    let statuses = world.engine.workers.statuses();
    assert!(statuses.iter().any(|worker| worker.name == "healer" && worker.left > 0));
    world.set_offline(3, false).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(world.sum(|drive| drive.key_count() as u64), 4 * 3_000);
}

/// Behind 3,000 repair records for an offline drive, another drive misses a write because it is
/// full for a moment. That repair is done at once.
#[tokio::test(start_paused = true)]
async fn a_new_repair_does_not_wait_behind_the_backlog() {
    let world = with_workers(6);
    world.set_offline(5, true).await;
    world.delete_all(0..3_000).await;
    sleep(Duration::from_secs(5)).await;
    let (node, drive) = world.drives()[2].clone();
    node.set_full(drive, true);
    world.put("z", &Bytes::new()).await.unwrap();
    let holds = || !node.with_drive(drive, |held| held.state(&register("z")).registers.is_empty());
    assert!(!holds());
    node.set_full(drive, false);
    sleep(Duration::from_secs(3)).await;
    assert!(holds());
}

/// INV-LIST-3: drives send no tombstones for a list, and a drive that returns with deleted objects
/// brings none back, whichever drives are queried and whichever of them skip tombstones.
#[tokio::test(start_paused = true)]
async fn deleted_objects_stay_out_of_lists_when_a_stale_drive_returns() {
    let world = World::new(1, 4);
    for n in 0..60 {
        world.put(&format!("q/{n:05}"), &pattern(1, 10)).await.unwrap();
    }
    world.settle().await;
    world.set_offline(3, true).await;
    world.delete_all(0..20).await;
    world.delete_all(21..500).await;
    world.put("q/00040", &pattern(2, 10)).await.unwrap();
    world.put("z", &pattern(2, 10)).await.unwrap();
    world.settle().await;
    let live = ["q/00020", "q/00040", "z"];
    assert_eq!(world.names().await, live);
    assert_eq!(world.sum(|drive| drive.listed), 2 * 3, "two drives, three live keys");
    world.set_offline(3, false).await;
    for (node, drive) in world.drives() {
        for _ in 0..12 {
            assert_eq!(world.names().await, live);
        }
        node.with_drive(drive, |drive| drive.ignores_hints = true);
    }
}

/// After a purge, a rebuild writes nothing to the healthy drives. It rewrites the entries below the
/// purge floor only if the new drive does not take a recheck (INV-PURGE-2).
#[tokio::test(start_paused = true)]
async fn a_rebuild_after_a_purge_leaves_healthy_drives_alone() {
    for ignores_hints in [false, true] {
        let world = World::new(4, 1);
        let sizes = [0, 10_240, 200_000];
        for size in sizes {
            world.put(&format!("k/{size}"), &pattern(3, size)).await.unwrap();
        }
        world.delete("purged").await.unwrap();
        sleep(Duration::from_secs(600)).await;
        assert_eq!(world.engine.workers.work_off(NodeIndex(0)).await.done, 1);
        let (node, old) = world.drives()[1].clone();
        let fresh = DriveId(0xf5e5);
        node.wipe(old, fresh);
        node.with_drive(fresh, |drive| drive.ignores_hints = ignores_hints);
        world.engine.membership.replace_drive(SetIndex(0), old, fresh).await.unwrap();
        world.engine.membership.admit_drive(SetIndex(0), fresh).await.unwrap();
        let (healthy, drive) = world.drives()[0].clone();
        let held = |size| {
            let key = register(&format!("k/{size}"));
            healthy.with_drive(drive, |drive| drive.state(&key).registers)
        };
        let before = sizes.map(held);
        world.engine.rebuilds.rebuild_drive(SetIndex(0), fresh).await.unwrap();
        world.settle().await;
        assert_eq!(sizes.map(held) != before, ignores_hints);
        world.engine.workers.work_off(NodeIndex(0)).await;
        for size in sizes {
            let key = format!("k/{size}");
            assert!(is_whole(&world, &key).await, "{key}");
            assert!(world.get(&key).await.unwrap() == pattern(3, size));
        }
    }
}
