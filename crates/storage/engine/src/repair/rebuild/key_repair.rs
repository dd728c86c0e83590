//! Restores one register to all new drives that lack it: the chosen entry, its shards, and the
//! shards of its parts.

use holdfast_drive_api::{DriveReply, DriveRequest, Settle};
use holdfast_engine_api::{StoreError, error::damaged};
use holdfast_register::{Candidate, Held, HolderMask, Judgement, Reach, Target, Verdict};
use holdfast_types::{BucketPhase, BucketStamp, Keyspace, OperationId, RegisterKey};

use crate::{
    body::stored::RegisterAt,
    drives::{
        placement::Route,
        question::{Question, check_scope},
    },
    multipart::{UploadAt, UploadParts, record::UploadPhase},
    repair::{
        compare::Compared, comparison_record::ComparisonRecord, copies::EntryCopies,
        healer::EntryRepair,
    },
    set::census::Census,
};

use super::Rebuild;

/// The result for one register.
pub(super) enum Repaired {
    /// It is complete on the new drives. Each got this many bytes.
    Whole(u64),
    /// Every drive has replied, and together they cannot restore what this operation wrote.
    Lost(OperationId, Census, StoreError),
    /// It or its bucket has been deleted.
    Void,
}

/// What becomes of a part of which something is open.
enum PartFate {
    /// Nothing: its upload is over.
    Over,
    /// Its upload takes parts: it can be finished.
    Open,
    /// Nothing is open: something else is the matter.
    Else,
}

impl Rebuild {
    /// Brings one register to the drives, under the stamp its bucket has now.
    pub(super) async fn repair(&self, compared: &Compared) -> Result<Repaired, StoreError> {
        let mut rounds = 0;
        loop {
            let stamp = self.stamps.of(&compared.key);
            if stamp.phase != BucketPhase::Live {
                return Ok(Repaired::Void);
            }
            match self.repair_under(stamp, compared).await {
                Err(StoreError::BucketChanged { current }) if rounds < 2 => {
                    self.stamps.learn(current);
                    rounds += 1;
                }
                Err(StoreError::SetChanged { .. }) if rounds < 2 => rounds += 1,
                Err(error) if rounds < 2 && compared.key.space == Keyspace::Part => {
                    rounds += 1;
                    match self.fate_of_part(stamp, &compared.key).await? {
                        PartFate::Over => return Ok(Repaired::Void),
                        PartFate::Open => {}
                        PartFate::Else => return Err(error),
                    }
                }
                outcome => return outcome,
            }
        }
    }

    /// What becomes of a part that could not be brought. Of a frozen or finished upload nobody but its completion may finish
    /// what is open; one under way is waited for, and one that was left half-way is brought to its end. Once the upload is over
    /// nothing is read by the part's register: what the object names of it comes with the object, and the register goes by and
    /// by (INV-UPLOAD-4).
    async fn fate_of_part(
        &self,
        stamp: BucketStamp,
        part: &RegisterKey,
    ) -> Result<PartFate, StoreError> {
        match self.set.judged_by_all(stamp, part).await? {
            Judgement::Found(found) if found.verdict == Verdict::Open => {}
            _ => return Ok(PartFate::Else),
        }
        let (name, upload, _) = part.upload_parts().map_err(|e| damaged(part, &e))?;
        let at = UploadAt::in_set(&self.set, stamp, &name, upload);
        let phase = self.all.uploads.settled(&at).await?;
        if phase == Some(UploadPhase::Open) {
            return Ok(PartFate::Open);
        }
        // What can go now need not be met again.
        if let Err(error) = (UploadParts { set: &self.set, at: &at }).clean_up().await {
            tracing::debug!(%upload, %error, "cleanup of a finished upload's parts is deferred");
        }
        Ok(PartFate::Over)
    }

    /// Whether a register that could not be brought will never be: every drive shows what it has of it.
    pub(super) async fn judge_failed(
        &self,
        compared: &Compared,
        error: StoreError,
    ) -> Result<Repaired, StoreError> {
        let Some(head) = compared.head() else { return Err(error) };
        let stamp = self.stamps.of(&compared.key);
        let (key, version) = (&compared.key, compared.version);
        let mut operation = head.operation;
        if let Some(open) = self.unrestorable_write(stamp, compared).await {
            match self.abandon(stamp, key, &open).await {
                Ok(()) => return Box::pin(self.repair(compared)).await,
                // With so many holders, it still hides the previous value after the rebuild.
                Err(_)
                    if open.holders.count()
                        >= self.set.quorum().acknowledged(open.entry.data_shards()) =>
                {
                    operation = open.entry.operation;
                }
                // The previous value may be lost as well.
                Err(_) if head.settled => {}
                Err(error) => return Err(error),
            }
        }
        match Census::take(&self.set, stamp, (key, version), operation).await {
            Ok(census) if census.is_lost() => Ok(Repaired::Lost(operation, census, error)),
            _ => Err(error),
        }
    }

    /// The unsettled entry that heads the register, if it has too few shards to be adopted.
    async fn unrestorable_write(
        &self,
        stamp: BucketStamp,
        compared: &Compared,
    ) -> Option<Candidate> {
        let judged = self.set.version_judged_by_all(stamp, &compared.key, compared.version).await;
        let Ok(Judgement::Found(head)) = judged else { return None };
        (head.verdict == Verdict::Open && head.shards.count() < head.entry.data_shards())
            .then_some(head)
    }

    /// Writes the previous value above an interrupted write (INV-MEMBER-8). Readers cannot skip
    /// that write until the new drives count, and those cannot count until the register is read.
    async fn abandon(
        &self,
        stamp: BucketStamp,
        key: &RegisterKey,
        open: &Candidate,
    ) -> Result<(), StoreError> {
        let route = self.set.drives.route(key)?;
        let reach = Reach::Abandon(OperationId::draw(self.set.drives.random.as_ref()));
        let target = Target::Version(open.version);
        let value = Box::pin(self.set.resolve(stamp, &route, target, reach)).await?;
        if value.is_none_or(|value| value.entry.operation != open.entry.operation) {
            tracing::error!(
                ?key,
                version = %open.version,
                good = open.shards.count(),
                need = open.entry.data_shards(),
                "an interrupted write has too few shards left, so the key keeps its previous \
                 value; upload it again if its client saw it succeed"
            );
        }
        Ok(())
    }

    async fn repair_under(
        &self,
        scope: BucketStamp,
        compared: &Compared,
    ) -> Result<Repaired, StoreError> {
        self.all.throttle.wait_while_paused().await;
        let drives = &self.set.drives;
        let route = drives.route(&compared.key)?;
        let version = Some(compared.version);
        let question = Question { scope, route: route.clone(), version, inline: false };
        // Linearizable: what is open is settled first. What it answers was chosen, and whatever comes
        // after it comes to this drive by itself.
        let Some(found) = self.set.look(&question).await? else {
            return Ok(Repaired::Whole(0));
        };
        let candidate = found.candidate;
        let mut bytes = candidate.entry.geometry.shard_len();
        bytes += candidate.entry.parts.iter().map(|part| part.geometry.shard_len()).sum::<u64>();
        let mut slots = self.slots.clone();
        slots.retain(|slot| compared.is_lacking(*slot));
        let shards: Vec<u8> = slots.iter().map(|slot| route.shard_of(*slot)).collect();
        let whole = compared.whole(candidate.entry.operation).into_iter();
        let holders =
            whole.fold(HolderMask::default(), |mask, slot| mask.with(route.shard_of(slot)));
        let holders = shards.iter().copied().fold(holders, HolderMask::with);
        let register = RegisterAt {
            drives: drives.clone(),
            route: route.clone(),
            scope,
            version: candidate.version,
        };
        if self.may_be_purged(&register, compared, &candidate).await? {
            tracing::warn!(key = ?route.key, "not rebuilding a version that may be deleted");
            drives.missed_entries.note(&route.key, candidate.version);
            return Ok(Repaired::Void);
        }
        let throttle = Some(&self.all.throttle);
        let entry =
            EntryRepair { set: &self.set, register: &register, candidate: &candidate, throttle };
        let brought = entry.bring(holders, &shards).await?;
        let parts = entry.parts(&shards).run(&candidate).await;
        for slot in slots.iter().copied().filter(|_| brought.is_some()) {
            if !self.holds(slot, scope, &route, &candidate).await? {
                return Err(drives.below_quorum(1, 0, &[(slot, self.why_refused(slot).await)]));
            }
        }
        parts?;
        // A drive that holds the chosen entry but missed its Settle may lack what is below it.
        slots.retain(|slot| compared.lacks_settle(*slot, candidate.entry.operation));
        if brought.is_some() && !slots.is_empty() {
            let settle = DriveRequest::Settle(Settle {
                scope: drives.scope(scope),
                key: route.key.clone(),
                version: candidate.version,
                operation: candidate.entry.operation,
                holders,
                set_size: drives.n(),
            });
            drives.ask_slots(slots.into_iter().map(|slot| (slot, settle.clone())).collect()).await;
        }
        Ok(Repaired::Whole(bytes.max(1)))
    }

    /// Whether the entry may come from a drive that went back in time, while the others have
    /// deleted and purged it. The comparison then removes or quarantines it (INV-PURGE-3).
    async fn may_be_purged(
        &self,
        register: &RegisterAt,
        compared: &Compared,
        candidate: &Candidate,
    ) -> Result<bool, StoreError> {
        let quorum = self.set.quorum();
        let holders = compared
            .held
            .iter()
            .filter(|(slot, held)| !self.slots.contains(slot) && !held.is_empty());
        let holders = holders.count() as u8;
        if holders >= quorum.read() && holders + quorum.read() >= quorum.n() {
            return Ok(false);
        }
        let evaluated = Box::pin(EntryCopies::evaluate(&self.set, register)).await?;
        let Some((copies, _)) = evaluated.filter(|(copies, _)| {
            copies.head.entry.operation == candidate.entry.operation
                && copies.is_unfit_for_rebuild(quorum)
        }) else {
            return Ok(false);
        };
        if copies.witnesses.intersection(copies.named).count() < quorum.read() {
            // Otherwise this drive could become the witness that gets a live entry erased.
            let time = candidate.entry.ballot.time.0;
            let note = |record: &mut ComparisonRecord| {
                for slot in &self.slots {
                    let newest = record.left_out.entry(*slot as u8).or_default();
                    *newest = time.max(*newest);
                }
            };
            Box::pin(ComparisonRecord::update(&self.set, &note)).await?;
        }
        Ok(true)
    }

    /// Why the drive may not have taken an entry.
    async fn why_refused(&self, slot: usize) -> String {
        let facts = vec![(slot, DriveRequest::Facts)];
        match self.set.drives.ask_slots(facts).await.into_iter().next() {
            Some((_, Ok(DriveReply::Facts(facts)))) if facts.free_bytes == 0 => format!(
                "its file system is full; files that were moved aside also use space, so remove \
                 {}/aside if it is no longer needed",
                facts.path
            ),
            _ => "it did not accept the entry".to_owned(),
        }
    }

    /// Whether the drive itself says that it holds the entry whole, or something newer.
    async fn holds(
        &self,
        slot: usize,
        scope: BucketStamp,
        route: &Route,
        candidate: &Candidate,
    ) -> Result<bool, StoreError> {
        let drives = &self.set.drives;
        let version = Some(candidate.version);
        let question = Question { scope, route: route.clone(), version, inline: false };
        let asked = vec![(slot, question.request(drives))];
        for (_, result) in drives.ask_slots(asked).await {
            match result {
                Ok(DriveReply::View { view, .. }) => {
                    let register = view.registers.get(&candidate.version);
                    let held = register.and_then(|r| r.of_operation(candidate.entry.operation));
                    let newer = register.and_then(|r| r.head());
                    let newer = newer.is_some_and(|h| h.entry.ballot > candidate.entry.ballot);
                    return Ok(held.is_some_and(Held::is_whole) || newer);
                }
                Ok(_) => {}
                Err(error) => check_scope(&error)?,
            }
        }
        Ok(false)
    }
}
