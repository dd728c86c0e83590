//! The commands that show and change the role of a paired cluster. Each can be repeated.

use holdfast_engine::StoreError;
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::identity::site::SiteState;
use holdfast_types::view::ClusterRole;

use super::{link::SitePeer, pairing, refused, worker, wrong_role};
use crate::operations::Admin;

/// A switch is refused beyond this lag, because clients cannot write until the backlog is sent.
const SWITCH_LAG_SECONDS_MAX: u64 = 300;

/// Whether a load balancer in front of both sites should send clients here. A cluster that was
/// never paired may be an empty reinstallation, so it does not count.
#[dyn_async]
pub async fn is_primary(admin: &Admin) -> bool {
    admin.site().recent().await.is_ok_and(|state| state.role.accepts_changes() && state.term > 0)
}

/// Starts a switch, after checking that it can finish.
pub(crate) async fn switch(admin: &Admin) -> Result<(), StoreError> {
    let state = admin.site().read().await?;
    match state.role {
        ClusterRole::Primary => {}
        ClusterRole::Draining | ClusterRole::HandingOver | ClusterRole::Standby => return Ok(()),
        _ => return Err(wrong_role(&state, "run this command at the primary")),
    }
    let peer = SitePeer::new(admin, state.clone()).await?;
    worker::expect_standby(peer.hello(admin).await?)?;
    pairing::check_way_back(admin, &peer).await?;
    if admin.site_status().await?.lag_seconds.is_none_or(|lag| lag > SWITCH_LAG_SECONDS_MAX) {
        return Err(refused(
            "the standby has not caught up; wait until `adminctl site status` shows a recent \
             recovery point",
        ));
    }
    worker::advance(admin, &state, ClusterRole::Draining, state.term).await
}

pub(crate) async fn cancel_switch(admin: &Admin) -> Result<(), StoreError> {
    let cancel = |state: &mut SiteState| {
        match state.role {
            ClusterRole::Draining => state.enter(ClusterRole::Primary, state.term),
            ClusterRole::Primary => {}
            _ => return Err(wrong_role(state, "there is no switch that can be cancelled")),
        }
        Ok(())
    };
    admin.site().change(&cancel).await?;
    worker::apply_role(admin).await.map(drop)
}

/// Makes a standby the primary, without asking the other site.
pub(crate) async fn promote(admin: &Admin) -> Result<(), StoreError> {
    let before = admin.site_status().await?;
    let promote = |state: &mut SiteState| {
        match state.role {
            ClusterRole::Primary => return Ok(()),
            ClusterRole::Standby | ClusterRole::HandingOver => {}
            ClusterRole::Draining => {
                return Err(wrong_role(state, "run `adminctl site switch --cancel` instead"));
            }
            _ => return Err(wrong_role(state, "only a standby can be promoted")),
        }
        let point = before.recovery_point_micros.filter(|_| before.term == state.term);
        state.enter(ClusterRole::Primary, state.term + 1);
        state.needs_resync = true;
        state.promoted_from_micros = point;
        Ok(())
    };
    admin.site().change(&promote).await?;
    worker::apply_role(admin).await.map(drop)
}

/// Starts to make a former primary the standby.
pub(crate) async fn rejoin(admin: &Admin) -> Result<(), StoreError> {
    let state = admin.site().read().await?;
    if state.is_paired() {
        SitePeer::new(admin, state).await?.hello(admin).await?;
    }
    let rejoin = |state: &mut SiteState| {
        match state.role {
            ClusterRole::Demoted => state.enter(ClusterRole::Rejoining, state.term),
            ClusterRole::Rejoining | ClusterRole::Standby => {}
            _ => return Err(wrong_role(state, "run this command at a former primary")),
        }
        Ok(())
    };
    let term = admin.site().change(&rejoin).await?.term;
    admin.site_progress.update(term, &|progress| progress.problem.clear()).await
}

/// Makes this cluster independent and writable, without asking the other site.
pub(crate) async fn remove(admin: &Admin) -> Result<(), StoreError> {
    let leave = |state: &mut SiteState| {
        if state.is_paired() {
            state.leave();
        }
        Ok(())
    };
    admin.site().change(&leave).await?;
    worker::apply_role(admin).await.map(drop)
}
