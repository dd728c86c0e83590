//! Installs a settled entry, with its shards, on drives that lack it.
//!
//! A drive's *purge floor* is the ballot up to which it may have purged entries.
//!
//! 1. The first Install carries no shard, because a drive often has its shard already.
//! 2. A drive whose purge floor is at or above the entry refuses it. If a new read shows that the
//!    entry is still the register's value, the Install is repeated as a recheck (INV-PURGE-2).
//! 3. A drive that took the entry but lacks its shard gets the restored shard in another Install.
//! 4. If a drive still refuses, the register's value is written to all online drives under a new
//!    ballot.

use std::sync::Arc;

use holdfast_drive_api::{DriveError, DriveReply, DriveRequest, DriveResult, Install, ShardSource};
use holdfast_engine_api::StoreError;
use holdfast_register::{
    Candidate, HolderMask, Recheck, Refusal, ResolveMode, ShardStatus, Target,
};
use holdfast_types::{BucketStamp, OperationId, RegisterKey, ShardIndex, VersionId};

use crate::{
    body::{restore::Restored, stored::RegisterLocator},
    drives::{
        messages::Calls,
        read_query::{ReadQuery, check_scope},
    },
    set::{
        Set,
        owed::ensure_event,
        settler::{Chosen, settle},
    },
};

use super::{
    copies::{EntryCopies, EntryFate},
    part_repair::{PartRepair, restore_body},
    throttle::Throttle,
};

/// The repair of one settled entry that some drives lack.
pub(super) struct EntryRepair<'a> {
    pub(super) set: &'a Set,
    pub(super) register: &'a RegisterLocator,
    pub(super) candidate: &'a Candidate,
    /// `None` if the repair is not throttled, as when an operator waits for this version.
    pub(super) throttle: Option<&'a Arc<Throttle>>,
}

/// Reads the register from a quorum, and returns its value if that is still the entry of
/// `operation`. Returns `None` if the entry was overwritten or deleted.
pub(super) async fn find_if_current(
    set: &Set,
    scope: BucketStamp,
    (key, version): (&RegisterKey, VersionId),
    operation: OperationId,
) -> Result<Option<(RegisterLocator, Candidate)>, StoreError> {
    let route = set.drives.route(key)?;
    let query = ReadQuery { scope, route, version: Some(version), inline: false };
    let found = set.read_with_inline(&query).await?.map(|found| found.candidate);
    let register =
        RegisterLocator { drives: set.drives.clone(), route: query.route, scope, version };
    let same = found.filter(|candidate| candidate.entry.operation == operation);
    Ok(same.map(|candidate| (register, candidate)))
}

/// How the caller knows that the entry is the register's value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// A read quorum returned it.
    QuorumRead,
    /// All online drives were compared, or an operator has decided to keep it.
    Verified,
}

/// The replies to a round of Installs, by shard.
#[derive(Default)]
struct InstallReplies {
    /// Drives that now have both the entry and their shard.
    whole: HolderMask,
    /// Drives that took the entry and lack the shard.
    short: Vec<u8>,
    /// Drives that refused the entry because of their purge floor.
    below_floor: Vec<u8>,
    /// Whether a drive cannot take the entry at its old ballot for another reason.
    refused: bool,
}

impl EntryRepair<'_> {
    /// Installs the entry and its shards on the drives in `lacking`. `holders` already have theirs.
    ///
    /// Returns the holders afterwards, or `None` if the register was instead rewritten on all
    /// online drives under a new ballot.
    pub(super) async fn install_with_shards(
        &self,
        holders: HolderMask,
        lacking: &[u8],
    ) -> Result<Option<HolderMask>, StoreError> {
        self.install_with_evidence(Evidence::QuorumRead, holders, lacking).await
    }

    /// Restores an entry with all its parts, and settles it. The caller or an operator has decided
    /// that the entry was not deleted. `whole` are the drives that lack nothing.
    pub(super) async fn restore_verified(
        &self,
        whole: HolderMask,
        lacking: HolderMask,
    ) -> Result<(), StoreError> {
        let shards: Vec<u8> = lacking.iter().collect();
        let holders = self.install_with_evidence(Evidence::Verified, whole, &shards).await;
        let parts = self.parts(&shards).run(self.candidate).await;
        let holders = holders?;
        parts?;
        if let Some(holders) = holders.filter(|holders| !holders.is_empty()) {
            self.settle(holders).await;
        }
        Ok(())
    }

    /// The repair of the entry's parts on the drives of `shards`.
    pub(super) const fn parts<'a>(&'a self, shards: &'a [u8]) -> PartRepair<'a> {
        let Self { set, register, throttle, .. } = *self;
        PartRepair { bodies: &set.bodies, register, shards, throttle }
    }

    /// Installs a tombstone on the drives of `shards`, after the other drives have purged theirs.
    /// Returns whether any drive accepted the tombstone. The recheck needs no read, because a
    /// tombstone cannot bring a deleted object back.
    pub(super) async fn reinstall_tombstone(&self, shards: HolderMask) -> Result<bool, StoreError> {
        let all = HolderMask::full(self.set.drives.n());
        let id = OperationId::draw(self.set.drives.random.as_ref());
        let purged = HolderMask(all.0 & !shards.0);
        let shards: Vec<u8> = shards.iter().collect();
        let first = self.install(purged, &shards, None, Some(Recheck::Begin(id))).await?;
        let again = self.install(purged, &first.below_floor, None, Some(Recheck::Done(id))).await?;
        let installed = first.whole.union(again.whole);
        self.settle(purged.union(installed)).await;
        Ok(!installed.is_empty())
    }

    async fn settle(&self, holders: HolderMask) {
        let RegisterLocator { drives, route, scope, version } = self.register.clone();
        let operation = self.candidate.entry.operation;
        settle(&drives, vec![Chosen { route, scope, version, operation, holders }]).await;
    }

    async fn install_with_evidence(
        &self,
        evidence: Evidence,
        holders: HolderMask,
        lacking: &[u8],
    ) -> Result<Option<HolderMask>, StoreError> {
        assert!(!lacking.is_empty(), "healing needs at least one drive that lacks the entry");
        if !self.candidate.is_firm(self.set.quorum()) {
            // The entry may be chosen but unacknowledged. Another reader or writer could then
            // declare it lost while an Install is in flight, so rewrite it instead of installing.
            return self.rewrite_register().await;
        }
        // Store the event now, because Install settles the entry, and the resolver then skips it.
        ensure_event(self.set, self.register.scope, &self.register.route.key, self.candidate)
            .await?;
        // Most returning drives have their shard or need none, so try without restoring first.
        let first = self.install_entry(evidence, holders, lacking).await?;
        let mut holders = holders.union(first.whole);
        let mut refused = first.is_refused();
        if !first.short.is_empty() {
            let restored = self.restore(&first.short).await?;
            let again = self.install(holders, &first.short, Some(&restored), None).await?;
            holders = holders.union(again.whole);
            refused |= again.is_refused();
        }
        if refused {
            return self.rewrite_register().await;
        }
        Ok(Some(holders))
    }

    /// Installs the entry without restoring any shard. For drives that refuse the entry because of
    /// their purge floor, the Install is repeated as a recheck (INV-PURGE-2).
    async fn install_entry(
        &self,
        evidence: Evidence,
        holders: HolderMask,
        lacking: &[u8],
    ) -> Result<InstallReplies, StoreError> {
        let id = OperationId::draw(self.set.drives.random.as_ref());
        let mut first = self.install(holders, lacking, None, Some(Recheck::Begin(id))).await?;
        if first.below_floor.is_empty() {
            return Ok(first);
        }
        if !self.is_still_value(evidence, &first.below_floor).await? {
            return Ok(first);
        }
        let again =
            self.install(holders, &first.below_floor, None, Some(Recheck::Done(id))).await?;
        first.short.extend(again.short);
        Ok(InstallReplies {
            whole: first.whole.union(again.whole),
            short: first.short,
            below_floor: again.below_floor,
            refused: first.refused || again.refused,
        })
    }

    /// Performs the read of a recheck. Returns an error if the drives that `refused` the entry may
    /// have deleted it and purged the tombstone. A repair record does not rule that out, because
    /// the record may be stale (INV-PURGE-3).
    async fn is_still_value(&self, evidence: Evidence, refused: &[u8]) -> Result<bool, StoreError> {
        let RegisterLocator { route, scope, version, .. } = self.register;
        let operation = self.candidate.entry.operation;
        if evidence == Evidence::Verified {
            let copies = EntryCopies::read(self.register).await?;
            return Ok(copies.is_some_and(|copies| copies.head.entry.operation == operation));
        }
        let found = find_if_current(self.set, *scope, (&route.key, *version), operation).await?;
        let Some((_, found)) = found else { return Ok(false) };
        if found.holders.count() < self.set.quorum().read()
            && let Some((copies, fate)) =
                Box::pin(EntryCopies::evaluate(self.set, self.register)).await?
            && fate != EntryFate::Live
            && (refused.iter().any(|shard| copies.seen.has(*shard))
                || copies.is_unfit_for_rebuild(self.set.quorum()))
        {
            let message = "a version that only some drives have may have been deleted; run \
                           `adminctl heal start` to compare the drives";
            return Err(StoreError::InvalidRequest { message: message.to_owned() });
        }
        Ok(true)
    }

    /// Restores the shards of the drives in `short`, which took the entry without them.
    async fn restore(&self, short: &[u8]) -> Result<Restored, StoreError> {
        let entry = &self.candidate.entry;
        if entry.geometry.has_data() {
            let body = self.register.clone().own(entry);
            return restore_body(&self.set.bodies, &body, short, self.throttle).await;
        }
        // The entry has no body of its own, so the drives lack shards of its parts.
        self.parts(short).run(self.candidate).await.map(|()| Restored::default())
    }

    /// Writes the register's value to the online drives under a new ballot. Returns `None`, as
    /// [`Self::install_with_shards`] does in that case.
    async fn rewrite_register(&self) -> Result<Option<HolderMask>, StoreError> {
        let seal = OperationId::draw(self.set.drives.random.as_ref());
        let target = Target::Version(self.candidate.version);
        let (scope, route) = (self.register.scope, &self.register.route);
        self.set.resolve(scope, route, target, ResolveMode::Rewrite(seal)).await?;
        self.set.drives.note_healed();
        Ok(None)
    }

    async fn install(
        &self,
        holders: HolderMask,
        shards: &[u8],
        restored: Option<&Restored>,
        recheck: Option<Recheck>,
    ) -> Result<InstallReplies, StoreError> {
        assert!(
            restored.is_none() || !shards.is_empty(),
            "restored data has at least one target shard"
        );
        let Candidate { version, entry, .. } = self.candidate;
        let RegisterLocator { drives, route, scope, .. } = self.register;
        let source = |shard: u8| match restored {
            _ if !entry.geometry.has_data() => Some(ShardSource::NoData),
            None => Some(ShardSource::Held),
            Some(restored) => restored.source(shard),
        };
        let request = |shard: &u8| {
            let install = Install {
                scope: drives.scope(*scope),
                key: route.key.clone(),
                version: *version,
                entry: entry.clone(),
                shard: ShardIndex(*shard),
                source: source(*shard)?,
                holders,
                recheck,
            };
            Some((*shard, DriveRequest::Install(Box::new(install))))
        };
        let mut calls = Calls::default();
        drives.send(route, 0, shards.iter().filter_map(request).collect(), &mut calls);
        let mut installed = InstallReplies::default();
        for (shard, result) in calls.all().await {
            installed.take(shard, result)?;
        }
        if !installed.whole.is_empty() {
            drives.note_healed();
        }
        Ok(installed)
    }
}

impl InstallReplies {
    fn is_refused(&self) -> bool {
        self.refused || !self.below_floor.is_empty()
    }

    fn take(&mut self, shard: u8, result: DriveResult) -> Result<(), StoreError> {
        match result {
            Ok(DriveReply::Accepted(ShardStatus::Missing)) => self.short.push(shard),
            Ok(DriveReply::Accepted(_)) => self.whole = self.whole.with(shard),
            Ok(_) => {}
            Err(DriveError::Refused { refusal: Refusal::Purged { .. }, .. }) => {
                self.below_floor.push(shard);
            }
            Err(DriveError::Refused { refusal: Refusal::BallotReused, .. }) => self.refused = true,
            Err(error) => check_scope(&error)?,
        }
        Ok(())
    }
}
