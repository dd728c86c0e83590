//! The client's side of uploads. Their frames are encoded by hand, so that blocks are not copied.
//!
//! A *target* is a drive of the peer that receives one shard. *Joined* blocks are those of several
//! targets in one message.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use holdfast_drive_api::{DriveError, UploadHandle, UploadTarget, node::ShardUpload};
use holdfast_macros::dyn_async;
use holdfast_proto::v1;
use holdfast_types::{DriveId, ErrorClass, limits};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::{Status, body::Body, transport::Channel};

use crate::{
    settings::{JOINED_BYTES_MAX, MESSAGE_BYTES_MAX, MESSAGES_IN_FLIGHT, STREAM_IDLE},
    wire::{
        self,
        fault::CallFault,
        frame::{MessageReader, OutgoingFrame, QueueBody, message_frame, upload_head},
    },
};

use super::{
    broken_stream,
    session::{ClientSession, StreamPermit},
    signer::{accepted, end_of, signed},
    stream_error,
};

/// The method of an upload.
pub(crate) const UPLOAD_PATH: &str = "/holdfast.fabric.v1.Bulk/Upload";

struct RemoteUpload {
    url: String,
    targets: Vec<UploadTarget>,
    queue: mpsc::Sender<OutgoingFrame>,
    answer: MessageReader<Body>,
    /// The error that ended the stream early. Later attempts to send blocks return this error.
    ended: Option<DriveError>,
    /// A single permit, which joined blocks hold until they are written to the socket. Without the
    /// permit, HTTP/2 would queue several such messages, whose memory no limit would account for.
    joined_permits: Arc<Semaphore>,
    _stream_permit: StreamPermit,
}

/// The blocks of several shards in one buffer. The permit is released when the transport drops the
/// buffer.
struct JoinedBlocks {
    blocks: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for JoinedBlocks {
    fn as_ref(&self) -> &[u8] {
        &self.blocks
    }
}

/// Opens an upload. Returns when the node has accepted it.
///
/// # Errors
/// The node's refusal, or why it is unreachable.
pub async fn upload(
    url: &str,
    session: &ClientSession,
    targets: &[UploadTarget],
) -> Result<Box<dyn ShardUpload>, CallFault> {
    let open = v1::UploadMessage { open: Some(wire::open_upload(targets)), ..Default::default() };
    let first = message_frame(&open);
    let (queue, outgoing) = mpsc::channel(MESSAGES_IN_FLIGHT);
    queue
        .try_send(OutgoingFrame::Message(first.clone(), Bytes::new()))
        .expect("a new queue has space for the first message");
    let (channel, place) = session.bulk();
    let (signer, body) = (&session.signer, Body::new(QueueBody::new(outgoing)));
    let request = signed(signer, signer.stamp(), UPLOAD_PATH, &first[5..], body);
    let answer = open_stream(channel, request, session).await?;
    let (url, targets) = (url.to_owned(), targets.to_vec());
    Ok(Box::new(RemoteUpload {
        url,
        targets,
        queue,
        answer,
        ended: None,
        joined_permits: Arc::new(Semaphore::new(1)),
        _stream_permit: place,
    }))
}

/// Sends a request whose response is a stream. A refusal in the response's headers is an error.
async fn open_stream(
    channel: Channel,
    request: http::Request<Body>,
    session: &ClientSession,
) -> Result<MessageReader<Body>, CallFault> {
    let asked = tokio::time::timeout(STREAM_IDLE, accepted(channel, request));
    let accepted = tokio::select! {
        accepted = asked => accepted,
        () = session.over() => return Err(CallFault::Lost("the connection was lost".to_owned())),
    };
    match accepted {
        Ok(Ok(messages)) => Ok(messages),
        Ok(Err(status)) => {
            let fault = CallFault::of(&status);
            if !matches!(fault, CallFault::Refused(_)) {
                session.give_up();
            }
            Err(fault)
        }
        Err(_) => Err(CallFault::Lost(format!("no response within {STREAM_IDLE:?}"))),
    }
}

#[dyn_async]
impl ShardUpload for RemoteUpload {
    async fn send(&mut self, target: usize, blocks: Bytes) -> Result<(), DriveError> {
        assert!(target < self.targets.len(), "target {target} of {}", self.targets.len());
        if let Some(error) = &self.ended {
            return Err(error.clone());
        }
        let block_bytes = self.targets[target].geometry.block_bytes.max(1) as usize;
        let step = (limits::CHUNK_BYTES / block_bytes).max(1) * block_bytes;
        let mut rest = blocks;
        while !rest.is_empty() {
            let piece = rest.split_to(step.min(rest.len()));
            let head = upload_head(target..target + 1, piece.len());
            self.push(OutgoingFrame::Message(head, piece)).await?;
        }
        Ok(())
    }

    fn joined_targets_max(&self) -> usize {
        let fitting =
            |one: &UploadTarget| JOINED_BYTES_MAX / one.geometry.block_bytes.max(1) as usize;
        self.targets.first().map_or(1, fitting).max(1)
    }

    async fn send_joined(
        &mut self,
        targets: Range<usize>,
        blocks: Bytes,
    ) -> Result<(), DriveError> {
        if targets.len() == 1 {
            return self.send(targets.start, blocks).await;
        }
        assert!(targets.end <= self.targets.len() && blocks.len().is_multiple_of(targets.len()));
        if let Some(error) = &self.ended {
            return Err(error.clone());
        }
        let turn = self.wait_for_turn().await?;
        let head = upload_head(targets, blocks.len());
        let blocks = Bytes::from_owner(JoinedBlocks { blocks, _permit: turn });
        self.push(OutgoingFrame::Message(head, blocks)).await
    }

    async fn closed(&mut self) -> DriveError {
        self.queue.closed().await;
        self.why_closed().await
    }

    async fn finish(mut self: Box<Self>) -> Vec<Result<UploadHandle, DriveError>> {
        let last = message_frame(&v1::UploadMessage { finish: true, ..Default::default() });
        if let Err(error) = self.push(OutgoingFrame::Message(last, Bytes::new())).await {
            return self.all(&error);
        }
        // This can fail, because a fast node may already have replied and closed the stream.
        let _ = tokio::time::timeout(STREAM_IDLE, self.queue.send(OutgoingFrame::End(None))).await;
        let results = self.results().await;
        results.unwrap_or_else(|error| self.all(&error))
    }
}

impl RemoteUpload {
    /// Queues a frame. If the node has ended the stream, the error has the node's reason.
    async fn push(&mut self, outgoing: OutgoingFrame) -> Result<(), DriveError> {
        let sent = tokio::time::timeout(STREAM_IDLE, self.queue.send(outgoing)).await;
        let error = match sent {
            Ok(Ok(())) => return Ok(()),
            Err(_) => self.late(),
            Ok(Err(_)) => self.why_closed().await,
        };
        self.ended = Some(error.clone());
        Err(error)
    }

    /// Waits until the socket has taken the previous joined blocks.
    async fn wait_for_turn(&mut self) -> Result<OwnedSemaphorePermit, DriveError> {
        let turn = self.joined_permits.clone();
        let waited = tokio::select! {
            biased;
            turn = tokio::time::timeout(STREAM_IDLE, turn.acquire_owned()) => turn.map(Result::ok),
            () = self.queue.closed() => Ok(None),
        };
        let error = match waited {
            Ok(Some(turn)) => return Ok(turn),
            Ok(None) => self.why_closed().await,
            Err(_) => self.late(),
        };
        self.ended = Some(error.clone());
        Err(error)
    }

    async fn why_closed(&mut self) -> DriveError {
        let error = self.results().await.err();
        error.unwrap_or_else(|| broken_stream(&self.url, DriveId::NIL, "the node closed it early"))
    }

    /// Waits for the node's reply. No bytes arrive while its drives sync, so [`STREAM_IDLE`] limits
    /// the whole wait.
    async fn results(&mut self) -> Result<Vec<Result<UploadHandle, DriveError>>, DriveError> {
        let failed = |status: &Status| stream_error(&self.url, status, DriveId::NIL);
        match self.answer.next(MESSAGE_BYTES_MAX).await {
            Ok(Some(message)) => match v1::UploadReply::decode(message) {
                Ok(reply) => self.read(reply),
                Err(_) => Err(broken_stream(&self.url, DriveId::NIL, "its response is malformed")),
            },
            Ok(None) => Err(failed(&end_of(self.answer.trailers()))),
            Err(status) => Err(failed(&status)),
        }
    }

    fn late(&self) -> DriveError {
        let why = format!("stream to {}: no progress within {STREAM_IDLE:?}", self.url);
        DriveError::failed(DriveId::NIL, ErrorClass::TimedOut, why)
    }

    fn read(
        &self,
        reply: v1::UploadReply,
    ) -> Result<Vec<Result<UploadHandle, DriveError>>, DriveError> {
        let results: Result<Vec<_>, _> =
            reply.results.into_iter().map(wire::read_upload_result).collect();
        match results {
            Ok(results) if results.len() == self.targets.len() => Ok(results),
            _ => Err(broken_stream(&self.url, DriveId::NIL, "its response is malformed")),
        }
    }

    /// The same error for every target. An error that names no drive gets the target's drive.
    fn all(&self, error: &DriveError) -> Vec<Result<UploadHandle, DriveError>> {
        let of = |target: &UploadTarget| match error.clone() {
            DriveError::Failed { drive: DriveId::NIL, class, message } => {
                Err(DriveError::Failed { drive: target.drive, class, message })
            }
            named => Err(named),
        };
        self.targets.iter().map(of).collect()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{
        BucketId, BucketStamp, Geometry, OperationId, RegisterKey, SetEpoch, SetIndex, ShardIndex,
    };

    use super::*;
    use holdfast_drive_api::Scope;
    use http_body_util::Full;

    /// A node's reply counts even if it arrives before the end of the stream was sent. Otherwise
    /// the node would count as down, and its shard as not stored.
    #[tokio::test]
    async fn an_answer_may_come_before_the_stream_ends() {
        let target = UploadTarget {
            drive: DriveId(1),
            scope: Scope {
                bucket: BucketStamp::REGISTRY,
                set: SetIndex(0),
                set_epoch: SetEpoch(0),
                ahead_of_clock: false,
            },
            key: RegisterKey::object(BucketId(1), vec![b'k']),
            operation: OperationId(1),
            shard: ShardIndex(0),
            geometry: Geometry::new(1, 1, 1),
        };
        let done = Ok(UploadHandle { open: 1, upload: 2 });
        let reply = v1::UploadReply { results: vec![wire::upload_result(&done)] };
        let (queue, mut outgoing) = mpsc::channel(MESSAGES_IN_FLIGHT);
        let upload = Box::new(RemoteUpload {
            url: "http://n1:9000".to_owned(),
            targets: vec![target],
            queue,
            answer: MessageReader::new(Body::new(Full::new(message_frame(&reply)))),
            ended: None,
            joined_permits: Arc::new(Semaphore::new(1)),
            _stream_permit: StreamPermit::default(),
        });
        let node = async move {
            assert!(matches!(outgoing.recv().await, Some(OutgoingFrame::Message(..))));
        };
        let (results, ()) = tokio::join!(upload.finish(), node);
        assert_eq!(results, [done]);
    }
}
