//! Tests of how a drive detects, records, survives and heals corruption. The drive verifies a
//! reader's report itself, and keeps the intact blocks of a corrupt shard until it has a new copy.

mod abandoned;
mod counting;
mod fill;
mod index;
mod intact;
mod locations;
mod lost;
mod lost_keys;
mod requests;
mod runs;
mod scrub;
mod sectors;
mod traffic;
mod unread;
mod vouching;

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use holdfast_drive::{
    Drive, DriveOptions, Identity,
    device::{Access, Disk, sim::SimDisk},
    drive::run_jobs,
    volume::{VolumeSizes, read::ShardReader},
};
use holdfast_drive_api::{
    Accept, DriveError, DriveReply, DriveRequest, DriveResult, Install, ListPending, MemberRequest,
    PendingKind, Read, RepairPart, Scope, Settle, ShardRead, ShardSource, UploadTarget, Verify,
};
use holdfast_erasure::{Salt, encode_body};
use holdfast_register::{HolderMask, KeyExtent, ShardStatus};
use holdfast_types::{
    Ballot, BucketEpoch, BucketId, BucketPhase, BucketStamp, ClusterId, DriveId, Entry, EntryKind,
    ErrorClass, Geometry, HybridTime, OperationId, Parity, PartList, PartRef, RegisterKey,
    SetEpoch, SetIndex, ShardIndex, VersionId, WriterId, seam::ManualClock,
};

use requests::{accept, install, settle};

const START_MICROS: u64 = 1_700_000_000_000_000;
const DRIVE: DriveId = DriveId(0xd1);
const SHARD: ShardIndex = ShardIndex(2);
const SET_SIZE: u8 = 4;
const BUCKET: BucketStamp =
    BucketStamp { id: BucketId(0xb), epoch: BucketEpoch(1), phase: BucketPhase::Live };

/// An offset that is within a block of registers, in a run of over 100,000 bytes.
const RUN_OFFSET: u64 = 50_000;

struct Rig {
    /// Whether small shards are uploaded to volumes too.
    uploads_all: bool,
    options: DriveOptions,
    sim: SimDisk,
    clock: ManualClock,
    drive: Drive,
}

/// One object: its entry and this drive's shard.
#[derive(Clone)]
struct Object {
    key: RegisterKey,
    entry: Entry,
    shard: Bytes,
}

fn object(n: u64, len: usize) -> Object {
    let time = HybridTime::from_micros(START_MICROS + n);
    let ballot = Ballot { generation: 1, time, writer: WriterId(1) };
    let operation = OperationId(u128::from(n) << 64 | 0xfeed);
    let geometry = Geometry::new(2, SET_SIZE, len as u64);
    let mix =
        |at: usize| ((at as u64 + 1 + (n << 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33) as u8;
    let body: Vec<u8> = (0..len).map(mix).collect();
    let salts: Vec<Salt> =
        (0..SET_SIZE).map(|s| Salt { operation, drive: DRIVE, shard: ShardIndex(s) }).collect();
    let shard = encode_body(&geometry, &body, &salts).swap_remove(SHARD.get());
    let entry = Entry {
        ballot,
        order: ballot,
        operation,
        kind: EntryKind::Put,
        geometry,
        metadata: Bytes::from_static(b"meta"),
        parts: PartList::EMPTY,
    };
    Object { key: RegisterKey::object(BUCKET.id, format!("k{n}")), entry, shard }
}

thread_local! {
    /// The set epoch that this test's requests carry.
    static EPOCH: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

fn scope() -> Scope {
    Scope {
        bucket: BUCKET,
        set: SetIndex(0),
        set_epoch: SetEpoch(EPOCH.get()),
        ahead_of_clock: false,
    }
}

fn options() -> DriveOptions {
    DriveOptions {
        segment_bytes: 1 << 20,
        volumes: VolumeSizes { first: 4 << 20, max: 4 << 20, reserve: 0 },
        ..DriveOptions::default()
    }
}

/// Options with segments so long that no checkpoint happens until the test starts one.
fn patient() -> DriveOptions {
    DriveOptions { segment_bytes: 48 << 20, ..options() }
}

impl Rig {
    fn new() -> Self {
        Self::with(options())
    }

    fn with(options: DriveOptions) -> Self {
        let sim = SimDisk::new(1 << 30);
        let disk: Arc<dyn Disk> = Arc::new(sim.clone());
        let identity = Identity {
            drive: DRIVE,
            cluster: ClusterId(0xc),
            set: Some(SetIndex(0)),
            parity: Parity::DEFAULT,
            formatted_at: 1,
        };
        Drive::format(&disk, &identity, &options).unwrap();
        let clock = ManualClock::at(START_MICROS);
        let drive = Drive::open(disk, options.clone(), Arc::new(clock.clone())).unwrap();
        Self { uploads_all: false, options, sim, clock, drive }
    }

    fn reopen(&mut self) {
        let disk: Arc<dyn Disk> = Arc::new(self.sim.clone());
        let options = self.options.clone();
        self.drive = Drive::open(disk, options, Arc::new(self.clock.clone())).unwrap();
    }

    /// Stores two manifests, so that no replay needs the log written so far.
    fn checkpoint_twice(&mut self) {
        for filler in [object(9001, 100), object(9002, 100)] {
            self.drive.begin_checkpoint();
            self.drive.flush();
            run_jobs(&mut self.drive);
            self.put(&filler);
        }
    }

    /// Runs the lookups that the drive is waiting for, and returns whether there were any.
    fn load(&mut self) -> bool {
        let jobs = self.drive.take_load_jobs();
        let is_some = !jobs.is_empty();
        for job in jobs {
            let outcome = job.run();
            self.drive.on_loaded(outcome);
        }
        is_some
    }

    fn call(&mut self, request: DriveRequest) -> DriveResult {
        let slot = Arc::new(Mutex::new(None));
        let filled = slot.clone();
        self.drive.handle(request, Box::new(move |r| *filled.lock().unwrap() = Some(r)));
        while self.load() {}
        for job in self.drive.take_read_jobs() {
            job.run();
        }
        self.drive.flush();
        run_jobs(&mut self.drive);
        let answer = slot.lock().unwrap().take();
        answer.expect("answered once all that it waits for is done")
    }

    fn source(&self, object: &Object) -> ShardSource {
        if object.shard.len() <= 64 << 10 && !self.uploads_all {
            return ShardSource::Inline(object.shard.clone());
        }
        let mut upload = self.drive.upload_port().begin(&lost::target(object)).unwrap();
        upload.write(&object.shard).unwrap();
        ShardSource::Upload(upload.finish().unwrap())
    }

    /// Accepts and settles an object, held by all drives of its set.
    fn put(&mut self, object: &Object) {
        self.accept(object);
        self.settle(object);
    }

    fn accept(&mut self, object: &Object) {
        let (source, status) = match object.entry.geometry.has_data() {
            true => (self.source(object), ShardStatus::Present),
            false => (ShardSource::NoData, ShardStatus::NoData),
        };
        let accepted = self.call(accept(object, source));
        assert_eq!(accepted, Ok(DriveReply::Accepted(status)));
    }

    fn settle(&mut self, object: &Object) {
        let settled = self.call(settle(object, HolderMask::full(SET_SIZE)));
        assert_eq!(settled, Ok(DriveReply::Done));
    }

    fn install(&mut self, object: &Object, source: ShardSource) -> DriveResult {
        self.call(install(object, source))
    }

    fn verify(&mut self, object: &Object) -> DriveResult {
        self.verify_of(object, object.entry.operation)
    }

    /// Asks the drive to verify the shard of an operation that the object references.
    fn verify_of(&mut self, object: &Object, operation: OperationId) -> DriveResult {
        self.call(DriveRequest::Verify(Verify {
            scope: scope(),
            key: object.key.clone(),
            version: VersionId::NULL,
            operation,
            shard: SHARD,
        }))
    }

    /// Restores the shard of one of the object's parts.
    fn repair_part(&mut self, object: &Object, part: &Object, source: ShardSource) -> DriveResult {
        self.call(DriveRequest::Member(MemberRequest::RepairPart(Box::new(RepairPart {
            scope: scope(),
            key: object.key.clone(),
            version: VersionId::NULL,
            operation: part.entry.operation,
            geometry: part.entry.geometry,
            shard: SHARD,
            source,
        }))))
    }

    /// Blocks of a shard, if they can be read.
    fn blocks(&mut self, object: &Object, first: u64, count: u64) -> Option<Bytes> {
        self.reader(object, first, count)?.read(first, count).ok()
    }

    /// Opens a shard, if it is there.
    fn reader(&mut self, object: &Object, first: u64, count: u64) -> Option<ShardReader> {
        let read = ShardRead {
            drive: DRIVE,
            scope: scope(),
            operation: object.entry.operation,
            shard: SHARD,
            geometry: object.entry.geometry,
            first_block: first,
            block_count: count,
            verify: false,
            excerpt: None,
            flow: Default::default(),
        };
        let slot = Arc::new(Mutex::new(None));
        let filled = slot.clone();
        self.drive.open_shard(&read, Box::new(move |r| *filled.lock().unwrap() = Some(r)));
        for job in self.drive.take_load_jobs() {
            let outcome = job.run();
            self.drive.on_loaded(outcome);
        }
        slot.lock().unwrap().take().expect("what it rests on is durable").ok()
    }

    fn whole(&mut self, object: &Object) -> bool {
        let count = object.entry.geometry.stripe_count();
        self.blocks(object, 0, count).is_some_and(|bytes| bytes == object.shard)
    }

    /// The shard's status in the reply to a Read, and the number of inline shards in that reply.
    fn shown(&mut self, object: &Object) -> (ShardStatus, usize) {
        let (scope, key) = (scope(), object.key.clone());
        let read = DriveRequest::Read(Read {
            scope,
            key,
            extent: KeyExtent::Front,
            inline: true,
            known: None,
        });
        let Ok(DriveReply::View { view, inline }) = self.call(read) else { panic!("no view") };
        let register = &view.registers[&VersionId::NULL];
        (register.of_operation(object.entry.operation).unwrap().shard, inline.len())
    }

    fn repairs(&mut self) -> Vec<(OperationId, HolderMask)> {
        let (kind, after) = (PendingKind::Repairs, None);
        let list = ListPending { kind, age_micros: 0, after, limit: 10 };
        let Ok(DriveReply::Pending(pending)) = self.call(DriveRequest::ListPending(list)) else {
            panic!("no pending items")
        };
        pending.into_iter().map(|item| (item.operation, item.missing)).collect()
    }

    /// Flips a bit in a block of registers of the largest run. Returns the run's path.
    fn corrupt_run(&self) -> String {
        let largest = self.largest_run();
        self.sim.flip_bits(&largest, RUN_OFFSET, 0x10);
        largest
    }

    fn largest_run(&self) -> String {
        let files = self.sim.files();
        let len = |path: &&String| self.sim.open(path, Access::Cached).unwrap().len().unwrap();
        let largest = files.iter().filter(|path| path.ends_with(".run")).max_by_key(len).unwrap();
        assert!(len(&largest) > 100_000, "{} bytes are too few blocks", len(&largest));
        largest.clone()
    }

    /// Whether a Read returns the object's entry, or `None` if it fails because of corruption.
    fn held(&mut self, object: &Object) -> Option<bool> {
        let read = Read {
            scope: scope(),
            key: object.key.clone(),
            extent: KeyExtent::Front,
            inline: false,
            known: None,
        };
        match self.call(DriveRequest::Read(read)) {
            Ok(DriveReply::View { view, .. }) => {
                let register = view.registers.get(&VersionId::NULL);
                Some(register.is_some_and(|r| r.of_operation(object.entry.operation).is_some()))
            }
            Err(DriveError::Failed { class: ErrorClass::Damaged, .. }) => None,
            other => panic!("{other:?}"),
        }
    }

    /// Flips a bit in the shard's byte `at` on the disk. Returns false if the byte is not found.
    fn corrupt_shard(&self, object: &Object, at: usize) -> bool {
        let location = self.location_of(object, at);
        location.map(|(path, at)| self.sim.flip_bits(&path, at, 0x10)).is_some()
    }

    /// The file and offset of the shard's byte `at`.
    fn location_of(&self, object: &Object, at: usize) -> Option<(String, u64)> {
        let from = at / 1024 * 1024;
        let sample = &object.shard[from..object.shard.len().min(from + 1024)];
        for path in self.sim.files().iter().filter(|p| p.ends_with(".seg") || p.ends_with(".vol")) {
            let file = self.sim.open(path, Access::Cached).unwrap();
            let mut bytes = vec![0; file.len().unwrap() as usize];
            file.read_at(0, &mut bytes).unwrap();
            // Comparing the first byte is cheap, and rules out most offsets.
            let is_here = |bytes: &[u8]| bytes[0] == sample[0] && bytes == sample;
            if let Some(found) = bytes.windows(sample.len()).position(is_here) {
                return Some((path.clone(), (found + at - from) as u64));
            }
        }
        None
    }
}

/// A corrupt shard, inline or in a volume, is recorded as missing and listed for repair, also after
/// a restart. Its intact blocks are still served. A new copy heals it and frees the old blocks.
#[test]
fn corruption_is_recorded_and_healed() {
    for (n, len) in [(1, 9_000), (2, 700_000)] {
        let mut rig = Rig::new();
        let object = object(n, len);
        let operation = object.entry.operation;
        rig.put(&object);
        rig.checkpoint_twice();
        assert!(rig.corrupt_shard(&object, object.shard.len() - 30), "the last block rots");
        assert!(!rig.whole(&object), "a rotten block is never served");
        assert_eq!(rig.verify(&object), Ok(DriveReply::Accepted(ShardStatus::Missing)), "{len}");
        for restarted in [false, true] {
            assert_eq!(rig.shown(&object), (ShardStatus::Missing, 0), "{len} {restarted}");
            let missing = HolderMask::default().with(SHARD.0);
            assert_eq!(rig.repairs(), [(operation, missing)], "{len} {restarted}");
            assert_eq!(rig.drive.facts().repairs, 1);
            rig.drive.audit().unwrap();
            if object.entry.geometry.stripe_count() > 1 {
                let first = rig.blocks(&object, 0, 1).expect("INV-ROT-1: good blocks stay");
                assert_eq!(first[..], object.shard[..first.len()]);
            }
            let held = rig.install(&object, ShardSource::Held);
            assert_eq!(held, Ok(DriveReply::Accepted(ShardStatus::Missing)), "nothing to offer");
            rig.reopen();
        }
        let source = rig.source(&object);
        let healed = rig.install(&object, source);
        assert_eq!(healed, Ok(DriveReply::Accepted(ShardStatus::Present)), "{len}");
        for _ in 0..2 {
            assert!(rig.whole(&object), "{len}");
            assert_eq!(rig.shown(&object).0, ShardStatus::Present);
            assert_eq!((rig.repairs().len(), rig.drive.facts().repairs), (0, 0));
            rig.drive.audit().unwrap();
            rig.drive.audit_blocks().unwrap();
            rig.reopen();
        }
    }
}

/// An object of two parts.
fn made_of(n: u64, parts: &[Object]) -> Object {
    let part = |(at, part): (usize, &Object)| PartRef {
        number: at as u16 + 1,
        operation: part.entry.operation,
        geometry: part.entry.geometry,
    };
    let parts = parts.iter().enumerate().map(part).collect();
    let bare = object(n, 0);
    Object { entry: Entry { parts, geometry: Geometry::EMPTY, ..bare.entry }, ..bare }
}

/// An object with a corrupt part is listed for repair, also after a restart. It is healed only when
/// all its lost parts are restored, and not by an Install alone.
///
/// One part is inline and one is in a volume. The first is reported before the object is settled,
/// which takes effect when the Settle arrives.
#[test]
fn corruption_in_a_part_makes_its_object_short_until_all_parts_are_here() {
    let mut rig = Rig::new();
    let parts = [object(1, 9_000), object(2, 700_000)];
    parts.iter().for_each(|part| rig.put(part));
    let whole = made_of(3, &parts);
    rig.accept(&whole);
    rig.checkpoint_twice();
    let [first, second] = &parts;
    let (one, two) = (first.entry.operation, second.entry.operation);
    let missing = Ok(DriveReply::Accepted(ShardStatus::Missing));
    assert!(rig.corrupt_shard(first, 100) && rig.corrupt_shard(second, second.shard.len() - 30));
    assert_eq!(rig.verify_of(&whole, one), missing);
    assert_eq!(rig.shown(&whole).0, ShardStatus::NoData, "an open entry stays as it is");
    rig.settle(&whole);
    let repair = (whole.entry.operation, HolderMask::default().with(SHARD.0));
    assert_eq!(rig.repairs(), [repair], "the loss need not be reported again");
    for part in [two, one] {
        assert_eq!(rig.verify_of(&whole, part), missing);
        assert_eq!(rig.shown(&whole).0, ShardStatus::Missing);
        assert_eq!(rig.repairs(), [repair]);
        rig.drive.audit().unwrap();
        rig.reopen();
    }
    let sources = [rig.source(second), rig.source(first)];
    for (part, source) in [second, first].into_iter().zip(sources) {
        assert_eq!(rig.install(&whole, ShardSource::NoData), missing);
        assert_eq!(rig.repair_part(&whole, part, ShardSource::Held), missing);
        let present = Ok(DriveReply::Accepted(ShardStatus::Present));
        assert_eq!(rig.repair_part(&whole, part, source), present);
    }
    let healed = Ok(DriveReply::Accepted(ShardStatus::NoData));
    assert_eq!(rig.install(&whole, ShardSource::NoData), healed);
    for _ in 0..2 {
        assert!(parts.iter().all(|part| rig.whole(part)));
        assert_eq!(rig.shown(&whole).0, ShardStatus::NoData);
        assert_eq!((rig.repairs().len(), rig.drive.facts().repairs), (0, 0));
        rig.drive.audit().unwrap();
        rig.drive.audit_blocks().unwrap();
        rig.reopen();
    }
}

/// A part is found corrupt before the drive knows of its object. The object is listed for repair
/// whether a Settle or an Install settles it, also if the locations have to be loaded first.
#[test]
fn an_object_with_a_part_known_to_be_corrupt_is_listed_for_repair() {
    let missing = Ok(DriveReply::Accepted(ShardStatus::Missing));
    for is_installed in [false, true] {
        let mut rig = Rig::new();
        let parts = [object(1, 9_000), object(2, 700_000)];
        parts.iter().for_each(|part| rig.put(part));
        assert!(rig.corrupt_shard(&parts[1], parts[1].shard.len() - 30));
        assert_eq!(rig.verify(&parts[1]), missing);
        let whole = made_of(3, &parts);
        if !is_installed {
            rig.accept(&whole);
        }
        rig.checkpoint_twice();
        rig.reopen();
        // The drive of shard 0 has missed the object, and the repair record must name it too.
        let holders = HolderMask::full(SET_SIZE).without(0);
        if is_installed {
            let mut request = install(&whole, ShardSource::NoData);
            let DriveRequest::Install(install) = &mut request else { unreachable!() };
            install.holders = holders;
            assert_eq!(rig.call(request), missing);
        } else {
            assert_eq!(rig.call(settle(&whole, holders)), Ok(DriveReply::Done));
        }
        let repair = (whole.entry.operation, HolderMask::default().with(0).with(SHARD.0));
        for _ in 0..2 {
            assert!(rig.repairs().contains(&repair));
            rig.drive.audit().unwrap();
            rig.reopen();
        }
    }
}

/// A shard that is reported as corrupt but passes verification stays, and nothing is logged.
#[test]
fn a_false_alarm_changes_nothing() {
    let mut rig = Rig::new();
    let objects = [object(1, 9_000), object(2, 700_000)];
    for object in &objects {
        rig.put(object);
    }
    let syncs = rig.drive.facts().syncs;
    for object in objects.iter().cycle().take(20) {
        assert_eq!(rig.verify(object), Ok(DriveReply::Accepted(ShardStatus::Present)));
    }
    assert_eq!(rig.drive.facts().syncs, syncs, "nothing was written");
    assert!(objects.iter().all(|object| rig.whole(object)));
    let mut unknown = objects[0].clone();
    unknown.entry.operation = OperationId(5);
    assert_eq!(rig.verify(&unknown), Ok(DriveReply::Done), "an operation that nobody names");
}

/// A check may rewrite a shard's headers, so no other shard may get the blocks while it is queued.
/// Two checks that do not end keep the third in the queue.
#[test]
fn a_queued_check_holds_the_blocks_of_its_shard() {
    let mut rig = Rig::new();
    let objects = [1, 2, 3].map(|n| object(n, 700_000));
    objects.iter().for_each(|object| rig.put(object));
    for Object { key, entry, .. } in objects.clone() {
        let operation = entry.operation;
        let verify =
            Verify { scope: scope(), key, version: VersionId::NULL, operation, shard: SHARD };
        assert_eq!(rig.only(DriveRequest::Verify(verify)), None);
    }
    let (running, others): (Vec<_>, Vec<_>) =
        rig.drive.tick().into_iter().partition(|job| job.name == "verify shard");
    assert_eq!(running.len(), 2);
    for job in others {
        rig.drive.job_done(job.run());
    }
    rig.put(&locations::tombstone(&objects[2], 4));
    for n in 1..100 {
        rig.clock.advance_micros(60_000_000);
        rig.put(&object(n * 60_000_000, 140_000));
    }
    assert!(rig.location_of(&objects[2], 0).is_some(), "its blocks were reused");
}

/// Corruption in a log segment that replay no longer reads only makes one inline shard missing.
#[test]
fn corruption_in_an_old_segment_is_a_missing_inline_shard() {
    let mut rig = Rig::new();
    let objects: Vec<Object> = (1..=3).map(|n| object(n, 20_000)).collect();
    for object in &objects {
        rig.put(object);
    }
    rig.checkpoint_twice();
    assert!(rig.corrupt_shard(&objects[1], 100));
    rig.reopen();
    for object in &objects {
        let expected =
            if object.key == objects[1].key { ShardStatus::Missing } else { ShardStatus::Present };
        assert_eq!(rig.verify(object), Ok(DriveReply::Accepted(expected)));
    }
    assert_eq!(rig.repairs().len(), 1);
    rig.drive.audit().unwrap();
}
