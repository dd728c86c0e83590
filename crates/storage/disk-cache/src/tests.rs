//! The cache on a real directory, used as the engine uses it.

use std::{
    fs,
    ops::Range,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use holdfast_types::{
    Geometry, OperationId,
    seam::{Clock, ManualClock, Random as _, SeededRandom},
};
use rustix::fs::{CWD, FileType, Mode};
use tempfile::TempDir;

use crate::{
    CachedBody, DiskCache, DiskCacheConfig, StripeBlocks,
    index::{CacheIndex, IndexedFile},
    layout::{CacheFileId, SlotFault},
};

const MIB: u64 = 1 << 20;
const MINUTE_MICROS: u64 = 60_000_000;
const HOUR_MICROS: u64 = 3_600_000_000;

struct Body {
    operation: OperationId,
    geometry: Geometry,
    bytes: Bytes,
}

impl Body {
    fn new(seed: u64, size: u64) -> Self {
        let random = SeededRandom::new(seed);
        let words = (0..size.div_ceil(8)).flat_map(|_| random.next_u64().to_le_bytes());
        let bytes = words.take(size as usize).collect();
        let geometry = Geometry::new([3, 1, 12, 16][seed as usize % 4], 16, size);
        Self { operation: OperationId(seed.into()), geometry, bytes }
    }

    fn id(&self) -> CachedBody {
        CachedBody { operation: self.operation, geometry: self.geometry }
    }

    /// The blocks of each stripe that have bytes of `range`, and their payloads without padding.
    fn stripes(&self, range: &Range<u64>) -> Vec<(StripeBlocks, Vec<Bytes>)> {
        let Self { operation, geometry, .. } = *self;
        let of = |stripe: u64| {
            let start = stripe * geometry.stripe_bytes();
            let end = start + geometry.stripe_len(stripe);
            let length = u64::from(geometry.payload_len(stripe));
            let first = (range.start.max(start) - start) / length;
            let after = (range.end.min(end) - start).div_ceil(length);
            let offset = |block: u64| (start + block * length).min(end) as usize;
            let payload = |block| self.bytes.slice(offset(block)..offset(block + 1));
            let blocks = first as u8..after as u8;
            let payloads = (first..after).map(payload).collect();
            (StripeBlocks { operation, geometry, stripe, blocks }, payloads)
        };
        let bytes = geometry.stripe_bytes();
        (range.start / bytes..range.end.div_ceil(bytes)).map(of).collect()
    }
}

struct Fixture {
    cache: DiskCache,
    clock: ManualClock,
    directory: Arc<TempDir>,
}

fn until(what: &str, is_so: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !is_so() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        files.extend(if path.is_dir() { files_in(&path) } else { vec![path] });
    }
    files.retain(|path| !path.ends_with("lock"));
    files.sort();
    files
}

impl Fixture {
    fn new(capacity_bytes: u64) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64;
        let directory = Arc::new(TempDir::new().unwrap());
        Self::start(directory, ManualClock::at(now), capacity_bytes).scanned()
    }

    fn start(directory: Arc<TempDir>, clock: ManualClock, capacity_bytes: u64) -> Self {
        let expiry = Duration::from_micros(24 * HOUR_MICROS);
        let config = DiskCacheConfig { directory: directory.path().into(), capacity_bytes, expiry };
        let cache = DiskCache::start(config, 16 * MIB, Arc::new(clock.clone())).unwrap();
        cache.leave_free(0);
        Self { cache, clock, directory }
    }

    fn scanned(self) -> Self {
        until("the cache opens", || self.cache.stats().is_healthy);
        self.cache.resume_eviction();
        self
    }

    fn restart(self, capacity_bytes: u64) -> Self {
        let Self { cache, clock, directory } = self;
        drop(cache);
        Self::start(directory, clock, capacity_bytes).scanned()
    }

    fn files(&self) -> Vec<PathBuf> {
        files_in(self.directory.path())
    }

    fn has_problem(&self, text: &str) -> bool {
        self.cache.problem().is_some_and(|problem| problem.contains(text))
    }

    /// Reads a range, checks the bytes of all hits, and returns the number of stripes that missed.
    async fn get_range(&self, body: &Body, range: Range<u64>) -> usize {
        let mut misses = 0;
        for (blocks, payloads) in body.stripes(&range) {
            self.clock.advance_micros(1);
            let is_there = self.cache.may_have(&blocks);
            match if is_there { self.cache.read(&blocks).await } else { None } {
                Some(found) => assert!(found.concat().starts_with(&payloads.concat())),
                None => misses += 1,
            }
            self.cache.fill(&blocks, &payloads, &range);
            until("the writes end", || self.cache.stats().queued_bytes == 0);
        }
        self.cache.record_read(body.operation, body.geometry, &range);
        misses
    }

    async fn get(&self, body: &Body) -> usize {
        self.get_range(body, 0..body.geometry.size).await
    }

    /// Stores the stripes that are not intact on the disk, and returns their number.
    async fn warm(&self, body: &Body) -> Result<usize, String> {
        let mut stored = 0;
        for (blocks, payloads) in body.stripes(&(0..body.geometry.size)) {
            assert_eq!(blocks, body.id().whole_stripe(blocks.stripe));
            if !self.cache.verify(&blocks).await? {
                self.cache.store(&blocks, &payloads).await?;
                stored += 1;
            }
        }
        Ok(stored)
    }

    /// Reads the whole body once, in ranges that share blocks, and its end twice.
    async fn scan(&self, body: &Body) {
        let size = body.geometry.size;
        self.get_range(body, size - 65_536..size).await;
        for start in (0..size).step_by(300_001) {
            self.get_range(body, start..size.min(start + 300_001)).await;
        }
    }
}

#[test]
fn a_block_is_valid_only_in_its_own_place() {
    let body = Body::new(4, MIB);
    let (blocks, payloads) = body.stripes(&(0..1)).remove(0);
    let slots = Bytes::from_owner(blocks.encode(&payloads));
    assert_eq!(blocks.decode(slots.clone()), Ok(payloads));
    for unwritten in [vec![0; slots.len()].into(), slots.slice(..slots.len() - 1)] {
        assert_eq!(blocks.decode(unwritten), Err(SlotFault::Empty));
    }
    for other in [
        StripeBlocks { operation: OperationId(5), ..blocks.clone() },
        StripeBlocks { geometry: Geometry::new(4, 16, MIB), ..blocks.clone() },
        StripeBlocks { stripe: 1, ..blocks.clone() },
        StripeBlocks { blocks: 1..2, ..blocks.clone() },
    ] {
        assert_eq!(other.decode(slots.clone()), Err(SlotFault::Corrupt), "{other:?}");
    }
}

#[tokio::test]
async fn a_run_ends_before_a_missing_or_corrupt_stripe() {
    let body = Body::new(1, 4 * Geometry::new(1, 16, 64 * MIB).stripe_bytes() + 9);
    let stripes = body.stripes(&(0..body.geometry.size));
    let stripe_bytes = body.geometry.stripe_bytes();
    let fixture = Fixture::new(64 * MIB);
    let run = async |stripes| fixture.cache.read_run(body.id(), stripes).await.concat();
    let all = 0..stripes.len() as u64;
    fixture.get_range(&body, 0..2 * stripe_bytes).await;
    assert!(run(all.clone()).await == body.bytes[..2 * stripe_bytes as usize]);
    fixture.get(&body).await;
    assert!(run(all.clone()).await.starts_with(&body.bytes));

    let file = fs::OpenOptions::new().write(true).open(&fixture.files()[0]).unwrap();
    file.write_all_at(b"garbage", stripes[1].0.offset() + 100).unwrap();
    assert!(run(all).await == body.bytes[..stripe_bytes as usize]);
    assert!(fixture.has_problem("corrupt"));
    assert_eq!(fixture.get(&body).await, 1);
}

#[tokio::test]
async fn blocks_of_unaligned_ranges_serve_whole_reads_after_a_restart() {
    let bodies = [9 * MIB + 1, 8 * MIB + 77, 2 * MIB, 70_000];
    let bodies: Vec<_> = (0..).zip(bodies).map(|(seed, size)| Body::new(seed, size)).collect();
    let fixture = Fixture::new(64 * MIB);
    for body in &bodies {
        fixture.scan(body).await;
    }
    let sizes = fixture.files().into_iter().map(|path| fs::metadata(path).unwrap().len());
    assert_eq!(fixture.cache.stats().used_bytes, sizes.sum::<u64>());
    let fixture = fixture.restart(64 * MIB);
    for body in &bodies {
        assert_eq!(fixture.get(body).await, 0);
    }
}

#[tokio::test]
async fn a_scan_evicts_nothing_but_a_second_read_evicts_the_oldest() {
    let fixture = Fixture::new(8 * MIB);
    let model = Body::new(100, 4 * MIB);
    let dataset: Vec<_> = (0..8).map(|seed| Body::new(seed, 3 * MIB)).collect();
    fixture.get(&model).await;
    for body in &dataset {
        fixture.scan(body).await;
    }
    assert_eq!(fixture.cache.stats().evicted_bytes, 0);
    assert_eq!(fixture.get(&model).await, 0);
    let new_model = Body::new(104, 3 * MIB);
    assert!(fixture.get(&new_model).await > 0 && fixture.get(&new_model).await > 0);
    assert_eq!(fixture.get(&new_model).await + fixture.get(&model).await, 0);
    assert!(fixture.cache.stats().used_bytes <= 8 * MIB);
}

#[tokio::test]
async fn unread_data_expires_and_other_files_stay() {
    let fixture = Fixture::new(64 * MIB);
    let kept = Body::new(1, MIB);
    fixture.get(&Body::new(2, MIB)).await;
    let expiring = fixture.files().remove(0);
    fixture.get(&kept).await;
    let others = [
        fixture.directory.path().join(expiring.file_name().unwrap()),
        expiring.with_extension("copy"),
        expiring.with_file_name("abc.blocks"),
    ];
    for path in &others {
        fs::write(path, "mine").unwrap();
    }
    fixture.clock.advance_micros(20 * HOUR_MICROS);
    fixture.cache.record_read(kept.operation, kept.geometry, &(0..1));
    let later = SystemTime::now() + Duration::from_secs(3600);
    let is_touched = |path: &PathBuf| fs::metadata(path).unwrap().modified().unwrap() > later;
    until("the read is stored", || fixture.files().iter().any(is_touched));
    let fixture = fixture.restart(64 * MIB);
    assert!(expiring.exists());
    fixture.clock.advance_micros(5 * HOUR_MICROS);
    until("the file expires", || !expiring.exists());
    assert_eq!(fixture.get(&kept).await, 0);
    let fixture = fixture.restart(MIB / 2);
    until("the cache shrinks", || fixture.cache.stats().evicted_bytes > 0);
    assert!(others.iter().all(|path| path.exists()) && fixture.files().len() == others.len());
}

#[tokio::test]
async fn a_second_cache_waits_for_the_directory() {
    let first = Fixture::new(8 * MIB);
    let body = Body::new(1, MIB);
    first.get(&body).await;
    let second = Fixture::start(first.directory.clone(), first.clock.clone(), 8 * MIB);
    until("it is reported", || second.has_problem("another process uses it"));
    assert!(second.get(&body).await > 0);
    assert_eq!(second.cache.stats().written_bytes, 0);
    drop(first);
    assert_eq!(second.scanned().get(&body).await, 0);
}

/// Caches the first block, and replaces its file with a FIFO, which blocks as a hung disk does.
async fn hang_first_file(fixture: &Fixture, body: &Body) -> (StripeBlocks, PathBuf) {
    fixture.get_range(body, 0..1).await;
    let path = fixture.files().remove(0);
    fs::remove_file(&path).unwrap();
    rustix::fs::mknodat(CWD, &path, FileType::Fifo, Mode::RWXU, 0).unwrap();
    (body.stripes(&(0..1)).remove(0).0, path)
}

/// INV-CACHE-3.
#[tokio::test]
async fn a_hung_read_is_a_miss_and_pauses_reads() {
    let fixture = Fixture::new(8 * MIB);
    let (first, _) = hang_first_file(&fixture, &Body::new(2, MIB)).await;
    assert_eq!(fixture.cache.read(&first).await, None);
    assert!(fixture.has_problem("too slow") && !fixture.cache.may_have(&first));
    fixture.clock.advance_micros(HOUR_MICROS);
    assert!(fixture.cache.may_have(&first));
}

#[tokio::test]
async fn fills_behind_a_hung_write_are_dropped() {
    let fixture = Fixture::new(256 * MIB);
    let body = Body::new(2, 4 * MIB);
    let (first, path) = hang_first_file(&fixture, &body).await;
    let all = 0..body.geometry.size;
    // Every eighth file has the same writer thread as the FIFO, and waits behind it.
    for operation in (2..1000).map(OperationId) {
        for (blocks, payloads) in body.stripes(&all) {
            let blocks = StripeBlocks { operation, ..blocks };
            if blocks.file().id.0 % 8 == first.file().id.0 % 8 {
                fixture.cache.fill(&blocks, &payloads, &all);
            }
        }
    }
    let stats = fixture.cache.stats();
    assert!(stats.dropped_bytes > 0 && stats.queued_bytes < 18 * MIB, "{stats:?}");
    fixture.clock.advance_micros(HOUR_MICROS);
    assert!(fixture.has_problem("does not respond"));
    let _unblocked = fs::OpenOptions::new().read(true).write(true).open(&path).unwrap();
    until("the queue drains", || fixture.cache.stats().queued_bytes == 0);
}

#[tokio::test]
async fn a_removed_directory_is_reported_until_it_is_back() {
    let fixture = Fixture::new(8 * MIB);
    let body = Body::new(1, MIB);
    fixture.get(&body).await;
    fs::remove_dir_all(fixture.directory.path()).unwrap();
    until("it is reported", || fixture.has_problem("No such file"));
    assert!(fixture.get(&body).await > 0);
    fs::create_dir(fixture.directory.path()).unwrap();
    let fixture = fixture.scanned();
    assert!(fixture.get(&body).await > 0);
    assert_eq!(fixture.get(&body).await, 0);
}

/// A reader thread gets the time before its read and after it. Here 20 ms pass between the two.
/// The wall time stands still, because a read in a new minute would get the time once more.
struct SlowReadClock(ManualClock, AtomicBool, u64);

impl Clock for SlowReadClock {
    fn wall_micros(&self) -> u64 {
        self.2
    }

    fn monotonic_micros(&self) -> u64 {
        if std::thread::current().name() == Some("cache-read") && self.1.fetch_not(SeqCst) {
            self.0.advance_micros(20_000);
        }
        self.0.monotonic_micros()
    }
}

#[tokio::test]
async fn a_disk_is_bypassed_while_the_network_is_faster() {
    let Fixture { cache, clock, directory } = Fixture::new(8 * MIB);
    let config = cache.state.lock().config.clone();
    drop(cache);
    let slow = Arc::new(SlowReadClock(clock.clone(), AtomicBool::new(false), clock.wall_micros()));
    let cache = DiskCache::start(config, 16 * MIB, slow).unwrap();
    cache.leave_free(0);
    let fixture = Fixture { cache, clock, directory }.scanned();
    let body = Body::new(1, MIB);
    fixture.get(&body).await;
    let (blocks, _) = body.stripes(&(0..1)).remove(0);
    for _ in 0..16 {
        assert!(fixture.cache.may_have(&blocks) && fixture.cache.read(&blocks).await.is_some());
    }
    assert!(fixture.cache.may_have(&blocks), "a short delay may be the machine's");
    for _ in 0..256 {
        fixture.cache.read(&blocks).await;
    }
    assert!(!fixture.cache.may_have(&blocks) && fixture.has_problem("too slow"));
    assert_eq!(fixture.cache.read(&blocks).await, None);
    for (fetch_micros, count, is_disk_better) in [(2_000, 100, false), (50_000, 24, true)] {
        for _ in 0..count {
            fixture.cache.record_miss(&blocks);
            fixture.clock.advance_micros(fetch_micros);
        }
        assert_eq!(fixture.cache.may_have(&blocks), is_disk_better);
        assert_eq!(fixture.cache.stats().is_healthy, is_disk_better);
    }
}

#[tokio::test]
async fn a_first_read_evicts_idle_data_but_no_model_that_is_loaded_every_few_hours() {
    let fixture = Fixture::new(8 * MIB);
    let [reused, idle, new, next] = [1, 2, 3, 4].map(|seed| Body::new(seed, 3 * MIB));
    fixture.get(&reused).await;
    fixture.clock.advance_micros(HOUR_MICROS);
    fixture.get(&reused).await;
    fixture.get(&idle).await;
    fixture.clock.advance_micros(HOUR_MICROS);
    fixture.scan(&new).await;
    fixture.scan(&next).await;
    let cached = [&reused, &idle, &new, &next].map(|body| fixture.cache.has_body(body.id()));
    assert_eq!(cached, [true, false, true, false]);
}

/// Each file is idle long before its next turn, so plain eviction of idle files would have no hit.
#[tokio::test]
async fn a_slow_cyclic_read_of_more_than_fits_keeps_its_hits() {
    // The cache has space for eight bodies.
    for (count, hits_min) in [(10, 4), (20, 8), (40, 8)] {
        let fixture = Fixture::new(9 * MIB / 4);
        let dataset: Vec<_> = (0..count).map(|seed| Body::new(4 * seed + 1, MIB / 4)).collect();
        for round in 0..5 {
            let mut hits = 0;
            for body in &dataset {
                fixture.clock.advance_micros(11 * MINUTE_MICROS);
                hits += u32::from(fixture.get(body).await == 0);
            }
            assert!(round == 0 || hits >= hits_min, "{hits} of {count} in round {round}");
        }
    }
}

/// No file system has all of its space free, so that share acts like a disk that others have
/// filled.
#[tokio::test]
async fn a_disk_that_fills_up_takes_the_pins_too_although_changes_are_queued() {
    let fixture = Fixture::new(64 * MIB);
    let [pinned, other] = [1, 2].map(|seed| Body::new(seed, MIB));
    fixture.cache.pin("pin", &[pinned.id()]).unwrap();
    fixture.warm(&pinned).await.unwrap();
    fixture.get(&other).await;
    fixture.cache.state.lock().queued_changes += 1;
    fixture.cache.leave_free(100);
    until("the files are deleted", || fixture.files().is_empty());
    assert!(fixture.has_problem("100 % of it must stay free"));
    assert!(fixture.cache.pin("pin", &[pinned.id()]).unwrap_err().contains("not fit"));
    fixture.cache.leave_free(0);
    until("the pin fits again", || fixture.cache.pin("pin", &[pinned.id()]).is_ok());
}

#[tokio::test]
async fn pinned_data_is_neither_evicted_nor_expired_until_it_is_released() {
    let fixture = Fixture::new(8 * MIB);
    let model = Body::new(1, 4 * MIB);
    fixture.cache.pin("one", &[model.id()]).unwrap();
    fixture.cache.pin("two", &[model.id()]).unwrap();
    assert!(fixture.warm(&model).await.unwrap() > 0);
    for seed in [2, 2, 3, 3, 4, 4] {
        fixture.get(&Body::new(seed, 3 * MIB)).await;
    }
    fixture.cache.retain_pins(|name| name == "two");
    fixture.clock.advance_micros(25 * HOUR_MICROS);
    let is_alone = || fixture.cache.stats().used_bytes == fixture.cache.stats().pinned_bytes;
    until("only the pin remains", is_alone);
    assert!(fixture.cache.has_body(model.id()));
    fixture.cache.pin("two", &[]).unwrap();
    until("the released data expires", || fixture.files().is_empty());
}

#[tokio::test]
async fn a_pin_that_does_not_fit_is_refused_and_keeps_what_it_had() {
    let fixture = Fixture::new(8 * MIB);
    let [old, new] = [1, 2].map(|seed| Body::new(seed, 5 * MIB));
    fixture.cache.pin("pin", &[old.id()]).unwrap();
    fixture.warm(&old).await.unwrap();
    assert!(fixture.cache.pin("pin", &[old.id(), new.id()]).unwrap_err().contains("not fit"));
    assert!(fixture.cache.prepare_for(&[new.id()]).is_err());
    let _ = fixture.warm(&new).await;
    assert!(!fixture.cache.has_body(new.id()) && fixture.cache.stats().used_bytes <= 8 * MIB);
    assert_eq!(fixture.warm(&old).await, Ok(0));
    fixture.cache.pin("pin", &[new.id()]).unwrap();
    fixture.warm(&new).await.unwrap();
    assert!(fixture.cache.has_body(new.id()) && !fixture.cache.has_body(old.id()));
}

#[tokio::test]
async fn nothing_expires_after_a_restart_until_the_pins_are_known() {
    let fixture = Fixture::new(8 * MIB);
    let [pinned, other] = [1, 2].map(|seed| Body::new(seed, MIB));
    fixture.warm(&pinned).await.unwrap();
    fixture.warm(&other).await.unwrap();
    let Fixture { cache, clock, directory } = fixture;
    drop(cache);
    clock.advance_micros(25 * HOUR_MICROS);
    let fixture = Fixture::start(directory, clock, 8 * MIB);
    until("the cache opens", || fixture.cache.stats().is_healthy);
    assert!(fixture.cache.has_body(other.id()));
    fixture.cache.pin("pin", &[pinned.id()]).unwrap();
    fixture.cache.resume_eviction();
    until("the other file expires", || !fixture.cache.has_body(other.id()));
    assert_eq!(fixture.warm(&pinned).await, Ok(0));
}

#[tokio::test]
async fn warming_repairs_corrupt_and_deleted_files() {
    let fixture = Fixture::new(64 * MIB);
    let model = Body::new(2, 9 * MIB + 1);
    fixture.cache.pin("pin", &[model.id()]).unwrap();
    fixture.warm(&model).await.unwrap();
    let path = fixture.files().remove(0);
    fs::OpenOptions::new().write(true).open(&path).unwrap().write_all_at(b"wrong", 9).unwrap();
    assert_eq!(fixture.warm(&model).await, Ok(1));
    fs::remove_file(path).unwrap();
    until("the deletion is noticed", || !fixture.cache.has_body(model.id()));
    fixture.warm(&model).await.unwrap();
    assert_eq!(fixture.get(&model).await, 0);
    assert_eq!(fixture.cache.stats().used_bytes, fixture.cache.stats().pinned_bytes);
}

#[tokio::test]
async fn warming_counts_what_it_adds_to_a_sparse_file_after_a_restart() {
    let fixture = Fixture::new(64 * MIB);
    let model = Body::new(1, 4 * MIB);
    fixture.get_range(&model, 0..1).await;
    let fixture = fixture.restart(64 * MIB);
    for (blocks, payloads) in model.stripes(&(0..model.geometry.size)) {
        fixture.cache.store(&blocks, &payloads).await.unwrap();
    }
    assert!(fixture.cache.has_body(model.id()));
    assert!(fixture.cache.stats().used_bytes >= model.geometry.size);
}

#[tokio::test]
async fn warming_is_not_dropped_when_the_queue_is_full_and_reports_a_hung_disk() {
    let directory = Arc::new(TempDir::new().unwrap());
    let clock = ManualClock::at(1);
    let path = directory.path().into();
    let config =
        DiskCacheConfig { directory: path, capacity_bytes: 8 * MIB, expiry: Duration::MAX };
    let cache = DiskCache::start(config, 0, Arc::new(clock.clone())).unwrap();
    cache.leave_free(0);
    let fixture = Fixture { cache, clock, directory }.scanned();
    let model = Body::new(2, MIB);
    assert!(fixture.get(&model).await > 0 && fixture.cache.stats().written_bytes == 0);
    fixture.warm(&model).await.unwrap();
    assert_eq!(fixture.get(&model).await, 0);
    hang_first_file(&fixture, &model).await;
    let wait = async { fixture.clock.advance_micros(HOUR_MICROS) };
    let (outcome, ()) = tokio::join!(biased; fixture.warm(&model), wait);
    assert!(outcome.unwrap_err().contains("does not respond"));
}

#[test]
fn the_number_of_files_is_limited() {
    let mut index = CacheIndex::new(1 << 30);
    let mut ids = (0..).map(CacheFileId);
    while let Some(id) = ids.next().filter(|id| index.has_space(*id, 4096)) {
        index.insert(id, IndexedFile { bytes: 4096, ..IndexedFile::default() });
    }
    assert_eq!(index.file_count(), 1 << 16);
    assert!(CacheIndex::new(10 << 40).files_max < 6_000_000);
}

/// INV-CACHE-3: damaged files cause only misses, and the cache recovers within its size.
#[tokio::test]
async fn seeded_damage_never_yields_a_wrong_byte() {
    let capacity = 12 * MIB;
    let fixture = Fixture::new(capacity);
    let random = SeededRandom::new(1);
    let below = |limit: u64| random.next_u64() % limit;
    let bodies: Vec<_> = (0..10).map(|seed| Body::new(seed, 1 + below(3 * MIB))).collect();
    for _ in 0..400 {
        let body = &bodies[below(10) as usize];
        let start = below(body.geometry.size) * below(2);
        fixture.get_range(body, start..body.geometry.size).await;
        assert!(fixture.cache.stats().used_bytes <= capacity);
        let files = fixture.files();
        let pick = || files.get(below(files.len().max(1) as u64) as usize);
        let Some((path, other)) = pick().zip(pick()) else { continue };
        // An eviction may delete either file meanwhile.
        let Ok(file) = fs::OpenOptions::new().write(true).open(path) else { continue };
        let offset = below(file.metadata().unwrap().size().max(1));
        let _ = match below(10) {
            0 => file.write_all_at(&[below(256) as u8], offset),
            1 => file.set_len(offset),
            2 => fs::remove_file(path),
            3 => fs::read(other).and_then(|bytes| file.write_all_at(&bytes, 0)),
            _ => Ok(()),
        };
    }
    let stats = fixture.cache.stats();
    assert!(stats.errors > 0 && stats.hit_bytes > capacity && stats.evicted_bytes > 0, "{stats:?}");
    for _ in 0..8 {
        fixture.get(&bodies[0]).await;
    }
    assert_eq!(fixture.get(&bodies[0]).await, 0);
}
