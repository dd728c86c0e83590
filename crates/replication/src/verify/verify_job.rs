//! The job that reports the differences between a bucket and its copy.
//!
//! Under load, most differences are changes on their way. So a key that differs is compared twice
//! more, each time after the feed has sent everything that was written before. A difference counts
//! if both sides of the version were the same in those two comparisons.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use holdfast_engine::StoreError;
use holdfast_jobs::{JobError, JobRun, JobWork, retry_outages};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::destinations::DestinationKind;
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;

use super::{
    compare::{ComparedVersion, VersionSummary, VersionVerdict},
    inspect::{ComparedKey, compare_again, compare_batch},
    listing::PairListing,
    pair::{BucketPair, ComparisonContext},
};

const DIFFERENCES: &str = "differences";

/// The counter that is 1 once the job has stopped waiting for the feed.
const STALLED: &str = "stalled_backlog";

/// With this many differences the result is clear, and further ones are not compared again.
const CONFIRMED_MAX: u64 = 1000;

/// The feed counts as stalled when its oldest change has been the same for 40 s, which is longer
/// than the pause between two retries.
const FEED_POLL: Duration = Duration::from_millis(250);
const STALLED_POLLS: u32 = 160;

/// The time for what this feed does not show: writes that are not acknowledged yet, those from the
/// other side of a two-way pair, and a site's settings.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// How often a difference in a site's users or settings must be seen again.
const SITE_RECHECKS: u32 = 5;

/// Compares what a standby has beside objects.
#[dyn_async]
pub trait SiteCheck: Send + Sync + 'static {
    /// The differences in users, buckets and settings, one line each.
    async fn differences(&self) -> Result<Vec<String>, StoreError>;
}

pub(super) struct VerifyWork {
    pub(super) context: Arc<ComparisonContext>,
    pub(super) site_check: OnceLock<Arc<dyn SiteCheck>>,
}

#[dyn_async]
impl JobWork for VerifyWork {
    async fn run_bucket(&self, run: &mut JobRun, bucket: &str) -> Result<(), JobError> {
        let pair = BucketPair::open(&self.context, &run.job, bucket).await?;
        match pair.scope.idle_reason {
            Some(_) if pair.is(DestinationKind::Site) => {
                run.add("local_buckets", 1);
                return Ok(());
            }
            Some(why) => return Err(JobError::Other(why.to_owned())),
            None => {}
        }
        let mut listing = PairListing::new(&pair, &run.job.progress.key);
        while let Some(batch) = listing.next_batch().await? {
            let mut keys = compare_batch(&pair, batch).await?;
            if run.job.count(DIFFERENCES) < CONFIRMED_MAX {
                keys = Box::pin(confirm(&pair, run, keys)).await?;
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
        let unable = || JobError::Other("this node cannot compare users and settings".to_owned());
        let check = self.site_check.get().ok_or_else(unable)?;
        let mut lasting = check.differences().await?;
        for _ in 0..SITE_RECHECKS {
            if lasting.is_empty() {
                break;
            }
            sleep(SETTLE_TIME).await;
            let present = check.differences().await?;
            lasting.retain(|difference| present.contains(difference));
        }
        for difference in lasting {
            run.report(DIFFERENCES, difference);
        }
        Ok(())
    }
}

/// Returns the same keys, with only the differences that last.
async fn confirm(
    pair: &BucketPair,
    run: &mut JobRun,
    mut keys: Vec<ComparedKey>,
) -> Result<Vec<ComparedKey>, JobError> {
    for is_last in [false, true] {
        let suspects: Vec<_> = keys.extract_if(.., |key| key.differs()).collect();
        if suspects.is_empty() {
            break;
        }
        if is_last {
            sleep(SETTLE_TIME).await;
        }
        if run.job.count(STALLED) == 0 && !wait_for_feed(pair).await? {
            run.add(STALLED, 1);
        }
        let mut again = compare_again(pair, &suspects).await?;
        if is_last && run.job.count(STALLED) == 0 {
            for (now, before) in again.iter_mut().zip(&suspects) {
                excuse_changes(now, before);
            }
        }
        keys.extend(again);
    }
    Ok(keys)
}

fn excuse_changes(now: &mut ComparedKey, before: &ComparedKey) {
    let differing = before.versions.iter().filter(|version| version.differs());
    let before: BTreeMap<_, _> = differing.map(|version| (version.id(), version)).collect();
    for version in now.versions.iter_mut().filter(|version| version.differs()) {
        if !before.get(&version.id()).is_some_and(|earlier| version.is_unchanged_since(earlier)) {
            version.verdict = VersionVerdict::Changing;
        }
    }
}

/// Waits until all changes up to now are sent. Returns `false` if the feed stalls before that.
async fn wait_for_feed(pair: &BucketPair) -> Result<bool, StoreError> {
    let ComparisonContext { feed, clock, .. } = &*pair.context;
    let goal = clock.wall_micros();
    let mut reached = 0;
    let mut idle_polls = 0;
    while idle_polls < STALLED_POLLS {
        let delivered = retry_outages(|| feed.delivered_before(&pair.destination.id)).await?;
        if delivered >= goal {
            return Ok(true);
        }
        idle_polls = if delivered > reached { 0 } else { idle_polls + 1 };
        reached = reached.max(delivered);
        sleep(FEED_POLL).await;
    }
    Ok(false)
}

fn record(run: &mut JobRun, name: &str, version: &ComparedVersion) {
    let problem = match &version.verdict {
        VersionVerdict::Skipped => return run.add("skipped", 1),
        VersionVerdict::Kept => return run.add("kept", 1),
        VersionVerdict::Changing => return run.add("changing", 1),
        VersionVerdict::Equal => None,
        VersionVerdict::Missing => Some(("missing", "missing at the destination".to_owned())),
        VersionVerdict::Unstorable => {
            Some(("unstorable", "the destination cannot store this key".to_owned()))
        }
        VersionVerdict::Extra => Some(("extra", "only at the destination".to_owned())),
        VersionVerdict::Different(what) => Some(("different", format!("different {what}"))),
        VersionVerdict::Unreadable(why) => Some(("unreadable", format!("unreadable ({why})"))),
    };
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
        // A sum needs no order, and continues from a stored position.
        let digest = run.job.progress.digests.entry(side.to_owned()).or_default();
        let sum = u128::from_str_radix(digest, 16).unwrap_or(0).wrapping_add(hash(name, summary));
        *digest = format!("{sum:032x}");
    }
}

fn hash(name: &str, summary: &VersionSummary) -> u128 {
    let VersionSummary { id, is_marker, size, etag, modified_millis, attributes, content } =
        summary;
    let line = format!("{id} {is_marker} {size} {etag} {modified_millis} {attributes} {name}");
    let hash = Sha256::new_with_prefix(content).chain_update(line).finalize();
    u128::from_be_bytes(hash[..16].try_into().expect("a SHA-256 has 32 bytes"))
}
