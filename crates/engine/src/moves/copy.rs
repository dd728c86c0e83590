//! [`Copier`]: one register, written to another set and read back from there.
//!
//! The record is copied as it is, so ETag, time, tags, lock and encryption envelope stay. A body is
//! copied as it is stored, which needs no encryption key, and is encoded for the target's width.

use std::{ops::Range, sync::atomic::Ordering::Relaxed};

use holdfast_register::{Candidate, Judgement};
use holdfast_types::{
    BucketStamp, Entry, EntryKind, Keyspace, OperationId, PartRef, RegisterKey, VersionId,
    note::without_note,
    sabotage::{Bug, planted},
};

use crate::{
    body::hashed::{hash_of, hashed},
    drives::question::Question,
    error::StoreError,
    repair::{census::Census, throttle::RepairTurn},
    set::{
        Set,
        draft::{Draft, Original},
        owed::ensure_event,
        read::FoundValue,
    },
};

use super::{Moves, claim::MoveClaim};

/// Which pass over a window a copy belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PassKind {
    /// The first, which keeps to the rate limit.
    First,
    /// A later one. It has to be faster than the clients, so it only counts against the limit.
    CatchUp,
    /// The last, for which requests wait. It waits for no other work of the node.
    Frozen,
}

/// A body from this size on needs one of the node's few permits for large bodies.
const LARGE_BODY_BYTES: u64 = 1 << 20;

/// Copies the registers of one key.
pub(super) struct Copier<'a> {
    pub(super) moves: &'a Moves,
    pub(super) claim: &'a MoveClaim<'a>,
    pub(super) stamp: BucketStamp,
    pub(super) source: &'a Set,
    pub(super) target: &'a Set,
    pub(super) kind: PassKind,
}

/// A range of the bytes of an entry in the source.
struct SourceBytes<'a> {
    question: &'a Question,
    found: FoundValue,
    range: Range<u64>,
}

/// What is written to the target beside a body.
struct TargetEntry<'a> {
    register: (&'a RegisterKey, VersionId),
    draft: Draft,
    original: Original,
}

impl Copier<'_> {
    /// Makes the target's register say what `question` has found in the source. Returns the
    /// target's operation.
    pub(super) async fn copy(
        &self,
        question: &Question,
        found: Option<FoundValue>,
    ) -> Result<OperationId, StoreError> {
        let register = (&question.route.key, question.version.unwrap_or_default());
        if let Some(found) = &found {
            ensure_event(self.source, self.stamp, register.0, &found.candidate).await?;
        }
        let live = found.filter(|found| match found.candidate.entry.kind {
            EntryKind::Put => true,
            EntryKind::DeleteMarker => !planted(Bug::MoveDropsMarkers),
            EntryKind::Tombstone => false,
        });
        let Some(found) = live else { return self.remove(self.target, register).await };
        let operation = found.candidate.entry.operation;
        match self.copy_entry(question, found, register).await {
            Ok(copy) => {
                self.claim.count(|counts| counts.versions += 1);
                Ok(copy.entry.operation)
            }
            Err(error) if self.claim.accepts_loss() => {
                if !Census::take(self.source, self.stamp, register, operation).await?.is_lost() {
                    return Err(error);
                }
                let (key, version) = register;
                tracing::error!(?key, %version, %error, "gave up an unreadable version");
                self.remove(self.target, register).await
            }
            Err(error) => Err(error),
        }
    }

    /// Writes a tombstone in `set`, which does not own the key.
    pub(super) async fn remove(
        &self,
        set: &Set,
        register: (&RegisterKey, VersionId),
    ) -> Result<OperationId, StoreError> {
        let _turn = self.turn().await;
        let tombstone = Draft::tombstone(self.moves.sets.draw_operation());
        set.write_copy(self.stamp, register, tombstone, Original::default()).await
    }

    async fn copy_entry(
        &self,
        question: &Question,
        found: FoundValue,
        register: (&RegisterKey, VersionId),
    ) -> Result<Candidate, StoreError> {
        let entry = &found.candidate.entry;
        let order = (register.0.space == Keyspace::Object).then_some(entry.order);
        let original = Original { ballot_time: entry.ballot.time, order };
        // A copy is no new write, so it has no event.
        let metadata =
            order.map_or_else(|| entry.metadata.clone(), |_| without_note(&entry.metadata));
        let record = Draft::record(self.moves.sets.draw_operation(), metadata);
        let draft = Draft { kind: entry.kind, ..record };
        if entry.parts.len() <= 1 {
            let range = 0..entry.body_len();
            let bytes = SourceBytes { question, found, range };
            return self.store(TargetEntry { register, draft, original }, bytes).await;
        }
        let draft = draft.with_parts(self.store_parts(question, &found.candidate).await?);
        let no_bytes = SourceBytes { question, found, range: 0..0 };
        let copy = self.store(TargetEntry { register, draft, original }, no_bytes).await?;
        self.check_holders(register, &copy.entry).await?;
        Ok(copy)
    }

    /// Stores an object's parts in the target, as the parts of an upload that does not exist. The
    /// pass removes their registers later, and the object's entry then keeps their bytes.
    async fn store_parts(
        &self,
        question: &Question,
        object: &Candidate,
    ) -> Result<Vec<PartRef>, StoreError> {
        let RegisterKey { bucket, name, .. } = &question.route.key;
        let upload = self.moves.sets.draw_operation();
        let mut parts = Vec::with_capacity(object.entry.parts.len());
        let mut offset = 0;
        for part in &object.entry.parts {
            let key = RegisterKey::part(*bucket, name, upload, part.number);
            let draft = Draft::record(self.moves.sets.draw_operation(), bytes::Bytes::new());
            let register = (&key, VersionId::NULL);
            let entry = TargetEntry { register, draft, original: Original::default() };
            let found = FoundValue { candidate: object.clone(), inline: Vec::new() };
            let range = offset..offset + part.geometry.size;
            offset = range.end;
            let stored = self.store(entry, SourceBytes { question, found, range }).await?.entry;
            let Entry { operation, geometry, .. } = stored;
            parts.push(PartRef { number: part.number, operation, geometry });
        }
        Ok(parts)
    }

    /// Writes an entry with its own body to the target, and verifies both there (INV-MOVE-3).
    async fn store(
        &self,
        TargetEntry { register, mut draft, original }: TargetEntry<'_>,
        SourceBytes { question, found, range }: SourceBytes<'_>,
    ) -> Result<Candidate, StoreError> {
        let Self { moves, stamp, source, target, .. } = *self;
        let size = range.end - range.start;
        match (moves.is_urgent.load(Relaxed), self.kind) {
            (true, _) => {}
            (false, PassKind::First) => moves.pace.wait_for(size).await,
            (false, PassKind::CatchUp | PassKind::Frozen) => moves.pace.charge(size),
        }
        let _large = match (size >= LARGE_BODY_BYTES, self.kind) {
            (false, _) => None,
            (true, PassKind::Frozen) => moves.frozen_bodies.acquire().await.ok(),
            (true, _) => moves.large_bodies.acquire().await.ok(),
        };
        let _turn = self.turn().await;
        let (key, version) = register;
        let metadata = draft.metadata.clone();
        let kind = draft.kind;
        let parts = draft.parts.clone();
        let mut sent = None;
        if size > 0 {
            let body = hashed(source.open_found(question, found, range).await?);
            let received = target.bodies.receive(stamp, key, draft.operation, body, Some(size));
            let received = received.await?;
            draft = draft.with_data(received.data);
            sent = Some((received.digest, received.permit));
        }
        target.write_copy(stamp, register, draft, original).await?;
        let sent = sent.map(|(digest, _permit)| digest);
        let route = target.drives.route(key)?.unguarded();
        let question = Question { scope: stamp, route, version: Some(version), inline: true };
        let is_same = |copy: &FoundValue| {
            let entry = &copy.candidate.entry;
            // The mark of a lock may have been put in front of the record.
            entry.metadata.ends_with(&metadata)
                && (entry.kind, entry.geometry.size, &entry.parts) == (kind, size, &parts)
                && original.order.is_none_or(|order| order == entry.order)
        };
        let copy = target.look(&question).await?.filter(is_same).ok_or_else(|| differs(key))?;
        let candidate = copy.candidate.clone();
        if let Some(sent) = sent
            && hash_of(target.open_found(&question, copy, 0..size).await?).await? != sent
        {
            return Err(differs(key));
        }
        self.claim.count(|counts| counts.bytes += size);
        Ok(candidate)
    }

    async fn turn(&self) -> Option<RepairTurn<'_>> {
        match self.kind {
            PassKind::Frozen => None,
            PassKind::First | PassKind::CatchUp => Some(self.moves.turns.turn().await),
        }
    }

    /// Fails unless as many drives have all parts of an object as its widest part needs to be
    /// acknowledged. Drives check a copy's parts when they accept its entry (INV-REF-2).
    async fn check_holders(
        &self,
        (key, version): (&RegisterKey, VersionId),
        copy: &Entry,
    ) -> Result<(), StoreError> {
        let need = self.target.quorum().acknowledged(copy.body_shards());
        let have = match self.target.version_judged_by_all(self.stamp, key, version).await? {
            Judgement::Found(now) if now.entry.operation == copy.operation => now.shards.count(),
            _ => 0,
        };
        if have >= need { Ok(()) } else { Err(self.target.drives.below_quorum(need, have, &[])) }
    }
}

fn differs(key: &RegisterKey) -> StoreError {
    StoreError::Internal { message: format!("the copy of {key:?} differs from its source") }
}
