//! Rebuilds of several drives at once, beside an object or a write that has too few shards.

use std::time::Duration;

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use holdfast_types::{DriveId, NodeIndex, SetIndex, view::QuarantineRow};

use super::{World, register, thin::interrupt_put};
use crate::{ReplacedDriveData, testing::pattern};

const SET: SetIndex = SetIndex(0);
const SIZE: usize = 100_000;

/// Replaces the last four of sixteen drives with blank ones, and lets them join.
async fn lose_four_drives(world: &World) -> [DriveId; 4] {
    let fresh = [1, 2, 3, 4].map(|number| DriveId(0xf5e0 + number));
    let lost: Vec<_> = world.drives().into_iter().skip(12).zip(fresh).collect();
    lost.iter().for_each(|((node, old), fresh)| node.wipe(*old, *fresh));
    let membership = &world.engine.membership;
    for ((_, old), fresh) in lost {
        membership.check_replaceable(SET, old, ReplacedDriveData::Lost).await.unwrap();
        membership.assign_slot(SET, old, fresh, ReplacedDriveData::Lost).await.unwrap();
        membership.admit_drive(SET, fresh).await.unwrap();
    }
    fresh
}

async fn rebuild(world: &World, drives: [DriveId; 4]) {
    for drive in drives {
        world.engine.rebuilds.rebuild_drive(SET, drive).await.unwrap();
    }
    world.settle().await;
}

/// The quarantine, after the healer has retried it.
async fn quarantined(world: &World) -> Vec<QuarantineRow> {
    world.engine.workers.work_off(NodeIndex(0)).await;
    world.engine.quarantine.rows()
}

/// A set of 4 x 4 with the objects `intact` and `one-bad-shard`. Nothing has noticed that one
/// drive's shard of the second is corrupt.
async fn with_bad_sector() -> World {
    let world = World::new(4, 4);
    for key in ["intact", "one-bad-shard"] {
        world.put(key, &pattern(1, 1 << 20)).await.unwrap();
    }
    world.settle().await;
    let operation = world.operation("one-bad-shard").await;
    let (node, drive) = &world.drives()[0];
    assert!(node.rot(*drive, operation));
    world
}

/// INV-MEMBER-7.
#[tokio::test(start_paused = true)]
async fn blank_drives_join_together_although_an_object_is_lost() {
    let world = with_bad_sector().await;
    world.nodes[3].set_all_down(true);
    assert!(world.get("one-bad-shard").await.is_err());
    world.settle().await;
    world.nodes[3].set_all_down(false);
    let fresh = lose_four_drives(&world).await;
    assert!(world.engine.membership.check_restorable(SET).await.is_err(), "the loss is known");
    rebuild(&world, fresh).await;
    let keys: Vec<_> = quarantined(&world).await.into_iter().map(|row| row.key).collect();
    assert_eq!(keys, ["one-bad-shard"]);
    world.nodes[1].set_all_down(true);
    assert!(world.get("intact").await.unwrap() == pattern(1, 1 << 20));
}

/// INV-MEMBER-6. One drive has missed a delete, and the healer cannot read the key because of an
/// interrupted write. Only the rebuild can give that write up, so the delete must not prevent it.
#[tokio::test(start_paused = true)]
async fn a_delete_that_cannot_be_healed_does_not_prevent_a_replacement() {
    let world = World::new(3, 1);
    world.put("k", &pattern(1, SIZE)).await.unwrap();
    world.settle().await;
    world.nodes[1].set_all_down(true);
    world.delete("k").await.unwrap();
    world.settle().await;
    world.nodes[1].set_all_down(false);
    world.settle().await;
    interrupt_put(&world, &pattern(2, SIZE), 1).await;
    let (node, old) = &world.drives()[2];
    let fresh = DriveId(0xf5e1);
    node.wipe(*old, fresh);
    world.engine.workers.work_off(NodeIndex(0)).await;
    assert!(matches!(world.get("k").await, Err(StoreError::BelowQuorum { .. })));

    let membership = &world.engine.membership;
    membership.check_restorable(SET).await.unwrap();
    membership.check_replaceable(SET, *old, ReplacedDriveData::Unread).await.unwrap();
    membership.assign_slot(SET, *old, fresh, ReplacedDriveData::Lost).await.unwrap();
    membership.admit_drive(SET, fresh).await.unwrap();
    world.engine.rebuilds.rebuild_drive(SET, fresh).await.unwrap();
    assert!(matches!(world.get("k").await, Err(StoreError::NoSuchKey { .. })));
}

/// INV-MEMBER-6. An object that was written with four drives down has 8 data shards and 4 more.
#[tokio::test(start_paused = true)]
async fn a_narrow_version_prevents_a_replacement_only_with_too_few_shards() {
    for (corrupt, is_restorable) in [(0, true), (1, false)] {
        let world = World::new(4, 4);
        world.nodes[0].set_all_down(true);
        world.put("k", &pattern(1, 1 << 20)).await.unwrap();
        world.settle().await;
        let operation = world.operation("k").await;
        for (node, drive) in &world.drives()[4..][..corrupt] {
            assert!(node.rot(*drive, operation));
        }
        world.nodes[3].set_all_down(true);
        assert_eq!(world.get("k").await.is_ok(), is_restorable);
        world.settle().await;
        world.nodes[0].set_all_down(false);
        world.settle().await;
        assert_eq!(world.engine.membership.check_restorable(SET).await.is_ok(), is_restorable);
    }
}

/// A set of 8 x 2 in which a write of `k` has reached `nodes` nodes that remain, and may have
/// reached the four drives that are returned, which are new.
async fn with_short_write(previous: Option<&Bytes>, nodes: usize) -> (World, [DriveId; 4]) {
    let world = World::new(8, 2);
    if let Some(bytes) = previous {
        world.put("k", bytes).await.unwrap();
    }
    interrupt_put(&world, &pattern(2, SIZE), nodes).await;
    let fresh = lose_four_drives(&world).await;
    (world, fresh)
}

/// INV-MEMBER-9. With the lost drives, 14 may have had the write, and 13 acknowledge it.
#[tokio::test(start_paused = true)]
async fn a_reverted_write_is_reported_until_a_command_or_an_upload() {
    for previous in [Some(pattern(1, SIZE)), None] {
        for is_uploaded_again in [false, true] {
            let (world, fresh) = with_short_write(previous.as_ref(), 5).await;
            rebuild(&world, fresh).await;
            assert!(world.get("k").await.ok() == previous);
            let rows = quarantined(&world).await;
            let [row] = &rows[..] else { panic!("{rows:?}") };
            assert_eq!((row.key.as_str(), row.good, row.need), ("k", 10, 12));
            assert!(row.reverted_write_micros.is_some());

            let restarted = World::new(1, 1);
            restarted.engine.quarantine.load(rows.clone());
            assert_eq!(restarted.engine.quarantine.rows(), rows);

            if is_uploaded_again {
                world.put("k", &pattern(2, SIZE)).await.unwrap();
            } else {
                world.engine.quarantine.restore(&row.register).await.unwrap();
            }
            assert_eq!(quarantined(&world).await, []);
        }
    }
}

/// INV-MEMBER-9.
#[tokio::test(start_paused = true)]
async fn a_write_is_reverted_only_after_its_report_is_saved() {
    let previous = pattern(1, SIZE);
    let (world, fresh) = with_short_write(Some(&previous), 5).await;
    let quarantine = &world.engine.quarantine;
    quarantine.note_saved(0);
    let error = world.engine.rebuilds.rebuild_drive(SET, fresh[0]).await.unwrap_err();
    assert!(error.contains("not saved yet"), "{error}");
    assert!(world.get("k").await.is_err());
    let save = async {
        loop {
            tokio::time::sleep(Duration::from_secs(2)).await;
            quarantine.note_saved(quarantine.changes());
        }
    };
    tokio::select! {
        biased;
        () = rebuild(&world, fresh) => {}
        () = save => {}
    }
    assert!(world.get("k").await.unwrap() == previous);
    assert_eq!(quarantined(&world).await.len(), 1);
}

/// With the lost drives, at most 12 had the write. A full drive makes the first repair fail.
#[tokio::test(start_paused = true)]
async fn a_write_that_cannot_have_been_acknowledged_is_not_reported() {
    let previous = pattern(1, SIZE);
    let (world, fresh) = with_short_write(Some(&previous), 4).await;
    world.nodes[6].set_full(fresh[0], true);
    assert!(world.engine.rebuilds.rebuild_drive(SET, fresh[0]).await.is_err());
    assert_eq!(world.engine.quarantine.rows(), []);
    world.nodes[6].set_full(fresh[0], false);
    rebuild(&world, fresh).await;
    assert_eq!(world.engine.quarantine.rows(), []);
    assert!(world.get("k").await.unwrap() == previous);
}

/// The other drives may have been rolled back after they had acknowledged the write.
#[tokio::test(start_paused = true)]
async fn the_resolver_leaves_a_short_write_for_drive_accept_to_report() {
    let world = World::new(4, 4);
    world.put("k", &pattern(1, SIZE)).await.unwrap();
    world.settle().await;
    world.engine.comparisons.set_suspended(true);
    interrupt_put(&world, &pattern(2, SIZE), 2).await;
    let (node, drive) = &world.drives()[0];
    for (is_suspended, entries) in [(true, 2), (false, 1)] {
        world.engine.comparisons.set_suspended(is_suspended);
        tokio::time::sleep(Duration::from_secs(30)).await;
        world.engine.workers.work_off(NodeIndex(0)).await;
        world.settle().await;
        let state = node.with_drive(*drive, |drive| drive.state(&register("k")));
        assert_eq!(state.registers.values().map(|it| it.entries.len()).sum::<usize>(), entries);
    }
}

/// INV-MEMBER-10.
#[tokio::test(start_paused = true)]
async fn old_files_are_needed_while_an_object_has_an_unnoticed_bad_sector() {
    let world = with_bad_sector().await;
    let fresh = lose_four_drives(&world).await;
    assert!(world.engine.membership.check_restorable(SET).await.is_ok(), "the loss is unknown");
    let mut position = Bytes::new();
    let mut check =
        async || world.engine.rebuilds.check_all_readable(SET, &fresh, &mut position).await;
    let error = check().await.unwrap_err();
    assert!(error.starts_with("cannot read one-bad-shard"), "{error}");
    world.delete("one-bad-shard").await.unwrap();
    check().await.unwrap();
    world.nodes[2].set_all_down(true);
    assert!(check().await.is_err(), "an earlier read does not replace shards that are gone");
}

/// INV-MEMBER-10.
#[tokio::test(start_paused = true)]
async fn old_files_are_needed_in_a_set_of_one_drive_and_after_an_accepted_loss() {
    for (nodes, knows) in [(1, false), (4, true)] {
        let world = World::new(nodes, 1);
        let set = world.engine.sets().first();
        let epoch = set.membership().epoch;
        assert_eq!(world.engine.rebuilds.knows_keys_since(SET, epoch), knows);
        crate::set::membership::SetMembership(set).renew_after_loss(false).await.unwrap();
        assert!(!world.engine.rebuilds.knows_keys_since(SET, epoch));
    }
}
