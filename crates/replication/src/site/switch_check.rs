//! The comparison before a switch. An empty backlog does not show that the standby still has what
//! it was sent, so a repair job lists both sites while clients keep writing (INV-SITE-3).

use holdfast_engine::StoreError;
use holdfast_services::site::SiteState;
use holdfast_types::view::{ClusterRole, JobProgress, JobState};

use super::{local::LocalSite, refused};

/// A comparison that ended early continues after this time.
const RETRY_MICROS: u64 = 5_000_000;

/// Starts a comparison at `progress`, in place of the one that `before` names.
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
