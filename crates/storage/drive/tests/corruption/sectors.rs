//! Unreadable sectors in each kind of file (INV-DISK-2). They count as corruption, just as wrong
//! bytes do. The drive keeps serving, and distinguishes them from a device that reads nothing at
//! all.

use holdfast_drive::{
    DriveFault,
    device::{BLOCK, BLOCK_U64},
    lsm::manifest::ManifestStore,
    value::scrub_state::RATE_MAX,
    volume::read::Medium,
};
use holdfast_types::{DriveState, ScrubOrder, seam::SeededRandom};

use super::{scrub::of_every_kind, *};

impl Rig {
    /// Spoils the sector in which the first block of a shard ends: bodies repeat themselves, checksums do not.
    fn spoil(&self, object: &Object) {
        let end = object.shard.len().min(object.entry.geometry.block_bytes as usize);
        let (path, at) = self.location_of(object, end - 5).expect("it lies somewhere");
        self.sim.make_sector_unreadable(&path, at);
    }

    fn opened(&self) -> Result<Drive, DriveFault> {
        self.opened_from(&self.sim)
    }

    fn opened_from(&self, sim: &SimDisk) -> Result<Drive, DriveFault> {
        let disk: Arc<dyn Disk> = Arc::new(sim.clone());
        Drive::open(disk, self.options.clone(), Arc::new(self.clock.clone()))
    }

    /// The last file of a directory, by its name.
    fn last_in(&self, directory: &str, suffix: &str) -> String {
        let files = self.sim.files().into_iter();
        let found =
            files.filter(|path| path.starts_with(directory) && path.ends_with(suffix)).max();
        found.expect("there is one")
    }
}

/// Goal: a bad sector costs a range that is read over it one block, and its shard is missing until another copy comes. Method: a
/// shard in a volume and an inline one; the long one read whole.
#[test]
fn a_bad_sector_in_a_shard_costs_that_shard_a_block() {
    let mut rig = Rig::new();
    let objects = [object(1, 9_000), object(2, 700_000)];
    objects.iter().for_each(|object| rig.put(object));
    rig.checkpoint_twice();
    objects.iter().for_each(|object| rig.spoil(object));
    let (long, count) = (&objects[1], objects[1].entry.geometry.stripe_count());
    let read = rig.reader(long, 0, count).unwrap().read_sealed(Medium::Cache, 0, count).unwrap();
    let wrong = read.iter().zip(&long.shard).filter(|(a, b)| a != b).count();
    assert!(wrong > 0 && wrong <= BLOCK, "{wrong} bytes");
    for object in &objects {
        assert_eq!(rig.verify(object), Ok(DriveReply::Accepted(ShardStatus::Missing)));
        assert_eq!(rig.shown(object), (ShardStatus::Missing, 0));
        let source = rig.source(object);
        let healed = rig.install(object, source);
        assert_eq!(healed, Ok(DriveReply::Accepted(ShardStatus::Present)));
        assert!(rig.whole(object));
    }
    let facts = rig.drive.facts();
    assert!(
        facts.state == DriveState::Healthy && facts.reason.contains("sectors (2)"),
        "{facts:?}"
    );
    rig.drive.audit().unwrap();
}

/// Goal: a bad sector in a run hides the keys of its block, and one in the footer hides none. The
/// drive still merges, serves and opens. Method: a block, the footer too, then only the footer.
#[test]
fn a_bad_sector_in_a_run_is_a_range_of_corruption() {
    let mut rig = Rig::with(patient());
    let objects: Vec<Object> = (1..=1500).map(|n| object(n, 100)).collect();
    objects.iter().for_each(|object| rig.put(object));
    rig.checkpoint_twice();
    let run = rig.largest_run();
    rig.sim.make_sector_unreadable(&run, RUN_OFFSET);
    for _ in 0..2 {
        rig.reopen();
        let lost = objects.iter().filter(|object| rig.held(object).is_none()).count();
        assert!(lost > 0 && lost < objects.len() / 2, "{lost}");
        (0..4).for_each(|_| rig.checkpoint_twice());
        assert!(rig.drive.facts().state.serves(), "{}", rig.drive.facts().reason);
    }
    let run = rig.largest_run();
    rig.sim.make_sector_unreadable(&run, rig.sim.len_of(&run).unwrap() - 1);
    rig.reopen();
    assert!(objects.iter().all(|object| rig.held(object) != Some(false)));
    assert!(rig.drive.facts().state.serves());

    let mut rig = Rig::with(patient());
    objects.iter().for_each(|object| rig.put(object));
    rig.checkpoint_twice();
    let run = rig.largest_run();
    rig.sim.make_sector_unreadable(&run, rig.sim.len_of(&run).unwrap() - 1);
    rig.reopen();
    assert!(objects.iter().all(|object| rig.held(object) == Some(true)));
}

/// Goal: the older manifest and a longer replay give the same state (INV-MANIFEST-1). Method: the newest one's first sector.
#[test]
fn a_bad_sector_in_the_newest_manifest_costs_a_longer_replay() {
    let mut rig = Rig::new();
    let objects: Vec<Object> = (1..=20).map(|n| object(n, 9_000)).collect();
    objects.iter().for_each(|object| rig.put(object));
    rig.checkpoint_twice();
    rig.sim.make_sector_unreadable(&rig.last_in("manifest", ".manifest"), 0);
    rig.reopen();
    assert!(objects.iter().all(|object| rig.whole(object)));
    rig.drive.audit().unwrap();
}

/// Goal: where the log ends is not where it cannot be read (INV-LOG-3, INV-LOG-4). A bad sector behind the last batch is room that
/// was never written; one in the middle hides what was acknowledged, and may give it back the next time: nothing is begun without it,
/// and nothing of it set aside. Method: a tail of twenty batches; the block behind
/// them, then one of them.
#[test]
fn the_end_of_the_log_is_told_from_a_bad_sector_in_its_middle() {
    let mut rig = Rig::new();
    let objects: Vec<Object> = (1..=20).map(|n| object(n, 9_000)).collect();
    objects.iter().for_each(|object| rig.put(object));
    let last = &objects[19];
    let (path, at) = rig.location_of(last, last.shard.len() - 5).unwrap();
    let file = rig.sim.open(&path, Access::Direct).unwrap();
    let log = file.read_new(0, file.len().unwrap() as usize).unwrap();
    let behind = |block: &&[u8]| block.iter().all(|byte| *byte == 0);
    let blocks = log.chunks_exact(BLOCK).skip((at / BLOCK_U64) as usize);
    let free = blocks.take_while(|block| !behind(block)).count() as u64;
    let first_free = at / BLOCK_U64 + free;
    // The next block is where a batch may lie that was acknowledged.
    rig.sim.make_sector_unreadable(&path, (first_free + 1) * BLOCK_U64);
    rig.reopen();
    assert!(objects.iter().all(|object| rig.whole(object)));
    rig.spoil(&objects[10]);
    let (fault, files) = (rig.opened().map(|_| ()).unwrap_err(), rig.sim.files());
    assert!(matches!(fault, DriveFault::Unread { .. }), "{fault}");
    assert_eq!(files, rig.sim.files(), "a person decides what becomes of them");
}

/// Goal: an acknowledged batch is not forgotten because it is the last one (INV-LOG-4). The story: the chain seemed to end before it, and
/// nothing lay behind; the drive counted without it, and where another one had missed that write, too, it was gone. Method: the sectors of
/// the last batch, one after the other, until none is left.
#[test]
fn the_last_batch_is_not_forgotten() {
    let mut rig = Rig::new();
    let objects: Vec<Object> = (1..=5).map(|n| object(n, 9_000)).collect();
    objects.iter().for_each(|object| rig.put(object));
    let (path, body) = rig.location_of(&objects[4], 0).unwrap();
    let first = body / BLOCK_U64;
    for block in first..first + 3 {
        let sim = rig.sim.fork();
        sim.make_sector_unreadable(&path, block * BLOCK_U64);
        let fault = rig.opened_from(&sim).map(|_| ()).expect_err("something of it is lost");
        assert!(matches!(fault, DriveFault::Unread { .. }), "{block}: {fault}");
    }
}

/// Goal: a bad sector that replay does not need keeps no drive closed. Method: the first one of the segment in whose midst replay begins.
#[test]
fn a_bad_sector_before_the_tail_costs_nothing() {
    let mut rig = Rig::new();
    let objects: Vec<Object> = (1..=5).map(|n| object(n, 9_000)).collect();
    objects.iter().for_each(|object| rig.put(object));
    rig.checkpoint_twice();
    let segment = rig.sim.files().into_iter().find(|path| path.starts_with("log/")).unwrap();
    rig.sim.make_sector_unreadable(&segment, 0);
    rig.reopen();
    assert!(objects[1..].iter().all(|object| rig.whole(object)));
}

/// Goal: a segment with a bad sector is emptied as far as it can be read, and the drive goes on. Method: small objects, most of them
/// overwritten, so that old segments are read for what is left of them; a sector of each.
#[test]
fn a_bad_sector_in_an_old_segment_keeps_nothing_from_being_moved() {
    let mut rig = Rig::with(DriveOptions { segments_soft_max: 1, ..options() });
    let objects: Vec<Object> = (1..=200).map(|n| object(n, 20_000)).collect();
    objects.iter().for_each(|object| rig.put(object));
    let newer = |n: u64| Object { key: objects[n as usize].key.clone(), ..object(1_000 + n, 100) };
    (0..200).filter(|n| n % 10 > 0).for_each(|n| rig.put(&newer(n)));
    let kept: Vec<&Object> = objects.iter().step_by(10).collect();
    // Each third of what is left: in every old segment there are others.
    kept.iter().step_by(3).for_each(|object| rig.spoil(object));
    (0..4).for_each(|_| rig.checkpoint_twice());
    assert!(rig.drive.facts().state.serves(), "{}", rig.drive.facts().reason);
    for (n, object) in kept.iter().enumerate() {
        assert_eq!(rig.whole(object), n % 3 > 0, "{n}");
    }
    rig.drive.audit().unwrap();
}

/// Goal: the scrub goes on behind a bad sector, finds every shard that has one, and what frames a run. Method: shards of every kind.
#[test]
fn the_scrub_goes_on_behind_bad_sectors() {
    let mut rig = Rig::new();
    let (objects, _) = of_every_kind(&mut rig);
    rig.checkpoint_twice();
    let live = rig.drive.durable_facts().shards;
    let large: Vec<&Object> = objects.iter().filter(|o| o.shard.len() > 300_000).collect();
    large.iter().for_each(|object| rig.spoil(object));
    rig.scrub(ScrubOrder::Rate(RATE_MAX));
    let last = rig.scrub_through().last.unwrap();
    assert_eq!((last.read.shards, last.found), (live, large.len() as u64));
    assert!(last.is_complete() && rig.drive.facts().state.serves());
    let run = rig.last_in("runs", ".run");
    rig.sim.make_sector_unreadable(&run, rig.sim.len_of(&run).unwrap() - 1);
    let last = rig.scrub_through().last.unwrap();
    assert!(!last.is_complete() && last.run_missed > 0, "{last:?}");
    assert!(rig.drive.facts().state.serves());
}

/// Goal: a device that reads nothing at all is not treated as corrupt: its drive is faulty at once
/// and says why, no shard of it is called missing, and when the device is back everything is there.
/// Method: every read fails, a reader complains.
#[test]
fn a_device_that_reads_nothing_is_faulty() {
    let mut rig = Rig::new();
    let objects = [object(1, 9_000), object(2, 700_000)];
    objects.iter().for_each(|object| rig.put(object));
    rig.checkpoint_twice();
    assert_eq!(rig.verify(&objects[1]), Ok(DriveReply::Accepted(ShardStatus::Present)));
    rig.sim.refuse_reads(true);
    let verdict = rig.verify(&objects[1]);
    assert!(
        matches!(&verdict, Err(DriveError::Failed { class: ErrorClass::Unavailable, .. })),
        "{verdict:?}"
    );
    let facts = rig.drive.facts();
    assert_eq!(facts.state, DriveState::Faulty);
    assert!(facts.reason.contains("nothing else on the device can be read"), "{}", facts.reason);
    assert!(
        matches!(rig.opened().map(|_| ()), Err(DriveFault::Disk(_))),
        "not taken for lost memory"
    );
    rig.sim.refuse_reads(false);
    rig.reopen();
    for object in &objects {
        assert_eq!(rig.verify(object), Ok(DriveReply::Accepted(ShardStatus::Present)));
    }
}

/// Goal: whichever manifest a drive opens from, the runs that it names are there (INV-MANIFEST-1). The story: the newest one did not
/// read for a moment; the drive opened from the one before, removed the runs that the newest alone names, and fell. Then the newest
/// read again, and all keys of its run were hidden. Method: the same, with crashes that keep some of what was removed.
#[test]
fn a_manifest_that_reads_again_names_nothing_that_went() {
    let mut rig = Rig::new();
    let objects: Vec<Object> = (1..=20).map(|n| object(n, 9_000)).collect();
    objects.iter().for_each(|object| rig.put(object));
    rig.checkpoint_twice();
    let newest = rig.last_in("manifest", ".manifest");
    for seed in 0..16 {
        let sim = rig.sim.fork();
        sim.flip_bits(&newest, 40, 1);
        let open = || rig.opened_from(&sim).unwrap();
        drop(open());
        sim.crash(&SeededRandom::new(seed));
        if sim.files().contains(&newest) {
            sim.flip_bits(&newest, 40, 1);
        }
        let drive = open();
        drive.audit().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

/// Goal: acknowledged batches behind a bad region are never taken for nothing (INV-LOG-4). The story: a read gives up after some bad
/// sectors, and what it did not read counted as room that was never written; the log ended before the region, and what lay behind it
/// was forgotten. Method: a tail of a few batches, then bad sectors as long as a read tries, then more batches, all in one window.
#[test]
fn batches_behind_a_bad_region_are_not_forgotten() {
    let mut rig = Rig::new();
    let objects: Vec<Object> = (1..=40).map(|n| object(n, 9_000)).collect();
    objects.iter().for_each(|object| rig.put(object));
    let (path, first) = rig.location_of(&objects[10], 0).unwrap();
    let (behind, last) = rig.location_of(&objects[39], 0).unwrap();
    assert!(path == behind && last > first + 64 * BLOCK_U64 && last < first + (1 << 20));
    (0..40).for_each(|block| rig.sim.make_sector_unreadable(&path, first + block * BLOCK_U64));
    let fault = rig.opened().map(|_| ()).unwrap_err();
    assert!(matches!(fault, DriveFault::Unread { .. }), "{fault}");
}

/// Goal: a bad region of a run hides what lay in it, not what a read over it did not come to. Method: forty bad sectors in a row; the
/// scrub, which reads more at once.
#[test]
fn a_bad_region_of_a_run_hides_what_lay_in_it_alone() {
    let mut rig = Rig::with(patient());
    let objects: Vec<Object> = (1..=2500).map(|n| object(n, 100)).collect();
    objects.iter().for_each(|object| rig.put(object));
    rig.checkpoint_twice();
    let run = rig.largest_run();
    let blocks = rig.sim.len_of(&run).unwrap() / BLOCK_U64;
    assert!(blocks > 120, "{blocks}");
    (0..40).for_each(|block| rig.sim.make_sector_unreadable(&run, block * BLOCK_U64));
    rig.scrub(ScrubOrder::Rate(RATE_MAX));
    rig.scrub_through();
    let lost = objects.iter().filter(|object| rig.held(object).is_none()).count() as u64;
    assert!(lost > 100 && lost * blocks < 2500 * 60, "{lost} of 2500 in {blocks} blocks");
}

/// Goal: pages that both manifests name are read while the drive runs, and are named by none any
/// more once they are corrupted. Method: every sector of them; the scrub; then the manifests there
/// are.
#[test]
fn the_scrub_leaves_corrupt_pages_of_manifests_behind() {
    let mut rig = Rig::new();
    (1..=6).for_each(|n| rig.put(&object(n, 700_000)));
    rig.checkpoint_twice();
    run_jobs(&mut rig.drive);
    let (pages, shared) = ("manifest/pages", || Arc::new(rig.sim.clone()) as Arc<dyn Disk>);
    let blocks = (0..rig.sim.len_of(pages).unwrap()).step_by(BLOCK);
    blocks.for_each(|at| rig.sim.make_sector_unreadable(pages, at));
    assert!(ManifestStore::open(shared(), DRIVE).unwrap().0.lacks_blocks());
    rig.scrub(ScrubOrder::Rate(RATE_MAX));
    assert!(rig.scrub_through().last.unwrap().is_complete());
    run_jobs(&mut rig.drive);
    let (store, _) = ManifestStore::open(Arc::new(rig.sim.clone()), DRIVE).unwrap();
    assert!(!store.lacks_blocks(), "{store:?}");
    rig.reopen();
    rig.drive.audit().unwrap();
}
