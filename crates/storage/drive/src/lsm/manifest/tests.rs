//! Tests of manifests on the simulated disk.

use bytes::Bytes;
use holdfast_drive_api::{CorruptRange, member::Standing};
use holdfast_types::{
    Ballot, BucketStamp, HybridTime, Lsn, SetEpoch,
    seam::{Random, SeededRandom},
};

use crate::{
    device::{
        BLOCK, DiskErrorKind,
        sim::{InjectedFault, SimDisk},
    },
    log::inventory::SegmentUse,
    lsm::{checkpoint::DurableFacts, corruption::CorruptRanges, runs::RunMeta},
    value::Extent,
    volume::{blocks::RecordedBlocks, leaf::LEAF_BLOCKS},
};

use super::{pages::PAGE_BYTES, *};

pub(super) const DRIVE: DriveId = DriveId(5);

/// The number of blocks that one page of a map covers.
const PAGE: u32 = PAGE_BYTES as u32 * 8;

const fn extent(volume: u32, block: u32, blocks: u32) -> Extent {
    Extent { volume, block, blocks }
}

/// A checkpoint with most fields set. Its maps are large, and change little from one sequence
/// number to the next.
pub(super) fn checkpoint(sequence: u64, random: &SeededRandom) -> Checkpoint {
    let mut volumes = RecordedBlocks::default();
    let taken =
        [extent(1, PAGE, PAGE), extent(1, sequence as u32 * 5, 3), extent(1, 3 * PAGE + 56, 1)];
    assert!(taken.iter().all(|extent| volumes.take(*extent)));
    assert!(volumes.take(extent(9, 2, 1)));
    let ballot = |n| Ballot { time: HybridTime(n), ..Ballot::ZERO };
    let run = |n: u64| RunMeta {
        id: RunId(sequence + n),
        items: n,
        removals: 1,
        bytes: 7_000 * n,
        lsn_min: Lsn(1),
        lsn_max: Lsn(n),
        first: Bytes::from_static(b"a"),
        last: Bytes::from_static(b"z"),
        highest: ballot(n),
    };
    Checkpoint {
        usage: None,
        footprints: None,
        drive: DRIVE,
        sequence,
        log: LogPosition {
            segment: sequence as u32 * 3,
            offset: 4096,
            batch: sequence * 10,
            chain: 1 << 99,
            is_ordered: true,
        },
        facts: DurableFacts {
            open_count: random.next_u64(),
            set_epoch: SetEpoch(2),
            standing: Standing::Rebuilding,
            floor: ballot(1),
            ceiling: ballot(2),
            purge_floor: ballot(3),
            registers: 4,
            repairs: 5,
            used_bytes: 6,
            shards: 2,
        },
        membership: Bytes::from_static(b"who"),
        buckets: vec![BucketStamp::REGISTRY; 3],
        volumes,
        segments: [
            (8, SegmentUse { bytes: 9, live_shards: 1, live_bytes: 2 }),
            (3000, SegmentUse::default()),
        ]
        .into_iter()
        .collect(),
        scrub: crate::value::scrub_state::ScrubState {
            rate: 7,
            ..crate::value::scrub_state::ScrubState::default()
        },
        corruption: CorruptRanges::new(vec![CorruptRange {
            start: Bytes::copy_from_slice(&[1, sequence as u8]),
            end: Bytes::copy_from_slice(&[2]),
            upto: Lsn(sequence),
            highest: ballot(sequence),
            epoch: SetEpoch(sequence),
            standing: holdfast_drive_api::RepairStage::Open(Lsn(sequence + 1)),
        }]),
        runs: vec![run(2), run(1)],
    }
}

pub(super) fn shared(disk: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

/// The newest checkpoint reads back unchanged, two manifests are kept, and few pages are written.
/// The test reopens the store after each of five checkpoints.
#[test]
fn the_newest_comes_back_and_two_are_kept() {
    let disk = SimDisk::new(1 << 40);
    let random = SeededRandom::new(1);
    assert_eq!(ManifestStore::open(shared(&disk), DRIVE).unwrap_err(), ManifestError::Absent);
    let mut store = ManifestStore::create(shared(&disk)).unwrap();
    for sequence in 1..=5 {
        assert_eq!(store.next_sequence(), sequence);
        let stored = checkpoint(sequence, &random);
        store.store(&stored).unwrap();
        let (reopened, found) = ManifestStore::open(shared(&disk), DRIVE).unwrap();
        assert_eq!(found, stored);
        assert_eq!(reopened.first_segment(), sequence.saturating_sub(1).max(1) as u32 * 3);
        assert!(reopened.names(RunId(sequence + 2)) && reopened.names(RunId(sequence + 1)));
        assert!(!reopened.names(RunId(sequence - 1)));
        let manifests = disk.files().iter().filter(|name| name.ends_with(SUFFIX)).count();
        assert_eq!(manifests, 2.min(sequence as usize));
        store = reopened;
    }
    let pages = disk.len_of(PAGES).unwrap() / PAGE_BYTES as u64;
    assert!(pages <= 7, "one changed page a store, two kept, and unchanged ones: {pages}");
    assert!(ManifestStore::open(shared(&disk), DriveId(6)).is_err(), "a foreign drive's");
}

/// INV-MANIFEST-1: after a power cut at any call of a store, the old or the new checkpoint opens.
/// That checkpoint is still the fallback if the next manifest is corrupt.
#[test]
fn a_crash_at_any_call_leaves_one_that_counts() {
    let random = SeededRandom::new(2);
    for seed in 0..8 {
        for call in 0.. {
            let disk = SimDisk::new(1 << 40);
            let mut store = ManifestStore::create(shared(&disk)).unwrap();
            let written: Vec<_> = (1..=3).map(|n| checkpoint(n, &random)).collect();
            store.store(&written[0]).unwrap();
            store.store(&written[1]).unwrap();
            disk.plan(call, InjectedFault::PowerOff);
            let done = store.store(&written[2]).is_ok();
            disk.crash(&SeededRandom::new(seed));
            let (mut store, found) = ManifestStore::open(shared(&disk), DRIVE).unwrap();
            assert!(found == written[2] || (!done && found == written[1]), "call {call}");
            let next = checkpoint(store.next_sequence(), &random);
            store.store(&next).unwrap();
            let (_, again) = ManifestStore::open(shared(&disk), DRIVE).unwrap();
            assert_eq!(again, next);
            disk.flip_bits(&path_of(next.sequence), 40, 1);
            let (mut store, older) = ManifestStore::open(shared(&disk), DRIVE).unwrap();
            assert_eq!(older, found, "the one before the newest, call {call}");
            let last = checkpoint(store.next_sequence(), &random);
            store.store(&last).unwrap();
            assert_eq!(ManifestStore::open(shared(&disk), DRIVE).unwrap().1, last);
            if done {
                break;
            }
        }
    }
}

/// If any byte of the newest manifest is corrupt, the older one is used, which only makes replay
/// longer. If both are corrupt, opening fails.
#[test]
fn corruption_falls_back_to_the_older_one() {
    let disk = SimDisk::new(1 << 40);
    let random = SeededRandom::new(3);
    let mut store = ManifestStore::create(shared(&disk)).unwrap();
    let written: Vec<_> = (1..=2).map(|n| checkpoint(n, &random)).collect();
    store.store(&written[0]).unwrap();
    store.store(&written[1]).unwrap();
    let path = path_of(2);
    for offset in 0..disk.len_of(&path).unwrap() {
        disk.flip_bits(&path, offset, 0x80);
        assert_eq!(ManifestStore::open(shared(&disk), DRIVE).unwrap().1, written[0]);
        disk.flip_bits(&path, offset, 0x80);
    }
    disk.flip_bits(&path, 9, 1);
    disk.flip_bits(&path_of(1), 9, 1);
    let error = ManifestStore::open(shared(&disk), DRIVE).unwrap_err();
    assert!(matches!(error, ManifestError::Unreadable { found: 2, .. }));
}

/// A checkpoint whose segment table is so long that it is stored in pages.
pub(super) fn long(sequence: u64, random: &SeededRandom) -> Checkpoint {
    let used = SegmentUse { bytes: sequence, live_shards: 1, live_bytes: 2 };
    Checkpoint {
        segments: (0..3_000).map(|id| (id, used)).collect(),
        ..checkpoint(sequence, random)
    }
}

/// INV-MANIFEST-2: a bad sector in a page that both manifests reference loses only that page's
/// contents. The scrub finds it, and later manifests avoid it although the sector stays bad.
///
/// The test tries each block of both page files. It then stores the complete checkpoint again, as
/// the drive does after a recount.
#[test]
fn corruption_in_pages_is_left_behind() {
    let disk = SimDisk::new(1 << 40);
    let random = SeededRandom::new(7);
    let mut store = ManifestStore::create(shared(&disk)).unwrap();
    (1..=3).for_each(|n| store.store(&long(n, &random)).unwrap());
    let newest = long(4, &random);
    store.store(&newest).unwrap();
    let whole = |store: &mut ManifestStore| {
        let looked =
            store.scrub_step(DRIVE, scrub::ManifestScrubPosition::default(), u64::MAX).unwrap();
        (looked.next, looked.unread) == (None, 0)
    };
    let (mut lacking, mut seen) = (0, 0);
    for path in [PAGES, segments::SEGMENTS] {
        for at in (0..disk.len_of(path).unwrap()).step_by(BLOCK) {
            let disk = disk.fork();
            disk.make_sector_unreadable(path, at);
            let (mut store, found) = ManifestStore::open(shared(&disk), DRIVE).unwrap();
            let lacks = (store.lacks_blocks(), store.lacks_segments());
            assert_eq!(lacks == (false, false), found == newest, "{path} {at}");
            lacking += u32::from(lacks != (false, false));
            seen += u32::from(!whole(&mut store));
            for _ in 0..2 {
                let sequence = store.next_sequence();
                store.store(&Checkpoint { sequence, ..newest.clone() }).unwrap();
            }
            assert!(whole(&mut store), "{path} {at}");
            let (store, found) = ManifestStore::open(shared(&disk), DRIVE).unwrap();
            assert!(!store.lacks_blocks() && !store.lacks_segments());
            assert_eq!(found, Checkpoint { sequence: 6, ..newest.clone() });
        }
    }
    // The scrub also finds bad pages that only the older manifest references, which lose nothing.
    assert!(lacking > 4 && seen > lacking, "{lacking}, {seen}");
}

/// The pages that a checkpoint writes depend on the number of changes, not on the drive's size, and
/// patches do not accumulate.
///
/// The test changes extents all over 16 volumes of 4 pages, before each of 150 checkpoints. It
/// measures the writes by counting newly referenced slots.
#[test]
fn what_is_written_grows_with_what_changed() {
    const PAGES_THERE: u32 = 64;
    let disk = SimDisk::new(1 << 40);
    let random = SeededRandom::new(4);
    let draw = |below: u32| (random.next_u64() >> 33) as u32 % below;
    let mut store = ManifestStore::create(shared(&disk)).unwrap();
    let mut volumes = RecordedBlocks::default();
    for page in 0..PAGES_THERE {
        for n in 0..40 {
            assert!(volumes.take(extent(1 + page / 4, page % 4 * PAGE + n * 999, 500)));
        }
    }
    let mut written = Vec::new();
    for sequence in 1..=150 {
        for _ in 0..300 {
            let (volume, block) = (1 + draw(PAGES_THERE / 4), draw(4 * PAGE - 20));
            let changed = extent(volume, block, 1 + draw(20));
            if !volumes.take(changed) {
                volumes.give(changed);
            }
        }
        let next = Checkpoint { volumes: volumes.clone(), ..checkpoint(sequence, &random) };
        let before = named(&store);
        store.store(&next).unwrap();
        written.push(named(&store).difference(&before).count());
        if sequence % 10 == 0 {
            let found = ManifestStore::open(shared(&disk), DRIVE).unwrap();
            assert_eq!(found.1, next);
            store = found.0;
        }
    }
    assert_eq!(written[0], PAGES_THERE as usize, "the first time all is written");
    let later = &written[1..];
    assert!(later.iter().all(|slots| *slots < 12), "{later:?}");
    let pages = disk.len_of(PAGES).unwrap() / PAGE_BYTES as u64;
    assert!(pages < 3 * u64::from(PAGES_THERE), "{pages} slots");
    let patches = store.kept.last().unwrap().maps.patches.len();
    assert!((32..=64).contains(&patches), "{patches}");
}

/// The slots that the newest manifest references.
fn named(store: &ManifestStore) -> BTreeSet<u32> {
    store.kept.last().map(|kept| kept.maps.slots().collect()).unwrap_or_default()
}

const USED: SegmentUse = SegmentUse { bytes: 9, live_shards: 1, live_bytes: 2 };

/// A checkpoint without volumes, and with one segment.
pub(super) fn plain(random: &SeededRandom) -> Checkpoint {
    Checkpoint {
        volumes: RecordedBlocks::default(),
        segments: [(8, USED)].into_iter().collect(),
        ..checkpoint(1, random)
    }
}

/// Converts the manifest of a [`plain`] checkpoint to the format before patches, with `volumes` as
/// its encoded volumes.
pub(super) fn without_patches(now: &[u8], volumes: &[u8]) -> Vec<u8> {
    // Three zeros encode no volumes, no patches and no segment pages. The one segment follows.
    let at = now.windows(8).rposition(|found| found == [0, 0, 0, 1, 8, 9, 1, 2]).unwrap();
    // In the old format, the log position has no `is_ordered`, and a segment has its last batch
    // instead of its length.
    let (log, facts) = (&now[8..52], &now[53..at]);
    let behind = &now[at + 8..now.len() - 16];
    let mut then = [&b"HFMANIF5"[..], log, facts, volumes, &[1, 8, 1, 2, 3], behind].concat();
    then.extend(xxhash_rust::xxh3::xxh3_128(&then).to_be_bytes());
    then
}

/// A manifest in the format before patches is read, with its short last pages and its segments that
/// were reused under the same numbers. The next manifest stores it in the current format.
#[test]
fn maps_without_patches_are_read() {
    let disk = SimDisk::new(1 << 40);
    let random = SeededRandom::new(5);
    let mut store = ManifestStore::create(shared(&disk)).unwrap();
    store.store(&plain(&random)).unwrap();
    let mut page = vec![0xff_u8; 100];
    page[3] = 0x0f;
    let file = disk.open(PAGES, Access::Cached).unwrap();
    file.write_at(0, &page).unwrap();
    file.sync().unwrap();
    let checksum = span::checksum(DRIVE, &page).to_be_bytes();
    let one = [&[7, 0xa0, 6, 100, 2, 0][..], &checksum, &[8, 16, 2, 1]].concat();
    let now = read_file(&disk, &path_of(1), 1 << 20).unwrap();
    let then = without_patches(&now, &[&[2][..], &one].concat());
    let file = disk.open(&path_of(1), Access::Cached).unwrap();
    file.write_at(0, &then).unwrap();
    let (mut store, found) = ManifestStore::open(shared(&disk), DRIVE).unwrap();
    let taken = [extent(7, 0, 28), extent(7, 32, 768), extent(8, 0, 16)];
    assert!(found.volumes.runs().eq(taken));
    assert_eq!((found.log.is_ordered, found.log.first_segment()), (false, 0));
    assert_eq!(found.segments.get(8), Some(&SegmentUse { bytes: 0, ..USED }));
    let next = Checkpoint { sequence: 2, ..found };
    store.store(&next).unwrap();
    assert_eq!(ManifestStore::open(shared(&disk), DRIVE).unwrap().1, next);
    assert!(next.volumes.runs().all(|run| run.block + run.blocks < LEAF_BLOCKS));
}

/// A bad sector in a free slot does not make a store fail. The test makes every slot that no kept
/// manifest references unreadable before each store.
///
/// Patches and segment pages must be written as whole blocks. A partial write has to read the rest
/// of the block first, which would fence the drive, and the next open would choose the same slot.
#[test]
fn bad_sectors_in_free_slots_keep_nothing_from_being_stored() {
    let disk = SimDisk::new(1 << 40);
    let random = SeededRandom::new(6);
    let mut store = ManifestStore::create(shared(&disk)).unwrap();
    // After a few dozen checkpoints, old patches are dropped and their slots become free.
    for sequence in 1..=80 {
        let next = long(sequence, &random);
        spoil_what_is_free(&disk, &store);
        store.store(&next).unwrap();
        assert_eq!(ManifestStore::open(shared(&disk), DRIVE).unwrap().1, next);
    }
}

fn spoil_what_is_free(disk: &SimDisk, store: &ManifestStore) {
    let pages: BTreeSet<u32> = store.kept.iter().flat_map(|kept| kept.maps.slots()).collect();
    let segments = store.kept.iter().flat_map(|kept| segments::slots(&kept.segments.pages));
    let segments: BTreeSet<u32> = segments.collect();
    for (path, slot_bytes, named) in
        [(PAGES, PAGE_BYTES as u64, pages), (segments::SEGMENTS, segments::SLOT_BYTES, segments)]
    {
        let blocks = (0..disk.len_of(path).unwrap_or(0)).step_by(BLOCK);
        let is_free = |at: &u64| !named.contains(&((at / slot_bytes) as u32));
        blocks.filter(is_free).for_each(|at| disk.make_sector_unreadable(path, at));
    }
}

/// The manifest of a 15.36 TB drive needs at most 26 bytes for each of its 14,305 half-full GiB,
/// and one more extent writes only one block of patches.
#[test]
fn a_full_drive_is_listed_in_few_bytes() {
    let (disk, random) = (SimDisk::new(1 << 40), SeededRandom::new(4));
    let mut store = ManifestStore::create(shared(&disk)).unwrap();
    let mut stored = checkpoint(1, &random);
    for volume in 100..100 + 14_305 {
        assert!(stored.volumes.take(extent(volume, 0, PAGE / 2)));
    }
    store.store(&stored).unwrap();
    let pages = disk.len_of(PAGES).unwrap();
    assert!(stored.volumes.take(extent(100, PAGE - 1, 1)));
    stored.sequence = 2;
    store.store(&stored).unwrap();
    assert_eq!(disk.len_of(PAGES).unwrap() - pages, BLOCK as u64, "a patch of one change");
    let listed = disk.len_of(&path_of(2)).unwrap() / 14_305;
    assert!(listed <= 26, "{listed} bytes for each GiB");
}

/// Opening reads many pages at once. If bad sectors make such a read give up, only the pages with
/// those sectors are lost. The test makes five of a hundred consecutive pages unreadable.
#[test]
fn pages_are_read_together_and_lost_alone() {
    let (disk, random) = (SimDisk::new(1 << 40), SeededRandom::new(5));
    let mut stored = Checkpoint { volumes: RecordedBlocks::default(), ..checkpoint(1, &random) };
    assert!((0..100).all(|page| stored.volumes.take(extent(1, page * PAGE + page, 9))));
    ManifestStore::create(shared(&disk)).unwrap().store(&stored).unwrap();
    let before = disk.reads();
    assert_eq!(ManifestStore::open(shared(&disk), DRIVE).unwrap().1, stored);
    assert!(disk.reads() - before < 10, "{} reads", disk.reads() - before);
    (2 * PAGE_BYTES..7 * PAGE_BYTES)
        .step_by(BLOCK)
        .for_each(|at| disk.make_sector_unreadable(PAGES, at as u64));
    let (store, found) = ManifestStore::open(shared(&disk), DRIVE).unwrap();
    assert_eq!(store.unread.pages, (2..7).collect());
    (2..7).for_each(|page| stored.volumes.give(extent(1, page * PAGE + page, 9)));
    assert_eq!(found.volumes, stored.volumes);
}

/// INV-DRIVE-FENCE. Only the temporary file may be synced again, because each try creates it anew.
#[test]
fn a_sync_without_space_is_final() {
    let segments = (0..2_000).map(|id| (id, SegmentUse::default())).collect();
    let stored = Checkpoint { segments, ..checkpoint(1, &SeededRandom::new(1)) };
    let mut final_syncs = 0;
    for call in 0.. {
        let disk = SimDisk::new(1 << 40);
        let mut store = ManifestStore::create(shared(&disk)).unwrap();
        disk.plan(call, InjectedFault::Full);
        let Err(ManifestError::Disk(error)) = store.store(&stored) else { break };
        let is_final = error.call.contains("sync") && error.path != TEMPORARY;
        assert_eq!(error.kind == DiskErrorKind::Failed, is_final, "{error}");
        final_syncs += u32::from(is_final);
    }
    assert_eq!(final_syncs, 3, "the pages, the segments and the directory are synced");
}
