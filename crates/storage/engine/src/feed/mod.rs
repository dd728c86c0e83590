//! The feed: events that are stored until their target has them
//! (`docs/internals/protocol/feed.md`).
//!
//! A *target* is the receiver of notifications, such as a webhook, or one queue of a replication
//! destination. A *record* is a register that holds a batch of events for one target.
//!
//! ```text
//! chosen entry --> outbox --record stored--> courier --> target --> record deleted
//!                               `--still there after 10 s--> sweeper --^
//! ```
//!
//! | module | holds |
//! |---|---|
//! | this one | the backlog as operators see and drop it |
//! | `outbox` | the events of concurrent writes, stored as one record |
//! | `courier` | delivery from the writer's memory |
//! | `sweeper` | delivery of what is left in a set |
//! | `changes` | delivery to the destinations of replication |
//! | `unsettled` | writes whose events may not be stored yet |
//! | `waiting_keys` | the keys of a backlog, for an operator who is about to drop it |
//! | `claims` | the claims that keep other nodes from sending records during a slow delivery |
//! | `records` | the records on the drives |
//! | `format` | the stored form of events and of the names of records |
//! | `lanes` | queues that each have one task while they are not empty |

mod changes;
mod claims;
mod courier;
mod format;
mod lanes;
mod outbox;
mod records;
mod sweeper;
mod unsettled;
mod waiting_keys;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::future::try_join_all;
use holdfast_engine_api::{
    StoreError,
    events::{EventSink, TargetBacklog},
    replication::ExpiryGuard,
};
use holdfast_macros::dyn_async;
use holdfast_types::{BucketId, view::LossPage};
use tokio::sync::Notify;

use crate::set::{Set, sets::Sets};

pub use self::changes::ChangeFeed;
pub(crate) use self::records::evacuate;

use self::{
    courier::Courier,
    format::{CLAIM_TIME_BASE, RecordName, decode_events},
    outbox::Outbox,
    records::{RecordRange, remove_all},
    sweeper::{Sweeper, oldest_events},
};

/// A status report stops counting the records of one target in one set at about this number.
const COUNTED_RECORDS_MAX: usize = 20_000;

/// The undelivered events of the cluster, and this process' part in delivering them.
pub struct Feed {
    sets: Arc<Sets>,
    courier: Arc<Courier>,
    changes: Arc<ChangeFeed>,
}

impl Feed {
    /// Creates the feed, which from now on stores the events of writes to `sets`.
    pub(crate) fn new(sets: Arc<Sets>) -> Self {
        let courier = Arc::new(Courier::new(&sets));
        let expiry = Arc::new(ExpiryGuard::new(sets.seams.clock.clone()));
        let queued = Notify::new();
        let changes = Arc::new(ChangeFeed {
            sets: sets.clone(),
            lanes: Arc::default(),
            queued,
            expiry,
            with_separate_deletes: parking_lot::Mutex::default(),
        });
        let outbox = Outbox::new(&sets, courier.clone(), changes.lanes.clone());
        assert!(sets.recorder.set(Arc::new(outbox)).is_ok(), "sets have one feed");
        Self { sets, courier, changes }
    }

    /// The changes for replication, which [`Self::start`] and [`Self::backlog`] leave out.
    #[must_use]
    pub const fn changes(&self) -> &Arc<ChangeFeed> {
        &self.changes
    }

    /// Starts to deliver events. Must be called within a tokio runtime.
    ///
    /// # Panics
    /// When it is called twice.
    pub fn start(&self, sink: Arc<dyn EventSink>) {
        assert!(self.courier.sink.set(sink.clone()).is_ok(), "the feed is started once");
        if self.sets.seams.local.is_none() {
            return;
        }
        let sets = Arc::downgrade(&self.sets);
        self.sets.start_in_every_set(move |set| {
            set.schedule_repair(Box::new(Sweeper::new(sets.clone(), set.index(), sink.clone())));
        });
    }

    /// The targets that have undelivered events anywhere in the cluster, by name.
    ///
    /// # Errors
    /// When a set has no read quorum.
    #[dyn_async]
    pub async fn backlog(&self) -> Result<Vec<TargetBacklog>, StoreError> {
        let of_sets = try_join_all(self.sets.all().iter().map(backlog_in)).await?;
        let mut sums: BTreeMap<String, TargetBacklog> = BTreeMap::new();
        for part in of_sets.into_iter().flatten() {
            if let Some(sum) = sums.get_mut(&part.target) {
                sum.events += part.events;
                sum.is_lower_bound |= part.is_lower_bound;
                sum.oldest_micros = sum.oldest_micros.min(part.oldest_micros);
            } else {
                sums.insert(part.target.clone(), part);
            }
        }
        Ok(sums.into_values().collect())
    }

    /// A page of the keys whose events wait for a target. Pass an empty `marker` for the first
    /// page.
    ///
    /// # Errors
    /// When `marker` is invalid, or a set has no read quorum.
    #[dyn_async]
    pub async fn waiting_keys(&self, target: &str, marker: &str) -> Result<LossPage, StoreError> {
        let range = RecordRange::of(target, CLAIM_TIME_BASE);
        let ranges = self.sets.all().iter().map(|set| (set, range.clone())).collect();
        waiting_keys::page(ranges, marker, |record| {
            let events = decode_events(record)?.into_iter();
            Ok(events.map(|it| waiting_keys::not_sent(it.bucket, &it.key, it.version)).collect())
        })
        .await
    }

    /// Discards the events that were stored for a target until now, and returns how many.
    ///
    /// # Errors
    /// When a set has no write quorum. Some events may be gone then.
    #[dyn_async]
    pub async fn drop_backlog(&self, target: &str) -> Result<u64, StoreError> {
        let range = RecordRange::of(target, self.sets.now_micros() + 1);
        let sets = self.sets.all().iter();
        Ok(try_join_all(sets.map(|set| drop_in(set, range.clone()))).await?.into_iter().sum())
    }

    /// Whether the events of all writes to these buckets are certainly stored. The buckets must
    /// accept no further writes.
    #[dyn_async]
    pub async fn has_all_events(&self, buckets: &BTreeSet<BucketId>) -> bool {
        unsettled::are_settled(self.sets.all(), buckets).await
    }
}

async fn backlog_in(set: &Set) -> Result<Vec<TargetBacklog>, StoreError> {
    let mut backlogs = Vec::new();
    for RecordName { target, stored_micros, .. } in oldest_events(set).await? {
        let mut next = Some(RecordRange::of(&target, CLAIM_TIME_BASE));
        let mut records = 0;
        let mut events = 0;
        while let Some(range) = next.take_if(|_| records < COUNTED_RECORDS_MAX) {
            let (names, rest) = range.names(set).await?;
            records += names.len();
            events += events_in(&names);
            next = rest;
        }
        let is_lower_bound = next.is_some();
        if events > 0 {
            let oldest_micros = stored_micros;
            backlogs.push(TargetBacklog { target, events, is_lower_bound, oldest_micros });
        }
    }
    Ok(backlogs)
}

async fn drop_in(set: &Set, range: RecordRange) -> Result<u64, StoreError> {
    let mut dropped = 0;
    let mut next = Some(range);
    while let Some(range) = next {
        let (names, rest) = range.names(set).await?;
        remove_all(set, &names).await?;
        dropped += events_in(&names);
        next = rest;
    }
    Ok(dropped)
}

fn events_in(names: &[RecordName]) -> u64 {
    names.iter().map(|name| u64::from(name.events)).sum()
}
