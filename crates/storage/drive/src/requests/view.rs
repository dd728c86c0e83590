//! Prepare and Read, which reply with a *view* of a key's registers, and `ShardRead`, which opens a
//! shard.
//!
//! A view can include the entries' inline shards. A [`ReadJob`] on an I/O thread reads those that
//! are not in memory.

use std::sync::Arc;

use holdfast_drive_api::{DriveReply, InlineShard, Prepare, Read, ShardRead};
use holdfast_register::{KeyExtent, KeyView, decide::remembers_since, decide_prepare};
use holdfast_types::{ErrorClass, OperationId, ShardIndex, limits};

use crate::{
    log::commits::{CommitWaiters, Completion},
    lsm::layers::{BaseError, Missing},
    state::{
        core::Core,
        decision::{BasisBatch, DriveDecision, Rejection},
        table::KeyFound,
    },
    value::{LocationRecord, ShardLocation},
    volume::read::ShardReader,
};

use super::{Decide, DecideKey, prepared::DerivedFields};

/// The reply to a Prepare or a Read. Its inline shards may still have to be read.
pub(crate) struct ViewReply {
    view: KeyView,
    shards: InlineShards,
}

/// The inline shards to send with a view.
#[derive(Default)]
struct InlineShards {
    /// The shards that are in memory.
    ready: Vec<InlineShard>,
    /// The shards that have to be read from the log.
    wanted: Vec<WantedShard>,
}

/// A job for an I/O thread that reads a view's inline shards from the log and sends the reply.
pub struct ReadJob {
    commits: Arc<CommitWaiters>,
    basis: BasisBatch,
    reply: ViewReply,
    done: Completion,
}

/// An inline shard to read from the log. Its batch is durable.
struct WantedShard {
    reader: ShardReader,
    operation: OperationId,
    shard: ShardIndex,
}

impl ReadJob {
    /// Reads the shards, and sends the reply once the batch that it depends on is durable. A shard
    /// that fails verification is left out, so that the reader gets it from another drive.
    pub fn run(self) {
        let Self { commits, basis, reply: ViewReply { view, shards }, done } = self;
        let mut inline = shards.ready;
        inline.extend(shards.wanted.iter().filter_map(WantedShard::read));
        commits.answer(basis.batch(), done, Ok(DriveReply::View { view, inline }));
    }
}

impl WantedShard {
    fn read(&self) -> Option<InlineShard> {
        let blocks = self.reader.block_count();
        match self.reader.read(0, blocks) {
            Ok(bytes) => Some(InlineShard { operation: self.operation, shard: self.shard, bytes }),
            Err(error) => {
                tracing::warn!(%error, "omitting an inline shard that cannot be read");
                None
            }
        }
    }
}

impl ViewReply {
    /// Sends the reply if all its inline shards are in memory. Otherwise, returns a job that reads
    /// the remaining shards and then sends the reply.
    pub fn send(
        mut self,
        commits: &Arc<CommitWaiters>,
        basis: BasisBatch,
        done: Completion,
    ) -> Option<ReadJob> {
        let InlineShards { ready, wanted } = &mut self.shards;
        wanted.retain(|WantedShard { reader, operation, shard }| {
            let Some(bytes) = reader.try_whole() else { return true };
            ready.push(InlineShard { operation: *operation, shard: *shard, bytes });
            false
        });
        if wanted.is_empty() {
            let reply = DriveReply::View { view: self.view, inline: self.shards.ready };
            commits.answer(basis.batch(), done, Ok(reply));
            return None;
        }
        Some(ReadJob { commits: commits.clone(), basis, reply: self, done })
    }
}

impl DecideKey<ViewReply> for Prepare {
    fn decide(
        &self,
        derived: &DerivedFields,
        core: &mut Core,
        basis: &mut BasisBatch,
    ) -> DriveDecision<ViewReply> {
        core.admit(&self.scope, true, basis)?;
        let key = &derived.key;
        let mut found = core.table.key(key, self.extent)?;
        basis.add(found.basis);
        core.promises.complete(key, self.since, &mut found.state);
        basis.add(core.bounds.apply(key, &mut found.state));
        let drive = core.view(&self.scope);
        decide_prepare(&found.state, &drive, self.ballot)?;
        found.state.promise = self.ballot;
        let remembers = remembers_since(&found.state, &drive, self.since);
        // The floor lacks the purges that a corrupt range missed before it was refilled. Tombstones
        // outlive requests, so those purges can only concern an operation that is overdue.
        let is_overdue = drive.now.micros() > self.since.micros() + limits::REQUEST_MICROS_MAX;
        let purge_floor = (!remembers && !is_overdue).then(|| Box::new(drive.purge_floor));
        let view = KeyView { remembers, purge_floor, ..view_of(core, key, found, self.extent) };
        // This lookup may make the request wait and start again, so it must precede the promise
        // (INV-WAIT-1).
        let shards = InlineShards::of(core, &view, self.inline, basis)?;
        basis.add(core.raise_ceiling(self.ballot)?);
        core.promises.promise(key.clone(), self.ballot);
        Ok(ViewReply { view, shards })
    }
}

impl DecideKey<ViewReply> for Read {
    fn decide(
        &self,
        derived: &DerivedFields,
        core: &mut Core,
        basis: &mut BasisBatch,
    ) -> DriveDecision<ViewReply> {
        core.admit(&self.scope, false, basis)?;
        let key = &derived.key;
        let mut found = core.table.key(key, self.extent)?;
        basis.add(found.basis);
        basis.add(core.bounds.apply(key, &mut found.state));
        let mut view = view_of(core, key, found, self.extent);
        if let Some(known) = self.known.as_deref() {
            view.omit_known(*known);
        }
        let shards = InlineShards::of(core, &view, self.inline, basis)?;
        Ok(ViewReply { view, shards })
    }
}

/// Builds the view for a reply. It has those registers of `found` that `extent` selects.
fn view_of(core: &Core, key: &[u8], found: KeyFound, extent: KeyExtent) -> KeyView {
    let mut view = found.state.into_view(core.promises.floor, core.counts_for(key), false);
    match extent {
        KeyExtent::Only(only) => view.registers.retain(|version, _| *version == only),
        KeyExtent::Front | KeyExtent::Through(_) => view.more = found.more,
    }
    view
}

/// Opens a shard for reading.
impl Decide<ShardReader> for ShardRead {
    fn decide(&self, core: &mut Core, basis: &mut BasisBatch) -> DriveDecision<ShardReader> {
        core.admit(&self.scope, false, basis)?;
        let (mut record, batch) = core.table.location(self.operation)?;
        basis.add(batch);
        if record.location.is_none() {
            let dropped = core.dropped_location(self.operation).cloned();
            record =
                dropped.or_else(|| core.uploads.location_of(self.operation)).unwrap_or_default();
        }
        let is_there = !record.location.is_none() && record.shard == self.shard;
        let reader =
            is_there.then(|| core.reader(self.operation, &record, self.geometry)).flatten();
        reader.ok_or_else(|| {
            let (operation, shard) = (self.operation, self.shard);
            let message = format!("read shard {shard} of operation {operation}: it is not here");
            Rejection::Failed(ErrorClass::Damaged, message)
        })
    }
}

impl InlineShards {
    /// Collects the inline shards of the view's entries, if `asked` is set. Shards that are not in
    /// memory get a reader.
    fn of(
        core: &mut Core,
        view: &KeyView,
        asked: bool,
        basis: &mut BasisBatch,
    ) -> Result<Self, Rejection> {
        let registers = view.registers.values().flat_map(|register| &register.entries);
        let shapes = registers
            .filter(|held| asked && held.entry.geometry.has_data())
            .map(|held| (held.entry.operation, held.entry.geometry));
        // Load all missing locations in one lookup. A request may wait for at most `ROUNDS_MAX`
        // lookups, and a key can have more versions than that.
        let mut missing = Vec::new();
        let mut shards = Self::default();
        for (operation, geometry) in shapes {
            let (record, batch) = match core.table.location(operation) {
                Ok(found) => found,
                Err(BaseError::Waits(_)) => {
                    missing.push(LocationRecord::key(operation).to_vec().into());
                    continue;
                }
                Err(_) => continue,
            };
            // Skip a corrupt inline shard: it is a single block, so no part of it is intact. Skip
            // all shards once a location has to be loaded, because the request will be retried.
            if !missing.is_empty()
                || record.corrupt
                || !matches!(record.location, ShardLocation::Inline { .. })
            {
                continue;
            }
            basis.add(batch);
            let shard = record.shard;
            // The shards of a batch stay in memory until it is durable, so read them from there.
            if let Some(bytes) = core.unsynced.inline(operation) {
                shards.ready.push(InlineShard { operation, shard, bytes: bytes.clone() });
                continue;
            }
            let Some(reader) = core.reader(operation, &record, geometry) else { continue };
            shards.wanted.push(WantedShard { reader, operation, shard });
        }
        if missing.is_empty() { Ok(shards) } else { Err(Rejection::Waits(Missing::Keys(missing))) }
    }
}
