//! A destination that is known to have lost a version has no recovery point (INV-REPAIR-1).

use holdfast_engine::StoreError;
use holdfast_jobs::{JobError, JobRun, JsonDocument};

use super::{
    compare::{ComparedVersion, VersionVerdict},
    confirm::{STALLED, confirm, wait_for_feed},
    inspect::{ComparedKey, compare_again},
    ledger::{CorruptDestinations, RepairLedger},
    pair::BucketPair,
};

/// The counter of the corrupt copies that a repair has not made good.
pub(super) const CORRUPT: &str = "corrupt";

/// Ends the recovery point until the next repair has ended, if confirmed `keys` show a loss.
/// Returns whether they do.
pub(super) async fn record_loss(
    pair: &BucketPair,
    ledger: &JsonDocument<RepairLedger>,
    run: &JobRun,
    keys: &[ComparedKey],
) -> Result<bool, StoreError> {
    // A stalled backlog may have the changes, and holds the recovery point back itself.
    let has_loss = run.job.count(STALLED) == 0
        && keys.iter().any(|key| key.versions.iter().any(|version| is_lost(pair, version)));
    let has_corrupt_copy = keys.iter().any(|key| is_corrupt(pair, key));
    if has_corrupt_copy {
        let known = Box::pin(ledger.read()).await?;
        let mark = |ids: &mut CorruptDestinations| {
            ids.retain(|id| known.contains_key(id));
            ids.insert(pair.destination.id.clone());
        };
        Box::pin(pair.context.corrupt.change(&mark)).await?;
    }
    let has_loss = has_loss || has_corrupt_copy;
    if has_loss {
        let withdraw = |ledger: &mut RepairLedger| {
            if let Some(record) = ledger.get_mut(&pair.destination.id) {
                record.complete_micros = None;
            }
        };
        Box::pin(ledger.change(&withdraw)).await?;
    }
    Ok(has_loss)
}

/// Confirms those of `keys` that seem to have lost a version from before the job's start.
pub(super) async fn confirm_losses(
    pair: &BucketPair,
    run: &mut JobRun,
    keys: &[ComparedKey],
) -> Result<Vec<ComparedKey>, JobError> {
    let started = run.job.started_micros;
    let is_suspect = |version: &ComparedVersion| {
        is_lost(pair, version)
            && version.listed.as_ref().is_some_and(|it| it.object.meta.modified_micros < started)
    };
    let suspects: Vec<_> = keys
        .iter()
        .filter(|compared| compared.versions.iter().any(is_suspect))
        .map(|compared| ComparedKey { key: compared.key.clone(), versions: Vec::new() })
        .collect();
    confirm(pair, run, compare_again(pair, &suspects).await?).await
}

/// Reads the corrupt copies among `keys` again after their repair, and counts those that remain.
pub(super) async fn recheck_corrupt(
    pair: &BucketPair,
    ledger: &JsonDocument<RepairLedger>,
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
    record_loss(pair, ledger, run, keys).await?;
    wait_for_feed(pair).await?;
    for compared in confirm(pair, run, compare_again(pair, &suspects).await?).await? {
        if is_corrupt(pair, &compared) {
            run.report(CORRUPT, format!("{}/{}: the copy is still bad", pair.bucket, compared.key));
        }
    }
    Ok(())
}

/// Whether a key has a loss that only reading its bodies shows. An archived copy is none.
fn is_corrupt(pair: &BucketPair, key: &ComparedKey) -> bool {
    pair.compares_content
        && key.versions.iter().any(|it| match (&it.verdict, &it.original, &it.copy) {
            (VersionVerdict::Unreadable(why), ..) => !why.contains("InvalidObjectState"),
            (VersionVerdict::Different(_), Some(original), Some(copy)) => {
                original.content != copy.content
            }
            _ => false,
        })
}

/// In a two-way pair, the other side's clients change and delete versions too.
fn is_lost(pair: &BucketPair, version: &ComparedVersion) -> bool {
    match version.verdict {
        VersionVerdict::Missing => !version.was_shared,
        VersionVerdict::Different(_) => !pair.is_two_way,
        VersionVerdict::Unreadable(_) => true,
        _ => false,
    }
}
