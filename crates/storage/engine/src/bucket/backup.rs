//! Lets background work check whether a backup is in progress, which the document `move` records.
//! Moves between pools and the re-encoding of narrow versions pause during a backup (INV-BACKUP-1).

use std::time::Duration;

use holdfast_engine_api::StoreError;

use super::{Buckets, move_document::read_progress};

/// The status message of work that is paused for a backup.
pub(crate) const OBSTACLE: &str = "a backup is in progress; `adminctl backup finish` ends it";

/// A node commits a re-encoding only if a check that is at most this old has found no backup.
pub(crate) const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Whether a backup is in progress. Fails if the registry's set has no read quorum.
pub(crate) async fn is_in_progress(buckets: &Buckets) -> Result<bool, StoreError> {
    Ok(read_progress(buckets).await?.is_backing_up(buckets.sets.now_micros()))
}
