//! Handles the other site's requests.
//!
//! The *link key* is the access key with which the two sites call each other. A *term* numbers the
//! period in which one site is the primary. A *switch* is a planned exchange of the two sites'
//! roles. A site's *position* is a counter that reveals a restore (see `history`).

use std::collections::BTreeMap;

use holdfast_engine_api::{
    StoreError,
    settings::BucketSettings,
    shared_settings::{SITE_BUCKET, SITE_SOURCE},
};
use holdfast_iam::directory::{Directory, SealingKeys};
use holdfast_macros::dyn_async;
use holdfast_services::{
    minio_origin,
    site::{SiteRevocation, SiteState},
    users,
};
use holdfast_types::{OperationId, limits::CLOCK_SKEW_MICROS_MAX, view::ClusterRole};
use serde_json::Value;

use super::{
    buckets, compare, destination, documents,
    history::SiteReport,
    link::{
        self, DocumentUpdate, LinkRequest, SitePeer, StandbyBucket, StandbyRequest, StandbySummary,
        to_json,
    },
    local::LocalSite,
    losses, message_of, refused, rescue, revocations, standby_buckets, switch_check,
    term_status::SiteProgress,
    worker,
};

/// The reply to a request that was signed with the link key.
///
/// # Errors
/// When the request is not valid for this role and term, or cannot be carried out.
#[dyn_async]
pub async fn handle_link_request(site: &LocalSite, body: &[u8]) -> Result<Vec<u8>, StoreError> {
    let paired = site.state().read().await?;
    let keys = SealingKeys::of_secret(destination::secret(site, &paired).await?.as_bytes());
    let message = link::decrypt(&keys, link::REQUEST_CONTEXT, body)?;
    let state = link::observe(site, &paired, &message).await?;
    // A switch ends with this reply, so the buckets must accept writes by then.
    if message.role == ClusterRole::HandingOver || state.revision != paired.revision {
        Box::pin(worker::apply_role(site)).await?;
    }
    let is_from_primary = message.role.sends() && message.term == state.term;
    let mut quarantined = Vec::new();
    let mut differences = Vec::new();
    let content = match link::parse(message.content)? {
        LinkRequest::Hello => Value::Null,
        LinkRequest::CallBack => {
            if message.report.is_some() {
                quarantined = switch_check::list_quarantined(site).await;
                differences = switch_check::list_differences(site, &state).await?;
            }
            let peer = SitePeer::new(site, state.clone()).await?;
            to_json(&peer.hello(site).await.err().map(message_of))
        }
        LinkRequest::Describe => to_json(&compare::describe(site).await?),
        LinkRequest::Revocations => {
            let entries = site.state().revocations.entries().await?;
            // The flag says that the list is complete.
            to_json(&(entries, true))
        }
        LinkRequest::Settings(bucket) => {
            let settings = buckets::unless_deleted(site.store.newest_settings(&bucket).await)?;
            to_json(&settings.map(|settings| buckets::settings_for_link(&settings.texts)))
        }
        LinkRequest::Versions(bucket, after) => {
            to_json(&rescue::fingerprints(site, &bucket, after).await?)
        }
        LinkRequest::Standby(request) if is_from_primary && state.role == ClusterRole::Standby => {
            if state.refuses_primary {
                losses::check_primary(losses::current(site, &state).await?.peer.loss.as_ref())?;
                return Err(refused(
                    "it has yet to save the versions that only it has; see `adminctl site status` \
                     there",
                ));
            }
            let report = message.report.clone().unwrap_or_default();
            Box::pin(apply(site, &state, &keys, request, report)).await?
        }
        LinkRequest::Standby(_) => {
            let role = state.role.description();
            return Err(refused(format!("it is {role} in term {}", state.term)));
        }
    };
    let report = match message.report {
        Some(_) => {
            Some(SiteReport { quarantined, differences, ..losses::report(site, &state).await? })
        }
        None => None,
    };
    Ok(link::encrypt(site, &keys, &link::reply_context(body), &state, content, report))
}

async fn apply(
    site: &LocalSite,
    state: &SiteState,
    keys: &SealingKeys,
    request: StandbyRequest,
    report: SiteReport,
) -> Result<Value, StoreError> {
    match request {
        StandbyRequest::Summary => return Ok(to_json(&summary(site, state).await?)),
        StandbyRequest::Buckets => return Ok(to_json(&list_buckets(site).await?)),
        StandbyRequest::DocumentRevision(name) => {
            return Ok(to_json(&documents::read(site, &name).await?.0));
        }
        StandbyRequest::RemoveBucket(name, expected) => {
            standby_buckets::remove(site, state, &name, expected).await?;
        }
        StandbyRequest::PutDocument(update) => put_document(site, state, keys, update).await?,
        StandbyRequest::PutBucket(update) => standby_buckets::put(site, state, update).await?,
        StandbyRequest::CreateKey(name) => {
            site.engine.keys.create(&name).await?;
        }
        StandbyRequest::RecoveryPoint(point) => {
            note_users_arrived(site, state).await?;
            store_point(site, state, point, report).await?;
        }
    }
    Ok(Value::Null)
}

/// Stores the recovery point from the primary. A known point also clears this site's losses up to
/// the position `resynced`, because the primary has sent that data again.
async fn store_point(
    site: &LocalSite,
    state: &SiteState,
    point: Option<u64>,
    SiteReport { resynced, left_out, .. }: SiteReport,
) -> Result<(), StoreError> {
    let now = site.clock.wall_micros();
    let ahead = point.unwrap_or_default().saturating_sub(now);
    if ahead > CLOCK_SKEW_MICROS_MAX {
        return Err(refused(format!(
            "the primary's clock is {} s ahead of the standby's; synchronize the clocks",
            ahead / 1_000_000
        )));
    }
    let point = point.map(|at| at.min(now));
    site.progress.store_point(state.term, point, left_out).await?;
    if point.is_some() {
        // The status shows no recovery point while there is a loss.
        losses::update(site, state, &|history| history.clear_loss(resynced)).await?;
    }
    Ok(())
}

async fn note_users_arrived(site: &LocalSite, before: &SiteState) -> Result<(), StoreError> {
    let clear = |state: &mut SiteState| {
        state.awaits_users &= state.revision != before.revision;
        Ok(())
    };
    if before.awaits_users { site.state().change(&clear).await.map(drop) } else { Ok(()) }
}

async fn summary(site: &LocalSite, state: &SiteState) -> Result<StandbySummary, StoreError> {
    let buckets = buckets::list(site).await?;
    let revisions: Vec<_> = buckets.iter().map(|(name, it)| (name, source_of(it))).collect();
    let mut documents = site.progress.read(state.term).await?.documents;
    // The primary sends this document only to a standby that lists it.
    documents.entry(minio_origin::DOCUMENT.to_owned()).or_insert(OperationId::NIL);
    Ok(StandbySummary {
        documents,
        buckets: link::revisions_digest(&revisions),
        kms_keys: compare::kms_keys(site).await?,
        revocations: revocations::sort_out(site, state).await?,
    })
}

async fn list_buckets(site: &LocalSite) -> Result<BTreeMap<String, StandbyBucket>, StoreError> {
    buckets::assign_roles(site).await?;
    let listed = buckets::list(site).await?.into_iter().map(|(name, settings)| {
        let identity = settings.get(SITE_BUCKET).map(str::to_owned);
        (name, StandbyBucket { revision: settings.id, source: source_of(&settings), identity })
    });
    Ok(listed.collect())
}

fn source_of(settings: &BucketSettings) -> String {
    settings.get(SITE_SOURCE).unwrap_or_default().to_owned()
}

async fn put_document(
    site: &LocalSite,
    state: &SiteState,
    keys: &SealingKeys,
    DocumentUpdate { name, expected, revision, content_hex }: DocumentUpdate,
) -> Result<(), StoreError> {
    let sent = hex::decode(content_hex).map_err(|error| refused(error.to_string()))?;
    let is_stored = if name == users::DOCUMENT {
        Box::pin(put_users(site, state, keys, expected, &sent)).await?
    } else {
        let own_keys = site.services.users.keys().await?;
        let content = documents::reencrypt(site, &name, Some(&sent), keys, own_keys)?;
        site.store.replace_document(&name, expected, content.into()).await?
    };
    if !is_stored {
        return Err(refused(format!("the document {name} changed concurrently")));
    }
    let record = |progress: &mut SiteProgress| {
        progress.documents.insert(name.clone(), revision);
    };
    site.progress.update(state.term, &record).await
}

/// Replaces the users by those in `sent`, but keeps this site's revocations and sign-ins. Returns
/// `false` if the users' document no longer has the revision `expected`.
async fn put_users(
    site: &LocalSite,
    state: &SiteState,
    keys: &SealingKeys,
    expected: OperationId,
    sent: &[u8],
) -> Result<bool, StoreError> {
    let primary = Directory::read(sent, keys, &[]).map_err(|error| refused(error.to_string()))?;
    let local = site.services.users.begin_replacement().await?;
    // A revocation that is logged after this read also changes the users' document. The replacement
    // below then either fails, or is stored before that change.
    let kept = revocations::sort_out(site, state).await?;
    let mut directory = primary.clone();
    if let Some(local) = local.as_ref().filter(|_| !state.awaits_users) {
        directory.keep_local_sign_ins(local);
    }
    let now = site.clock.wall_micros();
    let outcomes = SiteRevocation::apply_all(&kept, &primary, &mut directory, now);
    if !site.services.users.finish_replacement(expected, local, directory).await? {
        return Ok(false);
    }
    revocations::settle(site, state, kept, outcomes).await?;
    if state.awaits_users {
        // No node may still use the previous users when clients are admitted again.
        tokio::time::sleep(users::REVOCATION_DELAY).await;
        note_users_arrived(site, state).await?;
    }
    Ok(true)
}
