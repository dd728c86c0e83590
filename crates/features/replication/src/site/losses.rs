//! What a site does when it, or the other one, has lost data (INV-SITE-6).
//!
//! A *term* numbers the period in which one site is the primary.
//!
//! | Loss at | Consequence | It ends when |
//! |---|---|---|
//! | The standby | There is no recovery point. | The primary has resynchronized it. |
//! | The primary | The standby refuses changes. | An operator promotes one of the sites. |

use std::sync::Arc;

use holdfast_engine_api::StoreError;
use holdfast_services::site::SiteState;
use holdfast_types::{ClusterLevel, view::ClusterRole};

use super::{
    history::{LossCause, SiteHistory, SiteLoss, SiteReport},
    local::LocalSite,
    refused,
};

/// Changes the stored record of losses (see `history`), after adding this cluster's new losses to
/// it.
pub(super) async fn update(
    site: &LocalSite,
    state: &SiteState,
    edit: &(dyn Fn(&mut SiteHistory) + Send + Sync),
) -> Result<Arc<SiteHistory>, StoreError> {
    let drive_losses = site.drive_losses();
    let change = |history: &mut SiteHistory| {
        if state.is_paired() {
            history.refresh(&state.peer_cluster, drive_losses);
        }
        edit(history);
    };
    Box::pin(site.history.change(&change)).await
}

pub(super) async fn current(
    site: &LocalSite,
    state: &SiteState,
) -> Result<Arc<SiteHistory>, StoreError> {
    update(site, state, &|_| {}).await
}

pub(super) async fn report(site: &LocalSite, state: &SiteState) -> Result<SiteReport, StoreError> {
    let report = current(site, state).await?.report(site.bucket_destinations());
    Ok(SiteReport { protects_private: site.store.level() >= ClusterLevel::RECORDS, ..report })
}

/// Records the other site's report, and returns this site's updated state. `role` and `term` are
/// those of the other site.
pub(super) async fn observe(
    site: &LocalSite,
    before: &SiteState,
    (role, term): (ClusterRole, u64),
    report: &SiteReport,
) -> Result<Arc<SiteState>, StoreError> {
    // A demoted primary saves all versions that differ before it becomes this site's standby.
    let will_rescue = before.role.sends() && role == ClusterRole::Demoted && term == before.term;
    let record = |history: &mut SiteHistory| {
        history.observe(report);
        if will_rescue && report.position == history.peer.position {
            history.clear_loss(u64::MAX);
        }
    };
    let history = update(site, before, &record).await?;
    let follow = |state: &mut SiteState| {
        if state.revision != before.revision || !state.is_paired() {
            return Ok(());
        }
        let was_primary = term > state.term || (term == state.term && state.role.sends());
        if history.went_back() && role == ClusterRole::Standby && was_primary {
            state.enter(ClusterRole::Demoted, term);
        }
        if history.loss.is_some() && !state.role.sends() {
            state.is_exact_copy = Some(false);
        }
        state.refuses_primary = state.role == ClusterRole::Standby
            && (state.needs_rejoin || history.peer.loss.is_some());
        Ok(())
    };
    site.state().change(&follow).await
}

/// Fails if the primary has a `loss`. The error lists the operator's choices.
pub(super) fn check_primary(loss: Option<&SiteLoss>) -> Result<(), StoreError> {
    let Some(loss) = loss else { return Ok(()) };
    let steps = if loss.cause == LossCause::Restore {
        "To recover from the standby, run `adminctl site promote --force` at the standby, and then \
         `adminctl site rejoin` at the primary. To keep the primary's data and users instead, \
         promote the primary"
    } else {
        "To fetch the lost buckets and objects from the standby, run `adminctl replicate verify \
         --repair` at the primary, and then `adminctl site promote --force` there. To keep the \
         standby's data and users instead, promote the standby, and run `adminctl site rejoin` at \
         the primary"
    };
    Err(refused(format!(
        "the primary {}, so the standby refuses its changes. {steps}. Either way, the versions \
         that only the other site has are moved to a rescue bucket",
        loss.cause.description()
    )))
}

/// Fails if the standby has a `loss`.
pub(super) fn check_standby(loss: Option<&SiteLoss>) -> Result<(), StoreError> {
    let Some(loss) = loss else { return Ok(()) };
    Err(refused(format!(
        "the standby {}; wait until the primary has sent the missing data again, which `adminctl \
         replicate status` shows there",
        loss.cause.description()
    )))
}
