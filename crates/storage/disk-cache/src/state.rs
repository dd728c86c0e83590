//! The state that requests and the cache's threads share. Nothing here does I/O.
//!
//! A *fill* writes blocks to the cache. A *pin* keeps a group of files from eviction and expiry.
//!
//! The index is changed first, and the change is queued for the disk under the same lock. All
//! changes of a file go to the same writer thread, so the disk follows the index in order.

use std::{
    collections::HashMap,
    ops::Range,
    path::PathBuf,
    sync::{Arc, mpsc::Sender},
    time::Duration,
};

use bytes::Bytes;
use holdfast_types::{amount::show_bytes, seam::Clock};
use tokio::sync::oneshot;

use crate::{
    directory::CacheDirectory,
    index::{CacheIndex, IDLE_MICROS, IndexedFile},
    layout::{CacheFile, CacheFileId, SlotFault, StripeBlocks},
    past_files::PastFiles,
    speeds::SourceSpeeds,
    uncached_reads::UncachedReads,
};

/// The share of the file system that a cache leaves free by default. The kubelet evicts pods when
/// less than 10 % of the node's file system, or 15 % of the images', is free.
const DEFAULT_FREE_PERCENT: u8 = 20;

const SECOND_MICROS: u64 = 1_000_000;

/// A fault is reported for this long, and a failed deletion is retried after it.
const FAULT_MICROS: u64 = 60 * SECOND_MICROS;

/// Reads pause for this long when one times out. Fills pause for as long when a write fails.
const PAUSE_MICROS: u64 = 10 * SECOND_MICROS;

/// Background work that makes no progress for this long is reported.
const STALL_MICROS: u64 = 30 * SECOND_MICROS;

/// After a start, eviction and expiry wait at most this long for the pins to be known.
const PINS_WAIT_MICROS: u64 = 600 * SECOND_MICROS;

/// The time of a file's last read is written to the disk at most once in each interval of this
/// length.
const TOUCH_MICROS: u64 = 60 * SECOND_MICROS;

/// Times of reads are not stored while this many changes are queued.
const QUEUED_CHANGES_MAX: usize = 1 << 16;

/// A cache counts as full if its unused space is at most this many bytes or an eighth of its limit,
/// whichever is more. The margin is needed because an eviction frees a whole file.
const FULL_WITHIN_BYTES: u64 = 64 << 20;

/// The settings of a disk cache.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskCacheConfig {
    /// The directory, which may also contain other files.
    pub directory: PathBuf,
    /// The most disk space that the cache takes.
    pub capacity_bytes: u64,
    /// Data that was not read for this long is deleted.
    pub expiry: Duration,
}

/// The metrics of a disk cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskCacheStats {
    /// The configured size, or less if the disk has no space for it.
    pub capacity_bytes: u64,
    /// The disk space of the cache's files, including queued writes and whole files.
    pub used_bytes: u64,
    /// The number of those files.
    pub files: u64,
    /// The space that is reserved for pins.
    pub pinned_bytes: u64,
    /// Bytes that wait to be written.
    pub queued_bytes: u64,
    /// Bytes that were read and verified.
    pub hit_bytes: u64,
    /// Bytes that clients needed from the nodes instead.
    pub miss_bytes: u64,
    /// Bytes that were written.
    pub written_bytes: u64,
    /// Bytes that were not written because the disk was too slow.
    pub dropped_bytes: u64,
    /// Bytes that were evicted or expired.
    pub evicted_bytes: u64,
    /// Calls that failed or were too slow, and reads that found corrupt blocks.
    pub errors: u64,
    /// Whether the directory is open and scanned, and there is no problem to report.
    pub is_healthy: bool,
}

/// Receives the outcome of a change.
pub(crate) type ChangeReply = oneshot::Sender<Result<(), String>>;

/// Why a change has failed.
pub(crate) enum ChangeFault {
    Disk(std::io::Error),
    Slot(SlotFault),
}

/// A change that a writer thread applies to a file.
pub(crate) struct FileChange {
    pub(crate) directory: Arc<CacheDirectory>,
    pub(crate) id: CacheFileId,
    pub(crate) action: FileAction,
    reply: Option<ChangeReply>,
}

pub(crate) enum FileAction {
    /// `missing` has a bit for each block that the index gained with this write, and `growth` is
    /// the space that it gained.
    Write {
        blocks: StripeBlocks,
        payloads: Vec<Bytes>,
        missing: u64,
        growth: u64,
    },
    Verify {
        blocks: StripeBlocks,
    },
    Touch {
        wall_micros: u64,
    },
    Remove {
        bytes: u64,
    },
}

impl FileAction {
    const fn growth(&self) -> i64 {
        match *self {
            Self::Write { growth, .. } => growth as i64,
            Self::Remove { bytes } => -(bytes as i64),
            Self::Verify { .. } | Self::Touch { .. } => 0,
        }
    }
}

/// Which unpinned files a write may evict.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evictable {
    Nothing,
    Idle,
    Any,
}

pub(crate) struct DiskCacheState {
    pub(crate) config: DiskCacheConfig,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) directory: Option<Arc<CacheDirectory>>,
    /// Until the scan of the directory ends, any file may exist, and nothing is written.
    pub(crate) is_scanned: bool,
    /// How many scans have begun.
    pub(crate) scans: u64,
    pub(crate) index: CacheIndex,
    recent: UncachedReads,
    past: PastFiles,
    pub(crate) speeds: SourceSpeeds,
    pub(crate) free_percent: u8,
    writers: Vec<Sender<FileChange>>,
    queue_bytes_max: u64,
    pub(crate) queued_changes: usize,
    /// By how many bytes the queued changes will grow the files on the disk.
    queued_growth: i64,
    /// The blocks that are in the index, but not on the disk yet.
    unwritten: HashMap<CacheFileId, u64>,
    pub(crate) stats: DiskCacheStats,
    /// Why the last round of upkeep failed.
    pub(crate) upkeep_error: Option<String>,
    /// The last fault and its time. This time and those in the following fields are monotonic.
    fault: Option<(String, u64)>,
    pub(crate) upkeep_moved_at: u64,
    queue_moved_at: u64,
    reads_resume_at: u64,
    fills_resume_at: u64,
    pub(crate) evictions_resume_at: u64,
}

impl DiskCacheState {
    pub(crate) fn new(
        config: DiskCacheConfig,
        queue_bytes_max: u64,
        clock: Arc<dyn Clock>,
        writers: Vec<Sender<FileChange>>,
    ) -> Self {
        let index = CacheIndex::new(config.capacity_bytes);
        Self {
            directory: None,
            is_scanned: false,
            scans: 0,
            past: PastFiles::new(index.files_max, clock.monotonic_micros()),
            index,
            speeds: SourceSpeeds::default(),
            free_percent: DEFAULT_FREE_PERCENT,
            recent: UncachedReads::default(),
            writers,
            queue_bytes_max,
            queued_changes: 0,
            queued_growth: 0,
            unwritten: HashMap::new(),
            stats: DiskCacheStats::default(),
            upkeep_error: None,
            fault: None,
            upkeep_moved_at: clock.monotonic_micros(),
            queue_moved_at: 0,
            reads_resume_at: 0,
            fills_resume_at: 0,
            evictions_resume_at: clock.monotonic_micros() + PINS_WAIT_MICROS,
            config,
            clock,
        }
    }

    /// Whether reading these blocks of a file is worth a try.
    pub(crate) fn may_have(&self, id: CacheFileId, blocks: u64) -> bool {
        (self.has_written(id, blocks) || (!self.is_scanned && self.index.get(id).is_none()))
            && self.directory.is_some()
            && !self.are_reads_paused(self.clock.monotonic_micros())
    }

    pub(crate) const fn are_reads_paused(&self, now: u64) -> bool {
        now < self.reads_resume_at || self.speeds.is_bypassed(now)
    }

    /// The space that the files take now, before the queued changes.
    pub(crate) const fn written_bytes(&self) -> u64 {
        self.index.total_bytes().saturating_add_signed(-self.queued_growth)
    }

    /// Whether the index has these blocks of a file, and none of them waits to be written.
    pub(crate) fn has_written(&self, id: CacheFileId, blocks: u64) -> bool {
        let indexed = self.index.get(id).map_or(0, |file| file.blocks);
        indexed & !self.unwritten.get(&id).unwrap_or(&0) & blocks == blocks
    }

    pub(crate) fn awaits_pins(&self) -> bool {
        self.clock.monotonic_micros() < self.evictions_resume_at
    }

    /// Queues a write of the blocks, if some are missing and the cache admits them.
    pub(crate) fn fill(&mut self, blocks: &StripeBlocks, payloads: &[Bytes], wanted: &Range<u64>) {
        let target = blocks.file();
        let (missing, growth) = self.gain(blocks, &target);
        if missing == 0 || !self.is_scanned || self.clock.monotonic_micros() < self.fills_resume_at
        {
            return;
        }
        let evictable = self.evictable_for(&target, wanted);
        if !self.index.has_space(target.id, growth) && self.victim(evictable).is_none() {
            self.index.record_shortage(self.clock.wall_micros(), evictable == Evictable::Any);
            return;
        }
        if self.stats.queued_bytes >= self.queue_bytes_max {
            self.stats.dropped_bytes += u64::from(missing.count_ones()) * blocks.slot_bytes();
            self.report(
                "writes are slower than the network, so some data is not cached yet".into(),
            );
            return;
        }
        self.write(blocks, payloads, evictable, None);
    }

    /// A first read may evict idle files, and a second read that follows soon may evict any.
    fn evictable_for(&self, target: &CacheFile, wanted: &Range<u64>) -> Evictable {
        if target.full_bytes + self.index.pins.bytes > self.index.limit_bytes {
            Evictable::Nothing
        } else if self.recent.is_repeated(target, target.overlap(wanted)) {
            Evictable::Any
        } else if self.past.contains(target.id) {
            Evictable::Nothing
        } else {
            Evictable::Idle
        }
    }

    pub(crate) fn victim(&self, evictable: Evictable) -> Option<CacheFileId> {
        match evictable {
            _ if self.awaits_pins() => None,
            Evictable::Nothing => None,
            Evictable::Idle => self.index.idlest(self.clock.wall_micros()),
            Evictable::Any => self.index.oldest().map(|(_, id)| id),
        }
    }

    /// The bits of the blocks that the index lacks, and the space that they would add.
    fn gain(&self, blocks: &StripeBlocks, target: &CacheFile) -> (u64, u64) {
        let known = self.index.get(target.id).unwrap_or_default();
        let missing = blocks.mask() & !known.blocks;
        let bytes = u64::from(missing.count_ones()) * blocks.slot_bytes();
        (missing, bytes.min(target.full_bytes.saturating_sub(known.bytes)))
    }

    /// Evicts files until the blocks fit, and queues their write. Returns `false` if there is no
    /// space.
    pub(crate) fn write(
        &mut self,
        blocks: &StripeBlocks,
        payloads: &[Bytes],
        evictable: Evictable,
        reply: Option<ChangeReply>,
    ) -> bool {
        let target = blocks.file();
        let id = target.id;
        self.touch(id);
        while !self.index.has_space(id, self.gain(blocks, &target).1) {
            self.index.record_shortage(self.clock.wall_micros(), evictable == Evictable::Any);
            let Some(victim) = self.victim(evictable) else { return false };
            self.past.insert(victim);
            self.evict(victim);
        }
        let (missing, growth) = self.gain(blocks, &target);
        let mut file = self.index.get(id).unwrap_or_default();
        file.blocks |= missing;
        file.bytes += growth;
        file.read_at_micros = self.clock.wall_micros();
        // Only warming waits for a reply.
        file.is_reused |= reply.is_some();
        self.index.insert(id, file);
        *self.unwritten.entry(id).or_default() |= missing;
        self.stats.queued_bytes += blocks.stored_bytes();
        let payloads = payloads.to_vec();
        let action = FileAction::Write { blocks: blocks.clone(), payloads, missing, growth };
        self.enqueue(id, action, reply);
        true
    }

    /// Notes that a client has taken `bytes` that belong in `file`.
    pub(crate) fn record_read(&mut self, file: &CacheFile, bytes: u64) {
        self.touch(file.id);
        if self.index.get(file.id).is_none_or(|known| known.bytes < file.full_bytes) {
            self.recent.record(file, bytes, &self.index, &mut self.past);
        }
    }

    /// Makes a file the last to be evicted.
    pub(crate) fn touch(&mut self, id: CacheFileId) {
        let Some(file) = self.index.get(id) else { return };
        let wall_micros = self.clock.wall_micros();
        let is_reused = file.is_reused || wall_micros >= file.read_at_micros + IDLE_MICROS;
        self.index.insert(id, IndexedFile { read_at_micros: wall_micros, is_reused, ..file });
        if wall_micros / TOUCH_MICROS != file.read_at_micros / TOUCH_MICROS
            && self.queued_changes < QUEUED_CHANGES_MAX
        {
            self.enqueue(id, FileAction::Touch { wall_micros }, None);
        }
    }

    pub(crate) fn evict(&mut self, id: CacheFileId) {
        let bytes = self.index.remove(id).map_or(0, |file| file.bytes);
        self.enqueue(id, FileAction::Remove { bytes }, None);
    }

    /// Forgets the past files that would have expired even if they had been cached.
    pub(crate) fn age_past_files(&mut self) {
        self.past.age(self.clock.monotonic_micros(), self.expiry_micros());
    }

    fn expiry_micros(&self) -> u64 {
        u64::try_from(self.config.expiry.as_micros()).unwrap_or(u64::MAX)
    }

    /// Files that were last read before this wall time have expired.
    pub(crate) fn expiry_cutoff_micros(&self) -> u64 {
        self.clock.wall_micros().saturating_sub(self.expiry_micros())
    }

    pub(crate) fn enqueue(
        &mut self,
        id: CacheFileId,
        action: FileAction,
        reply: Option<ChangeReply>,
    ) {
        let directory = self.directory.clone().expect("only an open cache has files");
        if self.queued_changes == 0 {
            self.queue_moved_at = self.clock.monotonic_micros();
        }
        self.queued_changes += 1;
        self.queued_growth += action.growth();
        let writer = &self.writers[id.0 as usize % self.writers.len()];
        // If the thread has panicked, the queue stalls, and that is reported.
        let _ = writer.send(FileChange { directory, id, action, reply });
    }

    /// Records the outcome of a queued change.
    pub(crate) fn finish(&mut self, change: FileChange, outcome: Result<(), ChangeFault>) {
        let id = change.id;
        self.queued_changes -= 1;
        self.queued_growth -= change.action.growth();
        self.queue_moved_at = self.clock.monotonic_micros();
        if let FileAction::Write { blocks, missing, .. } = &change.action {
            self.stats.queued_bytes -= blocks.stored_bytes();
            let left = self.unwritten.remove(&id).unwrap_or(0) & !missing;
            self.unwritten.extend((left != 0).then_some((id, left)));
        }
        match (&change.action, &outcome) {
            (FileAction::Write { blocks, .. }, Ok(())) => {
                self.stats.written_bytes += blocks.stored_bytes();
            }
            (FileAction::Remove { bytes }, Ok(())) => self.stats.evicted_bytes += bytes,
            (FileAction::Touch { .. } | FileAction::Verify { .. }, Ok(())) => {}
            (action, Err(_)) => self.undo(id, action),
        }
        let outcome = outcome.map_err(|fault| self.record_fault(&fault));
        if let Some(reply) = change.reply {
            // The caller may have stopped waiting.
            let _ = reply.send(outcome);
        }
    }

    /// Reports a fault, unless it is only a missing block, and returns its description.
    pub(crate) fn record_fault(&mut self, fault: &ChangeFault) -> String {
        let text = match fault {
            ChangeFault::Slot(SlotFault::Empty) => return "a block is missing".to_owned(),
            ChangeFault::Slot(SlotFault::Corrupt) => {
                "a corrupt block was fetched again; replace the disk if this recurs".to_owned()
            }
            ChangeFault::Disk(error) => format!("cannot access a file: {error}; check the disk"),
        };
        self.record_error(text.clone());
        text
    }

    /// Corrects the index after a change has failed.
    fn undo(&mut self, id: CacheFileId, action: &FileAction) {
        match *action {
            FileAction::Verify { ref blocks } => self.index.forget_blocks(id, blocks.mask()),
            FileAction::Write { missing, .. } => {
                self.index.forget_blocks(id, missing);
                self.fills_resume_at = self.clock.monotonic_micros() + PAUSE_MICROS;
            }
            // Without a directory, the index must stay empty. The next scan finds the file.
            FileAction::Remove { bytes }
                if self.directory.is_some() && self.index.get(id).is_none() =>
            {
                // The file still takes its space, and expires again soon.
                let read_at_micros = self.expiry_cutoff_micros() + FAULT_MICROS;
                self.index
                    .insert(id, IndexedFile { bytes, read_at_micros, ..IndexedFile::default() });
            }
            FileAction::Remove { .. } | FileAction::Touch { .. } => {}
        }
    }

    pub(crate) fn pause_reads(&mut self) {
        self.reads_resume_at = self.clock.monotonic_micros() + PAUSE_MICROS;
        self.record_error("reads are too slow, so the nodes are used; check the disk".into());
    }

    pub(crate) fn record_error(&mut self, text: String) {
        self.stats.errors += 1;
        self.report(text);
    }

    pub(crate) fn report(&mut self, text: String) {
        self.fault = Some((text, self.clock.monotonic_micros()));
    }

    /// Adds the directory to the text of a problem.
    pub(crate) fn describe(&self, problem: &str) -> String {
        format!("disk cache in {}: {problem}", self.config.directory.display())
    }

    /// What keeps the cache from working at all.
    pub(crate) fn obstacle(&self) -> Option<String> {
        let now = self.clock.monotonic_micros();
        let is_stalled = now > self.upkeep_moved_at + STALL_MICROS
            || (self.queued_changes > 0 && now > self.queue_moved_at + STALL_MICROS);
        let stall = is_stalled.then(|| "the disk does not respond; check it".to_owned());
        self.upkeep_error.clone().or(stall)
    }

    /// Fails if a queued change would probably not be applied.
    pub(crate) fn check_queue(&self) -> Result<(), String> {
        self.obstacle().map_or(Ok(()), |obstacle| Err(self.describe(&obstacle)))
    }

    /// What keeps the cache from working as configured.
    pub(crate) fn problem(&self) -> Option<String> {
        let now = self.clock.monotonic_micros();
        let limit = self.index.limit_bytes;
        if let Some(obstacle) = self.obstacle() {
            return Some(obstacle);
        }
        let unused = limit.saturating_sub(self.index.total_bytes());
        if limit < self.config.capacity_bytes && unused <= FULL_WITHIN_BYTES.max(limit / 8) {
            return Some(format!(
                "the disk is too full for {}, because {} % of it must stay free; free some space, \
                 or lower HOLDFAST_CACHE_SIZE or HOLDFAST_CACHE_MIN_FREE",
                show_bytes(self.config.capacity_bytes),
                self.free_percent
            ));
        }
        let fault = self.fault.as_ref().filter(|(_, at)| now < at + FAULT_MICROS);
        self.speeds.problem(now).or_else(|| fault.map(|(text, _)| text.clone()))
    }
}
