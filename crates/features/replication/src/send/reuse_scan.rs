//! The scan of the feed for unsent deletes, and for the writes that may be the deleted objects
//! under new keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_engine::ChangeFeed;
use holdfast_engine_api::replication::{SendObstacle, VersionChange};
use holdfast_types::{HybridTime, VersionId, limits::CLOCK_SKEW_MICROS_MAX, seam::Clock};
use tokio::sync::OnceCell;

use super::error::{SendError, SendResult};

/// The pause after a scan is this many times as long as the scan.
const PAUSE_FACTOR: u64 = 4;

/// A change that would wait longer for the next scan fails, and the feed retries it later.
const WAIT_MICROS_MAX: u64 = 1_000_000;

/// The only purpose of a search (see `DeleteSearch`) is to save a HEAD. A write therefore waits
/// only this long for a search. After a timeout or an error, no search is tried for
/// `QUICK_PAUSE_MICROS`.
const QUICK_WAIT: Duration = Duration::from_millis(200);
const QUICK_PAUSE_MICROS: u64 = 10_000_000;

/// This time is subtracted from the duration of a search before the pause after it is computed.
/// Writes have to wait for that pause, so a quick search should cause none.
const QUICK_MICROS: u64 = 20_000;

/// Writes that a scan keeps in memory.
const WRITES_MAX: usize = 200_000;

/// The scans of one destination's feed, which all of a node's changes share.
#[derive(Default)]
pub(super) struct ReusedKeys {
    scans_begun: AtomicU64,
    last: tokio::sync::Mutex<Arc<ReuseScan>>,
    searches_begun: AtomicU64,
    last_search: tokio::sync::Mutex<DeleteSearch>,
    /// The monotonic time until which no search is tried, because one has timed out or failed.
    slow_until_micros: AtomicU64,
}

/// A scan that reads only the deletes.
#[derive(Default)]
struct DeleteSearch {
    number: u64,
    /// When the pause after this search ends, on the monotonic clock.
    pause_ends_micros: u64,
    /// The hashes of the keys that have an unsent delete.
    keys: BTreeSet<u64>,
}

/// The size and time of an unsent write, the hash of its key, and its version.
pub(super) type WriteRank = (u64, u64, u64, u128);

/// The parts of an unsent write that a scan keeps.
pub(super) struct UnsentWrite {
    bucket: String,
    key: Bytes,
    version: VersionId,
    order: HybridTime,
    /// Whether its key has a later delete.
    pub(super) is_deleted: bool,
    /// The write's ETag, which is read once for all deletes that are compared with it
    /// (`early_delete`).
    pub(super) etag: OnceCell<Option<String>>,
}

impl UnsentWrite {
    pub(super) fn to_change(&self) -> VersionChange {
        VersionChange {
            bucket: self.bucket.clone(),
            key: self.key.clone(),
            version: self.version,
            order: self.order,
            ..VersionChange::default()
        }
    }
}

#[derive(Default)]
pub(super) struct ReuseScan {
    number: u64,
    pub(super) began_micros: u64,
    /// When the pause after this scan ends, on the monotonic clock.
    pause_ends_micros: u64,
    /// The key's hash and the time of each unsent delete.
    deletes: BTreeSet<(u64, u64)>,
    /// The time of the oldest unsent write, leaving out writes of reused keys (see `reused_keys`)
    /// and writes that cannot be sent.
    pub(super) oldest_write_micros: Option<u64>,
    pub(super) writes: BTreeMap<WriteRank, UnsentWrite>,
    /// The writes that were deleted before they were sent, by object size. Each pair has the time
    /// of the write and the time of the delete.
    gaps: BTreeMap<u64, Vec<(u64, u64)>>,
    /// The sizes of the writes whose versions were found to be gone during the scan. The scan may
    /// have missed the writes of their new keys.
    moved_sizes: BTreeSet<u64>,
}

impl ReusedKeys {
    /// Whether a search shows within [`QUICK_WAIT`] that the key of `change` has no unsent delete
    /// from before this call.
    pub(super) async fn rules_out(
        self: &Arc<Self>,
        feed: Arc<ChangeFeed>,
        clock: &Arc<dyn Clock>,
        id: &str,
        change: &VersionChange,
    ) -> bool {
        if clock.monotonic_micros() < self.slow_until_micros.load(SeqCst) {
            return false;
        }
        // A slow search is not cancelled, because the first one also makes the later ones cheap.
        let searching = self.clone().has_delete(feed, clock.clone(), id.into(), key_hash(change));
        let found = tokio::time::timeout(QUICK_WAIT, tokio::spawn(searching)).await;
        if let Ok(Ok(Ok(is_reused))) = found {
            return !is_reused;
        }
        self.slow_until_micros.store(clock.monotonic_micros() + QUICK_PAUSE_MICROS, SeqCst);
        false
    }

    /// Concurrent callers share a search, which begins after their calls.
    async fn has_delete(
        self: Arc<Self>,
        feed: Arc<ChangeFeed>,
        clock: Arc<dyn Clock>,
        id: String,
        key: u64,
    ) -> SendResult<bool> {
        let outdated = self.searches_begun.load(SeqCst);
        let mut last = self.last_search.lock().await;
        if last.number <= outdated {
            let pause = last.pause_ends_micros.saturating_sub(clock.monotonic_micros());
            if pause > 0 {
                tokio::time::sleep(Duration::from_micros(pause)).await;
            }
            let number = self.searches_begun.fetch_add(1, SeqCst) + 1;
            let start = clock.monotonic_micros();
            let mut keys = BTreeSet::new();
            feed.visit_deletes(&id, &mut |change| keys.extend([key_hash(&change)])).await?;
            let end = clock.monotonic_micros();
            let pause_ends_micros = end + (end - start).saturating_sub(QUICK_MICROS) * PAUSE_FACTOR;
            *last = DeleteSearch { number, pause_ends_micros, keys };
        }
        Ok(last.keys.contains(&key))
    }

    /// Returns a scan that includes all deletes before `order`. If scans are slow, it need only
    /// include the deletes before `change`.
    pub(super) async fn scan_for(
        &self,
        feed: &ChangeFeed,
        clock: &dyn Clock,
        id: &str,
        change: &VersionChange,
        order: HybridTime,
    ) -> SendResult<Arc<ReuseScan>> {
        let outdated = self.scans_begun.load(SeqCst);
        let mut last = self.last.lock().await;
        let now = clock.monotonic_micros();
        let pause = last.pause_ends_micros.saturating_sub(now);
        let is_slow = pause > WAIT_MICROS_MAX;
        let changed = change.time_micros;
        let needed = if is_slow { changed } else { changed.max(order.micros()) };
        let is_recent = now < last.pause_ends_micros + WAIT_MICROS_MAX;
        if last.number > outdated
            || (is_recent && needed + CLOCK_SKEW_MICROS_MAX < last.began_micros)
        {
            return Ok(Arc::clone(&last));
        }
        if is_slow {
            return Err(SendError::KeyReused);
        }
        tokio::time::sleep(Duration::from_micros(pause)).await;
        let number = self.scans_begun.fetch_add(1, SeqCst) + 1;
        let start = clock.monotonic_micros();
        let scan = ReuseScan::read(feed, id, clock.wall_micros()).await?;
        let end = clock.monotonic_micros();
        let pause_ends_micros = end + (end - start) * PAUSE_FACTOR;
        *last = Arc::new(ReuseScan { number, pause_ends_micros, ..scan });
        Ok(Arc::clone(&last))
    }
}

impl ReuseScan {
    async fn read(feed: &ChangeFeed, id: &str, began_micros: u64) -> SendResult<Self> {
        let mut scan = Self { began_micros, ..Self::default() };
        let mut add_delete = |change: VersionChange| {
            scan.deletes.insert((key_hash(&change), change.time_micros));
        };
        feed.visit_deletes(id, &mut add_delete).await?;
        if !scan.deletes.is_empty() {
            feed.visit_waiting(id, &mut |change| scan.add_write(change)).await?;
            scan.gaps.values_mut().for_each(|gaps| gaps.sort_unstable());
        }
        Ok(scan)
    }

    fn add_write(&mut self, change: VersionChange) {
        if change.is_delete() {
            return;
        }
        let hash = key_hash(&change);
        let VersionChange { bucket, key, version, order, size, time_micros: time, .. } = change;
        let deleted = self.delete_after(hash, time);
        if let Some(deleted) = deleted {
            self.gaps.entry(size).or_default().push((time, deleted));
        }
        if change.gone_micros > 0 {
            self.moved_sizes.extend((change.gone_micros >= self.began_micros).then_some(size));
            return;
        }
        if self.delete_after(hash, 0).is_none() && change.obstacle != SendObstacle::Unsendable {
            self.oldest_write_micros = Some(self.oldest_write_micros.unwrap_or(time).min(time));
        }
        if self.writes.len() < WRITES_MAX {
            let is_deleted = deleted.is_some();
            let write =
                UnsentWrite { bucket, key, version, order, is_deleted, etag: OnceCell::new() };
            self.writes.insert((size, time, hash, version.0), write);
        }
    }

    pub(super) fn has_all_writes_of(&self, size: u64) -> bool {
        self.writes.len() < WRITES_MAX && !self.moved_sizes.contains(&size)
    }

    /// For an object that was renamed at or before the time `micros`, the latest time at which it
    /// may have been renamed again.
    pub(super) fn last_rename(&self, size: u64, micros: u64) -> u64 {
        let gaps = self.gaps.get(&size).into_iter().flatten();
        gaps.fold(
            micros,
            |end, &(written, deleted)| if written <= end { end.max(deleted) } else { end },
        )
    }

    pub(super) fn delete_after(&self, key: u64, micros: u64) -> Option<u64> {
        self.deletes.range((key, micros + 1)..=(key, u64::MAX)).next().map(|(_, time)| *time)
    }
}

pub(super) fn key_hash(change: &VersionChange) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&change.bucket, &change.key).hash(&mut hasher);
    hasher.finish()
}
