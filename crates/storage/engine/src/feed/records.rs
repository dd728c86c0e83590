//! The feed's records on the drives: registers without a body, so that heal, rebuild and purge
//! treat them like any other. A record is deleted when its events are delivered or are in another
//! record (INV-FEED-2), or when an operator drops them.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_engine_api::{StoreError, error::damaged};
use holdfast_register::Candidate;
use holdfast_types::{
    BucketStamp, EntryKind, Keyspace, OperationId, SetIndex, VersionId, limits::PAGE_KEYS_MAX,
};

use crate::{
    drives::cork,
    set::{
        Set,
        draft::{Draft, DraftDecision},
        scan::OpenEntryPolicy,
        sets::Sets,
    },
};

use super::format::{CLAIM_TIME_BASE, RecordName};

/// Records belong to no bucket, and outlive the bucket of their events.
const SCOPE: BucketStamp = BucketStamp::UNFENCED;

/// The number of records that are written or deleted at once. Their requests share messages.
pub(super) const RECORDS_AT_ONCE: usize = 64;

/// The most sets that are tried, one after the other, for a new record.
const HOMES_TRIED: usize = 2;

/// The most attempts to store a record, each under a new name. A set is tried a second time only if
/// the outcome of the last write is unknown. If that write did succeed, the duplicate record only
/// causes a duplicate delivery.
const NAMES_TRIED: usize = 3;

/// The events of one target that were stored together.
#[derive(Clone, Debug)]
pub(super) struct FeedRecord {
    pub(super) set: SetIndex,
    pub(super) name: RecordName,
    /// Its events.
    pub(super) metadata: Bytes,
}

/// A range of names.
#[derive(Clone, Debug, Default)]
pub(super) struct RecordRange {
    pub(super) start: Bytes,
    end: Option<Bytes>,
}

impl RecordRange {
    /// The records that were stored for `target` before a time.
    pub(super) fn of(target: &str, before_micros: u64) -> Self {
        let end = Some(RecordName::bound(target, before_micros));
        Self { start: RecordName::bound(target, 0), end }
    }

    /// The claims, which show the records of `target` that are being delivered (see `claims`).
    pub(super) fn claims_of(target: &str) -> Self {
        Self { start: RecordName::bound(target, CLAIM_TIME_BASE), ..Self::of(target, u64::MAX) }
    }

    /// Splits the range into the names below `name` and the rest.
    pub(super) fn split_at(self, name: Bytes) -> (Self, Self) {
        let middle = name.max(self.start.clone());
        (
            Self { start: self.start, end: Some(middle.clone()) },
            Self { start: middle, end: self.end },
        )
    }

    /// The name of the oldest record, which may be one that is being written.
    pub(super) async fn first(self, set: &Set) -> Result<Option<RecordName>, StoreError> {
        let mut next = Some(self);
        while let Some(range) = next {
            let (records, rest) = range.page(set, RECORDS_AT_ONCE, OpenEntryPolicy::Leave).await?;
            if let Some(first) = records.into_iter().next() {
                return Ok(Some(first.name));
            }
            next = rest;
        }
        Ok(None)
    }

    /// The first records, oldest first, and the rest of the range. A page may be empty although
    /// more follow.
    pub(super) async fn records(
        self,
        set: &Set,
        limit: usize,
    ) -> Result<(Vec<FeedRecord>, Option<Self>), StoreError> {
        self.page(set, limit, OpenEntryPolicy::Resolve).await
    }

    /// As [`Self::records`], but includes records that are being written, without resolving them.
    pub(super) async fn peek(
        self,
        set: &Set,
        limit: usize,
    ) -> Result<(Vec<FeedRecord>, Option<Self>), StoreError> {
        self.page(set, limit, OpenEntryPolicy::Peek).await
    }

    /// As [`Self::records`], without their events. Records that are being written are included.
    pub(super) async fn names(
        self,
        set: &Set,
    ) -> Result<(Vec<RecordName>, Option<Self>), StoreError> {
        let (records, rest) = self.page(set, PAGE_KEYS_MAX, OpenEntryPolicy::Leave).await?;
        Ok((records.into_iter().map(|record| record.name).collect(), rest))
    }

    async fn page(
        self,
        set: &Set,
        limit: usize,
        open: OpenEntryPolicy,
    ) -> Result<(Vec<FeedRecord>, Option<Self>), StoreError> {
        let Self { start, end } = self;
        if end.as_ref().is_some_and(|end| *end <= start) {
            return Ok((Vec::new(), None));
        }
        let page = set.scan_with(SCOPE, Keyspace::Feed, (start, end.clone()), limit, open).await?;
        let mut records = Vec::with_capacity(page.entries.len());
        for (key, found) in page.entries {
            if found.entry.kind == EntryKind::Put {
                let name = RecordName::parse(&key.name).map_err(|error| damaged(&key, &error))?;
                records.push(FeedRecord { set: set.index(), name, metadata: found.entry.metadata });
            }
        }
        Ok((records, page.next.map(|start| Self { start, end })))
    }
}

/// The name of the oldest record of each target in a set.
pub(super) async fn oldest_of_each_target(set: &Set) -> Result<Vec<RecordName>, StoreError> {
    let mut oldest = Vec::new();
    let mut range = RecordRange::default();
    while let Some(name) = range.first(set).await? {
        range = RecordRange { start: RecordName::bound(&name.target, u64::MAX), end: None };
        oldest.push(name);
    }
    Ok(oldest)
}

/// Stores a record with a new random number in its name, and returns it with its final set and
/// name. It is stored in `record.set`, unless that set's pool has no weight, too many of its drives
/// are down, or the write fails there.
pub(super) async fn store(sets: &Sets, record: FeedRecord) -> Result<FeedRecord, StoreError> {
    let layout = sets.layout();
    let goal = layout.goal_map();
    let stays = |set: &&Set| layout.pool_of(set.index()).is_some_and(|pool| goal.weight(pool) > 0);
    let mut homes: Vec<&Set> = sets.all().iter().filter(stays).collect();
    homes.sort_by_key(|set| (!set.drives.is_writable(), set.index() != record.set));
    let mut failure = StoreError::Internal { message: "no pool takes new data".to_owned() };
    homes.truncate(HOMES_TRIED);
    for (tried, set) in homes.iter().cycle().take(NAMES_TRIED).enumerate() {
        if tried >= homes.len() && !matches!(failure, StoreError::Unknown { .. }) {
            break;
        }
        let name = RecordName { nonce: sets.seams.random.next_u64(), ..record.name.clone() };
        let draft = Draft::record(sets.draw_operation(), record.metadata.clone());
        match set.write(SCOPE, name.key(), VersionId::NULL, draft).await {
            Ok(_) => return Ok(FeedRecord { set: set.index(), name, ..record }),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

pub(super) async fn remove(set: &Set, name: &RecordName) -> Result<(), StoreError> {
    let tombstone = Draft::tombstone(OperationId::draw(set.drives.random.as_ref()));
    set.write(SCOPE, name.key(), VersionId::NULL, tombstone).await.map(drop)
}

/// Replaces a record's metadata, unless the record was deleted.
pub(super) async fn replace(
    set: &Set,
    name: &RecordName,
    metadata: Bytes,
) -> Result<(), StoreError> {
    let draft = Draft::record(OperationId::draw(set.drives.random.as_ref()), metadata);
    let decide = |current: Option<&Candidate>| {
        let other = current.map(|it| &it.entry).filter(|it| it.operation != draft.operation);
        Ok(match other.is_some_and(|entry| entry.kind == EntryKind::Put) {
            true => DraftDecision::Write(draft.clone(), ()),
            false => DraftDecision::Keep(()),
        })
    };
    set.update(SCOPE, name.key(), VersionId::NULL, decide).await
}

pub(super) async fn remove_all(set: &Set, names: &[RecordName]) -> Result<(), StoreError> {
    all_of(names.iter().map(|name| remove(set, name)).collect()).await
}

/// Moves all records out of a set whose pool has no weight, whatever the state of their targets.
pub(crate) async fn evacuate(sets: &Sets, set: &Set) -> Result<(), StoreError> {
    let relocate = |record: FeedRecord| async move {
        let name = record.name.clone();
        store(sets, record).await?;
        remove(set, &name).await
    };
    let mut next = Some(RecordRange::default());
    while let Some(range) = next {
        let (records, rest) = range.records(set, PAGE_KEYS_MAX).await?;
        all_of(records.into_iter().map(relocate).collect()).await?;
        next = rest;
    }
    Ok(())
}

/// Runs writes of records, several at once, until one fails.
pub(super) async fn all_of<F>(writes: Vec<F>) -> Result<(), StoreError>
where
    F: Future<Output = Result<(), StoreError>>,
{
    cork::gathered(stream::iter(writes).buffer_unordered(RECORDS_AT_ONCE).try_collect()).await
}
