//! The server's side of uploads.

use bytes::{Buf, Bytes};
use holdfast_drive_api::node::ShardUpload;
use holdfast_proto::v1;
use holdfast_types::ErrorClass;
use http_body::Body as HttpBody;
use prost::Message;
use tokio::sync::mpsc;
use tonic::{Status, body::Body};
use tracing::Instrument;

use crate::{
    settings::{MESSAGE_BYTES_MAX, MESSAGES_IN_FLIGHT, UPLOAD_SILENCE},
    wire::{
        self,
        fault::{malformed, refusal, status_of},
        frame::{
            MessageReader, OutgoingFrame, QueueBody, message_frame, read_upload_message, trailers,
        },
    },
};

use super::host::Host;

/// Receives the shards of an upload. The response's headers are sent at once, which tells the
/// sender that the upload was admitted.
pub(crate) async fn upload<B>(
    host: &Host,
    first: &Bytes,
    messages: MessageReader<B>,
) -> Result<http::Response<Body>, Status>
where
    B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let permit = host.admit_upload()?;
    let open = read::<v1::UploadMessage>(first.clone())?.open;
    let open = open.ok_or_else(|| refusal(ErrorClass::Invalid, "an upload without targets"))?;
    let targets = wire::read_open_upload(&open).map_err(|error| malformed(&error))?;
    let count = targets.len();
    let upload = host.node()?.upload(targets).await.map_err(|error| status_of(&error))?;
    let (queue, outgoing) = mpsc::channel(MESSAGES_IN_FLIGHT);
    let mut draining = host.draining();
    let taking = async move {
        // A node that is shutting down serves no Accept, so the sender has to continue without this
        // node anyway.
        let drained = async { draining.wait_for(|draining| *draining).await.is_ok() };
        let reply = tokio::select! {
            reply = take(upload, count, messages) => reply,
            true = drained => Err(refusal(ErrorClass::Unavailable, "the node is shutting down")),
        };
        drop(permit);
        let status = match reply {
            Ok(reply) => {
                let reply = message_frame(&reply);
                let _ = queue.send(OutgoingFrame::Message(reply, Bytes::new())).await;
                Status::ok("")
            }
            Err(status) => status,
        };
        // This fails only if the peer has disconnected.
        let _ = queue.send(OutgoingFrame::End(Some(trailers(&status)))).await;
    };
    tokio::spawn(taking.in_current_span());
    Ok(grpc_response(Body::new(QueueBody::new(outgoing))))
}

/// Passes the blocks to an upload until it is finished. Dropping an upload leaves nothing behind.
async fn take<B>(
    mut upload: Box<dyn ShardUpload>,
    targets: usize,
    mut messages: MessageReader<B>,
) -> Result<v1::UploadReply, Status>
where
    B: HttpBody<Data = Bytes> + Send + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    loop {
        let Some(message) = messages.next_after(MESSAGE_BYTES_MAX, UPLOAD_SILENCE).await? else {
            return Err(refusal(ErrorClass::Invalid, "the upload ended before it was finished"));
        };
        let (message, mut blocks) = read_upload_message(message)?;
        if message.finish {
            let results = upload.finish().await;
            let results = results.iter().map(wire::upload_result).collect();
            return Ok(v1::UploadReply { results });
        }
        let first = message.target as usize;
        let count = message.more_targets as usize + 1;
        if first + count > targets || !blocks.remaining().is_multiple_of(count) {
            return Err(refusal(
                ErrorClass::Invalid,
                "an upload's message does not fit its targets",
            ));
        }
        let length = blocks.remaining() / count;
        for target in first..first + count {
            for piece in blocks.split_to(length).into_pieces() {
                upload.send(target, piece).await.map_err(|error| status_of(&error))?;
            }
        }
    }
}

fn read<M: Message + Default>(message: impl Buf) -> Result<M, Status> {
    let wrong = |error| refusal(ErrorClass::Invalid, format!("decode message: {error}"));
    M::decode(message).map_err(wrong)
}

/// A gRPC response with this body.
pub(crate) fn grpc_response(body: Body) -> http::Response<Body> {
    let mut response = http::Response::new(body);
    let grpc = http::HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(http::header::CONTENT_TYPE, grpc);
    response
}
