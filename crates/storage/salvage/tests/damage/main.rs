//! Salvages damaged drives under an allocator that counts (INV-SALVAGE-3).
//!
//! `HOLDFAST_FUZZ_ROUNDS` and `HOLDFAST_FUZZ_SEED` extend the random tests.

mod checksummed;
mod stored;

use std::{fs, path::Path, rc::Rc};

use checksummed::ChecksummedRange;
use holdfast_salvage::{
    SalvageError, SalvageKeys, SalvageOptions, SalvageProgress, SalvageTotals, salvage,
};
use holdfast_types::mutant::{CountingAllocator, Mutants, peak_allocated_bytes, rounds};
use serde_json::Value;
use stored::{BUCKET, DriveFiles, drive_with, key, write_files};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

struct NoProgress;

impl SalvageProgress for NoProgress {
    fn note(&self, _: &str) {}
    fn advance(&self, _: &SalvageTotals) {}
    fn searching(&self, _: &str) {}
}

/// Salvages `root/drive` into `root/out`.
fn salvage_prefix(root: &Path, prefix: &str) -> Result<SalvageTotals, SalvageError> {
    let unwrap = |_: &str, _: &str, _: &[u8]| Err(String::new());
    let options = SalvageOptions {
        drives: vec![root.join("drive")],
        to: root.join("out"),
        bucket: Some(format!("unnamed+{}", BUCKET.id)),
        prefix: prefix.to_owned(),
        keys: SalvageKeys { unwrap: &unwrap, exported_ring: None, customer_keys: Vec::new() },
        tiers: None,
        read_progress: |_| Vec::new(),
    };
    salvage(&options, Rc::new(NoProgress)).map(|(totals, _)| totals)
}

/// Returns the number of files written and the peak memory. Each file must have the right bytes.
fn measure(files: &DriveFiles, prefix: &str) -> (u64, usize) {
    let root = tempfile::tempdir().unwrap();
    write_files(files, &root.path().join("drive"));
    let mut totals = SalvageTotals::default();
    let peak = peak_allocated_bytes(|| totals = salvage_prefix(root.path(), prefix).unwrap());
    let out = root.path().join("out");
    for (key, content) in salvaged(&out) {
        assert_eq!(content, key);
    }
    assert!(out.read_dir().unwrap().count() <= 2, "a temporary file is left");
    (totals.files, peak)
}

/// The key and the content of each file that the report names.
fn salvaged(out: &Path) -> Vec<(Value, String)> {
    let report = fs::read_to_string(out.join("_salvage/run-1/objects.jsonl")).unwrap();
    let read = |line| {
        let line: Value = serde_json::from_str(line).unwrap();
        Some((line["key"].clone(), fs::read_to_string(out.join(line["path"].as_str()?)).unwrap()))
    };
    report.lines().filter_map(read).collect()
}

fn without(files: &DriveFiles, directories: &[&str]) -> DriveFiles {
    let is_kept = |path: &str| !directories.iter().any(|directory| path.starts_with(directory));
    files.iter().filter(|it| is_kept(it.0)).map(|(path, it)| (path.clone(), it.clone())).collect()
}

fn with_runs_changed(files: &DriveFiles, change: impl Fn(&mut Vec<u8>)) -> DriveFiles {
    let mut files = files.clone();
    files.iter_mut().filter(|it| it.0.starts_with("runs/")).for_each(|it| change(it.1));
    files
}

/// The whole drive is searched whatever the prefix is, so 100 selected objects keep the test short.
#[test]
fn memory_does_not_grow_with_the_objects_of_a_damaged_drive() {
    let drives = [1_200, 12_000].map(drive_with);
    let flip_blocks = |run: &mut Vec<u8>| {
        let half = run.len() / 2;
        run[..half].iter_mut().step_by(20_000).for_each(|byte| *byte ^= 1);
    };
    let cases: [(&str, u64, &dyn Fn(&DriveFiles) -> DriveFiles); 5] = [
        ("no runs", 100, &|files| without(files, &["runs/"])),
        ("no runs and manifests", 100, &|files| without(files, &["runs/", "manifest/"])),
        ("only volumes", 50, &|files| without(files, &["runs/", "manifest/", "log/"])),
        ("no footers", 100, &|files| with_runs_changed(files, |run| run.truncate(run.len() - 9))),
        ("corrupt blocks", 100, &|files| with_runs_changed(files, flip_blocks)),
    ];
    let mut grown = Vec::new();
    for (name, expected, damage) in cases {
        let [few, many] = drives.each_ref().map(|files| measure(&damage(files), "0001"));
        println!("{name}: {} and {} bytes", few.1, many.1);
        assert_eq!([few.0, many.0], [expected; 2], "{name}");
        grown.extend((many.1 > few.1 + (1 << 20)).then_some(name));
    }
    assert!(grown.is_empty(), "{grown:?}");
}

#[test]
fn a_failed_temporary_file_is_an_error_and_not_a_loss() {
    let root = tempfile::tempdir().unwrap();
    write_files(&without(&drive_with(500), &["runs/"]), &root.path().join("drive"));
    let obstacle = root.path().join(format!("out/_salvage.{}", std::process::id()));
    fs::create_dir_all(&obstacle).unwrap();
    let error = salvage_prefix(root.path(), "").unwrap_err();
    assert!(error.cause.starts_with("cannot write to"), "{error}");
    let report = fs::read_to_string(root.path().join("out/_salvage/run-1/problems.jsonl"));
    assert_eq!(report.unwrap_or_default(), "");
    fs::remove_dir(obstacle).unwrap();
    assert_eq!(salvage_prefix(root.path(), "").unwrap().files, 500);
}

#[test]
fn a_malformed_key_with_a_valid_checksum_is_reported() {
    let name_with_end = [key(0).as_bytes(), &[0]].concat();
    let files = with_runs_changed(&without(&drive_with(500), &["log/"]), |run| {
        let first_block = ChecksummedRange::find("runs/", run).swap_remove(0);
        if let Some(at) = run.windows(name_with_end.len()).position(|it| it == name_with_end) {
            run[at + name_with_end.len()] = 0x7f;
            first_block.correct_checksum(run);
        }
    });
    let root = tempfile::tempdir().unwrap();
    write_files(&files, &root.path().join("drive"));
    salvage_prefix(root.path(), "").unwrap();
    let report = fs::read_to_string(root.path().join("out/_salvage/run-1/problems.jsonl")).unwrap();
    assert!(report.contains("drive has records with malformed keys"), "{report}");
}

/// Without the unused ends of its files.
fn trimmed_drive(objects: u64) -> DriveFiles {
    let trimmed = |bytes: &Vec<u8>| {
        let used =
            bytes.chunks(4_096).rposition(|block| block != [0; 4_096]).map_or(0, |at| at + 2);
        bytes[..bytes.len().min(used * 4_096)].to_vec()
    };
    drive_with(objects).iter().map(|(path, it)| (path.clone(), trimmed(it))).collect()
}

/// Changes one to four files in their used parts, with inserted, moved and foreign bytes too.
#[test]
fn mutated_files_cause_no_panic_no_wrong_bytes_and_no_large_allocation() {
    let intact = trimmed_drive(100);
    let paths: Vec<_> = intact.keys().collect();
    assert_eq!(measure(&intact, "").0, 100);
    assert_eq!(measure(&intact, &key(7)).0, 1);
    let mutants = Mutants::new(1);
    for round in 0..rounds("salvage", 100) {
        let mut files = intact.clone();
        for _ in 0..=mutants.below(4) {
            let path = paths[mutants.below(paths.len())];
            let foreign = &intact[paths[mutants.below(paths.len())]];
            let own = &files[path];
            let samples = [own.clone(), own.clone(), own.clone(), foreign.clone()];
            files.insert(path.clone(), mutants.next(&samples));
            println!("round {round}: {path}");
        }
        let (_, peak) = measure(&files, "");
        assert!(peak < 8 << 20, "round {round} took {peak} bytes");
    }
}

/// A changed record can rename or hide an object, but every file must still be a stored body.
#[test]
fn mutations_with_valid_checksums_cause_no_panic_no_wrong_bytes_and_no_large_allocation() {
    let intact = trimmed_drive(20);
    let bodies: Vec<_> = (0..20).map(key).collect();
    let kinds = ["log/", "runs/", "manifest/", "volumes/"];
    let ranges = kinds.map(|kind| {
        let files = intact.iter().filter(|it| it.0.starts_with(kind));
        files.flat_map(|(path, bytes)| ChecksummedRange::find(path, bytes)).collect::<Vec<_>>()
    });
    let mutants = Mutants::new(1 << 32 | 2);
    for round in 0..rounds("checksummed", 200) {
        println!("round {round}");
        let mut files = intact.clone();
        for _ in 0..=mutants.below(8) {
            let ranges = &ranges[mutants.below(ranges.len())];
            ranges[mutants.below(ranges.len())].mutate(&mut files, &mutants);
        }
        // The older log and the extent headers are read only if other files are lost.
        let lost: Vec<_> = kinds[..3].iter().copied().filter(|_| mutants.below(5) == 0).collect();
        // Each salvage syncs its whole file system, which is slow on a busy disk.
        let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        write_files(&without(&files, &lost), &root.path().join("drive"));
        let peak = peak_allocated_bytes(|| _ = salvage_prefix(root.path(), "").unwrap());
        assert!(peak < 8 << 20, "it took {peak} bytes");
        for (_, content) in salvaged(&root.path().join("out")) {
            assert!(bodies.contains(&content), "{content:?}");
        }
    }
}
