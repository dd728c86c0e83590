//! The worker that keeps each node's cached copy of the role current.
//!
//! A site's *position* is a counter that reveals a restore (see `history`).
//!
//! A starting node holds back client requests and the sending of changes. At a primary, this worker
//! first checks the role with the other site, because the cluster may have been replaced or
//! restored while it was down. Clients wait only for the first attempt, but changes are sent only
//! after the other site has replied (INV-SITE-7). A process that outlives an outage of its whole
//! cluster, as a gateway does, starts over in the same way.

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

/// The time limit for each of the two exchanges with the other site, during which clients wait.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

const WORKER: &str = "site-role";

const STARTING_PAUSE: Duration = Duration::from_millis(250);
const PAIRED_PAUSE: Duration = Duration::from_secs(1);
const UNPAIRED_PAUSE: Duration = Duration::from_secs(5);

/// Starts the worker, which releases the clients and the sender. Needs a tokio runtime.
pub(super) fn start(site: &Arc<LocalSite>) {
    site.services.workers.start(RoleWatch {
        site: site.clone(),
        pause: STARTING_PAUSE,
        is_paired: false,
    });
}

struct RoleWatch {
    site: Arc<LocalSite>,
    pause: Duration,
    /// Whether the last read since a start or an outage found the cluster paired.
    is_paired: bool,
}

#[dyn_async]
impl Worker for RoleWatch {
    fn name(&self) -> &'static str {
        WORKER
    }

    fn pause(&self) -> Duration {
        self.pause
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let site = &*self.site;
        let state = site.state().read().await;
        if state.is_err() && self.is_paired && Box::pin(is_cluster_down(site)).await {
            tracing::info!(
                "no set can be read; this process checks the site's role again afterwards"
            );
            site.state().hold();
            self.is_paired = false;
            self.pause = STARTING_PAUSE;
        }
        let state = state?;
        self.is_paired = state.is_paired();
        self.pause = check_role(site, state).await?;
        Ok(())
    }
}

/// Whether no set can be read. While any set is readable, holding clients back would widen the
/// outage.
async fn is_cluster_down(site: &LocalSite) -> bool {
    let cluster = site.engine.overview.cluster().await;
    cluster.stopped_sets(true, None).len() == cluster.sets.len()
}

/// Releases the clients and the sender when that is safe, and returns the pause before the next
/// check.
async fn check_role(site: &LocalSite, state: Arc<SiteState>) -> Result<Duration, StoreError> {
    if state.role == ClusterRole::Demoted {
        if site.state().holds_clients() {
            Box::pin(worker::apply_role(site)).await?;
        }
    } else if !state.role.sends() {
        site.state().release_sender();
    } else if site.state().holds_sender() {
        Box::pin(confirm_role(site, &state)).await?;
        // A gateway may have no route to the other site, so it may get no reply. It then holds its
        // clients back until a storage node has checked the role.
        if site.config.is_gateway && site.state().holds_clients() && site.state().holds_sender() {
            let is_checked = site.services.workers.works_elsewhere(WORKER).await;
            if !is_checked || site.state().read().await?.revision != state.revision {
                return Ok(STARTING_PAUSE);
            }
        }
    }
    site.state().release_clients();
    Ok(if state.is_paired() { PAIRED_PAUSE } else { UNPAIRED_PAUSE })
}

/// Checks a primary's role with the other site. An error keeps the clients waiting: either this
/// site's history cannot be read, or this site may be outdated and could not act on the reply. An
/// unreachable site is not an error, but the sender then stays held.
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
    // The first exchange raised this site's position, and this second exchange reports the new
    // position to the standby. No snapshot of the stopped cluster has that position, so a restore
    // from a snapshot is noticed.
    if peer.hello(site).await.is_ok() && losses::current(site, &state).await?.loss.is_none() {
        site.state().release_sender();
    }
    Ok(())
}
