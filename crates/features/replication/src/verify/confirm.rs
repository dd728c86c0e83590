//! Separates lasting differences from changes in flight.
//!
//! A *repair* is a job that compares a bucket with its destination, and queues a change for each
//! difference.
//!
//! Under load, most differences are changes on their way. So a key that differs is compared twice
//! more, each time after the feed has sent everything that was written before. A difference counts
//! if neither the source's version nor its copy changed between those two comparisons. If the feed
//! stalls, the job stops waiting for it, and also counts the versions that changed.

use std::{collections::BTreeMap, time::Duration};

use holdfast_engine_api::{StoreError, replication::VersionChange};
use holdfast_jobs::{JobError, JobRun, retry_outages};
use holdfast_services::destinations::DestinationKind;
use tokio::time::sleep;

use super::{
    compare::VersionVerdict,
    inspect::{ComparedKey, compare_again},
    pair::{BucketPair, ComparisonContext},
};

/// The counter that is 1 once the job has stopped waiting for the feed.
pub(super) const STALLED: &str = "stalled_backlog";

/// The pause between two checks of the feed. The feed counts as stalled when its oldest change has
/// been the same for `STALLED_POLLS` checks. That is 40 s, which is longer than the pause between
/// two retries.
const FEED_POLL: Duration = Duration::from_millis(250);
const STALLED_POLLS: u32 = 160;

/// The pause before comparing again. It gives time to changes that are not in this cluster's feed:
/// writes that are not acknowledged yet, writes from the other side of a two-way pair, and changes
/// of a site's settings.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Returns the same keys, with only the differences that last.
pub(super) async fn confirm(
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
    if keys.iter().any(ComparedKey::differs) && holds_deletes(pair).await? {
        Box::pin(excuse_held_deletes(pair, &mut keys)).await?;
    }
    Ok(keys)
}

/// Whether this job is a repair that holds back the feed's deletes. Such a job must not wait for
/// those deletes.
async fn holds_deletes(pair: &BucketPair) -> Result<bool, StoreError> {
    let read = || Box::pin(pair.context.repair_horizon(&pair.destination.id));
    Ok(pair.is_repair && retry_outages(read).await? == u64::MAX)
}

async fn excuse_held_deletes(
    pair: &BucketPair,
    keys: &mut [ComparedKey],
) -> Result<(), StoreError> {
    let is_mirror = pair.is(DestinationKind::Mirror);
    let mut by_key: BTreeMap<_, _> =
        keys.iter_mut().map(|it| (it.key.as_bytes(), &mut it.versions)).collect();
    let mut excuse = |change: VersionChange| {
        let is_held = change.bucket == pair.bucket && change.deleted_micros().is_some();
        let Some(versions) = by_key.get_mut(&change.key[..]).filter(|_| is_held) else { return };
        for version in versions.iter_mut().filter(|it| it.differs()) {
            if version.is_explained_by(&change, is_mirror) {
                version.verdict = VersionVerdict::Changing;
            }
        }
    };
    pair.context.feed.visit_waiting(&pair.destination.id, &mut excuse).await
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

/// Waits until all changes up to now are sent, except for the deletes that wait for this job.
/// Returns `false` if the feed stalls before that.
pub(super) async fn wait_for_feed(pair: &BucketPair) -> Result<bool, StoreError> {
    let ComparisonContext { feed, clock, .. } = &*pair.context;
    let id = &pair.destination.id;
    let goal = clock.wall_micros();
    let mut reached = 0;
    let mut idle_polls = 0;
    while idle_polls < STALLED_POLLS {
        let delivered = match holds_deletes(pair).await? {
            true => retry_outages(|| feed.written_before(id)).await?,
            false => retry_outages(|| feed.delivered_before(id)).await?,
        };
        if delivered >= goal {
            return Ok(true);
        }
        idle_polls = if delivered > reached { 0 } else { idle_polls + 1 };
        reached = reached.max(delivered);
        sleep(FEED_POLL).await;
    }
    Ok(false)
}
