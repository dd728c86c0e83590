//! The destination through which the primary's objects reach the standby. Each term has its own.

use std::sync::Arc;

use holdfast_engine::StoreError;
use holdfast_replication::verify::Verifier;
use holdfast_services::{
    destinations::{DestinationKind, RemoteDestination},
    site::{SiteState, link_access_key},
    users::fill,
};

use super::{buckets::unless_deleted, refused};
use crate::{operations::Admin, replication};

/// The other site, with the link key of this term.
pub(super) async fn of(admin: &Admin, state: &SiteState) -> Result<RemoteDestination, StoreError> {
    Ok(RemoteDestination {
        id: state.destination_id(),
        kind: DestinationKind::Site,
        endpoints: state.link.endpoints.clone(),
        access_key: link_access_key(&admin.deployment_id, state.term),
        secret_key: secret(admin, state).await?,
        region: admin.region.clone(),
        bandwidth: state.link.bandwidth,
        excludes_sse_c: state.link.excludes_sse_c,
        ..RemoteDestination::default()
    })
}

/// The secret of the link key. It is stored again if an old cluster secret encrypted it.
pub(super) async fn secret(admin: &Admin, state: &SiteState) -> Result<String, StoreError> {
    let keys = admin.users.users.keys().await?;
    let why = "the link key was encrypted with another cluster secret; set \
               HOLDFAST_CLUSTER_SECRET_OLD, or run `adminctl site add` at the primary again";
    let (secret, is_current) = state.secret(keys).ok_or_else(|| refused(why))?;
    if !is_current {
        let reencrypt = |stored: &mut SiteState| {
            if stored == state {
                stored.set_secret(&secret, keys, &mut |nonce| fill(&*admin.random, nonce));
            }
            Ok(())
        };
        admin.site().change(&reencrypt).await?;
    }
    Ok(secret)
}

/// Stores the destination of a primary, unless it is current.
pub(super) async fn store(admin: &Admin, state: &SiteState) -> Result<(), StoreError> {
    let old = admin.destinations.find(&state.destination_id()).await?;
    let created_micros = old.as_ref().map_or(admin.clock.wall_micros(), |old| old.created_micros);
    let new = RemoteDestination { created_micros, ..of(admin, state).await? };
    if old.is_none() && state.term > 1 {
        // The destinations of buckets have missed what this cluster received as a standby.
        for other in admin.destinations.all() {
            if other.kind != DestinationKind::Site {
                unless_deleted(verifier(admin)?.resync(&other.id).await)?;
            }
        }
    }
    if old.as_deref() == Some(&new) { Ok(()) } else { admin.destinations.insert(&new).await }
}

/// Prepares the term that a switch begins, which has just compared the sites. No repair follows,
/// so the destination must exist before the first write.
pub(super) async fn take_over(admin: &Admin, next: &SiteState) -> Result<(), StoreError> {
    if admin.destinations.find(&next.destination_id()).await?.is_none() {
        verifier(admin)?.assume_equal(&next.destination_id()).await?;
    }
    store(admin, next).await
}

pub(super) fn verifier(admin: &Admin) -> Result<&Arc<Verifier>, StoreError> {
    admin.verifier().map_err(|error| refused(error.message()))
}

/// Removes the destinations of earlier terms, with their backlogs.
pub(super) async fn discard_old(admin: &Admin, state: &SiteState) -> Result<(), StoreError> {
    let current = state.destination_id();
    let is_old = |it: &Arc<RemoteDestination>| {
        it.kind == DestinationKind::Site
            && (it.id < current || (it.id == current && !state.is_paired()))
    };
    let mut old = admin.destinations.all();
    old.retain(is_old);
    for destination in old {
        replication::discard(admin, &destination)
            .await
            .map_err(|error| refused(error.message()))?;
    }
    Ok(())
}
