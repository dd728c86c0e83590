//! The scan of the feed for unsent deletes, and for the writes that may have their content.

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
use holdfast_engine_api::replication::{ChangeKind, LocalVersion, VersionChange};
use holdfast_types::{limits::CLOCK_SKEW_MICROS_MAX, seam::Clock};

use super::error::{SendError, SendResult};

/// The pause after a scan is this many times as long as the scan.
const PAUSE_FACTOR: u64 = 4;

/// A change that would wait longer for the next scan is left to the backlog.
const WAIT_MICROS_MAX: u64 = 1_000_000;

/// A scan that only saves a HEAD is given up after this time, and then not tried for a while.
const QUICK_WAIT: Duration = Duration::from_millis(200);
const QUICK_PAUSE_MICROS: u64 = 10_000_000;

/// Writes that a scan keeps in memory.
const WRITES_MAX: usize = 200_000;

/// The scans of one destination's feed, which all of a node's changes share.
#[derive(Default)]
pub(super) struct ReusedKeys {
    scans_begun: AtomicU64,
    /// On the monotonic clock.
    slow_until_micros: AtomicU64,
    last: tokio::sync::Mutex<Arc<ReuseScan>>,
}

#[derive(Default)]
pub(super) struct ReuseScan {
    number: u64,
    began_micros: u64,
    /// On the monotonic clock.
    pause_ends_micros: u64,
    /// The key's hash and the time of each unsent delete.
    deletes: BTreeSet<(u64, u64)>,
    /// The oldest unsent write of a key that is not reused.
    pub(super) oldest_write_micros: Option<u64>,
    /// The bucket and key of unsent writes, by size, time and the key's hash.
    pub(super) writes: BTreeMap<(u64, u64, u64), (String, Bytes)>,
    /// By size, the times of each write that was deleted before it was sent, and of that delete.
    gaps: BTreeMap<u64, Vec<(u64, u64)>>,
}

impl ReusedKeys {
    /// Whether a scan shows within [`QUICK_WAIT`] that the key of `change` has no unsent delete.
    pub(super) async fn rules_out(
        &self,
        feed: &ChangeFeed,
        clock: &dyn Clock,
        id: &str,
        change: &VersionChange,
        state: &LocalVersion,
    ) -> bool {
        if clock.monotonic_micros() < self.slow_until_micros.load(SeqCst) {
            return false;
        }
        let scanning = self.scan_for(feed, clock, id, change, state);
        if let Ok(Ok(scan)) = tokio::time::timeout(QUICK_WAIT, scanning).await {
            return scan.delete_after(key_hash(change), 0).is_none();
        }
        self.slow_until_micros.store(clock.monotonic_micros() + QUICK_PAUSE_MICROS, SeqCst);
        false
    }

    /// Returns a scan that includes all deletes before `state`. If scans are slow, it need only
    /// include the deletes before `change`.
    pub(super) async fn scan_for(
        &self,
        feed: &ChangeFeed,
        clock: &dyn Clock,
        id: &str,
        change: &VersionChange,
        state: &LocalVersion,
    ) -> SendResult<Arc<ReuseScan>> {
        let outdated = self.scans_begun.load(SeqCst);
        let mut last = self.last.lock().await;
        let now = clock.monotonic_micros();
        let pause = last.pause_ends_micros.saturating_sub(now);
        let is_slow = pause > WAIT_MICROS_MAX;
        let changed = change.time_micros;
        let needed = if is_slow { changed } else { changed.max(state.order.micros()) };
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
            if is_delete(&change) {
                scan.deletes.insert((key_hash(&change), change.time_micros));
            }
        };
        feed.visit_waiting(id, &mut add_delete).await?;
        if !scan.deletes.is_empty() {
            feed.visit_waiting(id, &mut |change| scan.add_write(change)).await?;
            scan.gaps.values_mut().for_each(|gaps| gaps.sort_unstable());
        }
        Ok(scan)
    }

    fn add_write(&mut self, change: VersionChange) {
        if is_delete(&change) {
            return;
        }
        let key = key_hash(&change);
        let time = change.time_micros;
        if let Some(deleted) = self.delete_after(key, time) {
            self.gaps.entry(change.size).or_default().push((time, deleted));
        } else if change.gone_micros == 0 {
            if self.delete_after(key, 0).is_none() {
                self.oldest_write_micros = Some(self.oldest_write_micros.unwrap_or(time).min(time));
            }
            if change.size > 0 && self.writes.len() < WRITES_MAX {
                self.writes.insert((change.size, time, key), (change.bucket, change.key));
            }
        }
    }

    /// The latest time at which an object that was renamed by `micros` may have been renamed again.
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

fn is_delete(change: &VersionChange) -> bool {
    change.kind == ChangeKind::Removed || change.is_delete_marker
}

pub(super) fn key_hash(change: &VersionChange) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&change.bucket, &change.key).hash(&mut hasher);
    hasher.finish()
}
