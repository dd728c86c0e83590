//! Shares the cache's size with *whole files*: bodies that another part of the process keeps as
//! plain files. Their blocks are not cached a second time, and they count as warmed.

use twox_hash::XxHash3_128;

use crate::{
    DiskCache,
    layout::CachedBody,
    state::{DiskCacheConfig, Evictable},
};

/// A repair is shown until the next daily check.
const REPAIR_SHOWN_MICROS: u64 = 86_400_000_000;

/// What the owner of the whole files needs in order to decide on an eviction.
#[derive(Clone, Copy, Debug)]
pub struct SharedSpace {
    /// The most that the whole files may take, beside the pinned blocks.
    pub limit_bytes: u64,
    /// Whether the pins are still unknown, so that nothing may be evicted.
    pub awaits_pins: bool,
}

/// The checksum of a block of a whole file.
#[must_use]
#[inline(never)]
pub fn block_checksum(seed: u64, bytes: &[u8]) -> [u8; 16] {
    XxHash3_128::oneshot_with_seed(seed, bytes).to_be_bytes()
}

impl DiskCache {
    /// The settings.
    #[must_use]
    pub fn config(&self) -> DiskCacheConfig {
        self.state.lock().config.clone()
    }

    /// The time by which data ages.
    #[must_use]
    pub fn wall_micros(&self) -> u64 {
        self.state.lock().clock.wall_micros()
    }

    /// Notes whether a body is an intact whole file. If it is, its blocks are deleted.
    pub fn set_whole(&self, body: CachedBody, is_whole: bool) {
        for file in body.files() {
            let mut state = self.state.lock();
            if !is_whole {
                state.index.whole.ids.remove(&file.id);
                continue;
            }
            state.index.whole.ids.insert(file.id);
            if state.index.get(file.id).is_some() {
                state.evict(file.id);
            }
        }
    }

    /// Notes that the whole files have grown by `bytes`, and evicts blocks to make up for it.
    pub fn grow_whole_files(&self, bytes: i64) {
        let mut state = self.state.lock();
        state.index.whole.bytes = state.index.whole.bytes.saturating_add_signed(bytes);
        while bytes > 0 && state.index.is_over_limit() {
            let Some(victim) = state.victim(Evictable::Any) else { break };
            state.evict(victim);
        }
    }

    /// Notes that a whole file of an earlier process is about to be counted. The last measurement
    /// of the disk has taken it for another program's data.
    pub fn expect_whole_file(&self, bytes: u64) {
        let mut state = self.state.lock();
        let limit_bytes = state.index.limit_bytes.saturating_add(bytes);
        state.index.limit_bytes = limit_bytes.min(state.config.capacity_bytes);
    }

    /// The space for whole files, once the bodies in `coming` are whole files too.
    #[must_use]
    pub fn shared_space(&self, coming: &[CachedBody]) -> SharedSpace {
        let coming = coming.iter().flat_map(|body| body.files()).map(|file| file.id).collect();
        let state = self.state.lock();
        let pinned_bytes = state.index.pinned_block_bytes(&coming);
        SharedSpace {
            limit_bytes: state.index.limit_bytes.saturating_sub(pinned_bytes),
            awaits_pins: state.awaits_pins(),
        }
    }

    /// Counts bytes that a client has received from a whole file.
    pub fn record_whole_hit(&self, bytes: u64) {
        self.state.lock().stats.hit_bytes += bytes;
    }

    /// Whether clients are served from the network for now, because the disk is slow.
    #[must_use]
    pub fn is_bypassed(&self) -> bool {
        let state = self.state.lock();
        state.are_reads_paused(state.clock.monotonic_micros())
    }

    /// Notes that a read of a whole file has timed out.
    pub fn record_slow_read(&self) {
        self.state.lock().pause_reads();
    }

    /// Whether a pin has this body.
    #[must_use]
    pub fn is_pinned(&self, body: CachedBody) -> bool {
        body.files().all(|file| self.state.lock().index.is_pinned(file.id))
    }

    /// If blocks have lacked space since the last call, whole files that were last used before the
    /// returned wall time should make way for them.
    #[must_use]
    pub fn take_shortage(&self) -> Option<u64> {
        self.state.lock().index.whole.unwanted_before_micros.take()
    }

    /// If warming [waits for space](Self::make_way_for), calls `evict` with the bytes that it needs
    /// beside the pins, and then ends the wait.
    pub fn answer_warming<T>(&self, evict: impl FnOnce(u64) -> T) -> Option<T> {
        let wanted_bytes = self.state.lock().index.whole.wanted_bytes?;
        let outcome = evict(wanted_bytes);
        self.state.lock().index.whole.wanted_bytes.take_if(|it| *it == wanted_bytes);
        Some(outcome)
    }

    /// Reports `text` as a fault, and keeps it as the [last repair](Self::last_repair).
    pub fn report_repair(&self, text: String) {
        let mut state = self.state.lock();
        let repair = (state.describe(&text), state.clock.monotonic_micros());
        state.index.whole.repair = Some(repair);
        state.report(text);
    }

    /// The last repair of a whole file, if that was within a day.
    #[must_use]
    pub fn last_repair(&self) -> Option<String> {
        let state = self.state.lock();
        let (text, at) = state.index.whole.repair.as_ref()?;
        (state.clock.monotonic_micros() < at + REPAIR_SHOWN_MICROS).then(|| text.clone())
    }

    /// Makes `text` the cache's [problem](Self::problem) for a minute.
    pub fn report_fault(&self, text: String) {
        self.state.lock().report(text);
    }
}
