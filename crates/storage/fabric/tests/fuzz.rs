//! Fuzzes the decoders of messages and log records: malformed bytes with a valid checksum or
//! signature must not cause a panic, or an allocation out of proportion to their length.
//!
//! The samples are the requests, replies and logs from a run of the conformance suite on real
//! drives, and are mutated with a fixed seed. Set `HOLDFAST_FUZZ_ROUNDS=100000000` for a long run,
//! and `HOLDFAST_FUZZ_ONLY=exchanges` to run only one target.

use std::{path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::StreamExt as _;
use holdfast_drive::{
    Drive, DriveOptions, Identity,
    device::{Disk, real::RealDisk},
    host::{
        conformance::{Hanging, Rig},
        supervisor::{NodeConfig, NodeLimits, Seat, start_supervisor},
    },
    log::{
        batch::{BatchHeader, HEADER_BYTES},
        record::Record,
    },
    value::{LocationRecord, RegisterRecord},
    volume::VolumeSizes,
};
use holdfast_drive_api::{
    DriveError, DriveRequest, Scope, ShardRead, UploadTarget,
    node::{Answers, BlockStream, Node, ShardUpload},
};
use holdfast_fabric::wire::{
    self,
    auth::{CallKey, Direction, FrameMac},
    frame::{MessageReader, message_frame},
    sealed,
};
use holdfast_macros::dyn_async;
use holdfast_proto::{
    v1::{self, exchange_part::Content},
    value,
};
use holdfast_types::{
    BucketEpoch, BucketId, BucketPhase, BucketStamp, ClusterId, DriveId, Entry, Geometry,
    OperationId, Parity, RegisterKey, SetEpoch, SetIndex, ShardIndex,
    codec::Reader,
    mutant::{CountingAllocator, Mutants, peak_allocated_bytes, rounds},
    seam::ManualClock,
};
use http::HeaderMap;
use http_body_util::Full;
use parking_lot::Mutex;
use prost::Message;

const NOW_MICROS: u64 = 1_700_000_000_000_000;

/// A decoder may allocate this much, plus `TAKEN_FACTOR` times its input's length. A record in
/// memory is much larger than its shortest encoding.
const TAKEN_BYTES_MAX: usize = 1 << 20;
const TAKEN_FACTOR: usize = 1_024;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Calls `read` with mutations of `samples`, and checks how much it allocates.
fn torment(name: &str, samples: &[Vec<u8>], read: impl Fn(&[u8])) {
    torment_for(30_000, name, samples, read);
}

/// Like `torment`, with `few` rounds by default.
fn torment_for(few: usize, name: &str, samples: &[Vec<u8>], read: impl Fn(&[u8])) {
    assert!(samples.len() > 3, "{name}: {} samples", samples.len());
    let mutants = Mutants::new(1);
    for round in 0..rounds(name, few) {
        let bytes = mutants.next(samples);
        let taken = peak_allocated_bytes(|| read(&bytes));
        let most = TAKEN_BYTES_MAX + TAKEN_FACTOR * bytes.len();
        assert!(taken <= most, "{name}, round {round}: {taken} bytes for {bytes:02x?}");
    }
}

/// Wraps a node, and records the encoded requests and replies.
struct Listening {
    node: Arc<dyn Node>,
    calls: Mutex<Vec<Vec<u8>>>,
    results: Arc<Mutex<Vec<Vec<u8>>>>,
}

#[dyn_async]
impl Node for Listening {
    fn name(&self) -> &str {
        self.node.name()
    }

    fn heard(&self) -> Option<u64> {
        self.node.heard()
    }

    fn ask(&self, deadline: Duration, batch: Vec<(DriveId, DriveRequest)>) -> Answers {
        self.calls.lock().push(wire::call(deadline, &batch).encode_to_vec());
        let results = self.results.clone();
        let note = move |part: &holdfast_drive_api::node::AnswerPart| {
            let said = part.iter().map(|(_, result)| wire::result(result).encode_to_vec());
            results.lock().extend(said);
        };
        self.node.ask(deadline, batch).inspect(note).boxed()
    }

    async fn upload(&self, targets: Vec<UploadTarget>) -> Result<Box<dyn ShardUpload>, DriveError> {
        self.node.upload(targets).await
    }

    async fn read_shard(&self, read: ShardRead) -> Result<BlockStream, DriveError> {
        self.node.read_shard(read).await
    }
}

fn options() -> DriveOptions {
    DriveOptions {
        segment_bytes: 4 << 20,
        volumes: VolumeSizes { first: 16 << 20, max: 64 << 20, reserve: 0 },
        ..DriveOptions::default()
    }
}

fn identity(n: u128) -> Identity {
    let (drive, set) = (DriveId(n), Some(SetIndex(0)));
    Identity {
        drive,
        cluster: ClusterId(1),
        set,
        parity: Parity::DEFAULT,
        formatted_at: NOW_MICROS,
    }
}

fn seat(root: &Path, n: u128) -> Seat {
    let path = root.join(n.to_string());
    std::fs::create_dir(&path).expect("made");
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(&path).expect("a folder"));
    Drive::format(&disk, &identity(n), &options()).expect("formatted");
    let named = path.display().to_string();
    let device = move || RealDisk::new(&path).map(|disk| Arc::new(disk) as Arc<dyn Disk>);
    Seat { path: named, disk: Arc::new(device), expected: Some(DriveId(n)), options: None }
}

/// Runs the conformance suite on drives below `root`, and returns its requests and replies.
async fn overhear(root: &Path) -> (Vec<Vec<u8>>, Vec<Vec<u8>>) {
    let (hanging, in_memory) = Hanging::format(&identity(9), &options());
    let handle = start_supervisor(NodeConfig {
        remembered: Arc::new(|_| holdfast_drive::DriveProgress::default()),
        name: "http://node1:9000".to_owned(),
        cluster: ClusterId(1),
        seats: (1..=2).map(|n| seat(root, n)).chain([in_memory]).collect(),
        options: options(),
        limits: NodeLimits { io_threads: 2, ..NodeLimits::default() },
        arbiters: None,
        clock: Arc::new(ManualClock::at(NOW_MICROS)),
    });
    let handle = handle.expect("started");
    assert!(handle.opened(Duration::from_secs(20)).await);
    let (calls, results) = (Mutex::default(), Arc::default());
    let node = Arc::new(Listening { node: handle.node(), calls, results });
    let bucket = BucketStamp { id: BucketId(5), epoch: BucketEpoch(1), phase: BucketPhase::Live };
    let rig = Rig {
        node: node.clone(),
        drives: vec![DriveId(1), DriveId(2)],
        scope: Scope { bucket, set: SetIndex(0), set_epoch: SetEpoch(0), ahead_of_clock: false },
        now_micros: NOW_MICROS,
        hanging,
    };
    rig.check().await;
    assert!(handle.shutdown(Duration::from_secs(5)).await);
    (std::mem::take(&mut *node.calls.lock()), std::mem::take(&mut *node.results.lock()))
}

/// The records of each batch that a drive's log holds.
fn batches(drive: &Path) -> Vec<Vec<u8>> {
    const BLOCK: usize = 4096;
    let mut found = Vec::new();
    for segment in std::fs::read_dir(drive.join("log")).expect("a log") {
        let bytes = std::fs::read(segment.expect("an entry").path()).expect("a segment");
        for block in (0..bytes.len()).step_by(BLOCK) {
            let header = bytes.get(block..block + HEADER_BYTES).map(BatchHeader::decode);
            if let Some(Ok((header, _))) = header {
                let begin = block + HEADER_BYTES;
                found.push(bytes[begin..begin + header.length as usize].to_vec());
            }
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn harmful_bytes_are_errors() {
    let dir = tempfile::tempdir().expect("a folder");
    let (calls, results) = overhear(dir.path()).await;
    let records = batches(&dir.path().join("1"));
    torment("log records", &records, |bytes| {
        let mut input = Reader::new(bytes);
        while input.remaining() > 0 && Record::decode(&mut input, 1 << 40).is_ok() {}
    });
    torment("kept records", &records, |bytes| {
        let _ = RegisterRecord::decode(bytes);
        let _ = LocationRecord::decode(bytes);
        let _ = Entry::decode(&mut Reader::new(bytes));
        let _ = RegisterKey::decode_register(bytes);
    });
    torment("calls", &calls, |bytes| {
        let _ = v1::CallRequest::decode(bytes).map(wire::read_call);
    });
    torment("answers", &results, |bytes| {
        let _ = v1::DriveResult::decode(bytes).map(wire::read_result);
    });
    torment_for(8_000, "exchanges", &exchanges(&calls, &results), |bytes| {
        let (content, mut mac) = (Bytes::copy_from_slice(bytes), frame_mac());
        let mac_of = Bytes::copy_from_slice(&frame_mac().sign(NOW_MICROS, bytes));
        let frame = v1::SealedFrame { time_micros: NOW_MICROS, mac: mac_of, content };
        let opened = sealed::open(&mut mac, frame.encode_to_vec().into());
        opened.into_iter().flat_map(|(_, parts)| parts).for_each(read_part);
    });
}

fn key() -> CallKey {
    CallKey::of_secret(b"a secret of sixteen or more")
}

fn frame_mac() -> FrameMac {
    FrameMac::new(&key(), Direction::Ask, 1)
}

/// The contents of exchange frames that carry these calls and replies.
fn exchanges(calls: &[Vec<u8>], results: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let call = |bytes: &Vec<u8>| {
        Content::Call(v1::CallRequest::decode(&bytes[..]).expect("it was overheard"))
    };
    let reply = |some: &[Vec<u8>]| {
        let read = |bytes: &Vec<u8>| v1::DriveResult::decode(&bytes[..]).expect("it was overheard");
        let results = some.iter().map(read).collect();
        Content::Reply(v1::CallReply {
            results,
            places: vec![0, 2],
            more: true,
            ..Default::default()
        })
    };
    let contents = calls.iter().map(call).chain(results.chunks(3).map(reply));
    let part = |content| v1::ExchangePart { number: 7, content: Some(content) };
    let parts: Vec<v1::ExchangePart> = contents.map(part).collect();
    let frames = parts.chunks(2).map(|parts| v1::ExchangeContent { parts: parts.to_vec() });
    frames.map(|frame| frame.encode_to_vec()).collect()
}

fn read_part(part: v1::ExchangePart) {
    match part.content {
        Some(Content::Call(call)) => drop(wire::read_call(call)),
        Some(Content::Reply(reply)) => {
            reply.results.into_iter().for_each(|result| drop(wire::read_result(result)));
        }
        Some(Content::Refused(error)) => drop(wire::read_drive_error(&error)),
        Some(Content::Read(command)) => drop(command.open.map(|it| wire::read_shard_read(&it))),
        None => {}
    }
}

/// Fuzzes the opening messages of uploads and reads, and the frames of a whole upload.
#[test]
fn harmful_streams_are_errors() {
    let bucket = BucketStamp { id: BucketId(5), epoch: BucketEpoch(1), phase: BucketPhase::Live };
    let scope = Scope { bucket, set: SetIndex(0), set_epoch: SetEpoch(0), ahead_of_clock: false };
    let (operation, geometry) = (OperationId(3), Geometry::new(2, 4, 1 << 20));
    let target = |drive| UploadTarget {
        drive: DriveId(drive),
        scope,
        key: RegisterKey::object(BucketId(5), &b"key"[..]),
        operation,
        shard: ShardIndex(1),
        geometry,
    };
    let open = |count| {
        let targets: Vec<UploadTarget> = (0..count).map(target).collect();
        let open = Some(wire::open_upload(&targets));
        v1::UploadMessage { open, ..Default::default() }
    };
    let read = ShardRead {
        drive: DriveId(1),
        scope,
        operation,
        shard: ShardIndex(1),
        geometry,
        first_block: 1,
        block_count: 2,
        verify: false,
        excerpt: None,
        flow: Default::default(),
    };
    let read = wire::shard_read(&read).encode_to_vec();
    let openings = [open(1), open(4), open(16)].map(|open| open.encode_to_vec());
    torment("streams", &[&openings[..], &[read]].concat(), |bytes| {
        let open = v1::UploadMessage::decode(bytes).ok().and_then(|message| message.open);
        let _ = open.map(|open| wire::read_open_upload(&open));
        let _ = v1::ShardRead::decode(bytes).map(|read| wire::read_shard_read(&read));
    });
    let blocks = |target, length| v1::UploadMessage {
        target,
        blocks: Bytes::from(vec![7; length]),
        ..Default::default()
    };
    let last = v1::UploadMessage { finish: true, ..Default::default() };
    let frames = [open(2), blocks(0, 300), blocks(1, 5), last].map(|one| message_frame(&one));
    let sent: Vec<Vec<u8>> = (1..=4).map(|count| frames[..count].concat()).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime");
    torment("frames", &sent, |bytes| {
        runtime.block_on(async {
            let mut messages = MessageReader::new(Full::new(Bytes::copy_from_slice(bytes)));
            let _ = messages.opening(1 << 10, |_| Ok(())).await;
            while let Ok(Some(message)) = messages.next(1 << 10).await {
                let _ = holdfast_fabric::wire::frame::read_upload_message(message);
            }
        });
    });
}

/// Fuzzes the handshake messages of both sides and the headers of a signed call. No decoder panics,
/// and no modified signature is accepted.
#[test]
fn harmful_handshakes_are_errors() {
    let id = || value::id([7; 16]);
    let asked = v1::HandshakeRequest {
        protocol_min: 1,
        protocol_max: 2,
        cluster: id(),
        nonce: id(),
        name: "http://node1:9000".to_owned(),
        ..Default::default()
    };
    let fingerprint = v1::SettingFingerprint { name: "region".to_owned(), fingerprint: id() };
    let answered = v1::HandshakeReply {
        session: id(),
        nonce: id(),
        proof: vec![7; 32].into(),
        settings: vec![fingerprint; 2],
        ..Default::default()
    };
    let unknown = v1::HandshakeRequest { cluster: Bytes::new(), ..asked.clone() };
    let alone = v1::HandshakeReply { settings: Vec::new(), ..answered.clone() };
    let samples = [
        asked.encode_to_vec(),
        unknown.encode_to_vec(),
        answered.encode_to_vec(),
        alone.encode_to_vec(),
    ];
    torment("handshakes", &samples, |bytes| {
        if let Ok(asked) = v1::HandshakeRequest::decode(bytes) {
            let _ = [&asked.nonce, &asked.cluster].map(|id| value::read_id(id, "id"));
        }
        if let Ok(answered) = v1::HandshakeReply::decode(bytes) {
            let _ = [&answered.session, &answered.cluster].map(|id| value::read_id(id, "id"));
            assert!(!key().proves(&[7; 16], &answered.nonce, &answered.proof), "it was made up");
        }
    });
    let signed = |number| {
        let stamp = wire::auth::Stamp { time_micros: NOW_MICROS, session: 5, number };
        let mut headers = HeaderMap::new();
        wire::auth::sign(&key(), "/Call", stamp, b"message", &mut headers);
        let names = ["holdfast-time", "holdfast-session", "holdfast-mac"];
        names.map(|name| headers[name].as_bytes().to_vec()).join(&b'\n')
    };
    let samples: Vec<Vec<u8>> = (1..=4).map(signed).collect();
    torment("signatures", &samples, |bytes| {
        let mut headers = HeaderMap::new();
        let names = ["holdfast-time", "holdfast-session", "holdfast-mac"];
        for (name, line) in names.into_iter().zip(bytes.split(|byte| *byte == b'\n')) {
            let Ok(value) = http::HeaderValue::from_bytes(line) else { return };
            headers.insert(name, value);
        }
        let _ = wire::auth::stamp_of(&headers);
        let is_true = wire::auth::verify(&key(), "/Call", &headers, b"message").is_ok();
        let is_known = || samples.iter().any(|right| bytes.to_ascii_lowercase().starts_with(right));
        assert!(!is_true || is_known(), "{bytes:02x?}");
    });
}
