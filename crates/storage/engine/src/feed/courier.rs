//! [`Courier`]: delivers the feed's records (batches of events) that this process has just stored
//! and still has in memory. It makes one attempt for each. The records that it drops or fails to
//! deliver are left to `sweeper`, which reads them from the drives.

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use holdfast_engine_api::{
    StoreError,
    events::{Event, EventSink},
};
use holdfast_jobs::WorkerRunner;
use holdfast_types::SetIndex;

use crate::{
    background::{EVENT_DELIVERY, detach_restarting},
    set::sets::Sets,
};

use super::{
    claims::while_claimed,
    format::{RecordName, decode_events, encode_events},
    lanes::BatchLanes,
    records::{FeedRecord, RECORDS_AT_ONCE, all_of, remove, remove_all, store},
};

/// Records of at least this age are delivered by the sweeper.
pub(super) const DUE_MICROS: u64 = 10_000_000;

/// The courier does not begin to deliver a record older than this, so that a slow delivery has
/// claimed the record (see `claims`) before a sweeper takes it: `FRESH_MICROS` + `CLAIMED_MICROS` <
/// `DUE_MICROS`.
const FRESH_MICROS: u64 = DUE_MICROS / 2;

/// The most bytes that wait in memory for one target. The batch that is being delivered does not
/// count, and can be just as large.
const QUEUE_BYTES_MAX: usize = 4 << 20;

/// The memory that a record takes in addition to its events.
const RECORD_OVERHEAD_BYTES: usize = 256;

/// The pause after a target accepted no event, so that a dead target is not tried for every write.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);

/// Delivered records are deleted together this often, so that they share messages and flushes.
const REMOVE_EVERY: Duration = Duration::from_millis(250);

pub(super) struct Courier {
    sets: Weak<Sets>,
    runner: Arc<WorkerRunner>,
    pub(super) sink: OnceLock<Arc<dyn EventSink>>,
    /// The records that wait for delivery, by target, so that no target waits for another.
    lanes: BatchLanes<String, FeedRecord>,
    /// Records that are delivered and wait to be deleted.
    delivered: BatchLanes<SetIndex, RecordName>,
}

impl Courier {
    pub(super) fn new(sets: &Arc<Sets>) -> Self {
        Self {
            sets: Arc::downgrade(sets),
            runner: sets.seams.runner.clone(),
            sink: OnceLock::new(),
            lanes: BatchLanes::new(),
            delivered: BatchLanes::new(),
        }
    }

    /// Queues a stored record for delivery, without waiting.
    pub(super) fn hand_over(self: &Arc<Self>, record: FeedRecord) {
        let Some(sink) = self.sink.get() else { return };
        let target = record.name.target.clone();
        let bytes = record.metadata.len() + RECORD_OVERHEAD_BYTES;
        if self.lanes.push_within(&target, record, bytes, QUEUE_BYTES_MAX) {
            let courier = self.clone();
            let sink = sink.clone();
            let work = move || courier.clone().work_off(sink.clone(), target.clone());
            detach_restarting(&self.runner, EVENT_DELIVERY, work);
        }
    }

    async fn work_off(self: Arc<Self>, sink: Arc<dyn EventSink>, target: String) {
        while let Some(records) = self.lanes.take(&target) {
            let Some(sets) = self.sets.upgrade() else { continue };
            for chunk in records.chunks(RECORDS_AT_ONCE) {
                let since = sets.now_micros().saturating_sub(FRESH_MICROS);
                let fresh = &chunk[chunk.partition_point(|it| it.name.stored_micros < since)..];
                if !fresh.is_empty() && !deliver(&sets, &*sink, &target, fresh, Some(&self)).await {
                    tokio::time::sleep(FAILURE_PAUSE).await;
                }
            }
        }
    }

    /// Queues a delivered record for deletion. Returns false if the record is too old to wait,
    /// because a sweeper could then send its events again.
    fn remove_soon(self: &Arc<Self>, sets: &Sets, record: &FeedRecord) -> bool {
        if record.name.stored_micros < sets.now_micros().saturating_sub(FRESH_MICROS) {
            return false;
        }
        let name = record.name.clone();
        if self.delivered.push_within(&record.set, name, RECORD_OVERHEAD_BYTES, QUEUE_BYTES_MAX) {
            let courier = self.clone();
            let set = record.set;
            detach_restarting(&self.runner, EVENT_DELIVERY, move || {
                courier.clone().remove_delivered(set)
            });
        }
        true
    }

    async fn remove_delivered(self: Arc<Self>, set: SetIndex) {
        while let Some(names) = self.delivered.take(&set) {
            if let Some(sets) = self.sets.upgrade()
                && let Ok(set) = sets.at(set)
                && let Err(error) = remove_all(set, &names).await
            {
                tracing::debug!(%error, "delivered events will be sent again");
            }
            tokio::time::sleep(REMOVE_EVERY).await;
        }
    }
}

/// Sends the events of `records` to their target, and removes the delivered ones from the feed or
/// leaves that to the `courier`. Returns whether any event was delivered.
pub(super) async fn deliver(
    sets: &Sets,
    sink: &dyn EventSink,
    target: &str,
    records: &[FeedRecord],
    courier: Option<&Arc<Courier>>,
) -> bool {
    let send = |records| {
        let sending = Box::pin(send_and_remove(sets, sink, target, records, courier));
        sets.seams.runner.catch_panic(EVENT_DELIVERY, sending)
    };
    let delivery = async {
        if let Ok(has_delivered) = send(records).await {
            return has_delivered;
        }
        // The delivery has panicked. Send the records again one at a time, so that only the record
        // that causes the panic stays in the feed.
        let mut has_delivered = false;
        for record in records.chunks(1) {
            has_delivered |= send(record).await.unwrap_or_default();
        }
        has_delivered
    };
    while_claimed(sets, target, records, delivery).await
}

async fn send_and_remove(
    sets: &Sets,
    sink: &dyn EventSink,
    target: &str,
    records: &[FeedRecord],
    courier: Option<&Arc<Courier>>,
) -> bool {
    let mut events = Vec::new();
    let mut counts = Vec::with_capacity(records.len());
    for record in records {
        let own = decode_events(record.metadata.clone()).unwrap_or_else(|error| {
            tracing::error!(name = ?record.name, %error, "cannot read a record of the feed");
            Vec::new()
        });
        counts.push(own.len());
        events.extend(own);
    }
    let flags = sink.deliver(target, &events).await;
    let mut outcomes = events.into_iter().zip(flags.into_iter().chain(std::iter::repeat(false)));
    let mut writes = Vec::new();
    let mut has_delivered = false;
    for (record, count) in records.iter().zip(counts) {
        let own = outcomes.by_ref().take(count);
        let rest: Vec<Event> = own.filter(|(_, is_done)| !is_done).map(|(it, _)| it).collect();
        if rest.len() == count {
            continue;
        }
        has_delivered = true;
        if !(rest.is_empty() && courier.is_some_and(|it| it.remove_soon(sets, record))) {
            writes.push(reduce(sets, record, rest));
        }
    }
    if let Err(error) = all_of(writes).await {
        tracing::debug!(%error, "delivered events stay in the feed, and will be sent again");
    }
    has_delivered
}

/// Replaces a record by one with the `rest` of its events (INV-FEED-2).
async fn reduce(sets: &Sets, record: &FeedRecord, rest: Vec<Event>) -> Result<(), StoreError> {
    if !rest.is_empty() {
        let name = RecordName { events: rest.len() as u16, ..record.name.clone() };
        let metadata = encode_events(rest).into();
        Box::pin(store(sets, FeedRecord { set: record.set, name, metadata })).await?;
    }
    remove(sets.at(record.set)?, &record.name).await
}
