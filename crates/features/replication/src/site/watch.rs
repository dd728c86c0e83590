//! Keeps each node's copy of the role fresh, and asks the other site when a primary's node starts,
//! because the cluster may have been replaced or restored while it was down (INV-SITE-7).

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::StoreError;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_services::site::SiteState;
use holdfast_types::view::ClusterRole;
use tokio::time::timeout;

use super::{
    history::SiteReport,
    link::{self, LinkMessage, SitePeer},
    local::LocalSite,
    losses, refused, worker,
};

/// Clients wait at most this long for a site that does not respond.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

const STARTING_PAUSE: Duration = Duration::from_millis(250);
const PAIRED_PAUSE: Duration = Duration::from_secs(1);
const UNPAIRED_PAUSE: Duration = Duration::from_secs(5);

/// Starts this work, which ends the hold on clients and on the sender. Needs a tokio runtime.
pub(super) fn start(site: &Arc<LocalSite>) {
    site.services.workers.start(RoleWatch { site: site.clone(), pause: STARTING_PAUSE });
}

struct RoleWatch {
    site: Arc<LocalSite>,
    pause: Duration,
}

#[dyn_async]
impl Worker for RoleWatch {
    fn name(&self) -> &'static str {
        "site-role"
    }

    fn pause(&self) -> Duration {
        self.pause
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        self.pause = check_role(&self.site).await?;
        Ok(())
    }
}

/// Returns the pause before the next check.
async fn check_role(site: &LocalSite) -> Result<Duration, StoreError> {
    let state = site.state().read().await?;
    if state.role == ClusterRole::Demoted {
        if site.state().holds_clients() {
            Box::pin(worker::apply_role(site)).await?;
        }
    } else if !state.role.sends() {
        site.state().release_sender();
    } else if site.state().holds_sender() {
        Box::pin(confirm_role(site, &state)).await?;
    }
    site.state().release_clients();
    Ok(if state.is_paired() { PAIRED_PAUSE } else { UNPAIRED_PAUSE })
}

/// Fails if clients must keep waiting. They do not wait for an unreachable site, but changes are
/// sent only after it has replied.
async fn confirm_role(site: &LocalSite, state: &Arc<SiteState>) -> Result<(), StoreError> {
    let report = losses::report(site, state).await?;
    let Ok(Some((peer, reply))) = timeout(REPLY_TIMEOUT, ask(site, state, &report)).await else {
        return Ok(());
    };
    let may_be_outdated = reply.term > state.term
        || report.loss.is_some()
        || reply.report.as_ref().is_some_and(|theirs| theirs.seen > report.position);
    let late = |_| Err(refused("cannot store the other site's reply in time"));
    let outcome = timeout(REPLY_TIMEOUT, follow(site, &peer, &reply)).await.unwrap_or_else(late);
    if may_be_outdated { outcome } else { Ok(()) }
}

async fn ask(
    site: &LocalSite,
    state: &Arc<SiteState>,
    report: &SiteReport,
) -> Option<(SitePeer, LinkMessage)> {
    let peer = SitePeer::new(site, state.clone()).await.ok()?;
    let reply = peer.greet(site, report.clone()).await.ok()?;
    Some((peer, reply))
}

async fn follow(site: &LocalSite, peer: &SitePeer, reply: &LinkMessage) -> Result<(), StoreError> {
    let state = link::observe(site, &peer.state, reply).await?;
    if !state.role.sends() {
        return Box::pin(worker::apply_role(site)).await.map(drop);
    }
    // The standby now sees a position that no copy of the stopped cluster has.
    if peer.hello(site).await.is_ok() && losses::current(site, &state).await?.loss.is_none() {
        site.state().release_sender();
    }
    Ok(())
}
