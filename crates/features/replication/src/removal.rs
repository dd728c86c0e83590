//! Removes a destination. No request is sent to its server, which may no longer exist.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use holdfast_engine::ChangeFeed;
use holdfast_engine_api::{StoreError, replication::ReplicationConfig};
use holdfast_services::{
    Services,
    destinations::{DestinationKind, RemoteDestination},
};

/// Removes a destination with its rules, and returns how many waiting changes were discarded.
/// `announce` makes all nodes read the destinations again.
///
/// # Errors
/// When the store does not respond.
pub async fn discard_destination(
    services: &Services,
    changes: &ChangeFeed,
    destination: &RemoteDestination,
    announce: BoxFuture<'_, ()>,
) -> Result<u64, StoreError> {
    let RemoteDestination { id, bucket, .. } = destination;
    if destination.kind != DestinationKind::Site {
        let edit = |texts: &mut BTreeMap<String, String>| {
            let mut config = ReplicationConfig::of(texts);
            config.remove_destination(id);
            config.store(texts);
            Ok(())
        };
        match services.store.configure(bucket, &edit).await {
            Ok(()) | Err(StoreError::NoSuchBucket { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    let mut discarded = changes.drop_backlog(id).await?;
    services.destinations.remove(id).await?;
    announce.await;
    // Retries and a running repair job may have queued more changes until their nodes learned of
    // the removal.
    discarded += changes.drop_backlog(id).await?;
    let url = destination.url();
    tracing::info!(%bucket, %url, discarded, "removed a replication destination");
    Ok(discarded)
}
