//! Model tests of sorted runs. The model is an ordered map, in which the newest change wins.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use holdfast_types::{
    Ballot, DriveId, HybridTime,
    codec::Writer,
    seam::{Random, SeededRandom},
};

use crate::{
    device::{
        Access,
        sim::{InjectedFault, SimDisk},
    },
    lsm::corruption::CorruptRanges,
};

use super::{
    filter::Probe,
    format::{BlockItems, push_item},
    store::RunStore,
    *,
};

const DRIVE: DriveId = DriveId(77);

type Model = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

fn ballot(n: u64) -> Ballot {
    Ballot { time: HybridTime(n), ..Ballot::ZERO }
}

fn item(key: &[u8], lsn: u64, value: Option<&[u8]>) -> RunItem {
    let content = value.map_or(RunContent::Removed, |bytes| RunContent::Value {
        highest: ballot(lsn),
        bytes: Bytes::copy_from_slice(bytes),
    });
    RunItem { key: Bytes::copy_from_slice(key), lsn: Lsn(lsn), content }
}

/// Random changes to keys from a small space, so that runs overlap. Some values are long.
fn changes(random: &SeededRandom, count: u64) -> Model {
    let mut model = Model::new();
    for _ in 0..count {
        let n = random.next_u64() % 3_000;
        let mut key = format!("\u{1}{:032}/{}", n % 7, n).into_bytes();
        key.truncate(20 + (n % 23) as usize);
        let value = match random.next_u64() % 8 {
            0 => None,
            1 => Some(vec![n as u8; 9_000]),
            _ => Some(format!("value {n} {}", random.next_u64()).into_bytes()),
        };
        model.insert(key, value);
    }
    model
}

fn store(disk: &SimDisk) -> RunStore {
    RunStore::open(Arc::new(disk.clone()), DRIVE, &[], |_| false, 1 << 20).unwrap()
}

/// Sizes with which a run of a few hundred items has the structure of a huge one: many groups of
/// separators, sections in many pieces, and merges in many steps.
const TINY: RunSizes =
    RunSizes { block_bytes: 100, io_bytes: 300, step_bytes: 5_000, fan_in: 2, has_spares: false };

fn open_sized(disk: &SimDisk, metas: &[RunMeta], sizes: RunSizes) -> RunStore {
    let disk = Arc::new(disk.clone());
    RunStore::open_sized(disk, DRIVE, metas, |_| false, (1 << 20, sizes)).unwrap()
}

fn add(store: &RunStore, lsn: u64, changes: &Model) -> Arc<Run> {
    let items = changes.iter().map(|(key, value)| item(key, lsn, value.as_deref()));
    let run = store.write(items, changes.len() as u64).unwrap().expect("there are changes");
    store.install_newest(Arc::clone(&run));
    run
}

fn value_of(item: RunItem) -> Vec<u8> {
    match item.content {
        RunContent::Value { bytes, .. } => bytes.to_vec(),
        RunContent::Removed => panic!("a removal was answered"),
    }
}

fn all(set: &RunSet, start: &[u8], end: Option<&[u8]>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut iter = set.iter(start, end);
    let mut found = Vec::new();
    while let Some(item) = iter.next_item().unwrap() {
        found.push((item.key.to_vec(), value_of(item)));
    }
    found
}

fn live(model: &Model) -> Vec<(Vec<u8>, Vec<u8>)> {
    model.iter().filter_map(|(k, v)| Some((k.clone(), v.clone()?))).collect()
}

/// A search in a block returns the same items as a linear scan from the same key. The test starts
/// at each key, just below and above it, and at both ends. Some keys are prefixes of others.
#[test]
fn a_search_in_a_block_ends_where_a_walk_does() {
    let random = SeededRandom::new(23);
    for round in 0..40 {
        let model = changes(&random, 3 + round * 2);
        let (mut out, mut before) = (Writer::new(), Bytes::new());
        for (key, value) in &model {
            let item = item(key, 7, value.as_deref());
            push_item(&mut out, &before, &item);
            before = item.key;
        }
        let block = Bytes::from(out.into_bytes());
        let near = |key: &Vec<u8>| {
            let (mut above, mut below) = (key.clone(), key.clone());
            above.push(0);
            below.pop();
            let mut aside = key.clone();
            *aside.last_mut().unwrap() ^= 1;
            [key.clone(), above, below, aside]
        };
        for start in model.keys().flat_map(near).chain([vec![], vec![0xff]]) {
            let mut items = BlockItems::new(block.clone());
            let mut found = Vec::new();
            while let Some(item) = items.next_from(&start).unwrap() {
                found.push(item);
            }
            let walked = model.range(start..).map(|(key, value)| item(key, 7, value.as_deref()));
            assert_eq!(found, walked.collect::<Vec<_>>());
        }
    }
}

/// Lookups and scans of several runs match one map, before and after each merge. The runs read the
/// same when they are reopened with other sizes than they were written with.
#[test]
fn runs_answer_like_one_map() {
    for sizes in [RunSizes::default(), TINY] {
        answer_like_one_map(sizes);
    }
}

fn answer_like_one_map(sizes: RunSizes) {
    let random = SeededRandom::new(11);
    let disk = SimDisk::new(1 << 40);
    let store = open_sized(&disk, &[], sizes);
    let mut model = Model::new();
    for lsn in 1..=9 {
        let changes = changes(&random, 700);
        add(&store, lsn, &changes);
        model.extend(changes);
    }
    check(&store.set(), &model, &random);
    while let Some((inputs, oldest)) = store.next_merge(&CorruptRanges::default()) {
        let merged = store.merge(&inputs, oldest, &CorruptRanges::default()).unwrap();
        assert!(store.install_merged(&inputs, merged));
        check(&store.set(), &model, &random);
        drop(inputs);
    }
    let set = store.set();
    let named = |id| set.metas().iter().any(|meta| meta.id == id);
    assert_eq!(store.collect(named), Ok(0));
    assert_eq!(disk.files().len(), set.runs().len());
    assert!(store.resident_bytes() > 0);
    for sizes in [TINY, RunSizes::default()] {
        let again = open_sized(&disk, &set.metas(), sizes);
        assert!(again.set().runs().iter().all(|run| run.is_readable()));
        check(&again.set(), &model, &random);
    }
}

/// A merge works in steps of limited size, and the set of runs does not change until it is
/// installed. The test merges two runs in steps of 5 KB, and measures the bytes that each step
/// writes.
#[test]
fn a_merge_is_done_in_steps() {
    let (disk, random) = (SimDisk::new(1 << 40), SeededRandom::new(12));
    let store = open_sized(&disk, &[], TINY);
    let mut model = Model::new();
    for lsn in 1..=2 {
        let changes = changes(&random, 400);
        add(&store, lsn, &changes);
        model.extend(changes);
    }
    let (inputs, oldest) = store.next_merge(&CorruptRanges::default()).unwrap();
    let bytes: u64 = inputs.iter().map(|run| run.meta().bytes).sum();
    let mut merging = store.begin_merge(inputs, oldest, &CorruptRanges::default());
    let (mut steps, mut written, mut most) = (0, 0, 0);
    while !merging.step(&store.set()).unwrap() {
        steps += 1;
        let len = disk.len_of(&merging.id().path()).unwrap();
        most = most.max(len - written);
        written = len;
        assert_eq!(store.set().runs().len(), 2, "nothing has changed");
    }
    // One value has 9,000 bytes, and the last step also writes the separators, filter and footer.
    assert!(steps > bytes / 20_000 && most < 20_000, "{steps} steps, {most} of {bytes} bytes");
    assert!(store.install_merged(merging.inputs(), merging.merged().cloned()));
    check(&store.set(), &model, &random);
}

/// A new run that fails its read-back check is deleted and never used, and the merge's inputs keep
/// serving. The test garbles all writes of a merge and of a flush, and then corrupts single bytes
/// all over a merged run before it is read back.
#[test]
fn what_does_not_read_back_is_not_used() {
    let (disk, random) = (SimDisk::new(1 << 40), SeededRandom::new(13));
    let store = open_sized(&disk, &[], TINY);
    let mut model = Model::new();
    for lsn in 1..=2 {
        let changes = changes(&random, 200);
        add(&store, lsn, &changes);
        model.extend(changes);
    }
    let (inputs, oldest) = store.next_merge(&CorruptRanges::default()).unwrap();
    let begin = || store.begin_merge(inputs.clone(), oldest, &CorruptRanges::default());
    let is_unsound = |outcome: Result<bool, RunError>| match outcome {
        Err(RunError::Unsound { .. }) => true,
        Ok(is_whole) => {
            assert!(!is_whole, "it passes");
            false
        }
        Err(other) => panic!("{other}"),
    };
    let check_nothing_changed = || {
        assert_eq!(disk.files().len(), 2, "nothing is left of it");
        check(&store.set(), &model, &random);
    };
    disk.garble(Some(RUNS_DIRECTORY));
    let mut merging = begin();
    while !is_unsound(merging.step(&store.set())) {}
    check_nothing_changed();
    let written = store.write([item(b"a", 9, None)], 1);
    assert!(matches!(written, Err(RunError::Unsound { .. })), "{written:?}");
    disk.garble(None);
    check_nothing_changed();
    let whole = store.merge(&inputs, oldest, &CorruptRanges::default()).unwrap().unwrap();
    let len = whole.meta().bytes;
    crate::device::Disk::remove(&disk, &whole.meta().id.path()).unwrap();
    // The step that finishes the run already reads back its first blocks, so start after those. The
    // offsets cover blocks, separators, filter and footer.
    for at in (20_000..len).step_by(len as usize / 50).chain([len - 161, len - 1]) {
        let mut merging = begin();
        while disk.len_of(&merging.id().path()) != Some(len) {
            assert!(!merging.step(&store.set()).unwrap());
        }
        disk.flip_bits(&merging.id().path(), at, 1);
        while !is_unsound(merging.step(&store.set())) {}
        check_nothing_changed();
    }
}

fn check(set: &RunSet, model: &Model, random: &SeededRandom) {
    assert_eq!(all(set, b"", None), live(model));
    for (key, value) in model {
        let found = set.get(key, ReadMode::Waits).unwrap().map(value_of);
        assert_eq!(&found, value, "{}", key.escape_ascii());
    }
    assert_eq!(set.get(b"\x02absent", ReadMode::Waits).unwrap(), None);
    let keys: Vec<&Vec<u8>> = model.keys().collect();
    for _ in 0..20 {
        let pick = || keys[(random.next_u64() % keys.len() as u64) as usize].clone();
        let (start, end) = (pick(), pick());
        let (start, end) = if start <= end { (start, end) } else { (end, start) };
        let expected: Vec<_> =
            live(model).into_iter().filter(|(key, _)| *key >= start && *key < end).collect();
        assert_eq!(all(set, &start, Some(&end)), expected);
    }
}

/// `read_key` returns a key's versions from several runs, without a removed version or the versions
/// of neighbouring keys.
#[test]
fn a_key_is_found_with_all_its_versions() {
    use holdfast_types::{BucketId, RegisterKey, VersionId};
    let disk = SimDisk::new(1 << 40);
    let store = store(&disk);
    let key = |name: &'static [u8]| RegisterKey::object(BucketId(3), name);
    for lsn in 1..=6_u64 {
        let mut changes = Model::new();
        for name in [&b"a"[..], b"a\0", b"b"] {
            let version = VersionId(u128::from(lsn) % 4);
            changes.insert(key(name).encode_register(version), Some(vec![lsn as u8]));
        }
        add(&store, lsn, &changes);
    }
    let gone = Model::from([(key(b"a").encode_register(VersionId(3)), None)]);
    add(&store, 7, &gone);
    let mut found = Vec::new();
    let take = |item| {
        found.push(item);
        true
    };
    store.set().read_key(&key(b"a").encode(), VersionId::NULL, ReadMode::Waits, take).unwrap();
    let found: Vec<_> = found
        .into_iter()
        .map(|item| (RegisterKey::decode_register(&item.key).unwrap(), value_of(item)))
        .map(|((key, version), value)| (key.name, version.0, value[0]))
        .collect();
    let a = Bytes::from_static(b"a");
    assert_eq!(found, [(a.clone(), 0, 4), (a.clone(), 1, 5), (a, 2, 6)]);
}

/// INV-INDEX-1 for runs: if any byte of the file is corrupt, a lookup is either correct or fails
/// with a range that contains the key and reports its highest ballot.
#[test]
fn a_corrupt_byte_is_never_an_answer() {
    let disk = SimDisk::new(1 << 40);
    let random = SeededRandom::new(5);
    let model = changes(&random, 2_000);
    let meta = add(&store(&disk), 3, &model).meta().clone();
    let mut ranges = std::collections::BTreeSet::new();
    for n in 0..400 {
        // The last bytes are the footer, which a random offset would seldom hit.
        let back = if n % 4 == 0 { n % 160 } else { random.next_u64() % meta.bytes };
        let offset = meta.bytes - 1 - back;
        disk.flip_bits(&meta.id.path(), offset, 0x10);
        let dynamic: Arc<dyn crate::device::Disk> = Arc::new(disk.clone());
        let metas = [meta.clone()];
        let store = RunStore::open(dynamic, DRIVE, &metas, |_| false, 1 << 20).unwrap();
        for (key, value) in model.iter().skip((n % 16) as usize).step_by(16) {
            match store.set().get(key, ReadMode::Waits) {
                Ok(found) => assert_eq!(&found.map(value_of), value),
                Err(RunError::Corrupt(range)) => {
                    assert!(range.start <= key && range.end.as_ref().is_none_or(|end| key < end));
                    assert_eq!(range.highest, ballot(3));
                    ranges.insert(range.start);
                }
                Err(other) => panic!("{other}"),
            }
        }
        disk.flip_bits(&meta.id.path(), offset, 0x10);
    }
    assert!(ranges.len() > 5, "rot in blocks is reported by block: {}", ranges.len());
}

/// A cursor reports a corrupt block and continues after it. If the file is lost, lookups fail in
/// the run's whole key range, and only there.
#[test]
fn corruption_is_bounded_by_its_separators() {
    let disk = SimDisk::new(1 << 40);
    let random = SeededRandom::new(5);
    let model = changes(&random, 2_000);
    let run = add(&store(&disk), 3, &model);
    disk.flip_bits(&run.meta().id.path(), 50_000, 1);
    let mut cursor = RunCursor::new(Arc::clone(&run), b"", None, false, ReadMode::Waits);
    let mut seen = Vec::new();
    let mut corrupt = Vec::new();
    loop {
        match cursor.next_item() {
            Ok(None) => break,
            Ok(Some(item)) => seen.push(item.key),
            Err(RunError::Corrupt(range)) => corrupt.push(range),
            Err(other) => panic!("{other}"),
        }
    }
    let [range] = &corrupt[..] else { panic!("{corrupt:?}") };
    let within = |key: &[u8]| key >= &range.start[..] && key < &range.end.as_ref().unwrap()[..];
    let expected: Vec<&Vec<u8>> = model.keys().filter(|key| !within(key)).collect();
    assert!(expected.len() < model.len() && expected.len() > model.len() / 2);
    assert!(seen.iter().eq(expected));
    let meta = run.meta().clone();
    disk.plan_nothing();
    crate::device::Disk::remove(&disk, &meta.id.path()).unwrap();
    let lost =
        RunStore::open(Arc::new(disk), DRIVE, std::slice::from_ref(&meta), |_| true, 0).unwrap();
    assert!(matches!(lost.set().get(&meta.last, ReadMode::Waits), Err(RunError::Corrupt(_))));
    assert!(matches!(lost.set().iter(b"", None).next_item(), Err(RunError::Corrupt(_))));
    assert_eq!(lost.set().get(b"\xff", ReadMode::Waits), Ok(None));
    assert_eq!(all(&lost.set(), b"\xfe", None), []);
}

/// A corrupt last block does not affect a scan that starts after the run's last key. Such a scan
/// was once sent back into the block, so that the drive never opened.
///
/// The last block may be short, so the test corrupts bytes from the end until it hits that block.
#[test]
fn corruption_does_not_reach_behind_its_run() {
    let disk = SimDisk::new(1 << 40);
    let meta = add(&store(&disk), 3, &changes(&SeededRandom::new(5), 2_000)).meta().clone();
    let behind = [&meta.last[..], b"\0"].concat();
    let in_last_block = |at: &u64| {
        disk.flip_bits(&meta.id.path(), *at, 1);
        let dynamic: Arc<dyn crate::device::Disk> = Arc::new(disk.clone());
        let metas = std::slice::from_ref(&meta);
        let set = RunStore::open(dynamic, DRIVE, metas, |_| false, 0).unwrap().set();
        let last = set.get(&meta.last, ReadMode::Waits);
        let is_met = matches!(last, Err(RunError::Corrupt(range)) if range.start > meta.first);
        if is_met {
            assert_eq!(all(&set, &behind, None), []);
        }
        disk.flip_bits(&meta.id.path(), *at, 1);
        is_met
    };
    let mut offsets = (0..meta.bytes).rev().step_by(50);
    assert!(offsets.any(|at| in_last_block(&at)));
}

/// A merge with a corrupt run fails once, loses nothing and is not retried. The runs on both sides
/// of it are still merged. The test corrupts the fifth of nine equal runs.
#[test]
fn merges_go_around_corruption() {
    let disk = SimDisk::new(1 << 40);
    let store = store(&disk);
    let random = SeededRandom::new(8);
    for lsn in 1..=9 {
        add(&store, lsn, &changes(&random, 300));
    }
    let corrupt = store.set().runs()[4].meta().id;
    disk.flip_bits(&corrupt.path(), 700, 1);
    let (mut merges, mut refused) = (0, 0);
    while let Some((inputs, oldest)) = store.next_merge(&CorruptRanges::default()) {
        match store.merge(&inputs, oldest, &CorruptRanges::default()) {
            Ok(merged) => {
                assert!(store.install_merged(&inputs, merged));
                merges += 1;
            }
            Err(RunError::Corrupt(range)) => {
                assert_eq!(range.run, corrupt);
                refused += 1;
            }
            Err(other) => panic!("{other}"),
        }
        assert!(merges + refused < 10, "it ends");
    }
    assert_eq!((merges, refused), (2, 1));
    let left: Vec<_> = store.set().runs().iter().map(|run| run.meta().id).collect();
    assert!(left.len() == 3 && left[1] == corrupt, "{left:?}");
}

/// A power cut at any call while a run is written leaves a complete run or none. Opening deletes
/// unreferenced files, and does not reuse their numbers.
#[test]
fn a_crash_while_writing_leaves_nothing_that_counts() {
    let random = SeededRandom::new(9);
    let model = changes(&random, 600);
    let mut calls = 0;
    loop {
        let disk = SimDisk::new(1 << 40);
        let store = store(&disk);
        disk.plan(calls, InjectedFault::PowerOff);
        let items = model.iter().map(|(key, value)| item(key, 1, value.as_deref()));
        let done = store.write(items, 10);
        disk.crash(&random);
        match done {
            Ok(Some(run)) => {
                let metas = [run.meta().clone()];
                let dynamic = Arc::new(disk.clone());
                let again = RunStore::open(dynamic, DRIVE, &metas, |_| true, 0).unwrap();
                assert_eq!(all(&again.set(), b"", None), live(&model));
                break;
            }
            Ok(None) => panic!("there are items"),
            Err(_) => {
                let left = disk.files().len() as u64;
                let again =
                    RunStore::open(Arc::new(disk.clone()), DRIVE, &[], |_| false, 0).unwrap();
                assert_eq!(disk.files().len(), 0);
                assert_eq!(add(&again, 1, &model).meta().id, RunId(1 + left));
            }
        }
        calls += 1;
    }
    assert!(calls >= 4, "create, write, sync, folder sync: {calls}");
}

/// The writer rejects descending keys, and writes no run without items.
#[test]
fn the_writer_checks_its_items() {
    let disk = SimDisk::new(1 << 40);
    let store = store(&disk);
    let falling = [item(b"b", 1, None), item(b"a", 1, None)];
    assert!(matches!(store.write(falling, 2), Err(RunError::Unwritable { .. })));
    assert!(store.write([], 0).unwrap().is_none());
}

/// A corrupt byte anywhere after the blocks loses no key, and the run is then rewritten.
#[test]
fn a_corrupt_frame_is_rebuilt_from_the_blocks() {
    let random = SeededRandom::new(6);
    let model = changes(&random, 300);
    for step in 0..=20 {
        let disk = SimDisk::new(1 << 40);
        let written = add(&open_sized(&disk, &[], TINY), 3, &model);
        let meta = written.meta().clone();
        let separators = &written.body.as_ref().unwrap().separators;
        disk.flip_bits(
            &meta.id.path(),
            separators.end() + (meta.bytes - 1 - separators.end()) * step / 20,
            1,
        );
        let store = open_sized(&disk, &[meta], TINY);
        let listed = |run: &Run| -> Vec<_> {
            let separators = &run.body.as_ref().unwrap().separators;
            (0..=separators.blocks())
                .map(|block| (separators.block_at(block), separators.key(block)))
                .collect()
        };
        assert_eq!(listed(&store.set().runs()[0]), listed(&written));
        check(&store.set(), &model, &random);
        let known = CorruptRanges::default();
        let (inputs, oldest) = store.next_merge(&known).expect("the run is written again");
        assert!(store.install_merged(&inputs, store.merge(&inputs, oldest, &known).unwrap()));
        assert!(store.next_merge(&known).is_none());
        check(&store.set(), &model, &random);
    }
}

/// INV-RUN-1: with the footer and a block corrupt, earlier keys are served and later ones fail.
#[test]
fn keys_that_a_rebuilt_frame_cannot_locate_are_never_called_absent() {
    let disk = SimDisk::new(1 << 40);
    let model = changes(&SeededRandom::new(6), 300);
    let written = add(&store(&disk), 3, &model);
    let meta = written.meta().clone();
    let separators = &written.body.as_ref().unwrap().separators;
    let block = separators.blocks() / 2;
    for at in [separators.block_at(block).unwrap().offset + 9, meta.bytes - 1] {
        disk.flip_bits(&meta.id.path(), at, 1);
    }
    let set = open_sized(&disk, &[meta], TINY).set();
    for (key, value) in &model {
        let found = set.get(key, ReadMode::Waits).map(|found| found.map(value_of));
        if separators.upto(key) <= block {
            assert_eq!(found.as_ref(), Ok(value));
        } else {
            assert!(matches!(found, Err(RunError::Corrupt(_))), "{found:?}");
        }
    }
}

/// A merge above an older run drops exactly the removals that hide nothing, and none that a corrupt
/// run may need (INV-RUN-3). The old run has every hundredth removed key, and in three of the cases
/// one byte of its blocks, filter or footer is changed.
#[test]
fn a_merge_drops_only_removals_that_no_older_run_needs() {
    let key = |n: u32| format!("\u{80}{n:06}").into_bytes();
    let kept = (0..5_000).step_by(100).map(|n| (key(n), Some(vec![1; 99])));
    let others = (0..5_000).map(|n| ([key(n), vec![0]].concat(), Some(vec![2; 9])));
    let old: Model = kept.chain(others).collect();
    let removed: Model = (0..5_000).map(|n| (key(n), None)).collect();
    for before_end in [None, Some(100), Some(1_000), Some(100_000)] {
        let disk = SimDisk::new(1 << 30);
        let written = store(&disk);
        let meta = add(&written, 1, &old).meta().clone();
        add(&written, 2, &removed);
        if let Some(bytes) = before_end {
            let file = disk.open(&meta.id.path(), Access::Cached).unwrap();
            let mut byte = [0];
            file.read_at(meta.bytes - bytes, &mut byte).unwrap();
            file.write_at(meta.bytes - bytes, &[!byte[0]]).unwrap();
        }
        let store = open_sized(&disk, &written.set().metas(), RunSizes::default());
        let merge = || store.merge(&store.set().runs()[..1], false, &CorruptRanges::default());
        // The first attempt reports a corrupt block.
        let merged = merge().or_else(|_| merge()).unwrap().unwrap();
        assert_eq!(merged.meta().removals, if before_end.is_some() { 5_000 } else { 50 });
        let hides = |key: Vec<u8>| merged.get(&key, Probe::of(&key), ReadMode::Waits).unwrap();
        assert!((0..5_000).step_by(100).all(|n| hides(key(n)).is_some()));
    }
}
