//! Answers the other site's requests.

use std::collections::BTreeMap;

use holdfast_engine::{
    StoreError,
    settings::BucketSettings,
    shared_settings::{SITE_BUCKET, SITE_SOURCE, shared_settings},
};
use holdfast_iam::directory::SealingKeys;
use holdfast_services::{site::SiteState, users};
use holdfast_types::{limits::CLOCK_SKEW_MICROS_MAX, view::ClusterRole};
use serde_json::Value;

use super::{
    buckets, compare, destination, documents,
    link::{
        self, DocumentUpdate, LinkRequest, SitePeer, StandbyBucket, StandbyRequest, StandbySummary,
        to_json,
    },
    losses, message_of, refused, rescue, standby_buckets, worker,
};
use crate::{operations::Admin, site_progress::SiteProgress};

/// The reply to a request that was signed with the link key.
pub(crate) async fn answer(admin: &Admin, body: &[u8]) -> Result<Vec<u8>, StoreError> {
    let paired = admin.site().read().await?;
    let keys = SealingKeys::of_secret(destination::secret(admin, &paired).await?.as_bytes());
    let message = link::decrypt(&keys, link::REQUEST_CONTEXT, body)?;
    let state = link::observe(admin, &paired, &message).await?;
    // A switch ends with this reply, so the buckets must accept writes by then.
    if message.role == ClusterRole::HandingOver || state.revision != paired.revision {
        Box::pin(worker::apply_role(admin)).await?;
    }
    let is_from_primary = message.role.sends() && message.term == state.term;
    let content = match link::parse(message.content)? {
        LinkRequest::Hello => Value::Null,
        LinkRequest::CallBack => {
            let peer = SitePeer::new(admin, state.clone()).await?;
            to_json(&peer.hello(admin).await.err().map(message_of))
        }
        LinkRequest::Describe => to_json(&compare::describe(admin).await?),
        LinkRequest::Settings(bucket) => {
            let settings = buckets::unless_deleted(admin.store.newest_settings(&bucket).await)?;
            to_json(&settings.map(|settings| shared_settings(&settings.texts)))
        }
        LinkRequest::Versions(bucket, after) => {
            to_json(&rescue::fingerprints(admin, &bucket, after).await?)
        }
        LinkRequest::Standby(request) if is_from_primary && state.role == ClusterRole::Standby => {
            if state.refuses_primary {
                losses::check_primary(losses::current(admin, &state).await?.peer.loss.as_ref())?;
            }
            let resynced = message.report.as_ref().map_or(0, |report| report.resynced);
            Box::pin(apply(admin, &state, &keys, request, resynced)).await?
        }
        LinkRequest::Standby(_) => {
            let role = state.role.description();
            return Err(refused(format!("it is {role} in term {}", state.term)));
        }
    };
    let report = match message.report {
        Some(_) => Some(losses::report(admin, &state).await?),
        None => None,
    };
    Ok(link::encrypt(admin, &keys, &link::reply_context(body), &state, content, report))
}

async fn apply(
    admin: &Admin,
    state: &SiteState,
    keys: &SealingKeys,
    request: StandbyRequest,
    resynced: u64,
) -> Result<Value, StoreError> {
    match request {
        StandbyRequest::Summary => return Ok(to_json(&summary(admin, state).await?)),
        StandbyRequest::Buckets => return Ok(to_json(&list_buckets(admin).await?)),
        StandbyRequest::DocumentRevision(name) => {
            return Ok(to_json(&documents::read(admin, &name).await?.0));
        }
        StandbyRequest::RemoveBucket(name, expected) => {
            standby_buckets::remove(admin, state, &name, expected).await?;
        }
        StandbyRequest::PutDocument(update) => put_document(admin, state, keys, update).await?,
        StandbyRequest::PutBucket(update) => standby_buckets::put(admin, state, update).await?,
        StandbyRequest::CreateKey(name) => {
            let ring = admin.key_ring().map_err(|error| refused(error.message()))?;
            ring.create(&name).await?;
        }
        StandbyRequest::RecoveryPoint(point) => {
            note_users_arrived(admin, state).await?;
            store_point(admin, state, point, resynced).await?;
        }
    }
    Ok(Value::Null)
}

/// Stores a recovery point that accounts for this site's losses up to the position `resynced`.
async fn store_point(
    admin: &Admin,
    state: &SiteState,
    point: Option<u64>,
    resynced: u64,
) -> Result<(), StoreError> {
    let now = admin.clock.wall_micros();
    let ahead = point.unwrap_or_default().saturating_sub(now);
    if ahead > CLOCK_SKEW_MICROS_MAX {
        return Err(refused(format!(
            "the primary's clock is {} s ahead of the standby's; synchronize the clocks",
            ahead / 1_000_000
        )));
    }
    let point = point.map(|at| at.min(now));
    admin.site_progress.update(state.term, &|it| it.recovery_point_micros = point).await?;
    if point.is_some() {
        // The status shows no recovery point while there is a loss.
        losses::update(admin, state, &|history| history.clear_loss(resynced)).await?;
    }
    Ok(())
}

async fn note_users_arrived(admin: &Admin, before: &SiteState) -> Result<(), StoreError> {
    let clear = |state: &mut SiteState| {
        state.awaits_users &= state.revision != before.revision;
        Ok(())
    };
    if before.awaits_users { admin.site().change(&clear).await.map(drop) } else { Ok(()) }
}

async fn summary(admin: &Admin, state: &SiteState) -> Result<StandbySummary, StoreError> {
    let buckets = buckets::list(admin).await?;
    let revisions: Vec<_> = buckets.iter().map(|(name, it)| (name, source_of(it))).collect();
    Ok(StandbySummary {
        documents: admin.site_progress.read(state.term).await?.documents,
        buckets: link::revisions_digest(&revisions),
        kms_keys: compare::kms_keys(admin).await?,
    })
}

async fn list_buckets(admin: &Admin) -> Result<BTreeMap<String, StandbyBucket>, StoreError> {
    buckets::assign_roles(admin).await?;
    let listed = buckets::list(admin).await?.into_iter().map(|(name, settings)| {
        let identity = settings.get(SITE_BUCKET).map(str::to_owned);
        (name, StandbyBucket { revision: settings.id, source: source_of(&settings), identity })
    });
    Ok(listed.collect())
}

fn source_of(settings: &BucketSettings) -> String {
    settings.get(SITE_SOURCE).unwrap_or_default().to_owned()
}

async fn put_document(
    admin: &Admin,
    state: &SiteState,
    keys: &SealingKeys,
    DocumentUpdate { name, expected, revision, content_hex }: DocumentUpdate,
) -> Result<(), StoreError> {
    let sent = hex::decode(content_hex).map_err(|error| refused(error.to_string()))?;
    let own_keys = admin.users.users.keys().await?;
    let content = documents::reencrypt(admin, &name, Some(&sent), keys, own_keys)?;
    if !admin.store.replace_document(&name, expected, content.into()).await? {
        return Err(refused(format!("the document {name} changed concurrently")));
    }
    if name == users::DOCUMENT && state.awaits_users {
        // No node may still use the previous users when clients are admitted again.
        tokio::time::sleep(users::REVOCATION_DELAY).await;
        note_users_arrived(admin, state).await?;
    }
    let record = |progress: &mut SiteProgress| {
        progress.documents.insert(name.clone(), revision);
    };
    admin.site_progress.update(state.term, &record).await
}
