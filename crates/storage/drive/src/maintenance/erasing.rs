//! [`Erasing`]: what is left of a deleted bucket goes: objects, uploads and parts, with their bytes (INV-BUCKET-4).
//!
//! ```text
//! Bucket record, phase Deleted --> queue --tick--> Erase records, some registers at a time --> nothing
//!                      open, every time ^
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_types::{BucketId, BucketPhase, Keyspace, RegisterKey};

use crate::{
    log::record::Record,
    lsm::{front::SCOPE_BYTES, layers::prefix_end},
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

/// The keyspaces of deleted buckets that may still hold registers.
#[derive(Default)]
pub(crate) struct Erasing {
    /// By the prefix of their keys: where to go on, once they are begun. In key order, so that one
    /// page passes any number of empty ones.
    scopes: BTreeMap<[u8; SCOPE_BYTES], Option<Bytes>>,
    turn: Turn,
}

impl Erasing {
    /// Every deleted bucket is looked at once an open: a crash may have left some of it.
    pub fn new(table: &Table) -> Self {
        let mut erasing = Self::default();
        erasing.add(deleted(table));
        erasing
    }

    /// Looks at all deleted buckets once more: what named a hidden place could not go.
    pub fn again(&mut self, core: &Core) {
        self.add(deleted(&core.table));
    }

    fn add(&mut self, buckets: impl Iterator<Item = BucketId>) {
        let scopes = buckets.flat_map(|bucket| SPACES.map(|space| scope_of(space, bucket)));
        self.scopes.extend(scopes.map(|scope| (scope, None)));
    }

    /// Whether registers of a deleted bucket are to go now: what was begun before is done, and the log and the
    /// memtable have room.
    pub fn begin(&mut self, core: &mut Core) -> Option<TurnToken> {
        self.add(core.deleted_buckets.drain(..));
        let is_due = !self.scopes.is_empty() && !self.turn.is_taken();
        (is_due && core.check_room().is_ok()).then(|| self.turn.token())
    }

    /// Erases some registers.
    ///
    /// # Errors
    /// When it has to wait. It is called again then; what was erased is not there any more.
    pub fn erase(&mut self, core: &mut Core) -> Result<(), Rejection> {
        match self.erase_page(core) {
            Err(Rejection::Failed(_, cause)) => {
                // The others have their turn; the next open comes back to this one.
                let scope =
                    self.scopes.pop_first().and_then(|(scope, _)| scope.last_chunk().copied());
                let bucket = scope.map_or(BucketId::NIL, BucketId::from_bytes);
                tracing::warn!(drive = %core.id(), %bucket, cause, "cleanup of a deleted bucket \
                     is deferred");
                Ok(())
            }
            other => other,
        }
    }

    fn erase_page(&mut self, core: &mut Core) -> Result<(), Rejection> {
        let Some((first, start)) = self.scopes.first_key_value() else { return Ok(()) };
        let start = start.clone().unwrap_or_else(|| Bytes::copy_from_slice(first));
        let mut space_end = [u8::MAX; SCOPE_BYTES];
        space_end[0] = first[0];
        let last = self.scopes.range(..=space_end).next_back().map_or(first, |(last, _)| last);
        let end = prefix_end(last).expect("no keyspace is numbered 255");
        let mut page = core.table.layers.scan(&start, Some(&end), ERASED_AT_ONCE)?;
        // Live buckets lie between the deleted ones.
        page.items.retain(|(key, _)| {
            key.first_chunk().is_some_and(|s| self.scopes.contains_key::<[u8; SCOPE_BYTES]>(s))
        });
        // All at once, so that they are brought up by one trip to the I/O threads.
        let looked_at = page.items.iter().flat_map(|(key, value)| looked_at(key, value));
        core.table.layers.ready(looked_at)?;
        for (register, value) in page.items {
            if matches!(*value, Value::Register(_)) {
                core.record(&Record::Erase { register }, false)?;
            }
        }
        let next = page.next.unwrap_or_else(|| end.into());
        while let Some(mut scope) =
            self.scopes.first_entry().filter(|scope| scope.key()[..] < next[..])
        {
            if next.starts_with(scope.key()) {
                scope.insert(Some(next));
                break;
            }
            scope.remove();
        }
        Ok(())
    }
}

/// Keyspace and bucket without a name: the prefix of all their keys.
fn scope_of(space: Keyspace, bucket: BucketId) -> [u8; SCOPE_BYTES] {
    let key = RegisterKey { space, bucket, name: Bytes::new() }.encode();
    *key.first_chunk().expect("a key begins with its keyspace and bucket")
}

fn deleted(table: &Table) -> impl Iterator<Item = BucketId> {
    let deleted = |known: &&KnownBucket| known.stamp.phase == BucketPhase::Deleted;
    table.buckets.values().filter(deleted).map(|known| known.stamp.id)
}

/// What is looked at when a register goes: itself, and the places of what its entries name.
fn looked_at(register: &Bytes, value: &Value) -> Vec<Bytes> {
    let Value::Register(record) = value else { return Vec::new() };
    let operations = record.state.entries.iter().flat_map(|held| held.entry.data_operations());
    let places = operations.map(|operation| PlaceRecord::key(operation).to_vec().into());
    [register.clone()].into_iter().chain(places).collect()
}
