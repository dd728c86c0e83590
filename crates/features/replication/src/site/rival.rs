//! Whether the other site would keep passing `/_health/primary` after a promotion (INV-SITE-9).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine_api::StoreError;
use holdfast_remote::HttpClient;
use holdfast_services::site::SiteState;
use holdfast_types::view::ClusterRole;
use http::Request;
use tokio::time::timeout;

use super::{link::SitePeer, local::LocalSite, refused};

/// Failover commands such as `site promote` wait this long for a site that may be lost.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// Fails if the other site takes clients and could not learn of this site's promotion.
pub(super) async fn check_promotion(
    site: &LocalSite,
    state: &Arc<SiteState>,
) -> Result<(), StoreError> {
    let (urls, fix) = match state.role {
        ClusterRole::Standby | ClusterRole::HandingOver => {
            (&state.link.endpoints, "run `adminctl site add` and `adminctl site switch` there")
        }
        ClusterRole::Demoted => {
            (&state.link.endpoints, "run `adminctl site add` there, and then promote this site")
        }
        _ if state.left_unpromoted => {
            (&state.former.endpoints, "check /_health/serving to use this cluster on its own")
        }
        _ => return Ok(()),
    };
    let peer = SitePeer::new(site, state.clone()).await.ok();
    let Some(url) = find(site, peer.as_ref(), urls).await else { return Ok(()) };
    Err(refused(format!(
        "nothing was changed: the site at {url} passes /_health/primary and is no longer linked \
         with this one, so both would get clients; stop that site first, or {fix}"
    )))
}

/// If this site left its pair while it was the standby, returns the URL of its former primary,
/// provided that the primary still takes clients.
pub(super) async fn find_former<'a>(site: &LocalSite, state: &'a SiteState) -> Option<&'a String> {
    let urls = state.left_unpromoted.then_some(&state.former.endpoints)?;
    find(site, None, urls).await
}

async fn find<'a>(
    site: &LocalSite,
    peer: Option<&SitePeer>,
    urls: &'a [String],
) -> Option<&'a String> {
    let checks = urls.iter().map(|url| timeout(REPLY_TIMEOUT, Box::pin(is_rival(site, peer, url))));
    urls.get(join_all(checks).await.iter().position(|it| matches!(it, Ok(true)))?)
}

/// Reports this site's role to the other site, if this site is or was the primary. Returns the
/// other site's role if it responds within [`REPLY_TIMEOUT`].
pub(super) async fn exchange_roles(site: &LocalSite) -> Result<Option<ClusterRole>, StoreError> {
    let state = site.state().read().await?;
    if (state.role.sends() || state.role == ClusterRole::Demoted)
        && let Ok(peer) = SitePeer::new(site, state).await
    {
        return Ok(timeout(REPLY_TIMEOUT, Box::pin(peer.hello(site)))
            .await
            .ok()
            .and_then(Result::ok));
    }
    Ok(None)
}

async fn is_rival(site: &LocalSite, peer: Option<&SitePeer>, url: &str) -> bool {
    let Ok(request) = Request::get(format!("{url}/_health/primary")).body(Bytes::new()) else {
        return false;
    };
    let client = HttpClient::new(site.services.destinations.connector.clone());
    let Ok(response) = client.send(request).await else { return false };
    if !response.into_status().await.is_success() {
        return false;
    }
    match peer {
        Some(peer) => peer.is_unknown_at(site, url).await,
        None => true,
    }
}
