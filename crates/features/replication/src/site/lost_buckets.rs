//! Creates the buckets that a primary has lost, so that a repair job can fetch their objects from
//! the standby.

use holdfast_engine_api::{StoreError, shared_settings::SITE_BUCKET};
use holdfast_macros::dyn_async;
use holdfast_types::view::ClusterRole;

use super::{
    buckets::{self, BucketTexts},
    compare,
    link::{LinkRequest, SitePeer},
    local::LocalSite,
    losses,
};

/// Recreates the buckets that only the standby has and that no client deleted, with their IDs and
/// settings. Does nothing unless this site is a primary with a recorded loss.
///
/// # Errors
/// When either site does not respond.
#[dyn_async]
pub async fn recreate_lost_buckets(site: &LocalSite) -> Result<(), StoreError> {
    let state = site.state().read().await?;
    // Recreate buckets only after the loss has been recorded. Otherwise the new, empty bucket would
    // hide the fact that only the standby has its objects.
    if state.role != ClusterRole::Primary || losses::current(site, &state).await?.loss.is_none() {
        return Ok(());
    }
    let peer = SitePeer::new(site, state.clone()).await?;
    let here = buckets::list(site).await?;
    for name in compare::buckets_there(site, &peer).await? {
        let settings: Option<BucketTexts> =
            peer.call(site, LinkRequest::Settings(name.clone())).await?;
        let Some(mut settings) = settings else { continue };
        let Some(identity) = settings.get(SITE_BUCKET) else { continue };
        if here.get(&name).is_some_and(|own| own.texts.get(SITE_BUCKET) == Some(identity))
            || site.state().deletion_time(identity).await?.is_some()
        {
            continue;
        }
        state.bucket_role().expect("a primary's buckets have a role").store(&mut settings);
        let location = peer.bucket_location(&name).await?;
        let note = match site.store.create_bucket_with(&name, &location, settings).await {
            Ok(_) => format!("the lost bucket {name} was recreated with the standby's settings"),
            Err(StoreError::BucketExists { .. }) => format!(
                "a new bucket had the name of the lost bucket {name}; to fetch the lost one, move \
                 the new objects away, delete the new bucket, and repair again"
            ),
            Err(error) => return Err(error),
        };
        site.progress.add_notes(state.term, vec![note]).await?;
    }
    Ok(())
}
