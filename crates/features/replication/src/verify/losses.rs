//! A destination that is known to have lost a version has no recovery point (INV-REPAIR-1).
//!
//! A *repair* is a job that compares a bucket with its destination, and queues a change for each
//! difference.

use std::collections::BTreeSet;

use holdfast_engine_api::{api::ListObjects, replication::VersionChange};
use holdfast_jobs::{JobError, JobRun};

use super::{
    compare::{ComparedVersion, VersionVerdict},
    confirm::{STALLED, confirm, wait_for_feed},
    inspect::{ComparedKey, compare_again},
    ledger::RepairLedger,
    pair::BucketPair,
};

/// The counter of the corrupt copies that a repair has not fixed.
pub(super) const CORRUPT: &str = "corrupt";

/// How many of a bucket's first keys are compared to check whether a destination still has its
/// objects.
const SAMPLE_KEYS: usize = 4;

/// Returns whether `keys`, whose differences have been confirmed, show a loss. If so, this makes
/// the recovery point unknown until a repair has ended.
pub(super) async fn record_loss(
    pair: &BucketPair,
    run: &JobRun,
    keys: &[ComparedKey],
) -> Result<bool, JobError> {
    let has_loss = match run.job.count(STALLED) {
        0 => keys.iter().any(|key| has_loss_before(pair, key, u64::MAX)),
        _ => Box::pin(has_loss_beside_backlog(pair, keys)).await?,
    };
    let has_corrupt_copy = keys.iter().any(|key| is_corrupt(pair, key));
    if has_corrupt_copy {
        let mark = |RepairLedger { repairs, corrupt }: &mut RepairLedger| {
            corrupt.retain(|id| repairs.contains_key(id));
            corrupt.insert(pair.destination.id.clone());
        };
        Box::pin(pair.context.ledger.change(&mark)).await?;
    }
    let has_loss = has_loss || has_corrupt_copy;
    if has_loss {
        withdraw_recovery_point(pair).await?;
    }
    Ok(has_loss)
}

/// Makes the recovery point unknown until a repair has ended.
pub(super) async fn withdraw_recovery_point(pair: &BucketPair) -> Result<(), JobError> {
    let withdraw = |ledger: &mut RepairLedger| {
        if let Some(record) = ledger.repairs.get_mut(&pair.destination.id) {
            record.complete_micros = None;
            record.arrived = None;
        }
    };
    Box::pin(pair.context.ledger.change(&withdraw)).await?;
    Ok(())
}

/// Whether the destination has lost one of the bucket's first objects.
pub(super) async fn has_lost_sample(pair: &BucketPair) -> Result<bool, JobError> {
    let list = ListObjects {
        bucket: pair.bucket.clone(),
        prefix: pair.scope.prefix().to_owned().into(),
        limit: SAMPLE_KEYS,
        ..ListObjects::default()
    };
    let page = pair.context.store.list_objects(list).await?;
    let keys = compare_named(pair, page.objects.iter().map(|it| &it.key[..]).collect()).await?;
    Box::pin(has_loss_beside_backlog(pair, &keys)).await
}

/// Whether `keys` show a loss. This does not wait for the backlog to be delivered, because the
/// backlog can explain only the differences of keys that have a change in it.
pub(super) async fn has_loss_beside_backlog(
    pair: &BucketPair,
    keys: &[ComparedKey],
) -> Result<bool, JobError> {
    let feed = &pair.context.feed;
    let delivered = feed.delivered_before(&pair.destination.id).await?;
    let is_suspect = |key: &ComparedKey| has_loss_before(pair, key, delivered);
    let mut suspects: BTreeSet<_> =
        keys.iter().filter(|key| is_suspect(key)).map(|it| it.key.as_bytes()).collect();
    if suspects.is_empty() {
        return Ok(false);
    }
    let mut excuse = |change: VersionChange| {
        if change.bucket == pair.bucket {
            suspects.remove(&change.key[..]);
        }
    };
    feed.visit_waiting(&pair.destination.id, &mut excuse).await?;
    // Compare the remaining suspects again, because their changes may have arrived before that scan
    // of the feed.
    Ok(compare_named(pair, suspects).await?.iter().any(is_suspect))
}

pub(super) async fn compare_named(
    pair: &BucketPair,
    keys: BTreeSet<&[u8]>,
) -> Result<Vec<ComparedKey>, JobError> {
    let names = keys.into_iter().map(|key| String::from_utf8_lossy(key).into_owned());
    let keys: Vec<_> = names.map(|key| ComparedKey { key, versions: Vec::new() }).collect();
    compare_again(pair, &keys).await
}

/// Selects the keys that seem to have lost a version from before the job's start, and compares them
/// again to rule out changes in flight.
pub(super) async fn confirm_losses(
    pair: &BucketPair,
    run: &mut JobRun,
    keys: &[ComparedKey],
) -> Result<Vec<ComparedKey>, JobError> {
    let suspects: Vec<_> = keys
        .iter()
        .filter(|compared| has_loss_before(pair, compared, run.job.started_micros))
        .map(|compared| ComparedKey { key: compared.key.clone(), versions: Vec::new() })
        .collect();
    confirm(pair, run, compare_again(pair, &suspects).await?).await
}

/// Reads the corrupt copies among `keys` again after their repair, and counts those that remain.
pub(super) async fn recheck_corrupt(
    pair: &BucketPair,
    run: &mut JobRun,
    keys: &[ComparedKey],
) -> Result<(), JobError> {
    let suspects: Vec<_> = keys
        .iter()
        .filter(|compared| is_corrupt(pair, compared))
        .map(|compared| ComparedKey { key: compared.key.clone(), versions: Vec::new() })
        .collect();
    if suspects.is_empty() {
        return Ok(());
    }
    record_loss(pair, run, keys).await?;
    wait_for_feed(pair).await?;
    for compared in confirm(pair, run, compare_again(pair, &suspects).await?).await? {
        if is_corrupt(pair, &compared) {
            run.report(CORRUPT, format!("{}/{}: the copy is still bad", pair.bucket, compared.key));
        }
    }
    Ok(())
}

/// Whether a key has a loss that only reading its bodies shows. An archived copy does not count as
/// corrupt.
fn is_corrupt(pair: &BucketPair, key: &ComparedKey) -> bool {
    pair.compares_content
        && key.versions.iter().any(|it| match (&it.verdict, &it.original, &it.copy) {
            (VersionVerdict::Unreadable { is_archived, .. }, ..) => !is_archived,
            (VersionVerdict::Different(_), Some(original), Some(copy)) => {
                original.content != copy.content
            }
            _ => false,
        })
}

/// Whether the destination has lost a version of this key that was written before `micros`.
fn has_loss_before(pair: &BucketPair, key: &ComparedKey, micros: u64) -> bool {
    key.versions.iter().any(|version| {
        is_lost(pair, version)
            && version.listed.as_ref().is_some_and(|it| it.object.meta.modified_micros < micros)
    })
}

/// Whether the destination has lost this version. In a two-way pair, a changed or deleted copy is
/// not a loss, because the other side's clients change and delete versions too.
fn is_lost(pair: &BucketPair, version: &ComparedVersion) -> bool {
    match version.verdict {
        VersionVerdict::Missing => !version.was_shared,
        VersionVerdict::Different(_) => !pair.is_two_way,
        VersionVerdict::Unreadable { .. } => true,
        _ => false,
    }
}
