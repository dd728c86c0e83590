//! Keeps a restored cluster from replicating until an operator confirms that the restored cluster
//! has replaced the original one (INV-BACKUP-4). A restore drill would otherwise send old objects
//! and its own deletes to the original's destinations.
//!
//! The layout counts *separations*: the times that the cluster was separated from a possible
//! original, by a restore or by a change of all its addresses.

use holdfast_engine_api::{StoreError, documents::DocumentFormat};
use holdfast_macros::dyn_async;
use holdfast_register::Candidate;
use holdfast_types::{RegisterKey, view::ReplicationPause};
use serde::{Deserialize, Serialize};

use crate::{
    bucket::move_document::read_progress,
    set::{backup_gate::BackupRecord, record_documents},
};

use super::Moves;

pub(crate) const DOCUMENT: DocumentFormat<RestoreDocument> =
    DocumentFormat::json("restore").replacing_corrupt(RestoreDocument::default);

/// The stored document, as JSON.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RestoreDocument {
    /// Replication may run while the layout has at most this many separations.
    separations: u32,
    /// Whether replication is paused whatever the layout says.
    is_paused: bool,
    /// Whether the cluster was restored, and no backup was started or finished since.
    is_just_restored: bool,
}

impl RestoreDocument {
    const fn pauses(self, separations: u32) -> bool {
        self.is_paused || separations > self.separations
    }
}

/// Records a restore, and decides whether replication may run.
pub struct RestoreState<'a>(pub(crate) &'a Moves);

impl RestoreState<'_> {
    /// Records that the cluster was restored, which pauses replication. If its drives were copied
    /// during a backup, this also ends that backup.
    ///
    /// # Errors
    /// When a set has no write quorum.
    #[dyn_async]
    pub async fn note_restore(&self) -> Result<(), StoreError> {
        let edit = |document: &mut RestoreDocument| {
            document.is_paused = true;
            document.is_just_restored = true;
        };
        self.edit_restore(&edit).await?;
        self.0.end_backup().await
    }

    /// Lets a cluster replicate again after a restore, or after a change of all its addresses.
    ///
    /// # Errors
    /// When a backup is unfinished, or the registry's set has no write quorum.
    #[dyn_async]
    pub async fn resume_replication(&self) -> Result<(), StoreError> {
        if read_progress(&self.0.buckets).await?.has_unfinished_backup() {
            let message = "a backup is unfinished; first run `adminctl drive accept --restored` if \
                 this cluster was restored, or else `adminctl backup finish` without options";
            return Err(StoreError::InvalidRequest { message: message.to_owned() });
        }
        let separations = self.0.sets.read_layout().await?.separations();
        let edit = |document: &mut RestoreDocument| {
            *document = RestoreDocument { separations, ..RestoreDocument::default() };
        };
        self.edit_restore(&edit).await.map(drop)
    }

    /// The reason why this process must not replicate, or `None` if it may. `is_accepting` says
    /// that `adminctl drive accept` has begun here and has not finished.
    pub(crate) async fn replication_pause(
        &self,
        is_accepting: bool,
    ) -> Result<Option<ReplicationPause>, StoreError> {
        // Read the backup's state before the restore document. `note_restore` writes them in the
        // opposite order, so at least one of them shows the restore.
        let mut may_be_copy = false;
        if read_progress(&self.0.buckets).await?.has_unfinished_backup() {
            let record = BackupRecord::read(self.0.sets.at(self.0.sets.registry_index())?).await?;
            // Copies of drives that were taken node by node have no quorum until an operator runs
            // `adminctl drive accept`. The copy of a single node, or copies taken while the backup
            // held back all writes, start normally and look like a restart.
            let just_starts = self.0.sets.layout().nodes.len() == 1 || record.hold_until_micros > 0;
            may_be_copy =
                is_accepting || (just_starts && record.started_micros < self.0.started_micros);
        }
        let found = self.0.sets.read_registry(&RegisterKey::document(DOCUMENT.name)).await?;
        let document = record_documents::decode(&DOCUMENT, found.as_ref())?;
        if document.pauses(self.0.sets.layout().separations()) {
            return Ok(Some(ReplicationPause::Restored));
        }
        Ok(may_be_copy.then_some(ReplicationPause::UnfinishedBackup))
    }

    /// Whether the cluster has just been restored. Only the first call says so.
    pub(super) async fn take_restore_notice(&self) -> Result<bool, StoreError> {
        let before = self.edit_restore(&|document| document.is_just_restored = false).await?;
        Ok(before.is_just_restored)
    }

    /// Changes the document, and returns the one that it replaced.
    async fn edit_restore(
        &self,
        edit: &(dyn Fn(&mut RestoreDocument) + Sync),
    ) -> Result<RestoreDocument, StoreError> {
        let decide = |found: Option<&Candidate>| {
            record_documents::decide_edit(&DOCUMENT, found, &*self.0.sets.seams.random, edit)
        };
        Ok(self.0.sets.update_registry(&RegisterKey::document(DOCUMENT.name), decide).await?.0)
    }
}
