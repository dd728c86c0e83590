//! Stores the events of entries in the feed. An entry with a note *owes* its event until that event
//! is in the feed. The event is stored before the entry is acknowledged, settled, installed,
//! revised or moved (INV-FEED-1).
//!
//! | coordinator | action if the entry owes its event |
//! |---|---|
//! | the entry's writer, the resolver, a seal | stores the event, then sends Settle |
//! | a reader or another writer that adopted it | sends no Settle, and leaves it to the resolver |
//! | a repair, a revision, a move | waits a moment for the writer's Settle, or stores the event |

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_register::{Candidate, Machine};
use holdfast_types::{
    BucketStamp, Entry, Keyspace, RegisterKey, SetIndex, VersionId, note::note_in,
};
use tokio::sync::Notify;

use crate::drives::read_query::ReadQuery;

use super::{Set, coordinator::QuorumCoordinator};

/// How many times an entry is read again to see its writer's Settle, before this process stores the
/// event itself.
const SETTLE_LOOKS: u32 = 10;

/// Stores events durably.
#[dyn_async]
pub(crate) trait EventRecorder: Send + Sync {
    /// Stores the events of the note in `entry`, which was chosen in a register of `set`.
    async fn record(
        &self,
        set: SetIndex,
        register: (&RegisterKey, VersionId),
        entry: &Entry,
    ) -> Result<(), StoreError>;

    /// The count of writes in flight that will each record an event.
    fn expected(&self) -> &ExpectedEvents;
}

/// Counts the writes in flight that have a note, so that a feed record can wait for their events.
#[derive(Default)]
pub(crate) struct ExpectedEvents {
    writes: AtomicUsize,
    none_left: Notify,
}

/// Counts as one write in [`ExpectedEvents`] until it is dropped.
pub(super) struct ExpectedEvent<'a>(&'a ExpectedEvents);

impl ExpectedEvents {
    /// Waits until no write with a note is in flight.
    pub(crate) async fn arrived(&self) {
        let none_left = self.none_left.notified();
        if self.writes.load(SeqCst) > 0 {
            none_left.await;
        }
    }
}

impl Drop for ExpectedEvent<'_> {
    fn drop(&mut self) {
        if self.0.writes.fetch_sub(1, SeqCst) == 1 {
            self.0.none_left.notify_waiters();
        }
    }
}

/// If a write's metadata has a note, counts its event as expected, so that `feed::outbox` can wait
/// for it and store it together with others. Call this before the write is sent.
pub(super) fn expect_event<'a>(
    set: &'a Set,
    key: &RegisterKey,
    metadata: &[u8],
) -> Option<ExpectedEvent<'a>> {
    note_in(metadata).filter(|_| key.space == Keyspace::Object)?;
    let expected = set.coordination.recorder.get()?.expected();
    expected.writes.fetch_add(1, SeqCst);
    Some(ExpectedEvent(expected))
}

/// The recorder of all sets. It is set after the sets are created, because it writes to them.
pub(crate) type RecorderSlot = Arc<OnceLock<Arc<dyn EventRecorder>>>;

/// Whether an entry has a note. Only entries of objects can have one, because the metadata in other
/// keyspaces may begin with any bytes.
pub(super) fn has_note(key: &RegisterKey, entry: &Entry) -> bool {
    key.space == Keyspace::Object && note_in(&entry.metadata).is_some()
}

/// Stores the event of a chosen entry, which lets the coordinator settle it.
pub(super) async fn store_event<M: Machine>(
    coordinator: &mut QuorumCoordinator<M>,
    version: VersionId,
    entry: &Entry,
) -> Result<(), StoreError> {
    record(&coordinator.set, (&coordinator.route.key, version), entry).await?;
    coordinator.event_stored = Some(entry.operation);
    Ok(())
}

/// Makes sure that the event of an entry that was read is in the feed, if it has one.
pub(crate) async fn ensure_event(
    set: &Set,
    scope: BucketStamp,
    key: &RegisterKey,
    found: &Candidate,
) -> Result<(), StoreError> {
    if key.space != Keyspace::Object || !found.owes_event() {
        return Ok(());
    }
    Box::pin(wait_or_record(set, scope, key, found)).await
}

/// Waits for the writer's Settle, and stores the event if none comes. The writer is most likely
/// alive, so waiting avoids a duplicate event.
async fn wait_or_record(
    set: &Set,
    scope: BucketStamp,
    key: &RegisterKey,
    found: &Candidate,
) -> Result<(), StoreError> {
    let route = set.drives.route(key)?;
    let query = ReadQuery { scope, route, version: Some(found.version), inline: false };
    for _ in 0..SETTLE_LOOKS {
        tokio::time::sleep(set.drives.knobs.young_writer).await;
        let now = set.read_with_inline(&query).await?.map(|now| now.candidate);
        if now.is_some_and(|now| now.flagged && now.entry.operation == found.entry.operation) {
            return Ok(());
        }
    }
    record(set, (key, found.version), &found.entry).await
}

async fn record(
    set: &Set,
    register: (&RegisterKey, VersionId),
    entry: &Entry,
) -> Result<(), StoreError> {
    let recorder = set.coordination.recorder.get().expect("every engine has a feed");
    recorder.record(set.index(), register, entry).await.map_err(|error| {
        let message = format!("the write took effect, but its event is not stored yet: {error}");
        StoreError::Unknown { message }
    })
}
