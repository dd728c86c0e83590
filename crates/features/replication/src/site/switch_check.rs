//! The comparison before a *switch*, the planned exchange of the two sites' roles. An empty backlog
//! does not show that the standby still has what it was sent, so a repair job lists both sites
//! while clients keep writing (INV-SITE-3).

use bytes::Bytes;
use holdfast_engine_api::{StoreError, shared_settings::SITE_LOCAL};
use holdfast_s3_gateway::bucket_names;
use holdfast_services::site::SiteState;
use holdfast_types::view::{ClusterRole, JobProgress, JobState, NodeConditionView, NodeQuery};

use super::{
    buckets::unless_deleted,
    link::{LinkRequest, SitePeer},
    local::LocalSite,
    losses, refused,
};
use crate::verify::waits;

/// A comparison that ended early continues after this time.
const RETRY_MICROS: u64 = 5_000_000;

/// Keeps the reply that lists quarantined versions near 1 MiB.
const QUARANTINED_MAX: usize = 1000;

/// Fails if the standby lacks a version in spite of its recovery point, or has quarantined a
/// version that the primary has. A listing does not show that a version is quarantined. Returns the
/// sentences of [`list_differences`] for both sites.
pub(super) async fn check_standby(
    site: &LocalSite,
    peer: &SitePeer,
) -> Result<Vec<String>, StoreError> {
    if let Some(missing) = describe_left_out(site, &peer.state).await? {
        return Err(refused(format!(
            "the standby lacks {missing}, which was unblocked; delete that version, or fix the \
             error that `adminctl replicate status` shows"
        )));
    }
    let report = losses::report(site, &peer.state).await?;
    let reply = peer.exchange(site, LinkRequest::CallBack, Some(report)).await?;
    let theirs = reply.report.unwrap_or_default();
    for (bucket, key, version) in theirs.quarantined {
        let name = Bytes::from(key.clone());
        let id = version.parse().ok();
        let own = unless_deleted(site.store.version_state(&bucket, &name, id).await)?;
        if own.is_some_and(|(_, state)| state.is_some()) {
            return Err(refused(format!(
                "the standby cannot read version {version} of {bucket}/{key}; see `adminctl \
                 quarantine list` there. To replace those copies, run `adminctl replicate \
                 verify --content --repair` at the primary"
            )));
        }
    }
    Ok([theirs.differences, list_differences(site, &peer.state).await?].concat())
}

/// Describes what only this site has and a switch does not copy: extra versions at a standby, and
/// buckets that are not replicated.
pub(super) async fn list_differences(
    site: &LocalSite,
    state: &SiteState,
) -> Result<Vec<String>, StoreError> {
    let mut found = Vec::new();
    if state.role == ClusterRole::Standby && state.is_exact_copy != Some(true) {
        let text = if state.is_exact_copy.is_some() {
            "the sites are not equal: the standby may have versions that the primary lacks, such \
             as locked ones that a rejoin left in place; clients see them after the switch, and \
             there is no recovery point until they have been copied"
        } else {
            "it is not known yet whether the standby has versions that the primary lacks, because \
             an older release kept no record of that; a repair after the switch finds and copies \
             any, and there is no recovery point until it has finished"
        };
        found.push(text.to_owned());
    }
    for name in bucket_names(&*site.store).await? {
        let settings = unless_deleted(site.store.known_settings(&name).await)?;
        if settings.is_some_and(|it| it.get(SITE_LOCAL).is_some()) {
            let role = state.role.description();
            found.push(format!(
                "the sites are not equal: bucket {name} is not replicated, and only {role} has it"
            ));
        }
    }
    Ok(found)
}

/// Names a version that the recovery point has passed although the standby lacks it.
pub(super) async fn describe_left_out(
    site: &LocalSite,
    state: &SiteState,
) -> Result<Option<String>, StoreError> {
    Ok(waits::left_out(&site.verifier, &state.destination_id()).await?.map(|write| {
        let key = String::from_utf8_lossy(&write.key);
        format!("version {} of {}/{key}", write.version, write.bucket)
    }))
}

/// The bucket, key and ID of up to [`QUARANTINED_MAX`] versions that this cluster's nodes have
/// quarantined.
pub(super) async fn list_quarantined(site: &LocalSite) -> Vec<(String, String, String)> {
    let replies = (site.config.ask_nodes)(NodeQuery::Condition).await;
    let nodes =
        replies.iter().filter_map(|json| serde_json::from_slice::<NodeConditionView>(json).ok());
    let rows = nodes.flat_map(|node| node.quarantine.entries).take(QUARANTINED_MAX);
    rows.map(|row| (row.bucket, row.key, row.version)).collect()
}

/// Starts a comparison at `progress`, and records it in place of `before.switch_job`. The new job
/// is cancelled if the switch has changed since `before` was read.
pub(super) async fn start(
    site: &LocalSite,
    before: &SiteState,
    progress: JobProgress,
) -> Result<(), StoreError> {
    let id = site.verifier.recheck(&before.destination_id(), progress).await?.id;
    let record = |state: &mut SiteState| {
        if is_same_switch(state, before) {
            state.switch_job = Some(id.clone());
        }
        Ok(())
    };
    if site.state().change(&record).await?.switch_job.as_ref() != Some(&id) {
        site.services.jobs.cancel(&|job| job.id == id).await?;
    }
    Ok(())
}

/// Stops writes once the comparison has queued all that the standby lacks.
pub(super) async fn proceed(site: &LocalSite, before: &SiteState) -> Result<(), StoreError> {
    let Some(id) = &before.switch_job else { return Ok(()) };
    let Some(job) = site.services.jobs.list().await?.jobs.into_iter().find(|job| job.id == *id)
    else {
        return start(site, before, JobProgress::default()).await;
    };
    let drain = |state: &mut SiteState| {
        if is_same_switch(state, before) {
            state.enter(ClusterRole::Draining, state.term);
        }
        Ok(())
    };
    match job.state {
        JobState::Running | JobState::Waiting => Ok(()),
        JobState::Done => site.state().change(&drain).await.map(drop),
        JobState::Failed | JobState::Cancelled => {
            if site.clock.wall_micros().abs_diff(job.updated_micros) > RETRY_MICROS {
                start(site, before, job.progress).await?;
            }
            let why = if job.error.is_empty() { "its job was cancelled" } else { &job.error };
            Err(refused(format!(
                "the comparison before the switch has stopped ({why}); it is retried until you \
                 run `adminctl site switch --cancel`"
            )))
        }
    }
}

fn is_same_switch(state: &SiteState, before: &SiteState) -> bool {
    state.revision == before.revision && state.switch_job == before.switch_job
}
