//! [`Outbox`]: stores the events of this process' writes.
//!
//! A *lane* is the queue of events for one set and one target. Each lane normally stores one
//! *record*, a register with a batch of events, at a time. The events that arrive meanwhile form
//! the next record, which also waits up to one flush for the events of other writes in flight. An
//! event therefore costs its write about one more flush, which many writes share.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::join_all;
use holdfast_engine_api::{StoreError, error::damaged, replication::ChangeQueue};
use holdfast_macros::dyn_async;
use holdfast_types::{
    Entry, RegisterKey, SetIndex, VersionId, limits,
    sabotage::{Bug, planted},
};
use tokio::{sync::oneshot, time::timeout};

use crate::{
    background::EVENT_DELIVERY,
    set::{
        owed::{EventRecorder, ExpectedEvents},
        sets::Sets,
    },
    task,
};

use super::{
    changes::LanesSlot,
    courier::Courier,
    format::{RecordName, events_of},
    lanes::BatchLanes,
    records::{FeedRecord, store},
};

/// The size limit of a record with several events. A full drive still accepts records up to this
/// size, as it accepts deletes.
const RECORD_BYTES_MAX: usize = limits::INLINE_SHARD_BYTES_MAX as usize;

/// A record waits at most this long for more events, however slow the last flush was.
const FILL_WAIT_MAX: Duration = Duration::from_millis(250);

/// A lane starts its next record after this time even if the last one is not stored yet. Several
/// sets can share a lane (see [`OutboxLane`]), and a set without a quorum must not delay the events
/// of the others for long.
const RECORD_WAIT_MAX: Duration = Duration::from_secs(1);

/// A set and a target. The notifications of a pool share the lane of its first set. Changes for
/// replication use the lane of their object's set. Otherwise, the loss of one set could destroy the
/// only record of an unsent object in another set.
type OutboxLane = (SetIndex, String);

/// An event that is not stored yet. The client's write waits meanwhile, so admission control limits
/// the number of such events.
struct UnstoredEvent {
    /// The set of its object.
    set: SetIndex,
    encoded: Vec<u8>,
    stored: oneshot::Sender<Result<(), StoreError>>,
}

#[derive(Clone)]
pub(super) struct Outbox {
    sets: Weak<Sets>,
    courier: Arc<Courier>,
    changes: LanesSlot,
    lanes: Arc<BatchLanes<OutboxLane, UnstoredEvent>>,
    expected: Arc<ExpectedEvents>,
    /// How long it took to store the last record.
    flush_micros: Arc<AtomicU64>,
}

impl Outbox {
    pub(super) fn new(sets: &Arc<Sets>, courier: Arc<Courier>, changes: LanesSlot) -> Self {
        Self {
            sets: Arc::downgrade(sets),
            courier,
            changes,
            lanes: Arc::new(BatchLanes::new()),
            expected: Arc::default(),
            flush_micros: Arc::default(),
        }
    }

    fn lane_of(&self, set: SetIndex, target: String) -> OutboxLane {
        let first_of_pool = || {
            let sets = self.sets.upgrade()?;
            let layout = sets.layout();
            Some(layout.pools[layout.pool_of(set)?].sets.first()?.index)
        };
        let is_change = ChangeQueue::of_target(&target).is_some();
        (if is_change { set } else { first_of_pool().unwrap_or(set) }, target)
    }

    async fn work_off(self, lane: OutboxLane) {
        while let Some(mut waiting) = self.lanes.take(&lane) {
            let flush = Duration::from_micros(self.flush_micros.load(Relaxed));
            let _ = timeout(flush.min(FILL_WAIT_MAX), self.expected.arrived()).await;
            waiting.append(&mut self.lanes.take_more(&lane));
            let mut storing = Box::pin(self.clone().store_all(lane.1.clone(), waiting));
            if timeout(RECORD_WAIT_MAX, &mut storing).await.is_err() {
                task::detach(storing);
            }
        }
    }

    async fn store_all(self, target: String, events: Vec<UnstoredEvent>) {
        let Some(sets) = self.sets.upgrade() else { return };
        let queue = ChangeQueue::of_target(&target).map(|(queue, _)| queue);
        let events_max = queue.map_or(usize::MAX, ChangeQueue::record_changes_max);
        let batches = batches_of(events, events_max).into_iter();
        let begun = sets.seams.clock.monotonic_micros();
        let storing = join_all(batches.map(|batch| self.store_batch(&sets, &target, batch)));
        // After a panic these writes fail, but the lane must go on for later ones.
        let _ = sets.seams.runner.catch_panic(EVENT_DELIVERY, storing).await;
        self.flush_micros.store(sets.seams.clock.monotonic_micros().saturating_sub(begun), Relaxed);
    }

    fn hand_over(&self, record: FeedRecord) {
        if ChangeQueue::of_target(&record.name.target).is_none() {
            self.courier.hand_over(record);
        } else if let Some(lanes) = self.changes.get() {
            lanes.hand_over(record);
        }
    }

    async fn store_batch(&self, sets: &Sets, target: &str, batch: Vec<UnstoredEvent>) {
        let name = RecordName {
            target: target.to_owned(),
            stored_micros: sets.now_micros(),
            events: batch.len() as u16,
            nonce: 0,
        };
        let encoded: Vec<&[u8]> = batch.iter().map(|event| &event.encoded[..]).collect();
        let record = FeedRecord { set: batch[0].set, name, metadata: encoded.concat().into() };
        let stored = match planted(Bug::EventsNotStored) {
            true => Ok(record),
            false => store(sets, record).await,
        };
        let outcome = stored.map(|record| self.hand_over(record));
        for event in batch {
            // The receiver is gone if the client has disconnected.
            let _ = event.stored.send(outcome.clone());
        }
    }
}

#[dyn_async]
impl EventRecorder for Outbox {
    async fn record(
        &self,
        set: SetIndex,
        register: (&RegisterKey, VersionId),
        entry: &Entry,
    ) -> Result<(), StoreError> {
        let stopped = || StoreError::Internal { message: "the feed has stopped".to_owned() };
        let events = events_of(register, entry).map_err(|error| damaged(register.0, &error))?;
        let mut outcomes = Vec::with_capacity(events.len());
        for (target, encoded) in events {
            let (stored, outcome) = oneshot::channel();
            let lane = self.lane_of(set, target);
            if self.lanes.push(&lane, UnstoredEvent { set, encoded, stored }) {
                task::detach(self.clone().work_off(lane));
            }
            outcomes.push(outcome);
        }
        for outcome in outcomes {
            outcome.await.map_err(|_| stopped())??;
        }
        Ok(())
    }

    fn expected(&self) -> &ExpectedEvents {
        &self.expected
    }
}

/// Splits events, in order, into batches that are filled up to the limits on size and count.
fn batches_of(events: Vec<UnstoredEvent>, events_max: usize) -> Vec<Vec<UnstoredEvent>> {
    let mut batches: Vec<Vec<UnstoredEvent>> = Vec::new();
    let mut bytes = 0;
    for event in events {
        bytes += event.encoded.len();
        match batches.last_mut() {
            Some(batch) if bytes <= RECORD_BYTES_MAX && batch.len() < events_max => {
                batch.push(event);
            }
            _ => {
                bytes = event.encoded.len();
                batches.push(vec![event]);
            }
        }
    }
    batches
}
