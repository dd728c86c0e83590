//! `adminctl site add`, at the primary and at the standby.
//!
//! The *link key* is the access key with which the two sites call each other. In a *rejoin*, a
//! former primary saves what only it has, and becomes the standby.
//!
//! The standby stores the pair first. If the command is interrupted, it can be repeated, because a
//! standby accepts a new link key from the cluster that it is paired with.

use std::time::Duration;

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{CallError, ServerRole};
use holdfast_services::{
    destinations::RemoteDestination,
    site::{SiteLink, SiteState},
    users::fill,
};
use holdfast_types::{
    ErrorCause,
    view::{ClusterRole, NewStandby},
};
use serde::{Deserialize, Serialize};

use super::{
    buckets, compare,
    history::SiteHistory,
    link::{self, LinkRequest, SitePeer},
    local::LocalSite,
    losses, refused, rival, sending, worker, wrong_role,
};

const ENDPOINTS_MAX: usize = 32;

/// What the primary sends to its new standby.
#[derive(Serialize, Deserialize)]
pub struct PairRequest {
    cluster: String,
    /// The ID that the standby must have, if the primary is paired already.
    standby: Option<String>,
    #[serde(deserialize_with = "link::read_term")]
    term: u64,
    #[serde(default)]
    promoted_micros: u64,
    /// Whether the operator has agreed that a former partner gives up its state.
    #[serde(default)]
    gives_up_other: bool,
    secret: String,
    link: SiteLink,
    /// Distinguishes a repeated command from a replayed request.
    nonce: u64,
}

/// The standby's reply to a [`PairRequest`].
#[derive(Serialize, Deserialize)]
pub struct PairReply {
    cluster: String,
    #[serde(deserialize_with = "link::read_term")]
    term: u64,
    /// Whether the standby was empty. The primary's earlier losses of data then do not matter,
    /// because the standby cannot have that data.
    #[serde(default)]
    is_new: bool,
    /// Whether the standby first saves the versions that only it has.
    #[serde(default)]
    will_rejoin: bool,
}

/// How long the command itself sends users and buckets to a new standby.
const FIRST_SEND_MAX: Duration = Duration::from_secs(3);

/// Pairs this cluster with an empty one or its former standby, or changes the settings of its pair.
/// `gives_up_other` lets it demote a former partner that has become independent.
///
/// # Errors
/// When this cluster's role does not allow pairing, the URLs or keys are invalid, the store fails,
/// or the other cluster is unreachable or refuses. Also when the standby cannot call this cluster
/// back; the sites are then paired nevertheless.
#[dyn_async]
pub async fn add(
    site: &LocalSite,
    asked: NewStandby,
    gives_up_other: bool,
) -> Result<(), StoreError> {
    let before = site.state().read().await?;
    if !matches!(before.role, ClusterRole::None | ClusterRole::Primary) {
        return Err(wrong_role(&before, "run this command at the primary"));
    }
    let keys = site.services.users.keys().await?;
    let secret = before.secret(keys).map_or_else(|| new_secret(site), |(secret, _)| secret);
    let link_to = |endpoints: &[String]| SiteLink {
        endpoints: endpoints.iter().map(|url| url.trim_end_matches('/').to_owned()).collect(),
        bandwidth: asked.bandwidth,
        excludes_sse_c: asked.exclude_sse_c,
    };
    let request = PairRequest {
        cluster: site.config.cluster.clone(),
        standby: before.is_paired().then(|| before.peer_cluster.clone()),
        term: before.term,
        promoted_micros: before.promoted_micros,
        gives_up_other,
        secret,
        link: link_to(&asked.own_endpoints),
        nonce: site.random.next_u64(),
    };
    let reply = send(site, &asked, &request).await?;
    if reply.is_new {
        losses::update(site, &before, &SiteHistory::forget_peer).await?;
    }
    let store = |state: &mut SiteState| {
        if state.revision != before.revision {
            return Err(refused("the site's role changed during the command; run it again"));
        }
        state.enter(ClusterRole::Primary, reply.term);
        state.needs_resync |= !before.is_paired();
        state.peer_cluster.clone_from(&reply.cluster);
        state.link = link_to(&asked.endpoints);
        state.set_secret(&request.secret, keys, &mut |nonce| fill(&*site.random, nonce));
        Ok(())
    };
    site.state().change(&store).await?;
    let state = worker::apply_role(site).await?;
    if reply.will_rejoin {
        let note = "the standby was paired before, so the versions that only it has go to a rescue \
                    bucket; see `adminctl site status` there";
        site.progress.add_notes(state.term, vec![note.to_owned()]).await?;
    }
    if let Some(url) = Box::pin(rival::find_former(site, &before)).await {
        let note = format!(
            "the former primary at {url} still passes /_health/primary, and so does this cluster \
             now; keep only one of them in a load balancer"
        );
        site.progress.add_notes(state.term, vec![note]).await?;
    }
    let peer = SitePeer::new(site, state).await?;
    if reply.is_new {
        // Clients then find the buckets at once. The worker sends the rest, and reports errors.
        drop(tokio::time::timeout(FIRST_SEND_MAX, Box::pin(sending::send_all(site, &peer))).await);
    }
    check_way_back(site, &peer).await
}

/// Checks that the standby could replicate to this cluster after a failover.
pub(super) async fn check_way_back(site: &LocalSite, peer: &SitePeer) -> Result<(), StoreError> {
    let Some(why) = peer.call::<Option<String>>(site, LinkRequest::CallBack).await? else {
        return Ok(());
    };
    Err(refused(format!(
        "the sites are paired, but the standby cannot call this cluster, which a switch needs; run \
         `adminctl site add` again with the right --primary-url. The standby reports: {why}"
    )))
}

fn new_secret(site: &LocalSite) -> String {
    let mut bytes = [0; 32];
    fill(&*site.random, &mut bytes);
    hex::encode(bytes)
}

async fn send(
    site: &LocalSite,
    asked: &NewStandby,
    request: &PairRequest,
) -> Result<PairReply, StoreError> {
    if asked.access_key.is_empty() || asked.secret_key.is_empty() {
        return Err(refused("the keys of an administrator of the standby are missing"));
    }
    let connect = |endpoints: &[String]| {
        if !(1..=ENDPOINTS_MAX).contains(&endpoints.len()) {
            return Err(refused(format!("each site needs 1 to {ENDPOINTS_MAX} URLs")));
        }
        let destination = RemoteDestination {
            endpoints: endpoints.to_vec(),
            access_key: asked.access_key.clone(),
            secret_key: asked.secret_key.clone(),
            region: site.config.region.clone(),
            ..RemoteDestination::default()
        };
        link::connect(site, &destination)
    };
    // This checks the form of the primary's URLs, and opens no connection.
    connect(&asked.own_endpoints)?;
    let client = connect(&asked.endpoints)?;
    let unsupported = || refused("the other server is not a Holdfast release with standby sites");
    let explain = |error: CallError| match error.status_from(ServerRole::Destination) {
        _ if error.has_cause(ErrorCause::LevelTooLow) => link::failure(error),
        Some(404 | 405 | 426 | 501) => unsupported(),
        _ => link::failure(error),
    };
    let body = serde_json::to_vec(request).expect("the value serializes to JSON");
    let reply = link::post(&client, "pair", body).await.map_err(explain)?;
    serde_json::from_slice(&reply).map_err(|_| unsupported())
}

/// Becomes the standby of the cluster that asks.
///
/// # Errors
/// When the store fails, or this cluster cannot become the requester's standby. For example, it may
/// belong to another pair, be the primary, or have data that the operator has not given up.
#[dyn_async]
pub async fn accept(site: &LocalSite, asked: PairRequest) -> Result<PairReply, StoreError> {
    if asked.cluster == site.config.cluster {
        return Err(refused("the URL is the primary's own; name another cluster"));
    }
    let before = site.state().read().await?;
    let is_known = before.peer_cluster == asked.cluster;
    if asked.standby.as_ref().is_some_and(|id| *id != site.config.cluster || !is_known) {
        let why =
            "it is not the primary's standby; run `adminctl site remove` at the primary first";
        return Err(refused(why));
    }
    let is_unpaired = before.role == ClusterRole::None;
    let content = if is_unpaired { find_content(site).await? } else { None };
    let is_new = is_unpaired && content.is_none();
    if let Some(name) = content.as_ref().filter(|_| !before.was_paired_with(&asked.cluster)) {
        return Err(refused(format!("a new standby must be empty, but it has {name}")));
    } else if content.is_some() && !asked.gives_up_other {
        return Err(refused(
            "nothing was changed: it has left this pair, and may have newer data and users. As the \
             standby it would at once become read-only and serve only root, and its state would be \
             given up. To confirm that, pass --give-up-other. To keep its state, run `adminctl \
             site add` there instead",
        ));
    } else if is_new {
        losses::update(site, &before, &SiteHistory::forget_peer).await?;
    } else if !is_known && !is_unpaired {
        return Err(refused(
            "it is paired with another cluster; if that was lost or reinstalled, run `adminctl \
             site promote --force` at the standby to keep its data",
        ));
    }
    // If the sites were unpaired for a while, it is unknown whether the primary deleted or lost the
    // versions that only this cluster has.
    let may_have_more = asked.standby.is_none() && !buckets::list(site).await?.is_empty();
    let keys = site.services.users.keys().await?;
    let store = |state: &mut SiteState| {
        if state.revision != before.revision {
            return Err(refused("its role changed during the command; run it again"));
        }
        // A cluster that left this pair has accepted writes, so an operator starts its rejoin.
        let mut role = if content.is_some() { ClusterRole::Demoted } else { ClusterRole::Standby };
        let mut term = state.term.max(asked.term).saturating_add(1);
        if asked.standby.is_some() || state.role == ClusterRole::Standby {
            state.observe(ClusterRole::Primary, asked.term, asked.promoted_micros);
        }
        if asked.standby.is_some() {
            term = asked.term;
        }
        if matches!(state.role, ClusterRole::Demoted | ClusterRole::Rejoining) {
            role = state.role;
        }
        if state.role.sends() || state.term > term {
            return Err(refused("it is the primary; run `adminctl site status` at both sites"));
        }
        state.enter(role, term);
        if is_new {
            state.is_exact_copy = Some(true);
        }
        state.needs_rejoin |= may_have_more && role == ClusterRole::Standby;
        state.refuses_primary |= state.needs_rejoin;
        state.peer_cluster.clone_from(&asked.cluster);
        state.link = asked.link.clone();
        state.set_secret(&asked.secret, keys, &mut |nonce| fill(&*site.random, nonce));
        Ok(())
    };
    let SiteState { term, needs_rejoin, .. } = *site.state().change(&store).await?;
    let will_rejoin = needs_rejoin || content.is_some();
    Ok(PairReply { cluster: site.config.cluster.clone(), term, is_new, will_rejoin })
}

/// The name of a bucket, user or setting, unless the cluster is empty.
async fn find_content(site: &LocalSite) -> Result<Option<String>, StoreError> {
    Ok(compare::describe(site).await?.into_keys().find(|name| !name.starts_with(compare::KMS_KEY)))
}
