//! An object written anew over itself: the same bytes under another record, if nobody wrote in between.
//!
//! ```text
//! look --> revise the record --> does every drive hold all of the bytes? --yes--> name them --.
//!  ^                                 `--no--> write them anew -----------------------------+--> written
//!  `------------------------------- another write came first ------------------------------'
//! ```
//!
//! Drives count who names bytes (INV-REF-1), so that those of the old entry outlast it, be they its own or its parts'. What a drive
//! lacks is known to the old entry's repair record or to the register of a part, and the new entry would not say it: then nothing
//! is named. Where every drive holds all bytes by the object's own entry, neither the sweep of its upload (INV-UPLOAD-4) nor an
//! upload that is opened again after half a completion can take any away.

use std::future::ready;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use holdfast_drive_api::{DriveReply, DriveResult, ShardSource};
use holdfast_register::{Candidate, HolderMask, Judgement, ShardStatus};
use holdfast_types::{BucketStamp, EntryKind, PartRef, RegisterKey, VersionId, limits};

use crate::{
    api::{HeaderEdit, ObjectInfo},
    body::{
        rides_inline,
        stored::{RegisterAt, StoredBody},
    },
    checksum::Algorithm,
    drives::{cork, question::Question},
    error::StoreError,
    meta::ObjectMeta,
    set::{
        Set,
        draft::{Draft, DraftDecision},
        read::FoundValue,
    },
};

use super::{
    Objects, check_key,
    digested::{algorithm_of, digested},
};

/// Times it starts again because another write came in between.
const ROUNDS_MAX: u32 = 4;

/// Parts asked after at once.
const PARTS_AT_ONCE: usize = 64;

/// S3: `PutObjectTagging`, `PutObjectAcl`. Changes headers of an object, and nothing else of it.
pub(super) async fn annotate(
    objects: &Objects,
    object: (&str, &Bytes),
    version: Option<VersionId>,
    edit: &HeaderEdit<'_>,
) -> Result<ObjectInfo, StoreError> {
    let revise = |old: &ObjectMeta| {
        if version.is_some_and(|version| version != VersionId::NULL) {
            return Err(StoreError::NoSuchVersion);
        }
        let mut meta = old.clone();
        edit(&mut meta.headers);
        Ok(Revision { meta, sums: Sums::Stay })
    };
    Rewriting { objects, object, revise: &revise }.run().await
}

/// One object written anew.
pub(super) struct Rewriting<'a> {
    pub(super) objects: &'a Objects,
    /// Bucket and key.
    pub(super) object: (&'a str, &'a Bytes),
    /// Makes its record of the one that is there. May be called several times.
    pub(super) revise: &'a (dyn Fn(&ObjectMeta) -> Result<Revision, StoreError> + Send + Sync),
}

/// What an object's record becomes.
pub(super) struct Revision {
    pub(super) meta: ObjectMeta,
    pub(super) sums: Sums,
}

/// What becomes of entity tag, checksum and parts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sums {
    /// They stay, though the bytes may have to be written anew.
    Stay,
    /// They are those of a body in one piece, with a checksum of this kind; `None`: of the kind that there was.
    Fresh(Option<Algorithm>),
}

impl Sums {
    /// Whether those of an object are right as they are.
    fn are_of(self, old: &ObjectMeta) -> bool {
        match self {
            Self::Stay => true,
            Self::Fresh(kind) => {
                old.parts.is_empty() && (kind.is_none() || kind == algorithm_of(old))
            }
        }
    }
}

impl Rewriting<'_> {
    /// Answers the object as it is then.
    pub(super) async fn run(self) -> Result<ObjectInfo, StoreError> {
        let (bucket, key) = self.object;
        check_key(key)?;
        self.objects.buckets.with_bucket(bucket, |stamp| self.under(stamp)).await
    }

    async fn under(&self, stamp: BucketStamp) -> Result<ObjectInfo, StoreError> {
        let (bucket, key) = self.object;
        let key = RegisterKey::object(stamp.id, key.clone());
        let set = self.objects.sets.of(&key);
        let route = set.drives.route(&key)?;
        let question = Question { scope: stamp, route, version: None, inline: true };
        let client = self.objects.buckets.client_of(bucket);
        for _ in 0..ROUNDS_MAX {
            let found = set.look(&question).await?;
            let live = found.filter(|found| found.candidate.entry.kind == EntryKind::Put);
            let found = live.ok_or(StoreError::NoSuchKey { delete_marker: false })?;
            let read = found.candidate.entry.operation;
            let old = ObjectMeta::of(Some(&found.candidate))?.expect("what is live has a record");
            let revision = (self.revise)(&old)?;
            let (draft, meta) = self.draft(set, &question, found, (&old, revision)).await?;
            let draft = draft.of_client(client.clone());
            let decide = |current: Option<&Candidate>| {
                let holds = |operation| current.is_some_and(|c| c.entry.operation == operation);
                Ok(if holds(read) {
                    DraftDecision::Write(draft.clone(), true)
                } else {
                    DraftDecision::Keep(holds(draft.operation))
                })
            };
            if set.update(stamp, key.clone(), VersionId::NULL, decide).await? {
                return Ok(ObjectInfo { version: VersionId::NULL, meta });
            }
        }
        Err(StoreError::ConditionalConflict)
    }

    /// The entry that replaces `found`.
    async fn draft(
        &self,
        set: &Set,
        question: &Question,
        found: FoundValue,
        (old, Revision { meta, sums }): (&ObjectMeta, Revision),
    ) -> Result<(Draft, ObjectMeta), StoreError> {
        let operation = self.objects.sets.draw_operation();
        if sums.are_of(old)
            && let Some(parts) = shareable(set, question, &found.candidate).await?
        {
            return Ok((Draft::record(operation, meta.to_bytes()).with_parts(parts), meta));
        }
        let size = old.size;
        let kind = match sums {
            Sums::Stay if size > limits::PART_BYTES_MAX => return Err(too_large(set)),
            Sums::Stay => None,
            Sums::Fresh(kind) => kind.or_else(|| algorithm_of(old)),
        };
        let body = self.objects.open_found(question, found, 0..size).await?;
        let (key, body) = (&question.route.key, digested(body, kind));
        let received = set.bodies.receive(question.scope, key, operation, body, Some(size)).await?;
        assert_eq!(received.size, size, "what is written anew is as long as before");
        let meta = match sums {
            Sums::Stay => meta,
            Sums::Fresh(_) => ObjectMeta {
                etag: received.digest.etag,
                checksum: received.digest.checksum,
                parts: Vec::new(),
                ..meta
            },
        };
        Ok((Draft::record(operation, meta.to_bytes()).with_data(received.data), meta))
    }
}

/// The bytes of an entry as parts of another one, when every drive holds the entry with all of them. Small bodies are not
/// worth it.
async fn shareable(
    set: &Set,
    question: &Question,
    found: &Candidate,
) -> Result<Option<Vec<PartRef>>, StoreError> {
    let entry = &found.entry;
    if entry.parts.is_empty() && rides_inline(&entry.geometry) {
        return Ok(None);
    }
    let judged = set.judged_by_all(question.scope, &question.route.key).await?;
    let Judgement::Found(now) = judged else { return Ok(None) };
    let all = HolderMask::full(set.quorum().n());
    if now.entry.operation != entry.operation || now.shards != all {
        return Ok(None);
    }
    let (operation, geometry) = (entry.operation, entry.geometry);
    if entry.parts.is_empty() {
        return Ok(Some(vec![PartRef { number: 1, operation, geometry }]));
    }
    let register = RegisterAt {
        drives: set.drives.clone(),
        route: question.route.clone(),
        scope: question.scope,
        version: found.version,
    };
    Ok(are_everywhere(&register, &entry.parts).await.then(|| entry.parts.clone()))
}

/// Whether every drive holds its shard of each part that the object's entry names. The entry does not count them.
async fn are_everywhere(register: &RegisterAt, parts: &[PartRef]) -> bool {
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

/// The error for an object that no single body may hold, while a drive lacks some of it.
fn too_large(set: &Set) -> StoreError {
    let (need, down) = (set.drives.n(), set.drives.health.down_count());
    let detail = "the metadata of an object larger than 5 GiB can only be changed while all its \
                  shards are available";
    StoreError::BelowQuorum {
        set: set.index(),
        need,
        have: need - down.clamp(1, need),
        detail: detail.to_owned(),
    }
}
