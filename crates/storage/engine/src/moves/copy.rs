//! [`Copier`]: copies one register to another set, and verifies the copy by reading it back.
//!
//! The metadata is copied as it is, so ETag, time, tags, lock and encryption envelope stay. A body
//! is copied as it is stored, which needs no encryption key, and is encoded for the drives of the
//! target set.

use std::{collections::BTreeMap, ops::Range, sync::atomic::Ordering::Relaxed};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_engine_api::StoreError;
use holdfast_register::{Candidate, Judgement};
use holdfast_types::{
    BucketStamp, Entry, EntryKind, Keyspace, OperationId, PartRef, RegisterKey, VersionId,
    note::without_note,
    sabotage::{Bug, planted},
};
use tokio::sync::SemaphorePermit;
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    body::hashed::{hash_of, hashed},
    drives::{read_query::ReadQuery, spread},
    repair::throttle::RepairPermit,
    set::{
        Set,
        draft::{Draft, Original},
        owed::ensure_event,
        read::FoundValue,
    },
};

use super::{Moves, claim::MoveLease, window_stamp::WindowStamp};

/// The pass that a copy belongs to. A move copies each *window* (a range of keys) in several
/// passes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PassKind {
    /// The first, which keeps to the rate limit.
    First,
    /// A later one. It has to copy faster than clients write, so it never waits for the rate limit,
    /// although its bytes count against the limit.
    CatchUp,
    /// The last, during which the window is *frozen*: requests for its keys wait. This pass
    /// therefore does not wait for the rate limit or the node's throttle.
    Frozen,
}

/// A body from this size on needs one of the node's few permits for large bodies.
const LARGE_BODY_BYTES: u64 = 1 << 20;

/// The most parts of one object that are copied at once, if the node has enough permits.
const PARTS_AT_ONCE: usize = 32;

/// Copies the registers of one key.
pub(super) struct Copier<'a> {
    pub(super) moves: &'a Moves,
    pub(super) claim: &'a MoveLease,
    pub(super) window_stamp: &'a WindowStamp,
    pub(super) source: &'a Set,
    pub(super) target: &'a Set,
    pub(super) kind: PassKind,
}

/// A range of the bytes of an entry in the source.
struct SourceBytes<'a> {
    key: &'a RegisterKey,
    found: &'a FoundValue,
    range: Range<u64>,
}

/// An entry to write to the target, without its body.
struct TargetEntry<'a> {
    register: (&'a RegisterKey, VersionId),
    draft: Draft,
    original: Original,
}

impl Copier<'_> {
    /// Makes the target's register equal to the value that was `found` in the source. Returns the
    /// operation that it wrote in the target.
    pub(super) async fn copy(
        &self,
        register: (&RegisterKey, VersionId),
        found: Option<&FoundValue>,
    ) -> Result<OperationId, StoreError> {
        if let Some(found) = found {
            let event = |stamp| ensure_event(self.source, stamp, register.0, &found.candidate);
            self.window_stamp.run(event).await?;
        }
        let live = found.filter(|found| match found.candidate.entry.kind {
            EntryKind::Put => true,
            EntryKind::DeleteMarker => !planted(Bug::MoveDropsMarkers),
            EntryKind::Tombstone => false,
        });
        let Some(found) = live else { return self.remove(self.target, register).await };
        let copy = self.copy_entry(register, found).await?;
        self.claim.count(|counts| counts.versions += 1);
        Ok(copy.entry.operation)
    }

    /// The value of a register in `set`, with its inline shards.
    pub(super) async fn read(
        &self,
        set: &Set,
        register: (&RegisterKey, VersionId),
    ) -> Result<Option<FoundValue>, StoreError> {
        let query = &self.query(set, register)?;
        let look = |scope| async move {
            set.read_with_inline(&ReadQuery { scope, ..query.clone() }).await
        };
        self.window_stamp.run(look).await
    }

    fn query(
        &self,
        set: &Set,
        (key, version): (&RegisterKey, VersionId),
    ) -> Result<ReadQuery, StoreError> {
        let route = set.drives.route(key)?;
        let route = if set.index() == self.target.index() { route.unguarded() } else { route };
        Ok(ReadQuery {
            scope: self.window_stamp.stamp(),
            route,
            version: Some(version),
            inline: true,
        })
    }

    /// Whether `error` says that the source set lacks the shards of a version, although enough of
    /// the set's drives are up for a write.
    pub(super) fn is_unreadable(&self, error: &StoreError) -> bool {
        matches!(error, StoreError::BelowQuorum { set, .. } if *set == self.source.index())
            && self.source.drives.is_writable()
    }

    /// Writes a tombstone in `set`, which does not own the key.
    pub(super) async fn remove(
        &self,
        set: &Set,
        register: (&RegisterKey, VersionId),
    ) -> Result<OperationId, StoreError> {
        let _turn = self.turn().await;
        let _writing = self.window_stamp.writes.acquire().await;
        let write = |stamp| {
            let tombstone = Draft::tombstone(self.moves.sets.draw_operation());
            set.write_copy(stamp, register, tombstone, Original::default())
        };
        self.window_stamp.run_repeatable(write).await
    }

    async fn copy_entry(
        &self,
        register: (&RegisterKey, VersionId),
        found: &FoundValue,
    ) -> Result<Candidate, StoreError> {
        let key = register.0;
        let entry = &found.candidate.entry;
        let order = (register.0.space == Keyspace::Object).then_some(entry.order);
        let original = Original { ballot_time: entry.ballot.time, order };
        // A copy is not a new write, so it gets no event note.
        let metadata =
            order.map_or_else(|| entry.metadata.clone(), |_| without_note(&entry.metadata));
        let record = Draft::record(self.moves.sets.draw_operation(), metadata);
        let draft = Draft { kind: entry.kind, ..record };
        if entry.parts.len() <= 1 {
            let range = 0..entry.body_len();
            let bytes = SourceBytes { key, found, range };
            return self.store(TargetEntry { register, draft, original }, bytes).await;
        }
        let draft = draft.with_parts(self.store_parts(key, found, 0..entry.parts.len()).await?);
        let no_bytes = SourceBytes { key, found, range: 0..0 };
        let copy = self.store(TargetEntry { register, draft, original }, no_bytes).await?;
        self.check_holders(register, &copy.entry).await?;
        Ok(copy)
    }

    /// Stores an object's parts with these indexes in the target, each in a temporary part register
    /// under a made-up upload ID. The pass removes the parts' registers later, and the bytes stay
    /// because the object's entry refers to them.
    pub(super) async fn store_parts(
        &self,
        key: &RegisterKey,
        found: &FoundValue,
        indexes: Range<usize>,
    ) -> Result<Vec<PartRef>, StoreError> {
        let parts = &found.candidate.entry.parts;
        let store = |at: usize| {
            let bytes =
                SourceBytes { key, found, range: parts.offset_of(at)..parts.offset_of(at + 1) };
            async move { Ok::<_, StoreError>((at, self.store_part(&parts[at], bytes).await?)) }
        };
        let stores = stream::iter(indexes.start..indexes.end.min(parts.len())).map(store);
        let stored: BTreeMap<usize, PartRef> =
            stores.buffer_unordered(PARTS_AT_ONCE).try_collect().await?;
        Ok(stored.into_values().collect())
    }

    /// Copies one part, unless some node has done so. The name of the copy's register is derived
    /// from the original's operation, so every node finds it. A second register, the receipt, names
    /// the copy's operation once the copy is verified (INV-MOVE-3).
    async fn store_part(
        &self,
        part: &PartRef,
        bytes: SourceBytes<'_>,
    ) -> Result<PartRef, StoreError> {
        let RegisterKey { bucket, name, .. } = bytes.key;
        let number = part.number;
        let upload = xxh3_128(&part.operation.to_bytes());
        let key = RegisterKey::part(*bucket, name, OperationId(upload), number);
        let receipt_key = RegisterKey::part(*bucket, name, OperationId(upload ^ 1), number);
        let register = (&key, VersionId::NULL);
        let receipt = (&receipt_key, VersionId::NULL);
        let receipt_of = |copy: &Entry| {
            Bytes::from([part.operation.to_bytes(), copy.operation.to_bytes()].concat())
        };
        let part_of =
            |copy: &Entry| PartRef { number, operation: copy.operation, geometry: copy.geometry };
        if let Some(stored) = self.read(self.target, receipt).await?
            && let Some(copy) = self.read(self.target, register).await?
            && stored.candidate.entry.metadata == receipt_of(&copy.candidate.entry)
        {
            return Ok(part_of(&copy.candidate.entry));
        }
        let record = |metadata| Draft::record(self.moves.sets.draw_operation(), metadata);
        let original = Original::default();
        let entry = TargetEntry { register, draft: record(Bytes::new()), original };
        let copy = self.store(entry, bytes).await?.entry;
        let write =
            |stamp| self.target.write_copy(stamp, receipt, record(receipt_of(&copy)), original);
        self.window_stamp.run_repeatable(write).await?;
        Ok(part_of(&copy))
    }

    /// Writes an entry with its own body to the target, and verifies both there (INV-MOVE-3).
    async fn store(
        &self,
        entry: TargetEntry<'_>,
        bytes: SourceBytes<'_>,
    ) -> Result<Candidate, StoreError> {
        let size = bytes.range.end - bytes.range.start;
        let _large = self.admit(size).await;
        // No space is reserved for a frozen window, because requests are waiting. The registry
        // needs no reservation either, because drives keep their own reserve for it.
        let _space =
            if self.kind == PassKind::Frozen || bytes.key.bucket == BucketStamp::REGISTRY.id {
                None
            } else {
                Some(self.moves.headroom.reserve(&self.moves.sets, self.target, size).await?)
            };
        let _busy = self.claim.busy.read().await;
        let _turn = self.turn().await;
        let copy =
            self.window_stamp.run_repeatable(|_| self.write_and_verify(&entry, &bytes)).await?;
        self.claim.count(|counts| counts.bytes += size);
        Ok(copy)
    }

    /// Waits for the rate limit, the end of a pause, and a permit if the body is large.
    async fn admit(&self, size: u64) -> Option<SemaphorePermit<'_>> {
        let Self { moves, claim, kind, .. } = *self;
        let permit = || async move {
            match (moves.is_urgent.load(Relaxed), kind) {
                (true, _) => {}
                (false, PassKind::First) => moves.pace.wait_for(size).await,
                (false, PassKind::CatchUp | PassKind::Frozen) => moves.pace.charge(size),
            }
            match (size >= LARGE_BODY_BYTES, kind) {
                (false, _) => None,
                (true, PassKind::Frozen) => moves.frozen_bodies.acquire().await.ok(),
                (true, _) => moves.large_bodies.acquire().await.ok(),
            }
        };
        if kind == PassKind::Frozen {
            return permit().await;
        }
        loop {
            claim.until(|claim| !claim.is_paused()).await;
            tokio::select! {
                biased;
                () = claim.until(MoveLease::is_paused) => {}
                permit = permit() => if !claim.is_paused() { return permit },
            }
        }
    }

    async fn write_and_verify(
        &self,
        entry: &TargetEntry<'_>,
        bytes: &SourceBytes<'_>,
    ) -> Result<Candidate, StoreError> {
        let Self { moves, window_stamp, source, target, .. } = *self;
        let TargetEntry { register, original, .. } = *entry;
        let runner = &moves.sets.seams.runner;
        let key = register.0;
        let size = bytes.range.end - bytes.range.start;
        let mut draft = Draft { operation: moves.sets.draw_operation(), ..entry.draft.clone() };
        let metadata = draft.metadata.clone();
        let kind = draft.kind;
        let parts = draft.parts.clone();
        let mut sent = None;
        if size > 0 {
            let FoundValue { candidate, inline } = bytes.found;
            let query = self.query(source, (bytes.key, candidate.version))?;
            let found = FoundValue { candidate: candidate.clone(), inline: inline.clone() };
            let source = source.clone();
            let range = bytes.range.clone();
            let bodies = target.bodies.clone();
            let stamp = window_stamp.stamp();
            let key = key.clone();
            let operation = draft.operation;
            let send = async move {
                let body = hashed(source.open_found(&query, found, range).await?);
                bodies.receive(stamp, &key, operation, body, Some(size)).await
            };
            let received = spread::body(runner, size, Box::pin(send)).await?;
            draft = draft.with_data(received.data);
            sent = Some((received.digest, received.permit));
        }
        let writing = window_stamp.writes.acquire().await;
        window_stamp
            .run(move |stamp| target.write_copy(stamp, register, draft.clone(), original))
            .await?;
        drop(writing);
        let sent = sent.map(|(digest, _permit)| digest);
        let is_same = |copy: &FoundValue| {
            let entry = &copy.candidate.entry;
            // The write may have prepended a lock record to the metadata.
            entry.metadata.ends_with(&metadata)
                && (entry.kind, entry.geometry.size, &entry.parts) == (kind, size, &parts)
                && original.order.is_none_or(|order| order == entry.order)
        };
        let copy =
            self.read(target, register).await?.filter(is_same).ok_or_else(|| differs(key))?;
        let query = self.query(target, register)?;
        let candidate = copy.candidate.clone();
        let target = target.clone();
        let hash = async move { hash_of(target.open_found(&query, copy, 0..size).await?).await };
        if let Some(sent) = sent
            && spread::body(runner, size, Box::pin(hash)).await? != sent
        {
            return Err(differs(key));
        }
        Ok(candidate)
    }

    async fn turn(&self) -> Option<RepairPermit> {
        match self.kind {
            PassKind::Frozen => None,
            PassKind::First | PassKind::CatchUp => Some(self.moves.turns.turn().await),
        }
    }

    /// Fails unless `A_v` drives have all parts of a copied object. `A_v` is computed for the part
    /// with the most data shards. Drives check a copy's parts when they accept its entry
    /// (INV-REF-2).
    async fn check_holders(
        &self,
        (key, version): (&RegisterKey, VersionId),
        copy: &Entry,
    ) -> Result<(), StoreError> {
        let need = self.target.quorum().acknowledged(copy.body_shards());
        let judge = |stamp| self.target.evaluate_version_on_all_drives(stamp, key, version);
        let have = match self.window_stamp.run(judge).await? {
            Judgement::Found(now) if now.entry.operation == copy.operation => now.shards.count(),
            _ => 0,
        };
        if have >= need { Ok(()) } else { Err(self.target.drives.below_quorum(need, have, &[])) }
    }
}

fn differs(key: &RegisterKey) -> StoreError {
    StoreError::Internal { message: format!("the copy of {key:?} differs from its source") }
}
