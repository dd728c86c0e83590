//! Decides when the standby may delete a bucket that the primary no longer has.
//!
//! A client must have deleted it (INV-SITE-6), and the earlier writes must have arrived, because
//! they may be its objects under new names.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine_api::{StoreError, replication::IgnoredWrites, shared_settings::SITE_BUCKET};
use holdfast_services::site::SiteState;
use holdfast_types::ClusterLevel;

use super::{
    buckets::SiteBuckets,
    history::{LossCause, SiteHistory},
    link::StandbyBucket,
    local::LocalSite,
    losses,
};

/// Returns the standby's buckets that can be deleted now. The other deleted buckets wait for
/// earlier writes, which also hold the recovery point back. A bucket that the primary lacks
/// although nobody deleted it is recorded as a loss.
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
            // A rejoin has given it up, and the standby deletes it only if it is empty.
            due.insert(name.clone());
            continue;
        };
        if here.get(name).is_some_and(|own| own.texts.get(SITE_BUCKET) == Some(identity)) {
            continue;
        }
        if let Some(micros) = site.state().deletion_time(identity).await? {
            deleted.insert((micros, name));
        } else if site.store.level() < ClusterLevel::INTEGRITY {
            // Nodes of the previous release record no deletions.
            due.insert(name.clone());
        } else {
            let record = |history: &mut SiteHistory| {
                if history.loss.is_none() {
                    history.add_loss(LossCause::Bucket(name.clone()));
                }
            };
            losses::check_primary(losses::update(site, state, &record).await?.loss.as_ref())?;
        }
    }
    // The writes to a recreated bucket wait for its deletion, so they delay only later deletions.
    // A write that is gone stands for later ones, which may in turn wait for those.
    let buckets = deleted.iter().map(|&(_, name)| name.clone()).collect::<BTreeSet<_>>();
    let has_recreated = buckets.iter().any(|name| here.contains_key(name));
    let mut ignored = IgnoredWrites { buckets, gone: has_recreated };
    // A repair also sends to recreated buckets, so their deletion cannot wait for it.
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

/// The time up to which the writes of a repair come first. The repair of a standby that has just
/// reported a loss starts only after this round.
async fn repair_horizon(site: &LocalSite, state: &SiteState) -> Result<u64, StoreError> {
    let history = losses::current(site, state).await?;
    if history.peer.loss.as_ref().is_some_and(|loss| loss.position > history.resynced) {
        return Ok(u64::MAX);
    }
    site.changes().repair_horizon(&state.destination_id()).await
}

/// Objects may have been moved out of a bucket that was deleted at `micros`, and from there into a
/// recreated one. Those cannot arrive before the deletion, so the standby lacks them for a while.
/// Returns whether that is impossible, or the standby knows that it has no recovery point.
async fn is_loss_announced(
    site: &LocalSite,
    state: &SiteState,
    micros: u64,
) -> Result<bool, StoreError> {
    let id = state.destination_id();
    if micros < site.changes().written_before(&id).await? {
        return Ok(true);
    }
    // The worker has read this round's point already, and sends it after the buckets.
    let was_unknown = site.verifier.suspend_recovery_point(&id).await?;
    Ok(was_unknown && site.progress.read(state.term).await?.recovery_point_micros.is_none())
}
