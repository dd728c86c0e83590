//! Replacing, admitting and rebuilding drives, and coordinators that know an older membership.

use std::time::Duration;

use bytes::Bytes;
use holdfast_drive_api::{DriveRequest, MemberRequest, Standing, node::Node};
use holdfast_engine_api::{StoreError, api::Wanted};
use holdfast_placement::SetLayout;
use holdfast_types::{BucketStamp, DriveId, NodeIndex, SetEpoch, SetIndex, VersionId};

use crate::{
    Engine, Knobs, ReplacedDriveData,
    set::draft::Draft,
    testing::{Cluster, pattern},
};

use super::{World, get, healing::is_whole, put, register};

const SIZES: [usize; 4] = [0, 10_240, 200_000, 2 << 20];
const SET: SetIndex = SetIndex(0);

fn name(at: usize, size: usize) -> String {
    format!("k/{at}/{size}")
}

/// Writes keys of all sizes, some of them twice, some deleted.
async fn fill(world: &World) -> Vec<(String, Bytes)> {
    let mut kept = Vec::new();
    for at in 0..6 {
        for size in SIZES {
            let key = name(at, size);
            world.put(&key, &pattern(1, size)).await.unwrap();
            if at % 3 == 1 {
                world.put(&key, &pattern(2, size + 7)).await.unwrap();
            }
            match at {
                5 => world.delete(&key).await.unwrap(),
                _ if at % 3 == 1 => kept.push((key, pattern(2, size + 7))),
                _ => kept.push((key, pattern(1, size))),
            }
        }
    }
    world.settle().await;
    kept
}

/// A wiped drive joins under a new identity and is rebuilt to full width, including the objects
/// written meanwhile. All objects can then be read with as many other drives offline as the set
/// tolerates.
#[tokio::test(start_paused = true)]
async fn a_wiped_drive_is_taken_in_and_rebuilt() {
    for (nodes, drives) in [(2, 1), (4, 1), (5, 1), (4, 4)] {
        let world = World::new(nodes, drives);
        let mut kept = fill(&world).await;
        let (node, old) = world.drives()[1].clone();
        let fresh = DriveId(0xf5e5);
        node.wipe(old, fresh);
        world.engine.membership.replace_drive(SET, old, fresh).await.unwrap();
        assert_eq!(node.with_drive(fresh, |d| d.standing()), Standing::Joining);
        if nodes > 2 {
            world.put("joining", &pattern(3, 5_000)).await.unwrap();
            kept.push(("joining".to_owned(), pattern(3, 5_000)));
        }
        world.engine.membership.admit_drive(SET, fresh).await.unwrap();
        assert_eq!(node.with_drive(fresh, |d| d.standing()), Standing::Rebuilding);
        world.put("rebuilding", &pattern(4, 5_000)).await.unwrap();
        kept.push(("rebuilding".to_owned(), pattern(4, 5_000)));
        world.settle().await;
        let proof = world.engine.rebuilds.rebuild_drive(SET, fresh).await.unwrap();
        assert_eq!(node.with_drive(fresh, |d| d.standing()), Standing::Counting);
        assert_eq!((proof.short_count, proof.phase.as_str()), (0, "done"), "{proof:?}");
        assert!(proof.whole >= kept.len() as u64 && proof.whole == proof.versions, "{proof:?}");
        world.settle().await;
        world.engine.workers.work_off(NodeIndex(0)).await;
        for (key, _) in &kept {
            assert!(is_whole(&world, key).await, "{nodes}x{drives} {key}");
        }
        let membership = world.engine.sets().all()[0].membership();
        assert!(membership.epoch >= SetEpoch(3) && membership.rebuilding().next().is_none());
        let parity = usize::from(world.engine.sets().all()[0].quorum().away());
        for (other, drive) in world.drives().into_iter().filter(|(_, d)| *d != fresh).take(parity) {
            other.set_down(drive, true);
        }
        for (key, body) in &kept {
            assert!(world.get(key).await.unwrap() == *body, "{nodes}x{drives} {key}");
        }
        assert!(world.get(&name(5, 10_240)).await.is_err(), "what was deleted stays so");
    }
}

/// Engines that missed a drive replacement learn the new membership from the drives' refusals, so
/// their reads, writes, conditional writes and lists succeed.
#[tokio::test(start_paused = true)]
async fn coordinators_of_an_older_epoch_start_again() {
    let cluster = Cluster::new(4, 1);
    let engine = |seed| cluster.engine(None, seed, Knobs { background: false, ..Knobs::default() });
    let (here, there) = (engine(1), engine(2));
    put(&here, "k", &pattern(1, 90_000)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let old = cluster.nodes[2].drives()[0];
    cluster.nodes[2].wipe(old, DriveId(7));
    here.membership.replace_drive(SET, old, DriveId(7)).await.unwrap();
    here.membership.admit_drive(SET, DriveId(7)).await.unwrap();
    here.rebuilds.rebuild_drive(SET, DriveId(7)).await.unwrap();
    assert_eq!(there.sets().all()[0].membership().epoch, SetEpoch(1));
    assert!(get(&there, "k", Wanted::Whole).await.unwrap() == pattern(1, 90_000));
    assert_eq!(there.sets().all()[0].membership(), here.sets().all()[0].membership());

    let again = engine(3);
    put(&again, "k", &pattern(2, 10)).await.unwrap();
    put(&again, "large", &pattern(2, 3 << 20)).await.unwrap();
    assert!(get(&here, "k", Wanted::Whole).await.unwrap() == pattern(2, 10));
    let third = engine(4);
    let key = super::register("k");
    let set = third.sets().of(&key);
    let scope = crate::testing::bucket_stamp();
    let decide = |current: Option<&holdfast_register::Candidate>| {
        let operation = third.sets().draw_operation();
        assert!(current.is_some());
        Ok(crate::set::draft::DraftDecision::Write(Draft::tombstone(operation), ()))
    };
    set.update(scope, key, VersionId::NULL, decide).await.unwrap();
    assert!(get(&here, "k", Wanted::Whole).await.is_err());
    let fourth = engine(5);
    let (space, start) = (holdfast_types::Keyspace::Object, Bytes::new());
    let page = fourth.sets().all()[0].scan(scope, space, start, None, 10).await.unwrap();
    assert_eq!(page.entries.len(), 1);
}

async fn decide_without_issuing(engine: &Engine, decided: &SetLayout) {
    let draft = Draft::record(engine.sets().draw_operation(), decided.to_bytes().into());
    let key = SetLayout::register(SET);
    engine.sets().first().write(BucketStamp::UNFENCED, key, VersionId::NULL, draft).await.unwrap();
}

/// The deciding node stops before it issues the membership. Seed 992463 found this for the end of
/// a rebuild, after which the other nodes never healed the rebuilt drive.
#[tokio::test(start_paused = true)]
async fn running_nodes_learn_a_membership_that_was_decided_but_not_issued() {
    for ends_rebuild in [true, false] {
        let cluster = Cluster::new(4, 1);
        let knobs = || Knobs { background: false, ..Knobs::default() };
        let deciding = cluster.engine(None, 1, knobs());
        let running = cluster.engine(Some(NodeIndex(0)), 2, knobs());
        running.rebuilds.start(NodeIndex(0));
        if ends_rebuild {
            let old = cluster.nodes[2].drives()[0];
            cluster.nodes[2].wipe(old, DriveId(7));
            deciding.membership.replace_drive(SET, old, DriveId(7)).await.unwrap();
            deciding.membership.admit_drive(SET, DriveId(7)).await.unwrap();
        }
        let known = deciding.sets().first().membership();
        let decided = match known.slot_of(DriveId(7)) {
            Some(slot) => known.with_rebuilt(slot),
            None => known.renewed(),
        };
        decide_without_issuing(&deciding, &decided).await;
        if !ends_rebuild {
            // A write gives the drives the new epoch, but not its membership.
            deciding.membership.learn().await;
            put(&deciding, "k", &pattern(1, 10)).await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(running.sets().first().membership(), decided, "{ends_rebuild}");
    }
}

/// After an unknown outcome, only the set's register may have a replacement. The next attempt is
/// refused, and must learn which drive has the slot, so that the one after it succeeds.
#[tokio::test(start_paused = true)]
async fn a_replacement_that_was_decided_but_not_issued_can_be_repeated() {
    let world = World::new(4, 1);
    let set = world.engine.sets().first();
    let membership = &world.engine.membership;
    let (node, old) = world.drives()[1].clone();
    let slot = set.membership().slot_of(old).unwrap();
    let decided = set.membership().with_replaced(slot, DriveId(71)).unwrap();
    decide_without_issuing(&world.engine, &decided).await;

    node.wipe(old, DriveId(72));
    membership.replace_drive(SET, old, DriveId(72)).await.unwrap_err();
    let gone = set.membership().drives[slot].drive;
    membership.replace_drive(SET, gone, DriveId(72)).await.unwrap();
    membership.admit_drive(SET, DriveId(72)).await.unwrap();
}

/// A second drive of a set cannot be replaced until the first is rebuilt, but a drive that dies
/// before its rebuild has finished can be replaced again.
#[tokio::test(start_paused = true)]
async fn one_after_the_other() {
    let world = World::new(5, 1);
    let kept = fill(&world).await;
    let [first, second] = [1, 2].map(|at| world.drives()[at].clone());
    first.0.wipe(first.1, DriveId(71));
    world.engine.membership.replace_drive(SET, first.1, DriveId(71)).await.unwrap();
    second.0.wipe(second.1, DriveId(72));
    let refused =
        world.engine.membership.replace_drive(SET, second.1, DriveId(72)).await.unwrap_err();
    assert!(
        matches!(&refused, StoreError::InvalidArgument { message } if message.contains("rebuilt"))
    );
    first.0.wipe(DriveId(71), DriveId(73));
    world.engine.membership.replace_drive(SET, DriveId(71), DriveId(73)).await.unwrap();
    world.engine.membership.admit_drive(SET, DriveId(73)).await.unwrap();
    let proof = world.engine.rebuilds.rebuild_drive(SET, DriveId(73)).await.unwrap();
    assert!(proof.short_count > 0 && proof.short[0].why.contains("/mnt/drive"), "{proof:?}");
    world.engine.membership.replace_drive(SET, second.1, DriveId(72)).await.unwrap();
    world.engine.membership.admit_drive(SET, DriveId(72)).await.unwrap();
    let proof = world.engine.rebuilds.rebuild_drive(SET, DriveId(72)).await.unwrap();
    assert_eq!(proof.short_count, 0, "{proof:?}");
    for (key, body) in &kept {
        assert!(world.get(key).await.unwrap() == *body, "{key}");
    }
}

/// A drive that does not open cannot be replaced while another drive lacks a version, because it
/// may have a shard that is needed to heal that version.
#[tokio::test(start_paused = true)]
async fn a_drive_may_have_what_another_lacks() {
    let world = World::new(4, 1);
    fill(&world).await;
    let gone = world.drives()[0].1;
    let can = async || {
        world.engine.membership.check_replaceable(SET, gone, ReplacedDriveData::Unread).await
    };
    assert!(can().await.is_ok());
    world.nodes[3].set_all_down(true);
    world.put("late", &pattern(1, 100)).await.unwrap();
    world.nodes[3].set_all_down(false);
    let refused = can().await.unwrap_err().to_string();
    assert!(refused.contains("node4") && refused.contains("lacks"), "{refused}");
    for node in 0..4 {
        world.engine.workers.work_off(NodeIndex(node)).await;
    }
    assert!(can().await.is_ok());
}

/// A drive may be replaced only if the set can do without it, and a refusal names the obstacle: it
/// is the only drive, or another drive is offline, being rebuilt or corrupt.
#[tokio::test(start_paused = true)]
async fn a_drive_is_given_up_when_the_set_can_do_without() {
    let alone = World::new(1, 1);
    let only = alone.drives()[0].1;
    let refused = alone
        .engine
        .membership
        .check_replaceable(SET, only, ReplacedDriveData::Served)
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("no other copy"), "{refused}");
    assert!(
        alone.engine.membership.check_replaceable(SET, only, ReplacedDriveData::Lost).await.is_ok()
    );

    let world = World::new(4, 1);
    fill(&world).await;
    let drives = world.drives();
    let can = async |at: usize, holdings| {
        world.engine.membership.check_replaceable(SET, drives[at].1, holdings).await
    };
    assert!(can(0, ReplacedDriveData::Served).await.is_ok());
    world.nodes[3].set_all_down(true);
    let refused = can(0, ReplacedDriveData::Served).await.unwrap_err();
    assert!(matches!(&refused, StoreError::BelowQuorum { need: 3, have: 2, .. }), "{refused}");
    assert!(refused.to_string().contains("node4"), "{refused}");
    assert!(
        can(3, ReplacedDriveData::Lost).await.is_ok(),
        "a dead one is replaced by the others alone"
    );
    assert!(
        can(0, ReplacedDriveData::Unread).await.is_err(),
        "it may hold what the absent one lacks"
    );
    assert!(can(3, ReplacedDriveData::Unread).await.is_ok(), "all others are whole");
    world.nodes[3].set_all_down(false);
    drives[1].0.wipe(drives[1].1, DriveId(71));
    world.engine.membership.replace_drive(SET, drives[1].1, DriveId(71)).await.unwrap();
    let refused = can(0, ReplacedDriveData::Served).await.unwrap_err().to_string();
    assert!(refused.contains("rebuilt"), "{refused}");
    let gone = can(1, ReplacedDriveData::Lost).await.unwrap_err().to_string();
    assert!(gone.contains("longer a member"), "{gone}");

    // Data that one drive lost to corruption may be stored only on the drive to be replaced. Two
    // failed drives do not block each other's replacement.
    let world = World::new(6, 1);
    fill(&world).await;
    let drives = world.drives();
    let can = async |at: usize| {
        world
            .engine
            .membership
            .check_replaceable(SET, drives[at].1, ReplacedDriveData::Served)
            .await
    };
    drives[4].0.with_drive(drives[4].1, |d| d.hide(register("a"), register("z")));
    let refused = can(0).await.unwrap_err().to_string();
    assert!(refused.contains("corrupt metadata"), "{refused}");
    drives[..2].iter().for_each(|(node, drive)| node.set_down(*drive, true));
    assert!(can(0).await.is_ok() && can(1).await.is_ok());
}

/// INV-MEMBER-1: before a new drive accepts anything, enough other drives refuse the older epoch,
/// and its floor is at or above every ballot that they promised or accepted.
#[tokio::test(start_paused = true)]
async fn the_others_adopt_the_epoch_before_the_drive_accepts() {
    let world = World::new(5, 1);
    fill(&world).await;
    let (node, old) = world.drives()[4].clone();
    node.wipe(old, DriveId(7));
    world.nodes[0].set_all_down(true);
    world.engine.membership.replace_drive(SET, old, DriveId(7)).await.unwrap();
    world.nodes[1].set_all_down(true);
    let short = world.engine.membership.admit_drive(SET, DriveId(7)).await.unwrap_err();
    assert!(matches!(short, StoreError::BelowQuorum { need: 3, have: 2, .. }), "{short}");
    assert_eq!(node.with_drive(DriveId(7), |d| d.standing()), Standing::Joining);
    world.nodes[1].set_all_down(false);
    world.engine.membership.admit_drive(SET, DriveId(7)).await.unwrap();
    let floor = node.with_drive(DriveId(7), |d| d.floor());
    for (other, drive) in &world.drives()[1..4] {
        let (highest, epoch) = other.with_drive(*drive, |d| {
            let highest = d.keys_held().iter().map(|key| d.state(key).highest()).max();
            (highest.unwrap_or_default(), d.set_epoch())
        });
        assert!(floor >= highest && epoch == SetEpoch(2));
        let read = holdfast_drive_api::Read {
            scope: holdfast_drive_api::Scope {
                bucket: crate::testing::bucket_stamp(),
                set: SET,
                set_epoch: SetEpoch(1),
                ahead_of_clock: false,
            },
            key: super::register("k/0/0"),
            extent: holdfast_register::KeyExtent::Front,
            inline: false,
            known: None,
        };
        let answer = other.call(Duration::from_secs(1), vec![(*drive, DriveRequest::Read(read))]);
        assert!(format!("{:?}", answer.await).contains("SetOutdated"));
    }
    let ask = vec![(DriveId(7), DriveRequest::Member(MemberRequest::Membership))];
    assert!(node.call(Duration::from_secs(1), ask).await[0].is_ok());
}

/// A set of 8 (parity 4, R = 4) loses 4 drives, one more than it tolerates. An operator's command
/// recovers it, and all objects can be read after the rebuilds. The command is refused if it names
/// an online drive or omits an offline one.
#[tokio::test(start_paused = true)]
async fn a_set_is_recovered_by_an_operators_word() {
    let world = World::new(4, 2);
    let kept = fill(&world).await;
    let lost: Vec<_> = world.drives().into_iter().take(4).collect();
    let ids: Vec<DriveId> = lost.iter().map(|(_, drive)| *drive).collect();
    let refused = world.engine.membership.recover_set(SET, &ids[..1]).await.unwrap_err();
    assert!(
        matches!(&refused, StoreError::InvalidArgument { message } if message.contains("is online"))
    );
    for (node, drive) in &lost {
        node.set_down(*drive, true);
    }
    let refused =
        world.engine.membership.recover_set(SET, &ids[..3]).await.unwrap_err().to_string();
    assert!(
        refused.contains("add them to --dead") && refused.contains(&ids[3].to_string()),
        "{refused}"
    );
    let before = world.engine.sets().all()[0].membership().epoch;
    let after = world.engine.membership.recover_set(SET, &ids).await.unwrap();
    assert!(after.epoch > before && after.rebuilding().count() == 4 && after.counting() == 4);
    // Their nodes find blank directories, and take the slots over one by one.
    for (n, (node, old)) in lost.iter().enumerate() {
        let slot = world.engine.sets().all()[0].membership();
        let slot = slot.drives.iter().find(|slot| {
            slot.rebuilding
                && slot.node == NodeIndex((n / 2) as u16)
                && !ids.contains(&slot.drive)
                && slot.drive.0 > 1000
        });
        let holder = slot.expect("a slot to be taken over").drive;
        let fresh = DriveId(500 + n as u128);
        node.wipe(*old, fresh);
        world.engine.membership.replace_drive(SET, holder, fresh).await.unwrap();
        world.engine.membership.admit_drive(SET, fresh).await.unwrap();
    }
    for n in 0..4 {
        let proof = world.engine.rebuilds.rebuild_drive(SET, DriveId(500 + n)).await.unwrap();
        assert_eq!(proof.phase, "done", "{proof:?}");
    }
    world.settle().await;
    for (key, body) in &kept {
        assert!(world.get(key).await.unwrap() == *body, "{key}");
    }
    world.put("after", &pattern(5, 70_000)).await.unwrap();
    assert!(world.engine.sets().all()[0].membership().rebuilding().next().is_none());
}
