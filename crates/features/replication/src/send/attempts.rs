//! One delivery of a change: its locks and limits, a few attempts, and the version's status.

use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use holdfast_engine_api::replication::{ChangeKind, ChangeQueue, ReplicationStatus};
use holdfast_services::destinations::DestinationKind;
use http::Method;

use super::{
    error::{SendError, SendResult},
    holdfast, minio, mirror,
    transfer::{Arrival, ChangeTransfer, SourceState},
    upload,
};
use crate::refused_keys::{misreads_key, refuses_key};

/// The most attempts in one delivery, with no pause between them. If all fail, the feed retries the
/// change later.
const ATTEMPTS_MAX: usize = 4;

pub(super) async fn deliver(mut transfer: ChangeTransfer<'_>) -> SendResult<Arrival> {
    let destination = transfer.destination;
    let is_large = transfer.queue == ChangeQueue::Large;
    let is_ordered = matches!(destination.kind, DestinationKind::Holdfast | DestinationKind::Site);
    let _key = match is_large || !is_ordered {
        true => Some(transfer.link.lock_key(transfer.name()).await?),
        false => None,
    };
    if is_large {
        upload::load(&transfer).boxed().await?;
    }
    let outcome = attempt_repeatedly(&mut transfer).await;
    if is_large || transfer.progress.get_mut().upload.is_some() {
        let is_wanted = transfer.context.registry.get(&destination.id).is_some();
        let will_retry =
            !matches!(outcome, Ok(_) | Err(SendError::Gone | SendError::LockConflict(_)));
        upload::close(&transfer, is_large && is_wanted && will_retry).boxed().await;
    }
    let status = match &outcome {
        Ok(_) => ReplicationStatus::Completed,
        Err(SendError::TooLarge | SendError::Gone) => return outcome,
        Err(error) if error.is_race() || error.affects_all_keys(destination.kind) => {
            return outcome;
        }
        Err(_) => ReplicationStatus::Failed,
    };
    let has_status = matches!(destination.kind, DestinationKind::Holdfast | DestinationKind::Minio);
    let Some(meta) = transfer.progress.into_inner().meta.filter(|_| has_status) else {
        return outcome;
    };
    let store = &transfer.context.store;
    let stored =
        store.set_replication_status(transfer.change, &destination.id, &meta, status).await;
    let arrival = outcome?;
    stored?;
    Ok(arrival)
}

async fn attempt_repeatedly(transfer: &mut ChangeTransfer<'_>) -> SendResult<Arrival> {
    let link = transfer.link;
    let change = transfer.change;
    let is_small = transfer.queue == ChangeQueue::Small;
    let has_body = matches!(change.kind, ChangeKind::Written | ChangeKind::Repair);
    if is_small && has_body && change.gone_micros == 0 && change.size <= link.small_body_bytes_max()
    {
        transfer.admitted_bytes = change.size;
    }
    // Allow one retry for a pooled connection that the server has closed, and one for each of the
    // other endpoints.
    let mut retries = transfer.destination.endpoints.len();
    let mut attempts = 0;
    loop {
        let _permit = if is_small { Some(link.admit(transfer.admitted_bytes).await) } else { None };
        attempts += 1;
        match attempt(transfer).await {
            outcome if attempts == ATTEMPTS_MAX => return outcome,
            Err(SendError::NotAdmitted(bytes)) => transfer.admitted_bytes = bytes,
            Err(SendError::Outdated) => {}
            Err(SendError::Call(error)) if error.is_transient() && retries > 0 => retries -= 1,
            outcome => return outcome,
        }
    }
}

fn attempt<'a>(transfer: &'a ChangeTransfer<'_>) -> BoxFuture<'a, SendResult<Arrival>> {
    transfer.progress.lock().meta = None;
    match transfer.destination.kind {
        _ if transfer.is_spare() => send_spare(transfer).map_ok(|()| Arrival::Current).boxed(),
        DestinationKind::Holdfast | DestinationKind::Site => {
            holdfast::send(transfer).map_ok(|()| Arrival::Current).boxed()
        }
        DestinationKind::Minio => unless_refused(transfer, minio::send(transfer).boxed()).boxed(),
        DestinationKind::Mirror => unless_refused(transfer, mirror::send(transfer).boxed()).boxed(),
    }
}

async fn send_spare(transfer: &ChangeTransfer<'_>) -> SendResult<()> {
    let read_micros = transfer.now_micros();
    let state = transfer.read_for_spare().await?;
    match transfer.destination.kind {
        DestinationKind::Mirror => mirror::send_spare(transfer, &state).boxed().await,
        _ => holdfast::send_state(transfer, &state, read_micros).boxed().await,
    }
}

/// Runs `sending`, unless the destination would misread the key. If the destination cannot store
/// the key, the result is [`SendError::UnstorableKey`] as long as the source has a version to send.
async fn unless_refused(
    transfer: &ChangeTransfer<'_>,
    sending: BoxFuture<'_, SendResult<Arrival>>,
) -> SendResult<Arrival> {
    let ChangeTransfer { client, destination, change, .. } = transfer;
    let is_misread = misreads_key(client, destination, &String::from_utf8_lossy(&change.key)).await;
    if is_misread.is_err() {
        // Report a deleted version as `SendError::Gone` instead, so that it does not hold back
        // deletes.
        transfer.read_for_sending().await?;
    }
    if !is_misread? {
        let outcome = sending.await;
        let is_bad_request = outcome.as_ref().is_err_and(|error| error.status() == Some(400));
        if !(is_bad_request && refuses_key(client, transfer.key_call(Method::GET)).await?) {
            return outcome;
        }
    }
    let keeps_markers = destination.kind != DestinationKind::Mirror;
    match transfer.read_for_sending().await? {
        SourceState::Present(state) if keeps_markers || !state.is_delete_marker => {
            transfer.note_sending(&state.meta)?;
            Err(SendError::UnstorableKey)
        }
        _ => Ok(Arrival::Current),
    }
}
