//! The job that reports the differences between a bucket and its copy.

use std::sync::Arc;

use holdfast_engine_api::StoreError;
use holdfast_jobs::{JobError, JobRun, JobWork};
use holdfast_macros::dyn_async;
use holdfast_services::destinations::DestinationKind;
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;

use super::{
    compare::{ComparedVersion, VersionSummary, VersionVerdict},
    confirm::{SETTLE_TIME, confirm},
    inspect::{ComparedKey, compare_batch},
    listing::PairListing,
    losses::record_loss,
    pair::{BucketPair, ComparisonContext},
};

const DIFFERENCES: &str = "differences";

/// With this many differences the result is clear, so further ones are reported without being
/// confirmed by a second comparison.
const CONFIRMED_MAX: u64 = 1000;

/// A difference in a site's users or settings is reported only if this many further comparisons
/// show it too.
const SITE_RECHECKS: u32 = 5;

/// Compares a standby's users and settings, and reports how far it was complete at a promotion.
#[dyn_async]
pub(crate) trait SiteCheck: Send + Sync + 'static {
    /// The differences in users, buckets and settings, one line each.
    async fn differences(&self) -> Result<Vec<String>, StoreError>;

    /// The recovery point at this site's promotion, or 0 if there was none. If the other site has
    /// lost data, the result is `None` until the repair of that loss starts, and then 0.
    async fn promoted_micros(&self) -> Result<Option<u64>, StoreError>;
}

pub(super) struct VerifyWork {
    pub(super) context: Arc<ComparisonContext>,
    pub(super) site_check: Arc<dyn SiteCheck>,
}

#[dyn_async]
impl JobWork for VerifyWork {
    async fn run_bucket(&self, run: &mut JobRun, bucket: &str) -> Result<(), JobError> {
        let pair = BucketPair::open(&self.context, &run.job, bucket).await?;
        match pair.scope.idle_reason {
            Some(_) if pair.is(DestinationKind::Site) && pair.is_local => {
                run.add("local_buckets", 1);
                return Ok(());
            }
            Some(_) if pair.is(DestinationKind::Site) => {
                let why = "this site does not send its buckets now; see `adminctl site status`";
                return Err(JobError::Other(why.to_owned()));
            }
            Some(why) => return Err(JobError::Other(why.to_owned())),
            None => {}
        }
        let mut listing = PairListing::new(&pair, &run.job.progress.key);
        while let Some(batch) = listing.next_batch().await? {
            let mut keys = compare_batch(&pair, batch).await?;
            if run.job.count(DIFFERENCES) < CONFIRMED_MAX {
                keys = Box::pin(confirm(&pair, run, keys)).await?;
                record_loss(&pair, run, &keys).await?;
            }
            for ComparedKey { key, versions } in &keys {
                for version in versions {
                    record(run, &format!("{bucket}/{key}"), version);
                }
            }
            run.advance(&listing.position).await;
        }
        Ok(())
    }

    async fn finish(&self, run: &mut JobRun) -> Result<(), JobError> {
        if !run.job.bucket.is_empty() {
            return Ok(());
        }
        let mut lasting = self.site_check.differences().await?;
        for _ in 0..SITE_RECHECKS {
            if lasting.is_empty() {
                break;
            }
            sleep(SETTLE_TIME).await;
            let present = self.site_check.differences().await?;
            lasting.retain(|difference| present.contains(difference));
        }
        for difference in lasting {
            run.report(DIFFERENCES, difference);
        }
        Ok(())
    }
}

fn record(run: &mut JobRun, name: &str, version: &ComparedVersion) {
    let problem = match &version.verdict {
        VersionVerdict::Skipped => return run.add("skipped", 1),
        VersionVerdict::OutsidePrefix => return run.add("outside_prefix", 1),
        VersionVerdict::Kept => return run.add("kept", 1),
        VersionVerdict::Changing => return run.add("changing", 1),
        VersionVerdict::Equal => None,
        VersionVerdict::Missing => Some(("missing", "missing at the destination".to_owned())),
        VersionVerdict::Expired => {
            Some(("expired", "missing at the destination, whose lifecycle expires it".to_owned()))
        }
        VersionVerdict::Hiding => {
            Some(("hidden", "a delete marker hides the object at the destination".to_owned()))
        }
        VersionVerdict::Unstorable => {
            Some(("unstorable", "the destination cannot store this key".to_owned()))
        }
        VersionVerdict::Extra => Some(("extra", "only at the destination".to_owned())),
        VersionVerdict::Later => Some(("later", "the mirror has a later object".to_owned())),
        VersionVerdict::Different(what) => Some(("different", format!("different {what}"))),
        VersionVerdict::Unreadable { why, .. } | VersionVerdict::UnreadableOriginal(why) => {
            Some(("unreadable", format!("unreadable ({why})")))
        }
    };
    let is_unread =
        version.original.as_ref().is_some_and(|it| it.size > 0 && it.content == [0; 32]);
    run.add("unread", u64::from(is_unread && problem.is_none()));
    run.add("without_tags", version.lacks_tags.into());
    run.add("missing_again", u64::from(version.is_missing() && version.was_shared));
    if let Some((counter, problem)) = problem {
        let id = version.id();
        let suffix = if id.is_null() { String::new() } else { format!(" (version {id})") };
        run.add(counter, 1);
        run.report(DIFFERENCES, format!("{name}{suffix}: {problem}"));
    }
    for (side, summary) in [("source", &version.original), ("destination", &version.copy)] {
        let Some(summary) = summary else { continue };
        run.add(&format!("{side}_versions"), 1);
        run.add(&format!("{side}_bytes"), summary.size);
        // The digest is a sum of hashes, so it does not depend on the order of the versions, and a
        // resumed job can continue it from the stored value.
        let digest = run.job.progress.digests.entry(side.to_owned()).or_default();
        let sum = u128::from_str_radix(digest, 16).unwrap_or(0).wrapping_add(hash(name, summary));
        *digest = format!("{sum:032x}");
    }
}

fn hash(name: &str, summary: &VersionSummary) -> u128 {
    let VersionSummary { id, is_marker, size, etag, modified_millis, attributes, content, .. } =
        summary;
    let line = format!("{id} {is_marker} {size} {etag} {modified_millis} {attributes} {name}");
    let hash = Sha256::new_with_prefix(content).chain_update(line).finalize();
    u128::from_be_bytes(hash[..16].try_into().expect("a SHA-256 has 32 bytes"))
}
