//! [`NarrowVersion`]: replaces the bytes of one version with their encoding for the whole set.
//!
//! The new entry is a revision with the same metadata and order, and without an event note. The
//! bytes are copied as they are stored, so no encryption key is needed (INV-CRYPT-5).

use std::{ops::Range, time::Duration};

use holdfast_drive_api::{DriveRequest, Pin};
use holdfast_engine_api::StoreError;
use holdfast_register::{Candidate, HolderMask, Judgement};
use holdfast_types::{
    BucketStamp, Entry, Footprint, PartRef, RegisterKey, VersionId, note::without_note,
};

use crate::{
    body::{
        admission::Permit,
        data::Data,
        hashed::{hash_of, hashed},
        reupload::Uploader,
    },
    bucket::{LiveBucket, backup},
    drives::{read_query::ReadQuery, spread},
    multipart::{
        UploadLocator, UploadParts,
        staging::{draw_staging_id, staged_metadata},
        uploads_with_parts,
    },
    set::{
        Set,
        draft::{Draft, DraftDecision},
        read::FoundValue,
    },
    task,
};

use super::Reencoder;

/// A body of at least this size needs a `large_bodies` permit.
const LARGE_BODY_BYTES: u64 = 1 << 20;

/// The longest wait for this node's other work on the same key. Proceeding without the lock is
/// safe, and only wastes traffic.
const KEY_WAIT: Duration = Duration::from_secs(3600);

/// One version that a drive has listed as narrow.
#[derive(Clone, Copy)]
pub(super) struct NarrowVersion<'a> {
    pub(super) reencoder: &'a Reencoder,
    pub(super) set: &'a Set,
    pub(super) bucket: &'a str,
    pub(super) key: &'a RegisterKey,
    pub(super) version: VersionId,
}

impl NarrowVersion<'_> {
    /// Re-encodes the version. Returns false if there was nothing to do, if the work has to wait,
    /// or if another write came in between.
    pub(super) async fn reencode(self) -> Result<bool, StoreError> {
        let _permit = self.reencoder.versions.acquire().await;
        let _lock = self.reencoder.keys.take(self.key, KEY_WAIT).await;
        let mut is_changed = false;
        loop {
            let (query, found) = self.as_owner(|stamp| self.look(stamp)).await?;
            let parity = self.set.quorum().stored_parity();
            let is_narrow = |it: &FoundValue| {
                Footprint::of_version(0, &it.candidate.entry, parity).narrow_versions > 0
            };
            let Some(found) = found.filter(is_narrow) else { return Ok(is_changed) };
            // The writer of an unsettled entry may still be active, or may not have stored its
            // event yet (INV-FEED-1). Neither applies to this loop's own previous revision.
            let current = &found.candidate;
            let is_own = is_changed && current.entry.is_rewritten() && !current.owes_event();
            if !(current.flagged || is_own) || self.reencoder.obstacle(self.set).is_some() {
                return Ok(false);
            }
            if found.candidate.entry.parts.is_empty() {
                return self.replace_body(&query, found).await;
            }
            if !self.replace_parts(&query, found).await? {
                return Ok(false);
            }
            is_changed = true;
        }
    }

    /// Runs `work` under the bucket's current stamp, if the key is in this set and stays there.
    async fn as_owner<T, F>(
        self,
        work: impl Fn(BucketStamp) -> F + Send + Sync,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>> + Send,
    {
        let uploads = &self.reencoder.uploads;
        let work = &work;
        let checked = |live: LiveBucket| async move {
            let RegisterKey { bucket, name, .. } = self.key;
            let owner = uploads.buckets.set_of(&live, name).await?.index();
            let goal = uploads.buckets.set_in(uploads.sets.layout().goal().0, *bucket, name);
            if live.stamp.id == *bucket && [owner, goal.index()] == [self.set.index(); 2] {
                return work(live.stamp).await;
            }
            // The cached bucket record may be outdated, and no drive was queried that could report
            // a newer stamp.
            let current = uploads.buckets.recent(self.bucket).await?.stamp;
            if current != live.stamp {
                return Err(StoreError::BucketChanged { current });
            }
            Err(deferred("it is moving between pools; see `adminctl pool status`"))
        };
        uploads.buckets.with_live(self.bucket, checked).await
    }

    async fn look(self, scope: BucketStamp) -> Result<(ReadQuery, Option<FoundValue>), StoreError> {
        let route = self.set.drives.route(self.key)?;
        let query = ReadQuery { scope, route, version: Some(self.version), inline: true };
        let found = self.set.read_with_inline(&query).await?;
        Ok((query, found))
    }

    /// Stores the whole body again, in one piece.
    async fn replace_body(self, query: &ReadQuery, found: FoundValue) -> Result<bool, StoreError> {
        let old = found.candidate.entry.clone();
        let (draft, _memory) = self.encode(query, found, 0..old.body_len(), self.key).await?;
        self.commit(&old, draft).await
    }

    /// Replaces the next narrow parts of an object.
    async fn replace_parts(self, query: &ReadQuery, found: FoundValue) -> Result<bool, StoreError> {
        let Self { set, key, .. } = self;
        let uploads = &self.reencoder.uploads;
        // An interrupted completion of a multipart upload recognizes its object by the operation
        // ID, which is about to change. Finish such completions first.
        let earlier = uploads_with_parts(set, query.scope, &key.name).await?;
        for at in &earlier {
            uploads.settled(at).await?;
        }
        let is_replaced = if found.candidate.entry.parts.len() > 1 {
            self.replace_batch(query, &found.candidate).await?
        } else {
            self.replace_body(query, found).await?
        };
        // Clean up now, or the registers of the old parts would keep their bytes until the next
        // periodic sweep of uploads (`multipart::cleanup`).
        for at in &earlier {
            log_leftovers(UploadParts { set, at }.clean_up().await);
        }
        Ok(is_replaced)
    }

    /// Stages some parts, commits them, and frees their registers. To *stage* a part is to store
    /// its new encoding in a part register, under an upload ID for which no upload exists. After a
    /// crash at any point the version is intact, and `multipart::cleanup` frees the registers.
    async fn replace_batch(self, query: &ReadQuery, old: &Candidate) -> Result<bool, StoreError> {
        let Self { set, key, .. } = self;
        let sets = &self.reencoder.uploads.sets;
        let at = &UploadLocator::in_set(set, query.scope, &key.name, draw_staging_id(sets));
        let replace = async {
            let end = task::after(set.drives.knobs.reencode_batch);
            let mut parts = old.entry.parts.to_vec();
            let mut offset = 0;
            let mut is_first = true;
            for part in &mut parts {
                let range = offset..offset + part.geometry.size;
                offset = range.end;
                if !part.geometry.is_narrow(set.quorum().stored_parity()) {
                    continue;
                }
                if !is_first && task::until(end).is_zero() {
                    break;
                }
                match self.stage(query, old, range, (at, part.number)).await {
                    Ok(staged) => *part = staged,
                    // Committing the parts so far frees their old encodings.
                    Err(StoreError::Full { .. }) if !is_first => break,
                    Err(error) => return Err(error),
                }
                is_first = false;
            }
            let draft = Draft::record(sets.draw_operation(), bytes::Bytes::new());
            self.commit(&old.entry, draft.with_parts(parts)).await
        };
        let outcome = replace.await;
        let free = |stamp| async move {
            UploadParts { set, at: &UploadLocator { stamp, ..at.clone() } }.free_staged().await
        };
        log_leftovers(self.as_owner(free).await);
        outcome
    }

    /// Stores `range` of the body as a staged part, with a shard on every drive.
    async fn stage(
        self,
        query: &ReadQuery,
        old: &Candidate,
        range: Range<u64>,
        (at, number): (&UploadLocator, u16),
    ) -> Result<PartRef, StoreError> {
        let set = self.set;
        let key = &at.part(number);
        let found = FoundValue { candidate: old.clone(), inline: Vec::new() };
        let (draft, _memory) = self.encode(query, found, range, key).await?;
        let draft = Draft { metadata: staged_metadata(self.version), ..draft };
        let route = &set.drives.route(key)?.unguarded();
        let write = |stamp| set.write_on(stamp, route, VersionId::NULL.into(), draft.clone());
        self.as_owner(write).await?;
        // A write does not wait for its slowest drives, so poll until all drives have their shards.
        let end = task::after(set.drives.knobs.settle_without);
        while !task::until(end).is_zero() {
            if let Judgement::Found(part) =
                self.as_owner(|it| set.evaluate_on_all_drives(it, key)).await?
                && let Entry { operation, geometry, .. } = part.entry
                && operation == draft.operation
                && part.shards == HolderMask::full(set.drives.n())
                && !geometry.is_narrow(set.quorum().stored_parity())
            {
                return Ok(PartRef { number, operation, geometry });
            }
            tokio::time::sleep(set.drives.knobs.settle_every).await;
        }
        Err(lost_a_drive())
    }

    /// A draft for the register `to`, with `range` of the body as its data. If the shards are too
    /// large to be inline, they are uploaded to every drive and verified by reading them back
    /// (INV-ENCODE-1).
    async fn encode(
        self,
        query: &ReadQuery,
        found: FoundValue,
        range: Range<u64>,
        to: &RegisterKey,
    ) -> Result<(Draft, Permit), StoreError> {
        let Self { reencoder, set, .. } = self;
        let size = range.end - range.start;
        reencoder.throttle.wait_for(size).await;
        let _permit = match size >= LARGE_BODY_BYTES {
            true => Some(reencoder.large_bodies.acquire().await),
            false => None,
        };
        let _space = reencoder.reserve_space(set, size).await?;
        let scope = self.as_owner(|stamp| async move { Ok(stamp) }).await?;
        let operation = reencoder.uploads.sets.draw_operation();
        let runner = &set.drives.runner;
        let copier = set.clone();
        let query = query.clone();
        let key = to.clone();
        let copy = async move {
            let body = hashed(copier.open_found(&query, found, range).await?);
            copier.bodies.receive(scope, &key, operation, body, Some(size)).await
        };
        let received = spread::body(runner, size, Box::pin(copy)).await?;
        assert_eq!(received.size, size, "a body keeps its size");
        if let Data::Uploaded(shards) = &received.data {
            if shards.geometry.is_narrow(set.quorum().stored_parity())
                || shards.holders().count() < set.drives.n()
            {
                return Err(lost_a_drive());
            }
            let uploader = Uploader { bodies: &set.bodies, scope, route: &set.drives.route(to)? };
            let hashing = Box::pin(hash_of(uploader.read_back(shards.clone())));
            if spread::body(runner, size, hashing).await? != received.digest {
                let message = "the new encoding differs from the old one".to_owned();
                return Err(StoreError::Internal { message });
            }
        }
        let draft = Draft::record(operation, bytes::Bytes::new()).with_data(received.data);
        Ok((draft, received.permit))
    }

    /// Gives the version the bytes of `draft`, unless its register was written or sealed since
    /// `old` was read (INV-ENCODE-1, INV-ENCODE-2).
    async fn commit(self, old: &Entry, draft: Draft) -> Result<bool, StoreError> {
        self.pin(old).await?;
        if self.reencoder.is_backing_up().await? {
            return Err(deferred(backup::OBSTACLE));
        }
        let client = self.reencoder.uploads.buckets.client_of(self.bucket);
        let metadata = without_note(&old.metadata);
        let draft = Draft { metadata, is_revision: true, ..draft }.of_client(client);
        let decide = |current: Option<&Candidate>| {
            Ok(if current.is_some_and(|it| it.entry.id() == old.id()) {
                DraftDecision::Write(draft.clone(), true)
            } else {
                DraftDecision::Keep(false)
            })
        };
        self.as_owner(|stamp| self.set.update(stamp, self.key.clone(), self.version, decide)).await
    }

    /// Keeps the drives from freeing the old bytes for a while, for the sake of GETs that have
    /// found the old entry but have not pinned its bytes yet. Fails unless every drive is still
    /// online.
    async fn pin(self, old: &Entry) -> Result<(), StoreError> {
        let drives = &self.set.drives;
        let pin = DriveRequest::Pin(Pin {
            operations: old.data_operations().collect(),
            lease: self.reencoder.uploads.sets.draw_operation(),
            ttl_micros: drives.knobs.pin_lease.as_micros() as u64,
            discards_uploads: false,
            discarded_upload: None,
        });
        let requests = (0..drives.n().into()).map(|slot| (slot, pin.clone())).collect();
        let replies = drives.ask_slots(requests).await;
        let pinned = replies.iter().filter(|(_, reply)| reply.is_ok()).count();
        if pinned == usize::from(drives.n()) { Ok(()) } else { Err(lost_a_drive()) }
    }
}

fn log_leftovers(freed: Result<bool, StoreError>) {
    if let Err(error) = freed {
        tracing::debug!(%error, "a later sweep frees the parts of a re-encoded object");
    }
}

fn lost_a_drive() -> StoreError {
    deferred("a drive did not respond in time; it is retried automatically")
}

fn deferred(why: &str) -> StoreError {
    StoreError::Overloaded { message: why.to_owned() }
}
