//! Whether the other site would keep passing `/_health/primary` after a promotion (INV-SITE-9).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine::StoreError;
use holdfast_remote::HttpClient;
use holdfast_services::site::SiteState;
use holdfast_types::view::ClusterRole;
use http::Request;
use tokio::time::timeout;

use super::{link::SitePeer, local::LocalSite, refused};

/// The commands for an emergency wait this long for a site that may be lost.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// Fails if the other site takes clients and could not learn of this site's promotion.
pub(super) async fn check_promotion(
    site: &LocalSite,
    state: &Arc<SiteState>,
) -> Result<(), StoreError> {
    let (urls, fix) = match state.role {
        ClusterRole::Standby | ClusterRole::HandingOver => {
            (&state.link.endpoints, "run `adminctl site add` and `adminctl site switch` there")
        }
        _ if state.left_unpromoted => {
            (&state.former.endpoints, "check /_health/serving to use this cluster on its own")
        }
        _ => return Ok(()),
    };
    let peer = SitePeer::new(site, state.clone()).await.ok();
    let checks = urls.iter().map(|url| {
        let check = Box::pin(is_rival(site, peer.as_ref(), url));
        timeout(REPLY_TIMEOUT, check)
    });
    let Some(index) = join_all(checks).await.iter().position(|it| matches!(it, Ok(true))) else {
        return Ok(());
    };
    Err(refused(format!(
        "nothing was changed: the site at {} passes /_health/primary and is no longer linked with \
         this one, so both would get clients; stop that site first, or {fix}",
        urls[index]
    )))
}

/// Exchanges the roles with the other site if this one is the primary, and the other responds soon.
pub(super) async fn exchange_roles(site: &LocalSite) -> Result<(), StoreError> {
    let state = site.state().read().await?;
    if state.role.sends()
        && let Ok(peer) = SitePeer::new(site, state).await
    {
        drop(timeout(REPLY_TIMEOUT, Box::pin(peer.hello(site))).await);
    }
    Ok(())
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
