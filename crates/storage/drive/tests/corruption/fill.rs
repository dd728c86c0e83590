//! The drive's part in refilling corrupt ranges from the other drives (INV-FILL-1). The engine's
//! part is tested in the engine.

use bytes::Bytes;
use holdfast_drive::drive::run_jobs;
use holdfast_drive_api::{
    CorruptRange, DriveError, DriveReply, DriveRequest, DriveResult, Filled, Gap, Issue,
    MemberReply, MemberRequest, Prepare, Purge, Read, RepairStage, ShardSource,
};
use holdfast_register::{KeyExtent, KeyView, Refusal};
use holdfast_types::{Ballot, EntryKind, ErrorClass, Geometry, SetEpoch, SetIndex, VersionId};

use super::{EPOCH, Object, Rig, accept, locations::indexed, object, patient, scope};

/// Enough objects for many blocks of registers.
const OBJECTS: u64 = 1500;

fn issue(epoch: u64) -> Issue {
    let membership = Bytes::from(format!("members {epoch}"));
    Issue { set: SetIndex(0), epoch: SetEpoch(epoch), membership }
}

/// An object with the key of object `n`, written by an operation that is `by` later.
fn newer(n: u64, by: u64) -> Object {
    Object { key: object(n, 100).key, ..object(n + by, 100) }
}

/// A tombstone for the key of object `n`.
fn tombstone(n: u64, by: u64) -> Object {
    let bare = newer(n, by);
    let geometry = Geometry::EMPTY;
    let entry = holdfast_types::Entry { kind: EntryKind::Tombstone, geometry, ..bare.entry };
    Object { entry, ..bare }
}

impl Rig {
    pub(super) fn ranges(&mut self) -> Vec<CorruptRange> {
        match self.call(DriveRequest::Member(MemberRequest::Ranges)) {
            Ok(DriveReply::Member(MemberReply::Ranges(ranges))) => ranges,
            other => panic!("{other:?}"),
        }
    }

    /// Like `call`, but runs no tick. Returns `None` if the request has no reply yet.
    pub(super) fn only(&mut self, request: DriveRequest) -> Option<DriveResult> {
        let slot = std::sync::Arc::new(std::sync::Mutex::new(None));
        let filled = slot.clone();
        self.drive.handle(request, Box::new(move |r| *filled.lock().unwrap() = Some(r)));
        for job in self.drive.take_load_jobs() {
            let outcome = job.run();
            self.drive.on_loaded(outcome);
        }
        self.drive.flush();
        slot.lock().unwrap().take()
    }

    fn unfilled(&mut self) -> u32 {
        match self.call(DriveRequest::Member(MemberRequest::Membership)) {
            Ok(DriveReply::Member(MemberReply::Membership { unfilled, .. })) => unfilled,
            other => panic!("{other:?}"),
        }
    }

    /// Moves to a new set epoch, and tells the drive to open its hidden ranges.
    pub(super) fn fill(&mut self, epoch: u64) -> DriveResult {
        EPOCH.set(epoch);
        self.call(DriveRequest::Member(MemberRequest::Fill(issue(epoch))))
    }

    pub(super) fn filled(&mut self, epoch: u64, ranges: Vec<CorruptRange>) -> DriveResult {
        let filled = Filled { epoch: SetEpoch(epoch), ranges };
        self.call(DriveRequest::Member(MemberRequest::Filled(filled)))
    }

    /// The drive's view of a key, or `None` if corruption hides it.
    pub(super) fn view(&mut self, object: &Object) -> Option<KeyView> {
        let read = Read {
            scope: scope(),
            key: object.key.clone(),
            extent: KeyExtent::Front,
            inline: false,
            known: None,
        };
        match self.call(DriveRequest::Read(read)) {
            Ok(DriveReply::View { view, .. }) => Some(view),
            Err(DriveError::Failed { class: ErrorClass::Damaged, .. }) => None,
            other => panic!("{other:?}"),
        }
    }

    fn offer(&mut self, object: &Object) -> DriveResult {
        let source = self.source(object);
        self.call(accept(object, source))
    }

    fn purge(&mut self, object: &Object) {
        let purge = Purge {
            scope: scope(),
            key: object.key.clone(),
            version: VersionId::NULL,
            ballot: object.entry.ballot,
        };
        assert_eq!(self.call(DriveRequest::Purge(purge)), Ok(DriveReply::Done));
    }

    /// A drive with three layers of registers. The first run has all objects. The second run purges
    /// every third and overwrites the others, and has one corrupt block. The log overwrites a few
    /// of them again.
    fn layered(options: holdfast_drive::DriveOptions) -> Self {
        let mut rig = Self::with(options);
        EPOCH.set(1);
        rig.call(DriveRequest::Member(MemberRequest::Issue(issue(1)))).unwrap();
        (1..=OBJECTS).for_each(|n| rig.put(&object(n, 100)));
        rig.checkpoint_twice();
        let before = rig.sim.files();
        for n in 1..=OBJECTS {
            if n % 3 == 0 {
                let gone = tombstone(n, 100_000);
                rig.put(&gone);
                rig.purge(&gone);
            } else {
                rig.put(&newer(n, 100_000));
            }
        }
        rig.checkpoint_twice();
        let fresh = rig.sim.files().into_iter().find(|path| {
            path.ends_with(".run")
                && !before.contains(path)
                && rig.sim.len_of(path).unwrap() > 100_000
        });
        (1..=OBJECTS).filter(|n| n % 50 == 1).for_each(|n| rig.put(&newer(n, 200_000)));
        rig.sim.flip_bits(&fresh.expect("the second run"), 50_000, 0x10);
        rig.reopen();
        rig
    }
}

/// The latest version of object `n` in [`Rig::layered`], or `None` if it was deleted.
fn last(n: u64) -> Option<Object> {
    match n {
        n if n % 50 == 1 => Some(newer(n, 200_000)),
        n if n % 3 == 0 => None,
        n => Some(newer(n, 100_000)),
    }
}

fn holds(view: &KeyView, object: &Object) -> bool {
    let register = view.registers.get(&VersionId::NULL);
    register.is_some_and(|r| r.of_operation(object.entry.operation).is_some())
}

/// INV-FILL-1: a hidden range is opened, filled and finally forgotten, and no deleted key returns.
///
/// The range opens only under a newer epoch than it was recorded under. From then on, no void
/// record is returned, nothing is promised or accepted at or below the old ballots, and scans
/// report a gap. Installed entries are returned, but the keys count only once the range is filled.
///
/// The test restores every second key and restarts at each step. It runs with and without an index,
/// and also with a range that an earlier release has opened without its intact keys.
#[test]
fn a_range_is_opened_filled_and_leaves_the_record() {
    for (options, keeps) in
        [(patient(), true), (indexed(), true), (patient(), false), (indexed(), false)]
    {
        let mut rig = Rig::layered(options);
        let (mut silent, mut border) = silent(&mut rig);
        // The third layer is intact and stays, but counts only once the range is filled.
        border.extend(silent.extract_if(.., |n| keeps && *n % 50 == 1));
        assert!(silent.len() > 50 && silent.len() < 750, "{}", silent.len());
        assert_eq!(rig.fill(1), Ok(DriveReply::Done));
        assert_eq!(rig.ranges()[0].standing, RepairStage::Hidden, "of the same epoch");
        if !keeps {
            holdfast_drive::drive::sim::void_registers(&mut rig.drive, SetEpoch(2));
            rig.reopen();
        }
        assert_eq!(rig.fill(2), Ok(DriveReply::Done));
        let opened = rig.ranges();
        assert!(matches!(opened[0].standing, RepairStage::Open(_)) && opened.len() == 1);
        for _ in 0..2 {
            assert_eq!(rig.unfilled(), 1);
            shows_nothing(&mut rig, &silent);
            rig.reopen();
        }
        run_jobs(&mut rig.drive);
        // Every second key is restored, by an install or by a new write.
        let brought: Vec<u64> = silent.iter().copied().filter(|n| n % 2 == 0).collect();
        let back = |n: u64| last(n).unwrap_or_else(|| newer(n, 100_000));
        for n in &brought {
            bring(&mut rig, &back(*n));
        }
        for step in 0..3 {
            check(&mut rig, (&silent, &border), &brought, &back, false);
            if step == 1 {
                rig.checkpoint_twice();
            }
            rig.reopen();
        }
        let stale = rig.filled(1, opened.clone());
        let outdated = Refusal::SetOutdated { current: SetEpoch(2) };
        assert!(matches!(stale, Err(DriveError::Refused { refusal, .. }) if refusal == outdated));
        assert_eq!(rig.filled(2, opened.clone()), Ok(DriveReply::Done));
        for _ in 0..2 {
            check(&mut rig, (&silent, &border), &brought, &back, true);
            rig.reopen();
        }
        for _ in 0..4 {
            run_jobs(&mut rig.drive);
        }
        for _ in 0..2 {
            assert_eq!((rig.ranges(), rig.unfilled()), (Vec::new(), 0));
            assert_eq!(rig.drive.facts().reason, "");
            check(&mut rig, (&silent, &border), &brought, &back, true);
            // The audit compares the usage with a recount only if it is known (INV-USAGE-1).
            run_jobs(&mut rig.drive);
            let usage = rig.only(DriveRequest::Usage(vec![scope().bucket.id]));
            assert!(matches!(usage, Some(Ok(DriveReply::Usage(Some(_))))), "{usage:?}");
            rig.drive.audit().unwrap();
            rig.drive.audit_blocks().unwrap();
            rig.reopen();
        }
    }
}

/// The numbers of the keys that the drive hides, in two lists: the keys in the corrupt range, and
/// those outside it, such as the key at its end, of which other versions may have been in it.
fn silent(rig: &mut Rig) -> (Vec<u64>, Vec<u64>) {
    let silent = (1..=OBJECTS).filter(|n| rig.view(&object(*n, 100)).is_none());
    let silent: Vec<u64> = silent.collect();
    run_jobs(&mut rig.drive);
    let ranges = rig.ranges();
    let inside = |n: &u64| {
        let register = object(*n, 100).key.encode_register(VersionId::NULL);
        ranges.iter().any(|range| range.holds(&register))
    };
    silent.into_iter().partition(inside)
}

/// Restores an object as the healer does, by an install or else by a new write.
fn bring(rig: &mut Rig, object: &Object) {
    let source = rig.source(object);
    match rig.install(object, source) {
        Ok(DriveReply::Accepted(_)) => {}
        // The entry is below the purge floor, so its content is written under a new ballot.
        Err(DriveError::Refused { refusal: Refusal::Purged { .. }, .. }) => {
            let floor = rig.view(object).unwrap().promise;
            let mut anew = object.clone();
            anew.entry.ballot = Ballot { time: floor.time.tick(), ..object.entry.ballot };
            let accepted = rig.offer(&anew);
            assert!(matches!(accepted, Ok(DriveReply::Accepted(_))), "{accepted:?}");
            rig.settle(&anew);
        }
        other => panic!("{other:?}"),
    }
}

/// Checks that the `silent` keys have no registers and do not count, that their old ballots are
/// refused, and that scans report them as gaps.
fn shows_nothing(rig: &mut Rig, silent: &[u64]) {
    for n in silent {
        let view = rig.view(&object(*n, 100)).expect("an open range answers");
        assert!(!view.counts && view.registers.is_empty(), "{n}: {view:?}");
        let late = newer(*n, 100_000);
        assert!(
            matches!(rig.offer(&late), Err(DriveError::Refused { .. })),
            "{n}: below the floor"
        );
        let (ballot, since) = (late.entry.ballot, holdfast_types::HybridTime(0));
        let (key, inline) = (late.key.clone(), false);
        let prepare =
            Prepare { extent: KeyExtent::Front, scope: scope(), key, ballot, since, inline };
        let promised = rig.call(DriveRequest::Prepare(Box::new(prepare)));
        assert!(matches!(promised, Err(DriveError::Refused { .. })), "{n}: {promised:?}");
    }
    let (shown, gaps) = rig.index();
    let (names, named) = rig.names(100);
    assert!(!gaps.is_empty() && !named.is_empty());
    let in_gap = |gaps: &[Gap], what: &[u8]| gaps.iter().any(|gap| gap.holds(what));
    for n in silent {
        let key = object(*n, 100).key;
        assert!(!shown.contains(&key) && in_gap(&gaps, &key.encode_register(VersionId::NULL)));
        assert!(!names.contains(&key.name) && in_gap(&named, &key.name));
    }
}

/// Checks that exactly the `brought` keys of the `silent` ones have registers, and that all other
/// keys have their latest values.
fn check(
    rig: &mut Rig,
    (silent, border): (&[u64], &[u64]),
    brought: &[u64],
    back: &dyn Fn(u64) -> Object,
    counts: bool,
) {
    for n in 1..=OBJECTS {
        let view = rig.view(&object(n, 100)).expect("it answers");
        if silent.contains(&n) {
            assert_eq!(view.counts, counts, "{n}");
            assert_eq!(holds(&view, &back(n)), brought.contains(&n), "{n}");
            assert_eq!(view.registers.is_empty(), !brought.contains(&n), "{n}: nothing comes back");
        } else {
            let held = last(n);
            assert_eq!(view.counts, counts || !border.contains(&n), "{n}");
            assert!(view.registers.is_empty() == held.is_none(), "{n}");
            assert!(held.is_none_or(|held| holds(&view, &held)), "{n}");
        }
    }
}

/// INV-REG-4 and the floor of INV-FILL-1: the drive keeps what it accepts while a range is open,
/// and does not claim to remember earlier accepts. If a run that was written since is corrupted,
/// its keys are hidden again and not forgotten.
#[test]
fn newer_records_are_kept_and_may_be_corrupted_again() {
    let mut rig = Rig::layered(patient());
    let (silent, _) = silent(&mut rig);
    // `since` is so long ago that only a memory from before the range opened could cover it.
    let skew = holdfast_types::limits::CLOCK_SKEW_MICROS_MAX;
    let since = holdfast_types::HybridTime::from_micros(super::START_MICROS + 2 * skew);
    rig.clock.advance_micros(4 * skew);
    assert_eq!(rig.fill(2), Ok(DriveReply::Done));
    let floor = rig.view(&object(silent[0], 100)).unwrap().promise;
    assert!(floor >= newer(OBJECTS, 100_000).entry.ballot, "{floor:?}");
    let above = |n: u64| {
        let mut new = newer(n, 500_000);
        new.entry.ballot = Ballot { time: floor.time.tick(), ..new.entry.ballot };
        new.entry.order = new.entry.ballot;
        new
    };
    for n in &silent {
        let accepted = rig.offer(&above(*n));
        assert!(matches!(accepted, Ok(DriveReply::Accepted(_))), "{n}: {accepted:?}");
        rig.settle(&above(*n));
    }
    let key = object(silent[0], 100).key;
    let ballot = Ballot { time: floor.time.tick().tick(), ..floor };
    let prepare =
        Prepare { extent: KeyExtent::Front, scope: scope(), key, ballot, since, inline: false };
    match rig.call(DriveRequest::Prepare(Box::new(prepare))) {
        Ok(DriveReply::View { view, .. }) => {
            assert!(!view.counts && !view.remembers && holds(&view, &above(silent[0])));
        }
        other => panic!("{other:?}"),
    }
    let before = rig.sim.files();
    rig.checkpoint_twice();
    for n in &silent {
        assert!(holds(&rig.view(&object(*n, 100)).unwrap(), &above(*n)));
    }
    let opened = rig.ranges();
    // Corrupt the first block of each new run.
    let files = rig.sim.files();
    let fresh = files.iter().filter(|path| path.ends_with(".run") && !before.contains(path));
    fresh.for_each(|path| rig.sim.flip_bits(path, 1000, 0x10));
    rig.reopen();
    let hidden = silent.iter().filter(|n| rig.view(&object(**n, 100)).is_none()).count();
    assert!(hidden > 0, "what was written since rots like anything else");
    run_jobs(&mut rig.drive);
    assert_eq!(rig.filled(2, opened), Ok(DriveReply::Done));
    for _ in 0..2 {
        for n in &silent {
            let view = rig.view(&object(*n, 100));
            assert!(view.is_none_or(|view| holds(&view, &above(*n))), "{n}: hidden, not forgotten");
        }
        assert!(rig.unfilled() > 0);
        rig.reopen();
    }
}

/// INV-FILL-1 in memory: a range does not open while a memtable with older entries is being
/// flushed. An earlier release's `Fill` record drops the memtable's entries in the range.
///
/// The checkpoint that follows the corruption never ends. After a restart, replay puts the third
/// layer back into the memtable, and the record follows before any tick.
#[test]
fn the_memtable_forgets_what_is_void() {
    let mut rig = Rig::layered(patient());
    for n in 1..=OBJECTS {
        let read = Read {
            scope: scope(),
            key: object(n, 100).key,
            extent: KeyExtent::Front,
            inline: false,
            known: None,
        };
        rig.only(DriveRequest::Read(read));
    }
    drop(rig.drive.tick());
    rig.drive.flush();
    let busy = rig.only(DriveRequest::Member(MemberRequest::Fill(issue(2))));
    assert!(
        matches!(busy, Some(Err(DriveError::Failed { class: ErrorClass::Overloaded, .. }))),
        "{busy:?}"
    );
    EPOCH.set(2);
    rig.reopen();
    holdfast_drive::drive::sim::void_registers(&mut rig.drive, SetEpoch(2));
    let ranges = rig.ranges();
    let opened = |n: &u64| {
        let register = object(*n, 100).key.encode_register(VersionId::NULL);
        ranges.iter().any(|range| range.holds(&register))
    };
    let third: Vec<u64> = (1..=OBJECTS).filter(|n| n % 50 == 1 && opened(n)).collect();
    assert!(!third.is_empty(), "some of the third layer lie in the range");
    for n in third {
        let view = rig.view(&object(n, 100)).unwrap();
        assert!(view.registers.is_empty() && !view.counts, "{n}: {view:?}");
    }
}

/// The shard of a restored register is counted once, so its space is freed when the object is
/// deleted, but not before (INV-REF-1). The test fills the range with shards that the drive still
/// has, and then deletes all objects.
#[test]
fn shards_that_were_there_are_named_once() {
    EPOCH.set(0);
    let mut rig = Rig::with(patient());
    let objects: Vec<Object> = (1..=OBJECTS).map(|n| object(n, 100)).collect();
    objects.iter().for_each(|object| rig.put(object));
    rig.checkpoint_twice();
    rig.corrupt_run();
    rig.reopen();
    let silent: Vec<&Object> = objects.iter().filter(|o| rig.view(o).is_none()).collect();
    run_jobs(&mut rig.drive);
    assert_eq!(rig.fill(1), Ok(DriveReply::Done));
    let used = rig.drive.facts().used_bytes;
    for object in &silent {
        let brought = rig.install(object, ShardSource::Held);
        assert!(matches!(brought, Ok(DriveReply::Accepted(_))), "{brought:?}");
        assert!(rig.whole(object), "it was here all the time");
    }
    assert_eq!(rig.drive.facts().used_bytes, used);
    let opened = rig.ranges();
    assert_eq!(rig.filled(1, opened), Ok(DriveReply::Done));
    for (n, object) in objects.iter().enumerate() {
        let gone = Object { key: object.key.clone(), ..tombstone(n as u64, 2_000_000) };
        let gone = above_floor(&mut rig, gone);
        rig.accept(&gone);
        rig.settle(&gone);
    }
    let left = rig.drive.facts().used_bytes;
    let filler = object(9001, 100).shard.len() as u64;
    assert!(left <= 2 * filler, "{left} of {used} bytes");
    rig.drive.audit().unwrap();
}

fn above_floor(rig: &mut Rig, mut object: Object) -> Object {
    let floor = rig.view(&object).unwrap().promise;
    object.entry.ballot.time = object.entry.ballot.time.max(floor.time.tick());
    object
}

/// If rewriting a run without its void records fails, the drive backs off as after any failed
/// merge, instead of retrying at every tick. The test garbles all merges for 40 seconds. Once they
/// succeed, the range is forgotten.
#[test]
fn what_cannot_be_cleansed_is_left_alone_for_a_while() {
    let mut rig = Rig::layered(patient());
    silent(&mut rig);
    assert_eq!(rig.fill(2), Ok(DriveReply::Done));
    let filled = Filled { epoch: SetEpoch(2), ranges: rig.ranges() };
    rig.only(DriveRequest::Member(MemberRequest::Filled(filled))).unwrap().unwrap();
    let mut tries = 0;
    for _ in 0..200 {
        rig.clock.advance_micros(200_000);
        for job in rig.drive.tick() {
            let is_merge = job.name == "merge runs";
            tries += u32::from(is_merge);
            rig.sim.garble(is_merge.then_some("runs/"));
            let outcome = job.run();
            rig.drive.job_done(outcome);
        }
        rig.sim.garble(None);
        rig.drive.take_load_jobs().into_iter().for_each(|job| rig.drive.on_loaded(job.run()));
        rig.drive.flush();
    }
    assert!((1..10).contains(&tries), "{tries} tries");
    rig.clock.advance_micros(60_000_000);
    for _ in 0..4 {
        run_jobs(&mut rig.drive);
    }
    assert_eq!(rig.ranges(), Vec::new());
}
