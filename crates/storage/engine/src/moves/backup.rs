//! Pauses moves and re-encoding while the drives are copied (INV-BACKUP-1).
//!
//! Both replace the shards of an object that no client has changed. If that happens between the
//! copies of two nodes, the backup can have too few shards of either encoding.

use std::time::{Duration, UNIX_EPOCH};

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::{ClusterLevel, limits};

use crate::{
    bucket::{
        backup::{CHECK_EVERY, is_in_progress},
        move_document::{MoveDocument, edit_progress, read_progress},
    },
    task,
};

use super::Moves;

/// The time for all nodes to notice a backup, and to finish the commits that they have begun.
const NOTICE: Duration = Duration::from_secs(3);

/// The longest wait for movers to pause, after [`NOTICE`]. It is shorter than the timeout of
/// `adminctl`.
const MOVERS_WAIT: Duration = Duration::from_secs(20);

/// The longest time limit of a backup, so that a forgotten one cannot block a decommission forever.
const LIMIT_MAX: Duration = Duration::from_secs(90 * 24 * 3600);

impl Moves {
    /// Starts a backup that ends by itself after `limit`, or extends the current one. Returns one
    /// line for the operator once nothing rewrites objects any more.
    ///
    /// # Errors
    /// When the registry's set has no write quorum, a mover has not paused yet, or the current
    /// backup has reached its limit. In the last case, that backup is also ended.
    #[dyn_async]
    pub async fn start_backup(&self, limit: Duration) -> Result<String, StoreError> {
        if limit.is_zero() || limit > LIMIT_MAX {
            let message = "the time limit of a backup must be from 1 second to 90 days".to_owned();
            return Err(StoreError::InvalidArgument { message });
        }
        self.sets.require_level(ClusterLevel::INTEGRITY, "`adminctl backup`").await?;
        // Nodes whose clocks are ahead must not resume before the limit.
        let until =
            self.sets.now_micros() + limit.as_micros() as u64 + limits::CLOCK_SKEW_MICROS_MAX;
        let earlier = read_progress(&self.buckets).await?;
        let latest_clock = self.sets.now_micros() + limits::CLOCK_SKEW_MICROS_MAX;
        if earlier.backup_until_micros > 0 && !earlier.is_backing_up(latest_clock) {
            // The earlier backup has lapsed. Extending it would make its copies look consistent, so
            // end it with an error.
            return self.finish_backup().await;
        }
        let extend = |progress: &mut MoveDocument| {
            progress.backup_until_micros = progress.backup_until_micros.max(until);
        };
        let until = edit_progress(&self.buckets, extend).await?.backup_until_micros;
        tokio::time::sleep(NOTICE).await;
        self.wait_for_movers().await?;
        let until = show_time(until - limits::CLOCK_SKEW_MICROS_MAX);
        Ok(format!(
            "moves and re-encoding are paused until {until}; copy the drives, and then run \
             `adminctl backup finish`"
        ))
    }

    /// Resumes moves and re-encoding. Returns one line for the operator.
    ///
    /// # Errors
    /// When no backup was started or its time limit has passed, so the copies may be incomplete.
    #[dyn_async]
    pub async fn finish_backup(&self) -> Result<String, StoreError> {
        let until = read_progress(&self.buckets).await?.backup_until_micros;
        let now = self.sets.now_micros();
        edit_progress(&self.buckets, |progress| progress.backup_until_micros = 0).await?;
        let cause = match until.saturating_sub(limits::CLOCK_SKEW_MICROS_MAX) {
            0 => "no backup is in progress".to_owned(),
            limit if now < limit => return Ok("the backup is finished".to_owned()),
            limit => format!("the last backup reached its time limit at {}", show_time(limit)),
        };
        let message = format!(
            "{cause}, so objects may have been rewritten between the copies; run `adminctl backup \
             start --limit DURATION`, and copy all drives again"
        );
        Err(StoreError::InvalidRequest { message })
    }

    /// Whether a backup is in progress.
    ///
    /// # Errors
    /// When the registry's set has no read quorum.
    #[dyn_async]
    pub async fn is_backing_up(&self) -> Result<bool, StoreError> {
        is_in_progress(&self.buckets).await
    }

    async fn wait_for_movers(&self) -> Result<(), StoreError> {
        let end = task::after(MOVERS_WAIT);
        loop {
            let progress = read_progress(&self.buckets).await?;
            let now = self.sets.now_micros();
            let Some(busy) = progress.live_leases(now).find(|lease| !lease.is_idle) else {
                return Ok(());
            };
            if task::until(end).is_zero() {
                let message = format!(
                    "{} is still finishing a step of a move between pools; run `adminctl backup \
                     start` again before you copy the drives",
                    busy.node
                );
                return Err(StoreError::InvalidRequest { message });
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}

fn show_time(micros: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_micros(micros)).to_string()
}
