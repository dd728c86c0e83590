//! The delete barrier, [`DeleteBarrier`]: a delete is normally sent to a replication destination
//! only after all earlier writes have arrived there (INV-FEED-5).
//!
//! A rename is a write of the new key and a delete of the old one, in any two sets. Without the
//! barrier, the destination could have the object under neither key.
//!
//! The new key may itself have been renamed, and so deleted, before its write was sent. The sender
//! then finds no object, and does not know which later write has the content. Any write up to the
//! moment at which the sender noticed the deletion may have it. The time from the write of the new
//! key to that moment is a *gap*. The write of the new key counts as unsent until all writes before
//! the gap's end have arrived.
//!
//! Some writes are not in the feed until a *repair*, a comparison of the bucket with its
//! destination, finds them. Examples are the writes made while a replication rule was disabled. All
//! deletes wait until that repair has ended and its writes have arrived.
//!
//! A write with a [`SendObstacle`] may never arrive, or only after the deletes have made space. If
//! all earlier writes are of that kind, or if one write has found the destination full, the sender
//! decides for each delete whether the delete may be sent before those writes (INV-FEED-9).

use std::{
    cmp::Reverse,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::future::try_join_all;
use holdfast_engine_api::{
    StoreError,
    replication::{ExpiryGuard, IgnoredWrites, SendObstacle},
};
use holdfast_types::{
    limits::CLOCK_SKEW_MICROS_MAX,
    sabotage::{Bug, planted},
};
use parking_lot::Mutex;

use crate::{
    feed::{
        format::CLAIM_TIME_BASE,
        records::{FeedRecord, RecordRange},
    },
    set::{Set, sets::Sets},
};

use super::{changes_in, scan_order};

/// A delete that has waited this long at the barrier requests no further scan. If its last scan
/// does not let it pass, the delete stays in the feed's *backlog*, which `drain` sends later.
const WAIT_MICROS_MAX: u64 = 5_000_000;

/// The pause after a scan, as a multiple of the scan's duration. `next_scan` clamps the result.
const PAUSE_FACTOR: u64 = 4;
const PAUSE_MICROS_MIN: u64 = 100_000;

/// A pass over the backlog reuses a scan for this long after the scan's pause has ended.
const REUSE_MICROS: u64 = 1_000_000;

const PAGE_RECORDS: usize = 256;

/// Scans the feed for one destination's unsent writes. All deletes that wait in the same queue on
/// this node share the scans.
pub(super) struct DeleteBarrier {
    destination: String,
    guard: Arc<ExpiryGuard>,
    scans_begun: AtomicU64,
    scanning: tokio::sync::Mutex<()>,
    last: Mutex<WriteScan>,
}

#[derive(Clone, Copy, Default)]
struct WriteScan {
    number: u64,
    began_micros: u64,
    /// When the pause after this scan ends, on the monotonic clock.
    pause_ends_micros: u64,
    span: UnsentSpan,
}

/// The times of a destination's unsent writes.
#[derive(Clone, Copy, Default)]
pub(super) struct UnsentSpan {
    /// The time of the oldest unsent write; `u64::MAX` if there is none.
    pub(super) oldest_micros: u64,
    /// The time of the oldest unsent write without an obstacle; `u64::MAX` if there is none, or if
    /// the destination is full.
    unobstructed_micros: u64,
    /// An upper bound on the time of the newest unsent write.
    newest_micros: u64,
}

/// How a delete passes the barrier.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BarrierPassage {
    /// All earlier writes have arrived.
    InOrder,
    /// Some earlier writes have not arrived, but obstacles stop all of them, or one write has found
    /// the destination full.
    Early,
}

/// The writes that a scan has found, by the times of their records.
#[derive(Default)]
struct UnsentWrites {
    times: Vec<u64>,
    /// The times of the writes that have an obstacle. `times` leaves them out.
    obstructed: Vec<u64>,
    is_full: bool,
    gaps: Vec<RangeInclusive<u64>>,
}

impl DeleteBarrier {
    pub(super) fn new(destination: &str, guard: Arc<ExpiryGuard>) -> Self {
        Self {
            destination: destination.to_owned(),
            guard,
            scans_begun: AtomicU64::new(0),
            scanning: tokio::sync::Mutex::default(),
            last: Mutex::default(),
        }
    }

    /// Waits a few seconds for the writes before a delete; `None` if the delete must wait longer.
    pub(super) async fn wait(&self, sets: &Sets, deleted_micros: u64) -> Option<BarrierPassage> {
        // A write from before the delete can have a later time, if its node's clock is ahead. The
        // delete therefore also waits for writes up to the maximum clock skew after it.
        let mut horizon = deleted_micros.saturating_add(CLOCK_SKEW_MICROS_MAX);
        let last = *self.last.lock();
        if horizon < last.span.oldest_micros
            && (horizon..=sets.now_micros()).contains(&last.began_micros)
        {
            return Some(BarrierPassage::InOrder);
        }
        let clock = &sets.seams.clock;
        let end = clock.monotonic_micros() + WAIT_MICROS_MAX;
        while clock.monotonic_micros() < end {
            let span = self.next_scan(sets).await.span;
            // This scan began after the delete, so it covers all earlier writes. Lower the horizon,
            // so that the delete does not wait for newer writes that later scans find.
            horizon = horizon.min(span.newest_micros);
            if horizon < span.oldest_micros {
                return Some(BarrierPassage::InOrder);
            }
            if horizon < span.unobstructed_micros {
                return Some(BarrierPassage::Early);
            }
        }
        None
    }

    /// Whether a recent scan has found a write for which a delete in the backlog must wait.
    pub(super) async fn blocks(&self, sets: &Sets, deleted_micros: u64) -> bool {
        let horizon = deleted_micros.saturating_add(CLOCK_SKEW_MICROS_MAX);
        let mut scan = *self.last.lock();
        let is_old = sets.seams.clock.monotonic_micros() > scan.pause_ends_micros + REUSE_MICROS;
        if is_old && scan.span.unobstructed_micros <= horizon {
            scan = self.next_scan(sets).await;
        }
        scan.span.unobstructed_micros <= horizon
    }

    /// Returns a scan that began after this call did. Concurrent callers share one.
    async fn next_scan(&self, sets: &Sets) -> WriteScan {
        let outdated = self.scans_begun.load(SeqCst);
        let _scanning = self.scanning.lock().await;
        let last = *self.last.lock();
        if last.number > outdated {
            return last;
        }
        let clock = &sets.seams.clock;
        let pause = last.pause_ends_micros.saturating_sub(clock.monotonic_micros());
        tokio::time::sleep(Duration::from_micros(pause)).await;
        let number = self.scans_begun.fetch_add(1, SeqCst) + 1;
        let began_micros = sets.now_micros();
        let start = clock.monotonic_micros();
        let found = Box::pin(self.read_span(sets)).await;
        let end = clock.monotonic_micros();
        let (span, pause) = match found {
            Ok(span) => (span, (end - start) * PAUSE_FACTOR),
            Err(error) => {
                tracing::debug!(%error, "deletes wait, because the feed cannot be read");
                (UnsentSpan::UNKNOWN, REUSE_MICROS)
            }
        };
        let scan = WriteScan {
            number,
            began_micros,
            pause_ends_micros: end + pause.clamp(PAUSE_MICROS_MIN, WAIT_MICROS_MAX),
            span,
        };
        *self.last.lock() = scan;
        scan
    }

    /// As [`unsent_span`], but the span starts at 0 while a repair is running or its writes are
    /// unsent.
    async fn read_span(&self, sets: &Sets) -> Result<UnsentSpan, StoreError> {
        let repaired = self.guard.repair_horizon(&self.destination).await?;
        if repaired == u64::MAX {
            return Ok(UnsentSpan::UNKNOWN);
        }
        let mut span = unsent_span(sets, &self.destination, &IgnoredWrites::default()).await?;
        for oldest in [&mut span.oldest_micros, &mut span.unobstructed_micros] {
            *oldest = if *oldest <= repaired { 0 } else { *oldest };
        }
        Ok(span)
    }
}

impl UnsentSpan {
    const UNKNOWN: Self =
        Self { oldest_micros: 0, unobstructed_micros: 0, newest_micros: u64::MAX };
}

/// The times of the unsent writes, leaving out the `ignored` ones.
pub(super) async fn unsent_span(
    sets: &Sets,
    destination: &str,
    ignored: &IgnoredWrites,
) -> Result<UnsentSpan, StoreError> {
    if planted(Bug::DeleteOvertakesWrite) {
        return Ok(UnsentWrites::default().span(&(0..=0)));
    }
    let began_micros = sets.now_micros();
    let mut all = UnsentWrites::default();
    for queue in scan_order(sets).await? {
        let range = RecordRange::of(&queue.target(destination), CLAIM_TIME_BASE);
        let scans = sets.all().iter().map(|set| find_writes_in(set, range.clone(), ignored));
        for found in try_join_all(scans).await? {
            all.times.extend(found.times);
            all.obstructed.extend(found.obstructed);
            all.is_full |= found.is_full;
            all.gaps.extend(found.gaps);
        }
    }
    Ok(all.span(&(began_micros..=sets.now_micros() + CLOCK_SKEW_MICROS_MAX)))
}

/// Reads up to the first page that has a write without an obstacle, or shows that the destination
/// is full. If more pages follow, the newest write is unknown and is given as `u64::MAX`.
async fn find_writes_in(
    set: &Set,
    range: RecordRange,
    ignored: &IgnoredWrites,
) -> Result<UnsentWrites, StoreError> {
    let mut found = UnsentWrites::default();
    let mut next = Some(range);
    while let Some(range) = next.take_if(|_| found.times.is_empty() && !found.is_full) {
        let (records, rest) = range.peek(set, PAGE_RECORDS).await?;
        next = rest;
        for record in &records {
            found.add(record, ignored, set.drives.clock.wall_micros())?;
        }
    }
    found.times.extend(next.map(|_| u64::MAX));
    Ok(found)
}

impl UnsentWrites {
    fn add(
        &mut self,
        record: &FeedRecord,
        ignored: &IgnoredWrites,
        now_micros: u64,
    ) -> Result<(), StoreError> {
        let stored = record.name.stored_micros;
        let time = if stored > now_micros + CLOCK_SKEW_MICROS_MAX { 0 } else { stored };
        let changes = changes_in(record)?;
        let gone = changes.iter().map(|change| change.gone_micros).max().unwrap_or(0);
        let writes = changes
            .iter()
            .filter(|it| it.deleted_micros().is_none() && !ignored.buckets.contains(&it.bucket));
        let obstacles: Vec<_> = writes.map(|it| it.obstacle).collect();
        self.is_full |= obstacles.contains(&SendObstacle::NoSpace);
        if obstacles.contains(&SendObstacle::Unknown) {
            self.times.push(time);
            return Ok(());
        }
        self.obstructed.extend(obstacles.first().map(|_| time));
        if gone > 0 && !ignored.gone {
            let overlapped = self.gaps.pop_if(|last| last.contains(&time));
            let (start, end) = overlapped.map_or((time, time), RangeInclusive::into_inner);
            self.gaps.push(start..=end.max(gone));
        }
        Ok(())
    }

    fn span(mut self, during: &RangeInclusive<u64>) -> UnsentSpan {
        self.gaps.sort_unstable_by_key(|gap| Reverse(*gap.end()));
        let unobstructed_micros = if self.is_full { u64::MAX } else { self.extremes(during).0 };
        self.times.append(&mut self.obstructed);
        let (oldest_micros, newest_micros) = self.extremes(during);
        UnsentSpan { oldest_micros, unobstructed_micros, newest_micros }
    }

    /// The oldest and the newest of `times`, extended to cover each gap that ends at or after the
    /// oldest time.
    fn extremes(&self, during: &RangeInclusive<u64>) -> (u64, u64) {
        let mut oldest = self.times.iter().copied().min().unwrap_or(u64::MAX);
        let mut newest = self.times.iter().copied().max().unwrap_or(0);
        for gap in &self.gaps {
            // A gap that ends `during` the scan counts too: the scan may have missed its writes.
            if *gap.end() >= oldest || during.contains(gap.end()) {
                oldest = oldest.min(*gap.start());
                newest = newest.max(*gap.end());
            }
        }
        (oldest, newest)
    }
}
