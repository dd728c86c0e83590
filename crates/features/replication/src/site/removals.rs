//! Decides when the standby may delete a bucket that the primary no longer has.
//!
//! A *repair* is a job that compares a bucket with its destination, and queues a change for each
//! difference. In a *rejoin*, a former primary saves what only it has, and becomes the standby.
//!
//! A client must have deleted the bucket (INV-SITE-6). All writes from before the deletion must
//! also have arrived, because they may be the bucket's objects under new names.
//!
//! A bucket is *recreated* if the primary has a new bucket with the name of a deleted one. Writes
//! to the new bucket can arrive only after the standby has deleted the old one.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine_api::{StoreError, replication::IgnoredWrites, shared_settings::SITE_BUCKET};
use holdfast_services::site::SiteState;

use super::{
    buckets::SiteBuckets,
    history::{LossCause, SiteHistory},
    link::StandbyBucket,
    local::LocalSite,
    losses,
};

/// Returns the names of the standby's buckets (`there`) that can be deleted now, given the
/// primary's buckets (`here`). A deleted bucket is left out while it waits for earlier writes. The
/// recovery point waits for the same writes.
///
/// If the primary lacks a bucket that no client deleted, this records a loss and fails.
pub(super) async fn find_due(
    site: &LocalSite,
    state: &SiteState,
    there: &BTreeMap<String, StandbyBucket>,
    here: &SiteBuckets,
) -> Result<BTreeSet<String>, StoreError> {
    let mut deleted = BTreeSet::new();
    let mut due = BTreeSet::new();
    for (name, copy) in there {
        let Some(identity) = &copy.identity else {
            // A rejoin removed the ID because the primary has no matching bucket. The standby
            // deletes such a bucket only if it is empty.
            due.insert(name.clone());
            continue;
        };
        if here.get(name).is_some_and(|own| own.texts.get(SITE_BUCKET) == Some(identity)) {
            continue;
        }
        if let Some(micros) = site.state().deletion_time(identity).await? {
            deleted.insert((micros, name));
        } else {
            let record = |history: &mut SiteHistory| {
                if history.loss.is_none() {
                    history.add_loss(LossCause::Bucket(name.clone()));
                }
            };
            losses::check_primary(losses::update(site, state, &record).await?.loss.as_ref())?;
        }
    }
    // The writes to a recreated bucket wait for the old bucket's deletion, so that deletion must
    // not wait for them. They delay only later deletions.
    //
    // A write is *gone* if its version was deleted or given up before it was sent. It stays in the
    // feed until later writes have arrived (see `DeleteBarrier`), which may be writes to a
    // recreated bucket. So if any bucket is recreated, gone writes are ignored too.
    let buckets = deleted.iter().map(|&(_, name)| name.clone()).collect::<BTreeSet<_>>();
    let has_recreated = buckets.iter().any(|name| here.contains_key(name));
    let mut ignored = IgnoredWrites { buckets, gone: has_recreated };
    // Waiting for a repair would deadlock, because the repair also writes to recreated buckets.
    let waits_for_repair = !deleted.is_empty() && !has_recreated;
    let repaired = if waits_for_repair { Box::pin(repair_horizon(site, state)).await? } else { 0 };
    let mut arrived = 0;
    for (micros, name) in deleted {
        if arrived == 0 {
            arrived =
                site.changes().written_before_except(&state.destination_id(), &ignored).await?;
        }
        if micros.max(repaired) >= arrived {
            break;
        }
        if has_recreated && !Box::pin(is_loss_announced(site, state, micros)).await? {
            break;
        }
        due.insert(name.clone());
        if here.contains_key(name) {
            ignored.buckets.remove(name);
            arrived = 0;
        }
    }
    Ok(due)
}

/// Returns the time up to which a repair has queued writes. All deletions must wait for those
/// writes. The time is `u64::MAX` while the repair may find more. It is also `u64::MAX` if the
/// standby has just reported a loss, because the repair for that loss starts only at the end of the
/// worker's round.
async fn repair_horizon(site: &LocalSite, state: &SiteState) -> Result<u64, StoreError> {
    let history = losses::current(site, state).await?;
    if history.peer.loss.as_ref().is_some_and(|loss| loss.position > history.resynced) {
        return Ok(u64::MAX);
    }
    site.changes().repair_horizon(&state.destination_id()).await
}

/// Whether the standby can delete a bucket without making its recovery point false. `micros` is the
/// time of the deletion at the primary.
///
/// A client may have moved objects out of that bucket, and later into a recreated one. The new
/// copies cannot arrive before the deletion, so for a while the standby would have no copy at all.
/// That is ruled out if every earlier write has arrived, including those that [`find_due`] ignores.
/// Otherwise this suspends the recovery point, and returns true once the standby knows that it has
/// none.
async fn is_loss_announced(
    site: &LocalSite,
    state: &SiteState,
    micros: u64,
) -> Result<bool, StoreError> {
    let id = state.destination_id();
    if micros < site.changes().written_before(&id).await? {
        return Ok(true);
    }
    // The worker read this round's recovery point earlier, and sends it after the buckets. If the
    // recovery point was not suspended yet at that time, the deletion must wait for a later round.
    let was_unknown = site.verifier.suspend_recovery_point(&id).await?;
    Ok(was_unknown && site.progress.read(state.term).await?.recovery_point_micros.is_none())
}
