//! The requests that change registers and bucket stamps: Accept, Install, Settle, Purge and
//! `InstallBucket`.
//!
//! The *reserve* is the space of the file system that is kept free for deletes, repairs and
//! maintenance (see `state::room`).

use holdfast_drive_api::{
    Accept, DriveReply, Guard, Install, Purge, Scope, Settle, SettleBatch, SettleItem, ShardSource,
};
use holdfast_register::{
    AcceptVerdict, Held, HolderMask, KeyExtent, KeyState, Recheck, Refusal, Remembered,
    SettleVerdict, ShardStatus, decide_accept, decide_install, decide_purge, decide_settle,
};
use holdfast_types::{BucketPhase, Entry, ErrorClass, Quorum, VersionId};

use crate::{
    log::record::{NewShard, Record},
    lsm::layers::Missing,
    state::{
        core::Core,
        decision::{BasisBatch, DriveDecision, Rejection},
        room::SpaceClass,
        table::status,
    },
    value::EntryLocalData,
};

use super::{
    Decide, DecideKey,
    checks::check_entry,
    incoming::{IncomingShard, has_corrupt_part},
    prepared::DerivedFields,
};

impl DecideKey for Accept {
    fn decide(
        &self,
        derived: &DerivedFields,
        core: &mut Core,
        basis: &mut BasisBatch,
    ) -> DriveDecision {
        core.admit(&self.scope, true, basis)?;
        let (version, entry) = (self.version, &self.entry);
        check_entry(&self.key, entry, self.shard)?;
        if let Some(guard) = &self.guard {
            check_guard(core, guard, basis)?;
        }
        let key = &derived.key;
        let mut found = core.table.key(key, KeyExtent::Only(version))?;
        basis.add(found.basis);
        let hashed = core.promises.key(key);
        core.promises.complete_at(hashed, entry.ballot, &mut found.state);
        basis.add(core.bounds.apply(key, &mut found.state));
        let register = found.state.registers.get(&version);
        let incoming =
            IncomingShard::of(core, entry, self.shard, &self.source, derived.verified_for)?;
        let incoming = incoming.with_parts(core, register, entry)?;
        // Check the ballot before the shard. If both checks would fail, the sender must get the
        // refusal that names the higher ballot, because it retries only after that refusal.
        let view = core.view(&self.scope);
        let verdict = decide_accept(&found.state, &view, version, entry, incoming.status)?;
        if self.source == ShardSource::Held && incoming.status == ShardStatus::Missing {
            // A Settle has dropped the shard since the sender saw it here. If the drive accepted
            // the entry without it, the entry could be chosen with too few shards to restore it.
            return Err(Refusal::UploadLost.into());
        }
        if verdict == AcceptVerdict::Already {
            return Ok(DriveReply::Accepted(held_status(&found.state, version, entry)));
        }
        core.check_write_backlog()?;
        // Completing a multipart upload may use the space reserve, because it only refers to parts
        // that are stored already. If it were refused, the upload would stay locked by this
        // completion, and could not be aborted for a while.
        let is_completion = self.guard.is_some() && !entry.parts.is_empty();
        // An adoption that adds no shard may use the reserve too, because reads, listings and
        // conditional deletes of the key wait for it.
        let is_held = register.is_some_and(|it| it.of_operation(entry.operation).is_some());
        let is_adoption = is_held || (self.source == ShardSource::Missing && entry.is_rewritten());
        let class = if is_completion || (is_adoption && matches!(incoming.shard, NewShard::None)) {
            SpaceClass::of_record(entry)
        } else {
            SpaceClass::of(self.key.space, entry, register.is_some())
        };
        core.check_space(class)?;
        let at = view.now;
        let note = EntryLocalData { shard: self.shard, set_size: 0, at: at.micros() };
        let held = Held {
            entry: entry.clone(),
            shard: incoming.status,
            settled: false,
            holders: HolderMask::default(),
        };
        let status = incoming.store(core, derived, register, (held, note), basis)?;
        // The Settle that follows this Accept will drop the older entries and will need the
        // locations of their shards, so keep those in memory.
        for older in register.iter().flat_map(|register| &register.entries) {
            core.table.layers.keep_location(older.entry.operation);
        }
        let remembered = Remembered { operation: entry.operation, ballot: entry.ballot, at };
        core.promises.accepted(hashed, remembered);
        core.bounds.note(key, version, entry.ballot, basis.batch());
        Ok(DriveReply::Accepted(status))
    }
}

impl DecideKey for Install {
    fn decide(
        &self,
        derived: &DerivedFields,
        core: &mut Core,
        basis: &mut BasisBatch,
    ) -> DriveDecision {
        let decision = install_entry(self, derived, core, basis);
        // Discard an unused *upload* (a shard that was streamed in advance) now. Otherwise, it
        // would occupy its blocks until it expires.
        if let ShardSource::Upload(handle) = self.source
            && is_last_attempt(self, &decision)
            && core.uploads.find(handle).is_some_and(|up| up.operation == self.entry.operation)
        {
            core.uploads.discard(handle);
        }
        decision
    }
}

/// Whether the sender will not retry this Install with the same upload.
const fn is_last_attempt(install: &Install, decision: &DriveDecision) -> bool {
    match decision {
        Err(Rejection::Refused(Refusal::Purged { .. })) => {
            !matches!(install.recheck, Some(Recheck::Begin(_)))
        }
        Ok(_)
        | Err(
            Rejection::Refused(Refusal::Stale { .. } | Refusal::BallotReused | Refusal::Locked)
            | Rejection::Failed(ErrorClass::Full, _),
        ) => true,
        Err(_) => false,
    }
}

fn install_entry(
    install: &Install,
    derived: &DerivedFields,
    core: &mut Core,
    basis: &mut BasisBatch,
) -> DriveDecision {
    core.admit(&install.scope, false, basis)?;
    let version = install.version;
    let entry = &install.entry;
    check_entry(&install.key, entry, install.shard)?;
    let DerivedFields { key, register: encoded, .. } = derived;
    let found = core.table.key(key, KeyExtent::Only(version))?;
    basis.add(found.basis);
    let register = found.state.registers.get(&version);
    let incoming =
        IncomingShard::of(core, entry, install.shard, &install.source, derived.verified_for)?;
    let mut incoming = incoming.with_parts(core, register, entry)?;
    if has_corrupt_part(core, entry)? {
        incoming.status = ShardStatus::Missing;
    }
    let view = core.view(&install.scope);
    let view = core.rechecks.context(view, encoded, entry.ballot, install.recheck);
    let verdict = decide_install(&found.state, &view, version, entry, incoming.status)?;
    if verdict == AcceptVerdict::Already {
        core.rechecks.cancel(encoded);
        return Ok(DriveReply::Accepted(held_status(&found.state, version, entry)));
    }
    core.check_write_backlog()?;
    core.check_space(SpaceClass::of(install.key.space, entry, register.is_some()).repaired())?;
    // Without the set's size, a repair record would name no other drive that lacks the entry.
    let of_parts = entry.parts.iter().map(|part| part.geometry.total_shards);
    let set_size = of_parts.fold(entry.geometry.total_shards, u8::max);
    let note = EntryLocalData { shard: install.shard, set_size, at: view.now.micros() };
    let held = Held {
        entry: entry.clone(),
        shard: incoming.status,
        settled: true,
        holders: install.holders,
    };
    let status = incoming.store(core, derived, register, (held, note), basis)?;
    core.rechecks.cancel(encoded);
    core.bounds.note(key, version, entry.ballot, basis.batch());
    Ok(DriveReply::Accepted(status))
}

/// The reply does not wait for the log, because a lost Settle can safely be repeated.
impl DecideKey for Settle {
    fn decide(
        &self,
        derived: &DerivedFields,
        core: &mut Core,
        _: &mut BasisBatch,
    ) -> DriveDecision {
        let quorum = admit_settle(core, &self.scope, self.set_size)?;
        let register = derived.register.clone();
        let &Self { operation, holders, .. } = self;
        settle(core, quorum, &SettleItem { register, operation, holders })?;
        Ok(DriveReply::Done)
    }
}

/// Settles the items whose data is in memory, and then waits once for the lookups of all others.
/// When the request is evaluated again, the items that are already settled change nothing
/// (INV-WAIT-1).
impl Decide for SettleBatch {
    fn decide(&self, core: &mut Core, _: &mut BasisBatch) -> DriveDecision {
        let quorum = admit_settle(core, &self.scope, self.set_size)?;
        let mut missing = Vec::new();
        let mut outcome = Ok(DriveReply::Done);
        for item in &*self.items {
            core.table.layers.forget_lookups();
            match settle(core, quorum, item) {
                Ok(()) => {}
                Err(Rejection::Waits(Missing::Keys(keys))) => missing.extend(keys),
                Err(stop) if stop.must_retry() || core.commits.fenced().is_some() => {
                    return Err(stop);
                }
                Err(failed) => outcome = outcome.and(Err(failed)),
            }
        }
        if missing.is_empty() { outcome } else { Err(Rejection::Waits(Missing::Keys(missing))) }
    }
}

fn admit_settle(core: &mut Core, scope: &Scope, set_size: u8) -> Result<Quorum, Rejection> {
    core.admit(scope, false, &mut BasisBatch::default())?;
    let quorum = core.identity.quorum(set_size);
    quorum.ok_or_else(|| Rejection::invalid("settle: this drive's set cannot have that size"))
}

fn settle(core: &mut Core, quorum: Quorum, item: &SettleItem) -> Result<(), Rejection> {
    let &SettleItem { operation, holders, .. } = item;
    let set_size = quorum.n();
    let (record, _) = core.table.register(&item.register)?;
    let Some(note) = record.note_of(operation) else { return Ok(()) };
    if let Some(held) = record.state.of_operation(operation)
        && !held.settled
        && has_corrupt_part(core, &held.entry)?
    {
        // An unsettled entry is not marked as lacking a part. One record settles and marks it, so
        // that a crash cannot leave it settled without a repair record.
        let held = Held { shard: ShardStatus::Missing, settled: true, holders, ..held.clone() };
        let note = EntryLocalData { set_size, ..*note };
        let register = item.register.clone();
        core.record(&Record::Accept { register, held, note, shard: NewShard::None }, true)?;
        return settle(core, quorum, item);
    }
    let drop_below = match decide_settle(Some(&record.state), quorum, operation, holders) {
        SettleVerdict::Mark { drop_below } => drop_below,
        SettleVerdict::Ignore if note.set_size == set_size => return Ok(()),
        SettleVerdict::Ignore => false,
    };
    core.table.ready_for_settle(&record, operation, drop_below)?;
    // Release this reference first. Otherwise, the register would be copied instead of changed in
    // place.
    drop(record);
    let register = item.register.clone();
    let record = Record::Settle { register, operation, holders, set_size, drop_below };
    core.record_ready(&record, None, false)?;
    Ok(())
}

/// Removes a settled tombstone. The reply does not wait for the log, because a lost Purge can
/// safely be repeated.
impl DecideKey for Purge {
    fn decide(
        &self,
        derived: &DerivedFields,
        core: &mut Core,
        _: &mut BasisBatch,
    ) -> DriveDecision {
        core.admit(&self.scope, false, &mut BasisBatch::default())?;
        let register = derived.register.clone();
        core.rechecks.cancel(&register);
        let (record, _) = core.table.register(&register)?;
        let held = (!record.notes.is_empty()).then_some(&record.state);
        if decide_purge(held, self.ballot)? {
            core.record(&Record::Purge { register, ballot: self.ballot }, false)?;
        }
        Ok(DriveReply::Done)
    }
}

/// Installs a bucket's stamp.
impl Decide for Scope {
    fn decide(&self, core: &mut Core, basis: &mut BasisBatch) -> DriveDecision {
        match core.admit(self, false, basis) {
            // `admit` refuses every request for a deleted bucket. This request installs the stamp
            // of that very deletion, so it has succeeded.
            Err(Rejection::Refused(Refusal::BucketNotLive { current }))
                if current == self.bucket && current.phase == BucketPhase::Deleted =>
            {
                Ok(DriveReply::Done)
            }
            other => other.map(|()| DriveReply::Done),
        }
    }
}

/// Checks that the metadata of the guarded register's head starts with the guard's prefix.
fn check_guard(core: &Core, guard: &Guard, basis: &mut BasisBatch) -> Result<(), Rejection> {
    let register = guard.key.encode_register(VersionId::NULL);
    let (record, batch) = core.table.register(&register)?;
    basis.add(batch);
    let head = record.state.head();
    if head.is_some_and(|held| held.entry.metadata.starts_with(&guard.prefix)) {
        Ok(())
    } else {
        Err(Refusal::UploadNotOpen.into())
    }
}

/// The shard status to report for an entry that was accepted before. If a newer entry has replaced
/// that entry meanwhile, the replaced entry is reported as if its shard were still present.
fn held_status(state: &KeyState, version: VersionId, entry: &Entry) -> ShardStatus {
    let register = state.registers.get(&version);
    let held = register.and_then(|register| register.of_operation(entry.operation));
    held.map_or_else(|| status(entry.geometry.has_data(), true), |held| held.shard)
}
