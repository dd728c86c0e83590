//! The destination through which the primary's objects reach the standby. Each term has its own.
//!
//! A *term* numbers the period in which one site is the primary. A *switch* is a planned exchange
//! of the two sites' roles.

use std::sync::Arc;

use futures::FutureExt as _;
use holdfast_engine_api::StoreError;
use holdfast_services::{
    destinations::{DestinationKind, RemoteDestination},
    site::{SiteState, link_access_key},
    users::fill,
};
use holdfast_types::view::NodeQuery;

use super::{buckets::unless_deleted, local::LocalSite, refused};
use crate::removal::discard_destination;

/// The other site as a destination, with this term's *link key*: the access key with which the
/// sites call each other.
pub(super) async fn of(
    site: &LocalSite,
    state: &SiteState,
) -> Result<RemoteDestination, StoreError> {
    Ok(RemoteDestination {
        id: state.destination_id(),
        kind: DestinationKind::Site,
        endpoints: state.link.endpoints.clone(),
        access_key: link_access_key(&site.config.cluster, state.term),
        secret_key: secret(site, state).await?,
        region: site.config.region.clone(),
        bandwidth: state.link.bandwidth,
        excludes_sse_c: state.link.excludes_sse_c,
        ..RemoteDestination::default()
    })
}

/// The secret of the link key. If it was encrypted with an old cluster secret, this stores it again
/// under the current one.
pub(super) async fn secret(site: &LocalSite, state: &SiteState) -> Result<String, StoreError> {
    let keys = site.services.users.keys().await?;
    let why = "the link key was encrypted with another cluster secret; set \
               HOLDFAST_CLUSTER_SECRET_OLD, or run `adminctl site add` at the primary again";
    let (secret, is_current) = state.secret(keys).ok_or_else(|| refused(why))?;
    if !is_current {
        let reencrypt = |stored: &mut SiteState| {
            if stored == state {
                stored.set_secret(&secret, keys, &mut |nonce| fill(&*site.random, nonce));
            }
            Ok(())
        };
        site.state().change(&reencrypt).await?;
    }
    Ok(secret)
}

/// Stores the destination of a primary, unless it is current.
pub(super) async fn store(site: &LocalSite, state: &SiteState) -> Result<(), StoreError> {
    let old = site.services.destinations.find(&state.destination_id()).await?;
    let created_micros = old.as_ref().map_or(site.clock.wall_micros(), |old| old.created_micros);
    let RemoteDestination { unblocked, waived, released, .. } =
        old.as_deref().cloned().unwrap_or_default();
    let new =
        RemoteDestination { created_micros, unblocked, waived, released, ..of(site, state).await? };
    if old.is_none() && state.term > 1 {
        // The destinations of buckets have missed what this cluster received as a standby.
        for other in site.services.destinations.all() {
            if other.kind != DestinationKind::Site {
                unless_deleted(site.verifier.catch_up(&other.id).await)?;
            }
        }
    }
    if old.as_deref() == Some(&new) {
        Ok(())
    } else {
        site.services.destinations.insert(&new).await
    }
}

/// Prepares the term that a switch begins. The switch has just compared the sites, so they are
/// compared again only if this site may have versions that the other lacks. The destination must
/// therefore exist before the first write, or that write would not be sent.
pub(super) async fn take_over(site: &LocalSite, next: &SiteState) -> Result<(), StoreError> {
    if !next.needs_resync
        && site.services.destinations.find(&next.destination_id()).await?.is_none()
    {
        site.verifier.assume_equal(&next.destination_id()).await?;
    }
    store(site, next).await
}

/// Removes the destinations of earlier terms, with their backlogs.
pub(super) async fn discard_old(site: &LocalSite, state: &SiteState) -> Result<(), StoreError> {
    let current = state.destination_id();
    let is_old = |it: &Arc<RemoteDestination>| {
        it.kind == DestinationKind::Site
            && (it.id < current || (it.id == current && !state.is_paired()))
    };
    let mut old = site.services.destinations.all();
    old.retain(is_old);
    for destination in old {
        let announce = (site.config.ask_nodes)(NodeQuery::Destinations).map(drop).boxed();
        discard_destination(&site.services, site.changes(), &destination, announce).await?;
    }
    Ok(())
}
