//! Records a completion's *destination*, the register that it writes its object to. This is needed
//! in a bucket with versions, and when a completion is retried because the bucket's stamp has
//! changed.
//!
//! A version's ID follows from the ballot of its write, so it changes when the write is retried.
//! The upload's record names each register before anything is sent there. At that point, the write
//! to the previous register has been sealed or refused. An interrupted completion therefore leaves
//! exactly one register to seal, and the record of a finished completion names the version that
//! uses its parts (INV-VERSION-6).

use std::{fmt, sync::Arc};

use holdfast_engine_api::{
    StoreError,
    error::damaged,
    events::{ObjectChange, StoredNote},
    replication::{ReplicatedWrite, WriteCause},
};
use holdfast_macros::dyn_async;
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, OperationId, RegisterKey, SetIndex, VersionId};

use crate::set::{
    Set,
    draft::{Draft, DraftDecision, WriteClient},
};

use super::{
    parts::UploadLocator,
    record::{UploadPhase, UploadState},
};

/// Wraps a completion's [`WriteClient`], to store each destination in the upload's register.
pub(super) struct RecordingClient {
    pub(super) client: Arc<dyn WriteClient>,
    pub(super) set: Set,
    pub(super) at: UploadLocator,
    /// The operation of the completion, which has stopped the upload from accepting parts.
    pub(super) completion: OperationId,
}

impl fmt::Debug for RecordingClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RecordingClient({})", self.at.upload)
    }
}

#[dyn_async]
impl WriteClient for RecordingClient {
    async fn reconsider(
        &self,
        changed: BucketStamp,
        set: SetIndex,
        key: &RegisterKey,
    ) -> Result<BucketStamp, StoreError> {
        self.client.reconsider(changed, set, key).await
    }

    fn event_note(&self, key: &[u8], change: ObjectChange) -> Option<StoredNote> {
        self.client.event_note(key, change)
    }

    fn replicated_write(&self, cause: WriteCause) -> Option<ReplicatedWrite<'_>> {
        self.client.replicated_write(cause)
    }

    fn records_destination(&self) -> bool {
        true
    }

    async fn record_destination(
        &self,
        version: VersionId,
        operation: OperationId,
    ) -> Result<(), StoreError> {
        let register = self.at.register();
        let frozen = UploadPhase::Completing(self.completion);
        let decide = |current: Option<&Candidate>| {
            let state = UploadState::of(current).map_err(|error| damaged(&register, &error))?;
            let state = state.filter(|state| state.status.phase() == frozen);
            let next = state.ok_or(StoreError::UploadNotOpen)?.with_destination(version, operation);
            let own = OperationId::draw(self.set.drives.random.as_ref());
            Ok(DraftDecision::Write(Draft::record(own, next.to_bytes()), ()))
        };
        // Retry under newer stamps. An error would leave the completion's outcome unknown, although
        // nothing was written yet.
        let mut stamp = self.at.stamp;
        loop {
            let outcome = self.set.update(stamp, register.clone(), VersionId::NULL, decide).await;
            let Err(StoreError::BucketChanged { current }) = outcome else { return outcome };
            match self.client.reconsider(current, self.at.set, &register).await {
                // The object's write keeps its old stamp, and is given up when drives refuse that
                // stamp (INV-BUCKET-6).
                Ok(newer) | Err(StoreError::BucketChanged { current: newer })
                    if newer.epoch > stamp.epoch =>
                {
                    stamp = newer;
                }
                _ => return outcome,
            }
        }
    }
}
