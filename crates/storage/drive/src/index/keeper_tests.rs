//! Model tests of `IndexKeeper`: lookups give the same results from the index as from the runs,
//! whatever happens to the index.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use holdfast_drive_api::{CorruptRange, RepairStage};
use holdfast_types::{
    Ballot, BucketId, DriveId, RegisterKey, VersionId,
    seam::{Random, SeededRandom},
};

use crate::{
    device::sim::SimDisk,
    lsm::{
        corruption::CorruptRanges,
        runs::{Run, RunContent, RunItem, RunStore, set::page},
    },
};

use crate::lsm::key_range::prefix_end;

use super::{keeper::*, sled::IndexDir, *};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;
type Changes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Every third name is a bucket, and the others are objects.
fn register(name: u64) -> RegisterKey {
    match name % 3 {
        0 => RegisterKey::bucket(&format!("bucket-{name}")),
        _ => RegisterKey::object(BucketId(1), name.to_string()),
    }
}

fn prefix(name: u64) -> Vec<u8> {
    register(name).encode()
}

/// Four versions of each name.
fn key(n: u64) -> Vec<u8> {
    register(n / 4).encode_register(VersionId((n % 4).into()))
}

fn memory(medium: &MemoryMedium) -> IndexKeeper {
    IndexKeeper::new(IndexBackend::Memory(medium.clone()))
}

struct Rig {
    random: SeededRandom,
    model: Model,
    store: Arc<RunStore>,
    lsn: u64,
}

impl Rig {
    fn new(seed: u64) -> Self {
        let disk = Arc::new(SimDisk::new(1 << 40));
        let store = RunStore::open(disk, DriveId(1), &[], |_| true, 1 << 20).unwrap();
        let random = SeededRandom::new(seed);
        Self { random, model: Model::new(), store: Arc::new(store), lsn: 0 }
    }

    /// Simulates a checkpoint: writes a run, applies it to the index, and installs it.
    fn checkpoint(&mut self, keeper: &IndexKeeper) {
        let (run, changes) = self.write();
        keeper.apply(&run, Lsn(self.lsn));
        self.install(run, changes);
    }

    /// Writes random changes to a run, which is not installed yet.
    fn write(&mut self) -> (Arc<Run>, Changes) {
        self.lsn += 1;
        let mut changes = Changes::new();
        for _ in 0..60 {
            let key = key(self.random.next_u64() % 200);
            let long = self.random.next_u64().is_multiple_of(20);
            let value = vec![self.random.next_u64() as u8; if long { 5_000 } else { 9 }];
            changes.insert(key, (!self.random.next_u64().is_multiple_of(3)).then_some(value));
        }
        let items = changes.iter().map(|(key, value)| RunItem {
            key: Bytes::copy_from_slice(key),
            lsn: Lsn(self.lsn),
            content: value.as_ref().map_or(RunContent::Removed, |value| RunContent::Value {
                highest: Ballot::ZERO,
                bytes: value.clone().into(),
            }),
        });
        (self.store.write(items, 60).unwrap().unwrap(), changes)
    }

    /// Installs a run, updates the model, and does the merges that are due.
    fn install(&mut self, run: Arc<Run>, changes: Changes) {
        self.store.install_newest(run);
        for (key, value) in changes {
            match value {
                Some(value) => self.model.insert(key, value),
                None => self.model.remove(&key),
            };
        }
        while let Some((inputs, oldest)) = self.store.next_merge(&CorruptRanges::default()) {
            let merged = self.store.merge(&inputs, oldest, &CorruptRanges::default()).unwrap();
            assert!(self.store.install_merged(&inputs, merged));
        }
    }

    /// Checks that a scan from `start` to `end`, served by the index or the runs, matches the
    /// model.
    fn check_range(&self, keeper: &IndexKeeper, start: &[u8], end: Option<&[u8]>) {
        let set = self.store.set();
        let (page, more) = keeper.scan(&set, start, end, 1_000).unwrap().unwrap_or_else(|| {
            let (items, more) = page(&mut set.iter(start, end), 1_000).unwrap();
            let pair = |item: RunItem| Some((item.key.clone(), item.into_value()?));
            (items.into_iter().filter_map(pair).collect(), more)
        });
        assert!(!more);
        let inside = |key: &[u8]| key >= start && end.is_none_or(|end| key < end);
        let model = self.model.iter().filter(|(key, _)| inside(key));
        let pairs = page.iter().map(|(key, value)| (&key[..], &value[..]));
        assert!(pairs.eq(model.map(|(key, value)| (&key[..], &value[..]))));
    }

    fn check(&self, keeper: &IndexKeeper) {
        self.check_range(keeper, b"", None);
        for space in [1, 4] {
            self.check_range(keeper, &[space], Some(&[space + 1]));
        }
        for n in 0..50 {
            let prefix = prefix(n);
            self.check_range(keeper, &prefix, prefix_end(&prefix).as_deref());
        }
    }
}

/// Scans match the model across merges, index faults, rebuilds and reopening. Sampling never
/// reports a correct index, and always reports a falsified one.
///
/// After each checkpoint, the in-memory index may be corrupted, falsified, crashed or rebuilt.
#[test]
fn index_and_runs_answer_alike_whatever_happens_to_the_index() {
    let mut lies = 0;
    for seed in 0..20 {
        let medium = MemoryMedium::new();
        let mut corrupt = false;
        let mut rig = Rig::new(seed);
        let mut keeper = memory(&medium);
        assert!(!keeper.open(Lsn(0)) && keeper.rebuild(&rig.store));
        for step in 0..30 {
            rig.checkpoint(&keeper);
            let faults = keeper.faults();
            keeper.sample(&rig.store, &CorruptRanges::default());
            if !corrupt {
                assert_eq!(keeper.faults(), faults, "seed {seed} step {step}");
            }
            rig.check(&keeper);
            match rig.random.next_u64() % 7 {
                0 => {
                    medium.flip_bit(rig.random.next_u64());
                    corrupt = true;
                }
                3 if keeper.trusted().is_some() && !corrupt => {
                    medium.falsify(rig.random.next_u64()).expect("there are records");
                    keeper.sample(&rig.store, &CorruptRanges::default());
                    assert!(keeper.wants_rebuild(), "seed {seed} step {step}: it lies unnoticed");
                    lies += 1;
                }
                1 => {
                    let index = keeper.trusted();
                    if let Some(index) = index {
                        index.put(b"\x01lost", Lsn(rig.lsn), b"half applied").unwrap();
                    }
                    let keep = rig.random.next_u64().is_multiple_of(2);
                    medium.crash(|| keep);
                    keeper = memory(&medium);
                    let opened = keeper.open(Lsn(rig.lsn));
                    corrupt &= !opened;
                    assert_eq!(opened, keeper.trusted().is_some(), "step {step}");
                }
                2 if keeper.wants_rebuild() => {
                    assert!(keeper.rebuild(&rig.store));
                    corrupt = false;
                }
                _ => {}
            }
            rig.check(&keeper);
        }
    }
    assert!(lies > 20, "{lies} lies");
}

/// Checkpoints continue while another thread opens or rebuilds the index, and the index misses none
/// of their changes. That includes a run that is applied before a rebuild begins and installed
/// after it ends.
#[test]
fn checkpoints_go_on_beside_an_index_that_is_built() {
    for seed in 0..40 {
        let medium = MemoryMedium::new();
        let mut rig = Rig::new(seed);
        let keeper = Arc::new(memory(&medium));
        rig.checkpoint(&keeper);
        let (beside, store) = (Arc::clone(&keeper), Arc::clone(&rig.store));
        let opening = std::thread::spawn(move || beside.open(Lsn(0)) || beside.rebuild(&store));
        (0..5).for_each(|_| rig.checkpoint(&keeper));
        assert!(opening.join().unwrap());
        rig.check(&keeper);
        assert!(keeper.discard_for_rebuild());
        let (run, changes) = rig.write();
        keeper.apply(&run, Lsn(rig.lsn));
        assert!(keeper.rebuild(&rig.store));
        rig.install(run, changes);
        rig.check(&keeper);
        rig.checkpoint(&keeper);
        keeper.sample(&rig.store, &CorruptRanges::default());
        assert_eq!(keeper.faults(), 0);
        rig.check(&keeper);
    }
}

/// An index that has missed a run does not open, and is rebuilt.
#[test]
fn an_index_behind_the_runs_is_built_anew() {
    let medium = MemoryMedium::new();
    let mut rig = Rig::new(1);
    let keeper = memory(&medium);
    assert!(keeper.rebuild(&rig.store));
    rig.checkpoint(&keeper);
    rig.checkpoint(&IndexKeeper::new(IndexBackend::Off));
    let keeper = memory(&medium);
    assert!(!keeper.open(Lsn(2)) && keeper.wants_rebuild());
    rig.check(&keeper);
    assert!(keeper.rebuild(&rig.store) && !keeper.wants_rebuild());
    rig.check(&keeper);
}

/// Sampling does not report an index that is ahead of the runs, as it is after a power cut between
/// applying a run and storing the manifest. Once the run is installed, sampling finds faults again.
#[test]
fn an_index_ahead_of_the_runs_is_not_accused() {
    let medium = MemoryMedium::new();
    let mut rig = Rig::new(5);
    let keeper = memory(&medium);
    assert!(keeper.rebuild(&rig.store));
    rig.checkpoint(&keeper);
    let content = RunContent::Value { highest: Ballot::ZERO, bytes: Bytes::from_static(b"new") };
    let item = RunItem { key: key(1).into(), lsn: Lsn(2), content };
    let run = rig.store.write([item], 1).unwrap().unwrap();
    keeper.apply(&run, Lsn(2));
    keeper.sample(&rig.store, &CorruptRanges::default());
    assert_eq!(keeper.faults(), 0, "it is ahead, not wrong");
    rig.store.install_newest(run);
    keeper.sample(&rig.store, &CorruptRanges::default());
    assert_eq!(keeper.faults(), 0);
    medium.falsify(3).unwrap();
    keeper.sample(&rig.store, &CorruptRanges::default());
    assert_eq!(keeper.faults(), 1);
}

/// INV-FILL-1: void records are returned neither from the runs nor from the index, which still has
/// them, but newer records of the same keys are. A discarded index is not used until it is rebuilt.
#[test]
fn what_is_void_is_not_answered() {
    let medium = MemoryMedium::new();
    let mut rig = Rig::new(7);
    let keeper = memory(&medium);
    assert!(keeper.rebuild(&rig.store));
    (0..3).for_each(|_| rig.checkpoint(&keeper));
    let mut corruption = CorruptRanges::default();
    corruption.add(CorruptRange {
        start: Bytes::from_static(&[1]),
        end: Bytes::from_static(&[6]),
        upto: Lsn(rig.lsn),
        highest: Ballot::ZERO,
        epoch: holdfast_types::SetEpoch(1),
        standing: RepairStage::Hidden,
    });
    assert_eq!(corruption.open(holdfast_types::SetEpoch(2), Lsn(rig.lsn + 1)).len(), 1);
    rig.store.set_corrupt_ranges(&corruption);
    rig.model.clear();
    rig.check(&keeper);
    for _ in 0..3 {
        rig.checkpoint(&keeper);
        rig.check(&keeper);
        keeper.sample(&rig.store, &CorruptRanges::default());
    }
    assert_eq!(keeper.faults(), 0);
    assert!(
        keeper.discard_for_rebuild() && keeper.wants_rebuild() && !keeper.discard_for_rebuild()
    );
    rig.check(&keeper);
    assert!(keeper.rebuild(&rig.store));
    rig.check(&keeper);
}

/// A sled index in a real directory matches the model after checkpoints, after reopening, and after
/// it is removed and rebuilt.
#[test]
fn sled_is_fed_and_rebuilt() {
    let directory = tempfile::tempdir().unwrap();
    let timeout = Duration::from_secs(10);
    let backend = IndexBackend::Sled { root: directory.path().to_owned(), timeout };
    let mut rig = Rig::new(2);
    let keeper = IndexKeeper::new(backend.clone());
    assert!(!keeper.open(Lsn(0)) && keeper.rebuild(&rig.store));
    for _ in 0..6 {
        rig.checkpoint(&keeper);
        rig.check(&keeper);
    }
    assert!(keeper.trusted().is_some());
    drop(keeper);
    let keeper = IndexKeeper::new(backend.clone());
    assert!(keeper.open(Lsn(6)));
    rig.check(&keeper);
    drop(keeper);
    IndexDir::new(directory.path()).set_aside().unwrap();
    let keeper = IndexKeeper::new(backend);
    assert!(!keeper.open(Lsn(6)));
    rig.check(&keeper);
    assert!(keeper.rebuild(&rig.store));
    rig.checkpoint(&keeper);
    rig.check(&keeper);
}

/// After a checkpoint, the index has every key that is not an object, and no object.
#[test]
fn the_index_holds_no_objects() {
    let medium = MemoryMedium::new();
    let mut rig = Rig::new(3);
    let keeper = memory(&medium);
    assert!(keeper.rebuild(&rig.store));
    rig.checkpoint(&keeper);
    let index = keeper.trusted().unwrap();
    let held =
        index.scan(&[1], None, 1_000).unwrap().items.into_iter().map(|(key, _)| key.to_vec());
    let (objects, others): (Vec<_>, Vec<_>) = rig.model.into_keys().partition(|key| key[0] == 1);
    assert!(held.eq(others) && !objects.is_empty());
}

/// A certified index that contains an object does not open, and is rebuilt without objects, because
/// they are never looked up there and only take space.
#[test]
fn an_index_with_objects_is_built_anew() {
    let medium = MemoryMedium::new();
    let mut rig = Rig::new(4);
    rig.checkpoint(&IndexKeeper::new(IndexBackend::Off));
    let old = MemoryIndex::create(&medium);
    old.put(&[1, 7], Lsn(1), b"an object").unwrap();
    old.certify(Lsn(1)).unwrap();
    let keeper = memory(&medium);
    assert!(!keeper.open(Lsn(1)) && keeper.wants_rebuild());
    rig.check(&keeper);
    assert!(keeper.rebuild(&rig.store));
    rig.check(&keeper);
    assert_eq!(medium.count(), rig.model.keys().filter(|key| key[0] != 1).count());
}
