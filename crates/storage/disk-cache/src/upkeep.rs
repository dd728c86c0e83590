//! The thread that opens and scans the directory, expires files, and watches the free space.
//!
//! A *fill* writes blocks to the cache. A *pin* keeps a group of files from eviction and expiry.

use std::{
    io,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;

use crate::{
    directory::CacheDirectory,
    index::{CacheIndex, IndexedFile},
    layout::CacheFileId,
    state::DiskCacheState,
};

/// The pause between rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// The pause while more files are to be deleted.
const BATCH_PAUSE: Duration = Duration::from_millis(10);

/// This thread queues deletions only while the queue has fewer changes than this, so that they do
/// not hold up fills.
const BATCH_CHANGES: usize = 256;

/// A round checks the lengths of this many pinned files.
const CHECKED_FILES: usize = 256;

/// A file that is dated more than this far in the future was written under a wrong clock. The scan
/// treats it as expired, because it would otherwise stay for too long.
const CLOCK_SKEW_MICROS_MAX: u64 = 3_600_000_000;

#[derive(Default)]
pub(crate) struct CacheUpkeep {
    /// Whether the configured directory was ever opened. If so, it is not created again when it
    /// disappears, because its disk may be unmounted.
    was_open: bool,
    /// The next subdirectory to scan.
    next_prefix: u16,
    /// The ID from which pinned files are checked next.
    next_checked: u64,
    /// The pauses since the free space was measured. Some file systems free a deleted file's space
    /// late, so a measurement after each batch would evict too much.
    unmeasured: Duration,
    /// False if the limit may be too low, because writes in flight had already taken their space.
    is_limit_exact: bool,
}

impl CacheUpkeep {
    /// Runs until the cache is dropped.
    pub(crate) fn run(mut self, cache: &Weak<Mutex<DiskCacheState>>) {
        while let Some(state) = cache.upgrade() {
            let outcome = self.round(&state);
            let pause = {
                let mut state = state.lock();
                state.upkeep_moved_at = state.clock.monotonic_micros();
                state.stats.errors += u64::from(outcome.is_err());
                state.upkeep_error = outcome.as_ref().err().map(|error| {
                    format!("cannot use it: {error}; check HOLDFAST_CACHE_DIR and its disk")
                });
                outcome.unwrap_or(ROUND_PAUSE)
            };
            drop(state);
            std::thread::sleep(pause);
            self.unmeasured += pause;
        }
    }

    /// Returns the pause before the next round.
    fn round(&mut self, state: &Mutex<DiskCacheState>) -> io::Result<Duration> {
        let directory = self.open(state)?;
        while let Ok(prefix) = u8::try_from(self.next_prefix) {
            scan(state, &directory, prefix)?;
            self.next_prefix += 1;
        }
        self.check_pinned_files(state, &directory)?;
        if self.unmeasured >= ROUND_PAUSE || !state.lock().is_scanned {
            self.measure_space(state, &directory)?;
        }
        let mut state = state.lock();
        state.is_scanned = true;
        state.age_past_files();
        let cutoff = state.expiry_cutoff_micros();
        while !state.awaits_pins() {
            let victim = match state.index.is_over_limit() {
                true => state.index.surplus(self.is_limit_exact),
                false => state.index.oldest().filter(|(at, _)| *at < cutoff).map(|(_, id)| id),
            };
            let Some(victim) = victim else { break };
            if state.queued_changes >= BATCH_CHANGES {
                return Ok(BATCH_PAUSE);
            }
            state.evict(victim);
        }
        Ok(ROUND_PAUSE)
    }

    /// Sets the cache's limit from the disk's free space, also while changes are queued.
    fn measure_space(
        &mut self,
        state: &Mutex<DiskCacheState>,
        directory: &CacheDirectory,
    ) -> io::Result<()> {
        let (free_percent, before, was_writing) = {
            let state = state.lock();
            (state.free_percent, state.written_bytes(), state.stats.queued_bytes > 0)
        };
        let spare_bytes = directory.spare_bytes(free_percent)?;
        let mut state = state.lock();
        let after = state.written_bytes();
        let possible = before.max(after).saturating_add_signed(spare_bytes);
        state.index.limit_bytes = possible.min(state.config.capacity_bytes);
        self.is_limit_exact = !was_writing && state.stats.queued_bytes == 0;
        self.unmeasured = Duration::ZERO;
        Ok(())
    }

    /// Notices pinned files that were deleted or truncated. Otherwise only a read would show that,
    /// and there may be none for weeks.
    fn check_pinned_files(
        &mut self,
        state: &Mutex<DiskCacheState>,
        directory: &CacheDirectory,
    ) -> io::Result<()> {
        let first = CacheFileId(self.next_checked);
        let files: Vec<_> = state.lock().index.pinned(first).take(CHECKED_FILES).collect();
        self.next_checked = files.get(CHECKED_FILES - 1).map_or(0, |(id, _)| id.0);
        for (id, full_bytes) in files {
            let is_full = {
                let state = state.lock();
                let file = state.index.get(id);
                file.is_some_and(|it| it.bytes >= full_bytes && state.has_written(id, it.blocks))
            };
            if is_full && directory.length(id)? < full_bytes {
                // Resetting the size to 0 keeps the file from being checked again while it is being
                // filled.
                let index = &mut state.lock().index;
                if let Some(file) = index.get(id) {
                    index.insert(id, IndexedFile { blocks: 0, bytes: 0, ..file });
                }
            }
        }
        Ok(())
    }

    /// Returns the open directory. If the directory was removed or replaced, this opens it again
    /// with an empty index, and keeps only the pins and the whole files.
    fn open(&mut self, shared: &Mutex<DiskCacheState>) -> io::Result<Arc<CacheDirectory>> {
        let open = shared.lock().directory.clone();
        if let Some(directory) = open.filter(|directory| directory.is_in_place()) {
            return Ok(directory);
        }
        let mut state = shared.lock();
        let config = state.config.clone();
        let mut index = CacheIndex::new(config.capacity_bytes);
        index.pins = std::mem::take(&mut state.index.pins);
        index.whole = std::mem::take(&mut state.index.whole);
        let old_index = std::mem::replace(&mut state.index, index);
        let old_directory = state.directory.take();
        state.is_scanned = false;
        let is_writing = state.queued_changes > 0;
        // Freeing the index and closing the lock may take long.
        drop(state);
        drop((old_index, old_directory));
        if is_writing {
            // The next scan would miss the files of these writes.
            return Err(io::Error::other("it was removed or replaced"));
        }
        let directory = Arc::new(CacheDirectory::open(&config.directory, !self.was_open)?);
        *self = Self { was_open: true, ..Self::default() };
        let mut state = shared.lock();
        state.directory = Some(directory.clone());
        state.scans += 1;
        state.upkeep_error = None;
        Ok(directory)
    }
}

/// Adds the files of one subdirectory to the index.
fn scan(state: &Mutex<DiskCacheState>, directory: &CacheDirectory, prefix: u8) -> io::Result<()> {
    for file in directory.scan(prefix)? {
        let mut state = state.lock();
        let latest = state.clock.wall_micros() + CLOCK_SKEW_MICROS_MAX;
        let read_at_micros = if file.read_at_micros > latest { 0 } else { file.read_at_micros };
        let indexed =
            IndexedFile { blocks: u64::MAX, bytes: file.bytes, read_at_micros, is_reused: false };
        state.index.insert(file.id, indexed);
        state.upkeep_moved_at = state.clock.monotonic_micros();
    }
    Ok(())
}
