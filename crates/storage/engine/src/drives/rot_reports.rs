//! Telling drives about shards that could not be read, so that rot is recorded and healed. The drive
//! looks for itself (`Verify`); a report that is lost costs nothing, for the next reader tells again.

use std::sync::Arc;

use holdfast_drive_api::{DriveError, DriveReply, DriveRequest, Verify};
use holdfast_register::ShardStatus;
use holdfast_types::{BucketStamp, ErrorClass, OperationId, ShardIndex, VersionId};
use tokio::sync::Semaphore;

use crate::task;

use super::{SetDrives, health::Wait, placement::Route};

/// Reports under way of one set. A drive full of rot is told shard by shard as it answers.
const REPORTS_MAX: usize = 64;

/// Reports to the drives of one set, bounded.
pub(crate) struct RotReports(Arc<Semaphore>);

impl Default for RotReports {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(REPORTS_MAX)))
    }
}

/// The shard that a report is about.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Suspected {
    pub(crate) version: VersionId,
    pub(crate) operation: OperationId,
    pub(crate) shard: u8,
}

/// Whether a failure to read a shard says something of the shard, rather than of its drive.
pub(crate) fn tells_of_rot(error: &DriveError) -> bool {
    matches!(error.class(), ErrorClass::Damaged | ErrorClass::NotFound)
}

impl Suspected {
    /// Tells the drive that its shard could not be read. Does not wait; beyond [`REPORTS_MAX`] under way
    /// nothing is told.
    pub(crate) fn report(self, drives: &Arc<SetDrives>, scope: BucketStamp, route: &Route) {
        let Ok(permit) = drives.rot_reports.0.clone().try_acquire_owned() else { return };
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
            // Past the drive's own queue: a look at a shard takes its time, and is no sign of illness.
            let request = vec![(drives.slot(slot).drive, DriveRequest::Verify(verify))];
            let call = drives.node_of(slot).call(drives.deadline(Wait::Call), request);
            let answers = tokio::time::timeout(drives.deadline(Wait::Carrier), call).await;
            let found = answers.unwrap_or_default().into_iter().next();
            if matches!(found, Some(Ok(DriveReply::Done))) {
                // A drive without the entry cannot record that it lacks the shard.
                drives.missed_entries.note(&key, version);
            }
            let (set, drive) = (drives.index, drives.place(slot));
            if let Some(Ok(DriveReply::Accepted(ShardStatus::Missing))) = &found {
                tracing::warn!(%set, drive, %operation, shard, "its shard is missing");
            } else {
                tracing::debug!(%set, drive, %operation, shard, ?found, "reported");
            }
            drop(permit);
        });
    }
}
