//! [`Outbox`]: stores the events of this process' writes.
//!
//! Each set and target has one record on its way at a time. The events that arrive meanwhile make
//! the next one, so a single write waits for one more flush, and many writes share it.

use std::sync::{Arc, Weak};

use futures::future::join_all;
use holdfast_macros::dyn_async;
use holdfast_types::{
    Entry, RegisterKey, SetIndex, VersionId, limits,
    sabotage::{Bug, planted},
};
use tokio::sync::oneshot;

use crate::{
    error::{StoreError, damaged},
    replication::ChangeQueue,
    set::{owed::EventRecorder, sets::Sets},
    task,
};

use super::{
    changes::LanesSlot,
    courier::Courier,
    format::{RecordName, events_of},
    lanes::BatchLanes,
    records::{FeedRecord, store},
};

/// A full drive takes records up to this size as it takes deletes.
const RECORD_BYTES_MAX: usize = limits::INLINE_SHARD_BYTES_MAX as usize;

/// The set of the objects, and the target of their events.
type OutboxLane = (SetIndex, String);

/// An event whose write waits for it to be stored. Admission control bounds their number.
struct UnstoredEvent {
    encoded: Vec<u8>,
    stored: oneshot::Sender<Result<(), StoreError>>,
}

#[derive(Clone)]
pub(super) struct Outbox {
    sets: Weak<Sets>,
    courier: Arc<Courier>,
    changes: LanesSlot,
    lanes: Arc<BatchLanes<OutboxLane, UnstoredEvent>>,
}

impl Outbox {
    pub(super) fn new(sets: &Arc<Sets>, courier: Arc<Courier>, changes: LanesSlot) -> Self {
        Self { sets: Arc::downgrade(sets), courier, changes, lanes: Arc::new(BatchLanes::new()) }
    }

    async fn work_off(self, lane: OutboxLane) {
        while let Some(waiting) = self.lanes.take(&lane) {
            let Some(sets) = self.sets.upgrade() else { continue };
            let queue = ChangeQueue::of_target(&lane.1).map(|(queue, _)| queue);
            let events_max = queue.map_or(usize::MAX, ChangeQueue::record_changes_max);
            let batches = batches_of(waiting, events_max).into_iter();
            join_all(batches.map(|batch| self.store_batch(&sets, &lane, batch))).await;
        }
    }

    fn hand_over(&self, record: FeedRecord) {
        if ChangeQueue::of_target(&record.name.target).is_none() {
            self.courier.hand_over(record);
        } else if let Some(lanes) = self.changes.get() {
            lanes.hand_over(record);
        }
    }

    async fn store_batch(&self, sets: &Sets, lane: &OutboxLane, batch: Vec<UnstoredEvent>) {
        let name = RecordName {
            target: lane.1.clone(),
            stored_micros: sets.now_micros(),
            events: batch.len() as u16,
            nonce: 0,
        };
        let encoded: Vec<&[u8]> = batch.iter().map(|event| &event.encoded[..]).collect();
        let record = FeedRecord { set: lane.0, name, metadata: encoded.concat().into() };
        let stored = match planted(Bug::EventsNotStored) {
            true => Ok(record),
            false => store(sets, record).await,
        };
        let outcome = stored.map(|record| self.hand_over(record));
        for event in batch {
            // A client that hung up does not want to know.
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
        let events = events_of(register, entry).map_err(|error| damaged(register.0, &error))?;
        let mut outcomes = Vec::with_capacity(events.len());
        for (target, encoded) in events {
            let (stored, outcome) = oneshot::channel();
            let lane = (set, target);
            if self.lanes.push(&lane, UnstoredEvent { encoded, stored }) {
                task::detach(self.clone().work_off(lane));
            }
            outcomes.push(outcome);
        }
        for outcome in outcomes {
            let stopped = |_| StoreError::Internal { message: "the feed has stopped".to_owned() };
            outcome.await.map_err(stopped)??;
        }
        Ok(())
    }
}

/// Splits events into as few records as hold them.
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
