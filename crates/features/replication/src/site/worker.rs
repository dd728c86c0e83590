//! The worker that does what the cluster's role needs. It runs once a second, on one node.
//!
//! A *switch* is a planned exchange of the two sites' roles. A *term* numbers the period in which
//! one site is the primary.
//!
//! Each round applies the role to the buckets, and the two sites report their roles and positions
//! (see `history`) to each other. A primary then sends users, settings and the recovery point, and
//! advances a switch. A rejoining site saves the versions that only it has. A *resync* is a repair
//! job that compares all objects with the standby and sends those that it lacks.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use holdfast_engine_api::StoreError;
use holdfast_jobs::{Worker, WorkerError, WorkerScope};
use holdfast_macros::dyn_async;
use holdfast_services::site::SiteState;
use holdfast_types::view::{ClusterRole, WorkerCause};

use super::{
    buckets, destination,
    history::SiteReport,
    link::{self, LinkRequest, SitePeer, StandbyRequest},
    local::LocalSite,
    losses, message_of, refused, rescue, sending, switch_check, wrong_role,
};
use crate::verify::Unmatched;

const ROUND_EVERY: Duration = Duration::from_secs(1);

/// After a cluster has left its pair, the worker still removes the buckets' roles once in this many
/// rounds, because a slow request may have given a bucket a role since.
const ROUNDS_PER_CLEANUP: u64 = 60;

const UNSENT_SETTINGS: &str =
    "; bucket settings, such as a removed policy or ACL, may not have reached the standby";

/// The worker's name.
pub const SITE_WORKER: &str = "site";

/// Starts the worker on this node. Needs a tokio runtime.
pub(super) fn start(site: &Arc<LocalSite>) {
    site.services.workers.start_after_pause(SiteWorker {
        site: site.clone(),
        rounds: 0,
        peer: None,
        quiet_since: None,
        conflict: None,
    });
}

struct SiteWorker {
    site: Arc<LocalSite>,
    rounds: u64,
    /// The client for the other site. It is reused, with its connections, until the state changes.
    peer: Option<Arc<SitePeer>>,
    /// During a switch, a time by which the events of all writes were in the feed.
    quiet_since: Option<u64>,
    /// Set if this round has found that there were two primaries.
    conflict: Option<WorkerCause>,
}

#[dyn_async]
impl Worker for SiteWorker {
    fn name(&self) -> &'static str {
        SITE_WORKER
    }

    fn scope(&self) -> WorkerScope {
        WorkerScope::OneNode
    }

    fn pause(&self) -> Duration {
        ROUND_EVERY
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let is_cleanup_due = self.rounds.is_multiple_of(ROUNDS_PER_CLEANUP);
        self.rounds += 1;
        // An unpaired cluster reads the state too, because `site add` may have run on another node.
        let state = self.site.state().read().await?;
        if state.role == ClusterRole::None && !(is_cleanup_due && state.term > 0) {
            return Ok(());
        }
        self.conflict = None;
        let outcome = Box::pin(self.work(&state)).await;
        let mut problem = outcome.err().map(message_of).unwrap_or_default();
        if !problem.is_empty()
            && state.role.sends()
            && !Box::pin(sending::have_buckets_arrived(&self.site)).await.unwrap_or(false)
        {
            problem.push_str(UNSENT_SETTINGS);
        }
        let view = self.site.status().await?;
        if view.role == ClusterRole::None || (view.role != state.role && !problem.is_empty()) {
            return Ok(());
        }
        if view.problem != problem {
            self.store_problem(view.term, &problem).await?;
        }
        match (self.conflict, state.role) {
            _ if problem.is_empty() => Ok(()),
            (Some(cause), _) => Err(WorkerError::BlockedBy(cause, problem)),
            (None, ClusterRole::Demoted) => Err(WorkerError::Blocked(problem)),
            _ => Err(WorkerError::Failed(problem)),
        }
    }

    fn reset(&mut self) {
        self.peer = None;
    }
}

impl SiteWorker {
    /// Stores the round's problem for `adminctl site status`; an empty one clears it. A failure is
    /// not stored while another node runs this worker successfully, because the failure then
    /// concerns only this node.
    async fn store_problem(&self, term: u64, problem: &str) -> Result<(), StoreError> {
        if !problem.is_empty() && self.site.services.workers.works_elsewhere(SITE_WORKER).await {
            return Ok(());
        }
        self.site.progress.update(term, &|it| problem.clone_into(&mut it.problem)).await
    }

    async fn work(&mut self, before: &SiteState) -> Result<(), StoreError> {
        let site = &*self.site.clone();
        // Read `resynced` before the recovery point, which accounts only for resyncs that started
        // earlier.
        let resynced = losses::current(site, before).await?.resynced;
        // Read the recovery point before sending the settings, because the point is valid only once
        // the settings that existed at that time have arrived too.
        let point = match before.role.sends() && !before.needs_resync {
            true => {
                let id = before.destination_id();
                site.verifier.read_recovery_point(&id).await.map(|it| it.micros())
            }
            false => Ok(None),
        };
        let state = Box::pin(apply_role(site)).await?;
        if !state.is_paired() || *state != *before {
            self.peer = None;
            return Ok(());
        }
        if state.role == ClusterRole::Demoted {
            return Box::pin(self.explain_demotion(&state)).await;
        }
        let peer = self.connect(&state).await?;
        let mut other = peer.hello(site).await?;
        if matches!(point, Ok(Some(_))) {
            // The first reply had a position at which the standby held all objects up to the
            // recovery point. This second exchange moves the standby past that position. If the
            // standby is restored to a state that lacks one of those objects, its position then
            // reveals the loss.
            other = peer.hello(site).await?;
        }
        if site.state().recent().await?.revision != state.revision {
            return Box::pin(apply_role(site)).await.map(drop);
        }
        if state.role.sends() {
            self.conflict = (other == ClusterRole::Demoted).then_some(WorkerCause::TwoPrimaries);
            expect_standby(other)?;
            Box::pin(self.send(&peer, point, resynced)).await?;
        } else if state.role == ClusterRole::Rejoining {
            Box::pin(rescue::rescue_all(site, &peer)).await?;
            advance(site, &state, ClusterRole::Standby, state.term).await?;
        } else if state.role == ClusterRole::Standby {
            let history = losses::current(site, &state).await?;
            losses::check_primary(history.peer.loss.as_ref())?;
            if state.needs_rejoin && other.sends() {
                return advance(site, &state, ClusterRole::Rejoining, state.term).await;
            }
            losses::check_standby(history.loss.as_ref())?;
        }
        Ok(())
    }

    /// Returns an error that tells the operator of a demoted site what to do next. If the other
    /// site is the standby, this returns an error only while this site has a loss.
    async fn explain_demotion(&mut self, state: &Arc<SiteState>) -> Result<(), StoreError> {
        let site = &*self.site.clone();
        let other = self.connect(state).await?.hello(site).await;
        let cause = if other.is_ok() { WorkerCause::Demoted } else { WorkerCause::TwoPrimaries };
        let fix = match other {
            Ok(ClusterRole::Standby) => {
                return losses::check_primary(losses::current(site, state).await?.loss.as_ref());
            }
            Ok(_) => "there were two primaries, and each may have writes that the other lacks. To \
                      keep this site's state, run `adminctl site promote --force` here, and then \
                      `adminctl site rejoin` there. Otherwise the other site stays the primary, so \
                      run `adminctl site rejoin` here"
                .to_owned(),
            Err(error) => format!(
                "there were two primaries. To keep this site's state, run `adminctl site promote \
                 --force` here. Otherwise run `adminctl site rejoin` here when the link works, \
                 or `adminctl site remove` to use this cluster on its own ({})",
                message_of(error)
            ),
        };
        self.conflict = Some(cause);
        Err(wrong_role(state, &fix))
    }

    async fn connect(&mut self, state: &Arc<SiteState>) -> Result<Arc<SitePeer>, StoreError> {
        if let Some(peer) = self.peer.as_ref().filter(|peer| peer.state == *state) {
            return Ok(peer.clone());
        }
        self.quiet_since = None;
        let peer = SitePeer::new(&self.site, state.clone()).await?;
        Ok(self.peer.insert(Arc::new(peer)).clone())
    }

    /// Does the primary's part of a round. Sends users and settings, and then `point`, the recovery
    /// point of the objects. Afterwards it starts a resync if one is needed, and advances a switch.
    ///
    /// When `point` was read, resyncs had started for the standby's losses up to the position
    /// `resynced`. If the standby has a later loss, no recovery point is sent.
    async fn send(
        &mut self,
        peer: &SitePeer,
        point: Result<Option<u64>, StoreError>,
        resynced: u64,
    ) -> Result<(), StoreError> {
        let site = &*self.site.clone();
        let state = &peer.state;
        let history = losses::current(site, state).await?;
        losses::check_primary(history.loss.as_ref())?;
        let Ok(point) = point else {
            // Keep the stored recovery point. It is still true, and operators need it most when the
            // primary is failing.
            return sending::send_all(site, peer).await.and(point.map(drop));
        };
        let lost_at = history.peer.loss.as_ref().map_or(0, |loss| loss.position);
        let point = point.filter(|_| lost_at <= resynced);
        let is_drained =
            state.role == ClusterRole::Draining && self.is_drained(state, point).await?;
        sending::send_all(site, peer).await?;
        let request = LinkRequest::Standby(StandbyRequest::RecoveryPoint(point));
        // The request carries the newest positions, so a standby that was restored during this
        // round notices its loss before it stores the recovery point.
        let mut report = SiteReport { resynced, ..history.report(site.bucket_destinations()) };
        let left_out = Box::pin(switch_check::describe_left_out(site, state)).await?;
        report.left_out.clone_from(&left_out);
        let reply = Box::pin(peer.exchange(site, request, Some(report))).await?;
        if lost_at > 0 {
            // The reply may say that the loss has ended.
            Box::pin(link::observe(site, state, &reply)).await?;
        }
        site.progress.store_point(state.term, point, left_out).await?;
        if state.needs_resync || lost_at > history.resynced {
            // A restore can bring deleted versions back at the standby, so the repair after the
            // standby's loss removes extra versions. The repair must not remove them if the primary
            // has lost data with its drives, because those versions may then be the last copies
            // (INV-REPAIR-2).
            let removes = lost_at > history.resynced && site.drive_losses() == 0;
            let unmatched = if removes { Unmatched::Remove } else { Unmatched::Report };
            site.verifier.repair(&state.destination_id(), false, unmatched).await?;
            losses::update(site, state, &|it| it.resynced = it.resynced.max(lost_at)).await?;
            let clear = |stored: &mut SiteState| {
                stored.needs_resync &= stored.revision != state.revision;
                Ok(())
            };
            site.state().change(&clear).await?;
        }
        if is_drained {
            advance(site, state, ClusterRole::HandingOver, state.term + 1).await?;
        }
        if point.is_some() {
            return Box::pin(switch_check::proceed(site, state)).await;
        }
        losses::check_standby(history.peer.loss.as_ref())
    }

    /// Whether the standby has every object that a client could have written (INV-SITE-3).
    async fn is_drained(
        &mut self,
        state: &SiteState,
        point: Option<u64>,
    ) -> Result<bool, StoreError> {
        let LocalSite { store, engine, clock, .. } = &*self.site;
        let feed = &engine.feed;
        if self.quiet_since.is_some_and(|since| since <= clock.wall_micros()) {
            // The recovery point is not enough, because a node whose clock is ahead dates its
            // records after `quiet_since`. The backlog counts those too.
            let backlog = feed.changes().backlog(&state.destination_id()).await?;
            return Ok(backlog.changes == 0 && point >= self.quiet_since);
        }
        let mut ids = BTreeSet::new();
        for name in buckets::list(&self.site).await?.into_keys() {
            // Reading the settings completes a change of the role that some drives have missed.
            store.settings(&name).await?;
            ids.insert(store.bucket(&name).await?.id);
        }
        self.quiet_since = feed.has_all_events(&ids).await.then(|| clock.wall_micros());
        Ok(false)
    }
}

pub(super) fn expect_standby(other: ClusterRole) -> Result<(), StoreError> {
    let fix = match other {
        ClusterRole::Standby => return Ok(()),
        ClusterRole::Demoted => {
            "there were two primaries. To keep this site's state, run `adminctl site rejoin` \
             there. To keep the other's, run `adminctl site promote --force` there, and then \
             `adminctl site rejoin` here"
        }
        _ => "see `adminctl site status` there",
    };
    Err(refused(format!("the other site is {}; {fix}", other.description())))
}

/// Enters `role` and `term`, unless the state's revision has changed since `from`.
pub(super) async fn advance(
    site: &LocalSite,
    from: &SiteState,
    role: ClusterRole,
    term: u64,
) -> Result<(), StoreError> {
    let enter = |state: &mut SiteState| {
        if state.revision == from.revision {
            state.enter(role, term);
        }
        Ok(())
    };
    site.state().change(&enter).await.map(drop)
}

/// Updates the buckets and the site's destination to match the role, and returns the state that was
/// applied.
pub(super) async fn apply_role(site: &LocalSite) -> Result<Arc<SiteState>, StoreError> {
    let state = Box::pin(buckets::assign_roles(site)).await?;
    if state.role.sends() {
        destination::store(site, &state).await?;
    }
    destination::discard_old(site, &state).await?;
    if state.role == ClusterRole::Leaving {
        advance(site, &state, ClusterRole::None, state.term).await?;
    }
    Ok(state)
}
