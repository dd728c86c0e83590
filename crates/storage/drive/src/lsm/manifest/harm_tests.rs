//! Fuzz tests for manifests and the pages that they reference. Malformed data with a valid checksum
//! must not make a reader panic or allocate much more than its length. The next manifest can still
//! be written, and has the same contents.

use holdfast_types::{
    mutant::{Mutants, fuzz_parser, rounds},
    seam::SeededRandom,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::device::sim::SimDisk;

use super::{
    pages::{PAGE_BYTES, PageBase, PageRef, Patch},
    tests::{DRIVE, checkpoint, long, plain, shared, without_patches},
    *,
};

/// A disk with manifest 3, whose segment table is short, and manifest 4, whose table is in pages.
fn disk() -> SimDisk {
    let (disk, random) = (SimDisk::new(1 << 40), SeededRandom::new(1));
    let mut store = ManifestStore::create(shared(&disk)).unwrap();
    (1..=3).for_each(|n| store.store(&checkpoint(n, &random)).unwrap());
    store.store(&long(4, &random)).unwrap();
    disk
}

/// The manifests of a disk, without their checksums.
fn bodies(disk: &SimDisk) -> Vec<Vec<u8>> {
    let read = |n| read_file(disk, &path_of(n), 1 << 20).unwrap();
    [3, 4].map(read).map(|bytes| bytes[..bytes.len() - 16].to_vec()).into()
}

fn sealed(body: &[u8]) -> Vec<u8> {
    [body, &xxh3_128(body).to_be_bytes()].concat()
}

#[test]
fn manifests() {
    let disk = disk();
    let pages = disk.open(PAGES, Access::Cached).unwrap();
    let now = format::encode(
        &plain(&SeededRandom::new(1)),
        &MapRefs::default(),
        &segments::SegmentPages::new(),
    );
    // One volume of 16 blocks, all taken.
    let then = without_patches(&now, &[1, 8, 16, 2, 1]);
    let mut samples = bodies(&disk);
    samples.push(then[..then.len() - 16].to_vec());
    fuzz_parser("manifests", 10_000, &samples, |body| {
        let Ok(read) = format::decode(&sealed(body)) else { return false };
        let (checkpoint, maps, segments) = &read;
        assert!(maps.spans().all(|span| !span.slots.is_empty()), "what is named lies somewhere");
        let unread = BTreeSet::new();
        let _next = PageWriter::new(&*pages, (DRIVE, 5), [maps].into_iter(), &unread);
        // Older formats may have shorter pages, which do not round-trip because they are rewritten.
        if maps.volumes.values().flatten().all(|page| page.bytes as usize == PAGE_BYTES) {
            let again = format::decode(&format::encode(checkpoint, maps, segments));
            assert_eq!(again.as_ref(), Ok(&read));
        }
        true
    });
}

/// With a mutated manifest as the newest, the store still opens, scrubs its pages, stores the next
/// manifest and reads it back.
#[test]
fn drives_go_on_from_them() {
    let (disk, mutants) = (disk(), Mutants::new(2));
    let bodies = bodies(&disk);
    let mut newest = 0;
    for round in 0..rounds("newest manifests", 1_000) {
        let mut body = mutants.next(&bodies);
        // Keep the magic, drive ID and sequence number valid, or the file would be rejected early.
        let head = [&bodies[0][..24], &5_u64.to_be_bytes()].concat();
        body.splice(..head.len().min(body.len()), head);
        let disk = disk.fork();
        let file = disk.create(&path_of(5), Access::Cached).unwrap();
        file.write_at(0, &sealed(&body)).unwrap();
        let (mut store, found) = ManifestStore::open(shared(&disk), DRIVE).unwrap();
        newest += usize::from(found.sequence == 5);
        store.scrub_step(DRIVE, scrub::ManifestScrubPosition::default(), u64::MAX).unwrap();
        let next = Checkpoint { sequence: 6, ..found };
        store.store(&next).unwrap();
        let (_, found) = ManifestStore::open(shared(&disk), DRIVE).unwrap();
        assert_eq!(found, next, "round {round}: {}", body.escape_ascii());
    }
    println!("{newest} were read");
}

#[test]
fn patches() {
    let disk = disk();
    let file = disk.open(PAGES, Access::Cached).unwrap();
    // A patch has the volume, the page and a count. Then each run of blocks has its distance from
    // the previous run, and its length.
    let samples = [vec![1, 0, 2, 5, 3, 9, 1], vec![1, 3, 1, 0x80, 0x80, 0x0f, 1, 1, 0, 1, 0, 7]];
    fuzz_parser("patches", 5_000, &samples, |bytes| {
        file.write_at(0, bytes).unwrap();
        let (length, checksum) = (bytes.len() as u32, span::checksum(DRIVE, bytes));
        let patch = Patch { sequence: 1, bytes: length, checksum, slots: vec![0] };
        let page = PageRef { base: PageBase::Free, bytes: PAGE_BYTES as u32, since: 1 };
        let refs = MapRefs { volumes: [(1, vec![page; 4])].into(), patches: vec![patch] };
        let (map, unread) = page_reader::read(&*file, DRIVE, &refs).unwrap();
        let none = BTreeSet::new();
        let next = PageWriter::new(&*file, (DRIVE, 2), std::iter::empty(), &none);
        let refs = next.write(&map, None).unwrap();
        assert_eq!(page_reader::read(&*file, DRIVE, &refs).unwrap(), (map, none));
        unread.is_empty()
    });
}
