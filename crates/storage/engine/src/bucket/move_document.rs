//! The cluster document `move`, which has the state of a move between pools: the operator's
//! settings, the counters, and the leases on the buckets that are being moved.
//!
//! A *mover* is the node that holds a bucket's lease, and a *window* is the range of keys that it
//! is moving (see `moves`). A lease is added before any of the bucket's keys are copied. It stays
//! in the document until the bucket's last window is closed, even if it has expired. The worker
//! that purges tombstones relies on the leases to find the open windows (INV-MOVE-4).

use std::{collections::BTreeMap, time::Duration};

use holdfast_engine_api::{StoreError, documents::DocumentFormat};
use holdfast_register::{Candidate, bucket::KeyRange};
use holdfast_types::{BucketId, ClusterLevel, RegisterKey};
use prost::Message;

use crate::set::record_documents;

use super::Buckets;

pub(crate) const DOCUMENT: DocumentFormat<MoveDocument> = DocumentFormat::protobuf("move");

/// The most attempts at an edit. Conflicts are common, because all movers write the document.
const EDIT_ATTEMPTS_MAX: u64 = 4;

/// The limit on the random pause after the first conflict. It grows with each attempt. It is long,
/// so that the other writers can finish.
const CONFLICT_PAUSE_MICROS: u64 = 1_000_000;

/// Below cluster level 8, this time limit of a backup stands for `has_void_backup`.
const VOID_UNTIL_MICROS: u64 = 1;

/// The stored document. Never reuse a field number. Times are microseconds since the Unix epoch.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct MoveDocument {
    /// The map that the move leads to. [`Self::aim_at`] resets the progress for a newer map.
    #[prost(uint32, tag = "1")]
    pub(crate) goal: u32,
    #[prost(bool, tag = "2")]
    pub(crate) paused: bool,
    /// Bytes per second for the whole cluster; 0 for no limit.
    #[prost(uint64, tag = "3")]
    pub(crate) rate_limit: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) started_micros: u64,
    /// When the move finished; 0 until every bucket has reached the goal.
    #[prost(uint64, tag = "5")]
    pub(crate) finished_micros: u64,
    #[prost(message, required, tag = "6")]
    pub(crate) counts: MoveCounts,
    /// Whether versions that cannot be restored are given up.
    #[prost(bool, tag = "7")]
    pub(crate) accepts_loss: bool,
    #[prost(message, repeated, tag = "8")]
    pub(crate) leases: Vec<MoverLease>,
    #[prost(message, repeated, tag = "9")]
    pub(crate) blockers: Vec<Blocker>,
    #[prost(message, repeated, tag = "10")]
    pub(crate) proofs: Vec<PoolScanResult>,
    /// The number of buckets when the move ended.
    #[prost(uint64, tag = "11")]
    pub(crate) buckets: u64,
    /// The leases of *workers*: nodes that copy for another node's mover.
    #[prost(message, repeated, tag = "12")]
    pub(crate) workers: Vec<MoverLease>,
    /// The IDs of the offline drives whose shards count as lost.
    #[prost(string, repeated, tag = "13")]
    pub(crate) lost_drives: Vec<String>,
    /// The drives in `lost_drives` that were not serving when their loss was accepted. Each is
    /// removed from both lists when it serves again.
    #[prost(string, repeated, tag = "14")]
    pub(crate) stopped_drives: Vec<String>,
    /// The time at which the backup in progress expires, or 0 if no backup is unfinished.
    #[prost(uint64, tag = "15")]
    pub(crate) backup_until_micros: u64,
    /// The size of all versions of the largest key that was found since the last `pool widen`. A
    /// widening keeps space for it.
    #[prost(uint64, tag = "16")]
    pub(crate) largest_key_bytes: u64,
    /// Whether a void backup has ended itself, and `adminctl backup` has not reported that yet.
    #[prost(bool, tag = "17")]
    pub(crate) has_void_backup: bool,
}

/// What movers have done.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct MoveCounts {
    #[prost(uint64, tag = "1")]
    pub(crate) bytes: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) versions: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) compared: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) lost: u64,
}

/// A mover's claim on a bucket. It only prevents duplicate work, because the bucket's record
/// decides which mover may write.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct MoverLease {
    /// The bucket's name, or empty if the lease is on the registry.
    #[prost(string, tag = "1")]
    pub(crate) bucket: String,
    #[prost(uint64, tag = "2")]
    pub(crate) mover: u64,
    #[prost(string, tag = "3")]
    pub(crate) node: String,
    #[prost(uint64, tag = "4")]
    pub(crate) until_micros: u64,
    /// The key that the mover has reached.
    #[prost(string, tag = "5")]
    pub(crate) position: String,
    /// What this mover has already added to the document's counters.
    #[prost(message, required, tag = "6")]
    pub(crate) counts: MoveCounts,
    #[prost(uint64, tag = "7")]
    pub(crate) bytes_per_second: u64,
    /// Whether the mover is paused, and holds the lease only to keep its window open.
    #[prost(bool, tag = "8")]
    pub(crate) is_idle: bool,
}

/// Why a bucket has not reached the goal.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Blocker {
    #[prost(string, tag = "1")]
    pub(crate) bucket: String,
    #[prost(string, tag = "2")]
    pub(crate) key: String,
    #[prost(string, tag = "3")]
    pub(crate) cause: String,
    /// The bucket is not tried again before this time.
    #[prost(uint64, tag = "4")]
    pub(crate) retry_micros: u64,
    /// Whether the cause is that the target set is full.
    #[prost(bool, optional, tag = "5")]
    pub(crate) is_about_space: Option<bool>,
}

impl Blocker {
    pub(crate) fn waits_for_space(&self) -> bool {
        // A record that release 0.2 stored has only the text.
        self.is_about_space.unwrap_or_else(|| self.cause.contains("the move waits for free space"))
    }
}

/// The result of scanning a drained pool.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct PoolScanResult {
    #[prost(uint32, tag = "1")]
    pub(crate) pool: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) scanned_micros: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) compared: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) left: u64,
    #[prost(string, repeated, tag = "5")]
    pub(crate) left_keys: Vec<String>,
}

impl MoveDocument {
    /// Restarts the counters if `goal` is newer than the one that they refer to.
    pub(crate) fn aim_at(&mut self, goal: u32, now_micros: u64) {
        if self.goal < goal {
            self.goal = goal;
            self.started_micros = now_micros;
            self.finished_micros = 0;
            self.counts = MoveCounts::default();
            self.accepts_loss = false;
            self.lost_drives.clear();
            self.stopped_drives.clear();
            self.blockers.clear();
        }
    }

    /// Whether moves are paused, by an operator or for a backup.
    pub(crate) const fn is_paused(&self, now_micros: u64) -> bool {
        self.paused || self.is_backing_up(now_micros)
    }

    pub(crate) const fn is_backing_up(&self, now_micros: u64) -> bool {
        now_micros < self.backup_until_micros
    }

    /// Whether a backup was started, and has not ended. Its time limit may have passed.
    pub(crate) const fn has_unfinished_backup(&self) -> bool {
        self.backup_until_micros > 0
    }

    /// Whether there is a backup that `adminctl backup` has not reported on.
    pub(crate) const fn has_unreported_backup(&self) -> bool {
        self.has_unfinished_backup() || self.has_void_backup
    }

    /// The leases of movers and workers that have not expired.
    pub(crate) fn live_leases(&self, now_micros: u64) -> impl Iterator<Item = &MoverLease> {
        self.leases.iter().chain(&self.workers).filter(move |it| it.until_micros > now_micros)
    }

    /// Whether every bucket has reached `goal`.
    pub(crate) const fn has_finished(&self, goal: u32) -> bool {
        self.goal >= goal && self.finished_micros > 0
    }

    /// Reads the stored form of any level.
    pub(crate) fn upgraded(self) -> Self {
        match self.backup_until_micros {
            VOID_UNTIL_MICROS => Self { backup_until_micros: 0, has_void_backup: true, ..self },
            _ => self,
        }
    }

    /// The form that a cluster at `level` stores.
    fn stored_at(self, level: ClusterLevel) -> Self {
        if level < ClusterLevel::RECORDS && self.has_void_backup {
            return Self { backup_until_micros: VOID_UNTIL_MICROS, has_void_backup: false, ..self };
        }
        self
    }
}

/// The document, by a linearizable read.
pub(crate) async fn read_progress(buckets: &Buckets) -> Result<MoveDocument, StoreError> {
    let found = buckets.sets.read_registry(&RegisterKey::document(DOCUMENT.name)).await?;
    record_documents::decode(&DOCUMENT, found.as_ref()).map(MoveDocument::upgraded)
}

/// Changes the document, and returns the result. `edit` may be called several times.
pub(crate) async fn edit_progress(
    buckets: &Buckets,
    edit: impl Fn(&mut MoveDocument) + Send + Sync,
) -> Result<MoveDocument, StoreError> {
    let decide = |current: Option<&Candidate>| {
        let edit = |stored: &mut MoveDocument| {
            let mut next = std::mem::take(stored).upgraded();
            edit(&mut next);
            *stored = next.stored_at(buckets.sets.level());
        };
        record_documents::decide_edit(&DOCUMENT, current, &*buckets.sets.seams.random, &edit)
    };
    let key = RegisterKey::document(DOCUMENT.name);
    for attempt in 1..EDIT_ATTEMPTS_MAX {
        match buckets.sets.update_registry(&key, decide).await {
            Err(StoreError::ConditionalConflict) => {}
            outcome => return Ok(outcome?.1.upgraded()),
        }
        let micros = buckets.sets.seams.random.next_u64() % (attempt * CONFLICT_PAUSE_MICROS);
        tokio::time::sleep(Duration::from_micros(micros)).await;
    }
    Ok(buckets.sets.update_registry(&key, decide).await?.1.upgraded())
}

/// The ranges that are being moved, by bucket. The registry's range is under the nil ID.
pub(crate) async fn open_windows(
    buckets: &Buckets,
) -> Result<BTreeMap<BucketId, KeyRange>, StoreError> {
    let mut windows = BTreeMap::new();
    for lease in read_progress(buckets).await?.leases {
        let (id, ownership) = match lease.bucket.as_str() {
            "" => (BucketId::NIL, buckets.sets.find_registry().await?.ownership),
            name => match buckets.record(name).await? {
                Some(record) => (record.stamp().id, record.ownership()),
                None => continue,
            },
        };
        windows.extend(ownership.window().map(|window| (id, window.range.clone())));
    }
    Ok(windows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_void_backup_is_a_time_limit_only_below_level_8() {
        let void = MoveDocument { has_void_backup: true, ..MoveDocument::default() };
        for (level, fields) in
            [(ClusterLevel::FLOOR, (1, false)), (ClusterLevel::RECORDS, (0, true))]
        {
            let stored = void.clone().stored_at(level);
            assert_eq!((stored.backup_until_micros, stored.has_void_backup), fields);
            assert_eq!(stored.upgraded(), void);
        }
    }
}
