//! Machines that fetch like a cache, the network between them, and what can go wrong with them.

use std::{
    collections::{BTreeSet, HashMap},
    io,
    net::{Ipv6Addr, SocketAddr},
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, future::pending, stream};
use holdfast_macros::dyn_async;
use holdfast_peers::*;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex, split},
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use crate::store::{Link, MIB, ModelStore, PACKET_BYTES, block_of, blocks_in};

const RANGE_BYTES: u64 = 8 * MIB;
const RANGES_AT_ONCE: usize = 4;
const FILES_AT_ONCE: usize = 4;
const GREETING_BYTES: usize = 24;

/// A test that takes longer has stalled.
const TEST_TIMEOUT: Duration = Duration::from_secs(900);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    Healthy,
    /// Its connections break, and new ones are refused.
    Dead,
    /// It accepts connections, and nothing moves.
    Frozen,
    /// Its disk keeps nothing, so it has only the blocks in its memory.
    Full,
    /// Its fills and its disk have wrong blocks, which it seals correctly.
    Lying,
    /// It says 'W' forever.
    Stalling,
    /// What it sends is changed on the way.
    Garbled,
}

pub struct Fleet {
    pub store: ModelStore,
    /// All bytes between peers, once a test has set it.
    pub wire: Mutex<Option<Vec<u8>>>,
    machines: Mutex<HashMap<SocketAddr, Arc<Machine>>>,
}

pub struct Machine {
    pub host: Arc<ModelHost>,
    pub peer: Arc<PeerMachine>,
    pub port: Arc<PeerPort>,
}

pub struct ModelHost {
    fleet: Arc<Fleet>,
    pub address: SocketAddr,
    up: Link,
    down: Link,
    condition: watch::Sender<Condition>,
    /// The store refuses its tickets and GETs.
    pub is_revoked: AtomicBool,
    /// A block is compared with the content before it is written, so its number is enough.
    pub disk: Mutex<HashMap<SharedContent, BTreeSet<u64>>>,
    /// Its connections in both directions: at present, and the most so far.
    pub connections: Mutex<(usize, usize)>,
}

struct ModelOrigin<'a>(&'a ModelHost, SharedContent);

pub fn address(number: usize) -> SocketAddr {
    (Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, number as u16), 9100).into()
}

pub fn seconds(count: f64) -> Duration {
    Duration::from_secs_f64(count)
}

impl Fleet {
    /// Runs a test with a store whose link has this rate.
    pub fn run<T>(bytes_per_second: u64, test: impl AsyncFnOnce(&Arc<Self>) -> T) -> T {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
            let store = ModelStore::new(bytes_per_second);
            let fleet = Arc::new(Self { store, wire: None.into(), machines: Mutex::default() });
            let outcome = timeout(TEST_TIMEOUT, test(&fleet)).await.expect("nothing stalls");
            fleet.machines.lock().clear();
            outcome
        })
    }

    /// Starts a machine, in place of any other with that number. Rates are in bytes per second.
    pub async fn start(self: &Arc<Self>, number: usize, link: u64, upload: u64) -> Arc<Machine> {
        let host = Arc::new(ModelHost {
            fleet: self.clone(),
            address: address(number),
            up: Link::new(link),
            down: Link::new(link),
            condition: watch::Sender::new(Condition::Healthy),
            is_revoked: AtomicBool::new(false),
            disk: Mutex::default(),
            connections: Mutex::default(),
        });
        let settings = PeerSettings { address: host.address, upload_bytes_per_second: upload };
        let peer = PeerMachine::new(settings, host.clone(), Arc::new(self.store.clock));
        let machine = Arc::new(Machine { host, port: PeerPort::new(peer.clone()), peer });
        self.machines.lock().insert(address(number), machine.clone());
        machine.peer.announce().await;
        let peer = machine.peer.clone();
        tokio::spawn(async move {
            loop {
                sleep(ANNOUNCE_INTERVAL).await;
                peer.announce().await;
            }
        });
        machine
    }

    /// Starts machines that have equal links and no upload limit.
    pub async fn start_all(self: &Arc<Self>, count: usize, link: u64) -> Vec<Arc<Machine>> {
        let mut machines = Vec::new();
        for number in 0..count {
            machines.push(self.start(number, link, u64::MAX).await);
        }
        machines
    }

    /// How many times the store has sent these files.
    pub fn copies(&self, files: &[SharedContent]) -> f64 {
        let size: u64 = files.iter().map(|file| file.size).sum();
        self.store.sent_bytes.load(Relaxed) as f64 / size as f64
    }

    fn record(&self, bytes: &[u8]) {
        if let Some(wire) = &mut *self.wire.lock() {
            wire.extend_from_slice(bytes);
        }
    }
}

impl Machine {
    pub fn set(&self, condition: Condition) {
        self.host.condition.send_replace(condition);
    }

    pub fn passed_over(&self) -> Vec<(SocketAddr, &'static str)> {
        self.peer.stats().passed_over
    }

    /// Fetches whole files in a task, which returns the seconds that it has taken.
    pub fn warm(self: &Arc<Self>, files: &[SharedContent]) -> JoinHandle<f64> {
        self.warm_from(files, 0)
    }

    /// Leaves out the bytes of each file before `start`.
    pub fn warm_from(self: &Arc<Self>, files: &[SharedContent], start: u64) -> JoinHandle<f64> {
        let machine = self.clone();
        let files = stream::iter(files.to_vec());
        tokio::spawn(async move {
            let began = Instant::now();
            files.for_each_concurrent(FILES_AT_ONCE, |file| machine.fill(file, start)).await;
            began.elapsed().as_secs_f64()
        })
    }

    async fn fill(&self, content: SharedContent, start: u64) {
        let fill = PeerFill::begin(&self.peer, content).expect("the store has a tracker");
        let starts = stream::iter((start..content.size).step_by(RANGE_BYTES as usize));
        let fetches = starts.map(|start| self.fetch(&fill, content, start));
        fetches.buffered(RANGES_AT_ONCE).count().await;
    }

    /// INV-CACHE-6: whatever its peers do, a machine gets exactly the store's bytes.
    async fn fetch(&self, fill: &PeerFill, content: SharedContent, start: u64) {
        let range = start..content.size.min(start + RANGE_BYTES);
        let blocks = loop {
            match fill.fetch(range.clone(), &ModelOrigin(&self.host, content)).await {
                Ok(blocks) => break blocks,
                Err(()) => sleep(seconds(0.5)).await,
            }
        };
        assert_eq!(blocks.len(), blocks_in(&range).count());
        for (number, block) in blocks_in(&range).zip(&blocks) {
            let is_right = *block == block_of(content, number);
            assert!(is_right || self.host.is(Condition::Lying), "block {number} is wrong");
        }
        if !self.host.is(Condition::Full) {
            self.host.disk.lock().entry(content).or_default().extend(blocks_in(&range));
        }
    }
}

impl ModelHost {
    fn is(&self, condition: Condition) -> bool {
        *self.condition.borrow() == condition
    }

    async fn until(&self, is_reached: fn(&Condition) -> bool) {
        self.condition.subscribe().wait_for(is_reached).await.unwrap();
    }

    async fn stop_unless_running(&self) {
        if self.is(Condition::Dead) || self.is(Condition::Frozen) {
            pending::<()>().await;
        }
    }

    fn count_connection(&self, change: isize) {
        let mut counts = self.connections.lock();
        counts.0 = counts.0.strict_add_signed(change);
        counts.1 = counts.1.max(counts.0);
    }
}

fn forge(block: &[u8]) -> Bytes {
    let mut forged = block.to_vec();
    forged[block.len() / 2] ^= 1;
    forged.into()
}

#[dyn_async]
impl PeerHost for ModelHost {
    async fn announce(&self, announcement: PeerAnnouncement) -> Result<TrackerReply, String> {
        self.stop_unless_running().await;
        self.fleet.store.announce(announcement).await
    }

    async fn hashes(&self, request: HashRequest) -> Result<Bytes, String> {
        self.fleet.store.hashes(request).await
    }

    fn held(&self) -> Vec<PeerBytes> {
        let disk = self.disk.lock();
        let last = |content: &SharedContent| (content.size - 1) / PEER_BLOCK_BYTES;
        disk.iter().filter(|(of, blocks)| blocks.contains(&last(of))).map(|it| it.0.id).collect()
    }

    async fn read(&self, content: SharedContent, number: u64) -> Option<Bytes> {
        self.disk.lock().get(&content)?.get(&number)?;
        let block = block_of(content, number);
        Some(if self.is(Condition::Lying) { forge(&block) } else { block })
    }

    /// A liar has no peers, since their blocks would be right.
    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn PeerStream>> {
        self.stop_unless_running().await;
        let [client, server] =
            [self.address, address].map(|it| self.fleet.machines.lock()[&it].clone());
        if server.host.is(Condition::Dead) || self.is(Condition::Lying) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (stream, near) = duplex(PACKET_BYTES);
        let (far, accepted) = duplex(PACKET_BYTES);
        server.port.accept(Box::new(accepted));
        tokio::spawn(async move {
            let ends = [&*client.host, &*server.host];
            ends.iter().for_each(|end| end.count_connection(1));
            carry_connection(ends, near, far).await;
            ends.iter().for_each(|end| end.count_connection(-1));
        });
        Ok(Box::new(stream))
    }
}

async fn carry_connection(
    [client, server]: [&ModelHost; 2],
    near: DuplexStream,
    far: DuplexStream,
) {
    let (mut from_client, mut to_client) = split(near);
    let (mut from_server, mut to_server) = split(far);
    let requests = async {
        let mut packet = Vec::with_capacity(256);
        while from_client.read_buf(&mut packet).await? > 0 {
            client.fleet.record(&packet);
            // A server that has closed the connection may still have bytes on their way.
            let _ = to_server.write_all(&packet).await;
            packet.clear();
        }
        io::Result::Ok(())
    };
    let responses = async {
        let mut packet = Vec::with_capacity(PACKET_BYTES);
        let mut count = 0;
        loop {
            if server.is(Condition::Stalling) && count >= GREETING_BYTES {
                sleep(seconds(0.4)).await;
                packet.push(b'W');
            } else {
                from_server.read_buf(&mut packet).await?;
            }
            server.stop_unless_running().await;
            client.stop_unless_running().await;
            let Some(last) = packet.last_mut() else { return io::Result::Ok(()) };
            *last ^= u8::from(server.is(Condition::Garbled) && count >= GREETING_BYTES);
            server.up.carry(&client.down, packet.len()).await;
            client.fleet.record(&packet);
            to_client.write_all(&packet).await?;
            count += packet.len();
            packet.clear();
        }
    };
    tokio::select! {
        biased;
        () = client.until(|it| matches!(it, Condition::Dead | Condition::Lying)) => {}
        () = server.until(|it| *it == Condition::Dead) => {}
        _ = requests => {}
        _ = responses => {}
    }
}

#[dyn_async]
impl FillOrigin for ModelOrigin<'_> {
    type Error = ();

    async fn ticket(&self) -> Option<String> {
        let Self(host, content) = self;
        host.fleet.store.ticket(*content).await.filter(|_| !host.is_revoked.load(Relaxed))
    }

    async fn fetch(&self, range: Range<u64>, sink: &BlockSink<'_>) -> Result<(), ()> {
        let Self(host, content) = self;
        for number in blocks_in(&range) {
            host.stop_unless_running().await;
            if host.is_revoked.load(Relaxed) {
                return Err(());
            } else if host.is(Condition::Lying) {
                let block = forge(&block_of(*content, number));
                sleep(seconds(0.05)).await;
                sink(block);
            } else {
                sink(host.fleet.store.send(*content, number, &host.down).await.ok_or(())?);
            }
        }
        Ok(())
    }
}
