//! Reports of writes that a rebuild gives up although they may have been acknowledged
//! (INV-MEMBER-9).
//!
//! The key then reads as if the write had never happened, so no later check could find the loss.
//! The report is therefore saved first. It is removed when a client writes the key again, when the
//! write turns out to have survived, when the bucket is deleted, or by `adminctl quarantine
//! restore`.

use std::time::Duration;

use holdfast_engine_api::StoreError;
use holdfast_register::Candidate;
use holdfast_types::{BucketPhase, EntryKind, OperationId, RegisterKey, SetIndex, VersionId};

use crate::{
    body::stored::RegisterLocator,
    repair::stamps::{StampCache, with_register},
};

use super::{ENTRIES_MAX, Quarantine, QuarantinedVersion};

/// How long a rebuild waits for its report to be saved before it defers the key. The daemon saves
/// the quarantine list every few seconds.
const SAVE_WAIT: Duration = Duration::from_secs(30);

const WHY: &str = "a write that may have been acknowledged has too few shards left, so the key \
    keeps its previous state; upload it again, or end this report with `adminctl quarantine \
    restore`";

/// A write that is, or is about to be, replaced with its register's previous value.
#[derive(Clone)]
pub(super) struct RevertedWrite {
    pub(super) place: (RegisterKey, VersionId),
    pub(super) entry: QuarantinedVersion,
    /// The time of the write's ballot. No previous value has a later order.
    pub(super) written_micros: u64,
}

impl Quarantine {
    /// Reports `write`, and waits until the report is saved.
    ///
    /// # Errors
    /// If the list is full or cannot be saved. The write must then not be given up.
    pub(in crate::repair) async fn report_reverted(
        &self,
        set: SetIndex,
        key: &RegisterKey,
        write: &Candidate,
    ) -> Result<(), StoreError> {
        let waits = |why: &str| StoreError::Overloaded {
            message: format!("a write that may have been acknowledged is lost, and {why}"),
        };
        let is_other = |operation: &&OperationId| **operation != write.entry.operation;
        if self.records.lock().reverted.keys().filter(is_other).count() >= ENTRIES_MAX {
            return Err(waits("the quarantine is full; see `adminctl quarantine list`"));
        }
        let entry = QuarantinedVersion {
            set,
            operation: write.entry.operation,
            since_micros: self.sets.now_micros(),
            good: write.shards.count(),
            need: write.entry.data_shards(),
            why: WHY.to_owned(),
        };
        let written_micros = write.entry.ballot.time.micros();
        let place = (key.clone(), write.version);
        self.add_reverted(RevertedWrite { place, entry, written_micros });
        let changes = self.changes();
        let mut saved = self.saved.subscribe();
        let is_saved = saved.wait_for(|saved| saved.is_none_or(|saved| saved >= changes));
        let outcome = tokio::time::timeout(SAVE_WAIT, is_saved).await;
        outcome.map(drop).map_err(|_| waits("the quarantine list that names it is not saved yet"))
    }

    pub(super) fn add_reverted(&self, write: RevertedWrite) {
        let mut records = self.records.lock();
        records.reverted.entry(write.entry.operation).or_insert(write);
        records.changes += 1;
    }

    /// Ends the report of the write of `operation`.
    pub(in crate::repair) fn remove_reverted(&self, operation: OperationId) {
        let mut records = self.records.lock();
        records.changes += u64::from(records.reverted.remove(&operation).is_some());
    }

    /// Ends one report of a register on an operator's command. Returns false if there is none.
    pub(super) fn dismiss_reverted(&self, place: &(RegisterKey, VersionId)) -> bool {
        let found = self.records.lock().reverted.values().find(|it| it.place == *place).cloned();
        let Some(write) = found else { return false };
        tracing::warn!(key = ?place.0, version = %place.1, "an operator accepted a reverted write");
        self.remove_reverted(write.entry.operation);
        true
    }

    /// Ends the reports of writes that have survived, or that no longer matter.
    pub(super) async fn review_reverted(&self) {
        let all: Vec<_> = self.records.lock().reverted.values().cloned().collect();
        let stamps = StampCache::default();
        for RevertedWrite { place: (key, version), entry, written_micros } in all {
            let Ok(set) = self.sets.at(entry.set) else { continue };
            let read = |register: RegisterLocator| async move {
                set.read(register.scope, &register.route.key, Some(version)).await
            };
            let value = with_register(set, &stamps, &key, version, read).await;
            // A newer tombstone does not prove that a client has deleted the key, because giving up
            // the key's first write also leaves a tombstone.
            let is_over = value.ok().flatten().is_some_and(|value| {
                value.entry.operation == entry.operation
                    || (value.entry.kind != EntryKind::Tombstone
                        && value.entry.order.time.micros() > written_micros)
            });
            if is_over || stamps.of(&key).phase == BucketPhase::Deleted {
                self.remove_reverted(entry.operation);
            }
        }
    }
}
