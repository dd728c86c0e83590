//! gRPC framing without the copies that prost makes. Blocks are sent from their own `Bytes`, and
//! received bytes stay in the pieces in which they arrived.
//!
//! ```text
//! compressed u8 = 0 | length u32 | message (protobuf)
//! ```

use std::{
    collections::VecDeque,
    ops::Range,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_proto::{status, v1};
use holdfast_types::ErrorClass;
use http::HeaderMap;
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use prost::{Message, encoding};
use tokio::sync::mpsc;
use tonic::Status;

use crate::settings::STREAM_IDLE;

/// Bytes of the header of a frame.
pub const HEADER_BYTES: usize = 5;

/// The number of the field `blocks` in an `UploadMessage`.
const UPLOAD_BLOCKS_FIELD: u32 = 4;

/// A small message as a frame.
#[must_use]
pub fn message_frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(HEADER_BYTES + length);
    put_header(&mut frame, length);
    message.encode(&mut frame).expect("a BytesMut grows");
    frame.freeze()
}

/// Encodes the *head* of a frame: everything before the payload of its last field. That field has
/// the number `field`, and its payload is `blocks` bytes long. `others` has the message's other
/// fields.
#[must_use]
fn blocks_head(others: &impl Message, field: u32, blocks: usize) -> Bytes {
    let key_and_length = encoding::key_len(field) + encoding::encoded_len_varint(blocks as u64);
    let length = others.encoded_len() + key_and_length;
    let mut frame = BytesMut::with_capacity(HEADER_BYTES + length);
    put_header(&mut frame, length + blocks);
    others.encode(&mut frame).expect("a BytesMut grows");
    encoding::encode_key(field, encoding::WireType::LengthDelimited, &mut frame);
    encoding::encode_varint(blocks as u64, &mut frame);
    frame.freeze()
}

/// The head of a reply's frame, after which `blocks` bytes of blocks must be sent. `reply` has the
/// other fields.
pub(crate) fn reply_head(reply: &v1::BlocksReply, blocks: usize) -> Bytes {
    blocks_head(reply, 4, blocks)
}

/// The head of a message of an upload, with `blocks` bytes for `targets`.
pub(crate) fn upload_head(targets: Range<usize>, blocks: usize) -> Bytes {
    let target = targets.start as u32;
    let more_targets = targets.len() as u32 - 1;
    let others = v1::UploadMessage { target, more_targets, ..Default::default() };
    blocks_head(&others, UPLOAD_BLOCKS_FIELD, blocks)
}

/// Decodes a message of an upload. Its blocks stay in the pieces in which they came.
///
/// # Errors
/// When the message is malformed.
pub fn read_upload_message(
    mut bytes: ReceivedPieces,
) -> Result<(v1::UploadMessage, ReceivedPieces), Status> {
    let wrong = |error: prost::DecodeError| malformed(&error.to_string());
    let mut message = v1::UploadMessage::default();
    let mut blocks = ReceivedPieces::default();
    while bytes.has_remaining() {
        let (field, wire_type) = encoding::decode_key(&mut bytes).map_err(wrong)?;
        if (field, wire_type) == (UPLOAD_BLOCKS_FIELD, encoding::WireType::LengthDelimited) {
            let length = encoding::decode_varint(&mut bytes).map_err(wrong)?;
            if length > bytes.remaining as u64 {
                return Err(malformed("the blocks are longer than their message"));
            }
            blocks = bytes.split_to(length as usize);
        } else {
            let context = encoding::DecodeContext::default();
            message.merge_field(field, wire_type, &mut bytes, context).map_err(wrong)?;
        }
    }
    Ok((message, blocks))
}

/// Begins a frame whose message has `length` bytes.
pub(crate) fn put_header(frame: &mut impl BufMut, length: usize) {
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).expect("messages are far below 4 GiB"));
}

/// An item in the queue of a `QueueBody`.
#[derive(Debug)]
pub enum OutgoingFrame {
    /// One frame in two pieces: its encoded start, and the block bytes that follow, if any.
    Message(Bytes, Bytes),
    /// The end of the stream. It has trailers if the stream is a response.
    End(Option<HeaderMap>),
}

/// A body that is fed by a queue. If the queue closes without [`OutgoingFrame::End`], the stream is
/// reset, so that the receiver never mistakes a truncated stream for a complete one.
#[derive(Debug)]
pub(crate) struct QueueBody {
    queue: mpsc::Receiver<OutgoingFrame>,
    payload: Option<Bytes>,
    ended: bool,
}

impl QueueBody {
    /// A body that `queue` feeds. The queue is bounded, so a slow peer slows its sender down. A
    /// tokio queue uses tokio's cooperative budget, so a busy body does not starve its connection.
    #[must_use]
    pub const fn new(queue: mpsc::Receiver<OutgoingFrame>) -> Self {
        Self { queue, payload: None, ended: false }
    }
}

impl Body for QueueBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(payload) = self.payload.take() {
            return Poll::Ready(Some(Ok(Frame::data(payload))));
        }
        if self.ended {
            return Poll::Ready(None);
        }
        match ready!(self.queue.poll_recv(cx)) {
            Some(OutgoingFrame::Message(head, payload)) => {
                self.payload = (!payload.is_empty()).then_some(payload);
                Poll::Ready(Some(Ok(Frame::data(head))))
            }
            Some(OutgoingFrame::End(trailers)) => {
                self.ended = true;
                Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))))
            }
            None => {
                self.ended = true;
                Poll::Ready(Some(Err(Status::cancelled("the sender canceled the stream"))))
            }
        }
    }
}

/// Received bytes in their original pieces.
#[derive(Debug, Default)]
pub struct ReceivedPieces {
    pieces: VecDeque<Bytes>,
    remaining: usize,
}

impl ReceivedPieces {
    fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.remaining += piece.len();
            self.pieces.push_back(piece);
        }
    }

    /// Removes and returns the first `len` bytes, which must be there.
    pub(crate) fn split_to(&mut self, len: usize) -> Self {
        assert!(len <= self.remaining, "the caller waited for {len} bytes");
        let mut front = Self::default();
        while front.remaining < len {
            let wanted = len - front.remaining;
            let mut piece = self.pieces.pop_front().expect("remaining counts the pieces' bytes");
            if piece.len() > wanted {
                let rest = piece.split_off(wanted);
                self.pieces.push_front(rest);
            }
            self.remaining -= piece.len();
            front.push(piece);
        }
        front
    }

    /// The pieces, in order.
    pub(crate) fn into_pieces(self) -> VecDeque<Bytes> {
        self.pieces
    }

    /// The bytes in one piece. They are copied only when they came in several.
    #[must_use]
    pub fn into_bytes(mut self) -> Bytes {
        let len = self.remaining;
        self.copy_to_bytes(len)
    }
}

impl Buf for ReceivedPieces {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&[], |piece| piece)
    }

    fn advance(&mut self, count: usize) {
        self.remaining = self.remaining.checked_sub(count).expect("`count` bytes remain");
        let mut left = count;
        while let Some(piece) = self.pieces.front_mut() {
            if left < piece.len() {
                return piece.advance(left);
            }
            left -= piece.len();
            self.pieces.pop_front();
        }
    }

    fn copy_to_bytes(&mut self, len: usize) -> Bytes {
        if let Some(piece) = self.pieces.front().filter(|piece| len <= piece.len()) {
            let bytes = piece.slice(..len);
            self.advance(len);
            return bytes;
        }
        let front = self.split_to(len);
        let mut whole = BytesMut::with_capacity(len);
        front.pieces.iter().for_each(|piece| whole.extend_from_slice(piece));
        whole.freeze()
    }
}

/// Reads the messages of a body.
pub struct MessageReader<B> {
    body: B,
    received: ReceivedPieces,
    /// The length of the message whose header has been read.
    expected: Option<usize>,
    trailers: Option<HeaderMap>,
}

impl<B> MessageReader<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    /// The messages of `body`.
    pub fn new(body: B) -> Self {
        Self { body, received: ReceivedPieces::default(), expected: None, trailers: None }
    }

    /// The next message, or `None` at the end. Each piece must arrive within `STREAM_IDLE`.
    ///
    /// # Errors
    /// A status without an error class if the stream failed, and one with a class if the peer
    /// violated the format.
    pub async fn next(&mut self, bytes_max: usize) -> Result<Option<ReceivedPieces>, Status> {
        self.next_within(bytes_max, Some(STREAM_IDLE)).await
    }

    /// As [`Self::next`], for a stream that may be silent for `silence` between messages.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub(crate) async fn next_after(
        &mut self,
        bytes_max: usize,
        silence: Duration,
    ) -> Result<Option<ReceivedPieces>, Status> {
        self.next_within(bytes_max, Some(silence)).await
    }

    /// As [`Self::next`], for a stream that may be silent without limit between messages. It is
    /// cancel-safe: received bytes are kept for the next call.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub(crate) async fn next_without_timeout(
        &mut self,
        bytes_max: usize,
    ) -> Result<Option<ReceivedPieces>, Status> {
        self.next_within(bytes_max, None).await
    }

    async fn next_within(
        &mut self,
        bytes_max: usize,
        silence: Option<Duration>,
    ) -> Result<Option<ReceivedPieces>, Status> {
        let length = match self.expected {
            Some(length) => length,
            None => {
                if !self.fill(HEADER_BYTES, silence).await? {
                    let whole = self.received.remaining == 0;
                    let cut = || Err(malformed("the stream ends in a header"));
                    return if whole { Ok(None) } else { cut() };
                }
                self.header(bytes_max)?
            }
        };
        self.expected = Some(length);
        if !self.fill(length, Some(STREAM_IDLE)).await? {
            return Err(malformed("the stream ends in a message"));
        }
        self.expected = None;
        Ok(Some(self.received.split_to(length)))
    }

    /// Consumes a header that has been received, and returns the message's length.
    fn header(&mut self, bytes_max: usize) -> Result<usize, Status> {
        length_of(&mut self.received, bytes_max)
    }

    /// The first message of an unauthenticated sender, with its header. It is copied into one
    /// buffer, because even a piece of one byte would keep its whole receive buffer alive. `hold`
    /// is called to reserve memory before bytes are kept.
    ///
    /// # Errors
    /// The error of `hold`, or as [`Self::next`].
    pub async fn opening(
        &mut self,
        bytes_max: usize,
        mut hold: impl FnMut(usize) -> Result<(), Status>,
    ) -> Result<Bytes, Status> {
        let (mut message, mut wanted) = (BytesMut::new(), HEADER_BYTES);
        loop {
            while message.len() < wanted {
                let piece = self.piece().await?;
                let mut piece = piece.ok_or_else(|| malformed("it ends in its first message"))?;
                let kept = piece.split_to(piece.len().min(wanted - message.len()));
                hold(kept.len())?;
                message.extend_from_slice(&kept);
                // Keep the rest of the piece, which belongs to this message's body or to later
                // messages.
                self.received.push(piece);
            }
            if wanted > HEADER_BYTES {
                return Ok(message.freeze());
            }
            wanted += length_of(&message[..], bytes_max)?;
            if wanted == HEADER_BYTES {
                return Ok(message.freeze());
            }
        }
    }

    /// The next piece, from the received bytes or else from the body; `None` at the end.
    async fn piece(&mut self) -> Result<Option<Bytes>, Status> {
        while self.received.remaining == 0 {
            match self.body.frame().await {
                None => return Ok(None),
                Some(frame) => self.take(frame)?,
            }
        }
        let first = self.received.chunk().len();
        Ok(Some(self.received.split_to(first).into_bytes()))
    }

    /// Keeps the data or the trailers of a frame.
    fn take(&mut self, frame: Result<Frame<Bytes>, B::Error>) -> Result<(), Status> {
        match frame.map_err(|broken| Status::from_error(broken.into()))?.into_data() {
            Ok(data) => self.received.push(data),
            Err(other) => self.trailers = other.into_trailers().ok(),
        }
        Ok(())
    }

    /// The trailers, once [`Self::next`] has returned `None`.
    pub const fn trailers(&self) -> Option<&HeaderMap> {
        self.trailers.as_ref()
    }

    /// Waits for `wanted` bytes, and at most `silence` for each piece. Returns false if the stream
    /// ends first.
    async fn fill(&mut self, wanted: usize, silence: Option<Duration>) -> Result<bool, Status> {
        while self.received.remaining < wanted {
            let frame = match silence {
                Some(silence) => tokio::time::timeout(silence, self.body.frame())
                    .await
                    .map_err(|_| Status::deadline_exceeded("the stream makes no progress"))?,
                None => self.body.frame().await,
            };
            match frame {
                None => return Ok(false),
                Some(frame) => self.take(frame)?,
            }
        }
        Ok(true)
    }
}

/// The length that a header announces.
fn length_of(mut header: impl Buf, bytes_max: usize) -> Result<usize, Status> {
    if header.get_u8() != 0 {
        return Err(malformed("compressed messages are not supported"));
    }
    let length = header.get_u32() as usize;
    if length > bytes_max {
        return Err(malformed("a message exceeds the size limit"));
    }
    Ok(length)
}

/// A status as the trailers of a response.
#[must_use]
pub fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    if status.add_header(&mut trailers).is_err() {
        // Encoding fails only if the status is not valid header text. Code 13 is INTERNAL.
        trailers.insert("grpc-status", http::HeaderValue::from_static("13"));
    }
    trailers
}

fn malformed(what: &str) -> Status {
    status::status(ErrorClass::Invalid, format!("cannot read the stream: {what}"), Bytes::new())
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use http_body_util::StreamBody;

    use super::*;

    fn reader(
        bytes: &Bytes,
        step: usize,
    ) -> MessageReader<impl Body<Data = Bytes, Error = Status> + Unpin + use<>> {
        let pieces: Vec<_> = bytes.chunks(step).map(Bytes::copy_from_slice).collect();
        let frames = pieces.into_iter().map(|piece| Ok::<_, Status>(Frame::data(piece)));
        MessageReader::new(StreamBody::new(futures::stream::iter(frames)))
    }

    fn blocks_frame() -> Bytes {
        message_frame(&v1::BlocksReply { blocks: Bytes::from(vec![1; 100]), ..Default::default() })
    }

    /// A stream may be silent between messages, but not within one.
    #[tokio::test(start_paused = true)]
    async fn silence_between_messages_is_borne_where_it_is_expected() {
        let message = message_frame(&v1::UploadMessage { target: 3, ..Default::default() });
        let pause = 4 * STREAM_IDLE;
        let pieces = |pieces: [(Duration, Bytes); 3]| {
            let sent = futures::stream::iter(pieces).then(|(pause, piece)| async move {
                tokio::time::sleep(pause).await;
                Ok::<_, Status>(Frame::data(piece))
            });
            MessageReader::new(StreamBody::new(Box::pin(sent)))
        };
        let none = Duration::ZERO;
        let (begun, rest) = (message.slice(..6), message.slice(6..));
        let sent = [(none, message.clone()), (pause, begun), (pause, rest)];
        let mut impatient = pieces(sent.clone());
        assert!(impatient.next(1 << 20).await.unwrap().is_some());
        assert!(impatient.next(1 << 20).await.is_err());
        let mut patient = pieces(sent);
        assert!(patient.next_after(1 << 20, 2 * pause).await.unwrap().is_some());
        let broken = patient.next_after(1 << 20, 2 * pause).await.unwrap_err();
        assert!(broken.message().contains("no progress"), "{broken}");
    }

    /// Hand-encoded message headers are valid protobuf, and messages decode the same however the
    /// network splits them.
    #[tokio::test]
    async fn handmade_messages_are_protobuf_however_they_are_cut() {
        let blocks = Bytes::from(vec![9; 300]);
        let mut sent = BytesMut::new();
        for target in [0, 1, 15] {
            sent.extend_from_slice(&upload_head(target..target + 3, blocks.len()));
            sent.extend_from_slice(&blocks);
        }
        let last = v1::UploadMessage { finish: true, ..Default::default() };
        sent.extend_from_slice(&message_frame(&last));
        let sent = sent.freeze();
        for step in [1, 2, 7, 300, 4096] {
            let mut reader = reader(&sent, step);
            for target in [0, 1, 15] {
                let message = reader.next(1000).await.expect("whole").expect("there");
                let whole = ReceivedPieces { pieces: message.pieces.clone(), ..message };
                let expected = v1::UploadMessage { target, more_targets: 2, ..Default::default() };
                let (head, pieces) = read_upload_message(message).expect("protobuf");
                assert_eq!((&head, &pieces.into_bytes()), (&expected, &blocks), "step {step}");
                let expected = v1::UploadMessage { blocks: blocks.clone(), ..expected };
                assert_eq!(v1::UploadMessage::decode(whole), Ok(expected), "step {step}");
            }
            let message = reader.next(1000).await.expect("whole").expect("there");
            assert_eq!(v1::UploadMessage::decode(message), Ok(last.clone()));
            assert!(reader.next(1000).await.expect("whole").is_none());
        }
    }

    #[tokio::test]
    async fn cut_oversized_and_compressed_messages_are_errors() {
        let frame = blocks_frame();
        for cut in 1..frame.len() {
            assert!(reader(&frame.slice(..cut), 64).next(1000).await.is_err(), "cut at {cut}");
        }
        assert!(reader(&frame, 64).next(50).await.is_err());
        let mut compressed = frame.to_vec();
        compressed[0] = 1;
        assert!(reader(&compressed.into(), 64).next(1000).await.is_err());
    }

    /// The first message is the same however it is split, no bytes after it are lost, and it takes
    /// no more memory than its length. It fails if it is too long, truncated, or refused by `hold`.
    #[tokio::test]
    async fn an_opening_is_whole_and_leaves_the_rest() {
        let first = blocks_frame();
        let both =
            [&first[..], &reply_head(&v1::BlocksReply::default(), 3), b"abc"].concat().into();
        for step in [1, 3, 5, 50, 1000] {
            let (mut reader, mut held) = (reader(&both, step), 0);
            let opening = reader.opening(200, |bytes| {
                held += bytes;
                Ok(())
            });
            assert_eq!(opening.await.expect("whole"), first, "step {step}");
            assert_eq!(held, first.len());
            let next = reader.next(100).await.expect("whole").expect("there");
            assert_eq!(&v1::BlocksReply::decode(next).expect("protobuf").blocks[..], b"abc");
        }
        let full = |_| Err(Status::resource_exhausted("full"));
        assert!(reader(&both, 7).opening(50, |_| Ok(())).await.is_err());
        assert!(reader(&first.slice(..50), 7).opening(200, |_| Ok(())).await.is_err());
        assert!(reader(&both, 7).opening(200, full).await.is_err());
        let empty = Bytes::from_static(&[0; HEADER_BYTES]);
        assert_eq!(reader(&empty, 7).opening(0, |_| Ok(())).await.expect("whole"), empty);
    }

    /// A sender that vanishes must not look like one that finished.
    #[tokio::test]
    async fn a_queue_that_closes_without_an_end_is_an_error() {
        let (sender, queue) = mpsc::channel(4);
        let mut body = QueueBody::new(queue);
        sender
            .try_send(OutgoingFrame::Message(Bytes::from_static(b"h"), Bytes::new()))
            .expect("room");
        drop(sender);
        assert!(body.frame().await.expect("a frame").is_ok());
        assert!(body.frame().await.expect("an error").is_err());
        assert!(body.frame().await.is_none());
    }
}
