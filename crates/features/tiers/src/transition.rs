//! Moves the body of a version to a tier.
//!
//! | Step | A crash after it leaves |
//! |---|---|
//! | 1. Record the bucket in the tier's state. | Nothing |
//! | 2. Upload under a new ID. | An unused remote object, which a check deletes |
//! | 3. Read all of it back (INV-TIER-1). | The same |
//! | 4. Replace the version's entry, if it is unchanged. | A moved version |

use std::sync::atomic::Ordering::Relaxed;

use holdfast_engine_api::{
    StoreError,
    api::IsDue,
    remote_body::{BodyChange, FoundBody, FoundState, RemoteBody, VersionName},
};
use holdfast_services::tiers::{TRANSITION_BYTES_MIN, TransitionOutcome};
use holdfast_types::{
    sabotage::{Bug, planted},
    view::TierPhase,
};
use tokio::time::sleep;

use crate::{
    bucket::RETRY_PAUSES,
    error::{TierError, unavailable},
    format::{framed_bytes, write_label},
    records::{TierRecord, TierState},
    tiers::{TierLink, Tiers},
    upload::TierUpload,
};

/// After a failure, a node's transitions fail at once for this long, so that a scan does not upload
/// every due version to a tier that is full.
const FAILURE_MICROS: u64 = 10_000_000;

pub(crate) async fn move_out(
    tiers: &Tiers,
    name: &VersionName,
    tier: &str,
    is_due: &IsDue<'_>,
) -> Result<TransitionOutcome, StoreError> {
    let link = &*tiers.named(tier).await?;
    let _slot = link.load.transfers.acquire().await;
    check_accepts(tiers, &link.record).await?;
    let now = tiers.config.clock.boottime_micros();
    let pause = FAILURE_MICROS.min(tiers.days_micros(1) / 24);
    if let Some((_, error)) = link.load.failure.lock().clone().filter(|it| now < it.0 + pause) {
        return Err(error);
    }
    let exchange = &tiers.config.exchange;
    let Some(found) = exchange.find(name).await? else { return Ok(TransitionOutcome::Skipped) };
    let FoundState { bucket_id, meta, operation, .. } = found.state();
    if meta.remote.is_some() || meta.size < TRANSITION_BYTES_MIN || !is_due(meta) {
        return Ok(TransitionOutcome::Skipped);
    }
    let id = link.record.id;
    if !tiers.with_state(id, |state| state.buckets.contains(bucket_id)).await? {
        tiers.edit_state(id, &|state| _ = state.buckets.insert(*bucket_id)).await?;
    }
    let remote = match copy_with_retries(tiers, link, name, &*found).await {
        // An overwrite frees the bytes that were being read.
        Err(TierError::Local(error)) => {
            let is_same =
                exchange.find(name).await?.is_some_and(|it| it.state().operation == *operation);
            return if is_same { Err(error) } else { Ok(TransitionOutcome::Changed) };
        }
        outcome => note_write(tiers, link, outcome).await?,
    };
    // The tier may have been closed, removed or pointed elsewhere during the upload.
    if tiers.records.read().await?.get(&id) != Some(&link.record) {
        return Ok(TransitionOutcome::Changed);
    }
    check_accepts(tiers, &link.record).await?;
    // From here on only a check may delete the remote object, whatever the outcome is.
    let stored_bytes = remote.stored_bytes;
    if !found.change(BodyChange::Release(remote)).await? {
        tracing::debug!(rare_path = "tier swap refused", "a version changed in its transition");
        return Ok(TransitionOutcome::Changed);
    }
    link.load.counters.moved.fetch_add(1, Relaxed);
    link.load.counters.moved_bytes.fetch_add(stored_bytes, Relaxed);
    Ok(TransitionOutcome::Moved)
}

async fn check_accepts(tiers: &Tiers, record: &TierRecord) -> Result<(), StoreError> {
    let why = match tiers.obstacle(record).await? {
        _ if record.phase != TierPhase::Open => "its data was recalled".to_owned(),
        Some(obstacle) => obstacle.to_owned(),
        None => tiers.with_state(record.id, |state| state.unsuitable.clone()).await?,
    };
    let refusal = || unavailable(format!("tier {} takes nothing: {why}", record.settings.name));
    if why.is_empty() { Ok(()) } else { Err(refusal()) }
}

async fn copy_with_retries(
    tiers: &Tiers,
    link: &TierLink,
    name: &VersionName,
    body: &dyn FoundBody,
) -> Result<RemoteBody, TierError> {
    let mut pauses = RETRY_PAUSES.into_iter();
    loop {
        match Box::pin(copy(tiers, link, name, body)).await {
            Err(error @ (TierError::Failed(_) | TierError::Missing | TierError::Corrupt)) => {
                sleep(pauses.next().ok_or(error)?).await;
            }
            outcome => return outcome,
        }
    }
}

/// Stores a new remote object, and verifies it.
async fn copy(
    tiers: &Tiers,
    link: &TierLink,
    name: &VersionName,
    body: &dyn FoundBody,
) -> Result<RemoteBody, TierError> {
    let tier = &link.bucket;
    let id = tiers.draw_id();
    let bucket = body.state().bucket_id;
    let remote = RemoteBody {
        tier: link.record.settings.name.clone(),
        tier_id: link.record.id,
        nonce: id.nonce,
        moved_micros: id.micros,
        stored_bytes: body.state().local_bytes,
        restore_until_micros: 0,
        is_local: false,
        bucket_id: bucket.to_bytes().to_vec(),
    };
    let key = &tier.root.object_of(&remote);
    let label = &write_label(name, body.state(), &remote);
    let upload = TierUpload { tier, key, body, remote: &remote, label };
    let uploaded = upload.run(tiers.config.piece_bytes).await;
    if planted(Bug::TierFreesEarly) {
        return Ok(remote);
    }
    let verified = match uploaded {
        Ok(()) => {
            let size = framed_bytes(remote.stored_bytes) + label.len() as u64;
            let blocks = tier.verify(&remote);
            futures::try_join!(blocks, tier.label((bucket, id), size)).map(drop)
        }
        Err(error @ TierError::Unsuitable(_)) => Err(error),
        Err(error) => return Err(error),
    };
    if verified.is_err() {
        // No version can ever name this object. If the delete fails, a check finds it.
        let _ = tier.delete(key).await;
    }
    verified.map(|()| remote)
}

/// Shows in the tier's state whether transitions fail.
async fn note_write(
    tiers: &Tiers,
    link: &TierLink,
    outcome: Result<RemoteBody, TierError>,
) -> Result<RemoteBody, StoreError> {
    let id = link.record.id;
    let now = tiers.now_micros();
    let text = outcome.as_ref().err().map(ToString::to_string).unwrap_or_default();
    let outcome = outcome.map_err(|error| error.of_tier(&link.record.settings.name));
    let failure = outcome.as_ref().err().cloned();
    link.load.counters.failures.fetch_add(failure.is_some().into(), Relaxed);
    *link.load.failure.lock() = failure.map(|it| (tiers.config.clock.boottime_micros(), it));
    let is_known = |state: &TierState| {
        let is_recent = now.abs_diff(state.write_error_micros) < tiers.days_micros(1) / 24;
        state.write_error.is_empty() == text.is_empty() && (text.is_empty() || is_recent)
    };
    if tiers.with_state(id, is_known).await == Ok(false) {
        let note = |state: &mut TierState| {
            state.write_error.clone_from(&text);
            state.write_error_micros = now;
        };
        // The next transition tries again.
        let _ = tiers.edit_state(id, &note).await;
    }
    outcome
}
