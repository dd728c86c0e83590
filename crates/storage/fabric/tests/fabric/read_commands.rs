//! Sends mutated read commands with valid signatures to a real drive. Every read must end, with an
//! error or with the stored bytes that it asked for.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::channel::mpsc;
use holdfast_drive_api::{Excerpt, ShardRead, UploadTarget, node::Node};
use holdfast_erasure::{Salt, encode_body};
use holdfast_fabric::wire::{
    self,
    auth::{CallKey, Direction, FrameMac, Stamp, sign},
    frame::{MessageReader, message_frame},
};
use holdfast_proto::{
    PROTOCOL_MAX,
    v1::{self, exchange_part::Content},
};
use holdfast_types::{
    DriveId, Geometry, OperationId, RegisterKey, ShardIndex,
    mutant::{CountingAllocator, fuzz_parser},
};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use tonic::{Status, body::Body};
use tower::ServiceExt as _;

use crate::{
    conformance::{SCOPE, start_node},
    rig::{DEADLINE, NOW_MICROS, SECRET, Server},
    unauthenticated::{HANDSHAKE, handshake},
};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const READ_SHARDS: &str = "/holdfast.fabric.v1.Bulk/ReadShards";

const WHOLE: ShardRead = ShardRead {
    drive: DriveId(1),
    scope: SCOPE,
    operation: OperationId(3),
    shard: ShardIndex(0),
    geometry: Geometry { data_shards: 1, total_shards: 1, block_bytes: 8_192, size: 35_000 },
    first_block: 0,
    block_count: 5,
    verify: false,
    excerpt: None,
    flow: holdfast_drive_api::ReadFlow { window_bytes: None, has_room_for_large_chunks: false },
};

struct RawStream {
    frames: mpsc::UnboundedSender<Result<Frame<Bytes>, Status>>,
    replies: MessageReader<Body>,
    mac: FrameMac,
}

impl RawStream {
    async fn open(server: &Server, path: &str, stamp: Stamp, key: &CallKey, first: Bytes) -> Self {
        let (frames, body) = mpsc::unbounded();
        let mut request = http::Request::post(path).body(StreamBody::new(body)).unwrap();
        sign(key, path, stamp, &first[5..], request.headers_mut());
        frames.unbounded_send(Ok(Frame::data(first))).unwrap();
        let response = server.service.clone().oneshot(request).await.unwrap();
        assert!(Status::from_header_map(response.headers()).is_none(), "{response:?}");
        let mac = FrameMac::new(key, Direction::Ask, stamp.number);
        Self { frames, replies: MessageReader::new(response.into_body()), mac }
    }

    fn send(&mut self, content: &[u8]) {
        let mac = self.mac.sign(NOW_MICROS, content).to_vec().into();
        let content = content.to_vec().into();
        let frame = v1::SealedFrame { time_micros: NOW_MICROS, mac, content };
        self.frames.unbounded_send(Ok(Frame::data(message_frame(&frame)))).unwrap();
    }

    async fn next<M: Message + Default>(&mut self) -> Option<M> {
        Some(M::decode(self.replies.next(1 << 20).await.unwrap()?).unwrap())
    }
}

fn encode(commands: &[(u64, v1::ReadCommand)]) -> Vec<u8> {
    let parts = commands.iter().cloned().map(|(number, command)| v1::ExchangePart {
        number,
        content: Some(Content::Read(Box::new(command))),
    });
    v1::ExchangeContent { parts: parts.collect() }.encode_to_vec()
}

fn credit(credit_blocks: u32) -> v1::ReadCommand {
    v1::ReadCommand { credit_blocks, ..Default::default() }
}

/// The reads that a frame leaves open, and the numbers of malformed ones. `None` ends the stream.
fn expected(content: &[u8]) -> Option<(BTreeMap<u64, ShardRead>, Vec<u64>)> {
    let mut reads = BTreeMap::new();
    let mut malformed = Vec::new();
    for v1::ExchangePart { number, content } in v1::ExchangeContent::decode(content).ok()?.parts {
        let Content::Read(command) = content? else { return None };
        match command.open.as_ref().map(wire::read_shard_read) {
            _ if command.cancel => _ = reads.remove(&number),
            _ if reads.contains_key(&number) => {}
            Some(Ok(read)) => _ = reads.insert(number, read),
            Some(Err(_)) => malformed.push(number),
            None => {}
        }
    }
    Some((reads, malformed))
}

/// Returns whether all reads succeeded.
async fn check_replies(mut stream: RawStream, content: &[u8], shard: &[u8]) -> bool {
    stream.send(content);
    let Some((mut reads, malformed)) = expected(content) else {
        assert_eq!(stream.next::<v1::BlocksReply>().await, None);
        return false;
    };
    let mut all_succeeded = malformed.is_empty();
    for number in malformed {
        let reply: v1::BlocksReply = stream.next().await.unwrap();
        assert!(reply.number == number && reply.last && reply.error.is_some());
    }
    while !reads.is_empty() {
        let v1::BlocksReply { number, last, error, blocks } = stream.next().await.unwrap();
        let read = reads.get_mut(&number).expect("the read is open");
        for block in blocks.chunks(read.geometry.block_bytes.max(1) as usize) {
            let stored = &shard[read.geometry.block_offset(read.first_block) as usize..];
            let stored = &stored[..read.geometry.block_len(read.first_block) as usize];
            // An excerpt ends with a checksum of its own.
            let is_excerpt = || block[..block.len() - 16] == stored[read.excerpt.unwrap().range()];
            assert!(block == stored || is_excerpt());
            read.first_block += 1;
            read.block_count -= 1;
            stream.send(&encode(&[(number, credit(1))]));
        }
        if last {
            assert!(error.is_some() || read.block_count == 0);
            all_succeeded &= error.is_none();
            reads.remove(&number);
        }
    }
    all_succeeded
}

async fn store_shard(node: &dyn Node) -> Bytes {
    let ShardRead { drive, scope, operation, shard, geometry, .. } = WHOLE;
    let body: Vec<u8> = (0..geometry.size).map(|at| (at % 251) as u8).collect();
    let bytes = encode_body(&geometry, &body, &[Salt { operation, drive, shard }]).remove(0);
    let key = RegisterKey::object(scope.bucket.id, "key");
    let target = UploadTarget { drive, scope, key, operation, shard, geometry };
    let mut upload = node.upload(vec![target]).await.unwrap();
    upload.send(0, bytes.clone()).await.unwrap();
    upload.finish().await.remove(0).unwrap();
    bytes
}

#[test]
fn mutated_read_commands_get_an_error_or_the_stored_bytes() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let (handle, _) = runtime.block_on(start_node(directory.path(), 1));
    let shard = runtime.block_on(store_shard(&*handle.node()));
    let server = runtime.block_on(Server::start_over(handle.node()));
    let secret = CallKey::of_secret(SECRET);
    let stamp = Stamp { time_micros: NOW_MICROS, session: 0, number: 0 };
    let greeting = RawStream::open(&server, HANDSHAKE, stamp, &secret, handshake(PROTOCOL_MAX));
    let reply: v1::HandshakeReply = runtime.block_on(runtime.block_on(greeting).next()).unwrap();
    let key = secret.of_session(&[9; 16], &reply.nonce);
    let session = u128::from_be_bytes(reply.session[..].try_into().unwrap());

    let open = |read| v1::ReadCommand { open: Some(wire::shard_read(&read)), ..credit(2) };
    let excerpt = Some(Excerpt { offset: 200, len: 300 });
    let part = ShardRead { first_block: 4, block_count: 1, excerpt, ..WHOLE };
    let cancel = v1::ReadCommand { cancel: true, ..credit(0) };
    // Mutations rarely lengthen a number without breaking the message around it.
    let huge = ShardRead {
        first_block: u64::MAX,
        block_count: u64::MAX,
        excerpt: Some(Excerpt { offset: u32::MAX, len: u32::MAX }),
        ..WHOLE
    };
    let samples = [
        encode(&[(1, open(WHOLE)), (1, credit(u32::MAX))]),
        encode(&[(2, open(part))]),
        encode(&[(1, open(huge)), (1, cancel), (1, open(WHOLE))]),
    ];
    let streams = std::cell::Cell::new(0);
    fuzz_parser("read commands", 5_000, &samples, |content| {
        streams.set(streams.get() + 1);
        let stamp = Stamp { session, number: streams.get(), ..stamp };
        let opening = RawStream::open(&server, READ_SHARDS, stamp, &key, vec![0; 5].into());
        runtime.block_on(async { check_replies(opening.await, content, &shard).await })
    });
    assert!(runtime.block_on(handle.shutdown(DEADLINE)));
}
