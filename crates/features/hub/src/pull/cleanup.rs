//! Deletes old records, and the pieces and uploads of fetches that nobody has continued.

use std::{sync::Arc, time::Duration};

use holdfast_hub_format::HubListing;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;

use super::{
    record::{DISCARDED_SECONDS, FetchState, RECORDS_PREFIX, RecordSlot},
    staging,
};
use crate::bucket::{ServedBucket, is_lost_race};

/// For this long, the console shows a stored file, and an interrupted fetch can be continued.
const KEEP_SECONDS: u64 = 600;

pub(crate) struct FetchCleanup(pub(crate) Arc<ServedBucket>);

#[dyn_async]
impl Worker for FetchCleanup {
    fn name(&self) -> &'static str {
        "hub-cleanup"
    }

    fn pause(&self) -> Duration {
        Duration::from_secs(KEEP_SECONDS / 2)
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        match self.clean_all().await {
            Err(error) if !error.has_code("NoSuchBucket") => {
                Err(WorkerError::Failed(format!("cannot clean up the hub's fetches: {error}")))
            }
            _ => Ok(()),
        }
    }
}

impl FetchCleanup {
    async fn clean_all(&self) -> Result<(), CallError> {
        let mut listing = HubListing::new(&*self.0, RECORDS_PREFIX.to_owned());
        let mut outcome = Ok(());
        while let Some(entry) = listing.next_entry().await? {
            match self.clean(format!("{RECORDS_PREFIX}{}", entry.path)).await {
                Err(error) if !is_lost_race(&error) => outcome = Err(error),
                _ => {}
            }
        }
        outcome
    }

    async fn clean(&self, key: String) -> Result<(), CallError> {
        let (mut slot, Some(mut record)) = RecordSlot::read(&self.0, key).await? else {
            return Ok(());
        };
        let now = self.0.now_seconds();
        let age = now.saturating_sub(record.updated_at);
        if age < KEEP_SECONDS {
            return Ok(());
        }
        let was_discarded = record.is_discarded;
        record.discard(now);
        // The pieces come first, because a full bucket may have no space for the record.
        staging::clean(&self.0, &record).await?;
        if record.state == FetchState::Running {
            record.state = FetchState::Failed;
            record.error = format!("{} stopped while it fetched the file", record.node);
        }
        if !was_discarded {
            slot.write(&record).await
        } else if record.state == FetchState::Stored || age >= DISCARDED_SECONDS {
            slot.delete().await
        } else {
            Ok(())
        }
    }
}
