//! A temporary read failure does not count as corruption (INV-DISK-2).

use holdfast_drive::value::scrub_state::RATE_MAX;
use holdfast_types::ScrubOrder;

use super::{scrub::of_every_kind, *};

/// A lack of file descriptors does not get a shard recorded as missing, by a Verify or by the
/// scrub. That would hit all drives of a node at once. The scrub resumes when descriptors are
/// available again.
#[test]
fn want_of_descriptors_is_no_corruption() {
    let mut rig = Rig::new();
    let (objects, _) = of_every_kind(&mut rig);
    rig.checkpoint_twice();
    rig.reopen();
    run_jobs(&mut rig.drive);
    rig.scrub(ScrubOrder::Rate(RATE_MAX));
    let live = rig.drive.durable_facts().shards;
    rig.sim.set_open_files_max(Some(0));
    let verdicts: Vec<_> = objects.iter().map(|object| rig.verify(object)).collect();
    let refused = verdicts.iter().filter_map(|verdict| verdict.as_ref().err());
    let refused: Vec<_> = refused.map(DriveError::class).collect();
    assert!(refused.len() > 5 && refused.iter().all(|class| *class == ErrorClass::Unavailable));
    let missing = Ok(DriveReply::Accepted(ShardStatus::Missing));
    assert!(!verdicts.contains(&missing), "{verdicts:?}");
    rig.scrub(ScrubOrder::Start);
    (0..20).for_each(|_| rig.pass_a_tick());
    rig.sim.set_open_files_max(None);
    let last = rig.scrub_through().last.unwrap();
    assert_eq!((last.read.shards, last.found), (live, 0));
    assert!(last.is_complete() && rig.repairs().is_empty());
    assert!(objects.iter().all(|object| rig.whole(object)));
}
