//! Lists the versions of each key from the newest down. During a move between pools, it picks the
//! set whose copy counts.

use std::{collections::BTreeSet, iter::Peekable};

use holdfast_types::{BucketPhase, BucketStamp, EntryKind, RegisterKey, VersionId};

use crate::{
    buckets::BucketCatalog,
    choice::{Certainty, ChosenEntry, DELETED_BETWEEN, choose},
    drives::{SourceDrive, SourceDrives},
    merge::{MergedRegisters, PrefixRange, RegisterCopies},
};

/// An object version, a delete marker or a tombstone.
pub(crate) struct SalvageVersion {
    pub key: RegisterKey,
    pub id: VersionId,
    pub value: ChosenEntry,
    /// The register's other entries: copies in other sets, and values that were overwritten.
    pub others: Vec<ChosenEntry>,
    /// Whether a GET without a version ID would have found it.
    pub is_latest: bool,
}

impl SalvageVersion {
    fn rank(&self) -> (&RegisterKey, VersionId) {
        (&self.key, self.id.rank(self.value.entry.order))
    }

    /// Whether it belongs at `BUCKET/KEY`.
    pub(crate) fn is_current_object(&self) -> bool {
        self.is_latest && self.is_object()
    }

    pub(crate) fn is_object(&self) -> bool {
        self.value.entry.kind == EntryKind::Put
    }
}

/// Iterates over the versions of a range of objects. It keeps only two in memory, however many a
/// key has.
pub(crate) struct SalvageVersions<'a> {
    stored: Peekable<Box<dyn Iterator<Item = SalvageVersion> + 'a>>,
    /// The version `null` is stored first, and is kept here until the newer versions were returned.
    null: Option<SalvageVersion>,
    /// The last key whose latest version was returned.
    key_with_latest: Option<RegisterKey>,
    /// The last key with a version that may or may not be deleted.
    key_in_doubt: Option<RegisterKey>,
}

impl<'a> SalvageVersions<'a> {
    pub fn new(
        drives: &'a SourceDrives,
        buckets: &'a BucketCatalog<'a>,
        range: &PrefixRange,
    ) -> Self {
        let registers = MergedRegisters::new(drives, range);
        let stored: Box<dyn Iterator<Item = _> + 'a> =
            Box::new(registers.filter_map(|register| across_sets(drives, buckets, register)));
        Self { stored: stored.peekable(), null: None, key_with_latest: None, key_in_doubt: None }
    }

    /// The key of the next version.
    pub fn next_key(&mut self) -> Option<&RegisterKey> {
        self.null.as_ref().or(self.stored.peek()).map(|version| &version.key)
    }
}

impl Iterator for SalvageVersions<'_> {
    type Item = SalvageVersion;

    fn next(&mut self) -> Option<SalvageVersion> {
        if self.null.is_none() {
            self.null = self.stored.next_if(|version| version.id.is_null());
        }
        let null = self.null.as_ref();
        let newer = self.stored.next_if(|next| null.is_none_or(|null| next.rank() < null.rank()));
        let mut version = newer.or_else(|| self.null.take())?;
        let key = Some(version.key.clone());
        if version.value.entry.kind == EntryKind::Tombstone || key == self.key_with_latest {
            return Some(version);
        }
        match version.value.certainty {
            Certainty::Outvoted | Certainty::AfterBackup => {}
            Certainty::MaybeDeleted(_) => self.key_in_doubt = key,
            Certainty::Confirmed | Certainty::MaybeStale(_) => {
                if key == self.key_in_doubt {
                    version.value.certainty = Certainty::MaybeStale("a newer version may exist");
                }
                version.is_latest = true;
                self.key_with_latest = key;
            }
        }
        Some(version)
    }
}

/// Chooses a register's value among all sets that have it.
///
/// A move copies a version to its new set and then leaves a tombstone in the old one. So only a
/// tombstone in the set that owns the key proves a delete, and only that set's entry is certain to
/// be the newest.
fn across_sets(
    drives: &SourceDrives,
    buckets: &BucketCatalog<'_>,
    register: RegisterCopies<'_>,
) -> Option<SalvageVersion> {
    let sets: BTreeSet<_> = register.entries().map(|(set, _)| set).collect();
    let mut heads: Vec<ChosenEntry> = Vec::new();
    let mut others: Vec<ChosenEntry> = Vec::new();
    for set in sets {
        let mut entries = choose(drives, set, &register).into_iter();
        heads.extend(entries.next());
        others.extend(entries);
    }
    let owner = buckets.owner(&register.key);
    let is_live = |head: &ChosenEntry| head.entry.kind != EntryKind::Tombstone;
    heads.sort_by_key(|it| (Some(it.set) == owner, is_live(it), it.entry.order, it.entry.ballot));
    let range = PrefixRange::new(register.key.encode());
    let mut value = heads.pop().or_else(|| unsettled_on_old_drive(&register, &range))?;
    let covers = |set| drives.covers(set, &range.start, &range.end);
    let never_moved = drives.layout.as_ref().is_some_and(|layout| layout.maps.is_empty());
    let doubt = match owner {
        Some(owner) if owner == value.set => Certainty::Confirmed,
        Some(owner) if covers(owner) => {
            Certainty::MaybeDeleted("only an erasure set that does not own the key has it")
        }
        None if heads.is_empty() && (never_moved || drives.sets.len() == 1) => Certainty::Confirmed,
        _ => Certainty::MaybeStale("another erasure set may have replaced or deleted it"),
    };
    value.certainty = value.certainty.max(doubt);
    if buckets.deleted.contains(&register.key.bucket) {
        value.entry.kind = EntryKind::Tombstone;
    }
    value = deleted_between_copies(drives, &register, &value).unwrap_or(value);
    others.extend(heads);
    others.sort_by_key(|other| std::cmp::Reverse(other.entry.order));
    let RegisterCopies { key, version: id, .. } = register;
    Some(SalvageVersion { key, id, value, others, is_latest: false })
}

/// Finds a version that was deleted while a backup was being copied. If `value` is the tombstone of
/// such a delete, returns the value from a drive that was copied before the delete. A backup with
/// such a delete is not a consistent snapshot: without this value, a renamed object could be
/// missing under both its old and its new name.
fn deleted_between_copies(
    drives: &SourceDrives,
    register: &RegisterCopies<'_>,
    value: &ChosenEntry,
) -> Option<ChosenEntry> {
    let started_micros = drives.backup_started_micros?;
    if value.entry.kind != EntryKind::Tombstone {
        return None;
    }
    let is_deleted =
        |it: &BucketStamp| it.id == register.key.bucket && it.phase == BucketPhase::Deleted;
    let is_bucket_deleted = |drive: &SourceDrive| drive.reader.buckets().iter().any(is_deleted);
    if value.entry.ballot.time.micros() < started_micros
        && !drives.all.iter().any(is_bucket_deleted)
    {
        return None;
    }
    let mut early = register.copies.iter().filter(|(drive, _)| {
        drive.is_early_copy && drive.set == value.set && !is_bucket_deleted(drive)
    });
    early.find_map(|(_, copy)| {
        let head = copy.record.state.head()?;
        (head.settled && head.entry.kind != EntryKind::Tombstone).then(|| ChosenEntry {
            set: value.set,
            entry: head.entry.clone(),
            certainty: Certainty::MaybeDeleted(DELETED_BETWEEN),
        })
    })
}

/// Returns the register's head on a drive that is outdated or damaged. That drive may have been
/// copied or replaced between an acknowledged write and its Settle, so the entry is reported even
/// if the current drives do not have it.
fn unsettled_on_old_drive(register: &RegisterCopies<'_>, key: &PrefixRange) -> Option<ChosenEntry> {
    register.copies.iter().find_map(|(drive, copy)| {
        let entry = copy.record.state.head()?.entry.clone();
        let is_old = !drive.knows(&key.start, &key.end, copy.position);
        is_old.then_some(ChosenEntry { set: drive.set, entry, certainty: Certainty::Outvoted })
    })
}
