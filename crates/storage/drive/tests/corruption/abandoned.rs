//! Background work that is abandoned because a lookup, a read or the whole drive fails.

use holdfast_drive::{device::sim::InjectedFault, drive::JobOutcome};
use holdfast_drive_api::scrub::ScrubPhase;
use holdfast_types::ScrubOrder;

use super::*;

impl Rig {
    /// Runs the jobs of one tick. The outcome of the job `held` is returned instead of delivered.
    fn tick_holding(&mut self, held: &str) -> Option<JobOutcome> {
        let mut kept = None;
        for job in self.drive.tick() {
            if job.name == held {
                kept = Some(job.run());
            } else {
                self.drive.job_done(job.run());
            }
        }
        kept
    }

    /// Delivers an outcome whose next step has to wait for a lookup, and lets that lookup fail.
    fn fail_lookup_after(&mut self, outcome: JobOutcome) {
        // A tick makes the drive forget its earlier lookups.
        self.tick_holding("");
        self.sim.set_cold(true);
        self.drive.job_done(outcome);
        self.sim.set_cold(false);
        self.fail_lookups();
    }

    fn fail_lookups(&mut self) {
        let loads = self.drive.take_load_jobs();
        assert!(!loads.is_empty(), "the step waits for a lookup");
        for load in loads {
            self.sim.refuse_reads(true);
            let failed = load.run();
            self.sim.refuse_reads(false);
            self.drive.on_loaded(failed);
        }
        assert_eq!(self.drive.waiting(), 0);
    }
}

/// A drive without a block cache, and an object in its runs whose shard is corrupt.
fn with_corrupt_shard() -> (Rig, Object) {
    let mut rig = Rig::with(DriveOptions { run_cache_bytes: 0, ..options() });
    let object = object(1, 9_000);
    rig.put(&object);
    rig.checkpoint_twice();
    assert!(rig.corrupt_shard(&object, 100));
    (rig, object)
}

/// If the lookup for recording a corrupt shard fails, the Verify still gets a reply (INV-ACTOR-3),
/// and the loss is recorded later, so that the shard can be healed.
#[test]
fn a_loss_that_could_not_be_recorded_is_recorded_later() {
    let (mut rig, object) = with_corrupt_shard();
    let verify = Verify {
        scope: scope(),
        key: object.key.clone(),
        version: VersionId::NULL,
        operation: object.entry.operation,
        shard: SHARD,
    };
    let (sender, replies) = std::sync::mpsc::channel();
    rig.drive.handle(DriveRequest::Verify(verify), Box::new(move |r| drop(sender.send(r))));
    while rig.load() {}
    let verdict = rig.tick_holding("verify shard").expect("the shard is checked");
    rig.fail_lookup_after(verdict);
    assert!(replies.try_recv().expect("the request has a reply").is_err());
    // Finding the register, queuing the shard and checking it take one tick each.
    (0..3).for_each(|_| rig.pass_a_tick());
    assert_eq!(rig.repairs().len(), 1);
    assert_eq!(rig.verify(&object), Ok(DriveReply::Accepted(ShardStatus::Missing)));
}

/// INV-ACTOR-3.
#[test]
fn a_queued_verify_fails_when_its_drive_is_fenced() {
    let (mut rig, stored) = with_corrupt_shard();
    let verify = Verify {
        scope: scope(),
        key: stored.key.clone(),
        version: VersionId::NULL,
        operation: stored.entry.operation,
        shard: SHARD,
    };
    let (sender, replies) = std::sync::mpsc::channel();
    rig.drive.handle(DriveRequest::Verify(verify), Box::new(move |r| drop(sender.send(r))));
    while rig.load() {}
    rig.sim.plan(0, InjectedFault::Fail);
    rig.drive.handle(DriveRequest::Scrub(ScrubOrder::Pause), Box::new(drop));
    rig.drive.flush();
    assert!(replies.try_recv().is_err(), "the check is still queued");
    rig.drive.tick();
    let error = replies.try_recv().expect("the request has a reply").unwrap_err();
    assert!(error.to_string().contains("fenced"), "{error}");
}

/// INV-SCRUB-1. The process has no file descriptor whenever the scrub reads the manifests, either
/// for a short time or for good.
#[test]
fn a_pass_is_complete_only_if_it_has_read_the_manifests() {
    for (failures, is_complete) in [(3, true), (u32::MAX, false)] {
        let mut rig = Rig::new();
        rig.put(&object(1, 9_000));
        rig.checkpoint_twice();
        rig.only(DriveRequest::Scrub(ScrubOrder::Start)).unwrap().unwrap();
        let mut steps = 0;
        for _ in 0..200 {
            rig.clock.advance_micros(1_000_000);
            for job in rig.drive.tick() {
                if job.name == "scrub manifests" {
                    steps += 1;
                    rig.sim.set_open_files_max((steps <= failures).then_some(0));
                }
                let outcome = job.run();
                rig.sim.set_open_files_max(None);
                rig.drive.job_done(outcome);
            }
            while rig.load() {}
            rig.drive.flush();
        }
        let pass = rig.drive.scrub_status().last.expect("the pass has ended");
        assert_eq!(pass.is_complete(), is_complete, "{pass:?}");
        assert!(steps > 3, "a failed step is retried");
    }
}

/// If the scrub finds a corrupt shard and the lookup of its register fails, the shard is still
/// recorded without another pass.
#[test]
fn a_corrupt_shard_that_the_scrub_found_is_recorded_despite_a_failed_lookup() {
    let (mut rig, _) = with_corrupt_shard();
    rig.only(DriveRequest::Scrub(ScrubOrder::Start)).unwrap().unwrap();
    let owners = (0..100).find_map(|_| {
        rig.clock.advance_micros(200_000);
        while rig.load() {}
        rig.tick_holding("find the owners of corrupt shards")
    });
    rig.drive.job_done(owners.expect("the scrub finds the shard"));
    rig.sim.set_cold(true);
    rig.tick_holding("");
    rig.sim.set_cold(false);
    rig.fail_lookups();
    (0..100).for_each(|_| rig.pass_a_tick());
    assert_eq!(rig.drive.scrub_status().phase, ScrubPhase::Idle);
    assert_eq!(rig.repairs().len(), 1);
}

/// If the lookup for logging a shard's move fails, the copy's blocks are freed at once. They are
/// not kept as long as those of an unclaimed upload.
#[test]
fn a_copy_whose_move_could_not_be_logged_is_freed() {
    let volumes = VolumeSizes { first: 1 << 20, max: 1 << 20, reserve: 0 };
    let moving = DriveOptions { run_cache_bytes: 0, volumes, ..options() };
    let mut rig = Rig::with(DriveOptions { move_bytes_per_second: 0, ..moving.clone() });
    let objects: Vec<Object> = (1..=60).map(|n| object(n, 180_000)).collect();
    objects.iter().for_each(|object| rig.put(object));
    for (n, object) in (1000..).zip(&objects).step_by(2) {
        rig.put(&locations::tombstone(object, n));
    }
    rig.checkpoint_twice();
    rig.options = moving;
    rig.reopen();
    let copied = (0..20).find_map(|_| {
        rig.clock.advance_micros(1_100_000);
        while rig.load() {}
        rig.tick_holding("move shard")
    });
    rig.fail_lookup_after(copied.expect("a shard is copied"));
    rig.drive.audit_blocks().unwrap();
    for _ in 0..20 {
        rig.clock.advance_micros(1_100_000);
        run_jobs(&mut rig.drive);
    }
    assert!(rig.drive.reclaimed().volumes > 0, "the volume is emptied all the same");
    assert!(objects.iter().skip(1).step_by(2).all(|object| rig.whole(object)));
}
