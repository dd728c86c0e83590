//! Brings the body of a version back to the drives, for some days or for good.
//!
//! ```text
//! on the drives --transition--> in the tier --request--> restoring --last piece--> restored
//!       ^                            ^-------------------- expiry --------------------|
//!       '------------------------------------ recall ---------------------------------'
//! ```
//!
//! The state is in the version's record, so the daily check finishes what a dead node has begun.

use std::{future::ready, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::ByteStream,
    remote_body::{BodyChange, FoundBody, RemoteBody, VersionName},
};
use holdfast_jobs::retry_outages;
use holdfast_remote::s3::part_bytes;
use holdfast_services::tiers::RestoreOutcome;
use holdfast_types::view::TierLossView;

use crate::{
    error::TierError,
    format::{BLOCK_BYTES, RemoteId},
    names::parse_key,
    tiers::{TierLink, Tiers},
};

/// The most attempts at one step while other writes change the version.
const CONFLICTS_MAX: u32 = 8;

/// The most restores that wait in a node's memory. Further ones wait for the next check.
const WAITING_MAX: usize = 100_000;

/// How often a restore looks whether a backup has ended.
const BACKUP_POLL: Duration = Duration::from_secs(2);

/// For how long a body comes back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReturnKind {
    /// For as long as a client has asked.
    Restore,
    /// For good.
    Recall,
}

/// A version and where its body is, if that is the remote object `id`.
pub(crate) async fn find_moved(
    tiers: &Tiers,
    name: &VersionName,
    id: RemoteId,
) -> Result<Option<(Box<dyn FoundBody>, RemoteBody)>, StoreError> {
    Ok(tiers.config.exchange.find(name).await?.and_then(|found| {
        let remote = found.state().meta.remote.clone()?;
        (RemoteId::of(&remote) == id).then_some((found, *remote))
    }))
}

/// The version that a report names, if its only copy is still the reported remote object.
pub(crate) async fn find_reported(
    tiers: &Tiers,
    report: &TierLossView,
) -> Result<Option<(VersionName, RemoteBody)>, StoreError> {
    let (Some((id, _)), Ok(version)) = (parse_key(&report.remote_key), report.version.parse())
    else {
        return Ok(None);
    };
    let key = report.key.clone().into();
    let name = VersionName { bucket: report.bucket.clone(), key, version };
    let found = find_moved(tiers, &name, id).await?;
    Ok(found.map(|(_, remote)| (name, remote)).filter(|(_, remote)| !remote.is_local))
}

pub(crate) async fn request_restore(
    tiers: &Tiers,
    name: &VersionName,
    days: u32,
) -> Result<RestoreOutcome, StoreError> {
    // S3 rounds the expiry up to the next midnight.
    let end = tiers.now_micros().saturating_add(tiers.days_micros(days));
    let until = end.checked_next_multiple_of(tiers.days_micros(1)).unwrap_or(end);
    for _ in 0..CONFLICTS_MAX {
        let found = tiers.config.exchange.find(name).await?.ok_or(StoreError::NoSuchVersion)?;
        let Some(old) = found.state().meta.remote.as_deref() else {
            return Ok(RestoreOutcome::NotMoved);
        };
        let wanted = RemoteBody { restore_until_micros: until, ..old.clone() };
        if !old.is_restoring() && !found.change(BodyChange::Record(Some(wanted))).await? {
            continue;
        }
        if old.is_local {
            return Ok(RestoreOutcome::Extended);
        }
        // A repeated request also resumes the restore of a node that has died.
        restore_soon(tiers, tiers.holding(old).await?, name.clone(), RemoteId::of(old));
        let is_new = !old.is_restoring();
        return Ok(if is_new { RestoreOutcome::Started } else { RestoreOutcome::InProgress });
    }
    Err(contended())
}

fn restore_soon(tiers: &Tiers, link: Arc<TierLink>, name: VersionName, id: RemoteId) {
    let mut restoring = tiers.restoring.lock();
    let is_new = restoring.len() < WAITING_MAX && restoring.insert(id);
    let Some(tiers) = tiers.me.upgrade().filter(|_| is_new) else { return };
    tokio::spawn(async move {
        let restore = || bring_back(&tiers, &link, (&name, id), ReturnKind::Restore);
        if let Err(error) = retry_outages(restore).await {
            tracing::warn!(?name, %error, "a restore waits for the next check of its tier");
        }
        tiers.restoring.lock().remove(&id);
    });
}

/// Stores the rest of the remote object `id` on the drives, if the version still has it.
pub(crate) async fn bring_back(
    tiers: &Tiers,
    link: &Arc<TierLink>,
    (name, id): (&VersionName, RemoteId),
    kind: ReturnKind,
) -> Result<(), StoreError> {
    let _slot = link.load.transfers.acquire().await;
    let mut conflicts = 0;
    while conflicts < CONFLICTS_MAX {
        while tiers.condition().await?.is_backing_up {
            tokio::time::sleep(BACKUP_POLL).await;
        }
        let Some((found, remote)) = find_moved(tiers, name, id).await? else { return Ok(()) };
        if kind == ReturnKind::Restore && !remote.is_restoring() {
            return Ok(());
        }
        let start = found.state().local_bytes;
        let piece = part_bytes(remote.stored_bytes, tiers.config.piece_bytes);
        let end = remote.stored_bytes.min(start + piece.next_multiple_of(BLOCK_BYTES));
        let is_last = end == remote.stored_bytes;
        let change = if remote.is_local {
            BodyChange::Record(None)
        } else {
            let bytes = Box::pin(tiers.read(link, (name, &remote), start..end)).await?;
            let bytes = bytes.chain(failing_in_backup(tiers)).boxed();
            // With an expiry in the past, a check frees the pieces of an interrupted recall.
            let restore_until_micros = remote.restore_until_micros.max(1);
            let remote = RemoteBody { restore_until_micros, ..remote.clone() };
            BodyChange::Append { remote, bytes, length: end - start }
        };
        if !found.change(change).await? {
            conflicts += 1;
            continue;
        }
        conflicts = 0;
        if kind == ReturnKind::Restore && is_last {
            announce(tiers, "s3:ObjectRestore:Completed", name, &found.state().meta).await;
        }
    }
    Err(contended())
}

/// No bytes, but an error if a backup has begun meanwhile, which the piece would spoil.
fn failing_in_backup(tiers: &Tiers) -> ByteStream {
    let tiers = tiers.me.upgrade();
    let check = async move {
        let is_backing_up = tiers?.condition().await.is_ok_and(|it| it.is_backing_up);
        let message = "a backup is in progress".to_owned();
        is_backing_up.then_some(Err(StoreError::Overloaded { message }))
    };
    stream::once(check).filter_map(ready).boxed()
}

/// Frees a restored copy that has expired. If the tier has lost the object meanwhile, the copy
/// stays as the version's body (INV-TIER-1).
pub(crate) async fn expire_copy(
    tiers: &Tiers,
    link: &TierLink,
    (name, id): (&VersionName, RemoteId),
) -> Result<(), TierError> {
    let Some((found, remote)) = find_moved(tiers, name, id).await? else { return Ok(()) };
    if !(1..=tiers.now_micros()).contains(&remote.restore_until_micros) {
        return Ok(());
    }
    let verified = match remote.is_local {
        true => link.bucket.verify(&remote).await,
        false => Ok(()),
    };
    if tiers.obstacle(&link.record).await?.is_some() {
        return Ok(());
    }
    if verified.as_ref().is_err_and(TierError::is_loss) {
        tracing::warn!(?name, "a restored copy stays, because its tier has lost the object");
        return Ok(found.change(BodyChange::Record(None)).await.map(drop)?);
    }
    verified?;
    let released = BodyChange::Release(RemoteBody { restore_until_micros: 0, ..remote });
    if found.change(released).await? {
        tracing::debug!(rare_path = "tier copy expired", "freed a restored copy");
        announce(tiers, "s3:ObjectRestore:Delete", name, &found.state().meta).await;
    }
    Ok(())
}

async fn announce(tiers: &Tiers, event: &str, name: &VersionName, meta: &ObjectMeta) {
    if let Ok(settings) = tiers.store.known_settings(&name.bucket).await {
        tiers.notifier.announce_version(event, &settings, name, meta, Default::default);
    }
}

fn contended() -> StoreError {
    StoreError::Overloaded { message: "the version keeps changing during its restore".to_owned() }
}
