//! Notifies drives of shards that a reader could not read, so that corruption is recorded and
//! healed. The drive checks the shard itself (`Verify`). A lost report does no harm, because the
//! next reader sends another.

use std::sync::Arc;

use holdfast_drive_api::{DriveError, DriveReply, DriveRequest, Verify};
use holdfast_register::ShardStatus;
use holdfast_types::{BucketStamp, ErrorClass, OperationId, ShardIndex, VersionId};
use tokio::sync::Semaphore;

use crate::task;

use super::{SetDrives, health::Wait, placement::Route};

/// The most reports in flight for one set, so that a badly corrupt drive is not flooded with them.
const REPORTS_MAX: usize = 64;

/// The permits for the reports to one set's drives.
pub(crate) struct CorruptionReports(Arc<Semaphore>);

impl Default for CorruptionReports {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(REPORTS_MAX)))
    }
}

/// The shard that a report is about.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnreadableShard {
    pub(crate) version: VersionId,
    pub(crate) operation: OperationId,
    pub(crate) shard: u8,
}

/// Whether a failed read points to a corrupt or missing shard, rather than to a failed drive.
pub(crate) fn indicates_bad_shard(error: &DriveError) -> bool {
    matches!(error.class(), ErrorClass::Damaged | ErrorClass::NotFound)
}

impl UnreadableShard {
    /// Notifies the drive that its shard could not be read, without waiting. The report is dropped
    /// if [`REPORTS_MAX`] are in flight.
    pub(crate) fn report(self, drives: &Arc<SetDrives>, scope: BucketStamp, route: &Route) {
        let Ok(permit) = drives.corruption_reports.0.clone().try_acquire_owned() else { return };
        let Self { version, operation, shard } = self;
        let slot = route.slot_of(shard);
        let verify = Verify {
            scope: drives.scope(scope),
            key: route.key.clone(),
            version,
            operation,
            shard: ShardIndex(shard),
        };
        let drives = drives.clone();
        let key = route.key.clone();
        task::detach(async move {
            // This bypasses `SetDrives::send`: a check is slow, which must not affect the drive's
            // health.
            let request = vec![(drives.slot(slot).drive, DriveRequest::Verify(verify))];
            let call = drives.node_of(slot).call(drives.deadline(Wait::Call), request);
            let answers = tokio::time::timeout(drives.deadline(Wait::Transport), call).await;
            let found = answers.unwrap_or_default().into_iter().next();
            if matches!(found, Some(Ok(DriveReply::Done))) {
                // The drive lacks the entry too, so it cannot record that it lacks the shard. Leave
                // the register to `repair::redundancy::read_repair`.
                drives.missed_entries.note(&key, version);
            }
            let set = drives.index;
            let drive = drives.address(slot);
            if let Some(Ok(DriveReply::Accepted(ShardStatus::Missing))) = &found {
                tracing::warn!(%set, drive, %operation, shard, "its shard is missing");
            } else {
                tracing::debug!(%set, drive, %operation, shard, ?found, "reported");
            }
            drop(permit);
        });
    }
}
