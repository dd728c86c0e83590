//! Bringing a settled entry, with its shards, to drives that lack it.
//!
//! ```text
//! Install "with the shard that you hold" --short--> restore the shard, Install again --> whole
//!       | refused: below the purge floor --> read the register: same entry? --> Install again
//!       | refused all the same
//!       `--> write it anew, for the drives that are up
//! ```

use holdfast_drive_api::{DriveError, DriveReply, DriveRequest, DriveResult, Install, ShardSource};
use holdfast_register::{Candidate, HolderMask, Reach, Recheck, Refusal, ShardStatus, Target};
use holdfast_types::{BucketStamp, OperationId, Quorum, RegisterKey, ShardIndex, VersionId};

use crate::{
    body::{restore::Restored, stored::RegisterAt},
    drives::{
        messages::Calls,
        question::{Question, check_scope},
    },
    error::StoreError,
    set::{Set, owed::ensure_event},
};

use super::part_repair::PartRepair;

/// A settled entry that drives lack.
pub(super) struct EntryRepair<'a> {
    pub(super) set: &'a Set,
    /// Its register.
    pub(super) register: &'a RegisterAt,
    pub(super) candidate: &'a Candidate,
}

/// The entry that an operation wrote, if it is in its register still: neither overwritten nor deleted.
pub(super) async fn still_there(
    set: &Set,
    scope: BucketStamp,
    (key, version): (&RegisterKey, VersionId),
    operation: OperationId,
) -> Result<Option<(RegisterAt, Candidate)>, StoreError> {
    let route = set.drives.route(key)?;
    let question = Question { scope, route, version: Some(version), inline: false };
    let found = set.look(&question).await?.map(|found| found.candidate);
    let register = RegisterAt { drives: set.drives.clone(), route: question.route, scope, version };
    let same = found.filter(|candidate| candidate.entry.operation == operation);
    Ok(same.map(|candidate| (register, candidate)))
}

/// What came of Installs.
#[derive(Default)]
struct Installed {
    /// Drives that hold entry and shard now.
    whole: HolderMask,
    /// Drives that took the entry and lack the shard.
    short: Vec<u8>,
    /// Drives whose purge floor is above the entry.
    below_floor: Vec<u8>,
    /// Whether a drive cannot take the entry at its old ballot for another reason.
    refused: bool,
}

impl EntryRepair<'_> {
    /// Installs the entry on the drives of `lacking`, with their shards; `holders` have theirs. Answers who holds it
    /// then; `None` when it had to be written anew instead, which reached every drive that is up.
    pub(super) async fn bring(
        &self,
        holders: HolderMask,
        lacking: &[u8],
    ) -> Result<Option<HolderMask>, StoreError> {
        assert!(!lacking.is_empty(), "an entry is brought to drives that lack it");
        if !self.candidate.is_firm(Quorum::of(self.set.drives.n())) {
            // Chosen, and not acknowledged: while an Install is on its way somebody may find the entry lost.
            return self.write_anew().await;
        }
        // An installed entry is settled, and the resolver would then not store its event.
        ensure_event(self.set, self.register.scope, &self.register.route.key, self.candidate)
            .await?;
        // Most drives that come back have the shard, or need none: ask before anything is restored.
        let first = self.install_entry(holders, lacking).await?;
        let mut holders = holders.union(first.whole);
        let mut refused = first.is_refused();
        if !first.short.is_empty() {
            let restored = self.restore(&first.short).await?;
            let again = self.install(holders, &first.short, Some(&restored), None).await?;
            holders = holders.union(again.whole);
            refused |= again.is_refused();
        }
        if refused {
            return self.write_anew().await;
        }
        Ok(Some(holders))
    }

    /// Installs the entry without restoring anything, below the purge floor too (INV-PURGE-2).
    async fn install_entry(
        &self,
        holders: HolderMask,
        lacking: &[u8],
    ) -> Result<Installed, StoreError> {
        let id = OperationId::draw(self.set.drives.random.as_ref());
        let mut first = self.install(holders, lacking, None, Some(Recheck::Begin(id))).await?;
        if first.below_floor.is_empty() {
            return Ok(first);
        }
        let RegisterAt { route, scope, version, .. } = self.register;
        let operation = self.candidate.entry.operation;
        if still_there(self.set, *scope, (&route.key, *version), operation).await?.is_none() {
            return Ok(first);
        }
        let again =
            self.install(holders, &first.below_floor, None, Some(Recheck::Done(id))).await?;
        first.short.extend(again.short);
        Ok(Installed {
            whole: first.whole.union(again.whole),
            short: first.short,
            below_floor: again.below_floor,
            refused: first.refused || again.refused,
        })
    }

    /// Makes the shards of drives anew that took the entry without them.
    async fn restore(&self, short: &[u8]) -> Result<Restored, StoreError> {
        let (bodies, entry) = (&self.set.bodies, &self.candidate.entry);
        if entry.geometry.has_data() {
            let body = self.register.clone().own(entry);
            return bodies.restore(&body, short).await;
        }
        // They are short for the sake of parts.
        let repair = PartRepair { bodies, register: self.register, shards: short };
        repair.run(self.candidate).await.map(|()| Restored::default())
    }

    /// Writes what the register holds anew, for the drives that are up.
    async fn write_anew(&self) -> Result<Option<HolderMask>, StoreError> {
        let seal = OperationId::draw(self.set.drives.random.as_ref());
        let target = Target::Version(self.candidate.version);
        let (scope, route) = (self.register.scope, &self.register.route);
        self.set.resolve(scope, route, target, Reach::Rewrite(seal)).await?;
        self.set.drives.note_healed();
        Ok(None)
    }

    async fn install(
        &self,
        holders: HolderMask,
        shards: &[u8],
        restored: Option<&Restored>,
        recheck: Option<Recheck>,
    ) -> Result<Installed, StoreError> {
        assert!(restored.is_none() || !shards.is_empty(), "shards are restored for drives");
        let Candidate { version, entry, .. } = self.candidate;
        let RegisterAt { drives, route, scope, .. } = self.register;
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
        let mut installed = Installed::default();
        for (shard, result) in calls.all().await {
            installed.take(shard, result)?;
        }
        if !installed.whole.is_empty() {
            drives.note_healed();
        }
        Ok(installed)
    }
}

impl Installed {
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
