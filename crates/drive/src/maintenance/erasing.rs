//! [`Erasing`]: what is left of a deleted bucket goes: objects, uploads and parts, with their bytes (INV-BUCKET-4).
//!
//! ```text
//! Bucket record, phase Deleted --> queue --tick--> Erase records, some registers at a time --> nothing
//!                      open, every time ^
//! ```

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_types::{BucketId, BucketPhase, Keyspace, RegisterKey};

use crate::{
    log::record::Record,
    lsm::layers::prefix_end,
    state::{
        core::Core,
        decision::Rejection,
        table::{KnownBucket, Table},
    },
    value::{PlaceRecord, Value},
};

use super::job::{Turn, TurnToken};

/// Registers erased at one tick: some ms of work beside the requests of the drive.
const ERASED_AT_ONCE: usize = 256;

/// The keyspaces that belong to buckets.
const SPACES: [Keyspace; 3] = [Keyspace::Object, Keyspace::Upload, Keyspace::Part];

/// Deleted buckets whose registers are to go, and how far the first of them is.
#[derive(Default)]
pub(crate) struct Erasing {
    buckets: VecDeque<BucketId>,
    /// Index into [`SPACES`], and where to go on in it.
    at: (usize, Option<Bytes>),
    turn: Turn,
}

impl Erasing {
    /// Every deleted bucket is looked at once an open: a crash may have left some of it.
    pub fn new(table: &Table) -> Self {
        Self { buckets: deleted(table).collect(), ..Self::default() }
    }

    /// Looks at all deleted buckets once more: what named a hidden place could not go. The first of the queue may be
    /// at work.
    pub fn again(&mut self, core: &mut Core) {
        self.take_deleted(core);
        for bucket in deleted(&core.table) {
            if !self.buckets.iter().skip(1).any(|waits| *waits == bucket) {
                self.buckets.push_back(bucket);
            }
        }
    }

    fn take_deleted(&mut self, core: &mut Core) {
        self.buckets.extend(core.deleted_buckets.drain(..));
    }

    /// Whether registers of a deleted bucket are to go now: what was begun before is done, and the log and the
    /// memtable have room.
    pub fn begin(&mut self, core: &mut Core) -> Option<(BucketId, TurnToken)> {
        self.take_deleted(core);
        let bucket = self.buckets.front().copied().filter(|_| !self.turn.is_taken())?;
        core.check_room().is_ok().then(|| (bucket, self.turn.token()))
    }

    /// Erases some registers of the first bucket.
    ///
    /// # Errors
    /// When it has to wait. It is called again then; what was erased is not there any more.
    pub fn erase(&mut self, core: &mut Core, bucket: BucketId) -> Result<(), Rejection> {
        match self.erase_page(core, bucket) {
            Err(Rejection::Failed(_, cause)) => {
                tracing::warn!(drive = %core.id(), %bucket, cause, "cleanup of a deleted bucket \
                     is deferred");
                // The others have their turn; the next open comes back to this one.
                self.next_bucket();
                Ok(())
            }
            other => other,
        }
    }

    fn erase_page(&mut self, core: &mut Core, bucket: BucketId) -> Result<(), Rejection> {
        assert_eq!(self.buckets.front(), Some(&bucket), "the first of the queue is erased");
        let (space, start) = self.at.clone();
        let key = RegisterKey { space: SPACES[space], bucket, name: Bytes::new() };
        // Space and bucket without a name: the prefix of all its keys.
        let prefix = Bytes::from(key.encode()).slice(..17);
        let start = start.unwrap_or_else(|| prefix.clone());
        let end = prefix_end(&prefix);
        let page = core.table.layers.scan(&start, end.as_deref(), ERASED_AT_ONCE)?;
        // All at once, so that they are brought up by one trip to the I/O threads.
        let looked_at = page.items.iter().flat_map(|(key, value)| looked_at(key, value));
        core.table.layers.ready(looked_at)?;
        for (register, value) in page.items {
            if matches!(*value, Value::Register(_)) {
                core.record(&Record::Erase { register }, false)?;
            }
        }
        match page.next {
            Some(next) => self.at.1 = Some(next),
            None if space + 1 < SPACES.len() => self.at = (space + 1, None),
            None => self.next_bucket(),
        }
        Ok(())
    }

    fn next_bucket(&mut self) {
        self.buckets.pop_front();
        self.at = (0, None);
    }
}

fn deleted(table: &Table) -> impl Iterator<Item = BucketId> {
    let deleted = |known: &&KnownBucket| known.stamp.phase == BucketPhase::Deleted;
    table.buckets.values().filter(deleted).map(|known| known.stamp.id)
}

/// What is looked at when a register goes: itself, and the places of what its entries name.
fn looked_at(register: &Bytes, value: &Value) -> Vec<Bytes> {
    let Value::Register(record) = value else { return Vec::new() };
    let operations = record.state.entries.iter().flat_map(|held| held.entry.data_operations());
    let places = operations.map(|operation| PlaceRecord::key(operation).into());
    [register.clone()].into_iter().chain(places).collect()
}
