//! The commands that show and change the role of a paired cluster. Each can be repeated.
//!
//! A *term* numbers the period in which one site is the primary. A *switch* is a planned exchange
//! of the two sites' roles. In a *rejoin*, a former primary saves what only it has, and becomes the
//! standby. The *link key* is the access key with which the two sites call each other.

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_services::site::SiteState;
use holdfast_types::view::{ClusterRole, JobProgress};

use super::{
    link::SitePeer, local::LocalSite, losses, pairing, refused, rival, switch_check, worker,
    wrong_role,
};

/// A switch is refused beyond this lag, because clients cannot write until the backlog is sent.
const SWITCH_LAG_SECONDS_MAX: u64 = 300;

/// Starts a switch, after checking that it can finish. Returns one sentence for each thing that
/// only one of the sites has.
///
/// # Errors
/// When this site's role does not allow a switch, a site has lost data, the store fails, or the
/// standby is unreachable, behind or incomplete.
#[dyn_async]
pub async fn switch(site: &LocalSite) -> Result<Vec<String>, StoreError> {
    let state = site.state().read().await?;
    match state.role {
        ClusterRole::Primary if state.switch_job.is_none() => {}
        ClusterRole::Primary
        | ClusterRole::Draining
        | ClusterRole::HandingOver
        | ClusterRole::Standby => return Ok(Vec::new()),
        _ => return Err(wrong_role(&state, "run this command at the primary")),
    }
    let peer = SitePeer::new(site, state.clone()).await?;
    worker::expect_standby(peer.hello(site).await?)?;
    pairing::check_way_back(site, &peer).await?;
    let history = losses::current(site, &state).await?;
    losses::check_primary(history.loss.as_ref())?;
    losses::check_standby(history.peer.loss.as_ref())?;
    let differences = Box::pin(switch_check::check_standby(site, &peer)).await?;
    if site.status().await?.lag_seconds.is_none_or(|lag| lag > SWITCH_LAG_SECONDS_MAX) {
        return Err(refused(
            "the standby has not caught up; wait until `adminctl site status` shows a recent \
             recovery point",
        ));
    }
    switch_check::start(site, &state, JobProgress::default()).await?;
    Ok(differences)
}

/// Ends a switch that has not handed the role over yet.
///
/// # Errors
/// When this site is not the primary, or the store fails.
#[dyn_async]
pub async fn cancel_switch(site: &LocalSite) -> Result<(), StoreError> {
    let before = site.state().read().await?;
    let cancel = |state: &mut SiteState| {
        match state.role {
            ClusterRole::Draining => state.enter(ClusterRole::Primary, state.term),
            ClusterRole::Primary => state.switch_job = None,
            _ => return Err(wrong_role(state, "there is no switch that can be cancelled")),
        }
        Ok(())
    };
    site.state().change(&cancel).await?;
    if let Some(id) = &before.switch_job {
        site.services.jobs.cancel(&|job| job.id == *id).await?;
    }
    worker::apply_role(site).await.map(drop)
}

/// Makes this site the primary, even if the other site is unreachable. The other site becomes
/// read-only and rejoins, unless it is promoted after this one. The command therefore also undoes a
/// promotion of the other site, and accepts a loss of data at this one. At a site that left its
/// pair without being promoted, the command lets the health check pass.
///
/// # Errors
/// When this site's role does not allow a promotion, the other site would stay a primary too, or
/// the store fails. A demoted site may also refuse while it cannot learn the other site's role.
#[dyn_async]
pub async fn promote(site: &LocalSite) -> Result<(), StoreError> {
    let other = Box::pin(rival::exchange_roles(site)).await?;
    let before = site.status().await?;
    let found = site.state().read().await?;
    Box::pin(rival::check_promotion(site, &found)).await?;
    let history = losses::current(site, &found).await?;
    let has_loss = history.loss.is_some();
    let left_out = site.progress.read(found.term).await?.left_out_note();
    let promote = |state: &mut SiteState| {
        let is_unchanged = state.revision == found.revision;
        state.promoted_micros =
            site.clock.wall_micros().max(state.promoted_micros.saturating_add(1));
        // The term rises by two if this site was the primary of the current term, and otherwise by
        // one (INV-SITE-1).
        let step = match state.role {
            ClusterRole::Primary if is_unchanged && has_loss => 2,
            // Keep the term for now. It rises later if this site learns that the other site was
            // promoted before this command.
            ClusterRole::Primary => {
                state.is_unconfirmed |= other.is_none();
                return Ok(());
            }
            ClusterRole::Demoted if !is_unchanged || (has_loss && other.is_none()) => {
                return Err(refused(
                    "nothing was changed: cannot find out the other site's role; run the command \
                     again when the link works",
                ));
            }
            // A restored primary demotes itself within its own term.
            ClusterRole::Demoted if has_loss && other == Some(ClusterRole::Standby) => 2,
            ClusterRole::Demoted | ClusterRole::Standby | ClusterRole::HandingOver => 1,
            ClusterRole::None | ClusterRole::Leaving if state.term > 0 => {
                state.promote_after_leaving();
                return Ok(());
            }
            ClusterRole::Draining => {
                return Err(wrong_role(state, "run `adminctl site switch --cancel` instead"));
            }
            _ => {
                return Err(wrong_role(
                    state,
                    "only a standby or a former primary can be promoted",
                ));
            }
        };
        let has_received = matches!(state.role, ClusterRole::Standby | ClusterRole::HandingOver);
        let point =
            before.recovery_point_micros.filter(|_| has_received && before.term == state.term);
        state.enter(ClusterRole::Primary, state.term + step);
        state.needs_resync = true;
        state.is_unconfirmed = other.is_none_or(ClusterRole::sends);
        state.promoted_from_micros = point;
        Ok(())
    };
    let state = site.state().change(&promote).await?;
    let left_out = left_out.filter(|_| found.role == ClusterRole::Standby);
    site.progress.add_notes(state.term, Vec::from_iter(left_out)).await?;
    if let Some(loss) = history.loss.as_ref().filter(|_| state.term > found.term) {
        losses::update(site, &state, &|history| history.clear_loss(loss.position)).await?;
    }
    worker::apply_role(site).await?;
    Box::pin(rival::exchange_roles(site)).await.map(drop)
}

/// Starts to make a former primary the standby.
///
/// # Errors
/// When this site's role does not allow a rejoin, the other site is unreachable or not the primary,
/// or the store fails.
#[dyn_async]
pub async fn rejoin(site: &LocalSite) -> Result<(), StoreError> {
    let state = site.state().read().await?;
    if state.is_paired() {
        SitePeer::new(site, state).await?.hello(site).await?;
    }
    let state = site.state().read().await?;
    if state.role == ClusterRole::Demoted
        && !SitePeer::new(site, state).await?.hello(site).await?.sends()
    {
        return Err(refused(
            "the other site is not the primary; run `adminctl site promote --force` there first",
        ));
    }
    let rejoin = |state: &mut SiteState| {
        match state.role {
            ClusterRole::Demoted => state.enter(ClusterRole::Rejoining, state.term),
            ClusterRole::Rejoining | ClusterRole::Standby => {}
            _ => {
                let fix = "run this command at a former primary. To keep the other site's state, \
                           run `adminctl site promote --force` there first";
                return Err(wrong_role(state, fix));
            }
        }
        Ok(())
    };
    let term = site.state().change(&rejoin).await?.term;
    site.progress.update(term, &|progress| progress.problem.clear()).await
}

/// Makes this cluster independent and writable, even if the other site is unreachable. At a cluster
/// that has left its pair, it ends the warnings about revocations of access that never reached the
/// other site.
///
/// # Errors
/// When the store does not respond.
#[dyn_async]
pub async fn remove(site: &LocalSite) -> Result<(), StoreError> {
    // This is a primary's last chance to learn that it was replaced.
    Box::pin(rival::exchange_roles(site)).await?;
    let before = site.state().read().await?;
    if before.role == ClusterRole::None && before.term > 0 {
        site.state().revocations.dismiss(before.term).await?;
    }
    // A site whose link key cannot be decrypted must be able to leave, too.
    let peer = SitePeer::new(site, before.clone()).await.ok();
    let last = peer.map(|peer| peer.last_message(site));
    let leave = |state: &mut SiteState| {
        if state.is_paired() {
            state.leave(last.clone());
        }
        Ok(())
    };
    site.state().change(&leave).await?;
    worker::apply_role(site).await.map(drop)
}
