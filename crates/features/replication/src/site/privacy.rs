//! Keeps the hub's private repositories from a standby below cluster level 8, whose nodes may run a
//! release that serves them to all readers of the bucket.

use holdfast_engine_api::{StoreError, settings::BucketSettings};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::hub_bucket::{HUB, StandbyPrivacy, WITH_PRIVATE};
use holdfast_services::site::SiteState;

use super::{link::SitePeer, local::LocalSite, losses, refused};

#[dyn_async]
impl StandbyPrivacy for LocalSite {
    async fn require_privacy(&self) -> Result<(), StoreError> {
        let state = self.state().read().await?;
        if !state.role.sends() || check_standby(self, &state).await.is_ok() {
            return Ok(());
        }
        // The standby may have been added, or its level raised, since its last report.
        let peer = SitePeer::new(self, state.clone()).await?;
        if let Err(error) = Box::pin(peer.hello(self)).await {
            tracing::debug!(%error, "cannot ask the standby for its level");
        }
        check_standby(self, &state).await
    }
}

/// Fails if the standby may not get a bucket with these settings. The bucket's objects wait for its
/// settings (INV-SITE-2).
pub(super) async fn check_bucket(
    site: &LocalSite,
    state: &SiteState,
    settings: &BucketSettings,
) -> Result<(), StoreError> {
    if settings.get(HUB) == Some(WITH_PRIVATE) { check_standby(site, state).await } else { Ok(()) }
}

async fn check_standby(site: &LocalSite, state: &SiteState) -> Result<(), StoreError> {
    if losses::current(site, state).await?.peer.protects_private {
        return Ok(());
    }
    Err(refused(
        "private repositories need cluster level 8 at the standby too; upgrade the standby, then \
         run `adminctl level raise` there",
    ))
}
