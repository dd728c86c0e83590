//! Gives all drives the newest of a register's values that can still be restored from their shards
//! (INV-ACCEPT-2).
//!
//! This is a Prepare, an Accept and a Settle on all drives, so clients may write meanwhile. No
//! shard is copied: a drive that lacks its shard gets a repair record, and the healer restores it.

use std::{cmp::Reverse, collections::BTreeMap};

use bytes::Bytes;
use holdfast_drive_api::{
    Accept, DriveError, DriveReply, DriveRequest, Issued, Prepare, Scope, Settle, ShardSource,
};
use holdfast_engine_api::StoreError;
use holdfast_register::{Candidate, KeyExtent, KeyView};
use holdfast_types::{
    Ballot, BucketStamp, Entry, EntryKind, Geometry, HybridTime, Keyspace, ObjectLock, OperationId,
    PartList, ShardIndex, VersionId,
    view::{LossKind, LossView},
};

use super::{buckets::was_deleted, drives::AllDrives};
use crate::{
    drives::placement::Route,
    repair::compare::ComparedRegister,
    set::{census::Census, owed::ensure_event},
};

/// The most retries after failed attempts for one register. The first attempt is often refused by
/// the floors of reopened drives.
const ATTEMPTS: u32 = 8;

/// The drives may disagree about the buckets' stamps, so requests carry this placeholder, which
/// drives do not check.
const STAMP: BucketStamp = BucketStamp::UNFENCED;

/// The reconciliation of one set's registers.
pub(super) struct Reconciliation<'a> {
    pub(super) all: AllDrives<'a>,
    /// The drives' floors, by slot.
    pub(super) tables: &'a BTreeMap<usize, Issued>,
    /// The buckets' names, by ID.
    pub(super) names: &'a BTreeMap<String, String>,
}

/// One register, over all attempts.
struct RegisterWork {
    route: Route,
    version: VersionId,
    /// The time of the highest ballot that a drive has named in a refusal.
    floor: HybridTime,
    /// The operations that the drives' indexes showed before the first attempt.
    listed: Vec<OperationId>,
    /// Operations that have too few shards of a part.
    incomplete: Vec<OperationId>,
    loss: Option<LossKind>,
}

impl Reconciliation<'_> {
    /// Whether all drives have the same settled entry, and enough shards of it. New drives may lack
    /// the register.
    pub(super) fn is_agreed(&self, compared: &ComparedRegister) -> bool {
        let heads = || compared.held.iter().filter_map(|(_, entries)| entries.first());
        let operation = heads().next().map(|head| head.operation);
        let holds = |slot: usize| compared.held.iter().any(|(holder, _)| *holder == slot);
        let whole = heads().filter(|head| head.is_whole()).count();
        (0..usize::from(self.all.set.drives.n())).all(|slot| holds(slot) || self.all.is_new(slot))
            && heads().all(|head| Some(head.operation) == operation)
            && heads().all(|head| head.settled && whole >= usize::from(head.data_shards))
    }

    /// Reconciles versions of one key, one at a time because a promise covers the whole key.
    pub(super) async fn run(
        &self,
        versions: &[ComparedRegister],
    ) -> (Vec<LossView>, Result<(), StoreError>) {
        let mut losses = Vec::new();
        for compared in versions {
            if let Err(error) = self.reconcile(compared, &mut losses).await {
                return (losses, Err(error));
            }
        }
        (losses, Ok(()))
    }

    async fn reconcile(
        &self,
        compared: &ComparedRegister,
        losses: &mut Vec<LossView>,
    ) -> Result<(), StoreError> {
        let mut work = RegisterWork {
            route: self.all.set.drives.route(&compared.key)?,
            version: compared.version,
            floor: HybridTime::default(),
            listed: compared.held.iter().flat_map(|(_, it)| it).map(|it| it.operation).collect(),
            incomplete: Vec::new(),
            loss: None,
        };
        let mut failures = 0;
        let result = loop {
            match self.attempt(&mut work).await {
                Ok(true) => break Ok(()),
                Ok(false) => {}
                Err(_) if failures < ATTEMPTS => failures += 1,
                Err(error) => break Err(error),
            }
        };
        losses.extend(self.loss_of(&work));
        result
    }

    fn loss_of(&self, work: &RegisterWork) -> Option<LossView> {
        Some(LossView::of(&work.route.key, work.version, work.loss?).named(self.names))
    }

    /// Writes the value that [`Self::choose`] picks to all drives. Returns `false` if it turned out
    /// to have too few shards, so that the next attempt picks another.
    async fn attempt(&self, work: &mut RegisterWork) -> Result<bool, StoreError> {
        let set = self.all.set;
        let drawn = set.draw_above(work.floor);
        let scope = Scope { ahead_of_clock: drawn.ahead_of_clock, ..set.drives.scope(STAMP) };
        let views = self.prepare(work, scope, drawn.ballot).await?;
        let (chosen, loss) = self.choose(work, &views, drawn.ballot);
        if loss.is_some() && loss != work.loss {
            work.loss = loss;
            // Log before the write, because the response to the command may never arrive.
            tracing::warn!(loss = ?self.loss_of(work), "an operator accepted a loss");
        }
        let RegisterWork { route, version, .. } = &*work;
        let operation = chosen.entry.operation;
        let source = match chosen.entry.geometry.has_data() {
            true => ShardSource::Missing,
            false => ShardSource::NoData,
        };
        let accept = |slot: usize| {
            DriveRequest::Accept(Box::new(Accept {
                scope,
                key: route.key.clone(),
                version: *version,
                entry: chosen.entry.clone(),
                shard: ShardIndex(route.shard_of(slot)),
                source: source.clone(),
                guard: None,
            }))
        };
        self.all.ask(&accept).await?;
        // Only drives that hold an entry report which of its parts they have.
        let census = Census::take(set, STAMP, (&route.key, *version), operation).await?;
        self.all.check_replied(|slot| census.heard.has(route.shard_of(slot)))?;
        if census.good < census.need && !work.incomplete.contains(&operation) {
            work.incomplete.push(operation);
            return Ok(false);
        }
        ensure_event(set, STAMP, &route.key, &chosen).await?;
        let settle = Settle {
            scope,
            key: route.key.clone(),
            version: *version,
            operation,
            holders: census.whole,
            set_size: set.drives.n(),
        };
        self.all.ask(&|_| DriveRequest::Settle(settle.clone())).await?;
        Ok(true)
    }

    /// What each drive holds under the promise of `ballot`, by slot.
    async fn prepare(
        &self,
        work: &mut RegisterWork,
        scope: Scope,
        ballot: Ballot,
    ) -> Result<Vec<(usize, KeyView)>, StoreError> {
        let key = work.route.key.clone();
        let extent = KeyExtent::Only(work.version);
        let prepare = Prepare { scope, key, extent, ballot, since: ballot.time, inline: false };
        let results = self.all.send(&|_| DriveRequest::Prepare(Box::new(prepare.clone()))).await;
        for (_, result) in &results {
            if let Err(DriveError::Refused { refusal, .. }) = result {
                work.floor = work.floor.max(refusal.winner().unwrap_or_default().time);
            }
        }
        let view = |(slot, reply)| match reply {
            DriveReply::View { view, .. } => Some((slot, view)),
            _ => None,
        };
        Ok(self.all.replies(results)?.into_iter().filter_map(view).collect())
    }

    /// Picks the value to write under `ballot`, and the kind of loss that this causes.
    fn choose(
        &self,
        work: &RegisterWork,
        views: &[(usize, KeyView)],
        ballot: Ballot,
    ) -> (Candidate, Option<LossKind>) {
        let drives = &self.all.set.drives;
        let candidates = candidates(views, work.version);
        let intact = candidates.iter().position(|it| {
            it.shards.count() >= it.entry.data_shards()
                && !work.incomplete.contains(&it.entry.operation)
        });
        let (passed, rest) = candidates.split_at(intact.unwrap_or(candidates.len()));
        let space = work.route.key.space;
        // Skipping an entry is a loss only if it is settled or in `work.listed`. Any other entry is
        // a write in flight, which its client will finish or retry.
        let has_loss =
            passed.iter().any(|it| it.flagged || work.listed.contains(&it.entry.operation));
        let loss = match rest.first().filter(|it| it.entry.kind != EntryKind::Tombstone) {
            _ if space == Keyspace::Bucket && was_deleted(rest) => Some(LossKind::Deleted),
            Some(_) if has_loss => Some(LossKind::Reverted),
            Some(kept) => self.may_be_deleted(work, views, kept).then_some(LossKind::MaybeDeleted),
            None => has_loss.then_some(LossKind::Lost),
        };
        // Documents are never left to the quarantine. Every change of a document reads it first, so
        // an unreadable one could never be replaced.
        let is_document = space == Keyspace::Document;
        let quarantined = passed.iter().find(|it| !is_document && self.is_corrupt(views, it));
        let mut chosen = rest.first().or(quarantined).cloned().unwrap_or_else(|| {
            let operation = OperationId::draw(drives.random.as_ref());
            Candidate::new(work.version, tombstone(operation, ballot))
        });
        chosen.entry.ballot = ballot;
        if space == Keyspace::Object {
            carry_lock(passed, &mut chosen.entry);
        }
        (chosen, loss)
    }

    /// Whether a write quorum once had an entry's shards. If so, and the register has no intact
    /// value, the remaining shards are kept, and the entry is left to the quarantine (INV-ROT-1).
    fn is_corrupt(&self, views: &[(usize, KeyView)], candidate: &Candidate) -> bool {
        let write_quorum = self.all.set.quorum().write();
        let registers = views.iter().filter_map(|(_, it)| it.registers.get(&candidate.version));
        let held = registers.filter_map(|it| it.of_operation(candidate.entry.operation));
        let acknowledged = held.filter(|it| it.settled && it.holders.count() >= write_quorum);
        acknowledged.count() >= usize::from(write_quorum)
    }

    /// Whether a drive may lack an object because it has purged the object's tombstone.
    fn may_be_deleted(
        &self,
        work: &RegisterWork,
        views: &[(usize, KeyView)],
        kept: &Candidate,
    ) -> bool {
        let has_purged = |(slot, view): &(usize, KeyView)| {
            view.counts
                && !view.registers.contains_key(&work.version)
                && self.tables.get(slot).is_some_and(|it| it.purge_floor >= kept.entry.ballot)
        };
        work.route.key.space == Keyspace::Object && views.iter().any(has_purged)
    }
}

/// The operations that any drive holds, newest first. The bits of each candidate's `shards` mask
/// stand for slots, not for shard indexes.
fn candidates(views: &[(usize, KeyView)], version: VersionId) -> Vec<Candidate> {
    let mut found = BTreeMap::new();
    for (slot, view) in views {
        for held in view.registers.get(&version).into_iter().flat_map(|it| &it.entries) {
            let candidate = found
                .entry(held.entry.operation)
                .or_insert_with(|| Candidate::new(version, held.entry.clone()));
            if held.entry.ballot > candidate.entry.ballot {
                candidate.entry = held.entry.clone();
            }
            candidate.flagged |= held.settled;
            if held.is_whole() {
                candidate.shards = candidate.shards.with(*slot as u8);
            }
        }
    }
    let mut found: Vec<Candidate> = found.into_values().collect();
    found.sort_by_key(|it| Reverse(it.entry.ballot));
    found
}

fn tombstone(operation: OperationId, ballot: Ballot) -> Entry {
    Entry {
        ballot,
        order: ballot,
        operation,
        kind: EntryKind::Tombstone,
        geometry: Geometry::EMPTY,
        metadata: Bytes::new(),
        parts: PartList::EMPTY,
    }
}

/// Gives `entry` a lock record if an entry that it replaces has one. Drives refuse to replace a
/// locked entry otherwise (INV-LOCK-2).
fn carry_lock(replaced: &[Candidate], entry: &mut Entry) {
    let lock = replaced.iter().find_map(|it| ObjectLock::read(&it.entry.metadata));
    if let (Some(lock), None) = (lock, ObjectLock::read(&entry.metadata)) {
        let lock = if entry.kind == EntryKind::Put { lock } else { ObjectLock::default() };
        entry.metadata = lock.prepend_to(&entry.metadata);
    }
}
