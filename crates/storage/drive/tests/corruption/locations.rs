//! Corrupt ranges of locations and pending items, which the drive rebuilds from the registers
//! (INV-FILL-2).

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use holdfast_drive::{
    BackgroundJob, Drive, DriveFault, DriveOptions,
    device::{Access, BLOCK, Disk, sim::SimDisk},
    drive::{LoadJob, LoadOutcome, run_jobs, sim::void_locations},
    index::{MemoryMedium, keeper::IndexBackend},
    value::{LOCATION_SPACE, LocationRecord, REPAIR_SPACE},
};
use holdfast_drive_api::{CorruptRange, DriveReply, DriveRequest, ListPending, PendingKind};
use holdfast_register::{Held, HolderMask, KeyExtent, ShardStatus};
use holdfast_types::{Entry, EntryKind, Geometry, OperationId, codec::Reader};

use super::{Object, Rig, SHARD, made_of, object, patient};

thread_local! {
    /// The number of objects without parts in this test.
    static OBJECTS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Enough objects for many blocks of locations.
const MANY: u64 = 1500;

/// The number of objects that have two parts.
pub(super) const MADE: u64 = 60;

/// The first numbers of the unsettled objects, the parts, the multipart objects and the overwrites
/// in [`Rig::two_layers`].
const OPEN: u64 = 20_000;
const PARTS: u64 = 30_000;
pub(super) const COMPOSED: u64 = 40_000;
pub(super) const LATER: u64 = 100_000;

fn newer(n: u64) -> Object {
    Object { key: object(n, 100).key, ..object(n + LATER, 100) }
}

pub(super) fn tombstone(of: &Object, n: u64) -> Object {
    let bare = object(n, 0);
    let (kind, geometry) = (EntryKind::Tombstone, Geometry::EMPTY);
    Object { key: of.key.clone(), entry: Entry { kind, geometry, ..bare.entry }, ..bare }
}

pub(super) fn parts_of(n: u64) -> [Object; 2] {
    [object(PARTS + 2 * n, 100), object(PARTS + 2 * n + 1, 100)]
}

pub(super) fn indexed() -> DriveOptions {
    DriveOptions { index: IndexBackend::Memory(MemoryMedium::new()), ..patient() }
}

/// The blocks of a run's file: offset and first key.
pub(super) fn blocks_of(sim: &SimDisk, path: &str) -> Vec<(u64, Bytes)> {
    let file = sim.open(path, Access::Cached).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(0, &mut bytes).unwrap();
    let footer = &bytes[bytes.len() - 160..];
    let number = |at: usize| u64::from_be_bytes(footer[at..at + 8].try_into().unwrap());
    let blocks = number(48);
    let separators = number(72) as usize;
    let mut input = Reader::new(&bytes[separators..]);
    let separator = |_| {
        let (offset, _) = (input.varint().unwrap(), input.varint().unwrap());
        let key = input.blob_bytes().unwrap();
        input.array::<28>().unwrap();
        (offset, key)
    };
    (0..blocks).map(separator).collect()
}

/// Flips a bit in the `nth` block that has only keys of the keyspaces `kinds`, in the newest run
/// that has that many.
pub(super) fn corrupt_block(sim: &SimDisk, kinds: std::ops::RangeInclusive<u8>, nth: usize) {
    let files = sim.files();
    for path in files.iter().rev().filter(|path| path.ends_with(".run")) {
        let blocks = blocks_of(sim, path);
        let of_kind = |at: &usize| {
            let inside = |at: usize| blocks.get(at).is_none_or(|b| kinds.contains(&b.1[0]));
            inside(*at) && inside(at + 1)
        };
        let found: Vec<usize> = (0..blocks.len()).filter(of_kind).collect();
        if let Some(at) = found.get(nth) {
            return sim.flip_bits(path, blocks[*at].0 + 40, 0x10);
        }
    }
    panic!("no block of {kinds:?}");
}

impl Rig {
    fn all_pending(&mut self, kind: PendingKind) -> BTreeMap<OperationId, HolderMask> {
        let list = ListPending { kind, age_micros: 0, after: None, limit: 1 << 20 };
        match self.call(DriveRequest::ListPending(list)) {
            Ok(DriveReply::Pending(pending)) => {
                pending.into_iter().map(|item| (item.operation, item.missing)).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// Deletes the objects that may lack a shard, so that the drive frees its unlocated shards.
    pub(super) fn delete_objects_without_shards(&mut self) {
        self.clock.advance_micros(60_000_000);
        for key in self.index().0 {
            let deleted = tombstone(&Object { key, ..object(0, 0) }, 45_000_000);
            let view = self.view(&deleted).unwrap();
            let mut entries = view.registers.values().flat_map(|register| &register.entries);
            let is_open = |held: &Held| !held.settled && !held.entry.parts.is_empty();
            if entries.any(|held| held.shard == ShardStatus::Missing || is_open(held)) {
                self.put(&deleted);
            }
        }
        // The last Settle causes no flush of its own.
        self.clock.advance_micros(2_000_000);
        run_jobs(&mut self.drive);
    }

    /// A drive with two layers of objects. The first has plain, multipart and unsettled objects.
    /// The second overwrites every third plain object and deletes every seventh. Some shards are in
    /// the log, and the others in volumes.
    pub(super) fn two_layers(options: DriveOptions, objects: u64) -> Self {
        let mut rig = Self::with(options);
        super::EPOCH.set(0);
        OBJECTS.set(objects);
        for n in 1..=objects {
            rig.uploads_all = n % 2 == 0;
            rig.put(&object(n, 100));
        }
        for n in 1..=MADE {
            rig.uploads_all = n % 2 == 0;
            parts_of(n).iter().for_each(|part| rig.put(part));
            rig.put(&made_of(COMPOSED + n, &parts_of(n)));
            rig.accept(&object(OPEN + n, 100));
        }
        rig.checkpoint_twice();
        for n in 1..=objects {
            rig.uploads_all = n % 4 == 0;
            if n % 7 == 0 {
                rig.put(&tombstone(&object(n, 100), n + LATER));
            } else if n % 3 == 0 {
                rig.put(&newer(n));
            }
        }
        rig.checkpoint_twice();
        rig.reopen();
        rig.drive.audit().unwrap();
        rig.drive.audit_blocks().unwrap();
        rig
    }
}

/// The latest version of object `n` in [`Rig::two_layers`], or `None` if it was deleted.
pub(super) fn last(n: u64) -> Option<Object> {
    match n {
        n if n % 7 == 0 => None,
        n if n % 3 == 0 => Some(newer(n)),
        n => Some(object(n, 100)),
    }
}

/// All live objects and parts of [`Rig::two_layers`] that have a shard.
fn all() -> Vec<Object> {
    let plain = (1..=OBJECTS.get()).filter_map(last);
    let parts = (1..=MADE).flat_map(parts_of);
    let open = (1..=MADE).map(|n| object(OPEN + n, 100));
    plain.chain(parts).chain(open).collect()
}

/// The operations whose shards cannot be read back intact.
fn lost(rig: &mut Rig) -> BTreeSet<OperationId> {
    let lost = all().into_iter().filter(|object| !rig.whole(object));
    lost.map(|object| object.entry.operation).collect()
}

/// Checks that the `lost` shards are reported as missing, and restores them as the healer does.
fn heal(rig: &mut Rig, lost: &BTreeSet<OperationId>) {
    let is_lost = |object: &Object| lost.contains(&object.entry.operation);
    for n in 1..=MADE {
        let whole = made_of(COMPOSED + n, &parts_of(n));
        let short = parts_of(n).iter().any(is_lost);
        let expected = if short { ShardStatus::Missing } else { ShardStatus::NoData };
        assert_eq!(rig.shown(&whole).0, expected, "{n}");
        for part in parts_of(n).iter().filter(|part| is_lost(part)) {
            let source = rig.source(part);
            let brought = rig.repair_part(&whole, part, source);
            assert_eq!(brought, Ok(DriveReply::Accepted(ShardStatus::Present)));
        }
        if short {
            let healed = rig.install(&whole, super::ShardSource::NoData);
            assert_eq!(healed, Ok(DriveReply::Accepted(ShardStatus::NoData)));
        }
    }
    for object in all().iter().filter(|object| is_lost(object)) {
        assert_eq!(rig.shown(object).0, ShardStatus::Missing, "{:?}", object.key);
        let source = rig.source(object);
        let brought = rig.install(object, source);
        assert_eq!(brought, Ok(DriveReply::Accepted(ShardStatus::Present)));
    }
}

/// Checks that all shards are intact, that no repair is pending, and that the audits pass.
fn check_whole(rig: &mut Rig) {
    assert_eq!(rig.ranges(), []);
    assert_eq!(rig.drive.facts().reason, "");
    for object in all() {
        assert!(rig.whole(&object) && rig.shown(&object).0 == ShardStatus::Present);
    }
    for n in (1..=OBJECTS.get()).filter(|n| last(*n).is_none()) {
        assert_eq!(rig.held(&object(n, 100)), Some(false), "{n}");
    }
    assert_eq!(rig.all_pending(PendingKind::Repairs), BTreeMap::new());
    let tombstones = (1..=OBJECTS.get()).filter(|n| last(*n).is_none()).count();
    assert_eq!(rig.all_pending(PendingKind::Tombstones).len(), tombstones);
    rig.drive.audit().unwrap();
    rig.drive.audit_blocks().unwrap();
}

/// INV-FILL-2: the drive rebuilds a hidden range of locations from its own registers.
///
/// Exactly the shards of that range become missing and are listed for repair, including those of
/// parts and unsettled entries. Overwritten and deleted objects stay gone. Once the shards are
/// restored, all counters, references, pending items and blocks are correct, so nothing leaks.
///
/// The corrupt block is in the newer or the older run. The test includes restarts, and runs with
/// and without an index, and on the log of a release that voided the locations before its recount.
#[test]
fn a_range_of_locations_is_known_again() {
    let cases =
        [(patient(), 1, false), (patient(), 4, false), (indexed(), 1, false), (patient(), 1, true)];
    for (options, nth, is_voided) in cases {
        let mut rig = Rig::two_layers(options, MANY);
        let used = rig.drive.facts().used_bytes;
        corrupt_block(&rig.sim, LOCATION_SPACE..=LOCATION_SPACE, nth);
        rig.reopen();
        for object in all() {
            rig.whole(&object);
        }
        if is_voided {
            drop(rig.drive.tick());
            rig.drive.flush();
            rig.reopen();
            void_locations(&mut rig.drive);
        }
        run_jobs(&mut rig.drive);
        let missing = lost(&mut rig);
        assert!(missing.len() > 50 && missing.len() < all().len() / 2, "{}", missing.len());
        for restarted in [false, true] {
            assert_eq!(lost(&mut rig), missing, "{restarted}");
            let mask = HolderMask::default().with(SHARD.0);
            let repairs = rig.all_pending(PendingKind::Repairs);
            let listed = |object: &Object| {
                let operation = object.entry.operation;
                assert_eq!(repairs.contains_key(&operation), missing.contains(&operation));
            };
            (1..=OBJECTS.get()).filter_map(last).for_each(|object| listed(&object));
            assert!(repairs.values().all(|missing| *missing == mask));
            assert_eq!(rig.drive.facts().used_bytes, used, "unhealed shards are not freed");
            rig.drive.audit_blocks().unwrap();
            rig.reopen();
        }
        for n in 1..=MADE {
            let open = object(OPEN + n, 100);
            let expected = match missing.contains(&open.entry.operation) {
                true => ShardStatus::Missing,
                false => ShardStatus::Present,
            };
            assert_eq!(rig.shown(&open).0, expected, "an open entry, too");
            rig.settle(&open);
        }
        heal(&mut rig, &missing);
        for _ in 0..2 {
            run_jobs(&mut rig.drive);
            check_whole(&mut rig);
            rig.reopen();
        }
    }
}

/// A healed part stays readable while an object needs it, although its shard index and reference
/// count were lost. The test heals the parts, and deletes their own registers before the census.
#[test]
fn a_healed_part_outlives_its_own_register() {
    let mut rig = Rig::two_layers(patient(), 500);
    let location = LocationRecord::key(parts_of(MADE / 2)[0].entry.operation);
    let oldest = super::intact::runs(&rig).remove(0);
    let blocks = blocks_of(&rig.sim, &oldest);
    let (offset, _) = blocks.iter().rfind(|(_, first)| first[..] <= location[..]).unwrap();
    rig.sim.flip_bits(&oldest, offset + 40, 0x10);
    rig.reopen();
    lost(&mut rig);
    run_jobs(&mut rig.drive);
    let missing = lost(&mut rig);
    let mut healed = 0;
    for n in 1..=MADE {
        for part in parts_of(n).iter().filter(|part| missing.contains(&part.entry.operation)) {
            let source = rig.source(part);
            rig.repair_part(&made_of(COMPOSED + n, &parts_of(n)), part, source).unwrap();
            rig.put(&tombstone(part, 2 * LATER + n));
            assert!(rig.whole(part), "{n}");
            healed += 1;
        }
    }
    assert!(healed > 0);
}

/// INV-FILL-2: the pending items of a corrupt block are rebuilt from the registers, so all
/// tombstones are listed again.
#[test]
fn a_range_of_pending_items_is_known_again() {
    let mut rig = Rig::with(patient());
    super::EPOCH.set(0);
    let objects: Vec<Object> = (1..=MANY).map(|n| object(n, 100)).collect();
    for (n, object) in objects.iter().enumerate() {
        rig.put(object);
        if n % 2 == 0 {
            rig.put(&tombstone(object, n as u64 + LATER));
        }
    }
    rig.checkpoint_twice();
    corrupt_block(&rig.sim, REPAIR_SPACE..=REPAIR_SPACE + 2, 2);
    rig.reopen();
    let all = MANY as usize / 2;
    let list =
        ListPending { kind: PendingKind::Tombstones, age_micros: 0, after: None, limit: 1 << 20 };
    let met = rig.call(DriveRequest::ListPending(list));
    assert!(met.is_err(), "rot is met: {met:?}");
    run_jobs(&mut rig.drive);
    for _ in 0..2 {
        assert_eq!(rig.all_pending(PendingKind::Tombstones).len(), all);
        assert_eq!(rig.ranges(), []);
        rig.drive.audit().unwrap();
        rig.reopen();
    }
}

/// No tally runs while a range of registers is hidden, even after the pending items are recounted.
/// It would leave those registers out of the counters, which could then fall below zero.
#[test]
fn the_tally_waits_until_all_registers_are_refilled() {
    let mut rig = Rig::with(patient());
    super::EPOCH.set(0);
    (1..=MANY).for_each(|n| rig.put(&tombstone(&object(n, 0), n)));
    rig.checkpoint_twice();
    let registers = rig.drive.facts().registers;
    corrupt_block(&rig.sim, REPAIR_SPACE..=REPAIR_SPACE + 2, 2);
    corrupt_block(&rig.sim, 1..=5, 2);
    rig.reopen();
    let list =
        ListPending { kind: PendingKind::Tombstones, age_micros: 0, after: None, limit: 1 << 20 };
    rig.only(DriveRequest::ListPending(list));
    let hidden = (1..=MANY).filter(|n| rig.held(&object(*n, 0)).is_none()).count();
    assert!(hidden > 0 && !rig.all_pending(PendingKind::Tombstones).is_empty());
    assert_eq!(rig.drive.facts().registers, registers);
    assert_eq!(rig.fill(1), Ok(DriveReply::Done));
    let mut opened = rig.ranges();
    opened.retain(CorruptRange::is_unfilled);
    assert_eq!(rig.filled(1, opened), Ok(DriveReply::Done));
    rig.put(&object(500_000, 100));
    assert_eq!(rig.ranges(), []);
    rig.drive.audit().unwrap();
}

/// After a range of registers is filled, the drive frees the shards and parts that nothing
/// references any more, and drops the pending items of registers that were not restored. The test
/// restores every second hidden multipart object, and keeps writing.
#[test]
fn what_nobody_names_after_a_fill_goes() {
    let mut rig = Rig::with(patient());
    super::EPOCH.set(0);
    let made = |n: u64| made_of(COMPOSED + n, &parts_of(n));
    for n in 1..=MANY / 3 {
        rig.uploads_all = n % 2 == 0;
        for part in parts_of(n) {
            rig.put(&part);
            let gone = tombstone(&part, n + LATER);
            if n % 3 == 0 {
                rig.put(&made(n));
                rig.put(&gone);
            }
        }
        rig.accept(&made(n));
        if n % 5 > 0 {
            rig.settle(&made(n));
        }
    }
    rig.checkpoint_twice();
    let before = rig.drive.facts();
    corrupt_block(&rig.sim, 1..=5, 20);
    rig.reopen();
    let silent: Vec<u64> = (1..=MANY / 3).filter(|n| rig.held(&made(*n)).is_none()).collect();
    assert!(silent.len() > 5, "{silent:?}");
    run_jobs(&mut rig.drive);
    assert_eq!(rig.fill(1), Ok(DriveReply::Done));
    for n in silent.iter().filter(|n| *n % 2 == 0) {
        let brought = rig.install(&made(*n), super::ShardSource::NoData);
        assert_eq!(brought, Ok(DriveReply::Accepted(ShardStatus::NoData)));
    }
    // The pending items of void registers must not end a listing early.
    let open = (1..=MANY / 3).filter(|n| n % 5 == 0 && n % 3 > 0 && !silent.contains(n)).count();
    assert!(rig.all_pending(PendingKind::Unsettled).len() >= open);
    let opened = rig.ranges();
    assert_eq!(rig.filled(1, opened), Ok(DriveReply::Done));
    for restarted in [false, true] {
        rig.put(&object(500_000 + u64::from(restarted), 100));
        run_jobs(&mut rig.drive);
        assert_eq!(rig.ranges(), []);
        rig.drive.audit().unwrap();
        rig.drive.audit_blocks().unwrap();
        rig.reopen();
    }
    let facts = rig.drive.facts();
    assert!(facts.used_bytes < before.used_bytes && facts.registers < before.registers);
    for n in (1..=MANY / 3).filter(|n| !silent.contains(n)) {
        assert!(parts_of(n).iter().all(|part| rig.whole(part)), "{n}");
    }
}

/// INV-BUCKET-4: the registers of a deleted bucket that reference hidden locations are erased once
/// those are recounted. The bucket is deleted after the corruption is found, and before the
/// recount.
#[test]
fn a_deleted_bucket_is_erased_once_its_locations_are_known() {
    let mut rig = Rig::with(patient());
    super::EPOCH.set(0);
    let objects: Vec<Object> = (1..=MANY).map(|n| object(n, 100)).collect();
    for (n, object) in objects.iter().enumerate() {
        rig.uploads_all = n % 2 == 0;
        rig.put(object);
    }
    rig.checkpoint_twice();
    corrupt_block(&rig.sim, LOCATION_SPACE..=LOCATION_SPACE, 1);
    rig.reopen();
    for object in &objects {
        let (scope, key) = (super::scope(), object.key.clone());
        rig.only(DriveRequest::Read(super::Read {
            scope,
            key,
            extent: KeyExtent::Front,
            inline: true,
            known: None,
        }));
    }
    let bucket = super::BucketStamp {
        epoch: super::BucketEpoch(9),
        phase: super::BucketPhase::Deleted,
        ..super::BUCKET
    };
    let deleted = super::Scope { bucket, ..super::scope() };
    assert_eq!(rig.only(DriveRequest::InstallBucket(deleted)), Some(Ok(DriveReply::Done)));
    for _ in 0..50 {
        run_jobs(&mut rig.drive);
        rig.clock.advance_micros(100_000);
    }
    assert_eq!(rig.ranges(), []);
    let facts = rig.drive.facts();
    assert_eq!((facts.registers, facts.used_bytes, facts.repairs), (0, 0, 0));
    rig.drive.audit().unwrap();
    rig.drive.audit_blocks().unwrap();
}

/// INV-FILL-2: a recount reaches the same result after a power cut at any step.
///
/// A step is one log batch, lookup or job. After each crash, the test writes new objects. If the
/// corruption is already recorded, it also corrupts the pages that both manifests reference
/// (INV-MANIFEST-2).
fn crash_at_any_step_of_a_count(jobs_first: bool) {
    let rig = Rig::two_layers(patient(), 500);
    corrupt_block(&rig.sim, LOCATION_SPACE..=LOCATION_SPACE, 1);
    let random = holdfast_types::seam::SeededRandom::new(7);
    let mut expected: Option<BTreeSet<OperationId>> = None;
    let (mut ends, mut reported_anew) = (0, 0);
    for steps in 0.. {
        let mut rig = Rig { sim: rig.sim.fork(), clock: rig.clock.clone(), ..Rig::new() };
        rig.options = patient();
        rig.reopen();
        for object in all() {
            rig.only(DriveRequest::Read(super::Read {
                scope: super::scope(),
                key: object.key.clone(),
                extent: KeyExtent::Front,
                inline: true,
                known: None,
            }));
        }
        let is_done = !Threads::default().steps(&mut rig, steps, jobs_first);
        rig.sim.crash(&random);
        reported_anew += u32::from(rig.lose_pages());
        rig.reopen();
        // New shards take free blocks, and must not overwrite live ones.
        for n in 0..20 {
            rig.uploads_all = n % 2 == 0;
            rig.put(&object(60_000 + n, 100));
        }
        for object in all() {
            rig.whole(&object);
        }
        run_jobs(&mut rig.drive);
        let missing = lost(&mut rig);
        assert!((0..20).all(|n| rig.whole(&object(60_000 + n, 100))), "{steps}");
        assert_eq!(*expected.get_or_insert_with(|| missing.clone()), missing, "{steps}");
        for n in 1..=MADE {
            rig.settle(&object(OPEN + n, 100));
        }
        heal(&mut rig, &missing);
        run_jobs(&mut rig.drive);
        check_whole(&mut rig);
        ends += u32::from(is_done);
        if ends > 4 {
            assert!(steps > 10 && reported_anew > 10, "{steps}, {reported_anew} are few");
            return;
        }
    }
}

#[test]
fn a_crash_at_any_step_of_a_count_is_gone_on_from() {
    crash_at_any_step_of_a_count(false);
}

#[test]
fn a_crash_at_any_step_of_a_count_with_jobs_first_is_gone_on_from() {
    crash_at_any_step_of_a_count(true);
}

impl Rig {
    /// Corrupts the pages of the manifests if the drive can open without them, and returns whether
    /// it did.
    fn lose_pages(&mut self) -> bool {
        let (spoilt, pages) = (self.sim.fork(), "manifest/pages");
        let blocks = (0..spoilt.len_of(pages).unwrap()).step_by(BLOCK);
        blocks.for_each(|at| spoilt.flip_bits(pages, at, 1));
        let disk: Arc<dyn Disk> = Arc::new(spoilt.fork());
        let opened = Drive::open(disk, self.options.clone(), Arc::new(self.clock.clone()));
        let is_reported = match opened.map(|_| ()) {
            Ok(()) => true,
            Err(DriveFault::Unread { .. }) => false,
            Err(fault) => panic!("{fault}"),
        };
        if is_reported {
            self.sim = spoilt;
        }
        is_reported
    }
}

/// The work that is queued for a drive's threads.
#[derive(Default)]
pub(super) struct Threads {
    jobs: VecDeque<BackgroundJob>,
    loads: VecDeque<LoadJob>,
}

impl Threads {
    /// Runs up to `steps` batches, jobs or lookups. Returns false if it ran out of work.
    pub(super) fn steps(&mut self, rig: &mut Rig, steps: u32, jobs_first: bool) -> bool {
        for _ in 0..steps {
            // Long enough for a batch to be written even if no request waits for it.
            rig.clock.advance_micros(600_000);
            if let Some(batch) = rig.drive.take_batch() {
                let outcome = batch.run();
                rig.drive.batch_done(outcome);
                continue;
            }
            if self.jobs.is_empty() {
                let named: Vec<BackgroundJob> = rig.drive.tick();
                self.jobs.extend(named.into_iter().filter(|job| job.name != "ask for space"));
            }
            self.loads.extend(rig.drive.take_load_jobs());
            let job =
                (jobs_first || self.loads.is_empty()).then(|| self.jobs.pop_front()).flatten();
            if let Some(job) = job {
                let outcome = job.run();
                rig.drive.job_done(outcome);
            } else if let Some(load) = self.loads.pop_front() {
                let outcome: LoadOutcome = load.run();
                rig.drive.on_loaded(outcome);
            } else if rig.drive.waiting() == 0 {
                return false;
            }
        }
        true
    }
}
