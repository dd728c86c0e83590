//! Checks one register on all online drives, and repairs the drives that lack its settled entry.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use holdfast_register::{Candidate, HolderMask};
use holdfast_types::{
    Ballot, Entry, EntryKind, Geometry, OperationId, PartList, RegisterKey, VersionId, WriterId,
};

use crate::{
    body::stored::RegisterLocator,
    repair::{
        comparison_record::Shortfall,
        copies::{DISPUTED, EntryCopies, EntryFate},
        healer::EntryRepair,
        quarantine::{Quarantine, QuarantinedVersion},
        stamps::{StampCache, with_register},
        throttle::Throttle,
    },
    set::{Set, census::Census},
};

/// Why a register is checked.
#[derive(Clone, Copy)]
pub(super) enum Trigger {
    /// A pass over all registers.
    Pass,
    /// An operator named the version.
    Command,
    /// A read found a shard missing. Shards with repair records are left to the healer.
    Read,
}

/// What a check did.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    /// No counting drive that replied lacks the entry or its shard.
    Intact,
    /// The drives that lacked the entry or its shard have been repaired.
    Healed,
    /// The entry had been deleted, and is now deleted on its holders too.
    Removed,
    /// Drives still lack the entry, for this reason.
    Degraded(String),
    /// All drives together have too few shards.
    Unrecoverable,
}

/// The shards of an entry at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardSurplus {
    /// Intact shards beyond the needed ones, on the drives that replied.
    pub(super) spare: i32,
    /// The slots that have a shard, and the number of shards needed. Unlike in `spare`, drives that
    /// did not reply are assumed to have theirs.
    pub(super) shortfall: Shortfall,
}

/// The result of a check.
pub(super) struct CheckResult {
    pub(super) outcome: Outcome,
    /// The state of the shards before and after healing, or `None` for a deleted entry.
    pub(super) shards: Option<[ShardSurplus; 2]>,
    /// Whether a drive lacked the entry although it was recorded as a holder.
    pub(super) was_unrecorded: bool,
    /// The number of drives that did not reply, or are not counting drives.
    pub(super) unseen: u8,
}

pub(super) struct RegisterCheck<'a> {
    pub(super) set: &'a Set,
    pub(super) quarantine: &'a Quarantine,
    pub(super) stamps: &'a StampCache,
    pub(super) throttle: &'a Arc<Throttle>,
    pub(super) trigger: Trigger,
}

impl RegisterCheck<'_> {
    /// Returns `None` if there is nothing to check, as after an overwrite or in a deleted bucket.
    /// After [`Trigger::Read`], it also returns `None` if no recorded holder lacks its shard.
    pub(super) async fn run(
        &self,
        key: &RegisterKey,
        version: VersionId,
    ) -> Result<Option<CheckResult>, StoreError> {
        let attempt = |register: RegisterLocator| async move { self.attempt(&register).await };
        with_register(self.set, self.stamps, key, version, attempt).await
    }

    async fn attempt(&self, register: &RegisterLocator) -> Result<Option<CheckResult>, StoreError> {
        let Some((copies, mut fate)) = EntryCopies::evaluate(self.set, register).await? else {
            return Ok(None);
        };
        let entry = &copies.head.entry;
        let is_tombstone = entry.kind == EntryKind::Tombstone;
        let mut due = copies.seen;
        if is_tombstone {
            // Skip the recorded holders that have nothing, because they have purged the tombstone.
            due.0 &= !(copies.blank().0 & copies.named.0);
        }
        let forgetful = due.0 & copies.named.0 & !copies.head.holders.0;
        if matches!(self.trigger, Trigger::Read) && forgetful == 0 {
            return Ok(None);
        }
        let before = self.count(register, entry).await?;
        let mut checked = CheckResult {
            outcome: Outcome::Intact,
            shards: None,
            was_unrecorded: forgetful & before.heard.0 & !before.whole.0 != 0,
            unseen: register.drives.n() - copies.seen.intersection(before.heard).count(),
        };
        if fate == EntryFate::Purged {
            if self.repeat_delete(register, &copies).await? {
                return Ok(Some(CheckResult { outcome: Outcome::Removed, ..checked }));
            }
            fate = EntryFate::Disputed;
        }
        let lacking = HolderMask(due.0 & before.heard.0 & !before.whole.0);
        let mut after = before.clone();
        if !lacking.is_empty() {
            let why = match fate {
                EntryFate::Live => self.heal(register, &copies, before.whole, lacking).await?,
                EntryFate::Undecided => {
                    "it may have been deleted; all drives must be online and upgraded".to_owned()
                }
                EntryFate::Purged | EntryFate::Disputed => DISPUTED.to_owned(),
            };
            after = self.count(register, entry).await?;
            let now = EntryCopies::read(register).await?;
            if now.is_none_or(|now| now.head.entry.operation != entry.operation) {
                return Ok(None);
            }
            checked.outcome = match lacking.0 & !after.whole.0 {
                0 => Outcome::Healed,
                _ => self.report_failure(register, entry, fate, &after, why),
            };
        }
        checked.shards = (!is_tombstone).then(|| [&before, &after].map(|it| shards(register, it)));
        Ok(Some(checked))
    }

    /// Repairs the entry. Returns the reason to report if shards are still missing afterwards.
    async fn heal(
        &self,
        register: &RegisterLocator,
        copies: &EntryCopies,
        whole: HolderMask,
        lacking: HolderMask,
    ) -> Result<String, StoreError> {
        let entry = &copies.head.entry;
        self.throttle.wait_while_paused().await;
        let throttle = Some(self.throttle);
        let whole = if entry.kind == EntryKind::Tombstone {
            // Drives that have purged the tombstone must stay recorded as holders, because the
            // purger removes a tombstone only if every drive is recorded as its holder.
            whole.union(copies.blank().intersection(copies.named))
        } else {
            whole
        };
        let repair = EntryRepair { set: self.set, register, candidate: &copies.head, throttle };
        match repair.restore_verified(whole, lacking).await {
            Ok(()) => Ok("a drive did not accept it; see `adminctl drive list`".to_owned()),
            Err(error @ (StoreError::BucketChanged { .. } | StoreError::SetChanged { .. })) => {
                Err(error)
            }
            Err(error) => Ok(error.to_string()),
        }
    }

    fn report_failure(
        &self,
        register: &RegisterLocator,
        entry: &Entry,
        fate: EntryFate,
        census: &Census,
        why: String,
    ) -> Outcome {
        let is_lost = census.is_lost() && fate != EntryFate::Undecided;
        if is_lost || fate == EntryFate::Disputed {
            let now = register.drives.clock.wall_micros();
            let version = QuarantinedVersion::new(entry.operation, now, census, why.clone());
            self.quarantine.enter(register.route.key.clone(), register.version, version);
        }
        if is_lost { Outcome::Unrecoverable } else { Outcome::Degraded(why) }
    }

    /// Deletes an entry again on the drives that still hold it after its tombstone was purged. This
    /// writes a new tombstone with a ballot directly above the entry's, so that the new tombstone
    /// cannot hide a later write (INV-PURGE-3).
    ///
    /// Returns false if an operator has to decide: the version is already quarantined, or its
    /// drives refuse the tombstone because the version has an object lock.
    async fn repeat_delete(
        &self,
        register: &RegisterLocator,
        copies: &EntryCopies,
    ) -> Result<bool, StoreError> {
        let RegisterLocator { drives, route, version, .. } = register;
        let deleted = &copies.head.entry;
        if self.quarantine.contains(&route.key, *version) {
            return Ok(false);
        }
        let writer = WriterId(deleted.ballot.writer.0.saturating_add(1));
        let ballot = Ballot { writer, ..deleted.ballot };
        let tombstone = Entry {
            ballot,
            order: ballot,
            // Two nodes that do this at once must write the same entry.
            operation: OperationId(!deleted.operation.0),
            kind: EntryKind::Tombstone,
            geometry: Geometry::EMPTY,
            metadata: Bytes::new(),
            parts: PartList::EMPTY,
        };
        let candidate = &Candidate::new(*version, tombstone);
        let repair = EntryRepair { set: self.set, register, candidate, throttle: None };
        let is_done =
            repair.reinstall_tombstone(copies.head.holders.union(copies.outdated)).await?;
        if is_done {
            tracing::warn!(
                set = %drives.index, key = ?route.key, %version,
                "removed a deleted version from drives that went back in time"
            );
        }
        Ok(is_done)
    }

    async fn count(&self, register: &RegisterLocator, entry: &Entry) -> Result<Census, StoreError> {
        let place = (&register.route.key, register.version);
        Census::take(self.set, register.scope, place, entry.operation).await
    }
}

fn shards(register: &RegisterLocator, census: &Census) -> ShardSurplus {
    let need = census.need.max(1);
    let all = HolderMask::full(register.drives.n());
    let holders = all.iter().filter(|shard| census.whole.has(*shard) || !census.heard.has(*shard));
    let slots = holders.fold(0, |mask, shard| mask | (1 << register.route.slot_of(shard)));
    ShardSurplus {
        spare: i32::from(census.good) - i32::from(need),
        shortfall: Shortfall { slots, need },
    }
}
