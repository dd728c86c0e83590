//! Tests of the scrub: its coverage, findings, rate and status (INV-SCRUB-1).

use holdfast_drive::{
    device::BLOCK,
    value::scrub_state::{RATE_DEFAULT, RATE_MAX},
    volume::extent::ExtentHeader,
};
use holdfast_drive_api::scrub::{ScrubPhase, ScrubStatus, ShardCount};
use holdfast_types::ScrubOrder;

use super::*;

impl Rig {
    pub(super) fn scrub(&mut self, order: ScrubOrder) -> ScrubStatus {
        match self.call(DriveRequest::Scrub(order)) {
            Ok(DriveReply::Scrub(status)) => *status,
            other => panic!("{other:?}"),
        }
    }

    /// Advances the clock by 200 ms, and runs one tick with its jobs and lookups.
    pub(super) fn pass_a_tick(&mut self) {
        self.clock.advance_micros(200_000);
        self.drive.tick().into_iter().for_each(|job| {
            let outcome = job.run();
            self.drive.job_done(outcome);
        });
        for job in self.drive.take_load_jobs() {
            let outcome = job.run();
            self.drive.on_loaded(outcome);
        }
        self.drive.flush();
    }

    /// Runs the jobs and lookups that follow each other without a tick, as the drive's actor does.
    fn work_until_the_next_tick(&mut self) {
        loop {
            let job = self.drive.urgent_job_for_log();
            let loads = self.drive.take_load_jobs();
            if job.is_none() && loads.is_empty() {
                return;
            }
            loads.into_iter().for_each(|load| self.drive.on_loaded(load.run()));
            job.into_iter().for_each(|job| self.drive.job_done(job.run()));
        }
    }

    /// Scrubs to the end of a pass.
    pub(super) fn scrub_through(&mut self) -> ScrubStatus {
        self.scrub(ScrubOrder::Start);
        for _ in 0..10_000 {
            self.pass_a_tick();
            if self.drive.scrub_status().phase == ScrubPhase::Idle {
                return self.drive.scrub_status();
            }
        }
        panic!("no end: {:?}", self.drive.scrub_status());
    }

    fn live(&self) -> ShardCount {
        let facts = self.drive.durable_facts();
        ShardCount { shards: facts.shards, bytes: facts.used_bytes }
    }
}

/// Writes inline shards, shards in volumes, a multipart object, and a part of an unfinished upload.
/// Returns everything that has a shard, and the multipart object.
pub(super) fn of_every_kind(rig: &mut Rig) -> (Vec<Object>, Object) {
    let small = (1..=12).map(|n| object(n, 500 * n as usize));
    let mut all: Vec<Object> =
        small.chain((21..=26).map(|n| object(n, 140_000 * n as usize))).collect();
    all.iter().for_each(|object| rig.put(object));
    let parts = [object(31, 9_000), object(32, 700_000)];
    parts.iter().for_each(|part| rig.put(part));
    let whole = made_of(40, &parts);
    rig.put(&whole);
    all.extend(parts);
    let mut open = object(50, 600_000);
    open.key = RegisterKey { space: holdfast_types::Keyspace::Part, ..open.key };
    rig.accept(&open);
    all.push(open);
    (all, whole)
}

/// A pass reads every live shard, and records and counts each corrupt one as missing. Without
/// corruption it finds nothing. The test uses shards of every kind, with their locations in the
/// memtable or in runs, and after a restart.
#[test]
fn every_corrupt_shard_is_found() {
    for (checkpoint, restart) in [(false, false), (true, false), (true, true)] {
        let mut rig = Rig::new();
        let (objects, whole) = of_every_kind(&mut rig);
        rig.scrub(ScrubOrder::Rate(RATE_MAX));
        if checkpoint {
            rig.checkpoint_twice();
        }
        if restart {
            rig.reopen();
        }
        let live = rig.live();
        let clean = rig.scrub_through().last.unwrap();
        assert_eq!((clean.read, clean.found, clean.missed), (live, 0, ShardCount::default()));
        assert!(clean.is_complete() && rig.repairs().is_empty());
        for (n, object) in objects.iter().enumerate() {
            // Corrupt a block's checksum, which unlike the test bodies is unique on the disk.
            let block = object.entry.geometry.block_bytes as usize;
            let full = object.shard.len() / block;
            let at = if full == 0 { object.shard.len() } else { (1 + n % full) * block };
            assert!(rig.corrupt_shard(object, at - 5) && !rig.whole(object));
        }
        let status = rig.scrub_through();
        let found = status.last.unwrap();
        assert_eq!(
            (found.read, found.found),
            (live, objects.len() as u64),
            "{checkpoint} {restart}"
        );
        assert!(found.is_complete(), "rot is found, not missed");
        assert_eq!((found.pass, status.complete), (2, status.last));
        for object in objects.iter().filter(|object| object.key.space == whole.key.space) {
            assert_eq!(rig.shown(object).0, ShardStatus::Missing, "{:?}", object.key);
        }
        assert_eq!(rig.shown(&whole).0, ShardStatus::Missing, "for the sake of its parts");
        rig.drive.audit().unwrap();
        // A shard that is already recorded as corrupt is not counted again.
        assert_eq!(rig.scrub_through().last.unwrap().found, 0);
    }
}

/// Writes, overwrites and restarts during a pass do not make it miss or miscount a shard. The audit
/// checks the ledger after every step, and the pass finds every shard that was corrupt at its
/// start.
#[test]
fn a_pass_is_exact_whatever_goes_on_meanwhile() {
    let mut rig = Rig::new();
    let first: Vec<Object> = (1..=120).map(|n| object(n, 300 + 400 * (n as usize % 40))).collect();
    first.iter().for_each(|object| rig.put(object));
    rig.checkpoint_twice();
    let corrupt: Vec<&Object> = first.iter().skip(5).step_by(10).collect();
    corrupt.iter().for_each(|object| assert!(rig.corrupt_shard(object, 20)));
    rig.scrub(ScrubOrder::Rate(1 << 20));
    rig.scrub(ScrubOrder::Start);
    let mut next = 1000;
    let mut restarts = 0;
    for round in 0.. {
        rig.pass_a_tick();
        rig.drive.audit().unwrap();
        let status = rig.drive.scrub_status();
        if status.phase == ScrubPhase::Idle {
            break;
        }
        assert!(round < 1_000, "no end: {status:?}");
        for _ in 0..3 {
            next += 1;
            rig.put(&object(next, 700));
        }
        if round % 3 == 0 {
            // Overwrite one of the original objects.
            let old = &first[(round * 7) % first.len()];
            if !corrupt.iter().any(|corrupt| corrupt.key == old.key) {
                let newer = Object { key: old.key.clone(), ..object(5_000 + round as u64, 900) };
                rig.put(&newer);
            }
        }
        if round % 5 == 4 {
            rig.reopen();
            restarts += 1;
            rig.drive.audit().unwrap();
        }
    }
    let status = rig.drive.scrub_status();
    let last = status.last.unwrap();
    assert!(last.is_complete() && last.pass == 1 && restarts > 2, "{last:?} {restarts}");
    assert_eq!(last.found, corrupt.len() as u64);
    assert!(corrupt.iter().all(|object| rig.shown(object).0 == ShardStatus::Missing));
}

/// A pass keeps to its rate within 10 %, and takes the time that it announced. The test counts
/// ticks, with shards that are smaller and larger than a step and whose locations are not in
/// memory. The smallest need several pages in each tick.
#[test]
fn a_pass_reads_at_its_rate_and_knows_its_time_left() {
    let cases = [(400, 300_000, 2 << 20), (20, 6_000_000, 2 << 20), (12_000, 100, 32 << 20)];
    for (count, len, rate) in cases {
        let mut rig = Rig::with(DriveOptions { run_cache_bytes: 0, ..patient() });
        (1..=count).for_each(|n| rig.put(&object(n, len)));
        rig.drive.begin_checkpoint();
        run_jobs(&mut rig.drive);
        rig.sim.set_cold(true);
        rig.scrub(ScrubOrder::Rate(rate));
        let announced = 5 * rig.scrub(ScrubOrder::Start).seconds_left().unwrap();
        let mut ticks = 0;
        while rig.drive.scrub_status().phase == ScrubPhase::Shards {
            rig.pass_a_tick();
            rig.work_until_the_next_tick();
            ticks += 1;
        }
        let due = rig.drive.scrub_status().pass.read.cost() * 5 / rate;
        assert!(due > 100 && due.abs_diff(ticks) <= due / 10, "{ticks} ticks, not {due}, by {len}");
        assert!(announced.abs_diff(ticks) <= due / 10, "{ticks} ticks, not {announced}, by {len}");
    }
}

/// With small shards, a step is short, and the next one does not wait for a tick. Waiting limited
/// the scrub to about 2,300 shards a second, whatever its rate.
#[test]
fn steps_follow_each_other_between_ticks() {
    let mut rig = Rig::with(DriveOptions { run_cache_bytes: 0, ..patient() });
    (1..=3_000).for_each(|n| rig.put(&object(n, 100)));
    rig.drive.begin_checkpoint();
    run_jobs(&mut rig.drive);
    rig.sim.set_cold(true);
    rig.scrub(ScrubOrder::Rate(RATE_MAX));
    rig.scrub(ScrubOrder::Start);
    rig.pass_a_tick();
    rig.work_until_the_next_tick();
    assert_eq!(rig.drive.scrub_status().pass.read.shards, 3_000);
}

#[test]
fn the_time_left_follows_a_drive_that_is_slower_than_the_rate() {
    let mut rig = Rig::with(patient());
    (1..=3_000).for_each(|n| rig.put(&object(n, 100)));
    rig.drive.begin_checkpoint();
    run_jobs(&mut rig.drive);
    rig.scrub(ScrubOrder::Rate(RATE_MAX));
    rig.only(DriveRequest::Scrub(ScrubOrder::Start)).unwrap().unwrap();
    rig.pass_a_tick();
    let read = |rig: &Rig| rig.drive.scrub_status().pass.read.shards;
    // Each step takes a second, and has 128 shards.
    while read(&rig) < 1_500 {
        rig.drive.take_load_jobs().into_iter().for_each(|load| rig.drive.on_loaded(load.run()));
        let job = rig.drive.urgent_job_for_log();
        rig.clock.advance_micros(1_000_000);
        job.into_iter().for_each(|job| rig.drive.job_done(job.run()));
    }
    let announced = rig.drive.scrub_status().seconds_left().unwrap();
    assert!(announced.abs_diff((3_000 - read(&rig)) / 128) <= 2, "{announced} s");
}

/// A paused pass reads nothing, stays paused after a restart, and completes once it is resumed.
#[test]
fn a_pass_is_held() {
    let mut rig = Rig::new();
    (1..=40).for_each(|n| rig.put(&object(n, 400_000)));
    rig.scrub(ScrubOrder::Rate(1 << 20));
    rig.scrub(ScrubOrder::Start);
    let read = |rig: &Rig| rig.drive.scrub_status().pass.read.bytes;
    for _ in 0..20 {
        rig.pass_a_tick();
    }
    assert!((1..rig.drive.facts().used_bytes).contains(&read(&rig)), "it is under way");
    assert!(rig.scrub(ScrubOrder::Pause).paused);
    rig.pass_a_tick();
    let held = read(&rig);
    for _ in 0..20 {
        rig.pass_a_tick();
    }
    assert_eq!(read(&rig), held);
    rig.reopen();
    assert!(
        rig.drive.scrub_status().paused && rig.drive.scrub_status().phase == ScrubPhase::Shards
    );
    assert_eq!(rig.scrub(ScrubOrder::Rate(RATE_MAX)).rate, RATE_MAX);
    rig.scrub(ScrubOrder::Resume);
    (0..40).for_each(|_| rig.pass_a_tick());
    assert!(rig.drive.scrub_status().last.unwrap().is_complete());
    let wrong = rig.call(DriveRequest::Scrub(ScrubOrder::Rate(0)));
    assert!(matches!(wrong, Err(DriveError::Failed { class: ErrorClass::Invalid, .. })));
}

/// A scrub command is durable when it is acknowledged, so it survives a restart right afterwards.
#[test]
fn an_order_outlives_a_crash() {
    let mut rig = Rig::new();
    assert!(rig.scrub(ScrubOrder::Pause).paused);
    rig.reopen();
    assert!(rig.drive.scrub_status().paused);
    rig.scrub(ScrubOrder::Rate(5 << 20));
    rig.reopen();
    assert_eq!(rig.drive.scrub_status().rate, 5 << 20);
}

/// The scrub finds and records a corrupt run block that no request reads, and the pass is then not
/// complete.
#[test]
fn corruption_in_a_run_is_found_and_no_pass_over_it_is_complete() {
    let mut rig = Rig::with(patient());
    (1..=900).for_each(|n| rig.put(&object(n, 100)));
    rig.checkpoint_twice();
    rig.scrub(ScrubOrder::Rate(RATE_MAX));
    assert!(rig.scrub_through().last.unwrap().is_complete());
    rig.corrupt_run();
    let last = rig.scrub_through().last.unwrap();
    assert!(!last.is_complete() && last.run_missed > 0, "{last:?}");
    rig.pass_a_tick();
    assert!(rig.drive.facts().reason.contains("its metadata is corrupt"));
    assert_eq!(rig.drive.scrub_status().complete.unwrap().pass, 1);
}

/// The scrub's rate rises as needed to finish before the next pass is due. A rate that an operator
/// sets takes precedence, even if it equals the default.
#[test]
fn the_rate_follows_from_what_there_is_and_the_time_for_it() {
    let rate = |every| {
        let mut rig = Rig::with(DriveOptions { scrub_every_micros: Some(every), ..patient() });
        let empty = rig.scrub(ScrubOrder::Status).rate;
        of_every_kind(&mut rig);
        (empty, rig.scrub(ScrubOrder::Status).rate, rig)
    };
    let (_, hourly, _) = rate(3_600_000_000);
    assert_eq!(hourly, RATE_DEFAULT);
    let (empty, full, mut rig) = rate(250_000);
    let live = rig.live().bytes;
    assert!(
        empty == RATE_DEFAULT && full > 4 * live && full > RATE_DEFAULT,
        "{empty} {full} {live}"
    );
    assert_eq!(rig.scrub(ScrubOrder::Rate(7)).rate, 7);
    assert_eq!(rig.scrub(ScrubOrder::Rate(RATE_DEFAULT)).rate >> 20, RATE_DEFAULT >> 20);
}

/// A pass starts by itself once the interval has elapsed since the start of the previous one.
#[test]
fn passes_are_due() {
    let hour = 3_600_000_000;
    let mut rig = Rig::with(DriveOptions { scrub_every_micros: Some(hour), ..options() });
    rig.put(&object(1, 500));
    // Formatted long ago, and never scrubbed.
    (0..10).for_each(|_| rig.pass_a_tick());
    assert_eq!(rig.drive.scrub_status().last.unwrap().pass, 1);
    rig.clock.advance_micros(hour / 2);
    (0..10).for_each(|_| rig.pass_a_tick());
    assert_eq!(rig.drive.scrub_status().last.unwrap().pass, 1);
    rig.clock.advance_micros(hour / 2);
    (0..10).for_each(|_| rig.pass_a_tick());
    assert_eq!(rig.drive.scrub_status().last.unwrap().pass, 2);
}

/// The scrub rewrites an extent header that is corrupt or belongs to another extent, and the shard
/// stays intact. It rewrites no intact header.
#[test]
fn headers_of_extents_are_written_anew() {
    for runs in [false, true] {
        let mut rig = Rig::new();
        let (objects, _) = of_every_kind(&mut rig);
        rig.scrub(ScrubOrder::Rate(RATE_MAX));
        if runs {
            rig.checkpoint_twice();
        }
        let large = |object: &&Object| object.shard.len() > 300_000;
        let locations: Vec<_> =
            objects.iter().filter(large).map(|object| rig.header_of(object)).collect();
        assert!(locations.len() > 4);
        let written: Vec<_> = locations.iter().map(|location| rig.block_at(location)).collect();
        let calls = rig.sim.calls();
        let clean = rig.scrub_through();
        assert!(
            clean.last.unwrap().is_complete() && rig.sim.calls() - calls < 20,
            "nothing to mend"
        );
        for (n, (path, at)) in locations.iter().enumerate() {
            if n % 2 == 0 {
                rig.sim.flip_bits(path, at + 30, 0x04);
            } else {
                rig.sim.open(path, Access::Cached).unwrap().write_at(*at, &written[n - 1]).unwrap();
            }
        }
        let found = rig.scrub_through().last.unwrap();
        assert_eq!((found.is_complete(), found.found), (true, 0), "no shard is rotten");
        for ((location, bytes), object) in
            locations.iter().zip(&written).zip(objects.iter().filter(large))
        {
            // The new header of a part may have its object's key, so the keys are not compared.
            let now = rig.block_at(location);
            let then = bytes;
            let named =
                |block: &[u8]| ExtentHeader::decode(block).map(|h| (h.operation, h.ordinal));
            assert_eq!(named(&now), named(then), "{:?}", object.key);
            assert!(rig.whole(object));
        }
        rig.drive.audit().unwrap();
    }
}

impl Rig {
    /// The file and offset of the header of a shard's last extent.
    fn header_of(&self, object: &Object) -> (String, u64) {
        let mut found = None;
        for path in self.sim.files().into_iter().filter(|path| path.ends_with(".vol")) {
            let file = self.sim.open(&path, Access::Cached).unwrap();
            let mut bytes = vec![0; file.len().unwrap() as usize];
            file.read_at(0, &mut bytes).unwrap();
            for (number, block) in bytes.chunks_exact(BLOCK).enumerate() {
                let header = ExtentHeader::decode(block);
                let header = header.ok().filter(|h| h.operation == object.entry.operation);
                let at = header.map(|header| (header.ordinal, path.clone(), number * BLOCK));
                found = found.max(at);
            }
        }
        let (_, path, at) = found.unwrap_or_else(|| panic!("{:?} lies in no volume", object.key));
        (path, at as u64)
    }

    fn block_at(&self, (path, at): &(String, u64)) -> Vec<u8> {
        let mut block = vec![0; BLOCK];
        self.sim.open(path, Access::Cached).unwrap().read_at(*at, &mut block).unwrap();
        block
    }
}
