//! Sends the primary's users, KMS key names and buckets to the standby.
//!
//! A *revocation* is a change of the users that takes access away. Here, a *revision* is the ID of
//! the last change of a document or of a bucket's settings.
//!
//! The primary asks for the standby's revision first, then reads its own state, and replaces only
//! that revision. So a late request never brings back an older state (INV-SITE-5).

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine_api::{
    StoreError,
    shared_settings::{SITE_BUCKET, SITE_LOCAL},
};
use holdfast_services::{minio_origin, users};
use holdfast_types::OperationId;

use super::{
    buckets::{self, unless_deleted},
    compare, documents,
    link::{
        self, BucketUpdate, DocumentUpdate, LinkRequest::Standby, SitePeer, StandbyBucket,
        StandbyRequest, StandbySummary,
    },
    local::LocalSite,
    message_of, privacy, refused, removals, revocations,
};

/// Sends all that differs. One item that fails does not hold back the others.
pub(super) async fn send_all(site: &LocalSite, peer: &SitePeer) -> Result<(), StoreError> {
    let summary: StandbySummary = peer.call(site, Standby(StandbyRequest::Summary)).await?;
    let mut outcome = Box::pin(send_users(site, peer, &summary)).await;
    for name in documents::shared(site).into_iter().filter(|name| *name != users::DOCUMENT) {
        let sent = summary.documents.get(name).copied();
        outcome = outcome.and(send_document(site, peer, name, sent).await);
    }
    // This document counts by its existence, so it is sent only once it has been written.
    if let Some(sent) = summary.documents.get(minio_origin::DOCUMENT) {
        outcome = outcome.and(send_document(site, peer, minio_origin::DOCUMENT, Some(*sent)).await);
    }
    outcome = outcome.and(send_kms_keys(site, peer, &summary.kms_keys).await);
    outcome.and(send_buckets(site, peer, &summary.buckets).await)
}

/// Exchanges the revocations of both sites (INV-SITE-10).
async fn send_users(
    site: &LocalSite,
    peer: &SitePeer,
    summary: &StandbySummary,
) -> Result<(), StoreError> {
    // A revocation is logged after its change was stored, so the users that are read below include
    // every revocation in this list.
    let unconfirmed = site.state().revocations.entries().await?;
    let mut sent = summary.documents.get(users::DOCUMENT).copied();
    if !summary.revocations.is_empty() {
        revocations::adopt(site, &peer.state, &summary.revocations).await?;
        sent = None;
    }
    send_document(site, peer, users::DOCUMENT, sent).await?;
    site.state().revocations.remove(&unconfirmed).await
}

async fn send_document(
    site: &LocalSite,
    peer: &SitePeer,
    name: &str,
    sent: Option<OperationId>,
) -> Result<(), StoreError> {
    if let Some(sent) = sent
        && !documents::has_changed(site, name, sent).await?
    {
        return Ok(());
    }
    let request = StandbyRequest::DocumentRevision(name.to_owned());
    let expected = peer.call(site, Standby(request)).await?;
    let (revision, content) = documents::read_for_link(site, name, &peer.keys).await?;
    let content_hex = hex::encode(content);
    let update = DocumentUpdate { name: name.to_owned(), expected, revision, content_hex };
    peer.call(site, Standby(StandbyRequest::PutDocument(update))).await
}

async fn send_kms_keys(
    site: &LocalSite,
    peer: &SitePeer,
    there: &[String],
) -> Result<(), StoreError> {
    let mut outcome = Ok(());
    for name in compare::kms_keys(site).await? {
        if !there.contains(&name) {
            outcome = outcome.and(peer.call(site, Standby(StandbyRequest::CreateKey(name))).await);
        }
    }
    outcome
}

/// Whether the buckets and their settings are those that the standby last reported.
pub(super) async fn have_buckets_arrived(site: &LocalSite) -> Result<bool, StoreError> {
    let here = buckets::list(site).await?;
    let revisions: Vec<_> = here.iter().map(|(name, it)| (name, it.id.to_string())).collect();
    Ok(link::revisions_digest(&revisions) == *site.standby_buckets.lock())
}

async fn send_buckets(site: &LocalSite, peer: &SitePeer, digest: &str) -> Result<(), StoreError> {
    digest.clone_into(&mut site.standby_buckets.lock());
    if have_buckets_arrived(site).await? {
        return Ok(());
    }
    let there: BTreeMap<String, StandbyBucket> =
        peer.call(site, Standby(StandbyRequest::Buckets)).await?;
    // Another node may have sent a bucket that was created after the first listing.
    let here = buckets::list(site).await?;
    let (due, mut outcome) = match removals::find_due(site, &peer.state, &there, &here).await {
        Ok(due) => (due, Ok(())),
        Err(error) => (BTreeSet::new(), Err(error)),
    };
    for name in here.keys().chain(there.keys()).collect::<BTreeSet<_>>() {
        let copy = there.get(name);
        let both = here.get(name).zip(copy);
        if both.is_some_and(|(own, copy)| own.id.to_string() == copy.source) {
            continue;
        }
        if let Err(error) = send_bucket(site, peer, name, copy, due.contains(name)).await {
            // A standby that has gone would make every further bucket wait for a timeout.
            peer.hello(site).await?;
            outcome = outcome.and(Err(refused(format!("bucket {name}: {}", message_of(error)))));
        }
    }
    outcome
}

async fn send_bucket(
    site: &LocalSite,
    peer: &SitePeer,
    name: &str,
    mut copy: Option<&StandbyBucket>,
    may_remove: bool,
) -> Result<(), StoreError> {
    let own = unless_deleted(site.store.newest_settings(name).await)?;
    let own = own.filter(|settings| settings.get(SITE_LOCAL).is_none());
    let identity = own.as_ref().and_then(|settings| settings.get(SITE_BUCKET));
    if own.is_some() && identity.is_none() {
        return Err(refused("it has no role yet"));
    }
    if let Some(old) = copy.take_if(|copy| own.is_none() || copy.identity.as_deref() != identity) {
        if !may_remove {
            return Ok(());
        }
        let request = StandbyRequest::RemoveBucket(name.to_owned(), old.revision);
        peer.call::<()>(site, Standby(request)).await?;
    }
    let Some(own) = own else { return Ok(()) };
    privacy::check_bucket(site, &peer.state, &own).await?;
    let update = BucketUpdate {
        name: name.to_owned(),
        expected: copy.map(|copy| copy.revision),
        revision: own.id,
        location: site.store.bucket(name).await?.location,
        settings: buckets::settings_for_link(&own.texts),
    };
    peer.call(site, Standby(StandbyRequest::PutBucket(update))).await
}
