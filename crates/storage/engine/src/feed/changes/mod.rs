//! The changes that wait for replication destinations (`docs/internals/protocol/replication.md`,
//! "Changes for replication"). They are stored like events, but all nodes send them at once, record
//! by record.
//!
//! In this module, a *repair* is the replication job that compares a bucket with its destination
//! and queues a change for each difference. A destination has three *queues*, for deletes, small
//! bodies and large bodies, and each queue is a target of the feed. The *backlog* is the records
//! that their writers did not send at once.
//!
//! | module | holds |
//! |---|---|
//! | this one | the interface for senders, repairs and operators |
//! | `drain` | the search for this node's records in a backlog |
//! | `lane` | this node's deliveries to one target |
//! | `delete_barrier` | the delete barrier, at which deletes wait for earlier writes |
//! | `undated` | records from a clock that was ahead |
//! | `held` | the records that this node is delivering, and its claim on them |
//! | `reach` | whether this node is cut off from a destination |
//! | `format` | the stored form of the changes in a record |

mod delete_barrier;
mod drain;
pub(super) mod format;
mod held;
mod lane;
mod reach;
mod undated;

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock, Weak},
};

use futures::future::try_join_all;
use holdfast_engine_api::{
    StoreError,
    error::damaged,
    replication::{
        ChangeBacklog, ChangeQueue, ChangeSink, ExpiryGuard, IgnoredWrites, ReplicaProgress,
        UNDATED_MICROS, VersionChange,
    },
};
use holdfast_macros::dyn_async;
use holdfast_types::{limits::PAGE_KEYS_MAX, view::LossPage};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    set::{Set, sets::Sets},
    task,
};

use self::{
    drain::ChangeSweeper,
    format::{QUEUES, decode_changes},
    lane::{ChangeLanes, store_changes},
};
use super::{
    drop_in,
    format::CLAIM_TIME_BASE,
    records::{FeedRecord, RecordRange},
    sweeper::live_nodes_of,
    waiting_keys::{self, not_sent},
};

/// A status report stops counting the changes of one queue in one set at about this number.
const COUNTED_CHANGES_MAX: u64 = 50_000;

/// A search for the oldest change passes over at most about this many records in each range.
const IGNORED_RECORDS_MAX: usize = 10_000;

/// This node's delivery state for each target, which is set once sending has started.
pub(super) type LanesSlot = Arc<OnceLock<Arc<ChangeLanes>>>;

type ChangeFilter<'a> = dyn Fn(&VersionChange) -> bool + Sync + 'a;

/// The unsent changes of the cluster, and this process' part in sending them.
pub struct ChangeFeed {
    pub(super) sets: Arc<Sets>,
    pub(super) lanes: LanesSlot,
    pub(super) queued: Notify,
    pub(crate) expiry: Arc<ExpiryGuard>,
    /// The destinations whose small queue is known to have no deletes. Releases before 0.4
    /// stored deletes in that queue too.
    pub(super) with_separate_deletes: Mutex<BTreeSet<String>>,
}

impl ChangeFeed {
    /// Starts to send changes. Must be called within a tokio runtime.
    ///
    /// # Panics
    /// When it is called twice.
    pub fn start(&self, sink: Arc<dyn ChangeSink>) {
        let lanes = Arc::new(ChangeLanes::new(&self.sets, sink, self.expiry.clone()));
        assert!(self.lanes.set(lanes.clone()).is_ok(), "the feed is started once");
        if self.sets.seams.local.is_some() {
            self.sets.start_in_every_set(move |set| {
                set.schedule_repair(Box::new(ChangeSweeper::new(lanes.clone(), set.index())));
            });
        }
    }

    /// Sets the source of replication progress. With it, lifecycle rules can delete the versions
    /// that have reached their destinations, and deletes wait for repairs.
    pub fn set_progress(&self, progress: Weak<dyn ReplicaProgress>) {
        self.expiry.progress.get_or_init(|| progress);
    }

    /// See [`ReplicaProgress::repair_horizon`].
    ///
    /// # Errors
    /// When the state of the repairs cannot be read.
    #[dyn_async]
    pub async fn repair_horizon(&self, destination: &str) -> Result<u64, StoreError> {
        self.expiry.repair_horizon(destination).await
    }

    /// The number of nodes that share the sending; at least 1.
    #[must_use]
    pub fn live_nodes(&self) -> usize {
        self.sets.all().iter().flat_map(live_nodes_of).collect::<BTreeSet<_>>().len().max(1)
    }

    /// The number of times that an operator has given up a set, or accepted that a set has lost
    /// writes. Either can lose waiting changes.
    #[must_use]
    pub fn losses(&self) -> usize {
        self.sets.losses()
    }

    /// Stores changes that do not come from a client's write, such as those that a repair has
    /// found.
    ///
    /// # Errors
    /// When a record cannot be stored. Some of the changes may have been stored then.
    #[dyn_async]
    pub async fn enqueue(
        &self,
        destination: &str,
        mut changes: Vec<VersionChange>,
    ) -> Result<(), StoreError> {
        let sets = &self.sets;
        // Deletes are stored last, so that the delete barrier finds the writes that they must wait
        // for.
        for queue in QUEUES.into_iter().rev() {
            let own: Vec<VersionChange> =
                changes.extract_if(.., |it| it.queue() == queue).collect();
            let storing = store_changes(sets, (queue, destination), sets.now_micros(), &own);
            Box::pin(storing).await?;
        }
        self.queued.notify_one();
        Ok(())
    }

    /// Waits until [`Self::enqueue`] has stored changes since this last returned. There is only one
    /// caller, which then has all nodes call [`Self::send_repairs`].
    pub async fn wait_for_queued(&self) {
        self.queued.notified().await;
    }

    /// Starts to send this node's share of the repairs' changes, without waiting for the next pass.
    /// Must be called within a tokio runtime.
    pub fn send_repairs(&self) {
        let Some(lanes) = self.lanes.get() else { return };
        for set in self.sets.all() {
            let mut sweeper = ChangeSweeper::new(lanes.clone(), set.index());
            let sets = self.sets.clone();
            // If this fails, the next regular sweep takes the records, or reports the error.
            task::detach(async move { drop(sweeper.sweep(&sets, true).await) });
        }
    }

    /// A time before which every stored change has been sent (INV-FEED-4). That is the time of the
    /// oldest waiting record, or the start of this call if that is earlier or no record waits. It
    /// is [`UNDATED_MICROS`] while any waiting record was dated in the future (see `undated`).
    ///
    /// # Errors
    /// When a set has no read quorum.
    #[dyn_async]
    pub async fn delivered_before(&self, destination: &str) -> Result<u64, StoreError> {
        self.delivered_before_except(destination, None).await
    }

    /// As [`Self::delivered_before`], but without the changes that are ignored.
    ///
    /// # Errors
    /// When a set has no read quorum.
    #[dyn_async]
    pub async fn delivered_before_except(
        &self,
        destination: &str,
        is_ignored: Option<&ChangeFilter<'_>>,
    ) -> Result<u64, StoreError> {
        let mut before = self.sets.now_micros();
        for queue in scan_order(&self.sets).await? {
            let target = queue.target(destination);
            // `undated` moves records with a future time to the front of the queue. Read the future
            // range before the front, so that a record that moves meanwhile is not missed.
            if self.oldest_in(undated::future_of(&self.sets, &target), None).await?.is_some() {
                return Ok(UNDATED_MICROS);
            }
            let range = RecordRange::of(&target, before);
            before = self.oldest_in(range, is_ignored).await?.unwrap_or(before);
        }
        Ok(before)
    }

    /// As [`Self::delivered_before`], but without deletes.
    ///
    /// # Errors
    /// When a set has no read quorum.
    #[dyn_async]
    pub async fn written_before(&self, destination: &str) -> Result<u64, StoreError> {
        self.written_before_except(destination, &IgnoredWrites::default()).await
    }

    /// As [`Self::written_before`], but without the `ignored` writes.
    ///
    /// # Errors
    /// When a set has no read quorum.
    #[dyn_async]
    pub async fn written_before_except(
        &self,
        destination: &str,
        ignored: &IgnoredWrites,
    ) -> Result<u64, StoreError> {
        let start = self.sets.now_micros();
        let span = delete_barrier::unsent_span(&self.sets, destination, ignored).await?;
        Ok(span.oldest_micros.min(start))
    }

    /// Counts the changes that wait for a destination.
    ///
    /// # Errors
    /// When a set has no read quorum.
    #[dyn_async]
    pub async fn backlog(&self, destination: &str) -> Result<ChangeBacklog, StoreError> {
        let counts = self.ranges(destination).into_iter().map(count_in);
        let parts = try_join_all(counts).await?;
        Ok(ChangeBacklog {
            changes: parts.iter().map(|part| part.changes).sum(),
            bytes: parts.iter().map(|part| part.bytes).sum(),
            is_lower_bound: parts.iter().any(|part| part.is_lower_bound),
            oldest_micros: parts.iter().filter_map(|part| part.oldest_micros).min(),
        })
    }

    /// Up to `limit` of the changes that wait for a destination.
    ///
    /// # Errors
    /// When a set has no read quorum.
    #[dyn_async]
    pub async fn waiting(
        &self,
        destination: &str,
        limit: usize,
    ) -> Result<Vec<VersionChange>, StoreError> {
        let mut changes = Vec::new();
        for (set, range) in self.ranges(destination) {
            let mut next = Some(range);
            while let Some(range) = next.filter(|_| changes.len() < limit) {
                let (records, rest) = range.records(set, limit.min(PAGE_KEYS_MAX)).await?;
                next = rest;
                for record in &records {
                    changes.extend(changes_in(record)?);
                }
            }
        }
        changes.truncate(limit);
        Ok(changes)
    }

    /// A page of the keys whose changes wait for these destinations. Pass an empty `marker` for the
    /// first page.
    ///
    /// # Errors
    /// When `marker` is invalid, or a set has no read quorum.
    #[dyn_async]
    pub async fn waiting_keys(&self, ids: &[String], marker: &str) -> Result<LossPage, StoreError> {
        let ranges = ids.iter().flat_map(|destination| self.ranges(destination)).collect();
        waiting_keys::page(ranges, marker, |record| {
            let changes = decode_changes(record)?.into_iter();
            Ok(changes.map(|it| not_sent(it.bucket, &it.key, Some(it.version))).collect())
        })
        .await
    }

    /// Visits the changes that wait for a destination. A change that is waiting during the whole
    /// call is visited at least once.
    ///
    /// # Errors
    /// When a set has no read quorum.
    #[dyn_async]
    pub async fn visit_waiting(
        &self,
        destination: &str,
        visit: &mut (dyn FnMut(VersionChange) + Send),
    ) -> Result<(), StoreError> {
        let queues = scan_order(&self.sets).await?;
        self.visit_queues(destination, queues, u64::MAX, &mut |_, it| visit(it)).await.map(drop)
    }

    /// As [`Self::visit_waiting`], but only for deletes. It normally skips the small queue, so its
    /// cost does not depend on the rate of small writes.
    ///
    /// # Errors
    /// When a set has no read quorum.
    #[dyn_async]
    pub async fn visit_deletes(
        &self,
        destination: &str,
        visit: &mut (dyn FnMut(VersionChange) + Send),
    ) -> Result<(), StoreError> {
        let mut are_separate = true;
        let skips_small = self.with_separate_deletes.lock().contains(destination);
        for queue in scan_order(&self.sets).await? {
            let is_small = queue == ChangeQueue::Small;
            if is_small && skips_small {
                continue;
            }
            let mut visit_delete = |_, change: VersionChange| {
                if change.is_delete() {
                    are_separate &= !is_small;
                    visit(change);
                }
            };
            self.visit_queues(destination, vec![queue], u64::MAX, &mut visit_delete).await?;
        }
        self.with_separate_deletes.lock().extend(are_separate.then(|| destination.to_owned()));
        Ok(())
    }

    /// Visits the oldest waiting changes, each with the time of its record. Returns a time before
    /// which every stored change has been sent or visited (INV-FEED-4).
    ///
    /// # Errors
    /// When a set has no read quorum.
    #[dyn_async]
    pub async fn visit_oldest(
        &self,
        destination: &str,
        visit: &mut (dyn FnMut(u64, VersionChange) + Send),
    ) -> Result<u64, StoreError> {
        let start = self.sets.now_micros();
        let queues = scan_order(&self.sets).await?;
        for queue in QUEUES {
            let future = undated::future_of(&self.sets, &queue.target(destination));
            if self.oldest_in(future, None).await?.is_some() {
                return Ok(UNDATED_MICROS);
            }
        }
        Ok(self.visit_queues(destination, queues, COUNTED_CHANGES_MAX, visit).await?.min(start))
    }

    /// Visits about `limit` changes of each queue in each set. Returns the time of the oldest
    /// record that it has left out, or `u64::MAX`.
    async fn visit_queues(
        &self,
        destination: &str,
        queues: Vec<ChangeQueue>,
        limit: u64,
        visit: &mut (dyn FnMut(u64, VersionChange) + Send),
    ) -> Result<u64, StoreError> {
        let visit = Mutex::new(visit);
        let shared = |micros, change| (visit.lock())(micros, change);
        let mut left_out = u64::MAX;
        for queue in queues {
            let range = RecordRange::of(&queue.target(destination), CLAIM_TIME_BASE);
            let mut visits = Vec::new();
            for set in self.sets.all() {
                visits.push(visit_in((set, range.clone()), limit, &shared));
            }
            left_out = try_join_all(visits).await?.into_iter().flatten().fold(left_out, u64::min);
        }
        Ok(left_out)
    }

    /// The oldest unsent write, for which later deletes normally wait (INV-FEED-5).
    ///
    /// # Errors
    /// When a set has no read quorum.
    #[dyn_async]
    pub async fn oldest_write(
        &self,
        destination: &str,
    ) -> Result<Option<VersionChange>, StoreError> {
        let firsts = self.ranges(destination).into_iter().map(first_write_in);
        Ok(try_join_all(firsts).await?.into_iter().flatten().min_by_key(|it| it.time_micros))
    }

    /// Discards the changes that wait for a destination, and returns about how many.
    ///
    /// # Errors
    /// When a set has no write quorum. Some changes may be gone then.
    #[dyn_async]
    pub async fn drop_backlog(&self, destination: &str) -> Result<u64, StoreError> {
        let mut dropped = 0;
        for (set, range) in self.ranges(destination) {
            dropped += Box::pin(drop_in(set, range)).await?;
        }
        Ok(dropped)
    }

    async fn oldest_in(
        &self,
        range: RecordRange,
        is_ignored: Option<&ChangeFilter<'_>>,
    ) -> Result<Option<u64>, StoreError> {
        let mut firsts = Vec::new();
        for set in self.sets.all() {
            firsts.push(first_time_in(set, range.clone(), is_ignored));
        }
        Ok(try_join_all(firsts).await?.into_iter().flatten().min())
    }

    /// The records of all queues in each set.
    fn ranges(&self, destination: &str) -> Vec<(&Set, RecordRange)> {
        let mut ranges = Vec::new();
        for queue in QUEUES {
            let range = RecordRange::of(&queue.target(destination), CLAIM_TIME_BASE);
            ranges.extend(self.sets.all().iter().map(|set| (set, range.clone())));
        }
        ranges
    }
}

/// The queues to scan in all sets, in an order that misses no record (INV-FEED-4).
async fn scan_order(sets: &Sets) -> Result<Vec<ChangeQueue>, StoreError> {
    // Other nodes may store records in a pool that this node does not know yet.
    Box::pin(sets.read_layout()).await?;
    // A record that moves is stored under its new name before the old one is deleted. Changes move
    // only to the large queue, so that queue is scanned last. With several pools, a second scan
    // finds the records that changed pools during the first.
    let pool_of = |set: Option<&Set>| sets.layout().pool_of(set?.index());
    let scans = if pool_of(sets.all().first()) == pool_of(sets.all().last()) { 1 } else { 2 };
    Ok(QUEUES.into_iter().flat_map(|queue| std::iter::repeat_n(queue, scans)).collect())
}

/// The time of the first record that has a change which is not ignored. After `IGNORED_RECORDS_MAX`
/// ignored records, it returns the time of the next record.
async fn first_time_in(
    set: &Set,
    range: RecordRange,
    is_ignored: Option<&ChangeFilter<'_>>,
) -> Result<Option<u64>, StoreError> {
    let Some(is_ignored) = is_ignored else {
        return Ok(range.first(set).await?.map(|name| name.stored_micros));
    };
    let mut ignored = 0;
    let mut next = Some(range);
    while let Some(range) = next {
        let (records, rest) = range.peek(set, PAGE_KEYS_MAX).await?;
        next = rest;
        for record in &records {
            if ignored == IGNORED_RECORDS_MAX || !changes_in(record)?.iter().all(is_ignored) {
                return Ok(Some(record.name.stored_micros));
            }
            ignored += 1;
        }
    }
    Ok(None)
}

/// Visits the changes in a range with the times of their records, until about `limit` were
/// visited. Returns the time of the first record that it has left out, if any.
async fn visit_in(
    (set, range): (&Set, RecordRange),
    limit: u64,
    visit: &(dyn Fn(u64, VersionChange) + Sync),
) -> Result<Option<u64>, StoreError> {
    let mut visited = 0;
    let mut next = Some(range);
    while let Some(range) = next {
        let (records, rest) = range.peek(set, PAGE_KEYS_MAX).await?;
        next = rest;
        for record in &records {
            if visited >= limit {
                return Ok(Some(record.name.stored_micros));
            }
            for change in changes_in(record)? {
                visited += 1;
                visit(record.name.stored_micros, change);
            }
        }
    }
    Ok(None)
}

async fn count_in((set, range): (&Set, RecordRange)) -> Result<ChangeBacklog, StoreError> {
    let mut backlog = ChangeBacklog::default();
    let mut next = Some(range);
    while let Some(range) = next.take_if(|_| backlog.changes < COUNTED_CHANGES_MAX) {
        let (records, rest) = range.records(set, PAGE_KEYS_MAX).await?;
        next = rest;
        for record in &records {
            let changes = changes_in(record)?;
            backlog.changes += changes.len() as u64;
            backlog.bytes += changes.iter().map(VersionChange::body_bytes).sum::<u64>();
            if record.name.stored_micros != UNDATED_MICROS {
                backlog.oldest_micros.get_or_insert(record.name.stored_micros);
            }
        }
    }
    Ok(ChangeBacklog { is_lower_bound: next.is_some(), ..backlog })
}

/// Finds the oldest write in a range. Gives up after about `COUNTED_CHANGES_MAX` deletes.
async fn first_write_in(
    (set, range): (&Set, RecordRange),
) -> Result<Option<VersionChange>, StoreError> {
    let mut deletes = 0;
    let mut next = Some(range);
    while let Some(range) = next.take_if(|_| deletes < COUNTED_CHANGES_MAX) {
        let (records, rest) = range.records(set, PAGE_KEYS_MAX).await?;
        next = rest;
        for record in &records {
            for change in changes_in(record)? {
                if change.deleted_micros().is_none() {
                    return Ok(Some(change));
                }
                deletes += 1;
            }
        }
    }
    Ok(None)
}

fn changes_in(record: &FeedRecord) -> Result<Vec<VersionChange>, StoreError> {
    decode_changes(record.metadata.clone()).map_err(|error| damaged(&record.name.key(), &error))
}
