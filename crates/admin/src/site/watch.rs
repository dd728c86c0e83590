//! Keeps each node's copy of the role fresh, and asks the other site when a primary's node starts,
//! because the cluster may have been replaced or restored while it was down (INV-SITE-7).

use std::{sync::Arc, time::Duration};

use holdfast_engine::StoreError;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_services::site::SiteState;
use holdfast_types::view::ClusterRole;
use tokio::time::timeout;

use super::{
    link::{self, LinkMessage, SitePeer},
    losses, refused, worker,
};
use crate::{operations::Admin, site_history::SiteReport};

/// Clients wait at most this long for a site that does not respond.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

const STARTING_PAUSE: Duration = Duration::from_millis(250);
const PAIRED_PAUSE: Duration = Duration::from_secs(1);
const UNPAIRED_PAUSE: Duration = Duration::from_secs(5);

/// Starts this work, which ends the hold on clients and on the sender. Needs a tokio runtime.
pub fn start_site_watch(admin: &Arc<Admin>) {
    admin.services.workers.start(RoleWatch { admin: admin.clone(), pause: STARTING_PAUSE });
}

struct RoleWatch {
    admin: Arc<Admin>,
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
        self.pause = check_role(&self.admin).await?;
        Ok(())
    }
}

/// Returns the pause before the next check.
async fn check_role(admin: &Admin) -> Result<Duration, StoreError> {
    let site = admin.site();
    let state = site.read().await?;
    if state.role == ClusterRole::Demoted {
        if site.holds_clients() {
            Box::pin(worker::apply_role(admin)).await?;
        }
    } else if !state.role.sends() {
        site.release_sender();
    } else if site.holds_sender() {
        Box::pin(confirm_role(admin, &state)).await?;
    }
    site.release_clients();
    Ok(if state.is_paired() { PAIRED_PAUSE } else { UNPAIRED_PAUSE })
}

/// Fails if clients must keep waiting. They do not wait for an unreachable site, but changes are
/// sent only after it has replied.
async fn confirm_role(admin: &Admin, state: &Arc<SiteState>) -> Result<(), StoreError> {
    let report = losses::report(admin, state).await?;
    let Ok(Some((peer, reply))) = timeout(REPLY_TIMEOUT, ask(admin, state, &report)).await else {
        return Ok(());
    };
    let may_be_outdated = reply.term > state.term
        || report.loss.is_some()
        || reply.report.as_ref().is_some_and(|theirs| theirs.seen > report.position);
    let late = |_| Err(refused("cannot store the other site's reply in time"));
    let outcome = timeout(REPLY_TIMEOUT, follow(admin, &peer, &reply)).await.unwrap_or_else(late);
    if may_be_outdated { outcome } else { Ok(()) }
}

async fn ask(
    admin: &Admin,
    state: &Arc<SiteState>,
    report: &SiteReport,
) -> Option<(SitePeer, LinkMessage)> {
    let peer = SitePeer::new(admin, state.clone()).await.ok()?;
    // The client takes another URL after a failure.
    for _ in &state.link.endpoints {
        if let Ok(reply) = peer.greet(admin, report.clone()).await {
            return Some((peer, reply));
        }
    }
    None
}

async fn follow(admin: &Admin, peer: &SitePeer, reply: &LinkMessage) -> Result<(), StoreError> {
    let state = link::observe(admin, &peer.state, reply).await?;
    if !state.role.sends() {
        return Box::pin(worker::apply_role(admin)).await.map(drop);
    }
    // The standby now sees a position that no copy of the stopped cluster has.
    if peer.hello(admin).await.is_ok() && losses::current(admin, &state).await?.loss.is_none() {
        admin.site().release_sender();
    }
    Ok(())
}
