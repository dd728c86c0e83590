//! What a page of a listing reads: common prefixes, large entries and completed uploads.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use holdfast_drive::{device::sim::SimDisk, drive::run_jobs};
use holdfast_drive_api::{
    Accept, DigestInput, DriveRequest, Rollup, Scan, ScanPage, ScannedKey, Settle, ShardSource,
};
use holdfast_register::{HolderMask, upload::UploadPhase};
use holdfast_types::{
    Entry, EntryKind, Geometry, Keyspace, OperationId, RegisterKey, VersionId,
    seam::{Random, SeededRandom},
};

use crate::{
    rig::*,
    tombstones::{Listed, Subject, live_scan},
};

fn rolled_up(start: Bytes, limit: u32) -> Scan {
    Scan { rollup: Rollup::new(0, "/".into()).map(Box::new), ..live_scan(start, limit) }
}

/// The live names of all pages of a scan, continuing after the common prefix of the last one. A
/// drive may also show a tombstone at the edge of a cached range.
fn list(subject: &mut Subject, mut scan: Scan) -> Listed {
    let mut listed = Listed::default();
    loop {
        let page = subject.scan(scan.clone(), &mut listed);
        let is_live = |key: &&ScannedKey| {
            let mut heads = key.view.registers.values().filter_map(|state| state.head());
            heads.any(|held| held.entry.kind != EntryKind::Tombstone)
        };
        let live = page.keys.iter().filter(is_live);
        listed.names.extend(live.map(|key| key.name.clone()));
        let last = listed.names.last();
        let behind = page.keys.last().map(|last| Bytes::from([&last.name[..], &[0]].concat()));
        let skipped = scan.rollup.as_ref().and_then(|it| it.prefix_end(scan.kind(), last?));
        let Some(next) = page.next.clone().or(behind).filter(|_| page.more) else { return listed };
        scan.start = next.max(skipped.unwrap_or_default());
    }
}

fn store(subject: &mut Subject, key: RegisterKey, kind: EntryKind, metadata: Bytes) {
    subject.ballots += 1;
    let entry = Entry { kind, metadata, ..entry(subject.ballots, Geometry::EMPTY) };
    let accept = Accept { key: key.clone(), ..accept("", entry, ShardSource::NoData) };
    subject.send(DriveRequest::Accept(Box::new(accept)));
    subject.send(DriveRequest::Settle(Settle {
        scope: scope(),
        key,
        version: VersionId::NULL,
        operation: OperationId(subject.ballots.into()),
        holders: HolderMask(0b111),
        set_size: 3,
    }));
    subject.rig.drive.flush();
}

fn with_disk() -> (SimDisk, Subject) {
    let disk = SimDisk::new(1 << 30);
    let rig = Rig::new(Arc::new(disk.clone()));
    (disk, Subject { rig, ballots: 0, is_tended: false })
}

/// A page, and the device's reads for it, with all records in runs and none in the block cache.
fn cold_page(disk: &SimDisk, subject: &mut Subject, scan: Scan) -> (ScanPage, u64) {
    subject.checkpoint_without_merging();
    run_jobs(&mut subject.rig.drive);
    subject.rig.reopen();
    let before = disk.reads();
    let page = subject.scan(scan, &mut Listed::default());
    (page, disk.reads() - before)
}

/// A common prefix costs one key and about one block, although its keys fill many blocks.
#[test]
fn a_scan_with_a_delimiter_reads_one_key_of_each_common_prefix() {
    const PREFIXES: usize = 30;
    let (disk, mut subject) = with_disk();
    for (prefix, file) in (0..PREFIXES).flat_map(|prefix| (0..100).map(move |n| (prefix, n))) {
        let name = format!("d{prefix:02}/{file:03}");
        store(&mut subject, key(&name), EntryKind::Put, vec![7; 1_000].into());
    }
    for versions_from in [None, Some(VersionId::NULL)] {
        let scan = Scan { versions_from, ..rolled_up(Bytes::new(), 1_001) };
        let (page, reads) = cold_page(&disk, &mut subject, scan.clone());
        assert_eq!((page.keys.len(), page.more), (PREFIXES, false));
        assert!(reads <= 3 * PREFIXES as u64, "{reads} reads");
        assert_eq!(list(&mut subject, scan).pages_read, 1);
    }
}

/// Random spans of keys are written and deleted across memtables and runs. Each list must show the
/// first live key of each common prefix and all other live keys, and its digest must match.
#[test]
fn a_scan_with_a_delimiter_shows_the_first_live_key_of_each_common_prefix() {
    let random = SeededRandom::new(3);
    let below = |bound: u64| random.next_u64() % bound;
    // Common prefixes of 250 keys and of one to three, and keys that have none.
    let name = |n: u64| match n / 250 % 3 {
        0 => format!("{:04}/{n:04}", n - n % 250),
        1 if !(n / 3).is_multiple_of(4) => format!("{:04}/{n:04}", n - n % 3),
        _ => format!("{n:04}"),
    };
    let mut subject = Subject::new();
    let mut live = BTreeSet::<Bytes>::new();
    for round in 0..150 {
        let first = below(2_000);
        let is_put = below(2) == 0;
        let longest = [8, 400][below(2) as usize];
        for name in (first..first + below(longest)).map(name) {
            subject.write(&name, if is_put { EntryKind::Put } else { EntryKind::Tombstone });
            _ = if is_put { live.insert(name.into()) } else { live.remove(name.as_bytes()) };
        }
        let mut expected: Vec<Bytes> = live.iter().cloned().collect();
        expected.dedup_by(|next, first| next.len() > 4 && next.get(..5) == first.get(..5));
        let scan = Scan {
            versions_from: (below(3) == 0).then_some(VersionId::NULL),
            skip_markers: below(2) == 0,
            ..rolled_up(Bytes::new(), [3, 64, 1_001][below(3) as usize])
        };
        assert_eq!(list(&mut subject, scan.clone()).names, expected, "round {round}");
        let scan = Scan { start: name(first).into(), limit: 20, ..scan };
        let full = subject.scan(scan.clone(), &mut Listed::default());
        let short = subject.scan(Scan { digest: true, ..scan }, &mut Listed::default());
        let digest = xxhash_rust::xxh3::xxh3_128(DigestInput::of(&full.keys).bytes());
        assert_eq!(short.digest, Some(digest.to_be_bytes()), "round {round}");
    }
}

/// A page once read up to 1,001 entries, however few of them fitted into the reply.
#[test]
fn a_page_of_large_entries_reads_only_what_it_sends() {
    const ENTRIES: usize = 150;
    let (disk, mut subject) = with_disk();
    for n in 0..ENTRIES {
        store(&mut subject, key(&format!("{n:03}")), EntryKind::Put, vec![7; 60_000].into());
    }
    for (digest, versions_from) in [(false, None), (true, None), (false, Some(VersionId::NULL))] {
        let scan = Scan { metadata: true, versions_from, ..live_scan(Bytes::new(), 1_001) };
        let (page, reads) = cold_page(&disk, &mut subject, Scan { digest, ..scan.clone() });
        // 17 entries fit, and each has a block of its own.
        assert!(page.more && (17..=24).contains(&reads), "{reads} reads");
        assert_eq!(list(&mut subject, scan).names.len(), ENTRIES);
    }
}

/// INV-LIST-7: uploads are created, completed and aborted all over the bucket. Each list shows
/// exactly the open ones, and reads none of the others from the runs.
#[test]
fn a_scan_of_uploads_jumps_over_the_finished_ones() {
    let random = SeededRandom::new(5);
    let upload = |n: u64| RegisterKey::upload(BUCKET.id, n.to_string().as_bytes(), OperationId(1));
    let (_, mut subject) = with_disk();
    let space = Keyspace::Upload;
    let scan = Scan { space, skip_markers: true, metadata: true, ..live_scan(Bytes::new(), 1_001) };
    let mut open = BTreeSet::new();
    for n in 0..9_000 {
        store(
            &mut subject,
            upload(100_000 + 10 * n),
            EntryKind::Put,
            UploadPhase::Completed.prefix(),
        );
    }
    subject.checkpoint_without_merging();
    (0..4).for_each(|_| run_jobs(&mut subject.rig.drive));
    assert_eq!(list(&mut subject, scan.clone()).requests, 1, "they were read in the background");
    for round in 0..20 {
        for n in 0..50 {
            let key = upload(100_001 + 10 * (random.next_u64() % 179 * 50 + n) + round % 9);
            store(&mut subject, key.clone(), EntryKind::Put, UploadPhase::Open.prefix());
            open.insert(key);
        }
        while open.len() > 2 {
            let at = random.next_u64() as usize % open.len();
            let key = open.iter().nth(at).cloned().unwrap();
            open.remove(&key);
            let kind = [EntryKind::Put, EntryKind::Tombstone][at % 2];
            store(&mut subject, key, kind, UploadPhase::Completed.prefix());
        }
        let listed = list(&mut subject, scan.clone());
        assert!(listed.names.iter().eq(open.iter().map(|key| &key.name)), "round {round}");
        let Listed { requests, pages_read, .. } = listed;
        assert!(requests == 1 && pages_read <= 4, "{requests} requests, {pages_read} pages");
    }
}
