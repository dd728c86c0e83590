//! While a slow target is still receiving feed records, a *claim* on those records stops any node
//! from sending them again.
//!
//! A claim is a record without events, whose metadata has the *nonces* (random IDs) of the claimed
//! records. It only prevents duplicates, so one that is lost, late or left behind loses no event.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    time::Duration,
};

use futures::future::{join, join_all};
use holdfast_engine_api::StoreError;
use holdfast_types::{NodeIndex, SetIndex};
use tokio::{sync::oneshot, time::timeout};

use crate::set::{Set, sets::Sets};

use super::{
    format::{CLAIM_TIME_BASE, RecordName},
    records::{FeedRecord, RECORDS_AT_ONCE, RecordRange, remove, store},
};

/// A delivery that ends within this time stores no claim.
pub(super) const CLAIM_AFTER: Duration = Duration::from_secs(1);

/// The time from the start of a delivery within which its claim is stored: 2 * `CLAIM_AFTER`, plus
/// 2 s for the write and for ordinary clock skew.
pub(super) const CLAIMED_MICROS: u64 = 4_000_000;

pub(super) const RENEW_EVERY: Duration = Duration::from_secs(5);

/// After this many renewals (ten minutes), a delivery of notifications is assumed to hang and other
/// nodes may try.
const RENEWALS_MAX: u32 = 120;

/// How long a claim is valid. It is more than 2 * `RENEW_EVERY`, so that one renewal may fail.
const VALID_MICROS: u64 = 15_000_000;

/// Runs the delivery of records, and claims them if it takes longer than `CLAIM_AFTER`.
pub(super) async fn while_claimed<T>(
    sets: &Sets,
    target: &str,
    records: &[FeedRecord],
    delivery: impl Future<Output = T>,
) -> T {
    let mut delivery = pin!(delivery);
    if let Ok(outcome) = timeout(CLAIM_AFTER, &mut delivery).await {
        return outcome;
    }
    let mut nonces = BTreeMap::<SetIndex, Vec<u64>>::new();
    for record in records {
        nonces.entry(record.set).or_default().push(record.name.nonce);
    }
    let mut running = Vec::new();
    let mut claims = Vec::new();
    for (set, nonces) in nonces {
        let (sender, ended) = oneshot::channel();
        running.push(sender);
        claims.push(hold(sets, claim_on(set, target, nonces), ended));
    }
    let delivery = async move {
        let outcome = delivery.await;
        drop(running);
        outcome
    };
    join(delivery, join_all(claims)).await.0
}

/// Stores a claim, renews it until `ended` is closed or `RENEWALS_MAX` is reached, and then deletes
/// it.
async fn hold(sets: &Sets, claim: FeedRecord, mut ended: oneshot::Receiver<()>) {
    let mut held = None;
    for _ in 0..RENEWALS_MAX {
        renew(sets, claim.clone(), &mut held).await;
        if timeout(RENEW_EVERY, &mut ended).await.is_ok() {
            break;
        }
    }
    release(sets, held).await;
}

/// A claim that is not stored yet.
pub(super) fn claim_on(
    set: SetIndex,
    target: &str,
    nonces: impl IntoIterator<Item = u64>,
) -> FeedRecord {
    let name = RecordName { target: target.to_owned(), stored_micros: 0, events: 0, nonce: 0 };
    FeedRecord { set, name, metadata: nonces.into_iter().flat_map(u64::to_be_bytes).collect() }
}

/// Stores a claim in place of the one that is `held`.
pub(super) async fn renew(sets: &Sets, mut claim: FeedRecord, held: &mut Option<FeedRecord>) {
    claim.name.stored_micros = CLAIM_TIME_BASE + sets.now_micros();
    match store(sets, claim).await {
        Ok(renewed) => release(sets, held.replace(renewed)).await,
        Err(error) => tracing::debug!(%error, "cannot claim events, which may be sent twice"),
    }
}

pub(super) async fn release(sets: &Sets, claim: Option<FeedRecord>) {
    if let Some(claim) = claim
        && let Ok(set) = sets.at(claim.set)
        && let Err(error) = remove(set, &claim.name).await
    {
        tracing::debug!(%error, "a claim stays in the feed until it expires");
    }
}

/// The number that a node adds to its claims while it cannot reach their target.
pub(super) fn cut_off_mark(node: Option<NodeIndex>) -> u64 {
    node.map_or(u16::MAX, |node| node.0).into()
}

/// The node whose [`cut_off_mark`] is in a claim. Nonces are random 64-bit numbers, so a number
/// that fits in 16 bits is taken as a node's index.
pub(super) fn cut_off_node(claim: &BTreeSet<u64>) -> Option<NodeIndex> {
    u16::try_from(*claim.first()?).ok().map(NodeIndex)
}

/// The nonces in each claim on a target's records in a set. Deletes the claims that have expired.
pub(super) async fn read_claims(
    sets: &Sets,
    set: &Set,
    target: &str,
) -> Result<Vec<BTreeSet<u64>>, StoreError> {
    let mut claimed = Vec::new();
    let mut next = Some(RecordRange::claims_of(target));
    while let Some(range) = next {
        let (claims, rest) = range.records(set, RECORDS_AT_ONCE).await?;
        next = rest;
        for claim in claims {
            // Claims from the future count as expired too. Otherwise a claim from a clock that was
            // far ahead would block its records until that time comes.
            let age = claim.name.stored_micros.abs_diff(CLAIM_TIME_BASE + sets.now_micros());
            if age < VALID_MICROS {
                let (nonces, _) = claim.metadata.as_chunks::<8>();
                claimed.push(nonces.iter().copied().map(u64::from_be_bytes).collect());
            } else {
                release(sets, Some(claim)).await;
            }
        }
    }
    Ok(claimed)
}
