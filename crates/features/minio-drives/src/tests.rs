//! Reads drives that real MinIO servers wrote (`testbed/e2e/support/minio_drives.py`), intact
//! and damaged.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use holdfast_types::mutant::{Mutants, rounds};
use md5::{Digest as _, Md5};
use xxhash_rust::xxh64::xxh64;

use super::*;

struct RecordedDrives(tempfile::TempDir);

impl RecordedDrives {
    fn unpack(name: &str) -> Self {
        let top = tempfile::tempdir().unwrap();
        let file = File::open(format!("tests/fixtures/{name}.tar.gz")).unwrap();
        tar::Archive::new(flate2::read::GzDecoder::new(file)).unpack(&top).unwrap();
        Self(top)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("old").join(name)
    }

    /// An empty text names all drives.
    fn open(&self, names: &str) -> Result<MinioDrives, MinioError> {
        MinioDrives::open(&names.split(' ').map(|name| self.path(name)).collect::<Vec<_>>())
    }

    /// The file or directory on every drive that has it.
    fn copies(&self, path: &str) -> Vec<PathBuf> {
        let drives = fs::read_dir(self.path("")).unwrap();
        let mut copies: Vec<_> = drives.map(|drive| drive.unwrap().path().join(path)).collect();
        copies.retain(|copy| copy.exists());
        copies.sort();
        copies
    }
}

fn body(version: &MinioVersion) -> Result<Vec<u8>, MinioError> {
    Ok(version.read(0..version.size()).collect::<Result<Vec<_>, _>>()?.concat())
}

fn pattern(range: std::ops::Range<u64>) -> Vec<u8> {
    range.map(|at| (at % (5 << 20) % 251) as u8).collect()
}

/// Changes the block of an `xl.meta`, and gives it a valid checksum.
fn with_block(file: &[u8], change: impl FnOnce(Vec<u8>) -> Vec<u8>) -> Vec<u8> {
    let mut rest = &file[8..];
    let block = change(msgpack::take_binary(&mut rest).unwrap().to_vec());
    let length = (block.len() as u32).to_be_bytes();
    let checksum = (xxh64(&block, 0) as u32).to_be_bytes();
    [&file[..8], &[0xc6], &length, &block, &[0xce], &checksum, &rest[5..]].concat()
}

/// Truncating the file instead would make ext4 flush it each time.
fn rewrite(path: &Path, bytes: &[u8]) {
    fs::remove_file(path).unwrap();
    fs::write(path, bytes).unwrap();
}

fn replace(path: &Path, from: &[u8], to: &[u8]) {
    let changed = with_block(&fs::read(path).unwrap(), |mut block| {
        let at = block.windows(from.len()).position(|it| it == from).unwrap();
        block[at..at + to.len()].copy_from_slice(to);
        block
    });
    fs::write(path, changed).unwrap();
}

#[test]
fn all_versions_are_read_as_clients_saw_them_also_from_half_of_the_drives() {
    for (name, drives) in [("single", "d1"), ("pools", ""), ("pools", "b4 a1 a3 a6 a7 b1 gone")] {
        let recorded = RecordedDrives::unpack(name);
        let drives = recorded.open(drives).unwrap();
        let mut rows = Vec::new();
        for bucket in drives.buckets().unwrap().into_keys() {
            for found in MinioKeyWalk::new(&drives, &bucket, "") {
                assert_eq!(found.problems, []);
                for version in found.versions {
                    let md5 = hex::encode(Md5::digest(body(&version).unwrap()));
                    let md5 = if version.is_delete_marker() { String::new() } else { md5 };
                    rows.push([bucket.clone(), found.key.clone(), version.id, md5]);
                }
            }
        }
        rows.sort();
        let expected = fs::read(recorded.path("../versions.json")).unwrap();
        assert_eq!(rows, serde_json::from_slice::<Vec<[String; 4]>>(&expected).unwrap());
        for key in ["parts", "parts.log"] {
            let range = (5 << 20) - 9..(5 << 20) + 9;
            let chunks = drives.key("plain", key).versions[0].read(range.clone());
            assert_eq!(chunks.flat_map(Result::unwrap).collect::<Vec<_>>(), pattern(range));
        }
    }
}

#[test]
fn drives_that_cannot_show_every_key_are_refused() {
    let recorded = RecordedDrives::unpack("pools");
    let other = RecordedDrives::unpack("single");
    fs::rename(other.path("d1"), recorded.path("other")).unwrap();
    fs::write(recorded.path("b4/.minio.sys/format.json"), r#"{"format":"fs"}"#).unwrap();
    for (drives, expected) in [
        ("nothing", "found no drive"),
        ("a1 a2 a5 b1 b2", "has 1 of its 4 drives"),
        ("a1 a2 b1 b2", "has 0 of its 4 drives"),
        ("a1 a2 a5 a6", "MinIO had the pools"),
        ("b1 b2", "MinIO had the pools"),
        ("b1 b1", "the same drive"),
        ("b1 other", "different deployments"),
        ("b4", "unsupported format \"fs\""),
    ] {
        let error = recorded.open(drives).unwrap_err().to_string();
        assert!(error.contains(expected), "{drives}: {error}");
    }
}

/// Extended naming is recognized by `format.json` or by the directories. A single key that looks
/// like it is an ordinary key.
#[test]
fn extended_object_naming_is_refused() {
    let recorded = RecordedDrives::unpack("single");
    let is_refused = || recorded.open("d1").is_err_and(|it| it.to_string().contains("naming"));
    let format = recorded.path("d1/.minio.sys/format.json");
    let plain = fs::read_to_string(&format).unwrap();
    fs::write(&format, plain.replacen('{', r#"{"naming":"extended","#, 1)).unwrap();
    assert!(is_refused());
    fs::write(&format, plain).unwrap();
    for key in ["a◊", "a/b◊", "a__XLDIR__"] {
        let directory = recorded.path("d1/unused").join(key);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("xl.meta"), "").unwrap();
    }
    recorded.open("d1").unwrap();
    for bucket in ["plain", "history", "locked"] {
        fs::remove_dir_all(recorded.path("d1").join(bucket)).unwrap();
    }
    assert!(is_refused());
}

#[test]
fn corrupt_shards_are_reconstructed_until_too_few_are_left() {
    let recorded = RecordedDrives::unpack("pools");
    let drives = recorded.open("").unwrap();
    for (key, size) in [("blocks", (1 << 20) + 77), ("headers", 999)] {
        for (at, directory) in recorded.copies(&format!("plain/{key}")).iter().enumerate() {
            let mut parts = fs::read_dir(directory).unwrap().map(|it| it.unwrap().path());
            let part = parts.find(|it| it.is_dir()).map(|it| it.join("part.1"));
            let file = part.unwrap_or(directory.join("xl.meta"));
            let mut bytes = fs::read(&file).unwrap();
            *bytes.iter_mut().nth_back(5).unwrap() ^= 1;
            fs::write(file, bytes).unwrap();
            match body(&drives.key("plain", key).versions[0]) {
                Ok(bytes) => assert!(at < 2 && bytes == pattern(0..size)),
                Err(error) => assert!(at >= 2 && error.to_string().contains("checksum mismatch")),
            }
        }
    }
}

#[test]
fn a_stale_drive_restores_neither_tags_nor_objects() {
    let recorded = RecordedDrives::unpack("pools");
    let drives = recorded.open("").unwrap();
    let files = recorded.copies("plain/headers/xl.meta");
    for file in &files {
        replace(file, b"a=b%20c", b"z");
        let found = drives.key("plain", "headers");
        assert_eq!(found.versions[0].metadata["X-Amz-Tagging"], b"a=b%20c&d=");
        replace(file, b"z=b%20c", b"a");
    }
    files[1..].iter().for_each(|file| fs::remove_file(file).unwrap());
    let found = drives.key("plain", "headers");
    assert!(found.versions.is_empty());
    assert!(matches!(found.problems[..], [(_, MinioError::Leftover(_))]));
    // With a second drive unreadable, the object may still have its quorum.
    fs::write(&files[1], "").unwrap();
    assert!(matches!(
        drives.key("plain", "headers").problems[..],
        [(_, MinioError::Unreadable(_))]
    ));
}

#[test]
fn the_inline_shard_of_an_overwritten_version_is_ignored() {
    let recorded = RecordedDrives::unpack("single");
    let path = recorded.path("d1/plain/blocks/xl.meta");
    rewrite(&path, &[&fs::read(&path).unwrap()[..], b"\x01\x81\xa4null\xc4\x03old"].concat());
    assert!(xl_meta::parse(&fs::read(&path).unwrap(), 0).unwrap()[0].inline_offset.is_some());
    let found = recorded.open("").unwrap().key("plain", "blocks");
    assert!(body(&found.versions[0]).unwrap() == pattern(0..(1 << 20) + 77));
}

/// Format 1.2 has the same maps, oldest first, in one array and without headers.
#[test]
fn format_1_2_gives_the_same_versions() {
    let recorded = RecordedDrives::unpack("single");
    let drives = recorded.open("").unwrap();
    let bodies = || Vec::from_iter(drives.key("history", "doc").versions.iter().map(body));
    let before = (bodies(), MinioFingerprint::of_bucket(&drives, "history"));
    let path = recorded.path("d1/history/doc/xl.meta");
    let mut file = with_block(&fs::read(&path).unwrap(), |block| {
        let mut rest = &block[3..];
        let mut maps = Vec::new();
        while msgpack::take_binary(&mut rest).is_ok() {
            maps.insert(0, msgpack::take_binary(&mut rest).unwrap());
        }
        assert_eq!(maps.len(), 4);
        [b"\x81\xa8Versions\x94".to_vec(), maps.concat()].concat()
    });
    file[6] = 2;
    rewrite(&path, &file);
    assert!((bodies(), MinioFingerprint::of_bucket(&drives, "history")) == before);
    file[40] ^= 1;
    rewrite(&path, &file);
    assert!(drives.key("history", "doc").problems[0].1.to_string().contains("checksum mismatch"));
}

#[test]
fn parity_finds_a_misplaced_shard() {
    let recorded = RecordedDrives::unpack("pools");
    let check = |names: &str| {
        recorded.open(names).unwrap().key("plain", "blocks").versions[0].check_parity()
    };
    assert_eq!(check(""), MinioParity::Agrees);
    assert_eq!(check("a1 a2 a5 a6 b1 b2"), MinioParity::Missing);
    let part = |at: usize| {
        let entries = fs::read_dir(&recorded.copies("plain/blocks")[at]).unwrap();
        entries.map(|it| it.unwrap().path().join("part.1")).find(|it| it.exists()).unwrap()
    };
    fs::copy(part(0), part(1)).unwrap();
    assert_eq!(check(""), MinioParity::Differs);
}

#[test]
fn fingerprints_change_with_tags_but_not_with_missing_drives() {
    let recorded = RecordedDrives::unpack("pools");
    let read = |names: &str| MinioFingerprint::of_bucket(&recorded.open(names).unwrap(), "plain");
    let before = read("");
    assert_eq!(read("a1 a2 a5 a6 b1 b2"), before);
    for file in recorded.copies("plain/headers/xl.meta") {
        replace(&file, b"a=b%20c", b"z");
    }
    assert_ne!(read(""), before);
}

#[test]
fn the_newest_pool_wins() {
    let recorded = RecordedDrives::unpack("pools");
    // `d0` was written before `dA`. Each goes into one pool, under the same key.
    for (key, pools) in [("x", ["a", "b"]), ("y", ["b", "a"])] {
        for (original, pool) in ["d0", "dA"].into_iter().zip(pools) {
            for (file, at) in recorded.copies(&format!("plain/{original}/xl.meta")).iter().zip(1..)
            {
                let directory = recorded.path(&format!("{pool}{at}/plain/{key}"));
                fs::create_dir(&directory).unwrap();
                fs::copy(file, directory.join("xl.meta")).unwrap();
            }
        }
        let found = MinioKeyWalk::new(&recorded.open("").unwrap(), "plain", key).next().unwrap();
        assert_eq!(found.versions.iter().map(body).collect::<Vec<_>>(), [Ok(b"dA".to_vec())]);
    }
}

/// MinIO of 2025-01-20 wrote these files, the last two while the other server was offline.
#[test]
fn tiered_versions_and_pending_deletes_are_not_imported() {
    let obstacles = |name: &str| {
        let file = fs::read(format!("tests/fixtures/{name}.meta")).unwrap();
        Vec::from_iter(xl_meta::parse(&file, 0).unwrap().into_iter().map(|it| it.obstacle))
    };
    assert!(matches!(obstacles("tiered")[..], [Some(MinioError::Unsupported(_))]));
    assert_eq!(obstacles("deleted-from-tier"), []);
    assert!(matches!(obstacles("delete-not-replicated")[..], [Some(MinioError::Leftover(_))]));
}

/// Half of the mutants get a valid checksum, so that their numbers reach the reader of bodies.
#[test]
fn fuzzed_metadata_is_refused_or_read_without_a_panic() {
    let recorded = RecordedDrives::unpack("single");
    let drives = recorded.open("").unwrap();
    let keys = [("plain", "headers"), ("plain", "parts.log"), ("history", "doc")];
    let mutants = Mutants::new(1);
    for (bucket, key) in keys {
        let path = recorded.path(&format!("d1/{bucket}/{key}/xl.meta"));
        let original = [fs::read(&path).unwrap()];
        for round in 0..rounds("MinIO's xl.meta", 3_000) {
            let mutant = match round % 2 {
                0 => mutants.next(&original),
                _ => with_block(&original[0], |block| mutants.next(&[block])),
            };
            rewrite(&path, &mutant);
            let found = drives.key(bucket, key);
            assert!(round % 2 == 1 || found.versions.len() + found.problems.len() > 0);
            for version in &found.versions {
                let tail = version.size().saturating_sub(999)..version.size();
                let chunk = version.read(tail).next();
                if let (0, "headers", Some(Ok(bytes))) = (round % 2, key, chunk) {
                    assert_eq!(bytes, pattern(0..999));
                }
            }
        }
    }
}

#[test]
fn fuzzed_formats_are_refused_or_opened_without_a_panic() {
    let recorded = RecordedDrives::unpack("single");
    let path = recorded.path("d1/.minio.sys/format.json");
    let original = [fs::read(&path).unwrap()];
    let mutants = Mutants::new(1);
    for _ in 0..rounds("MinIO's format.json", 2_000) {
        rewrite(&path, &mutants.next(&original));
        if let Ok(drives) = recorded.open("d1") {
            assert_eq!(drives.buckets().unwrap().len(), 4);
        }
    }
}

#[test]
fn a_drive_that_lists_a_version_twice_counts_once() {
    let recorded = RecordedDrives::unpack("pools");
    let files = recorded.copies("history/doc/xl.meta");
    let doubled = with_block(&fs::read(&files[0]).unwrap(), |block| {
        [&block[..2], &[2 * block[2]], &block[3..], &block[3..]].concat()
    });
    files.iter().for_each(|file| fs::remove_file(file).unwrap());
    fs::write(&files[0], doubled).unwrap();
    let found = recorded.open("").unwrap().key("history", "doc");
    assert!(found.versions.is_empty() && !found.problems.is_empty());
    assert!(found.problems.iter().all(|(_, error)| matches!(error, MinioError::Leftover(_))));
}
