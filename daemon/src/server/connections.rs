//! Bounds the connections of clients: how many there are, how long one may be idle, and which one makes room for
//! another.
//!
//! ```text
//!           a request                    its answer is gone
//!   idle ---------------> busy: stays --------------------> idle: stays for IDLE_MAX, or until others need its place
//!     | a peer's call is answered
//!     v
//!   peer: stays, and has no place among clients
//! ```
//! When all places are taken, the address with the most connections loses the one that has been idle for longest.
//! A connection that was told to end lets no request in after a moment, and counts until its socket is closed. Strangers
//! who hold thousands therefore keep nobody out, and clients behind one address may have all places as long
//! as nobody else wants any. Peers connect as strangers do, and authenticate at once: for them there are some more
//! places than clients can be busy on.

use std::{
    cmp::Reverse,
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore},
    time::Instant,
};

/// A client has this long for its first request, and for the headers of each request, so that silent connections do not
/// pile up.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// An idle connection is kept for this long. Clients and balancers keep theirs in a pool for a shorter time, so that
/// they end it and never send on one that the server has just closed. The longest known is a balancer's, 10 minutes.
pub const IDLE_MAX: Duration = Duration::from_secs(660);

/// A client that takes none of its refusals for this long is gone, or wants to cost memory. They are short.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection that was told to end has this long for requests and data that are on their way.
const FAREWELL: Duration = Duration::from_secs(4);

/// When all places are taken, one in this many is freed at a time, because choosing them reads the whole list.
const FREED_SHARE: usize = 64;

/// The most connections that are within the head of a request, or within a frame that belongs to none. These take up to
/// 256 KiB, and honest ones are complete at once. Beyond the bound, the connection that has taken longest ends.
const SPEAKING_MAX: usize = 512;

/// An idle connection of HTTP/2 brings some kilobytes of pings in [`IDLE_MAX`]. More is the beginning of something.
const CHATTER_BYTES_MAX: usize = 16 << 10;

/// The most refusals that clients have not taken. Each takes up to 16 KiB, and some for its stream. Honest clients take
/// theirs at once. Beyond the bound, the connections with the most of them end.
const REFUSALS_MAX: usize = 4096;

/// One more place for this many is for connections that have not shown yet whether they are peers', and another one for
/// those that were told to end.
const RESERVE_SHARE: usize = 8;

/// The fewest such places, for each peer has several connections.
const RESERVE_MIN: usize = 16;

/// One connection in this many may be busy with the rest of a body whose request was refused. Anybody can have that.
const LINGERING_SHARE: usize = 8;

/// The connections of clients, and of strangers who may be peers.
pub(crate) struct ClientConnections {
    /// The most connections that clients may be busy on.
    busy_max: usize,
    busy: AtomicUsize,
    /// The number of connections that are within a request's head.
    speaking: AtomicUsize,
    /// The number of refusals that were not taken.
    refusals: AtomicUsize,
    lingering: Arc<Semaphore>,
    began: Instant,
    present: Mutex<Present>,
    next: AtomicU64,
}

/// The connections whose sockets are open, but for those of peers.
#[derive(Default)]
struct Present {
    staying: HashMap<u64, Arc<ClientConnection>>,
    /// They were told to end.
    leaving: HashMap<u64, Arc<ClientConnection>>,
}

/// One connection.
pub struct ClientConnection {
    clients: Arc<ClientConnections>,
    number: u64,
    address: IpAddr,
    network: IpAddr,
    is_peer: AtomicBool,
    has_asked: AtomicBool,
    is_http2: AtomicBool,
    /// Requests whose responses are not sent to the last byte, but for refusals.
    requests: AtomicUsize,
    /// Requests whose bodies are on their way.
    bodies: AtomicUsize,
    /// Refusals that the client has not taken.
    refusals: AtomicUsize,
    /// Milliseconds from `began` to the time when the first of them was there, or when the client last took one.
    refusal_since: AtomicU64,
    /// Milliseconds from `began` to the time when it connected, or when its last response was sent.
    idle_since: AtomicU64,
    /// One more than the milliseconds at which the head of a request began; 0 when none did.
    heard_at: AtomicU64,
    /// Bytes that came on HTTP/2 while no request was under way.
    chatter_bytes: AtomicUsize,
    /// One more than the milliseconds at which the connection was told to end; 0 when it was not.
    dismissed_at: AtomicU64,
    leave: Notify,
    /// It has to end at once.
    cut: Notify,
}

/// A request under way, or a part of it. Its connection is busy until all clones are dropped.
pub struct ActiveRequest(Arc<ClientConnection>);

/// The body of a request, which is on its way until this is dropped. Its connection is busy meanwhile.
pub struct ActiveBody(ActiveRequest);

/// A refusal that its client has not taken yet.
pub struct UntakenRefusal(Arc<ClientConnection>);

/// A connection's place, given back when dropped.
pub(crate) struct ConnectionPermit(pub Arc<ClientConnection>);

impl ClientConnections {
    /// Connections of clients that may be busy on `busy_max` of them.
    #[must_use]
    pub fn new(busy_max: usize) -> Arc<Self> {
        Arc::new(Self {
            busy_max,
            busy: AtomicUsize::new(0),
            speaking: AtomicUsize::new(0),
            refusals: AtomicUsize::new(0),
            lingering: Arc::new(Semaphore::new((busy_max / LINGERING_SHARE).max(1))),
            began: Instant::now(),
            present: Mutex::default(),
            next: AtomicU64::new(0),
        })
    }

    /// A place for a connection from `address`; `None` when all others are busy.
    #[must_use]
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let reserve = (self.busy_max / RESERVE_SHARE).max(RESERVE_MIN);
        let places = self.busy_max + reserve;
        let mut present = self.present.lock();
        if present.staying.len() >= places {
            for number in dispensable(&present.staying, places / FREED_SHARE + 1) {
                present.dismiss(number);
            }
        }
        let sockets = present.staying.len() + present.leaving.len();
        present.hurry(sockets.saturating_sub(places + reserve / 2));
        if present.staying.len() >= places || sockets >= places + reserve {
            return None;
        }
        let client = Arc::new(ClientConnection {
            clients: self.clone(),
            number: self.next.fetch_add(1, Relaxed),
            address,
            network: network(address),
            is_peer: AtomicBool::new(false),
            has_asked: AtomicBool::new(false),
            is_http2: AtomicBool::new(false),
            requests: AtomicUsize::new(0),
            bodies: AtomicUsize::new(0),
            refusals: AtomicUsize::new(0),
            refusal_since: AtomicU64::new(0),
            idle_since: AtomicU64::new(self.now()),
            heard_at: AtomicU64::new(0),
            chatter_bytes: AtomicUsize::new(0),
            dismissed_at: AtomicU64::new(0),
            leave: Notify::new(),
            cut: Notify::new(),
        });
        present.staying.insert(client.number, client.clone());
        Some(ConnectionPermit(client))
    }

    /// The number of open connections, without those of peers.
    pub(crate) fn count(&self) -> usize {
        let present = self.present.lock();
        present.staying.len() + present.leaving.len()
    }

    /// Ends the connections that have been within a head for longest.
    fn hush(&self) {
        let mut present = self.present.lock();
        let speaking = present.staying.values().filter(|client| client.heard_at.load(Relaxed) > 0);
        let mut speaking: Vec<_> =
            speaking.map(|client| (client.heard_at.load(Relaxed), client.number)).collect();
        speaking.sort_unstable();
        for (_, number) in speaking.iter().take(SPEAKING_MAX / FREED_SHARE) {
            // A response that is under way is completed, and then the connection ends: it counts no more.
            if let Some(client) = present.staying.get(number).filter(|client| !client.is_speaking())
            {
                client.has_spoken();
            }
            present.dismiss(*number);
        }
    }

    /// Ends the connections with the most refusals that were not taken.
    fn forget_refusals(&self) {
        let mut present = self.present.lock();
        let clients = present.staying.values().chain(present.leaving.values());
        let mut hoards: Vec<_> = clients
            .map(|client| (Reverse(client.refusals.load(Relaxed)), client.number))
            .filter(|(Reverse(refusals), _)| *refusals > 0)
            .collect();
        hoards.sort_unstable();
        let mut freed = 0;
        for (Reverse(refusals), number) in hoards {
            present.dismiss(number);
            if let Some(client) = present.leaving.get(&number) {
                client.cut.notify_one();
            }
            freed += refusals;
            if freed >= REFUSALS_MAX / FREED_SHARE {
                return;
            }
        }
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }
}

impl Present {
    /// Tells a connection to end.
    fn dismiss(&mut self, number: u64) {
        if let Some(client) = self.staying.remove(&number) {
            client.dismissed_at.store(client.clients.now() + 1, Relaxed);
            client.leave.notify_one();
            self.leaving.insert(number, client);
        }
    }

    /// Ends `count` of those at once that were told to, the first ones first. Busy ones may complete their requests.
    fn hurry(&self, count: usize) {
        if count == 0 {
            return;
        }
        let idle = self.leaving.values().filter(|client| client.requests.load(Relaxed) == 0);
        let mut idle: Vec<_> = idle.collect();
        idle.sort_unstable_by_key(|client| (client.dismissed_at.load(Relaxed), client.number));
        idle.iter().take(count).for_each(|client| client.cut.notify_one());
    }

    fn remove(&mut self, number: u64) {
        self.staying.remove(&number);
        self.leaving.remove(&number);
    }
}

/// The part of an address that stands for one client. IPv6 gives a whole network to each (RFC 6177).
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)))
        }
        older @ IpAddr::V4(_) => older,
    }
}

/// Up to `count` idle connections to end. Networks with the most connections come first, and of each the connection
/// that has been idle for longest.
fn dispensable(present: &HashMap<u64, Arc<ClientConnection>>, count: usize) -> Vec<u64> {
    let mut crowds: HashMap<IpAddr, usize> = HashMap::new();
    present.values().for_each(|client| *crowds.entry(client.network).or_default() += 1);
    let idle = present.values().filter(|client| client.requests.load(Relaxed) == 0);
    let mut idle: Vec<_> = idle
        .map(|client| (client.idle_since.load(Relaxed), client.number, client.network))
        .collect();
    idle.sort_unstable();
    let mut ranked: Vec<_> = idle
        .into_iter()
        .map(|(since, number, network)| {
            // The number of connections that its network has left when this one is chosen.
            let crowd = crowds.get_mut(&network).expect("it was counted");
            *crowd -= 1;
            (Reverse(*crowd), since, number)
        })
        .collect();
    ranked.sort_unstable();
    ranked.into_iter().take(count).map(|(_, _, number)| number).collect()
}

impl ClientConnection {
    /// Where it came from.
    #[must_use]
    pub const fn address(&self) -> IpAddr {
        self.address
    }

    /// Notes that `bytes` came on the connection. While a body is on its way they are the body's. On HTTP/2 they need
    /// not belong to a request at all, for there are pings.
    pub fn heard(&self, bytes: usize) {
        let is_http2 = self.is_http2.load(Relaxed);
        let under_way = if is_http2 { &self.requests } else { &self.bodies };
        if self.is_peer.load(Relaxed) || under_way.load(Relaxed) > 0 {
            return;
        }
        let chatter = self.chatter_bytes.fetch_add(bytes, Relaxed) + bytes;
        if is_http2 && chatter <= CHATTER_BYTES_MAX {
            return;
        }
        let now = self.clients.now() + 1;
        if self.heard_at.compare_exchange(0, now, Relaxed, Relaxed).is_ok()
            && self.clients.speaking.fetch_add(1, Relaxed) >= SPEAKING_MAX
        {
            self.clients.hush();
        }
    }

    /// Whether the connection is idle, and a request has begun to come.
    fn is_speaking(&self) -> bool {
        self.heard_at.load(Relaxed) > 0 && self.requests.load(Relaxed) == 0
    }

    /// Whether the connection can only be cut, because half a request lies there.
    pub(crate) fn is_within_head(&self) -> bool {
        self.is_speaking() && !self.is_http2.load(Relaxed)
    }

    fn has_spoken(&self) {
        self.chatter_bytes.store(0, Relaxed);
        if self.heard_at.swap(0, Relaxed) > 0 {
            self.clients.speaking.fetch_sub(1, Relaxed);
        }
    }

    /// Notes a client's request. `None` when clients are busy on as many connections as they may be, or when the
    /// connection was told to end and the client must know.
    #[must_use]
    pub fn ask(self: &Arc<Self>, is_http2: bool) -> Option<ActiveRequest> {
        self.has_asked.store(true, Relaxed);
        self.is_http2.store(is_http2, Relaxed);
        self.has_spoken();
        let dismissed = self.dismissed_at.load(Relaxed).checked_sub(1);
        if dismissed.is_some_and(|at| u128::from(self.clients.now() - at) >= FAREWELL.as_millis()) {
            return None;
        }
        let is_first = self.requests.fetch_add(1, Relaxed) == 0;
        let busy = ActiveRequest(self.clone());
        let others = if is_first { self.clients.busy.fetch_add(1, Relaxed) } else { 0 };
        (others < self.clients.busy_max).then_some(busy)
    }

    /// Notes a refusal. It ends when the client has taken it.
    #[must_use]
    pub fn refuse(self: &Arc<Self>) -> UntakenRefusal {
        if self.refusals.fetch_add(1, Relaxed) == 0 {
            self.refusal_since.store(self.clients.now(), Relaxed);
        }
        if self.clients.refusals.fetch_add(1, Relaxed) >= REFUSALS_MAX {
            self.clients.forget_refusals();
        }
        UntakenRefusal(self.clone())
    }

    /// The places of those who may be busy with the rest of a body.
    pub fn lingering(&self) -> Arc<Semaphore> {
        self.clients.lingering.clone()
    }

    /// Notes that the connection is a peer's, which knows the cluster's secret.
    pub(crate) fn show_peer(&self) {
        self.has_spoken();
        if !self.is_peer.swap(true, Relaxed) {
            self.clients.present.lock().remove(self.number);
        }
    }

    /// Tells the connection to end when its requests are answered.
    pub(crate) fn dismiss(&self) {
        self.clients.present.lock().dismiss(self.number);
    }

    /// Returns when the connection has been idle for too long, or has to make room.
    pub(crate) async fn has_to_leave(&self) {
        loop {
            let left = self.timeout(self.clients.now());
            if left.is_some_and(|left| left.is_zero()) {
                return;
            }
            // A request may begin meanwhile, which shortens the time.
            let look_again = left.unwrap_or(HEADER_TIMEOUT).min(HEADER_TIMEOUT);
            tokio::select! {
                () = self.leave.notified() => return,
                () = tokio::time::sleep(look_again) => {}
            }
        }
    }

    /// Returns when a connection that was told to end has had its time and nothing is under way on it, or when it has
    /// to end at once.
    pub async fn is_done(&self) {
        loop {
            tokio::select! {
                () = self.cut.notified() => return,
                () = tokio::time::sleep(FAREWELL) => {}
            }
            let idle = self.clients.now().saturating_sub(self.idle_since.load(Relaxed));
            let is_busy = self.requests.load(Relaxed) > 0 || self.is_peer.load(Relaxed);
            if !is_busy && u128::from(idle) >= FAREWELL.as_millis() {
                return;
            }
        }
    }

    /// How long the connection may go on as it is; `None` without a limit.
    fn timeout(&self, now: u64) -> Option<Duration> {
        if self.requests.load(Relaxed) > 0 || self.is_peer.load(Relaxed) {
            return None;
        }
        let idle_since = self.idle_since.load(Relaxed);
        let heard_at = self.heard_at.load(Relaxed).checked_sub(1);
        let (since, most) = match (self.has_asked.load(Relaxed), heard_at) {
            _ if self.refusals.load(Relaxed) > 0 => {
                (self.refusal_since.load(Relaxed), REFUSAL_TIMEOUT)
            }
            (false, _) => (idle_since, HEADER_TIMEOUT),
            (true, Some(heard_at)) => (heard_at, HEADER_TIMEOUT),
            (true, None) => (idle_since, IDLE_MAX),
        };
        Some(most.saturating_sub(Duration::from_millis(now.saturating_sub(since))))
    }
}

impl Clone for ActiveRequest {
    fn clone(&self) -> Self {
        self.0.requests.fetch_add(1, Relaxed);
        Self(self.0.clone())
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let Self(client) = self;
        client.idle_since.store(client.clients.now(), Relaxed);
        if client.requests.fetch_sub(1, Relaxed) == 1 {
            client.clients.busy.fetch_sub(1, Relaxed);
        }
    }
}

impl ActiveRequest {
    /// Notes that its body is on its way.
    #[must_use]
    pub fn body(&self) -> ActiveBody {
        self.0.bodies.fetch_add(1, Relaxed);
        ActiveBody(self.clone())
    }
}

impl Drop for ActiveBody {
    fn drop(&mut self) {
        let ActiveRequest(client) = &self.0;
        client.bodies.fetch_sub(1, Relaxed);
    }
}

impl Drop for UntakenRefusal {
    fn drop(&mut self) {
        let Self(client) = self;
        client.refusal_since.store(client.clients.now(), Relaxed);
        client.refusals.fetch_sub(1, Relaxed);
        client.clients.refusals.fetch_sub(1, Relaxed);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.has_spoken();
        self.0.clients.present.lock().remove(self.0.number);
    }
}

#[cfg(test)]
mod tests;
