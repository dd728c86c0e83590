//! Notices that two copies of a cluster use one tier, such as a cloned machine and its original.
//! Each would take the other's objects for unused (INV-TIER-4).
//!
//! A *claim* is an empty object with a random name. A cluster records the name, writes the claim,
//! and deletes its older ones. It does so once a day, and when it first sees a claim that it has
//! not recorded. Both copies therefore soon see a foreign claim, and then delete nothing.

use crate::{
    error::TierError,
    records::TierState,
    suitability::{check_expiry, check_lifecycle, check_versioning},
    tiers::{TierLink, Tiers},
};

/// How many claims stay recorded after their deletion, in case their PUT is still on its way.
const CLAIMS_KEPT: usize = 16;

/// The claims in a tier.
pub(crate) struct ListedClaims {
    pub(crate) own: Vec<String>,
    pub(crate) foreign: Vec<String>,
}

pub(crate) async fn list_claims(tiers: &Tiers, link: &TierLink) -> Result<ListedClaims, TierError> {
    let listed = link.bucket.names_in(&link.bucket.root.claims()).await?;
    // In this order, the state has every own claim of the listing.
    let recorded = tiers.state(link.record.id).await?.claims;
    let (own, foreign) = listed.into_iter().partition(|name| recorded.contains(name));
    Ok(ListedClaims { own, foreign })
}

/// Finds out whether the tier can be read and has a rival, and stores the result.
pub(crate) async fn probe(tiers: &Tiers, link: &TierLink) -> Result<(), TierError> {
    let id = link.record.id;
    let has_rival = !list_claims(tiers, link).await?.foreign.is_empty();
    let known = tiers.with_state(id, |it| (it.has_rival, it.error.is_empty())).await?;
    if known == (has_rival, true) {
        return Ok(());
    }
    let note = |state: &mut TierState| {
        state.has_rival = has_rival;
        state.error.clear();
        // A check that has failed for the same reason need not wait for its retry.
        if !state.check_error.is_empty() {
            state.due_micros = 0;
        }
    };
    tiers.edit_state(id, &note).await?;
    if has_rival && !known.0 { claim(tiers, link).await } else { Ok(()) }
}

/// Writes a new claim, and stores whether the remote bucket is still suitable. A cluster that
/// knows that it may be a copy writes nothing, so a drill does not disturb its original.
pub(crate) async fn claim(tiers: &Tiers, link: &TierLink) -> Result<(), TierError> {
    if tiers.condition().await?.may_be_copy {
        return Ok(());
    }
    let id = link.record.id;
    let tier = &link.bucket;
    let older = list_claims(tiers, link).await?.own;
    let name = format!("{:016x}", tiers.config.random.next_u64());
    let record = |state: &mut TierState| {
        let recent = state.claims.split_off(state.claims.len().saturating_sub(CLAIMS_KEPT));
        state.claims.retain(|it| older.contains(it));
        state.claims.extend(recent.into_iter().filter(|it| *it != name).chain([name.clone()]));
    };
    tiers.edit_state(id, &record).await?;
    let headers = tier.put_empty(&(tier.root.claims() + &name)).await?;
    delete_claims(link, &older).await?;
    let settings = check_versioning(&headers).and(check_expiry(&headers));
    let unsuitable = match settings.and(check_lifecycle(tier).await) {
        Err(TierError::Unsuitable(why)) => why,
        outcome => outcome.map(|()| String::new())?,
    };
    Ok(tiers.edit_state(id, &|state| state.unsuitable.clone_from(&unsuitable)).await?)
}

pub(crate) async fn delete_claims(link: &TierLink, names: &[String]) -> Result<(), TierError> {
    for name in names {
        link.bucket.delete(&(link.bucket.root.claims() + name)).await?;
    }
    Ok(())
}
