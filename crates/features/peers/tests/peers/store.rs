//! A model of the store, with the real tracker, and of a link.

use std::{
    collections::HashMap,
    ops::Range,
    sync::{
        LazyLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_peers::*;
use holdfast_types::seam::Clock;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

pub const MIB: u64 = 1 << 20;

/// A link carries this much of one connection at a time, and then turns to the next.
pub const PACKET_BYTES: usize = 120 << 10;

/// The time that the store takes to begin a response.
const LATENCY: Duration = Duration::from_millis(2);

#[derive(Clone, Copy)]
pub struct PausedClock(pub Instant);

impl Clock for PausedClock {
    fn wall_micros(&self) -> u64 {
        1_800_000_000_000_000 + self.monotonic_micros()
    }

    fn monotonic_micros(&self) -> u64 {
        self.0.elapsed().as_micros() as u64
    }
}

/// One direction of a machine's network.
pub struct Link {
    bytes_per_second: u64,
    busy_until: Mutex<Instant>,
}

impl Link {
    pub fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, busy_until: Instant::now().into() }
    }

    /// Waits until both links have carried `bytes`.
    pub async fn carry(&self, to: &Self, bytes: usize) {
        sleep_until(self.reserve(bytes).max(to.reserve(bytes))).await;
    }

    fn reserve(&self, bytes: usize) -> Instant {
        let mut until = self.busy_until.lock();
        // Timers round up to a millisecond, which must not count as idle time.
        if Instant::now() > *until + Duration::from_millis(1) {
            *until = Instant::now();
        }
        *until += Duration::from_nanos(bytes as u64 * 1_000_000_000 / self.bytes_per_second);
        *until
    }
}

pub fn content(number: u8, size: u64) -> SharedContent {
    SharedContent { id: PeerBytes([number; 32]), size }
}

/// All blocks are different windows on the same noise, so a large content takes no memory.
pub fn block_of(content: SharedContent, number: u64) -> Bytes {
    static NOISE: LazyLock<Bytes> = LazyLock::new(|| {
        let mut noise = vec![0; MIB as usize];
        blake3::Hasher::new().finalize_xof().fill(&mut noise);
        noise.into()
    });
    let start = usize::from(content.id.0[0]) * 1024 + number as usize;
    let length = PEER_BLOCK_BYTES.min(content.size - number * PEER_BLOCK_BYTES);
    NOISE.slice(start..start + length as usize)
}

pub fn blocks_in(bytes: &Range<u64>) -> Range<u64> {
    bytes.start / PEER_BLOCK_BYTES..bytes.end.div_ceil(PEER_BLOCK_BYTES)
}

pub struct ModelStore {
    pub clock: PausedClock,
    pub link: Link,
    pub tracker: Mutex<PeerTracker>,
    pub sent_bytes: AtomicU64,
    pub hash_requests: AtomicU64,
    /// It fails GETs, and requests for tickets and hashes.
    pub is_down: AtomicBool,
    pub is_tracker_down: AtomicBool,
    pub is_tracker_frozen: AtomicBool,
    hashes: Mutex<HashMap<(SharedContent, u64), Bytes>>,
}

impl ModelStore {
    pub fn new(bytes_per_second: u64) -> Self {
        Self {
            clock: PausedClock(Instant::now()),
            link: Link::new(bytes_per_second),
            tracker: Mutex::default(),
            sent_bytes: AtomicU64::new(0),
            hash_requests: AtomicU64::new(0),
            is_down: AtomicBool::new(false),
            is_tracker_down: AtomicBool::new(false),
            is_tracker_frozen: AtomicBool::new(false),
            hashes: Mutex::default(),
        }
    }

    pub async fn ticket(&self, content: SharedContent) -> Option<String> {
        sleep(LATENCY).await;
        let expires_at = self.clock.wall_micros() / 1_000_000 + TICKET_SECONDS;
        let ticket = format!("{} {} {expires_at}", content.id.0[0], content.size);
        (!self.is_down.load(Relaxed)).then_some(ticket)
    }

    pub async fn announce(&self, announcement: PeerAnnouncement) -> Result<TrackerReply, String> {
        sleep(LATENCY).await;
        if self.is_tracker_frozen.load(Relaxed) {
            std::future::pending::<()>().await;
        }
        if self.is_tracker_down.load(Relaxed) {
            return Err("the tracker is down".into());
        }
        let ticket = announcement.join.as_ref().map(|join| open_ticket(&join.ticket));
        self.tracker.lock().announce(&announcement, ticket, self.clock.wall_micros())
    }

    pub async fn hashes(&self, request: HashRequest) -> Result<Bytes, String> {
        sleep(LATENCY).await;
        self.hash_requests.fetch_add(1, Relaxed);
        let VerifiedTicket { content, expires_at } = open_ticket(&request.ticket);
        if self.is_down.load(Relaxed) || expires_at <= self.clock.wall_micros() / 1_000_000 {
            return Err("no hashes".into());
        }
        let blocks = blocks_in(&content.segment(request.segment));
        let hash = || blocks.flat_map(|number| hash_block(&block_of(content, number))).collect();
        Ok(self.hashes.lock().entry((content, request.segment)).or_insert_with(hash).clone())
    }

    /// `None` while the store is down.
    pub async fn send(&self, content: SharedContent, number: u64, to: &Link) -> Option<Bytes> {
        let block = block_of(content, number);
        for packet in block.chunks(PACKET_BYTES) {
            if self.is_down.load(Relaxed) {
                return None;
            }
            self.sent_bytes.fetch_add(packet.len() as u64, Relaxed);
            self.link.carry(to, packet.len()).await;
        }
        Some(block)
    }
}

fn open_ticket(ticket: &str) -> VerifiedTicket {
    let fields = Vec::from_iter(ticket.split(' ').map(|field| field.parse::<u64>().unwrap()));
    VerifiedTicket { content: content(fields[0] as u8, fields[1]), expires_at: fields[2] }
}
