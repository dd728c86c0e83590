//! Tests of how soon a drive recounts what corruption has hidden.

use holdfast_drive::{drive::sim::void_locations, value::LOCATION_SPACE};
use holdfast_drive_api::{CorruptRange, MemberReply};
use holdfast_register::KeyExtent;

use super::{locations::corrupt_block, *};

/// Each step of a recount starts when the previous one ends. Waiting for the next tick took hours
/// on a large drive. With 60,000 registers and a corrupt block of locations, two ticks are enough.
#[test]
fn a_count_does_not_wait_for_ticks() {
    let mut rig = Rig::with(patient());
    (1..=500).for_each(|n| rig.put(&object(n, 100)));
    for n in 10_000..70_000 {
        let done = Box::new(|answer: DriveResult| drop(answer.unwrap()));
        rig.drive.handle(accept(&object(n, 0), ShardSource::NoData), done);
        if n % 1_000 == 0 {
            rig.drive.flush();
        }
    }
    rig.checkpoint_twice();
    corrupt_block(&rig.sim, LOCATION_SPACE..=LOCATION_SPACE, 1);
    rig.reopen();
    for n in 1..=500 {
        let (scope, key) = (scope(), object(n, 100).key);
        rig.only(DriveRequest::Read(Read {
            scope,
            key,
            extent: KeyExtent::Front,
            inline: true,
            known: None,
        }));
    }
    // An earlier release records the range, and is stopped at the start of its recount.
    drop(rig.drive.tick());
    rig.drive.flush();
    rig.reopen();
    void_locations(&mut rig.drive);
    for ticks in 1.. {
        rig.clock.advance_micros(200_000);
        let jobs = rig.drive.tick();
        rig.drive.flush();
        for job in jobs {
            let outcome = job.run();
            rig.drive.job_done(outcome);
        }
        while rig.load() {
            rig.drive.flush();
        }
        let answer = rig.only(DriveRequest::Member(MemberRequest::Ranges));
        let Some(Ok(DriveReply::Member(MemberReply::Ranges(ranges)))) = answer else {
            panic!("{answer:?}")
        };
        if !ranges.is_empty() && !ranges.iter().any(CorruptRange::is_silent) {
            assert!(ticks <= 2, "{ticks} ticks");
            break;
        }
        assert!(ticks < 50, "they are never known: {ranges:?}");
    }
}
