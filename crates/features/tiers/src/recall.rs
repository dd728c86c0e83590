//! The bucket job that brings all versions of a closed tier back to the drives.

use std::sync::{Arc, Weak};

use futures::{StreamExt, stream};
use holdfast_jobs::{JobError, JobRun, JobWork, VersionPages, retry_outages};
use holdfast_macros::dyn_async;
use holdfast_types::view::TierPhase;

use crate::{
    format::RemoteId,
    moved::{MovedVersion, listing_of, moved_in},
    records::find_record,
    restore::{self, ReturnKind},
    tiers::{TierLink, Tiers},
};

/// The job's argument with the ID of the tier.
pub(crate) const TIER_ID: &str = "tier_id";

/// The versions that the job works on at once.
const RECALLS_AT_ONCE: usize = 8;

pub(crate) struct RecallWork(pub(crate) Weak<Tiers>);

impl RecallWork {
    /// Fails if the job's tier is no longer closed.
    async fn tier_of(&self, id: &str) -> Result<(Arc<Tiers>, Arc<TierLink>), JobError> {
        let ended = |why: &str| JobError::Other(why.to_owned());
        let tiers = self.0.upgrade().ok_or_else(|| ended("the node is stopping"))?;
        let records = retry_outages(|| tiers.records.read()).await?;
        let record = find_record(&records, id).filter(|it| it.phase == TierPhase::Closed);
        let record = record.ok_or_else(|| ended("the tier was resumed or removed"))?;
        let link = tiers.link(record).await.map_err(|it| it.of_tier(&record.settings.name))?;
        Ok((tiers, link))
    }
}

#[dyn_async]
impl JobWork for RecallWork {
    async fn run_bucket(&self, run: &mut JobRun, bucket: &str) -> Result<(), JobError> {
        let id = run.job.argument(TIER_ID).to_owned();
        let (tiers, link) = self.tier_of(&id).await?;
        let bucket_id = retry_outages(|| tiers.store.bucket(bucket)).await?.id;
        if !tiers.state(link.record.id).await?.buckets.contains(&bucket_id) {
            return Ok(());
        }
        let mut pages = VersionPages::new(&*tiers.store, run, listing_of(bucket));
        while let Some(page) = pages.next(run).await? {
            let (tiers, link) = &self.tier_of(&id).await?;
            let recall = |version: MovedVersion| async move {
                let body = (&version.name, RemoteId::of(&version.remote));
                let recall = || restore::bring_back(tiers, link, body, ReturnKind::Recall);
                (retry_outages(recall).await, version)
            };
            let moved = moved_in(page, bucket, link.record.id);
            let mut recalls = stream::iter(moved).map(recall).buffer_unordered(RECALLS_AT_ONCE);
            while let Some((outcome, MovedVersion { name, size, .. })) = recalls.next().await {
                if let Err(error) = outcome {
                    let key = String::from_utf8_lossy(&name.key);
                    run.report("failed", format!("{bucket}/{key} ({}): {error}", name.version));
                } else {
                    run.add("recalled", 1);
                    run.add("recalled_bytes", size);
                }
            }
        }
        Ok(())
    }

    async fn finish(&self, run: &mut JobRun) -> Result<(), JobError> {
        let (tiers, link) = self.tier_of(run.job.argument(TIER_ID)).await?;
        Ok(tiers.request_check(link.record.id).await?)
    }
}
