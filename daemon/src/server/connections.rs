//! Limits client connections: how many there are, how long they may be idle, and which are closed
//! to admit new ones.
//!
//! A connection is *busy* while it has a request in progress, and *idle* otherwise. A *dismissed*
//! connection was told to close. It accepts requests only for a short grace period, and counts
//! towards the connection limit until its socket is closed. A *request head* is a request's first
//! line and headers. A *refusal* is an error response, or any response that the router produces
//! itself. A refusal does not keep its connection busy. Instead, separate limits apply to the
//! refusals that clients have not read yet.
//!
//! ```text
//!         request            response sent
//!   idle ---------> busy ------------------> idle, until IDLE_MAX or until it is dismissed
//!     |
//!     | an authenticated fabric call
//!     v
//!   peer: stays open, and does not count as a client
//! ```
//!
//! At the connection limit, the address with the most connections loses its longest-idle
//! connection. Anonymous clients with thousands of idle connections therefore cannot lock others
//! out, and clients behind one address can use every connection while no other client needs one.
//! Peers look like clients until they authenticate, which they do at once. To let them in, the
//! connection limit is somewhat higher than the limit on busy connections.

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

/// The time limit for a connection's first request and for each request head, so that silent
/// connections do not pile up.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// How long an idle connection is kept. This exceeds the idle timeouts of clients and load
/// balancers, so that they close first and never send on a connection that the server has just
/// closed. The longest known timeout is a load balancer's 10 minutes.
pub const IDLE_MAX: Duration = Duration::from_secs(660);

/// How long an idle connection is kept while its client reads none of its refusals. Such a client
/// is gone, or is trying to waste memory.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The grace period of a dismissed connection, for requests and data that are already in flight.
const DISMISS_GRACE: Duration = Duration::from_secs(4);

/// When a limit is reached, connections are closed to free about `limit / FREED_SHARE`. They are
/// closed in batches, because choosing them scans all connections.
const FREED_SHARE: usize = 64;

/// The limit on connections with an incomplete request head, or an incomplete HTTP/2 frame outside
/// any request. Each can buffer 256 KiB, and legitimate clients complete theirs at once. Above the
/// limit, the connections that have taken longest are dismissed.
const PARTIAL_HEADS_MAX: usize = 512;

/// An idle HTTP/2 connection receives a few kilobytes of pings within [`IDLE_MAX`]. More than this
/// counts as an incomplete request head.
const CHATTER_BYTES_MAX: usize = 16 << 10;

/// The limit on unread refusals. An error response takes up to 16 KiB plus the state of its stream,
/// and legitimate clients read theirs at once. Above the limit, the connections with the most
/// unread refusals are closed.
const REFUSALS_MAX: usize = 4096;

/// A *reserve* is a number of connections that may be open beyond the limit on busy connections.
/// Its size is `busy_max / RESERVE_SHARE`. There are two reserves: one for connections that may
/// turn out to be peers, and one for dismissed connections.
const RESERVE_SHARE: usize = 8;

/// The smallest reserve, because each peer opens several connections.
const RESERVE_MIN: usize = 16;

/// At most `busy_max / LINGERING_SHARE` bodies of refused requests are drained (read and discarded)
/// at once. The limit exists because any anonymous client can send such a body.
const LINGERING_SHARE: usize = 8;

/// The connections of clients, including those of peers that have not authenticated yet.
pub(crate) struct ClientConnections {
    /// The limit on busy connections.
    busy_max: usize,
    busy: AtomicUsize,
    /// The number of connections with an incomplete request head.
    speaking: AtomicUsize,
    /// The number of unread refusals.
    refusals: AtomicUsize,
    lingering: Arc<Semaphore>,
    began: Instant,
    present: Mutex<OpenConnections>,
    next: AtomicU64,
}

/// The connections whose sockets are open, except those of peers.
#[derive(Default)]
struct OpenConnections {
    staying: HashMap<u64, Arc<ClientConnection>>,
    /// The dismissed connections.
    leaving: HashMap<u64, Arc<ClientConnection>>,
}

/// The state of one connection. Its times are in milliseconds since `ClientConnections::began`.
pub struct ClientConnection {
    clients: Arc<ClientConnections>,
    number: u64,
    address: IpAddr,
    network: IpAddr,
    is_peer: AtomicBool,
    has_asked: AtomicBool,
    is_http2: AtomicBool,
    /// The number of [`ActiveRequest`] guards. The connection is busy unless this is 0.
    requests: AtomicUsize,
    /// The number of request bodies that are being received.
    bodies: AtomicUsize,
    /// The number of unread refusals.
    refusals: AtomicUsize,
    /// When the first unread refusal was created, or when the client last read one.
    refusal_since: AtomicU64,
    /// When the connection was accepted, or when its last response was sent.
    idle_since: AtomicU64,
    /// When the incomplete request head began, plus 1; 0 if there is none.
    head_began_at: AtomicU64,
    /// The bytes received outside requests since the last request began. Only HTTP/2 uses this.
    chatter_bytes: AtomicUsize,
    /// When the connection was dismissed, plus 1; 0 if it was not.
    dismissed_at: AtomicU64,
    leave: Notify,
    /// Notified when the connection must close immediately.
    cut: Notify,
}

/// A guard for a request in progress. Its connection is busy until all clones are dropped.
pub struct ActiveRequest(Arc<ClientConnection>);

/// A guard for a request body that is being received. It also keeps its connection busy.
pub struct ActiveBody(ActiveRequest);

/// A guard for a refusal that the client has not read yet.
pub struct UnreadRefusal(Arc<ClientConnection>);

/// A connection's share of the connection limit, which is released on drop.
pub(crate) struct ConnectionPermit(pub Arc<ClientConnection>);

impl ClientConnections {
    /// Creates an empty set of connections, of which `busy_max` may be busy at a time.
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

    /// Admits a connection from `address`, and dismisses idle ones if necessary. Returns `None` if
    /// all others are busy, or too many dismissed ones are still open.
    #[must_use]
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let reserve = (self.busy_max / RESERVE_SHARE).max(RESERVE_MIN);
        let places = self.busy_max + reserve;
        let mut present = self.present.lock();
        if present.staying.len() >= places {
            for number in choose_idle_to_dismiss(&present.staying, places / FREED_SHARE + 1) {
                present.dismiss(number);
            }
        }
        let sockets = present.staying.len() + present.leaving.len();
        present.close_dismissed(sockets.saturating_sub(places + reserve / 2));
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
            head_began_at: AtomicU64::new(0),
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

    /// Dismisses the connections whose request heads have been incomplete for longest.
    fn dismiss_slowest_heads(&self) {
        let mut present = self.present.lock();
        let speaking =
            present.staying.values().filter(|client| client.head_began_at.load(Relaxed) > 0);
        let mut speaking: Vec<_> =
            speaking.map(|client| (client.head_began_at.load(Relaxed), client.number)).collect();
        speaking.sort_unstable();
        for (_, number) in speaking.iter().take(PARTIAL_HEADS_MAX / FREED_SHARE) {
            // A busy connection stays open until its response is sent, so stop counting its
            // incomplete head now.
            if let Some(client) =
                present.staying.get(number).filter(|client| !client.has_partial_head())
            {
                client.clear_partial_head();
            }
            present.dismiss(*number);
        }
    }

    /// Closes the connections with the most unread refusals.
    fn close_most_unread_refusals(&self) {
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

impl OpenConnections {
    /// Tells a connection to close.
    fn dismiss(&mut self, number: u64) {
        if let Some(client) = self.staying.remove(&number) {
            client.dismissed_at.store(client.clients.now() + 1, Relaxed);
            client.leave.notify_one();
            self.leaving.insert(number, client);
        }
    }

    /// Closes up to `count` dismissed connections immediately, earliest first. Busy ones are
    /// spared, so that they can complete their requests.
    fn close_dismissed(&self, count: usize) {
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

/// The key for per-client limits: the IPv4 address, or the IPv6 /64 prefix, because one IPv6 client
/// has a whole network (RFC 6177).
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)))
        }
        older @ IpAddr::V4(_) => older,
    }
}

/// Chooses up to `count` idle connections to dismiss. Connections are grouped by [`network`], and
/// the largest groups come first. Within a group, the longest-idle connection comes first.
fn choose_idle_to_dismiss(present: &HashMap<u64, Arc<ClientConnection>>, count: usize) -> Vec<u64> {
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
            // Rank each connection by how many its network would have left after closing it, so
            // that the networks with the most connections lose theirs first.
            let crowd = crowds.get_mut(&network).expect("the connection's network is tracked");
            *crowd -= 1;
            (Reverse(*crowd), since, number)
        })
        .collect();
    ranked.sort_unstable();
    ranked.into_iter().take(count).map(|(_, _, number)| number).collect()
}

impl ClientConnection {
    /// The client's address.
    #[must_use]
    pub const fn address(&self) -> IpAddr {
        self.address
    }

    /// Records that `bytes` arrived, which may begin a request head. Bytes do not begin a head
    /// while an HTTP/1 body or any HTTP/2 request is in progress. On an idle HTTP/2 connection, the
    /// first bytes are ignored because they may be pings.
    pub fn heard(&self, bytes: usize) {
        let is_http2 = self.is_http2.load(Relaxed);
        let in_flight = if is_http2 { &self.requests } else { &self.bodies };
        if self.is_peer.load(Relaxed) || in_flight.load(Relaxed) > 0 {
            return;
        }
        let chatter = self.chatter_bytes.fetch_add(bytes, Relaxed) + bytes;
        if is_http2 && chatter <= CHATTER_BYTES_MAX {
            return;
        }
        let now = self.clients.now() + 1;
        if self.head_began_at.compare_exchange(0, now, Relaxed, Relaxed).is_ok()
            && self.clients.speaking.fetch_add(1, Relaxed) >= PARTIAL_HEADS_MAX
        {
            self.clients.dismiss_slowest_heads();
        }
    }

    /// Whether the connection is idle and has an incomplete request head.
    fn has_partial_head(&self) -> bool {
        self.head_began_at.load(Relaxed) > 0 && self.requests.load(Relaxed) == 0
    }

    /// Whether the connection has an incomplete HTTP/1 request head, and so cannot close
    /// gracefully.
    pub(crate) fn is_within_head(&self) -> bool {
        self.has_partial_head() && !self.is_http2.load(Relaxed)
    }

    fn clear_partial_head(&self) {
        self.chatter_bytes.store(0, Relaxed);
        if self.head_began_at.swap(0, Relaxed) > 0 {
            self.clients.speaking.fetch_sub(1, Relaxed);
        }
    }

    /// Records the start of a request. Returns `None` if the limit on busy connections is reached,
    /// or if the connection was dismissed and its grace period is over.
    #[must_use]
    pub fn ask(self: &Arc<Self>, is_http2: bool) -> Option<ActiveRequest> {
        self.has_asked.store(true, Relaxed);
        self.is_http2.store(is_http2, Relaxed);
        self.clear_partial_head();
        let dismissed = self.dismissed_at.load(Relaxed).checked_sub(1);
        if dismissed
            .is_some_and(|at| u128::from(self.clients.now() - at) >= DISMISS_GRACE.as_millis())
        {
            return None;
        }
        let is_first = self.requests.fetch_add(1, Relaxed) == 0;
        let busy = ActiveRequest(self.clone());
        let others = if is_first { self.clients.busy.fetch_add(1, Relaxed) } else { 0 };
        (others < self.clients.busy_max).then_some(busy)
    }

    /// Whether the limit on busy connections is reached.
    pub(crate) fn are_all_busy(&self) -> bool {
        self.clients.busy.load(Relaxed) >= self.clients.busy_max
    }

    /// Records a refusal. Drop the guard once the response has been sent.
    #[must_use]
    pub fn refuse(self: &Arc<Self>) -> UnreadRefusal {
        if self.refusals.fetch_add(1, Relaxed) == 0 {
            self.refusal_since.store(self.clients.now(), Relaxed);
        }
        if self.clients.refusals.fetch_add(1, Relaxed) >= REFUSALS_MAX {
            self.clients.close_most_unread_refusals();
        }
        UnreadRefusal(self.clone())
    }

    /// The permits for draining the body of a refused request.
    pub fn lingering(&self) -> Arc<Semaphore> {
        self.clients.lingering.clone()
    }

    /// Marks the connection as a peer's, because it has proved that it knows the cluster secret. No
    /// limit of this module applies to it afterwards.
    pub(crate) fn mark_as_peer(&self) {
        self.clear_partial_head();
        if !self.is_peer.swap(true, Relaxed) {
            self.clients.present.lock().remove(self.number);
        }
    }

    /// Tells the connection to close once its requests have their responses.
    pub(crate) fn dismiss(&self) {
        self.clients.present.lock().dismiss(self.number);
    }

    /// Returns when the connection has timed out or was dismissed.
    pub(crate) async fn wait_until_must_close(&self) {
        loop {
            let left = self.timeout(self.clients.now());
            if left.is_some_and(|left| left.is_zero()) {
                return;
            }
            // Check again within `HEADER_TIMEOUT`, because a request head may begin meanwhile and
            // shorten the timeout.
            let look_again = left.unwrap_or(HEADER_TIMEOUT).min(HEADER_TIMEOUT);
            tokio::select! {
                () = self.leave.notified() => return,
                () = tokio::time::sleep(look_again) => {}
            }
        }
    }

    /// Returns when a dismissed connection has been idle for its grace period, or must close
    /// immediately.
    pub async fn is_done(&self) {
        loop {
            tokio::select! {
                () = self.cut.notified() => return,
                () = tokio::time::sleep(DISMISS_GRACE) => {}
            }
            let idle = self.clients.now().saturating_sub(self.idle_since.load(Relaxed));
            let is_busy = self.requests.load(Relaxed) > 0 || self.is_peer.load(Relaxed);
            if !is_busy && u128::from(idle) >= DISMISS_GRACE.as_millis() {
                return;
            }
        }
    }

    /// The time until the connection times out in its current state; `None` if it has no limit.
    fn timeout(&self, now: u64) -> Option<Duration> {
        if self.requests.load(Relaxed) > 0 || self.is_peer.load(Relaxed) {
            return None;
        }
        let idle_since = self.idle_since.load(Relaxed);
        let head_began_at = self.head_began_at.load(Relaxed).checked_sub(1);
        let (since, most) = match (self.has_asked.load(Relaxed), head_began_at) {
            _ if self.refusals.load(Relaxed) > 0 => {
                (self.refusal_since.load(Relaxed), REFUSAL_TIMEOUT)
            }
            (false, _) => (idle_since, HEADER_TIMEOUT),
            (true, Some(head_began_at)) => (head_began_at, HEADER_TIMEOUT),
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
    /// Records that the request's body is being received.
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

impl Drop for UnreadRefusal {
    fn drop(&mut self) {
        let Self(client) = self;
        client.refusal_since.store(client.clients.now(), Relaxed);
        client.refusals.fetch_sub(1, Relaxed);
        client.clients.refusals.fetch_sub(1, Relaxed);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.clear_partial_head();
        self.0.clients.present.lock().remove(self.0.number);
    }
}

#[cfg(test)]
mod tests;
