//! Keys with many versions: what a drive reads and sends of them.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_drive::{device::sim::SimDisk, drive::run_jobs};
use holdfast_drive_api::{
    Accept, DriveError, DriveReply, DriveRequest, DriveResult, Purge, Read, Scan, ScanPage, Settle,
    ShardSource,
};
use holdfast_register::{Held, HolderMask, KeyExtent, KeyState, KeyView, Registers, ShardStatus};
use holdfast_types::{
    Ballot, Entry, EntryKind, Geometry, Keyspace, OperationId, VersionId,
    seam::{Random, SeededRandom},
};

use crate::rig::*;

/// A drive, and all registers that it should have.
pub struct Subject {
    pub disk: SimDisk,
    pub rig: Rig,
    pub keys: BTreeMap<String, KeyState>,
    ballots: u64,
}

impl Subject {
    pub fn new() -> Self {
        let (disk, rig) = Rig::sim();
        Self::on(disk, rig)
    }

    pub fn on(disk: SimDisk, rig: Rig) -> Self {
        Self { disk, rig, keys: BTreeMap::new(), ballots: 0 }
    }

    /// As [`Rig::call`], but background work may keep waiting for a lookup that the test holds.
    fn call(&mut self, request: DriveRequest) -> DriveResult {
        let (sender, receiver) = std::sync::mpsc::channel();
        let drive = &mut self.rig.drive;
        drive.handle(request, Box::new(move |reply| sender.send(reply).unwrap()));
        loop {
            drive.flush();
            if let Ok(reply) = receiver.try_recv() {
                return reply;
            }
            let loads = drive.take_load_jobs();
            let log = drive.urgent_job_for_log();
            assert!(!loads.is_empty() || log.is_some(), "a request waits for something");
            loads.into_iter().for_each(|load| drive.on_loaded(load.run()));
            log.into_iter().for_each(|job| drive.job_done(job.run()));
        }
    }

    fn accept(&mut self, name: &str, version: VersionId, entry: Entry) -> DriveResult {
        let (_, shard) = shard_of(entry.operation.0 as u64, &vec![7; entry.geometry.size as usize]);
        let source = if entry.geometry.has_data() {
            ShardSource::Inline(shard)
        } else {
            ShardSource::NoData
        };
        self.call(DriveRequest::Accept(Box::new(Accept { version, ..accept(name, entry, source) })))
    }

    /// Writes to a register, or a new version if none is named.
    pub fn write(
        &mut self,
        name: &str,
        version: Option<VersionId>,
        (kind, size): (EntryKind, u64),
        settles: bool,
    ) -> VersionId {
        self.ballots += 2;
        let geometry = if size == 0 { Geometry::EMPTY } else { Geometry::new(1, 1, size) };
        let entry = Entry { kind, ..entry(self.ballots, geometry) };
        let version = version.unwrap_or(VersionId::of(entry.order));
        let operation = entry.operation;
        self.accept(name, version, entry.clone()).unwrap();
        let shard = if size == 0 { ShardStatus::NoData } else { ShardStatus::Present };
        let state = self.keys.entry(name.to_owned()).or_default();
        state.apply_accept(version, Held { entry, shard, settled: false, holders: HolderMask(0) });
        if settles {
            let holders = HolderMask::full(1);
            state.apply_settle(version, operation, holders, true);
            let key = key(name);
            let settle = Settle { scope: scope(), key, version, operation, holders, set_size: 1 };
            self.call(DriveRequest::Settle(settle)).unwrap();
        }
        version
    }

    fn put(&mut self, name: &str) -> VersionId {
        self.write(name, None, (EntryKind::Put, 0), true)
    }

    fn purge(&mut self, name: &str, version: VersionId) {
        self.write(name, Some(version), (EntryKind::Tombstone, 0), true);
        let ballot = ballot(self.ballots);
        let purge = Purge { scope: scope(), key: key(name), version, ballot };
        self.call(DriveRequest::Purge(purge)).unwrap();
        self.keys.get_mut(name).unwrap().apply_purge(version, ballot);
    }

    pub fn checkpoint(&mut self) {
        self.rig.drive.begin_checkpoint();
        run_jobs(&mut self.rig.drive);
    }

    /// A random change, checkpoint or crash.
    pub fn step(&mut self, random: &SeededRandom) {
        match random.next_u64() % 40 {
            0 => self.checkpoint(),
            1 => {
                self.rig.drive.flush();
                self.disk.crash(random);
                self.rig.reopen();
            }
            _ => self.change(random),
        }
    }

    /// One random change to one of a few keys.
    pub fn change(&mut self, random: &SeededRandom) {
        let below = |bound: usize| random.next_u64() as usize % bound;
        let name = ["a", "a\0", "b", "c/d", "e"][below(5)];
        let held = self.keys.get(name).into_iter().flat_map(|state| state.registers.keys());
        let held: Vec<VersionId> = held.copied().collect();
        // Mostly the newest versions, so that fronts get long.
        let old = held.get(below(held.len().max(1)).min(below(24))).copied();
        let put = (EntryKind::Put, below(3000) as u64);
        let settles = below(5) > 0;
        match (below(40), old) {
            (0..=3, _) => _ = self.write(name, Some(VersionId::NULL), put, settles),
            (4..=7, _) => _ = self.write(name, None, (EntryKind::DeleteMarker, 0), settles),
            (8..=11, Some(old)) => self.purge(name, old),
            (12..=25, Some(old)) => {
                self.write(name, Some(old), (EntryKind::Tombstone, 0), true);
            }
            _ => _ = self.write(name, None, put, settles),
        }
    }

    fn read(&mut self, name: &str, extent: KeyExtent) -> KeyView {
        let read = Read { scope: scope(), key: key(name), extent, inline: false, known: None };
        match self.call(DriveRequest::Read(read)) {
            Ok(DriveReply::View { view, .. }) => view,
            other => panic!("{other:?}"),
        }
    }

    /// All pages of a scan.
    fn scan(&mut self, all_versions: bool, limit: u32, skip_deleted: bool) -> Vec<ScanPage> {
        let mut pages: Vec<ScanPage> = Vec::new();
        while pages.last().is_none_or(|page| page.more) {
            let behind = |page: &ScanPage| [&page.keys.last().unwrap().name[..], &[0]].concat();
            let start =
                pages.last().map(|page| page.next.clone().unwrap_or_else(|| behind(page).into()));
            let from = pages.last().map_or(VersionId::NULL, |page| page.next_version);
            let scan = Scan {
                scope: scope(),
                space: Keyspace::Object,
                start: start.unwrap_or_default(),
                end: None,
                limit,
                metadata: true,
                skip_deleted,
                skip_markers: false,
                rollup: None,
                versions_from: all_versions.then_some(from),
                digest: false,
            };
            match self.call(DriveRequest::Scan(scan)) {
                Ok(DriveReply::Page(page)) => pages.push(*page),
                other => panic!("{other:?}"),
            }
        }
        pages
    }

    /// The names that a listing shows if it may skip delete markers, and its number of requests.
    fn list_skipping_markers(&mut self, limit: u32) -> (Vec<Bytes>, usize) {
        let mut names: Vec<Bytes> = Vec::new();
        let mut start = Bytes::new();
        for requests in 1.. {
            let scan = Scan {
                scope: scope(),
                space: Keyspace::Object,
                start,
                end: None,
                limit,
                metadata: false,
                skip_deleted: true,
                skip_markers: true,
                rollup: None,
                versions_from: None,
                digest: false,
            };
            let Ok(DriveReply::Page(page)) = self.call(DriveRequest::Scan(scan.clone())) else {
                panic!("no page")
            };
            // A front that the runs have ended stays in the page, even if it was purged since.
            let is_purged = |view: &KeyView| {
                let state = KeyState { registers: view.registers.clone(), ..KeyState::default() };
                view.more && view.registers.keys().all(|it| it.is_null()) && is_skippable(&state)
            };
            let shown = page.keys.iter().filter(|key| !is_purged(&key.view));
            names.extend(shown.map(|key| key.name.clone()));
            let behind = || [&page.keys.last().unwrap().name[..], &[0]].concat().into();
            let next: Option<Bytes> = page.more.then(|| page.next.clone().unwrap_or_else(behind));
            let held = self.keys.range(String::from_utf8_lossy(&scan.start).into_owned()..);
            let held = held.filter(|(_, state)| !state.registers.is_empty());
            let held = held.map(|(name, _)| Bytes::from(name.clone()));
            for name in held.take_while(|name| next.as_ref().is_none_or(|end| name < end)) {
                let is_skipped = page.skipped.iter().any(|range| range.holds(&name));
                let is_shown = || page.keys.iter().any(|key| key.name == name);
                assert!(is_skipped || is_shown(), "INV-LIST-3: {name:?}");
            }
            let Some(next) = next else { return (names, requests) };
            start = next;
        }
        unreachable!("the last page ends the listing")
    }

    fn check_reads(&mut self, random: &SeededRandom) {
        for (name, state) in self.keys.clone() {
            let at = random.next_u64() as usize % state.registers.len().max(1);
            let some =
                state.registers.get_indexed(at).map_or(VersionId(9), |(version, _)| *version);
            for extent in [KeyExtent::Front, KeyExtent::Through(some), KeyExtent::Only(some)] {
                let expected = state.answer(extent, Ballot::ZERO, true, false);
                let view = self.read(&name, extent);
                assert_eq!(view.registers, expected.registers, "{name:?} {extent:?}");
                assert!(view.more || !expected.more, "{name:?} {extent:?}");
                assert!(view.highest.max(view.promise) >= state.highest(), "INV-VERSION-4");
            }
        }
    }

    fn check_scans(&mut self, limit: u32, skip_deleted: bool) {
        let is_shown = |(version, register): &(&VersionId, &holdfast_register::RegisterState)| {
            let head = register.head().unwrap();
            !(skip_deleted && version.is_null() && head.entry.kind == EntryKind::Tombstone)
        };
        let held = |state: &KeyState| -> Registers {
            state.registers.iter().filter(is_shown).map(|(v, r)| (*v, r.clone())).collect()
        };
        let all = self.keys.iter().map(|(name, state)| (Bytes::from(name.clone()), held(state)));
        let all: BTreeMap<Bytes, Registers> = all.filter(|(_, held)| !held.is_empty()).collect();
        let mut versions = Vec::new();
        for page in self.scan(true, limit, skip_deleted) {
            let count: usize = page.keys.iter().map(|key| key.view.registers.len()).sum();
            assert!(count <= limit as usize);
            for key in page.keys {
                versions.extend(key.view.registers.into_iter().map(|one| (key.name.clone(), one)));
            }
        }
        let each = all
            .clone()
            .into_iter()
            .flat_map(|(name, held)| held.into_iter().map(move |one| (name.clone(), one)));
        assert_eq!(versions, each.collect::<Vec<_>>());
        let mut unlisted = all;
        for key in self.scan(false, limit, skip_deleted).into_iter().flat_map(|page| page.keys) {
            let mut held = unlisted.remove(&key.name).unwrap_or_default();
            held.retain(|version, _| key.view.covers(*version));
            assert_eq!(key.view.registers, held, "{:?}", key.name);
        }
        assert_eq!(unlisted, BTreeMap::new());
    }
}

/// Replies match those of a model with all registers in memory, across random writes, deletes,
/// purges, checkpoints and crashes.
#[test]
fn replies_match_a_model_with_all_versions() {
    for seed in 0..12 {
        let random = SeededRandom::new(seed);
        let mut subject = Subject::new();
        for _ in 0..40 {
            (0..15).for_each(|_| subject.step(&random));
            subject.check_reads(&random);
            subject.check_scans(
                1 + random.next_u64() as u32 % 40,
                random.next_u64().is_multiple_of(2),
            );
        }
    }
}

/// INV-VERSION-4: after a delete of the oldest version, which no later request loads, a write just
/// below that ballot is refused, also after a checkpoint and a restart.
#[test]
fn a_write_to_an_old_version_bars_lower_ballots() {
    let mut subject = Subject::new();
    let oldest = subject.put("k");
    (0..5).for_each(|_| _ = subject.put("k"));
    subject.write("k", Some(oldest), (EntryKind::Tombstone, 0), true);
    let late = entry(subject.ballots - 1, Geometry::EMPTY);
    for _ in 0..2 {
        let refused = subject.accept("k", VersionId::of(late.order), late.clone());
        let Err(DriveError::Refused { refusal, .. }) = refused else { panic!("{refused:?}") };
        assert_eq!(refusal.winner(), Some(ballot(subject.ballots)));
        subject.checkpoint();
        subject.rig.reopen();
    }
    let unversioned = Entry { operation: OperationId(999), ..late };
    assert!(subject.accept("other", VersionId::NULL, unversioned).is_ok());
}

/// For a read, a write and a listing, a key with 10,000 versions costs as much as a key with one,
/// in each sorted run that has it. The test counts the registers in replies, and the device's reads
/// after a restart.
#[test]
fn ten_thousand_versions_cost_what_one_does() {
    let cost = |versions: usize| {
        let mut subject = Subject::new();
        for name in ["a", "z"] {
            subject.put(name);
        }
        for count in 1..=versions {
            subject.put("k");
            if count % 500 == 0 {
                run_jobs(&mut subject.rig.drive);
            }
        }
        subject.checkpoint();
        let mut cold = |request: &dyn Fn(&mut Subject) -> usize| {
            subject.rig.reopen();
            let before = subject.disk.reads();
            (request(&mut subject), subject.disk.reads() - before)
        };
        let read = cold(&|subject| subject.read("k", KeyExtent::Front).registers.len());
        let list = cold(&|subject| {
            let keys = subject.scan(false, 1000, true).into_iter().flat_map(|page| page.keys);
            keys.map(|key| key.view.registers.len()).sum()
        });
        let write = cold(&|subject| usize::from(!subject.put("k").is_null()));
        ([read, write, list], subject.rig.drive.metrics().index.runs)
    };
    let (one, _) = cost(1);
    let (many, runs) = cost(10_000);
    assert_eq!([one, many].map(|costs| costs.map(|(registers, _)| registers)), [[1, 1, 3]; 2]);
    // The versions fill some 200 blocks. A listing also reads the block in which they end.
    for (at, blocks) in [1, 1, 2].into_iter().enumerate() {
        assert!(many[at].1 <= blocks * runs * one[at].1, "{many:?} in {runs} runs, {one:?}");
    }
    assert!(runs <= 6, "with {runs} runs, the limits would allow reading all versions");
}

/// A listing gets none of the keys behind delete markers, and reads them only once.
#[test]
fn delete_markers_are_skipped_and_read_once() {
    let mut subject = Subject::new();
    for n in 0..9_000 {
        let name = format!("k{n:04}");
        if n % 3 == 0 {
            subject.write(&name, Some(VersionId::NULL), (EntryKind::Put, 0), true);
        }
        subject.write(&name, None, (EntryKind::DeleteMarker, 0), true);
        if n % 1_000 == 0 {
            subject.checkpoint();
        }
    }
    subject.put("z");
    let (names, requests) = subject.list_skipping_markers(2);
    assert!(names == ["z"] && (2..=4).contains(&requests), "{names:?} in {requests}");
    assert_eq!(subject.list_skipping_markers(2), (vec!["z".into()], 1));
}

/// Whether a drive may leave this key out (INV-LIST-5).
fn is_skippable(state: &KeyState) -> bool {
    let mut heads = state.registers.iter().map(|(version, it)| (*version, it.head().unwrap()));
    let null = state.registers.get(&VersionId::NULL).and_then(|it| it.head());
    let is_settled = |held: &Held, kind| held.settled && held.entry.kind == kind;
    match heads.find(|(version, _)| !version.is_null()) {
        None => null.is_none_or(|null| is_settled(null, EntryKind::Tombstone)),
        Some((_, newest)) => {
            let is_below = |null: &Held| null.settled && null.entry.order < newest.entry.order;
            is_settled(newest, EntryKind::DeleteMarker) && null.is_none_or(is_below)
        }
    }
}

/// Cached ranges hide no key that has changed since. Long spans of keys get delete markers or are
/// purged, and single keys get any kind of write.
#[test]
fn skipping_delete_markers_shows_exactly_the_other_keys() {
    let random = SeededRandom::new(5);
    let below = |bound: u64| random.next_u64() % bound;
    let mut subject = Subject::new();
    for round in 0..60 {
        let first = below(900);
        let is_purge = below(3) == 0;
        for name in (first..first + below(400)).map(|n| format!("k{n:04}")) {
            let held = subject.keys.get(&name).into_iter().flat_map(|it| it.registers.keys());
            match is_purge {
                true => held
                    .copied()
                    .collect::<Vec<_>>()
                    .into_iter()
                    .for_each(|it| subject.purge(&name, it)),
                false => _ = subject.write(&name, None, (EntryKind::DeleteMarker, 0), true),
            }
        }
        if below(2) == 0 {
            subject.checkpoint();
        }
        for _ in 0..3 {
            let name = format!("k{:04}", below(1_300));
            let held = subject.keys.get(&name).into_iter().flat_map(|it| it.registers.keys());
            let newest = held.copied().find(|version| !version.is_null());
            let kinds = [EntryKind::Put, EntryKind::DeleteMarker, EntryKind::Tombstone];
            let kind = kinds[below(3) as usize];
            let version = match (below(2), kind) {
                (0, EntryKind::Tombstone) => newest.or(Some(VersionId::NULL)),
                (0, _) => None,
                _ => Some(VersionId::NULL),
            };
            subject.write(&name, version, (kind, 0), below(4) > 0);
            let shown = subject.keys.iter().filter(|(_, state)| !is_skippable(state));
            let shown: Vec<Bytes> = shown.map(|(name, _)| name.clone().into()).collect();
            let (names, _) = subject.list_skipping_markers([2, 16, 1_000][below(3) as usize]);
            let odd = subject.keys.iter().find(|(name, _)| {
                let name = Bytes::copy_from_slice(name.as_bytes());
                names.contains(&name) != shown.contains(&name)
            });
            assert_eq!(names, shown, "round {round}: {odd:?}");
        }
    }
}
