//! The job that queues a change for each version that a destination lacks or has in another state.
//! It removes versions only from a standby, and only on request (INV-REPAIR-2).

use std::sync::Arc;

use bytes::Bytes;
use holdfast_engine::replication::{
    ChangeKind, ChangeQueue, ChangeSink as _, SendOutcome, VersionChange,
};
use holdfast_jobs::{JobError, JobRun, JobWork, JsonDocument};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::destinations::DestinationKind;
use holdfast_types::{
    HybridTime,
    view::{JobState, JobView},
};

use super::{
    compare::{ComparedVersion, VersionSummary, VersionVerdict},
    inspect::{ComparedKey, compare_batch},
    ledger::RepairLedger,
    listing::PairListing,
    pair::{BucketPair, ComparisonContext, DESTINATION},
};

/// The argument of a repair that nobody asked for. It removes nothing, because the standby may have
/// the last copy of what the primary has lost with its drives.
pub(super) const AUTOMATIC: &str = "automatic";

pub(super) struct RepairWork {
    pub(super) context: Arc<ComparisonContext>,
    pub(super) ledger: Arc<JsonDocument<RepairLedger>>,
}

#[dyn_async]
impl JobWork for RepairWork {
    fn default_pace(&self) -> u8 {
        50
    }

    async fn run_bucket(&self, run: &mut JobRun, bucket: &str) -> Result<(), JobError> {
        let ComparisonContext { store, feed, clock, .. } = &*self.context;
        // The ID is read before the settings, so no change is sent for a later bucket of this name.
        let (bucket_id, _) = store.version_state(bucket, &Bytes::from_static(b"-"), None).await?;
        let pair = BucketPair::open(&self.context, &run.job, bucket).await?;
        if pair.scope.idle_reason.is_some() {
            return Ok(());
        }
        let removes = pair.is(DestinationKind::Site) && run.job.argument(AUTOMATIC).is_empty();
        let mut listing = PairListing::new(&pair, &run.job.progress.key);
        while let Some(batch) = listing.next_batch().await? {
            let keys = compare_batch(&pair, batch).await?;
            let blank = VersionChange {
                bucket: bucket.to_owned(),
                bucket_id,
                kind: ChangeKind::Repair,
                time_micros: clock.wall_micros(),
                ..VersionChange::default()
            };
            let changes = Box::pin(plan_changes(&pair, &keys, &blank, removes)).await?;
            if !changes.is_empty() {
                feed.enqueue(&pair.destination.id, changes).await?;
            }
            for version in keys.iter().flat_map(|key| &key.versions) {
                count(run, version, removes);
            }
            run.advance(&listing.position).await;
        }
        Ok(())
    }

    async fn finish(&self, run: &mut JobRun) -> Result<(), JobError> {
        let now = self.context.clock.wall_micros();
        let done = JobView { state: JobState::Done, updated_micros: now, ..run.job.clone() };
        let complete = |ledger: &mut RepairLedger| {
            let record = ledger.get_mut(done.argument(DESTINATION));
            if let Some(record) = record.filter(|record| record.job.id == done.id) {
                record.job.clone_from(&done);
                record.complete_micros.get_or_insert(now);
            }
        };
        self.ledger.change(&complete).await?;
        Ok(())
    }
}

async fn plan_changes(
    pair: &BucketPair,
    keys: &[ComparedKey],
    blank: &VersionChange,
    removes: bool,
) -> Result<Vec<VersionChange>, JobError> {
    let mut changes = Vec::new();
    for ComparedKey { key, versions } in keys {
        for version in versions {
            let change = || VersionChange { key: key.clone().into(), ..blank.clone() };
            match (&version.listed, &version.copy) {
                _ if !version.differs() => {}
                (Some(listed), _) => changes.push(VersionChange {
                    version: listed.object.version,
                    size: listed.object.meta.size,
                    order: HybridTime::from_micros(listed.object.meta.modified_micros),
                    is_delete_marker: listed.is_delete_marker,
                    ..change()
                }),
                (None, Some(copy)) if removes => {
                    changes.extend(remove_extra(pair, copy, change()).await?);
                }
                (None, _) => {}
            }
        }
    }
    Ok(changes)
}

/// Returns the change to queue for a version that only the standby has listed.
async fn remove_extra(
    pair: &BucketPair,
    copy: &VersionSummary,
    change: VersionChange,
) -> Result<Option<VersionChange>, JobError> {
    let ComparisonContext { store, replicator, .. } = &*pair.context;
    if store.version_state(&pair.bucket, &change.key, Some(copy.id)).await?.1.is_some() {
        return Ok(None);
    }
    let modified = HybridTime::from_micros(copy.modified_millis * 1000);
    let order = copy.id.order().map_or(modified, |order| order.time);
    let change =
        VersionChange { version: copy.id, order, is_delete_marker: copy.is_marker, ..change };
    if !copy.id.is_null() {
        return Ok(Some(VersionChange { kind: ChangeKind::Removed, ..change }));
    }
    // The order of a `null` is not listed, so the delete covers all up to now. That may include a
    // write by a node whose clock is behind, so the key's state is sent again afterwards.
    let removal = VersionChange {
        order: order.max(HybridTime::from_micros(change.time_micros)),
        ..change.clone()
    };
    match replicator.send(&pair.destination.id, &removal, ChangeQueue::Small).await {
        SendOutcome::Done | SendOutcome::TooLarge => Ok(Some(change)),
        _ => Err(JobError::Other(format!(
            "cannot remove {}/{} from the standby; see `adminctl replicate status`",
            pair.bucket,
            String::from_utf8_lossy(&change.key)
        ))),
    }
}

fn count(run: &mut JobRun, version: &ComparedVersion, removes: bool) {
    match (&version.verdict, &version.original) {
        (VersionVerdict::Skipped, _) => run.add("skipped", 1),
        (VersionVerdict::Extra, _) => run.add(if removes { "removed" } else { "extra" }, 1),
        (_, None) => {}
        (_, Some(original)) => {
            run.add("source_versions", 1);
            run.add("source_bytes", original.size);
            if version.differs() {
                run.add("queued", 1);
                run.add("queued_bytes", original.size);
            }
        }
    }
}
