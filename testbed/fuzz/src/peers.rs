//! What caches that fill each other read. The first byte is the kind of input: a request to the
//! peer port, all that a peer responds, or announcements to the tracker.

use std::{
    io::{self, Cursor},
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_peers::{
    BlockRequest, BlockSink, ChainPlace, FillOrigin, HashRequest, OfferedPeer, PeerAnnouncement,
    PeerBytes, PeerFill, PeerHost, PeerMachine, PeerSettings, PeerStream, PeerTracker,
    SHARED_BYTES_MIN, SharedContent, TrackerReply, VerifiedTicket, hash_block,
};
use holdfast_types::seam::ManualClock;

/// Only the last block is fetched, which is short enough for an input.
const LAST_BLOCK: &[u8] = b"the end";
const CONTENT: SharedContent =
    SharedContent { id: PeerBytes([0; 32]), size: SHARED_BYTES_MIN + LAST_BLOCK.len() as u64 };

/// A store, and one peer that responds with these bytes.
struct ScriptedHost(Vec<u8>);

pub(crate) fn parse(input: &[u8]) -> bool {
    let parsed = match input {
        [b'q', bytes @ ..] => read_request(bytes),
        [b'f', bytes @ ..] => read_frames(bytes),
        [b'a', bytes @ ..] => read_announcements(bytes),
        _ => None,
    };
    parsed.is_some()
}

/// The MAC must cover every byte before it.
fn read_request(bytes: &[u8]) -> Option<()> {
    assert_eq!(BlockRequest::parse(bytes)?.signed_bytes(), bytes[..bytes.len() - 32]);
    Some(())
}

/// INV-CACHE-6: a fill ends with the store's bytes, whatever a peer sends.
fn read_frames(bytes: &[u8]) -> Option<()> {
    let host = Arc::new(ScriptedHost(bytes.to_vec()));
    let settings = PeerSettings { address: address(), upload_bytes_per_second: 1 };
    let machine = PeerMachine::new(settings, host.clone(), Arc::new(ManualClock::at(0)));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime").block_on(async {
        machine.announce().await;
        let fill = PeerFill::begin(&machine, CONTENT).expect("there is a tracker");
        let blocks = fill.fetch(SHARED_BYTES_MIN..CONTENT.size, &*host).await;
        assert_eq!(blocks, Ok(vec![Bytes::from_static(LAST_BLOCK)]));
    });
    machine.stats().passed_over.is_empty().then_some(())
}

/// Each line has the seconds since the last one, and an announcement. Every ticket is valid.
fn read_announcements(bytes: &[u8]) -> Option<()> {
    let mut tracker = PeerTracker::default();
    let mut now_micros = 0;
    for line in bytes.split(|byte| *byte == b'\n') {
        let (seconds, announcement): (u8, PeerAnnouncement) = serde_json::from_slice(line).ok()?;
        now_micros += u64::from(seconds) * 1_000_000;
        let ticket = VerifiedTicket { content: CONTENT, expires_at: u64::MAX };
        let reply = tracker.announce(&announcement, Some(ticket), now_micros).ok()?;
        let mut peers = reply.place.iter().flat_map(|place| &place.peers);
        assert!(peers.all(|peer| peer.address != announcement.address));
    }
    Some(())
}

fn address() -> SocketAddr {
    (Ipv4Addr::new(192, 0, 2, 1), 9100).into()
}

#[dyn_async]
impl PeerHost for ScriptedHost {
    async fn announce(&self, _: PeerAnnouncement) -> Result<TrackerReply, String> {
        let peer = OfferedPeer { address: address(), key: CONTENT.id, expires_at: u64::MAX };
        let place = Some(ChainPlace { content: CONTENT, rank: 1, peers: vec![peer] });
        Ok(TrackerReply { now_seconds: 0, needs_held: false, place })
    }

    async fn hashes(&self, _: HashRequest) -> Result<Bytes, String> {
        Ok(hash_block(LAST_BLOCK).repeat(3).into())
    }

    fn held(&self) -> Vec<PeerBytes> {
        Vec::new()
    }

    async fn read(&self, _: SharedContent, _: u64) -> Option<Bytes> {
        None
    }

    async fn connect(&self, _: SocketAddr) -> io::Result<Box<dyn PeerStream>> {
        Ok(Box::new(tokio::io::join(Cursor::new(self.0.clone()), tokio::io::sink())))
    }
}

#[dyn_async]
impl FillOrigin for ScriptedHost {
    type Error = ();

    async fn ticket(&self) -> Option<String> {
        Some(String::new())
    }

    async fn fetch(&self, _: Range<u64>, sink: &BlockSink<'_>) -> Result<(), ()> {
        sink(Bytes::from_static(LAST_BLOCK));
        Ok(())
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let numbers = [CONTENT.size, 1_800_000_000, 5, 1, 3].map(u64::to_be_bytes);
    let request = [b"qHFPEERS1".as_slice(), &[1; 32], numbers.as_flattened(), &[2; 32]].concat();
    let id = hex::encode(CONTENT.id.0);
    let line = |seconds: u8, number: u8, rest: &str| {
        let machine = format!(r#""instance":"{number}","address":"192.0.2.{number}:9100""#);
        format!(r#"[{seconds},{{{machine},"secret":"{id}",{rest}}}]"#)
    };
    let lines = [
        line(1, 1, &format!(r#""held":[{{"id":"{id}","rank":7}}]"#)),
        line(1, 2, r#""join":{"ticket":"","rank":null}"#),
        line(20, 2, r#""held":[]"#),
        line(20, 3, r#""join":{"ticket":"","rank":7}"#),
    ];
    let announcements = format!("a{}", lines.join("\n"));
    vec![request, b"fHFPEERS10123456789abcdefWWA".to_vec(), announcements.into()]
}
