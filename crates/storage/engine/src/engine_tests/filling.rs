//! Ranges that corruption hid are filled from the other drives (INV-FILL-1).

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive_api::{DriveReply, DriveRequest, Issue, MemberRequest, node::Node};
use holdfast_engine_api::StoreError;
use holdfast_types::{DriveId, Keyspace, SetEpoch, SetIndex, VersionId};

use crate::{
    Knobs,
    testing::{Cluster, MemoryNode, pattern},
};

use super::{World, register};

const SET: SetIndex = SetIndex(0);

type At = (Arc<MemoryNode>, DriveId);

fn name(at: usize) -> String {
    format!("k{at:02}")
}

fn body(at: usize) -> Bytes {
    pattern(at as u64, [100, 9_000, 300_000][at % 3])
}

/// Thirty keys: every fifth deleted, every fourth overwritten.
async fn filled_world(nodes: usize) -> World {
    let world = World::new(nodes, 1);
    for at in 0..30 {
        if at % 4 == 0 {
            world.put(&name(at), &pattern(99, 2_000)).await.unwrap();
        }
        world.put(&name(at), &body(at)).await.unwrap();
        if at % 5 == 0 {
            world.delete(&name(at)).await.unwrap();
        }
    }
    world.settle().await;
    world
}

/// Hides a range without intact keys, so that every key has to come from the other drives.
fn hide((node, drive): &At, first: usize, end: usize) {
    node.with_drive(*drive, |d| d.lose(register(&name(first)), register(&name(end))));
}

/// The drive first copies its intact keys, and refuses to be filled until then.
fn hide_intact((node, drive): &At, first: usize, end: usize) {
    node.with_drive(*drive, |d| d.hide(register(&name(first)), register(&name(end))));
}

fn unfilled((node, drive): &At) -> usize {
    node.with_drive(*drive, |d| d.ranges().len())
}

/// Checks that the deleted keys are absent, and that all others have their last content.
async fn check(world: &World) {
    for at in 0..30 {
        let read = world.get(&name(at)).await;
        match at % 5 {
            0 => assert!(matches!(read, Err(StoreError::NoSuchKey { .. })), "{at}: {read:?}"),
            _ => assert!(read.unwrap() == body(at), "{at}"),
        }
    }
}

/// INV-FILL-1: a drive gets a hidden range back without being replaced, and no deleted key returns.
/// The drives adopt a new set epoch, and the filled drive's floor covers their ballots. All keys
/// can then be read with as many other drives offline as the set tolerates.
#[tokio::test(start_paused = true)]
async fn a_range_is_filled_from_the_others() {
    for nodes in [2, 3, 4, 5] {
        let world = filled_world(nodes).await;
        let drives = world.drives();
        let objects = |d: &mut crate::testing::MemoryDrive| {
            let mut held = d.keys_held();
            held.retain(|key| key.space == Keyspace::Object);
            held
        };
        let before = drives[1].0.with_drive(drives[1].1, objects);
        hide(&drives[1], 5, 25);
        let proof = world.engine.rebuilds.fill_drive(SET, drives[1].1).await.unwrap();
        assert_eq!((proof.phase.as_str(), proof.short_count), ("done", 0), "{proof:?}");
        assert_eq!(proof.versions, 20, "of the range alone: {proof:?}");
        assert_eq!(unfilled(&drives[1]), 0);
        let (held, floor, epoch) =
            drives[1].0.with_drive(drives[1].1, |d| (objects(d), d.floor(), d.set_epoch()));
        assert_eq!(held, before, "{nodes}");
        for (node, drive) in &drives {
            let theirs =
                node.with_drive(*drive, |d| (d.set_epoch(), d.state(&register("k01")).highest()));
            assert!(theirs.0 == epoch && epoch == SetEpoch(2) && floor >= theirs.1);
        }
        world.settle().await;
        let away = usize::from(world.engine.sets().all()[0].quorum().away());
        for (node, drive) in drives.iter().filter(|(_, d)| *d != drives[1].1).take(away) {
            node.set_down(*drive, true);
        }
        check(&world).await;
        world.put(&name(7), &body(7)).await.unwrap();
        check(&world).await;
    }
}

/// Two of four drives (R = 2) are filled concurrently, although their ranges overlap. If a third
/// drive has lost the same key, fewer than R others have it. Filling then fails with an error about
/// corruption, and does not treat the key as absent.
#[tokio::test(start_paused = true)]
async fn ranges_on_several_drives() {
    let world = filled_world(4).await;
    let drives = world.drives();
    hide(&drives[0], 2, 12);
    hide(&drives[1], 8, 20);
    let fill = |at: usize| world.engine.rebuilds.fill_drive(SET, drives[at].1);
    let (first, second) = tokio::join!(fill(0), fill(1));
    // A fill that ran into the other's change of epoch is retried, as the background job would do.
    for (at, outcome) in [first, second].into_iter().enumerate() {
        if outcome.is_err() {
            fill(at).await.unwrap();
        }
    }
    assert_eq!(unfilled(&drives[0]) + unfilled(&drives[1]), 0);
    check(&world).await;
    for (at, first, end) in [(0, 2, 12), (1, 8, 20), (2, 10, 11)] {
        hide(&drives[at], first, end);
    }
    let short = fill(0).await.unwrap_err();
    assert!(short.contains("corrupt") && unfilled(&drives[0]) == 1, "{short}");
    assert!(fill(1).await.is_err() && fill(2).await.is_err(), "three of four have lost k10");
    check_but(&world, 10).await;
}

/// Checks that the live keys are intact, except for `lost`, whose read must fail.
async fn check_but(world: &World, lost: usize) {
    for at in (0..30).filter(|at| *at != lost) {
        let read = world.get(&name(at)).await;
        assert!(at % 5 == 0 || read.unwrap() == body(at), "{at}");
    }
    let read = world.get(&name(lost)).await.unwrap_err();
    assert!(
        matches!(read, StoreError::BelowQuorum { .. } | StoreError::NoSuchKey { .. }),
        "{read}"
    );
}

/// No range is opened until enough other drives have adopted the new epoch. If a process dies after
/// it has opened the range, another one completes the fill without raising the epoch again.
#[tokio::test(start_paused = true)]
async fn what_is_begun_is_taken_up() {
    let cluster = Cluster::new(4, 1);
    let engine = |seed| cluster.engine(None, seed, Knobs { background: false, ..Knobs::default() });
    let (here, there) = (engine(1), engine(2));
    for at in 0..10 {
        super::put(&here, &name(at), &body(at)).await.unwrap();
    }
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let at: At = (cluster.nodes[2].clone(), cluster.nodes[2].drives()[0]);
    hide(&at, 2, 8);
    cluster.nodes[0].set_all_down(true);
    assert!(here.rebuilds.fill_drive(SET, at.1).await.is_err());
    let hidden = at.0.with_drive(at.1, |d| d.ranges()[0].is_hidden());
    assert!(hidden, "two of the three others that have to are not enough");
    cluster.nodes[0].set_all_down(false);
    let membership = here.sets().all()[0].membership();
    assert_eq!(membership.epoch, SetEpoch(2));
    let issue =
        Issue { set: SET, epoch: membership.epoch, membership: membership.to_bytes().into() };
    let order = vec![(at.1, DriveRequest::Member(MemberRequest::Fill(issue)))];
    let wait = std::time::Duration::from_secs(1);
    assert_eq!(at.0.call(wait, order).await, [Ok(DriveReply::Done)]);
    assert!(!at.0.with_drive(at.1, |d| d.ranges()[0].is_hidden()));
    let proof = there
        .rebuilds
        .fill_drive(SET, at.1)
        .await
        .or(there.rebuilds.fill_drive(SET, at.1).await)
        .unwrap();
    assert_eq!((proof.versions, unfilled(&at)), (6, 0));
    assert_eq!(there.sets().all()[0].membership().epoch, SetEpoch(2));
    for key in 2..8 {
        let state = at.0.with_drive(at.1, |d| d.state(&register(&name(key))));
        assert!(state.registers[&VersionId::NULL].settled().is_some(), "{key}");
    }
}

/// The cluster view reports corruption only for the affected drive, and only until it is repaired.
#[tokio::test(start_paused = true)]
async fn operators_are_told_of_corruption() {
    let world = filled_world(4).await;
    let at = &world.drives()[1];
    let reported = async || {
        let drives = world.engine.overview.cluster().await.drives;
        let reported = drives.into_iter().filter(|drive| !drive.detail.is_empty());
        reported.map(|drive| (drive.drive, drive.detail)).collect::<Vec<_>>()
    };
    assert_eq!(reported().await, []);
    hide(at, 5, 25);
    let detail = "its metadata is corrupt for 1 key ranges, which it does not serve until they \
                  are restored from the other drives of its set; if those lack them too, run \
                  `adminctl drive accept`";
    assert_eq!(reported().await, [(at.1.to_string(), detail.to_owned())]);
    world.engine.rebuilds.fill_drive(SET, at.1).await.unwrap();
    assert!(reported().await[0].1.contains("they are restored"));
    // The drive drops the range from its record once it has rewritten its runs.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(reported().await, []);
}

/// A drive that keeps its intact keys still gets the write and the delete that it missed while the
/// range was hidden.
#[tokio::test(start_paused = true)]
async fn a_drive_that_keeps_its_keys_gets_the_writes_that_it_missed() {
    let world = filled_world(4).await;
    let drives = world.drives();
    world.put(&name(7), &pattern(99, 2_000)).await.unwrap();
    world.put(&name(10), &pattern(99, 2_000)).await.unwrap();
    world.settle().await;
    hide_intact(&drives[1], 5, 25);
    world.put(&name(7), &body(7)).await.unwrap();
    world.delete(&name(10)).await.unwrap();
    for _ in 0..60 {
        if world.engine.rebuilds.fill_drive(SET, drives[1].1).await.is_ok() {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
    assert_eq!(unfilled(&drives[1]), 0);
    let highest = |(node, drive): &At, key| {
        node.with_drive(*drive, |d| d.state(&register(&name(key))).highest())
    };
    assert_eq!(
        [7, 10].map(|key| highest(&drives[1], key)),
        [7, 10].map(|key| highest(&drives[2], key))
    );
    drives[0].0.set_down(drives[0].1, true);
    check(&world).await;
}

/// The background work of the drive's node fills the range without a command.
#[tokio::test(start_paused = true)]
async fn it_is_done_unasked() {
    let cluster = Cluster::new(4, 1);
    let engine = cluster.engine(Some(holdfast_types::NodeIndex(2)), 1, Knobs::default());
    for at in 0..10 {
        super::put(&engine, &name(at), &body(at)).await.unwrap();
    }
    let at: At = (cluster.nodes[2].clone(), cluster.nodes[2].drives()[0]);
    hide_intact(&at, 2, 8);
    for _ in 0..600 {
        if unfilled(&at) == 0 {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    assert_eq!(unfilled(&at), 0, "{:?}", engine.rebuilds.views());
}
