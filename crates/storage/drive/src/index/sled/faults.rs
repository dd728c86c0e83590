//! The index fault suite (docs/internals/drive.md), which damages sled, the in-memory index and the
//! runs. After each fault, either the results are still correct, or the fault is detected and a
//! rebuild fixes it. No fault may cause a wrong result or an uncaught panic.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use holdfast_types::{
    Ballot, DriveId,
    seam::{Random, SeededRandom},
};

use crate::{
    device::sim::SimDisk,
    index::{IndexValue, MemoryIndex, MemoryMedium},
    lsm::runs::{ReadMode, RunContent, RunError, RunItem, RunStore},
};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(5);

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Sample keys in a drive's format, with values of various sizes. Some values are too long for the
/// index.
fn model(count: u64) -> Model {
    let random = SeededRandom::new(count);
    let key = |n: u64| [&[1_u8][..], format!("{:04}/{n}", n % 97).as_bytes()].concat();
    let value =
        |n: u64| vec![n as u8; if n.is_multiple_of(50) { 5_000 } else { 20 + (n % 400) as usize }];
    (0..count).map(|n| (key(n), value(random.next_u64()))).collect()
}

fn fill(index: &dyn MetaIndex, model: &Model, lsn: Lsn) {
    for (key, value) in model {
        index.put(key, lsn, value).unwrap();
    }
    index.certify(lsn).unwrap();
}

fn matches(held: &IndexValue, value: &[u8]) -> bool {
    match held {
        IndexValue::Value { bytes, .. } => bytes == value,
        IndexValue::InRuns { .. } => value.len() > super::super::INDEX_VALUE_BYTES_MAX,
    }
}

/// Scans the whole index, and panics if a result differs from `model`. Returns whether the scan
/// ended with an error.
fn check(index: &dyn MetaIndex, model: &Model) -> bool {
    let mut expected = model.iter();
    let mut start = Vec::new();
    loop {
        let Ok(page) = index.scan(&start, None, 100) else { return true };
        for (key, held) in &page.items {
            let (right, value) = expected.next().expect("no more than there are");
            assert!(key == right && matches(held, value));
        }
        match page.items.last() {
            Some((last, _)) if page.more => start = [last, &b"\0"[..]].concat(),
            _ => break,
        }
    }
    assert!(expected.next().is_none(), "no fewer than there are");
    false
}

/// Opens the index or rebuilds it from `model`, as a drive would. Returns whether it was rebuilt.
fn open_or_rebuild(root: &Path, model: &Model) -> bool {
    if SledIndex::open(root, TIMEOUT).is_ok_and(|index| !check(&index, model)) {
        return false;
    }
    let index = SledIndex::create(root).unwrap();
    fill(&index, model, Lsn(9));
    assert!(!check(&index, model));
    drop(index);
    let reopened = SledIndex::open(root, TIMEOUT).unwrap();
    assert!(!check(&reopened, model), "what was rebuilt opens again");
    true
}

fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for item in fs::read_dir(from).unwrap() {
        let item = item.unwrap();
        let target = to.join(item.file_name());
        if item.file_type().unwrap().is_dir() {
            copy_tree(&item.path(), &target);
        } else {
            fs::copy(item.path(), target).unwrap();
        }
    }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for item in fs::read_dir(directory).unwrap() {
        let path = item.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// A directory with a certified index of `model`, which tests copy and damage.
fn certified(model: &Model) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let index = SledIndex::create(directory.path()).unwrap();
    fill(&index, model, Lsn(3));
    drop(index);
    directory
}

fn hurt_copy(original: &Path, hurt: impl FnOnce(&Path)) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    copy_tree(original, copy.path());
    hurt(copy.path());
    copy
}

fn largest(root: &Path) -> PathBuf {
    let size = |path: &PathBuf| fs::metadata(path).unwrap().len();
    files(&root.join("index")).into_iter().max_by_key(size).unwrap()
}

/// The index in sled follows the contract of `MetaIndex` across reopening, repeated updates and
/// removals.
#[test]
fn sled_keeps_the_contract() {
    let model = model(800);
    let directory = certified(&model);
    let index = SledIndex::open(directory.path(), TIMEOUT).unwrap();
    assert_eq!(index.certified(), Some(Lsn(3)));
    assert!(!check(&index, &model));
    index.put(b"\x01k", Lsn(9), b"new").unwrap();
    index.put(b"\x01k", Lsn(8), b"old").unwrap();
    index.remove(b"\x01k", Lsn(8)).unwrap();
    let page = index.scan(b"\x01k", None, 1).unwrap();
    assert_eq!((&page.items[0].0[..], page.items[0].1.lsn()), (&b"\x01k"[..], Lsn(9)));
    drop(index);
    let uncertified = SledIndex::open(directory.path(), TIMEOUT);
    assert!(uncertified.is_err(), "content behind the certificate is refused: {uncertified:?}");
    assert!(open_or_rebuild(directory.path(), &model));
    let index = SledIndex::open(directory.path(), TIMEOUT).unwrap();
    index.put(b"\x01k", Lsn(10), b"new").unwrap();
    index.remove(b"\x01k", Lsn(11)).unwrap();
    assert!(!check(&index, &model));
    index.certify(Lsn(11)).unwrap();
    drop(index);
    assert_eq!(SledIndex::open(directory.path(), TIMEOUT).unwrap().certified(), Some(Lsn(11)));
}

/// A truncation is either detected or harmless, although sled may open the file as an older or
/// empty database. The test truncates sled's largest file to eight different lengths.
#[test]
fn a_cut_tail() {
    let model = model(1_200);
    let original = certified(&model);
    let len = fs::metadata(largest(original.path())).unwrap().len();
    let mut rebuilt = 0;
    for step in 0..8 {
        let kept = len * step / 8;
        let copy = hurt_copy(original.path(), |root| {
            let file = fs::OpenOptions::new().write(true).open(largest(root)).unwrap();
            file.set_len(kept).unwrap();
        });
        rebuilt += u32::from(open_or_rebuild(copy.path(), &model));
    }
    assert!(rebuilt >= 5, "{rebuilt} of 8 cuts were noticed");
}

/// Flipped bits in the index's files are either detected or harmless.
#[test]
fn flipped_bytes() {
    let model = model(600);
    let original = certified(&model);
    let random = SeededRandom::new(21);
    let mut rebuilt = 0;
    for round in 0..12 {
        let copy = hurt_copy(original.path(), |root| {
            let files = files(&root.join("index"));
            let path = if round < 6 { largest(root) } else { files[round % files.len()].clone() };
            let mut bytes = fs::read(&path).unwrap();
            for _ in 0..=round % 4 {
                let at = (random.next_u64() % bytes.len() as u64) as usize;
                bytes[at] ^= 1 << (random.next_u64() % 8);
            }
            fs::write(&path, bytes).unwrap();
        });
        rebuilt += u32::from(open_or_rebuild(copy.path(), &model));
    }
    assert!(rebuilt > 0, "no flip was noticed");
}

/// The drive gets a correct index, whatever the directory contains. The cases are no directory, no
/// certificate, an older certificate, no sled files, a file instead of sled's directory, zeroed
/// pages and a torn snapshot.
#[test]
fn scribbled_directories() {
    let model = model(300);
    let original = certified(&model);
    let faults: [(&str, fn(&Path)); 6] = [
        ("deleted", |root| fs::remove_dir_all(root.join("index")).unwrap()),
        ("no certificate", |root| fs::remove_file(root.join("index/certificate")).unwrap()),
        ("another certificate", |root| {
            let other = Certificate { lsn: Lsn(2), digest: Digest::default() };
            fs::write(root.join("index/certificate"), other.to_bytes()).unwrap();
        }),
        ("no sled", |root| fs::remove_dir_all(root.join("index/sled")).unwrap()),
        ("a file", |root| {
            fs::remove_dir_all(root.join("index/sled")).unwrap();
            fs::write(root.join("index/sled"), b"scribble").unwrap();
        }),
        ("zeros", |root| {
            let path = largest(root);
            let len = fs::metadata(&path).unwrap().len();
            fs::write(path, vec![0; len as usize]).unwrap();
        }),
    ];
    for (name, fault) in faults {
        let copy = hurt_copy(original.path(), fault);
        assert!(open_or_rebuild(copy.path(), &model), "{name} was not noticed");
    }
    let copy = hurt_copy(original.path(), |root| {
        fs::write(root.join("index/sled/snap.00000000000000FF.generating"), b"torn").unwrap();
        fs::write(root.join("index/sled/snap.00000000000000FE"), b"torn").unwrap();
    });
    open_or_rebuild(copy.path(), &model);
}

/// Work that makes no progress is abandoned. Slow work completes if each of its steps is shorter
/// than the timeout, and a panic becomes an error.
#[test]
fn a_hang_is_given_up() {
    let (hold, held) = std::sync::mpsc::channel::<()>();
    let timeout = Duration::from_millis(40);
    let hung = with_idle_timeout("hang", timeout, move |_| {
        let _ = held.recv();
        Ok(())
    });
    assert_eq!(hung, Err(IndexError::Stalled { waited_ms: 40 }));
    drop(hold);
    let slow = with_idle_timeout("slow", Duration::from_secs(1), |progress| {
        for _ in 0..8 {
            std::thread::sleep(Duration::from_millis(150));
            progress.fetch_add(1, Ordering::Relaxed);
        }
        Ok(7)
    });
    assert_eq!(slow, Ok(7));
    let panicked: Result<(), _> = with_idle_timeout("panic", TIMEOUT, |_| panic!("as sled does"));
    assert!(matches!(panicked, Err(IndexError::Failed { .. })));
}

/// The in-memory index detects the same faults when it is opened: a flipped bit, a truncation and a
/// wipe.
#[test]
fn the_twin_under_the_same_faults() {
    let model = model(300);
    for seed in 0..300_u64 {
        let medium = MemoryMedium::new();
        fill(&MemoryIndex::create(&medium), &model, Lsn(1));
        match seed % 3 {
            0 => medium.flip_bit(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            1 => medium.cut_tail(1 + seed as usize % 400),
            _ => medium.wipe(),
        }
        if let Ok(index) = MemoryIndex::open(&medium) {
            panic!("fault {seed} was not noticed: {}", check(&index, &model));
        }
    }
}

/// A lookup in a corrupt run returns the correct value, or an error with the key's range. The test
/// corrupts one byte of the run at a time.
#[test]
fn the_runs_under_the_same_faults() {
    let model = model(1_500);
    let disk = SimDisk::new(1 << 40);
    let open = |metas: &[_]| {
        RunStore::open(Arc::new(disk.clone()), DriveId(1), metas, |_| true, 1 << 20).unwrap()
    };
    let items = model.iter().map(|(key, value)| RunItem {
        key: Bytes::copy_from_slice(key),
        lsn: Lsn(1),
        content: RunContent::Value { highest: Ballot::ZERO, bytes: value.clone().into() },
    });
    let run = open(&[]).write(items, 1_500).unwrap().unwrap();
    let meta = run.meta().clone();
    let random = SeededRandom::new(4);
    let mut noticed = 0;
    for _ in 0..60 {
        let at = random.next_u64() % meta.bytes;
        disk.flip_bits(&meta.id.path(), at, 0xff);
        let set = open(std::slice::from_ref(&meta)).set();
        for (key, value) in &model {
            match set.get(key, ReadMode::Waits) {
                Ok(Some(RunItem { content: RunContent::Value { bytes, .. }, .. })) => {
                    assert_eq!(bytes, value);
                }
                Err(RunError::Corrupt(range)) => {
                    assert!(range.start <= key && range.end.is_none_or(|end| key < &end));
                    noticed += 1;
                }
                other => panic!("{other:?}"),
            }
        }
        disk.flip_bits(&meta.id.path(), at, 0xff);
    }
    assert!(noticed > 0);
}
