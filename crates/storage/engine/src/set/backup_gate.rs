//! Makes a set's writes wait while an operator copies the drives for a backup, and records the
//! first change that spoils those copies (INV-BACKUP-2). The wait is called a *hold*.
//!
//! Each set has its own [`BackupRecord`], so a write depends on no other set. `adminctl backup
//! start` stores the record and then raises the set's epoch. Drives then refuse older epochs. A
//! process that learns of the new epoch reads the record before it sends a write that could spoil
//! the copies. No node or gateway can therefore miss a backup, even if it is paused or cut off. A
//! change is recorded before it is sent, so no restart forgets it.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use holdfast_engine_api::{StoreError, documents::DocumentFormat};
use holdfast_macros::dyn_async;
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, EntryKind, Keyspace, RegisterKey, SetEpoch, VersionId, limits};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::task;

use super::{Set, draft::Draft, record_documents};

/// A corrupt record counts as absent, so its backup is not accepted.
pub(crate) const DOCUMENT: DocumentFormat<BackupRecord> =
    DocumentFormat::json("set/backup").replacing_corrupt(BackupRecord::default);

/// The cluster documents that operators change, including those named `NAME/...`. The others are
/// the bookkeeping of workers, which goes on during a backup.
const OPERATOR_DOCUMENTS: [&str; 5] =
    ["directory", "key-ring", "event-targets", "replication-destinations", "tiers"];

/// The longest hold. Drives free the shards of an upload that has waited for twice as long.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(300);

/// A backup raises a set's epoch to at least this value, so writes under a lower epoch need no
/// check.
pub(crate) const FIRST_BACKUP_EPOCH: SetEpoch = SetEpoch(2);

/// How often a process reads the record during a backup, to learn that it has ended.
const READ_EVERY: Duration = Duration::from_millis(200);

/// The state of a backup in one set. Times are microseconds since the Unix epoch, and all are 0
/// without a backup.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BackupRecord {
    /// Identifies the backup.
    pub(crate) started_micros: u64,
    /// The time by which the backup must be finished.
    pub(crate) until_micros: u64,
    /// The end of the hold; 0 if the backup has none.
    pub(crate) hold_until_micros: u64,
    /// Whether copying may have begun. Before that, writes in flight finish, and are not recorded.
    pub(crate) is_copying: bool,
    /// The number of data losses that operators had accepted when the backup started.
    pub(crate) losses: usize,
    /// A fingerprint of the cluster's drives at the start.
    pub(crate) drives: u64,
    /// The first reason why the copies are spoiled; empty if there is none.
    pub(crate) refusal: String,
}

impl BackupRecord {
    pub(crate) async fn read(set: &Set) -> Result<Self, StoreError> {
        let key = RegisterKey::document(DOCUMENT.name);
        let found = set.read(BucketStamp::UNFENCED, &key, Some(VersionId::NULL)).await?;
        record_documents::decode(&DOCUMENT, found.as_ref())
    }

    /// Applies `change` with a conditional write.
    #[dyn_async]
    pub(crate) async fn update(
        set: &Set,
        change: &(dyn Fn(&mut Self) + Sync),
    ) -> Result<(), StoreError> {
        let decide = |found: Option<&Candidate>| {
            record_documents::decide_edit(&DOCUMENT, found, &*set.drives.random, change)
        };
        let key = RegisterKey::document(DOCUMENT.name);
        set.update(BucketStamp::UNFENCED, key, VersionId::NULL, decide).await.map(drop)
    }

    /// How much longer writes are held. More than twice [`HOLD_MAX`] counts as no hold, so that a
    /// clock that was set back cannot hold writes for long.
    pub(crate) fn hold_left(&self, now_micros: u64) -> Option<Duration> {
        let left = Duration::from_micros(self.hold_until_micros.checked_sub(now_micros)?);
        (left <= 2 * HOLD_MAX).then_some(left)
    }

    /// Whether writers can ignore this backup: it has expired or is spoiled, and writes are not
    /// held.
    fn is_over(&self, now_micros: u64) -> bool {
        let is_decided = now_micros >= self.until_micros || !self.refusal.is_empty();
        is_decided && self.hold_left(now_micros).is_none()
    }
}

/// What this process knows about a set's backup.
pub(super) struct BackupGateState {
    /// Writes up to this set epoch need no check.
    open_through: AtomicU64,
    /// The record as last read. It is locked during a read, so that all waiting writers share the
    /// result.
    last_read: tokio::sync::Mutex<Option<ReadRecord>>,
    /// Held while a change is recorded.
    recording: tokio::sync::Mutex<()>,
}

impl Default for BackupGateState {
    fn default() -> Self {
        Self {
            open_through: AtomicU64::new(FIRST_BACKUP_EPOCH.0 - 1),
            last_read: tokio::sync::Mutex::default(),
            recording: tokio::sync::Mutex::default(),
        }
    }
}

struct ReadRecord {
    record: BackupRecord,
    /// The set epoch that was known before the read.
    epoch: SetEpoch,
    expires_at: Instant,
}

/// A writer's own entry that is about to be sent.
pub(super) struct GatedWrite<'a> {
    pub(super) scope: BucketStamp,
    pub(super) epoch: SetEpoch,
    pub(super) key: &'a RegisterKey,
    pub(super) version: VersionId,
    pub(super) draft: &'a Draft,
    /// Whether the write deletes or replaces something, once that is known. The answer is kept over
    /// all attempts, because a later attempt could mistake the write's own entry for an older
    /// value.
    pub(super) replaces: &'a mut Option<bool>,
}

/// The checks that a set's writes pass during a backup.
pub(crate) struct BackupGate<'a>(pub(crate) &'a Set);

impl BackupGate<'_> {
    /// Whether a write of `key` under `epoch` may concern a backup. Costs no I/O.
    pub(super) fn applies(&self, key: &RegisterKey, epoch: SetEpoch) -> bool {
        epoch.0 > self.0.coordination.backup.open_through.load(Ordering::Relaxed)
            && match key.space {
                Keyspace::Object | Keyspace::Upload | Keyspace::Part | Keyspace::Bucket => true,
                Keyspace::Document => {
                    let whole = key.name.split(|byte| *byte == b'/').next();
                    OPERATOR_DOCUMENTS.iter().any(|it| whole == Some(it.as_bytes()))
                }
                Keyspace::Feed => false,
            }
    }

    /// Whether writes are held, or are about to be.
    #[dyn_async]
    pub(crate) async fn holds_writes(&self) -> Result<bool, StoreError> {
        let record = self.backup_at(self.0.drives.members.epoch()).await?;
        Ok(record.is_some_and(|it| it.hold_left(self.0.drives.clock.wall_micros()).is_some()))
    }

    /// Makes a new request wait until a hold has ended, even if copying has not begun yet. A
    /// failure to read the record is ignored here, because the request's write reports it.
    pub(crate) async fn wait_until_writes_resume(&self) {
        let open_through = &self.0.coordination.backup.open_through;
        while self.0.drives.members.epoch().0 > open_through.load(Ordering::Relaxed)
            && self.0.drives.is_writable()
            && matches!(self.holds_writes().await, Ok(true))
        {
            tokio::time::sleep(READ_EVERY).await;
        }
    }

    /// Lets a write wait out a hold before it takes locks and starts its time limits.
    pub(super) async fn wait_before_write(&self, key: &RegisterKey) {
        let epoch = self.0.drives.members.epoch();
        if self.applies(key, epoch) && self.0.drives.is_writable() {
            // Ignore a failure here, because `pass` reports it.
            let _ = self.wait_out_hold(epoch).await;
        }
    }

    /// Returns once `write` may be sent: writes are not held, and if the write spoils a backup, the
    /// backup's record says so.
    #[dyn_async]
    pub(super) async fn pass(&self, write: GatedWrite<'_>) -> Result<(), StoreError> {
        let Some(record) = self.wait_out_hold(write.epoch).await? else { return Ok(()) };
        let had_hold = record.is_copying && record.hold_until_micros > 0;
        if !had_hold && write.replaces.is_none() {
            *write.replaces = Some(self.is_replacement(&write, &record).await?);
        }
        if !record.is_copying || !(had_hold || *write.replaces == Some(true)) {
            return Ok(());
        }
        let refusal = describe(&write, had_hold);
        let note = |stored: &mut BackupRecord| {
            if stored.is_copying && stored.refusal.is_empty() {
                stored.refusal.clone_from(&refusal);
            }
        };
        let gate = &self.0.coordination.backup;
        let _alone = gate.recording.lock().await;
        if self.backup_at(write.epoch).await?.is_some() {
            // Ignore a failed update if the backup is over afterwards. Another writer has then most
            // likely recorded its own change.
            let noted = BackupRecord::update(self.0, &note).await;
            *gate.last_read.lock().await = None;
            if self.backup_at(write.epoch).await?.is_some() {
                noted?;
            }
        }
        Ok(())
    }

    /// Waits while copies are being taken under a hold. Returns the backup's record, or `None` if
    /// the backup no longer concerns writers.
    #[dyn_async]
    async fn wait_out_hold(&self, epoch: SetEpoch) -> Result<Option<BackupRecord>, StoreError> {
        loop {
            let record = self.backup_at(epoch).await?;
            let now = self.0.drives.clock.wall_micros();
            if !record.as_ref().is_some_and(|it| it.is_copying && it.hold_left(now).is_some()) {
                return Ok(record);
            }
            tokio::time::sleep(READ_EVERY).await;
        }
    }

    /// The backup that a write under `epoch` must observe, if any.
    async fn backup_at(&self, epoch: SetEpoch) -> Result<Option<BackupRecord>, StoreError> {
        let gate = &self.0.coordination.backup;
        let mut last = gate.last_read.lock().await;
        if epoch.0 <= gate.open_through.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let is_valid =
            |it: &&ReadRecord| it.epoch >= epoch && !task::until(it.expires_at).is_zero();
        if let Some(valid) = last.as_ref().filter(is_valid) {
            return Ok(Some(valid.record.clone()));
        }
        let epoch = epoch.max(self.0.drives.members.epoch());
        let record = BackupRecord::read(self.0).await?;
        if record.is_over(self.0.drives.clock.wall_micros()) {
            gate.open_through.fetch_max(epoch.0, Ordering::Relaxed);
            return Ok(None);
        }
        let expires_at = task::after(READ_EVERY);
        *last = Some(ReadRecord { record: record.clone(), epoch, expires_at });
        Ok(Some(record))
    }

    /// Whether `write` deletes or replaces something that the copies must have.
    async fn is_replacement(
        &self,
        write: &GatedWrite<'_>,
        record: &BackupRecord,
    ) -> Result<bool, StoreError> {
        let GatedWrite { scope, key, version, draft, .. } = *write;
        if draft.creates_bucket || matches!(key.space, Keyspace::Upload | Keyspace::Part) {
            return Ok(false);
        }
        if draft.kind == EntryKind::DeleteMarker {
            return Ok(true);
        }
        // A new version replaces the current one, as an overwrite does without versioning.
        let is_new_version = draft.kind == EntryKind::Put && !draft.is_revision;
        let read = async |scope| match self.0.read(scope, key, Some(version)).await? {
            None if is_new_version => self.0.read(scope, key, None).await,
            found => Ok(found),
        };
        let found = match read(scope).await {
            Err(StoreError::BucketChanged { current }) => read(current).await,
            found => found,
        };
        let found = match found {
            Ok(found) => found.filter(|it| it.entry.kind != EntryKind::Tombstone),
            // The bucket is being deleted or keeps changing, which spoils the backup anyway.
            Err(StoreError::BucketChanged { .. }) => return Ok(true),
            // A value that cannot be read must still be replaceable.
            Err(_) if self.0.drives.is_writable() => return Ok(true),
            Err(error) => return Err(error),
        };
        // A revision of a version that is newer than the backup does not count, because replication
        // stores the status of each new version with a revision.
        let certainly_new = record.started_micros + limits::CLOCK_SKEW_MICROS_MAX;
        let is_new = |it: &Candidate| it.entry.order.time.micros() > certainly_new;
        Ok(found.is_some_and(|it| !(draft.is_revision && is_new(&it))))
    }
}

/// Describes how `write` spoils the backup. `adminctl backup finish` shows this text.
fn describe(write: &GatedWrite<'_>, had_hold: bool) -> String {
    let name = String::from_utf8_lossy(&write.key.name);
    let subject = match write.key.space {
        Keyspace::Object => format!("the object {name:?}"),
        Keyspace::Bucket => format!("the bucket {name}"),
        Keyspace::Document if name.starts_with("directory") => "a user, group or policy".to_owned(),
        Keyspace::Document => format!("the cluster record {name}"),
        Keyspace::Upload | Keyspace::Part | Keyspace::Feed => "a multipart upload".to_owned(),
    };
    let change = match write.draft.kind {
        EntryKind::Tombstone | EntryKind::DeleteMarker => "deleted",
        EntryKind::Put if write.key.space != Keyspace::Object || write.draft.is_revision => {
            "changed"
        }
        EntryKind::Put if had_hold => "written",
        EntryKind::Put => "overwritten",
    };
    let time = if had_hold { "after the hold of writes had ended" } else { "during the backup" };
    format!("{subject} was {change} {time}")
}
