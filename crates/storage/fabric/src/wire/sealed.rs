//! The frames of an *exchange* (a stream of calls to drives), and of the commands on a stream of
//! shard reads. A *part* is one call, reply or command. A *frame* is one gRPC message. Whenever the
//! stream can send, it joins the queued parts into a frame, up to a size limit. A frame's *seal* is
//! the sender's time and a MAC, and is unrelated to the sealing of a register.
//!
//! ```text
//! frame  compressed u8 = 0 | length u32 | 1: time fixed64 | 2: MAC, 32 bytes | 3: content (parts)
//! part   1: number | one of 2: call, 3: reply, 4: refusal, 5: read command
//!
//! "1:" to "5:" are protobuf field numbers.
//! ```
//! A single call is sent at once, in its own frame. Calls that are queued while the connection is
//! busy share the next frame, which saves MACs, system calls and wake-ups at both ends. A call is
//! never delayed to wait for others.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BufMut as _, Bytes};
use holdfast_proto::v1;
use holdfast_types::seam::Clock;
use http_body::{Body, Frame};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint},
};
use tokio::sync::mpsc;
use tonic::Status;

use crate::settings::EXCHANGE_FRAME_BYTES;

use super::{
    auth::{AuthError, FrameMac, MAC_BYTES},
    fault::refusal,
    frame::{HEADER_BYTES, put_header, trailers},
};

/// The length of a frame's seal: fields 1 and 2, with their tags.
const SEAL_BYTES: usize = 1 + 8 + 2 + MAC_BYTES;

/// The longest head of a frame: the header, the seal, and the tag and length of the content.
const HEAD_BYTES_MAX: usize = HEADER_BYTES + SEAL_BYTES + 1 + 5;

/// The kind of a part's content. The values are the field numbers in `ExchangePart`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartKind {
    /// A CallRequest.
    Call = 2,
    /// A CallReply.
    Reply = 3,
    /// A DriveError.
    Refused = 4,
    /// A ReadCommand.
    Read = 5,
}

/// One call, reply or command on its way into a frame.
#[derive(Debug)]
pub struct FramePart {
    /// [`HEAD_BYTES_MAX`] free bytes, followed by the encoded part. The free bytes have room for a
    /// frame's head, so the buffer can become a frame without a copy.
    buffer: Vec<u8>,
}

impl FramePart {
    /// A message as a part.
    pub fn new(number: u64, kind: PartKind, message: &impl Message) -> Self {
        let content = message.encoded_len();
        let inner = 1 + encoded_len_varint(number) + field_len(content);
        let mut buffer = Vec::with_capacity(HEAD_BYTES_MAX + field_len(inner));
        buffer.resize(HEAD_BYTES_MAX, 0);
        encode_key(1, WireType::LengthDelimited, &mut buffer);
        encode_varint(inner as u64, &mut buffer);
        encode_key(1, WireType::Varint, &mut buffer);
        encode_varint(number, &mut buffer);
        encode_key(kind as u32, WireType::LengthDelimited, &mut buffer);
        encode_varint(content as u64, &mut buffer);
        message.encode_raw(&mut buffer);
        Self { buffer }
    }

    fn encoded(&self) -> &[u8] {
        &self.buffer[HEAD_BYTES_MAX..]
    }
}

/// The length of a field of `bytes`, with its tag and length.
const fn field_len(bytes: usize) -> usize {
    1 + encoded_len_varint(bytes as u64) + bytes
}

/// Builds and signs the frames of one direction of a stream.
pub(crate) struct FrameSigner {
    mac: FrameMac,
    clock: Arc<dyn Clock>,
}

impl FrameSigner {
    /// A signer that uses `mac`, and the time of `clock`.
    pub const fn new(mac: FrameMac, clock: Arc<dyn Clock>) -> Self {
        Self { mac, clock }
    }

    /// Builds one signed frame from at least one part, reusing the buffer of the first part.
    pub fn seal(&mut self, parts: Vec<FramePart>) -> Bytes {
        let content: usize = parts.iter().map(|part| part.encoded().len()).sum();
        let mut parts = parts.into_iter();
        let mut frame = parts.next().expect("a frame has a part").buffer;
        frame.reserve_exact(HEAD_BYTES_MAX + content - frame.len());
        parts.for_each(|part| frame.extend_from_slice(part.encoded()));
        let time_micros = self.clock.wall_micros();
        let code = self.mac.sign(time_micros, &frame[HEAD_BYTES_MAX..]);
        let message = SEAL_BYTES + field_len(content);
        let start = frame.len() - HEADER_BYTES - message;
        let mut head = &mut frame[start..HEAD_BYTES_MAX];
        put_header(&mut head, message);
        encode_key(1, WireType::SixtyFourBit, &mut head);
        head.put_u64_le(time_micros);
        encode_key(2, WireType::LengthDelimited, &mut head);
        encode_varint(MAC_BYTES as u64, &mut head);
        head.put_slice(&code);
        encode_key(3, WireType::LengthDelimited, &mut head);
        encode_varint(content as u64, &mut head);
        debug_assert!(head.is_empty(), "the head ends where the content begins");
        let mut frame = Bytes::from(frame);
        frame.advance(start);
        frame
    }
}

/// Verifies a frame's MAC, and returns the sender's time and the decoded parts.
///
/// # Errors
/// [`AuthError::WrongSecret`] if the MAC is wrong, which includes a frame that is not the next one
/// of this stream. Another status if the frame is malformed.
pub fn open(mac: &mut FrameMac, message: Bytes) -> Result<(u64, Vec<v1::ExchangePart>), Status> {
    let malformed = |_| refusal(holdfast_types::ErrorClass::Invalid, "decode frame of an exchange");
    let frame = v1::SealedFrame::decode(message).map_err(malformed)?;
    if !mac.verify(frame.time_micros, &frame.content, &frame.mac) {
        return Err(AuthError::WrongSecret.into());
    }
    let content = v1::ExchangeContent::decode(frame.content).map_err(malformed)?;
    Ok((frame.time_micros, content.parts))
}

/// An item in the queue of a body: a value that will become a part, or the status that ends the
/// stream.
pub type QueuedPart<T> = Result<T, Status>;

/// Turns a queued item into a part at the moment when it is sent.
pub trait PartMaker: Send + 'static {
    /// The type of the queued items.
    type Item: Send + 'static;

    /// The part, or `None` if the item need not be sent after all.
    fn part(&mut self, item: Self::Item) -> Option<FramePart>;
}

/// An HTTP body that sends the parts from a queue as frames. Closing the queue resets the stream.
pub(crate) struct FrameBody<L: PartMaker> {
    opening: Option<Bytes>,
    queue: mpsc::Receiver<QueuedPart<L::Item>>,
    leaving: L,
    frame_signer: FrameSigner,
    end: Option<Status>,
    ended: bool,
}

impl<L: PartMaker> FrameBody<L> {
    /// A body that sends `opening`, if there is one, and then the items of `queue` in frames.
    pub const fn new(
        opening: Option<Bytes>,
        queue: mpsc::Receiver<QueuedPart<L::Item>>,
        leaving: L,
        frame_signer: FrameSigner,
    ) -> Self {
        Self { opening, queue, leaving, frame_signer, end: None, ended: false }
    }

    /// Takes queued parts until they reach [`EXCHANGE_FRAME_BYTES`]; pending if there are none. If
    /// the stream's end follows them, its status is kept in `self.end`.
    fn poll_parts(&mut self, cx: &mut Context<'_>) -> Poll<Vec<FramePart>> {
        let (mut parts, mut bytes) = (Vec::new(), 0);
        while bytes < EXCHANGE_FRAME_BYTES && self.end.is_none() {
            match self.queue.poll_recv(cx) {
                Poll::Ready(Some(Ok(item))) => {
                    let Some(part) = self.leaving.part(item) else { continue };
                    bytes += part.encoded().len();
                    parts.push(part);
                }
                Poll::Ready(Some(Err(end))) => self.end = Some(end),
                Poll::Ready(None) => {
                    self.end = Some(Status::cancelled("the sender canceled the stream"));
                }
                Poll::Pending if parts.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        Poll::Ready(parts)
    }
}

impl<L: PartMaker + Unpin> Body for FrameBody<L> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(opening) = self.opening.take() {
            return Poll::Ready(Some(Ok(Frame::data(opening))));
        }
        if self.ended {
            return Poll::Ready(None);
        }
        let parts = ready!(self.poll_parts(cx));
        if !parts.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(self.frame_signer.seal(parts)))));
        }
        self.ended = true;
        let end = self.end.take().expect("poll_parts is empty only at the end of the stream");
        Poll::Ready(Some(match end.code() {
            tonic::Code::Cancelled => Err(end),
            _ => Ok(Frame::trailers(trailers(&end))),
        }))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::seam::ManualClock;

    use super::*;
    use crate::wire::auth::{CallKey, Direction};

    fn macs() -> (FrameMac, FrameMac) {
        let key = CallKey::of_secret(b"the secret of this cluster");
        let mac = || FrameMac::new(&key, Direction::Ask, 7);
        (mac(), mac())
    }

    fn call(number: u64) -> (FramePart, v1::ExchangePart) {
        let call = v1::CallRequest { deadline_micros: number * 1000, ..Default::default() };
        let part = FramePart::new(number, PartKind::Call, &call);
        let content = Some(v1::exchange_part::Content::Call(call));
        (part, v1::ExchangePart { number, content })
    }

    /// prost can read the hand-encoded frames, and they verify only unchanged and in order.
    /// Verification fails for a changed bit, a repeated frame, a gap, and a frame of another
    /// direction or stream.
    #[test]
    fn frames_open_once_in_order_and_unchanged() {
        let (mac, mut theirs) = macs();
        let mut frame_signer = FrameSigner::new(mac, Arc::new(ManualClock::at(5)));
        let frames: Vec<Bytes> = (1..4)
            .map(|n| frame_signer.seal(vec![call(n).0, call(300 * n).0]).slice(HEADER_BYTES..))
            .collect();
        let skipped = open(&mut macs().1, frames[1].clone());
        assert!(skipped.is_err(), "a frame was left out");
        for at in 0..frames[0].len() {
            let mut scribbled = frames[0].to_vec();
            scribbled[at] ^= 1;
            assert!(open(&mut macs().1, scribbled.into()).is_err(), "byte {at}");
        }
        for (n, frame) in (1..4).zip(&frames) {
            let parts = vec![call(n).1, call(300 * n).1];
            assert_eq!(open(&mut theirs, frame.clone()).expect("whole"), (5, parts));
        }
        let mut again = macs().1;
        assert!(open(&mut again, frames[0].clone()).is_ok());
        assert!(open(&mut again, frames[0].clone()).is_err(), "it was opened before");
        let key = CallKey::of_secret(b"the secret of this cluster");
        for mut other in
            [FrameMac::new(&key, Direction::Answer, 7), FrameMac::new(&key, Direction::Ask, 8)]
        {
            assert!(open(&mut other, frames[0].clone()).is_err());
        }
    }

    struct Plain;

    impl PartMaker for Plain {
        type Item = u64;

        fn part(&mut self, number: u64) -> Option<FramePart> {
            (number != 0).then(|| call(number).0)
        }
    }

    /// Parts that are queued together share a frame, a single part is sent without waiting, and the
    /// end of the stream follows the parts that were queued before it.
    #[tokio::test]
    async fn what_waits_together_leaves_together() {
        use http_body_util::BodyExt;
        let (mac, mut theirs) = macs();
        let frame_signer = FrameSigner::new(mac, Arc::new(ManualClock::at(5)));
        let (sender, queue) = mpsc::channel(16);
        let mut body = FrameBody::new(None, queue, Plain, frame_signer);
        for batch in [vec![1], vec![2, 0, 3, 4], vec![5]] {
            for n in &batch {
                sender.try_send(Ok(*n)).expect("room");
            }
            let frame =
                body.frame().await.expect("one").expect("sealed").into_data().expect("data");
            let (_, parts) = open(&mut theirs, frame.slice(HEADER_BYTES..)).expect("whole");
            let numbers: Vec<u64> = parts.iter().map(|part| part.number).collect();
            let sent: Vec<u64> = batch.into_iter().filter(|n| *n != 0).collect();
            assert_eq!(numbers, sent);
        }
        sender.try_send(Ok(6)).expect("room");
        sender.try_send(Err(Status::ok(""))).expect("room");
        assert!(body.frame().await.expect("one").expect("sealed").is_data());
        assert!(body.frame().await.expect("one").expect("trailers").is_trailers());
        assert!(body.frame().await.is_none());
    }
}
