//! [`Erasing`]: removes the objects, uploads and parts of deleted buckets, including their shards
//! (INV-BUCKET-4).
//!
//! A bucket is queued when the drive learns of its deletion, and again whenever the drive opens.
//! Each *tick* of the drive's maintenance timer logs an `Erase` record for some of the queued
//! buckets' registers.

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
    value::{LocationRecord, Value},
};

use super::job::{Turn, TurnToken};

/// The most registers that one tick erases, which delays requests by a few milliseconds.
const ERASED_AT_ONCE: usize = 256;

/// The keyspaces that belong to buckets.
const SPACES: [Keyspace; 3] = [Keyspace::Object, Keyspace::Upload, Keyspace::Part];

/// The keyspaces of deleted buckets that may still hold registers.
#[derive(Default)]
pub(crate) struct Erasing {
    /// The key prefix of each queued keyspace, with the key at which its erasure continues (`None`
    /// if that has not started). The map is sorted, so that one scan can pass any number of empty
    /// keyspaces.
    scopes: BTreeMap<[u8; SCOPE_BYTES], Option<Bytes>>,
    turn: Turn,
}

impl Erasing {
    /// Queues all deleted buckets, because a crash may have interrupted their removal.
    pub fn new(table: &Table) -> Self {
        let mut erasing = Self::default();
        erasing.add(deleted(table));
        erasing
    }

    /// Queues all deleted buckets again. Their registers could not be erased while a corrupt range
    /// hid the shard locations.
    pub fn again(&mut self, core: &Core) {
        self.add(deleted(&core.table));
    }

    fn add(&mut self, buckets: impl Iterator<Item = BucketId>) {
        let scopes = buckets.flat_map(|bucket| SPACES.map(|space| scope_of(space, bucket)));
        self.scopes.extend(scopes.map(|scope| (scope, None)));
    }

    /// Starts this tick's work if a bucket is queued, the previous work has ended, and the log and
    /// the memtable can take more records.
    pub fn begin(&mut self, core: &mut Core) -> Option<TurnToken> {
        self.add(core.deleted_buckets.drain(..));
        let is_due = !self.scopes.is_empty() && !self.turn.is_taken();
        (is_due && core.check_write_backlog().is_ok()).then(|| self.turn.token())
    }

    /// Erases some registers.
    ///
    /// # Errors
    /// If the work has to wait. A retry is safe, because it no longer finds the registers that were
    /// already erased.
    pub fn erase(&mut self, core: &mut Core) -> Result<(), Rejection> {
        match self.erase_page(core) {
            Err(Rejection::Failed(_, cause)) => {
                // Continue with the other keyspaces. This one is retried when the drive next opens.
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
        // The scan also returns the registers of live buckets between the deleted ones.
        page.items.retain(|(key, _)| {
            key.first_chunk().is_some_and(|s| self.scopes.contains_key::<[u8; SCOPE_BYTES]>(s))
        });
        // Request all keys together, so that one I/O job loads them.
        let needed = page.items.iter().flat_map(|(key, value)| lookup_keys(key, value));
        core.table.layers.ready(needed)?;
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

/// The prefix of all keys that a bucket has in a keyspace.
fn scope_of(space: Keyspace, bucket: BucketId) -> [u8; SCOPE_BYTES] {
    let key = RegisterKey { space, bucket, name: Bytes::new() }.encode();
    *key.first_chunk().expect("a key begins with its keyspace and bucket")
}

fn deleted(table: &Table) -> impl Iterator<Item = BucketId> {
    let deleted = |known: &&KnownBucket| known.stamp.phase == BucketPhase::Deleted;
    table.buckets.values().filter(deleted).map(|known| known.stamp.id)
}

/// The keys that erasing a register looks up: the register, and the locations of its shards.
fn lookup_keys(register: &Bytes, value: &Value) -> Vec<Bytes> {
    let Value::Register(record) = value else { return Vec::new() };
    let operations = record.state.entries.iter().flat_map(|held| held.entry.data_operations());
    let locations = operations.map(|operation| LocationRecord::key(operation).to_vec().into());
    [register.clone()].into_iter().chain(locations).collect()
}
