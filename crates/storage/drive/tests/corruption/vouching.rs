//! INV-REG-4: a drive forgets an accept whose shard it loses before the entry is settled.

use holdfast_drive::value::LOCATION_SPACE;
use holdfast_drive_api::Prepare;
use holdfast_register::{KeyExtent, KeyView};

use super::*;

const LATER_MICROS: u64 = 60_000_000;

fn prepared(rig: &mut Rig, object: &Object, tick: u64) -> KeyView {
    let time = HybridTime::from_micros(START_MICROS + LATER_MICROS + tick);
    let prepare = Prepare {
        extent: KeyExtent::Front,
        scope: scope(),
        key: object.key.clone(),
        ballot: Ballot { generation: 1, time, writer: WriterId(2) },
        since: object.entry.ballot.time,
        inline: false,
    };
    match rig.call(DriveRequest::Prepare(Box::new(prepare))) {
        Ok(DriveReply::View { view, .. }) => view,
        other => panic!("{other:?}"),
    }
}

/// If a shard is found corrupt before its entry is settled, a Prepare no longer reports that the
/// drive accepted it. The accept of a settled entry is still remembered.
#[test]
fn a_shard_corrupted_before_it_was_settled_is_not_remembered() {
    for (n, settled) in [(1, false), (2, true)] {
        let mut rig = Rig::new();
        let object = object(n, 9_000);
        rig.accept(&object);
        if settled {
            rig.settle(&object);
        }
        rig.drive.flush();
        rig.clock.advance_micros(LATER_MICROS);
        let before = prepared(&mut rig, &object, 1);
        assert!(before.remembers && before.memory.len() == 1, "{before:?}");
        rig.checkpoint_twice();
        assert!(rig.corrupt_shard(&object, object.shard.len() - 30));
        assert_eq!(rig.verify(&object), Ok(DriveReply::Accepted(ShardStatus::Missing)));
        let after = prepared(&mut rig, &object, 2);
        let register = after.registers.values().next().expect("the entry stays");
        assert_eq!(register.entries[0].shard, ShardStatus::Missing);
        assert_eq!((after.remembers, after.memory.len()), (settled, usize::from(settled)));
    }
}

/// The same applies to unsettled shards whose locations are in a corrupt range (INV-FILL-2).
#[test]
fn what_lost_its_location_before_it_was_settled_is_not_remembered() {
    let mut rig = Rig::with(DriveOptions { run_cache_bytes: 8 << 10, ..patient() });
    let objects: Vec<Object> = (1..=800).map(|n| object(n, 100)).collect();
    objects.iter().for_each(|object| rig.accept(object));
    rig.clock.advance_micros(LATER_MICROS);
    rig.checkpoint_twice();
    locations::corrupt_block(&rig.sim, LOCATION_SPACE..=LOCATION_SPACE, 1);
    for object in &objects {
        rig.whole(object);
    }
    run_jobs(&mut rig.drive);
    let lost: Vec<bool> = objects.iter().map(|object| !rig.whole(object)).collect();
    assert!(lost.contains(&true) && lost.contains(&false));
    for (object, lost) in objects.iter().zip(lost).step_by(10) {
        let view = prepared(&mut rig, object, 1);
        assert_eq!((view.memory.is_empty(), view.remembers), (lost, false), "{:?}", object.key);
    }
}
