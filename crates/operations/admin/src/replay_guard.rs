//! Ensures that an admin request that changes something is carried out only once, however often it
//! is sent. Otherwise, a captured request could be replayed to any node for the 15 minutes in which
//! its signature is valid. There are two mechanisms:
//!
//! - A *ticket* is a random token that a node issues for one request. The request is rejected if
//!   it is sent to any other node, sent a second time, or sent after the node has restarted.
//!   adminctl gets a ticket for every change.
//! - A request without a ticket is remembered by its signature for as long as that is valid. The
//!   other nodes are notified before it is carried out, and it is rejected if any node has seen it.
//!
//! A node forgets the signatures when it restarts, and the nodes that still know them may be
//! unreachable. A node therefore also rejects a request without a ticket that was signed before its
//! process started, is addressed to another node, or is dated more than 5 seconds ahead.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use futures::future::join_all;
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::{
    admin::{
        AdminRequest,
        error::{AdminError, AdminResult, coded, invalid},
    },
    identity::Caller,
};
use holdfast_sigv4::date;
use holdfast_types::seam::{Clock, Random};
use http::StatusCode;
use parking_lot::Mutex;

/// The lifetime of a ticket. It is short, because clients use a ticket at once.
const TICKET_MICROS: u64 = 60_000_000;

/// How long a signature is remembered. It is valid for 15 minutes, and the client's clock may be
/// ahead by another 15.
const SIGNATURE_MICROS: u64 = 1_800_000_000;

/// How far the date of a request without a ticket may be ahead of this node's clock. If the node
/// restarts within this time after such a request, the request can be replayed.
const AHEAD_MICROS_MAX: u64 = 5_000_000;

/// The most signatures that are remembered, and likewise the most tickets.
const KNOWN_MAX: usize = 65_536;

/// The number of entries at which this node stops admitting callers other than root. Every user can
/// send requests about their own access keys, and must not be able to lock root out that way.
const NON_ROOT_ENTRIES_MAX: usize = KNOWN_MAX / 2;

/// A set of tickets or signatures, each of which expires.
struct ReplayMemory {
    clock: Arc<dyn Clock>,
    /// The monotonic time at which each entry expires.
    known: Mutex<HashMap<String, u64>>,
}

/// The result of [`ReplayMemory::add`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReplayVerdict {
    New,
    Known,
    NoRoom,
}

impl ReplayMemory {
    fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, known: Mutex::default() }
    }

    /// Remembers `text` for `micros`, unless it is already known or the set has `room` entries.
    fn add(&self, text: &str, micros: u64, room: usize) -> ReplayVerdict {
        let (now, mut known) = (self.clock.monotonic_micros(), self.known.lock());
        if known.len() >= room {
            known.retain(|_, until| now < *until);
        }
        if known.get(text).is_some_and(|until| now < *until) {
            return ReplayVerdict::Known;
        }
        if known.len() >= room {
            return ReplayVerdict::NoRoom;
        }
        known.insert(text.to_owned(), now + micros);
        ReplayVerdict::New
    }

    /// Removes `text`, and returns whether it was present and had not expired.
    fn take(&self, text: &str) -> bool {
        let until = self.known.lock().remove(text);
        until.is_some_and(|until| self.clock.monotonic_micros() < until)
    }
}

/// The signatures of the requests without a ticket that this node has admitted or was notified of.
pub struct SeenAdminRequests(ReplayMemory);

impl SeenAdminRequests {
    /// Creates an empty set.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self(ReplayMemory::new(clock)))
    }

    /// Remembers the signature of a request that another node is about to carry out. Returns true
    /// if that node must reject it, because the signature is known here or there is no space for
    /// it.
    #[must_use]
    pub fn record_and_check_seen(&self, order: &str) -> bool {
        self.0.add(order, SIGNATURE_MICROS, KNOWN_MAX) != ReplayVerdict::New
    }
}

/// Another node of the cluster, which is notified of a request before it is carried out here.
#[dyn_async]
pub trait ReplayPeer: Send + Sync + 'static {
    /// Sends a signature to the node, and returns true if the node has already seen the signature
    /// or has no space for it. Returns false if the node is unreachable.
    async fn knows(&self, order: &str) -> bool;
}

/// Returns the hosts and ports of the cluster's other nodes, which change when pools do.
pub(crate) type NodeHosts = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Admits each admin request once.
pub(crate) struct ReplayGuard {
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    /// When the process started, in the format of `x-amz-date`.
    began: String,
    others: NodeHosts,
    tickets: ReplayMemory,
    orders: Arc<SeenAdminRequests>,
    witnesses: Vec<Arc<dyn ReplayPeer>>,
}

impl ReplayGuard {
    pub(crate) fn new(
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
        others: NodeHosts,
        orders: Arc<SeenAdminRequests>,
        witnesses: Vec<Arc<dyn ReplayPeer>>,
    ) -> Self {
        let (began, tickets) =
            (format_amz_date(clock.wall_micros()), ReplayMemory::new(clock.clone()));
        Self { clock, random, began, others, tickets, orders, witnesses }
    }

    /// Issues a ticket for one request.
    pub(crate) fn ticket(&self, caller: &Caller) -> AdminResult<String> {
        let ticket = format!("{:032x}", self.random.next_u128());
        require_new(self.tickets.add(&ticket, TICKET_MICROS, entry_limit_for(caller)))
            .map(|()| ticket)
    }

    /// Admits a request whose signature was verified, unless it may be a replay.
    pub(crate) async fn admit_request(&self, request: &AdminRequest<'_>) -> AdminResult<()> {
        let ticket = request.parameter("ticket");
        let signed_at = request.headers.get("x-amz-date").and_then(|date| date.to_str().ok());
        let room = entry_limit_for(request.permissions.caller());
        // A request from this process has no signature that anyone could capture.
        if ticket.is_some() || !request.is_local {
            self.admit(request.signature, ticket, signed_at, request.host, room).await?;
        }
        request.is_replay_checked.store(true, Relaxed);
        Ok(())
    }

    /// Admits the request with the signature `order` once. `signed_at` is its `x-amz-date`.
    async fn admit(
        &self,
        order: &str,
        ticket: Option<&str>,
        signed_at: Option<&str>,
        host: &str,
        room: usize,
    ) -> AdminResult<()> {
        if let Some(ticket) = ticket {
            let message = "the ticket is from another node or was already used; request a new one";
            let holds = self.tickets.take(ticket);
            return if holds { Ok(()) } else { Err(refused("StaleTicket", message)) };
        }
        let Some(signed_at) = signed_at else {
            return Err(invalid(
                "InvalidRequest",
                "admin requests must be signed in the headers, with x-amz-date",
            ));
        };
        // A presigned URL may be valid for longer than signatures are remembered.
        let oldest = self.clock.wall_micros().saturating_sub(SIGNATURE_MICROS / 2);
        if signed_at < self.began.as_str() || signed_at < format_amz_date(oldest).as_str() {
            return Err(refused(
                "RequestExpired",
                "the request was signed too long ago, or before this node started; sign it \
                 again, and if that does not help, check whether the client's clock is behind \
                 this node's",
            ));
        }
        let latest = self.clock.wall_micros() + AHEAD_MICROS_MAX;
        if signed_at > format_amz_date(latest).as_str() {
            return Err(refused(
                "RequestTimeTooSkewed",
                "the client's clock is more than 5 s ahead of this node's; correct it, or \
                 request a ticket",
            ));
        }
        if (self.others)().iter().any(|other| other == host) {
            return Err(refused(
                "AccessDenied",
                format!("this admin request was signed for {host}; send it there"),
            ));
        }
        // The signature covers the host, so the same command addressed to two nodes counts as two
        // requests. Changing something that the signature does not cover, such as the number of
        // spaces in a header, does not create a new request.
        require_new(self.orders.0.add(order, SIGNATURE_MICROS, room))?;
        // Each node remembers the signature before it notifies the others. If two nodes get the
        // same request at once, at most one of them carries it out.
        let asked = self.witnesses.iter().map(|witness| witness.knows(order));
        let is_known = join_all(asked).await.contains(&true);
        require_new(if is_known { ReplayVerdict::Known } else { ReplayVerdict::New })
    }
}

/// The number of remembered entries at which this caller's requests are rejected.
fn entry_limit_for(caller: &Caller) -> usize {
    if caller.is_root() { KNOWN_MAX } else { NON_ROOT_ENTRIES_MAX }
}

fn require_new(remembered: ReplayVerdict) -> AdminResult<()> {
    match remembered {
        ReplayVerdict::New => Ok(()),
        ReplayVerdict::Known => Err(refused(
            "AccessDenied",
            "this admin request was already received; sign it again and retry",
        )),
        ReplayVerdict::NoRoom => {
            let message = "too many admin requests in a short time; retry later";
            Err(coded("SlowDown", StatusCode::SERVICE_UNAVAILABLE, message))
        }
    }
}

fn refused(code: &str, message: impl Into<String>) -> AdminError {
    coded(code, StatusCode::FORBIDDEN, message)
}

/// Formats a time like `x-amz-date`. These strings sort in the order of their times.
fn format_amz_date(micros: u64) -> String {
    date::text(i64::try_from(micros / 1_000_000).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use holdfast_types::seam::{ManualClock, SeededRandom};

    use super::*;

    /// 2023-11-14T22:13:20Z.
    const NOW_MICROS: u64 = 1_700_000_000_000_000;

    /// The admin requests that another node has seen.
    struct Other(Arc<SeenAdminRequests>);

    #[dyn_async]
    impl ReplayPeer for Other {
        async fn knows(&self, order: &str) -> bool {
            self.0.record_and_check_seen(order)
        }
    }

    fn node(clock: &ManualClock, seed: u64) -> ReplayGuard {
        beside(clock, seed, &[])
    }

    fn beside(clock: &ManualClock, seed: u64, others: &[&ReplayGuard]) -> ReplayGuard {
        let clock: Arc<dyn Clock> = Arc::new(clock.clone());
        let witnesses = others.iter().map(|other| Arc::new(Other(other.orders.clone())) as _);
        let (random, witnesses) = (Arc::new(SeededRandom::new(seed)), witnesses.collect());
        let others = Arc::new(|| vec!["node2:9000".to_owned()]);
        ReplayGuard::new(clock.clone(), random, others, SeenAdminRequests::new(clock), witnesses)
    }

    fn send(
        node: &ReplayGuard,
        host: &str,
        date: &str,
        ticket: Option<&str>,
    ) -> Result<(), String> {
        // The signature covers date and host.
        let signature = format!("{host} {}", date.trim());
        let admitted = node.admit(&signature, ticket, Some(date), host, KNOWN_MAX).now_or_never();
        let admitted = admitted.expect("the doubles answer at once");
        admitted.map_err(|error| error.message().to_owned())
    }

    /// Goal: a captured request that went through a load balancer cannot be replayed at another
    /// node. Method: two nodes, one of which notifies the other; each node gets a request that the
    /// other has already admitted.
    #[test]
    fn an_order_is_carried_out_by_one_node() {
        let clock = ManualClock::at(NOW_MICROS);
        let there = node(&clock, 2);
        let here = beside(&clock, 1, &[&there]);
        assert_eq!(send(&here, "balancer", "20231114T221320Z", None), Ok(()));
        let again = send(&there, "balancer", "20231114T221320Z", None);
        assert!(again.expect_err("it was told").contains("already received"));
        assert_eq!(send(&there, "balancer", "20231114T221321Z", None), Ok(()));
        let again = send(&here, "balancer", "20231114T221321Z", None);
        assert!(again.expect_err("it asked").contains("already received"));
        // The same action in the same second, addressed to each node by name, is two different
        // requests.
        assert_eq!(send(&here, "node1:9000", "20231114T221322Z", None), Ok(()));
        assert_eq!(send(&there, "node3:9000", "20231114T221322Z", None), Ok(()));
    }

    /// A ticket is valid once, only at the node that issued it, and only until it expires.
    #[test]
    fn a_ticket_is_for_one_order_at_one_node() {
        let clock = ManualClock::at(NOW_MICROS);
        let (here, there) = (node(&clock, 1), node(&clock, 2));
        let ticket = here.ticket(&Caller::Anonymous).expect("given");
        let date = "20231114T221320Z";
        assert!(send(&there, "balancer", date, Some(&ticket)).is_err());
        assert_eq!(send(&here, "balancer", date, Some(&ticket)), Ok(()));
        assert!(send(&here, "balancer", date, Some(&ticket)).is_err());
        let late = here.ticket(&Caller::Anonymous).expect("given");
        clock.advance_micros(TICKET_MICROS);
        assert!(send(&here, "balancer", date, Some(&late)).is_err());
    }

    /// A request without a ticket is also carried out only once. It is refused if it is repeated,
    /// addressed to another node, dated too far ahead, or signed before the node started.
    #[test]
    fn an_order_is_remembered_while_its_signature_holds() {
        let clock = ManualClock::at(NOW_MICROS);
        let here = node(&clock, 1);
        let date = "20231114T221320Z";
        assert_eq!(send(&here, "node1:9000", date, None), Ok(()));
        clock.advance_micros(SIGNATURE_MICROS / 2 - 1);
        assert!(
            send(&here, "node1:9000", date, None).expect_err("again").contains("already received")
        );
        assert!(send(&here, "node1:9000", "20231114T221320Z  ", None).is_err(), "spaces");
        assert_eq!(send(&here, "node1:9000", "20231114T221321Z", None), Ok(()));
        assert!(
            send(&here, "node2:9000", "20231114T221322Z", None).expect_err("its").contains("node2")
        );
        let ahead = send(&here, "node1:9000", "20231114T223000Z", None);
        assert!(ahead.expect_err("a quarter of an hour later").contains("ahead"));
        let restarted = node(&clock, 1);
        assert!(
            send(&restarted, "node1:9000", date, None).expect_err("old").contains("node started")
        );
    }

    /// Users who keep requesting tickets cannot use up the slots that are reserved for root.
    #[test]
    fn root_has_room() {
        let user = Caller::Key("ann".into());
        let node = node(&ManualClock::at(NOW_MICROS), 1);
        let given = (0..KNOWN_MAX).take_while(|_| node.ticket(&user).is_ok()).count();
        assert_eq!(given, NON_ROOT_ENTRIES_MAX);
        assert!(node.ticket(&Caller::Root).is_ok());
    }
}
