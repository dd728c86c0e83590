//! [`ChangeLane`]: this node's deliveries to one queue of one destination.
//!
//! A *record* is a register of the feed with a batch of changes. The parent module defines *queue*,
//! *target*, *backlog* and *repair*.
//!
//! A *window* is a limit on the changes in flight. New records and the backlog each have one, so
//! that neither delays the other. Each record is sent by its own task, so that a slow or failing
//! one delays only the deletes after it.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine_api::{
    StoreError,
    replication::{
        ChangeKind, ChangeQueue, ChangeSink, ExpiryGuard, SendObstacle, SendOutcome, VersionChange,
    },
};
use holdfast_types::SetIndex;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    background::REPLICATION_DELIVERY,
    feed::{
        format::RecordName,
        records::{FeedRecord, all_of, remove, replace, store},
    },
    set::sets::Sets,
    task,
};

use super::{
    changes_in,
    delete_barrier::{BarrierPassage, DeleteBarrier},
    format::encode_changes,
    held::{HeldRecords, RecordHold},
    reach::DestinationReach,
};

/// The new changes that may wait in memory, as a multiple of the window. Further ones are left to
/// the backlog.
const WAITING_WINDOWS: usize = 16;

/// New records are left to the backlog for this long after the destination was unavailable.
const OUTAGE_PAUSE_MICROS: u64 = 1_000_000;

/// A failed record waits for a quarter of its age, but at most for this long.
const RETRY_MICROS_MAX: u64 = 30_000_000;

/// The most failed records whose wait is tracked. Further ones are retried in every pass.
const RETRIES_MAX: usize = 65_536;

/// A lane may be dropped after this long without work, because its destination may be gone.
const IDLE_MICROS_MAX: u64 = 600_000_000;

/// The lanes of all targets.
pub(in crate::feed) struct ChangeLanes {
    pub(super) sets: Weak<Sets>,
    pub(super) sink: Arc<dyn ChangeSink>,
    guard: Arc<ExpiryGuard>,
    /// The lanes by target, each with the time of its last use.
    lanes: Mutex<BTreeMap<String, (Arc<ChangeLane>, u64)>>,
}

pub(super) struct ChangeLane {
    sink: Arc<dyn ChangeSink>,
    destination: String,
    pub(super) queue: ChangeQueue,
    pub(super) reach: Arc<DestinationReach>,
    waiting: Arc<Semaphore>,
    pub(super) barrier: DeleteBarrier,
    /// Limits the deletes that wait for earlier writes (see `delete_barrier`).
    waiting_deletes: Semaphore,
    new_window: Arc<Semaphore>,
    pub(super) backlog_window: Arc<Semaphore>,
    /// When the destination was last unavailable, unless it has responded since.
    outage_micros: Mutex<Option<u64>>,
    /// When failed records may be sent again, by ID.
    pub(super) retries: Mutex<BTreeMap<u64, u64>>,
    /// The last known result of [`ChangeSink::unblocked_micros`].
    unblocked_micros: AtomicU64,
    shares: Mutex<BTreeMap<SetIndex, LaneShare>>,
}

/// A lane's state for the records in one set.
#[derive(Clone)]
pub(super) struct LaneShare {
    pub(super) held: Arc<HeldRecords>,
    /// Where the next pass over the backlog starts. It is locked during a pass.
    pub(super) position: Arc<tokio::sync::Mutex<Bytes>>,
    /// Whether a repair has stored records since the start of the last pass.
    pub(super) has_new_repair: Arc<AtomicBool>,
}

/// A record with its changes.
pub(super) struct ChangeRecord {
    pub(super) stored: FeedRecord,
    pub(super) changes: Vec<VersionChange>,
    /// Determines which node sends the record from the backlog, and identifies it in claims (see
    /// `held`).
    pub(super) id: u64,
}

impl ChangeLanes {
    pub(super) fn new(
        sets: &Arc<Sets>,
        sink: Arc<dyn ChangeSink>,
        guard: Arc<ExpiryGuard>,
    ) -> Self {
        Self { sets: Arc::downgrade(sets), sink, guard, lanes: Mutex::default() }
    }

    /// The lane of a target, or `None` if it is a notification target.
    pub(super) fn of(&self, target: &str, now_micros: u64) -> Option<Arc<ChangeLane>> {
        let (queue, destination) = ChangeQueue::of_target(target)?;
        let mut lanes = self.lanes.lock();
        if let Some((lane, used_micros)) = lanes.get_mut(target) {
            *used_micros = now_micros;
            return Some(lane.clone());
        }
        lanes.retain(|_, (lane, used_micros)| {
            Arc::strong_count(lane) > 1 || now_micros < *used_micros + IDLE_MICROS_MAX
        });
        let lane = Arc::new(ChangeLane::new(self, queue, destination));
        lanes.insert(target.to_owned(), (lane.clone(), now_micros));
        Some(lane)
    }

    /// Starts to send a record that this node has just stored, without waiting. Returns `None` if
    /// the record is left to the backlog.
    pub(in crate::feed) fn hand_over(&self, stored: FeedRecord) -> Option<()> {
        let sets = self.sets.upgrade()?;
        let lane = self.of(&stored.name.target, sets.now_micros())?;
        let waiting =
            lane.waiting.clone().try_acquire_many_owned(stored.name.events.into()).ok()?;
        let record = lane.read(stored)?;
        let hold = lane.share(record.stored.set).held.hold(&sets, record.id)?;
        task::detach(async move {
            let permits = record.permits(&lane.new_window).await;
            drop(waiting);
            let outage = *lane.outage_micros.lock();
            if outage.is_none_or(|at| sets.now_micros().abs_diff(at) > OUTAGE_PAUSE_MICROS) {
                Box::pin(lane.deliver(sets, record, hold, permits)).await;
            }
        });
        Some(())
    }
}

impl ChangeRecord {
    pub(super) fn is_repair(&self) -> bool {
        self.changes.iter().any(|change| change.kind == ChangeKind::Repair)
    }

    /// The time of its last delete, or `None` if it contains a write.
    pub(super) fn deleted_micros(&self) -> Option<u64> {
        self.changes.iter().try_fold(0, |last, change| Some(change.deleted_micros()?.max(last)))
    }

    /// The time of the record's last delete, provided that each of its writes has a known
    /// [`SendObstacle`].
    fn passable_micros(&self) -> Option<u64> {
        let is_write = |it: &&VersionChange| it.deleted_micros().is_none();
        let is_stopped = |it: &VersionChange| it.obstacle != SendObstacle::Unknown;
        let last = self.changes.iter().filter_map(VersionChange::deleted_micros).max();
        last.filter(|_| self.changes.iter().filter(is_write).all(is_stopped))
    }

    /// Waits until the window has a slot for each change.
    pub(super) async fn permits(&self, window: &Arc<Semaphore>) -> OwnedSemaphorePermit {
        let permits = window.clone().acquire_many_owned(self.changes.len() as u32).await;
        permits.expect("the semaphore is never closed")
    }
}

impl ChangeLane {
    fn new(lanes: &ChangeLanes, queue: ChangeQueue, destination: &str) -> Self {
        let sink = lanes.sink.clone();
        // The window for new small changes is the largest, because such a change spends most of its
        // time waiting until its replication status can be stored.
        let (new, backlog) = match queue {
            ChangeQueue::Deletes | ChangeQueue::Small => (512, 256),
            ChangeQueue::Large => (4, 4),
        };
        Self {
            reach: Arc::new(DestinationReach::new(sink.clone(), destination)),
            sink,
            destination: destination.to_owned(),
            queue,
            waiting: Arc::new(Semaphore::new(WAITING_WINDOWS * new)),
            barrier: DeleteBarrier::new(destination, lanes.guard.clone()),
            waiting_deletes: Semaphore::new(WAITING_WINDOWS * new),
            new_window: Arc::new(Semaphore::new(new)),
            backlog_window: Arc::new(Semaphore::new(backlog)),
            outage_micros: Mutex::default(),
            retries: Mutex::default(),
            unblocked_micros: AtomicU64::new(0),
            shares: Mutex::default(),
        }
    }

    pub(super) fn target(&self) -> String {
        self.queue.target(&self.destination)
    }

    pub(super) fn share(&self, set: SetIndex) -> LaneShare {
        let new = || LaneShare {
            held: Arc::new(HeldRecords::new(set, self.target(), self.reach.clone())),
            position: Arc::default(),
            has_new_repair: Arc::default(),
        };
        self.shares.lock().entry(set).or_insert_with(new).clone()
    }

    pub(super) fn has_outage(&self) -> bool {
        self.outage_micros.lock().is_some()
    }

    /// Lets failed records be retried once their wait is over, or at once after
    /// `adminctl replicate unblock`.
    pub(super) fn end_waits(&self, now_micros: u64) {
        let unblocked = self.sink.unblocked_micros(&self.destination);
        let is_unchanged = self.unblocked_micros.swap(unblocked, Relaxed) == unblocked;
        // A retry time after this range was set while the clock was ahead, so that wait ends too.
        let pending = now_micros..=now_micros + RETRY_MICROS_MAX;
        self.retries.lock().retain(|_, at| is_unchanged && pending.contains(at));
    }

    pub(super) fn read(&self, stored: FeedRecord) -> Option<ChangeRecord> {
        let changes = changes_in(&stored)
            .inspect_err(|error| tracing::error!(%error, "cannot read a record of the feed"))
            .ok()?;
        let id = match (self.queue, changes.first()) {
            // A repair may queue a large body that is already being sent. Both records get the same
            // ID, so that they are not sent at once. A record that waits at the delete barrier
            // keeps its own ID. With a shared ID, it could block the write that it waits for.
            (ChangeQueue::Large, Some(change @ VersionChange { key, version, .. }))
                if change.deleted_micros().is_none() =>
            {
                xxh3_64_with_seed(key, (version.0 ^ (version.0 >> 64)) as u64)
            }
            _ => stored.name.nonce,
        };
        Some(ChangeRecord { stored, changes, id })
    }

    /// Sends a record's writes, and then its deletes if all earlier writes arrive soon.
    pub(super) async fn deliver(
        self: Arc<Self>,
        sets: Arc<Sets>,
        record: ChangeRecord,
        _hold: RecordHold,
        permits: OwnedSemaphorePermit,
    ) {
        let sending = self.send_writes_then_deletes(sets.clone(), record, permits);
        // After a panic the record stays in the feed.
        let _ = sets.seams.runner.catch_panic(REPLICATION_DELIVERY, sending).await;
    }

    async fn send_writes_then_deletes(
        self: Arc<Self>,
        sets: Arc<Sets>,
        mut record: ChangeRecord,
        permits: OwnedSemaphorePermit,
    ) {
        let window = permits.semaphore().clone();
        if record.deleted_micros().is_none() {
            let Some(rest) = self.send(&sets, record, permits, None).await else { return };
            record = rest;
        } else {
            // Free the slots, because the writes that the deletes wait for may need them.
            drop(permits);
        }
        if let Some(micros) = record.passable_micros()
            && let Ok(_waiting) = self.waiting_deletes.try_acquire_many(record.changes.len() as u32)
            && let Some(passage) = self.barrier.wait(&sets, micros).await
        {
            let permits = record.permits(&window).await;
            self.send(&sets, record, permits, Some(passage)).await;
        }
    }

    /// Sends a record's writes, or its deletes once they have passed the barrier. Returns the
    /// unsent remainder.
    async fn send(
        &self,
        sets: &Sets,
        record: ChangeRecord,
        mut permits: OwnedSemaphorePermit,
        passage: Option<BarrierPassage>,
    ) -> Option<ChangeRecord> {
        let queue = if self.queue == ChangeQueue::Large { self.queue } else { ChangeQueue::Small };
        let mut sends = Vec::with_capacity(record.changes.len());
        for change in &record.changes {
            // Each change frees its slot once it is sent. The last slot is kept until the record is
            // deleted, so that the window also limits the number of delivery tasks.
            let permit = if permits.num_permits() > 1 { permits.split(1) } else { None };
            let is_due = passage.is_some() == change.deleted_micros().is_some();
            let sending = is_due.then(|| match passage {
                Some(BarrierPassage::Early) => {
                    self.sink.send_early(&self.destination, change, queue)
                }
                _ => self.sink.send(&self.destination, change, queue),
            });
            sends.push(async move {
                let _permit = permit;
                Some(sending?.await)
            });
        }
        let outcomes = join_all(sends).await;
        let now = sets.now_micros();
        let outages = [SendOutcome::Unavailable, SendOutcome::Obstructed(SendObstacle::NoSpace)];
        let failures = [SendOutcome::Failed, SendOutcome::Obstructed(SendObstacle::Unsendable)];
        let is_outage = outcomes.iter().flatten().all(|it| outages.contains(it));
        *self.outage_micros.lock() = is_outage.then_some(now);
        if outcomes.iter().flatten().any(|it| failures.contains(it)) {
            let age = now.saturating_sub(record.stored.name.stored_micros);
            let mut retries = self.retries.lock();
            if retries.len() < RETRIES_MAX {
                retries.insert(record.id, now + (age / 4).min(RETRY_MICROS_MAX));
            }
        }
        Box::pin(self.reduce(sets, record, &outcomes)).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "sent changes stay in the feed, and will be sent again");
            None
        })
    }

    /// Removes the sent changes from a record. Unsent changes stay under the record's name. Those
    /// that move to the large queue get new records with the same time (INV-FEED-4).
    async fn reduce(
        &self,
        sets: &Sets,
        ChangeRecord { stored, changes, id }: ChangeRecord,
        outcomes: &[Option<SendOutcome>],
    ) -> Result<Option<ChangeRecord>, StoreError> {
        let mut large = Vec::new();
        let mut rest = Vec::new();
        for (change, outcome) in changes.iter().cloned().zip(outcomes) {
            match outcome {
                Some(SendOutcome::Done) => {}
                Some(SendOutcome::TooLarge) if self.queue != ChangeQueue::Large => {
                    large.push(change);
                }
                // A delete cannot stay in the small queue, which a search for deletes skips. Nor
                // can it move to the queue for deletes: scans read that queue first, and could miss
                // the move. It therefore goes to the large queue.
                Some(SendOutcome::Replaced(correction))
                    if self.queue == ChangeQueue::Small && correction.is_delete() =>
                {
                    large.push((**correction).clone());
                }
                Some(SendOutcome::Replaced(correction)) => rest.push((**correction).clone()),
                Some(SendOutcome::Obstructed(obstacle)) => {
                    rest.push(VersionChange { obstacle: *obstacle, ..change });
                }
                Some(SendOutcome::Failed) => {
                    rest.push(VersionChange { obstacle: SendObstacle::Unknown, ..change });
                }
                _ => rest.push(change),
            }
        }
        if !large.is_empty() {
            let target = (ChangeQueue::Large, self.destination.as_str());
            Box::pin(store_changes(sets, target, stored.name.stored_micros, &large)).await?;
        }
        let set = sets.at(stored.set)?;
        if rest.is_empty() {
            remove(set, &stored.name).await?;
        } else if rest != changes {
            Box::pin(replace(set, &stored.name, encode_changes(&rest).into())).await?;
        }
        Ok((!rest.is_empty()).then_some(ChangeRecord { stored, changes: rest, id }))
    }
}

/// Stores changes in new records. The preferred set for a record is the one in which the newest map
/// places the key of its first change.
pub(super) async fn store_changes(
    sets: &Sets,
    (queue, destination): (ChangeQueue, &str),
    stored_micros: u64,
    changes: &[VersionChange],
) -> Result<(), StoreError> {
    let mut writes = Vec::new();
    for chunk in changes.chunks(queue.record_changes_max()) {
        let events = chunk.len() as u16;
        let name =
            RecordName { target: queue.target(destination), stored_micros, events, nonce: 0 };
        let layout = sets.layout();
        let set = layout.set_for_name(layout.goal(), chunk[0].bucket_id, &chunk[0].key);
        let set = set.expect("a layout has its newest map");
        let record = FeedRecord { set, name, metadata: encode_changes(chunk).into() };
        writes.push(async move { store(sets, record).await.map(drop) });
    }
    all_of(writes).await
}
