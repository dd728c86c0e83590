//! Decides when the standby may delete a bucket that the primary no longer has.
//!
//! A client must have deleted it (INV-SITE-6), and the earlier writes must have arrived, because
//! they may be its objects under new names.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine::{
    ChangeFeed, StoreError, replication::ChangeKind, shared_settings::SITE_BUCKET,
};
use holdfast_s3_gateway::identity::site::SiteState;
use holdfast_types::{ClusterLevel, limits::CLOCK_SKEW_MICROS_MAX};

use super::{buckets::SiteBuckets, link::StandbyBucket, losses, refused};
use crate::{
    operations::Admin,
    site_history::{LossCause, SiteHistory},
};

const SAMPLED_CHANGES: usize = 1000;

/// The standby's buckets that can be deleted now. The writes for which the others wait also hold
/// the recovery point back. A bucket that nobody deleted is recorded as a loss.
pub(super) async fn find_due(
    admin: &Admin,
    state: &SiteState,
    there: &BTreeMap<String, StandbyBucket>,
    here: &SiteBuckets,
) -> Result<BTreeSet<String>, StoreError> {
    let mut deleted = BTreeMap::new();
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
        if let Some(micros) = admin.site().deletion_time(identity).await? {
            deleted.insert(name.clone(), micros);
        } else if admin.store.level() < ClusterLevel::INTEGRITY {
            // Nodes of the previous release record no deletions.
            due.insert(name.clone());
        } else {
            let record = |history: &mut SiteHistory| {
                if history.loss.is_none() {
                    history.add_loss(LossCause::Bucket(name.clone()));
                }
            };
            losses::check_primary(losses::update(admin, state, &record).await?.loss.as_ref())?;
        }
    }
    if !deleted.is_empty() {
        let mut arrived = feed(admin)?.delivered_before(&state.destination_id()).await?;
        if deleted.values().any(|at| *at >= arrived) {
            let is_recreated = deleted.keys().any(|name| here.contains_key(name));
            let limit = arrived + if is_recreated { CLOCK_SKEW_MICROS_MAX } else { 0 };
            arrived = arrived.max(oldest_write(admin, state, &deleted, limit).await?);
        }
        due.extend(deleted.into_iter().filter(|(_, at)| *at < arrived).map(|(name, _)| name));
    }
    Ok(due)
}

fn feed(admin: &Admin) -> Result<&ChangeFeed, StoreError> {
    Ok(admin.feed.as_ref().ok_or_else(|| refused("this node has no feed"))?.changes())
}

/// The time of the oldest waiting write; at most `limit` if the backlog is too long to read.
/// Writes to recreated buckets do not count: they wait for the deletion, although a node whose
/// clock is behind may have dated them before it.
async fn oldest_write(
    admin: &Admin,
    state: &SiteState,
    deleted: &BTreeMap<String, u64>,
    limit: u64,
) -> Result<u64, StoreError> {
    let mut waiting = feed(admin)?.waiting(&state.destination_id(), SAMPLED_CHANGES).await?;
    let limit = if waiting.len() < SAMPLED_CHANGES { u64::MAX } else { limit };
    waiting.retain(|change| {
        change.kind != ChangeKind::Removed
            && !change.is_delete_marker
            && !deleted.contains_key(&change.bucket)
    });
    Ok(waiting.iter().map(|change| change.time_micros).fold(limit, u64::min))
}
