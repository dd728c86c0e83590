//! Multipart uploads to a destination, which any node can resume.
//!
//! For a large body, the upload's ID is saved at the source once the transfer has taken a second,
//! or when it fails and will be retried. A quick transfer avoids that write.

use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use holdfast_engine_api::replication::{ChangeQueue, LocalVersion};
use holdfast_remote::s3::{MultipartUpload, ReceivedParts, S3Call, UploadedPart};
use holdfast_services::destinations::DestinationKind;
use holdfast_types::replica;

use super::{
    body,
    error::SendResult,
    headers,
    parts::{PlannedPart, is_split_again, plan, upload_checksum},
    saved_uploads::DestinationUpload,
    transfer::ChangeTransfer,
};

/// Parts of one object that are in flight, unless the link is slow or has a bandwidth limit.
const PARTS_AT_ONCE: usize = 4;

const SAVED_AFTER: Duration = Duration::from_secs(1);

/// An upload that was just created or resumed.
pub(super) struct StartedUpload {
    pub(super) id: String,
    parts: Vec<PlannedPart>,
    received: ReceivedParts,
}

/// An upload that has all its parts.
pub(super) struct FilledUpload {
    id: String,
    parts: Vec<UploadedPart>,
}

/// Finds the upload that an earlier transfer has left.
pub(super) async fn load(transfer: &ChangeTransfer<'_>) -> SendResult<()> {
    let saved = transfer.context.uploads.get(&transfer.name()).await?;
    let mut progress = transfer.progress.lock();
    progress.upload.clone_from(&saved);
    progress.saved = saved;
    Ok(())
}

/// Ends a transfer. An upload that is still open is saved if `will_resume`, and else aborted.
pub(super) async fn close(transfer: &ChangeTransfer<'_>, will_resume: bool) {
    if !(will_resume && save(transfer).await) {
        abort(transfer).await;
        save(transfer).await;
    }
}

/// Resumes the upload of a version, or else begins one with `create`.
pub(super) async fn start(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
    mut create: S3Call,
) -> SendResult<StartedUpload> {
    let meta = transfer.reread(state).await?;
    let kind = transfer.destination.kind;
    let resumed = Box::pin(resume(transfer, state)).await?;
    let mut parts = plan(&meta, kind, transfer.link.is_narrow() || resumed.is_some());
    let (id, received) = match (resumed, upload_checksum(&meta, kind)) {
        (Some(resumed), _) => resumed,
        (None, checksum) => {
            if let Some(checksum) = checksum {
                let scope = if checksum.composite { "COMPOSITE" } else { "FULL_OBJECT" };
                create = create
                    .header("x-amz-checksum-algorithm", &checksum.algorithm)
                    .header("x-amz-checksum-type", scope);
            }
            (begin(transfer, state, create).await?, ReceivedParts::new())
        }
    };
    if received.get(&1).is_some_and(|(size, _)| *size == meta.size) {
        parts = plan(&meta, kind, false);
    }
    Ok(StartedUpload { id, parts, received })
}

/// Sends the parts that the destination lacks.
pub(super) async fn fill(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
    StartedUpload { id, parts, received }: StartedUpload,
) -> SendResult<FilledUpload> {
    let (finished, has_finished) = tokio::sync::oneshot::channel::<()>();
    let sending = async {
        let _finished = finished;
        let send = |part| send_part(transfer, state, &id, part, &received).boxed();
        let at_once = if transfer.link.is_narrow() { 1 } else { PARTS_AT_ONCE };
        stream::iter(parts).map(send).buffered(at_once).boxed().try_collect::<Vec<_>>().await
    };
    let saving = async {
        if transfer.queue == ChangeQueue::Large
            && tokio::time::timeout(SAVED_AFTER, has_finished).await.is_err()
        {
            save(transfer).await;
        }
    };
    let (sent, ()) = futures::join!(sending, saving);
    Ok(FilledUpload { parts: sent?, id })
}

impl FilledUpload {
    pub(super) async fn complete(
        self,
        transfer: &ChangeTransfer<'_>,
        call: S3Call,
    ) -> SendResult<()> {
        match transfer.upload(&self.id).complete(call, &self.parts).await {
            Ok(_) => {
                transfer.progress.lock().upload = None;
                Ok(())
            }
            Err(error) => {
                if ["InvalidPart", "BadDigest"].iter().any(|code| error.has_code(code)) {
                    abort(transfer).await;
                }
                Err(error.into())
            }
        }
    }
}

async fn begin(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
    create: S3Call,
) -> SendResult<String> {
    let (id, _) = MultipartUpload::create(transfer, create).await?;
    tracing::debug!(rare_path = "large transfer", "a version is sent in parts");
    transfer.progress.lock().upload = Some(DestinationUpload {
        destination: transfer.destination.id.clone(),
        id: id.clone(),
        order: saved_order(transfer, state),
        created_micros: transfer.now_micros(),
    });
    Ok(id)
}

/// Identifies the bytes in an upload's parts. The previous release always keeps a multipart
/// object's original parts. For an object that this release splits differently, the bits of the
/// version's order are inverted, so that neither release resumes the other's upload.
fn saved_order(transfer: &ChangeTransfer<'_>, state: &LocalVersion) -> u64 {
    let order = state.order.0;
    if is_split_again(&state.meta, transfer.destination.kind) { !order } else { order }
}

/// The open upload for this version, and its parts.
async fn resume(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
) -> SendResult<Option<(String, ReceivedParts)>> {
    let open = transfer.progress.lock().upload.clone();
    if let Some(upload) = open.filter(|upload| upload.order == saved_order(transfer, state)) {
        match transfer.upload(&upload.id).list_parts().await {
            Ok(parts) => {
                tracing::debug!(rare_path = "resumed transfer", "an upload is resumed");
                return Ok(Some((upload.id, parts)));
            }
            // Without ListParts, starting over is better than never finishing.
            Err(error)
                if ["NoSuchUpload", "NoSuchKey", "AccessDenied", "NotImplemented"]
                    .iter()
                    .any(|code| error.has_code(code)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    abort(transfer).await;
    Ok(None)
}

/// Sends a part unless it is there.
async fn send_part(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
    id: &str,
    part: PlannedPart,
    received: &ReceivedParts,
) -> SendResult<UploadedPart> {
    let PlannedPart { number, range, md5, checksum } = part;
    let etag = match received.get(&number) {
        Some((size, etag)) if *size == range.end - range.start => etag.clone(),
        _ => {
            let call = transfer.upload(id).part_call(number);
            let mut call = call.headers(headers::checksum(checksum.as_ref()));
            if transfer.destination.kind != DestinationKind::Mirror {
                call = call.header(replica::REQUEST, "true");
            }
            body::put_range(transfer, call, state, range, md5).await?
        }
    };
    Ok(UploadedPart { number, etag, checksum: checksum.map(|sum| (sum.algorithm, sum.value)) })
}

/// Makes the saved entry equal to the open upload, and returns whether it is.
async fn save(transfer: &ChangeTransfer<'_>) -> bool {
    let open = transfer.progress.lock().upload.clone();
    if transfer.progress.lock().saved == open {
        return true;
    }
    let outcome = Box::pin(transfer.context.uploads.set(&transfer.name(), open.as_ref())).await;
    match &outcome {
        Ok(()) => transfer.progress.lock().saved = open,
        Err(error) => tracing::debug!(%error, "cannot save the ID of an upload"),
    }
    outcome.is_ok()
}

async fn abort(transfer: &ChangeTransfer<'_>) {
    let Some(upload) = transfer.progress.lock().upload.take() else { return };
    if let Err(error) = transfer.upload(&upload.id).abort().await {
        tracing::debug!(%error, "cannot abort an upload at the destination");
    }
}
