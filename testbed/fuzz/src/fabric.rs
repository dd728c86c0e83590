//! Messages between nodes. The first byte is the kind of input. A message that is accepted must
//! mean the same after it was encoded and decoded again.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use futures::stream;
use holdfast_drive_api::DriveResult;
use holdfast_fabric::wire::{
    self,
    auth::{CallKey, Direction, FrameMac},
    frame::{MessageReader, message_frame, read_upload_message},
    packed, packed_reply, samples, sealed,
};
use holdfast_proto::v1;
use holdfast_types::DriveId;
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message as _;

pub(crate) fn parse(input: &[u8]) -> bool {
    let parsed = match input {
        [b'c', bytes @ ..] => v1::CallRequest::decode(bytes).ok().and_then(read_call),
        [b'C', count, bytes @ ..] => {
            let packed = Bytes::copy_from_slice(bytes);
            read_call(v1::CallRequest { packed, shards: shards(*count), ..Default::default() })
        }
        [b'r', bytes @ ..] => read_result(bytes),
        [b'R', count, bytes @ ..] => read_packed_replies(bytes, *count),
        [b'x', bytes @ ..] => read_exchange(bytes),
        [b'u', bytes @ ..] => read_upload(bytes),
        _ => None,
    };
    parsed.is_some()
}

fn shards(count: u8) -> Vec<Bytes> {
    vec![Bytes::from_static(b"shard"); count.into()]
}

fn read_call(message: v1::CallRequest) -> Option<()> {
    let call = wire::read_call(message).ok()?;
    let encodings = [Some(wire::call(call.0, &call.1)), packed::call(call.0, &call.1)];
    for message in encodings.into_iter().flatten() {
        assert_eq!(wire::read_call(message).as_ref(), Ok(&call));
    }
    Some(())
}

fn read_result(bytes: &[u8]) -> Option<()> {
    let result = wire::read_result(v1::DriveResult::decode(bytes).ok()?).ok()?;
    assert_eq!(wire::read_result(wire::result(&result)), Ok(result));
    Some(())
}

fn read_packed_replies(bytes: &[u8], count: u8) -> Option<()> {
    let replies = packed_reply::read_replies(bytes, shards(count)).ok()?;
    let results: Vec<DriveResult> = replies.iter().cloned().map(Ok).collect();
    let message = packed_reply::reply(results.iter())?;
    assert_eq!(packed_reply::read_replies(&message.packed, message.shards), Ok(replies));
    Some(())
}

fn read_exchange(bytes: &[u8]) -> Option<()> {
    let key = CallKey::of_secret(b"a secret of sixteen or more");
    let signer = || FrameMac::new(&key, Direction::Ask, 1);
    let mac = Bytes::copy_from_slice(&signer().sign(1, bytes));
    let frame = v1::SealedFrame { time_micros: 1, mac, content: Bytes::copy_from_slice(bytes) };
    sealed::open(&mut signer(), frame.encode_to_vec().into()).ok().map(drop)
}

fn read_upload(bytes: &[u8]) -> Option<()> {
    let frame = |piece| Ok::<_, Infallible>(Frame::data(Bytes::copy_from_slice(piece)));
    let frames = Vec::from_iter(bytes.chunks(7).map(frame));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime").block_on(async {
        let mut messages = MessageReader::new(StreamBody::new(stream::iter(frames)));
        while let Some(message) = messages.next(1 << 10).await.ok()? {
            if let Some(open) = read_upload_message(message).ok()?.0.open {
                wire::read_open_upload(&open).ok()?;
            }
        }
        Some(())
    })
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    let mut add = |start: &[u8], bytes: &[u8]| seeds.push([start, bytes].concat());
    for request in samples::requests() {
        let batch = [(DriveId(1), request)];
        add(b"c", &wire::call(Duration::ZERO, &batch).encode_to_vec());
        if let Some(call) = packed::call(Duration::ZERO, &batch) {
            add(&[b'C', call.shards.len() as u8], &call.packed);
        }
    }
    for result in samples::results() {
        add(b"r", &wire::result(&result).encode_to_vec());
        if let Some(reply) = packed_reply::reply([&result].into_iter()) {
            add(&[b'R', reply.shards.len() as u8], &reply.packed);
        }
    }
    let parts = vec![v1::ExchangePart { number: 7, content: None }];
    add(b"x", &v1::ExchangeContent { parts }.encode_to_vec());
    add(b"u", &message_frame(&v1::UploadMessage { blocks: "abc".into(), ..Default::default() }));
    seeds
}
