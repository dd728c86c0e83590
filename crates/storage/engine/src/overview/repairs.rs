//! The repairs that should finish before a node stops.
//!
//! An object that a drive has missed can become unreadable when another node stops. A drive's
//! *backlog* is the number of repairs that it needs. Waiting helps only while the backlog shrinks,
//! so a backlog counts as stalled unless it reaches a new minimum within [`STALL_TIME`]. The wait
//! therefore ends even if some repairs always fail, or clients keep causing new ones.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_drive_api::{
    DriveFacts, DriveReply, DriveRequest, ListPending, PendingItem, PendingKind,
};
use holdfast_types::{DriveId, SetIndex, view::PendingRepairs};
use tokio::time::Instant;

use crate::{
    set::{Set, sets::Sets},
    task,
};

/// A backlog is stalled after this long without a new minimum. That is long enough for the healer
/// to restore the shard of a body of the largest size.
const STALL_TIME: Duration = Duration::from_secs(60);

/// A backlog that was not seen for this long is forgotten, so the drive's next backlog counts as a
/// new one.
const FORGET_TIME: Duration = Duration::from_secs(300);

/// Replaces `FORGET_TIME` once the backlog was seen empty. Under load, a backlog that was empty for
/// a moment reappears within this time, and so counts as the same backlog.
const FORGET_EMPTY_TIME: Duration = Duration::from_secs(10);

/// The counts of the backlogs are cached for this long, because anonymous health checks can trigger
/// the counting.
const CACHE_TIME: Duration = Duration::from_secs(1);

/// The number of records in a page that is read from a drive. A longer backlog is estimated from
/// one page.
const SAMPLE_RECORDS: u32 = 256;

/// The most pages of `SAMPLE_RECORDS` that are searched for a repair that can be done now.
const PAGES_MAX: u32 = 16;

/// The backlogs as this process has seen them.
#[derive(Default)]
pub(super) struct RepairWatch {
    /// The trend of each backlog. The key is the drive and its open count, because a restart causes
    /// a new backlog.
    trends: BTreeMap<(DriveId, u64), Trend>,
    /// The backlogs that were last counted in each set, each with the slot of its drive.
    cached: BTreeMap<SetIndex, Vec<(usize, PendingRepairs)>>,
    cached_until: Option<Instant>,
}

impl RepairWatch {
    /// The backlogs of the other nodes' drives in the sets of `node`.
    pub(super) async fn before_stop(&mut self, sets: &Sets, node: &str) -> Vec<PendingRepairs> {
        if self.cached_until.is_none_or(is_past) {
            self.refresh(sets).await;
        }
        let mut awaited = Vec::new();
        for (index, pending) in &self.cached {
            let drives = &sets.every()[index.get()].drives;
            let is_own = |slot: usize| drives.node_of(slot).name() == node;
            if (0..drives.n().into()).any(is_own) {
                let others = pending.iter().filter(|(slot, _)| !is_own(*slot));
                awaited.extend(others.map(|(_, repairs)| repairs.clone()));
            }
        }
        awaited
    }

    async fn refresh(&mut self, sets: &Sets) {
        let mut counting = Vec::new();
        for set in sets.all() {
            counting.push(async move { (set, count_repairs(set).await) });
        }
        let counted = join_all(counting).await;
        self.trends.retain(|_, trend| !is_past(trend.forgotten_at));
        for trend in self.trends.values_mut() {
            trend.forgotten_at = trend.forgotten_at.min(task::after(FORGET_EMPTY_TIME));
        }
        self.cached.clear();
        for (set, backlogs) in counted {
            for (slot, facts, repairs) in backlogs {
                let trend = self.trends.entry((facts.drive, facts.open_count));
                let trend = trend.or_insert_with(|| Trend::new(repairs));
                trend.note(repairs);
                let stalled = is_past(trend.stalled_at);
                let pending = PendingRepairs { drive: set.drives.address(slot), repairs, stalled };
                self.cached.entry(set.index()).or_default().push((slot, pending));
            }
        }
        self.cached_until = Some(task::after(CACHE_TIME));
    }
}

/// How one backlog has developed.
struct Trend {
    first: u64,
    least: u64,
    stalled_at: Instant,
    forgotten_at: Instant,
}

impl Trend {
    fn new(repairs: u64) -> Self {
        let stalled_at = task::after(STALL_TIME);
        Self { first: repairs, least: repairs, stalled_at, forgotten_at: task::after(FORGET_TIME) }
    }

    fn note(&mut self, repairs: u64) {
        // A jump like this follows a new outage, so the wait starts again. Steady growth cannot
        // keep restarting it, because each restart doubles the threshold.
        if repairs > 2 * self.first + u64::from(SAMPLE_RECORDS) {
            *self = Self::new(repairs);
        }
        if repairs < self.least {
            self.least = repairs;
            self.stalled_at = task::after(STALL_TIME);
        }
        self.forgotten_at = task::after(FORGET_TIME);
    }
}

fn is_past(time: Instant) -> bool {
    task::until(time).is_zero()
}

/// The slot, the facts and the backlog of each drive that has a backlog and can be healed.
async fn count_repairs(set: &Set) -> Vec<(usize, DriveFacts, u64)> {
    let drives = &set.drives;
    let n = usize::from(drives.n());
    let mut online = BTreeMap::new();
    let responsive = (0..n).filter(|slot| !drives.health.is_stuck(*slot));
    let requests = responsive.map(|slot| (slot, DriveRequest::Facts)).collect();
    for (slot, reply) in drives.ask_slots(requests).await {
        if let Ok(DriveReply::Facts(facts)) = reply
            && facts.state.serves()
        {
            online.insert(slot, facts);
        }
    }
    let holders: Vec<(usize, u64)> = online.iter().map(|(slot, it)| (*slot, it.repairs)).collect();
    online.retain(|_, facts| facts.free_bytes > 0);
    let healable: Vec<usize> = online.keys().copied().collect();
    let mut counting = Vec::new();
    for (holder, records) in holders {
        counting.push(count_on_drive(set, holder, records, &healable));
    }
    // Every holder has a record of the same repair, so take the maximum instead of the sum.
    let mut counts = vec![0_u64; n];
    for counted in join_all(counting).await {
        for (count, other) in counts.iter_mut().zip(counted) {
            *count = other.max(*count);
        }
    }
    let backlogs = online.into_iter().map(|(slot, facts)| (slot, facts, counts[slot]));
    backlogs.filter(|(.., repairs)| *repairs > 0).collect()
}

/// Estimates the backlogs of the `healable` drives, by slot, from the drive in slot `holder`. That
/// drive has `records` repair records.
async fn count_on_drive(
    set: &Set,
    holder: usize,
    mut records: u64,
    healable: &[usize],
) -> Vec<u64> {
    let drives = &set.drives;
    let mut counts = vec![0_u64; drives.n().into()];
    let mut after = None;
    for _ in 0..PAGES_MAX {
        let page = list(set, holder, PendingKind::Repairs, after).await;
        for item in &page {
            let Ok(route) = drives.route(&item.key) else { continue };
            for slot in healable {
                counts[*slot] += u64::from(item.missing.has(route.shard_of(*slot)));
            }
        }
        let listed = page.len() as u64;
        if listed < u64::from(SAMPLE_RECORDS) {
            break;
        }
        if counts.iter().any(|count| *count > 0) {
            return counts.iter().map(|count| count * records.max(listed) / listed).collect();
        }
        records = records.saturating_sub(listed);
        after = page.last().map(|item| item.cursor.clone());
    }
    // An interrupted write has no repair records yet, and resolving it may need every drive. Count
    // the unsettled entries too.
    if healable.len() == counts.len() {
        let unsettled = list(set, holder, PendingKind::Unsettled, None).await;
        counts[holder] += unsettled.len() as u64;
    }
    counts
}

/// A page of a drive's pending items; empty if the drive does not reply.
async fn list(set: &Set, slot: usize, kind: PendingKind, after: Option<Bytes>) -> Vec<PendingItem> {
    let age_micros = match kind {
        PendingKind::Unsettled => set.drives.knobs.resolve_after.as_micros() as u64,
        _ => 0,
    };
    let list = ListPending { kind, age_micros, after, limit: SAMPLE_RECORDS };
    match set.drives.ask_slots(vec![(slot, DriveRequest::ListPending(list))]).await.pop() {
        Some((_, Ok(DriveReply::Pending(items)))) => items,
        _ => Vec::new(),
    }
}
