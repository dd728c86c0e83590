//! Replaces the metadata of a version, on condition that no other write has changed it meanwhile.
//!
//! The new entry refers to the stored bytes as its parts, and drives keep bytes as long as any
//! entry refers to them (INV-REF-1). A drive that lacks the bytes stores the entry with its shard
//! marked as missing, and is healed (INV-REF-2). The bytes are stored again in three cases:
//!
//! - The body is small enough to be stored inside its entry, where a read finds it in one round. If
//!   such a body is unreadable, a revision refers to the old bytes instead, so that a legal hold
//!   can still be lifted.
//! - A copy onto itself needs a new checksum. Reading the bytes may take longer than an epoch of a
//!   move, and only a write with an upload continues under a newer stamp.
//! - Some drive lacks the bytes, and would accept the new entry without marking its shard as
//!   missing. This is possible if the write is a copy onto itself, which takes a new order.

use std::future::ready;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use holdfast_drive_api::{DriveReply, DriveResult, ShardSource};
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{BodyDigest, ObjectInfo, Revision},
    bucket_lock::BucketLock,
    checksum::Algorithm,
    events::ObjectChange,
    replication::WriteCause,
};
use holdfast_register::{Candidate, HolderMask, Judgement, ShardStatus};
use holdfast_types::{BucketStamp, Entry, OperationId, PartList, PartRef, RegisterKey, VersionId};

use crate::{
    body::{
        data::Data,
        is_inline_geometry,
        stored::{RegisterLocator, StoredBody},
    },
    bucket::LiveBucket,
    drives::{cork, read_query::ReadQuery},
    live_meta::live_meta,
    replica::{
        VERSION_EXISTS, check_named,
        lost_body::find_lost,
        merge::{merged, raise_times},
        register_of,
    },
    set::{
        Set,
        draft::{Draft, DraftDecision},
        owed::ensure_event,
        read::FoundValue,
    },
};

use super::{
    Objects, check_key,
    digested::{digested, undigested},
    get::live,
};

/// The most attempts when other writes interfere.
const ROUNDS_MAX: u32 = 8;

/// How many parts are checked concurrently.
const PARTS_AT_ONCE: usize = 64;

/// Applies a revision, which changes only the metadata of a version.
pub(super) async fn revise(
    objects: &Objects,
    object: (&str, &Bytes),
    version: Option<VersionId>,
    revision: &Revision,
) -> Result<ObjectInfo, StoreError> {
    let revise = |old: &ObjectMeta| {
        let now_micros = objects.sets.now_micros();
        let mut meta = old.clone();
        match revision {
            Revision::Tags(tags) => meta.tags.clone_from(tags),
            Revision::Acl(acl) => meta.acl = *acl,
            Revision::Retention { retention, .. } => meta.lock.retention = *retention,
            Revision::LegalHold(is_on) => meta.lock.legal_hold = Some(*is_on),
            Revision::Replica(source) => meta = meta.with_attributes((**source).clone()),
            Revision::Merge { replica, metadata } => {
                meta = merged(old, replica, metadata.as_deref(), now_micros)?;
            }
            Revision::Envelope { old, new } => meta.replace_envelope(old, new)?,
        }
        raise_times(revision, &mut meta, now_micros);
        Ok(NewMetadata { meta, sums: DigestPolicy::Stay })
    };
    let bypass_governance = matches!(
        revision,
        Revision::Retention { bypass_governance: true, .. }
            | Revision::Replica(_)
            | Revision::Merge { .. }
    );
    let change = match revision {
        Revision::Tags(_) => Some((ObjectChange::Tags, WriteCause::Client)),
        Revision::Acl(_) => Some((ObjectChange::Acl, WriteCause::Client)),
        Revision::Retention { .. } => Some((ObjectChange::Retention, WriteCause::Client)),
        Revision::LegalHold(_) => Some((ObjectChange::LegalHold, WriteCause::Client)),
        Revision::Replica(_) | Revision::Merge { .. } => {
            Some((ObjectChange::Tags, WriteCause::Replica))
        }
        Revision::Envelope { .. } => None,
    };
    let rewriting =
        &MetadataRewrite { objects, object, version, bypass_governance, change, revise: &revise };
    let (bucket, key) = object;
    check_key(key)?;
    let work = |live: LiveBucket| async move {
        if matches!(revision, Revision::Retention { .. } | Revision::LegalHold(_)) {
            BucketLock::required(&live.settings.texts)?;
        }
        let outcome = rewriting.under(live.clone()).await;
        if let Revision::Merge { replica, .. } = revision
            && outcome.as_ref().is_err_and(|error| *error == VERSION_EXISTS)
        {
            let set = objects.buckets.set_of(&live, key).await?;
            let key = RegisterKey::object(live.stamp.id, key.clone());
            // If the stored body is lost, report the version as missing, so that the replication
            // source sends the whole version again.
            if find_lost(replica, set, live.stamp, &key).await?.is_some() {
                return Err(StoreError::NoSuchVersion);
            }
        }
        outcome
    };
    objects.buckets.with_live(bucket, work).await
}

/// The replacement of one version's metadata.
pub(super) struct MetadataRewrite<'a> {
    pub(super) objects: &'a Objects,
    /// Bucket and key.
    pub(super) object: (&'a str, &'a Bytes),
    /// The latest version when `None`.
    pub(super) version: Option<VersionId>,
    /// See [`Draft::bypass_governance`].
    pub(super) bypass_governance: bool,
    /// The change that is reported to notifications and replication, if any.
    pub(super) change: Option<(ObjectChange, WriteCause)>,
    /// Computes the new record from the current one. May be called several times.
    pub(super) revise: &'a (dyn Fn(&ObjectMeta) -> Result<NewMetadata, StoreError> + Send + Sync),
}

/// The new record of an object.
pub(super) struct NewMetadata {
    pub(super) meta: ObjectMeta,
    pub(super) sums: DigestPolicy,
}

/// What happens to the ETag, the checksum and the list of parts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DigestPolicy {
    /// They are kept, as are the version's ID and order: the write is a revision.
    Stay,
    /// They are kept, but the write is a copy, which takes a new order.
    Copied,
    /// The write is a copy, and they become those of a single PUT with this checksum algorithm.
    Fresh(Option<Algorithm>),
}

impl MetadataRewrite<'_> {
    /// Returns the object with its new metadata.
    pub(super) async fn under(&self, known: LiveBucket) -> Result<ObjectInfo, StoreError> {
        let stamp = known.stamp;
        let (bucket, key) = self.object;
        let key = RegisterKey::object(stamp.id, key.clone());
        let set = self.objects.buckets.set_of(&known, &key.name).await?;
        let route = set.drives.route(&key)?;
        let version = match self.version {
            Some(id) => Some(register_of(set, stamp, &key, id).await?),
            None => None,
        };
        let query = ReadQuery { scope: stamp, route, version, inline: true };
        let client = self.objects.buckets.writer_of(bucket, &known);
        for _ in 0..ROUNDS_MAX {
            let found = live(set.read_for_client(&query, false, None).await?, self.version)?;
            let version = found.candidate.version;
            let read = found.candidate.entry.operation;
            let old = live_meta(Some(&found.candidate))?.expect("a live object has metadata");
            check_named(self.version, old.version_id(version))?;
            let revision = (self.revise)(&old)?;
            let is_revision = revision.sums == DigestPolicy::Stay;
            if is_revision {
                // A revision does not inherit the old entry's note, so that entry's event must be
                // stored first.
                ensure_event(set, stamp, &key, &found.candidate).await?;
            } else {
                // The key may have been overwritten since the gateway authorized the copy's read.
                self.objects.buckets.check_source(bucket, &key.name, &old).await?;
            }
            let (draft, meta) = self.draft(set, &query, found, (&old, revision)).await?;
            let bypass_governance = self.bypass_governance;
            let draft = Draft { is_revision, bypass_governance, ..draft }.of_client(client.clone());
            let draft = match self.change {
                Some((change, cause)) => draft.noting_as(&key.name, change, cause),
                None => draft,
            };
            if replace(set, stamp, (&key, version), read, &draft).await? {
                return Ok(ObjectInfo { version: old.version_id(version), meta });
            }
        }
        Err(StoreError::ConditionalConflict)
    }

    /// The entry that replaces `found`.
    async fn draft(
        &self,
        set: &Set,
        query: &ReadQuery,
        found: FoundValue,
        (old, NewMetadata { meta, sums }): (&ObjectMeta, NewMetadata),
    ) -> Result<(Draft, ObjectMeta), StoreError> {
        let operation = self.objects.sets.draw_operation();
        let entry = &found.candidate.entry;
        let is_inline = entry.parts.is_empty() && is_inline_geometry(&entry.geometry);
        // A drive notices that it lacks the bytes of a revision, but not those of a copy.
        let drives_notice = sums == DigestPolicy::Stay;
        let parts = parts_of(entry);
        let refer =
            |meta: ObjectMeta| (Draft::record(operation, meta.to_bytes()).with_parts(parts), meta);
        let can_refer = !is_inline
            && match sums {
                DigestPolicy::Stay => true,
                DigestPolicy::Copied => is_on_every_drive(set, query, &found.candidate).await?,
                DigestPolicy::Fresh(_) => false,
            };
        if can_refer {
            return Ok(refer(meta));
        }
        let size = entry.body_len();
        let stored = match set.open_found(query, found, 0..size).await {
            Err(StoreError::BelowQuorum { .. }) if drives_notice => return Ok(refer(meta)),
            outcome => outcome?,
        };
        let body = match sums {
            DigestPolicy::Fresh(kind) => digested(stored, (old, &(0..size)), kind),
            DigestPolicy::Stay | DigestPolicy::Copied => undigested(stored),
        };
        let key = &query.route.key;
        let received = set.bodies.receive(query.scope, key, operation, body, Some(size)).await?;
        assert_eq!(received.size, size, "a rewrite keeps the object's size");
        let BodyDigest { etag, checksum } = received.digest;
        let meta = match sums {
            DigestPolicy::Fresh(_) => ObjectMeta { etag, checksum, parts: PartList::EMPTY, ..meta },
            DigestPolicy::Stay | DigestPolicy::Copied => meta,
        };
        Ok((Draft::record(operation, meta.to_bytes()).with_data(received.data), meta))
    }
}

/// Writes `draft` if the register still holds the operation `read`, and returns whether `draft` was
/// written.
///
/// If the body was uploaded again, the write continues under newer stamps while its key stays in
/// `set`. Starting over would not work during a move, because the bucket's epoch would rise again
/// before a large body was uploaded.
async fn replace(
    set: &Set,
    mut stamp: BucketStamp,
    (key, version): (&RegisterKey, VersionId),
    read: OperationId,
    draft: &Draft,
) -> Result<bool, StoreError> {
    let decide = |current: Option<&Candidate>| {
        let holds = |operation| current.is_some_and(|c| c.entry.operation == operation);
        Ok(if holds(read) {
            DraftDecision::Write(draft.clone(), true)
        } else {
            DraftDecision::Keep(holds(draft.operation))
        })
    };
    loop {
        let outcome = set.update(stamp, key.clone(), version, decide).await;
        let has_upload = matches!(&draft.data, Data::Uploaded(upload) if !upload.is_spent());
        let client = draft.client.as_ref().filter(|_| has_upload);
        let (Err(StoreError::BucketChanged { current }), Some(client)) = (&outcome, client) else {
            return outcome;
        };
        match client.reconsider(*current, set.index(), key).await {
            Ok(newer) if newer.epoch > stamp.epoch => stamp = newer,
            _ => return outcome,
        }
    }
}

/// The list of parts through which a new entry can refer to the bytes of `entry`.
pub(super) fn parts_of(entry: &Entry) -> Vec<PartRef> {
    if !entry.parts.is_empty() {
        return entry.parts.to_vec();
    }
    vec![PartRef { number: 1, operation: entry.operation, geometry: entry.geometry }]
}

/// Whether every drive holds the entry with all of its bytes.
async fn is_on_every_drive(
    set: &Set,
    query: &ReadQuery,
    found: &Candidate,
) -> Result<bool, StoreError> {
    let entry = &found.entry;
    let judged = set.evaluate_version_on_all_drives(query.scope, &query.route.key, found.version);
    let Judgement::Found(now) = judged.await? else { return Ok(false) };
    let all = HolderMask::full(set.quorum().n());
    if now.entry.operation != entry.operation || now.shards != all {
        return Ok(false);
    }
    let register = RegisterLocator {
        drives: set.drives.clone(),
        route: query.route.clone(),
        scope: query.scope,
        version: found.version,
    };
    Ok(are_everywhere(&register, &entry.parts).await)
}

/// Whether every drive holds its shard of each of these parts. The status of the object's entry
/// does not cover them.
async fn are_everywhere(register: &RegisterLocator, parts: &[PartRef]) -> bool {
    let parts = parts.iter().filter(|part| part.geometry.has_data());
    let bodies: Vec<StoredBody> = parts.map(|part| register.clone().part(part)).collect();
    let asked = stream::iter(bodies).map(is_everywhere).buffer_unordered(PARTS_AT_ONCE);
    cork::gathered(asked.all(ready)).await
}

async fn is_everywhere(part: StoredBody) -> bool {
    let drives = part.drives();
    let ask = (0..drives.n()).map(|shard| part.repair_part(shard, ShardSource::Held));
    let answers = drives.ask_slots(ask.collect()).await;
    let is_there = |(_, answer): &(usize, DriveResult)| {
        matches!(answer, Ok(DriveReply::Accepted(ShardStatus::Present)))
    };
    answers.len() == usize::from(drives.n()) && answers.iter().all(is_there)
}
