//! The job that queues a change for each version that a destination lacks or has in another state.
//!
//! A destination's *scope* is the versions that it should have.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    replication::{ChangeKind, ChangeSink as _, VersionChange},
};
use holdfast_jobs::{JobError, JobRun, JobWork};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::lifecycle::LifecycleScans;
use holdfast_types::{
    HybridTime,
    view::{JobState, JobView},
};

use super::{
    arguments::{CONTENT, DESTINATION},
    compare::{ComparedVersion, VersionSummary, VersionVerdict},
    fetch::VersionFetch,
    inspect::{ComparedKey, compare_batch},
    ledger::{LACKING, RepairLedger, UNDECIDED},
    listing::PairListing,
    losses::{CORRUPT, confirm_losses, recheck_corrupt, record_loss},
    pair::{BucketPair, ComparisonContext},
    unmatched::UnmatchedRepair,
};

/// How often a repair checks that this node can reach the destination. The interval is long enough
/// for a refused request to use up its retries first, because that request's error is more
/// informative.
const PROBE_EVERY: Duration = Duration::from_secs(20);

pub(super) struct RepairWork {
    pub(super) context: Arc<ComparisonContext>,
}

#[dyn_async]
impl JobWork for RepairWork {
    fn default_pace(&self) -> u8 {
        50
    }

    async fn run_bucket(&self, run: &mut JobRun, bucket: &str) -> Result<(), JobError> {
        let destination = run.job.argument(DESTINATION).to_owned();
        tokio::select! {
            biased;
            outcome = Box::pin(self.repair_bucket(run, bucket)) => outcome,
            error = self.wait_until_cut_off(&destination) => Err(error),
        }
    }

    async fn finish(&self, run: &mut JobRun) -> Result<(), JobError> {
        let now = self.context.clock.wall_micros();
        let done = JobView { state: JobState::Done, updated_micros: now, ..run.job.clone() };
        let id = done.argument(DESTINATION);
        let is_intact = done.argument(CONTENT) == "true" && done.count(CORRUPT) == 0;
        let complete = |RepairLedger { repairs, corrupt }: &mut RepairLedger| {
            if let Some(record) = repairs.get_mut(id).filter(|record| record.job.id == done.id) {
                if is_intact {
                    corrupt.remove(id);
                }
                let has_corrupt_copy = corrupt.contains(id);
                record.job.clone_from(&done);
                if done.count(UNDECIDED) == 0 && !has_corrupt_copy {
                    record.complete_micros.get_or_insert(now);
                }
                // An empty scope means that the bucket sends nothing and was not compared. The
                // exception is a site, whose scope is always empty and whose job names no bucket.
                let is_idle = record.scope.is_empty() && !done.bucket.is_empty();
                if done.count(LACKING) > 0 || has_corrupt_copy {
                    record.arrived = None;
                } else if !is_idle {
                    record.arrived.get_or_insert_default();
                }
            }
        };
        self.context.ledger.change(&complete).await?;
        Ok(())
    }
}

impl RepairWork {
    async fn repair_bucket(&self, run: &mut JobRun, bucket: &str) -> Result<(), JobError> {
        use VersionVerdict::{Expired, Later, UnreadableOriginal};
        let ComparisonContext { store, feed, clock, .. } = &*self.context;
        // The ID is read before the settings, so no change is sent for a later bucket of this name.
        let (bucket_id, _) = store.version_state(bucket, &Bytes::from_static(b"-"), None).await?;
        let pair = BucketPair::open(&self.context, &run.job, bucket).await?;
        if pair.scope.idle_reason.is_some() {
            return Ok(());
        }
        let unmatched = UnmatchedRepair::new(&pair, &run.job);
        // The weekly repair must not undo the destination's lifecycle rules.
        let ledger = self.context.ledger.read().await?;
        let is_weekly = ledger
            .repairs
            .get(&pair.destination.id)
            .is_some_and(|it| it.job.id == run.job.id && it.complete_micros.is_some());
        let mut has_recovery_point = is_weekly;
        let mut listing = PairListing::new(&pair, &run.job.progress.key);
        while let Some(batch) = listing.next_batch().await? {
            let keys = compare_batch(&pair, batch).await?;
            if has_recovery_point {
                let lost = Box::pin(confirm_losses(&pair, run, &keys)).await?;
                has_recovery_point = !record_loss(&pair, run, &lost).await?;
            }
            let blank = VersionChange {
                bucket: bucket.to_owned(),
                bucket_id,
                kind: ChangeKind::Repair,
                time_micros: clock.wall_micros(),
                ..VersionChange::default()
            };
            let changes = plan_changes(run, &keys, &blank, |version| {
                unmatched.withholds(version)
                    || matches!(version.verdict, Later | UnreadableOriginal(_))
                    || (is_weekly && version.verdict == Expired)
            });
            if !changes.is_empty() {
                feed.enqueue(&pair.destination.id, changes).await?;
            }
            Box::pin(recheck_corrupt(&pair, run, &keys)).await?;
            Box::pin(fetch_lost_bodies(&pair, run, &keys)).await;
            let fetched = run.job.count("fetched");
            let resolved = Box::pin(unmatched.resolve(run, keys, &blank)).await;
            if run.job.count("fetched") > fetched {
                let scans = LifecycleScans::new(store.clone(), clock.clone(), self.context.day);
                scans.rescan(bucket).await;
            }
            resolved?;
            run.advance(&listing.position).await;
        }
        Ok(())
    }

    /// Returns an error once this node cannot reach the destination and another node could take the
    /// job. Requests without a response would fail only after many minutes.
    async fn wait_until_cut_off(&self, destination: &str) -> JobError {
        let ComparisonContext { feed, replicator, .. } = &*self.context;
        loop {
            tokio::time::sleep(PROBE_EVERY).await;
            if feed.live_nodes() > 1 && replicator.is_cut_off(destination).await {
                return JobError::Other("the standby does not respond to this node".to_owned());
            }
        }
    }
}

/// Fetches the destination's copy of each body that is unreadable at the source. The store accepts
/// a fetched body only if all its drives together cannot restore the original.
async fn fetch_lost_bodies(pair: &BucketPair, run: &mut JobRun, keys: &[ComparedKey]) {
    for ComparedKey { key, versions } in keys {
        for version in versions {
            let (VersionVerdict::UnreadableOriginal(_), Some(copy)) =
                (&version.verdict, &version.copy)
            else {
                continue;
            };
            let copy = VersionSummary { is_last_body: true, ..copy.clone() };
            match Box::pin(VersionFetch::new(pair, key, &copy).run()).await {
                // It was deleted meanwhile, or its body is not lost.
                Err(JobError::Store(StoreError::PreconditionFailed { .. })) => {}
                Err(error) => {
                    let name = format!("{}/{key} (version {})", pair.bucket, version.id());
                    run.report("failed", format!("cannot fetch {name}: {error}"));
                }
                _ => run.add("fetched", 1),
            }
        }
    }
}

/// Counts the versions, and returns the changes that send those that differ.
fn plan_changes(
    run: &mut JobRun,
    keys: &[ComparedKey],
    blank: &VersionChange,
    is_withheld: impl Fn(&ComparedVersion) -> bool,
) -> Vec<VersionChange> {
    let mut changes = Vec::new();
    for ComparedKey { key, versions } in keys {
        for version in versions {
            let Some(listed) = &version.listed else {
                run.add("extra", version.differs().into());
                continue;
            };
            if matches!(version.verdict, VersionVerdict::Skipped | VersionVerdict::OutsidePrefix)
                || is_withheld(version)
            {
                run.add("skipped", 1);
                continue;
            }
            let meta = &listed.object.meta;
            run.add("source_versions", 1);
            run.add("source_bytes", meta.size);
            if version.differs() {
                run.add("queued", 1);
                run.add("queued_bytes", meta.size);
                changes.push(VersionChange {
                    key: key.clone().into(),
                    version: listed.object.version,
                    size: meta.size,
                    order: HybridTime::from_micros(meta.modified_micros),
                    is_delete_marker: listed.is_delete_marker,
                    ..blank.clone()
                });
            }
        }
    }
    changes
}
