//! The store's part in caches that fill each other (docs/internals/peer-caches.md).
//!
//! Any node or gateway opens a cache's ticket, and takes the call over the fabric to its *owner*:
//! the first storage node that responds, in an order that the call's subject determines.
//!
//! ```text
//! cache --> any node --+-- announcement --> the one node with the tracker
//!                      `-- hashes --------> the node that hashes this segment
//! ```

use std::{cmp::Reverse, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_cache::shared_content;
use holdfast_drive_api::node::Node as _;
use holdfast_fabric::{PeerList, RemoteNode};
use holdfast_peers::{HashRequest, PeerAnnouncement, PeerTracker, SharedContent, VerifiedTicket};
use holdfast_s3_gateway::{
    admin::{
        AdminBody, AdminRequest,
        error::{AdminError, AdminResult, coded, invalid},
    },
    ticket::{ObjectTicket, TicketError, TicketSeal},
};
use holdfast_types::{node_url::authority_of, seam::Clock};
use http::{Response, StatusCode};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::documents::keyed_instance;
use super::segment_hashes::{SegmentHasher, SharingRefusal};
use crate::{reports::ReportStream, response::typed};

/// A tracker that has not replied after this many seconds is passed over. A cache waits for ten.
const TRACKER_SECONDS: u32 = 3;

/// A node that hashes is waited for as long as it is connected, so that a busy cluster does not
/// hash a segment twice. Caches give up earlier than this.
const HASHING_SECONDS: u32 = 300;

/// The first byte of an owner's reply. A body follows, or a [`SharingRefusal`] as JSON.
const SERVED: u8 = b'+';
const REFUSED: u8 = b'-';

/// One node's or gateway's part in the sharing between caches.
pub struct CacheSharing {
    /// This node's URL; `None` on a gateway, which owns nothing.
    node: Option<String>,
    others: PeerList,
    tickets: Arc<TicketSeal>,
    clock: Arc<dyn Clock>,
    tracker: Mutex<PeerTracker>,
    hasher: Arc<SegmentHasher>,
}

/// A call to an owner. It travels like a `NodeQuery`, which release 0.5 refuses as unknown.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum SharingCall {
    CacheAnnouncement(PeerAnnouncement, Option<ObjectTicket>),
    SegmentHashes(ObjectTicket, u64),
}

/// Passes a cache's announcement to the tracker, and returns its reply.
pub(crate) async fn announce(
    sharing: &CacheSharing,
    request: &AdminRequest<'_>,
    mut announcement: PeerAnnouncement,
) -> AdminResult<Response<AdminBody>> {
    announcement.instance = keyed_instance(&announcement.instance, request.signer);
    let ticket = announcement.join.as_ref().map(|join| sharing.open(&join.ticket)).transpose()?;
    let call = SharingCall::CacheAnnouncement(announcement, ticket);
    let reply = sharing.call_owner("tracker", &call, TRACKER_SECONDS).await?;
    Ok(typed("application/json", AdminBody::whole(reply)))
}

/// The hashes of the blocks of one segment.
pub(crate) async fn hashes(
    sharing: &CacheSharing,
    wanted: HashRequest,
) -> AdminResult<Response<AdminBody>> {
    let ticket = sharing.open(&wanted.ticket)?;
    let HashRequest { segment, .. } = wanted;
    if content_of(&ticket).segment(segment).is_empty() {
        let why = format!("an object of {} bytes has no segment {segment}", ticket.size);
        return Err(invalid("InvalidArgument", why));
    }
    let subject = format!("{} {segment}", ticket.content_id);
    let call = SharingCall::SegmentHashes(ticket, segment);
    let hashes = sharing.call_owner(&subject, &call, HASHING_SECONDS).await?;
    Ok(typed("application/octet-stream", AdminBody::whole(hashes)))
}

impl CacheSharing {
    /// `node` is the URL of this process, unless it is a gateway.
    #[must_use]
    pub fn new(
        node: Option<String>,
        others: PeerList,
        tickets: Arc<TicketSeal>,
        clock: Arc<dyn Clock>,
        hasher: Arc<SegmentHasher>,
    ) -> Self {
        Self { node, others, tickets, clock, tracker: Mutex::default(), hasher }
    }

    /// The bytes that this node has hashed for caches.
    #[must_use]
    pub fn hashed_bytes(&self) -> u64 {
        self.hasher.hashed_bytes()
    }

    /// Serves the call of another node; `None` if `query` is something else.
    #[must_use]
    pub fn serve_peer(self: Arc<Self>, query: &str) -> Option<ReportStream> {
        let call: SharingCall = serde_json::from_str(query).ok()?;
        let reply = async move {
            Ok(Bytes::from(match self.execute(&call).await {
                Ok(body) => [&[SERVED], &body[..]].concat(),
                Err(refusal) => [vec![REFUSED], json_of(&refusal).into_bytes()].concat(),
            }))
        };
        Some(stream::once(reply).boxed())
    }

    fn open(&self, ticket: &str) -> AdminResult<ObjectTicket> {
        self.tickets.open(ticket).map_err(|error| match error {
            TicketError::Invalid => invalid("InvalidTicket", error.to_string()),
            TicketError::Expired => invalid("ExpiredTicket", error.to_string()),
        })
    }

    /// The order of the nodes is that of rendezvous hashing, so the loss of a node moves only its
    /// own subjects.
    async fn call_owner(
        &self,
        subject: &str,
        call: &SharingCall,
        wait_seconds: u32,
    ) -> AdminResult<Bytes> {
        let others = self.others.now();
        let connected = others.iter().filter(|it| it.is_up()).map(|it| (it.name(), Some(it)));
        let mut nodes = Vec::from_iter(connected.chain(self.node.as_deref().map(|it| (it, None))));
        nodes.sort_by_cached_key(|(url, _)| {
            Reverse(Sha256::digest(format!("{} {subject}", authority_of(url))))
        });
        for (_, peer) in nodes {
            let outcome = match peer {
                Some(peer) => call_peer(peer, call, wait_seconds).await,
                None => Some(self.execute(call).await),
            };
            if let Some(outcome) = outcome {
                return outcome.map_err(admin_error);
            }
        }
        let why = "no storage node that supports sharing between caches is reachable";
        Err(admin_error(SharingRefusal::Unavailable(why.to_owned())))
    }

    async fn execute(&self, call: &SharingCall) -> Result<Bytes, SharingRefusal> {
        match call {
            SharingCall::CacheAnnouncement(announcement, ticket) => {
                let ticket = ticket.as_ref().map(|ticket| VerifiedTicket {
                    content: content_of(ticket),
                    expires_at: ticket.expires_at,
                });
                let now_micros = self.clock.wall_micros();
                let reply = self.tracker.lock().announce(announcement, ticket, now_micros);
                Ok(json_of(&reply.map_err(SharingRefusal::Invalid)?).into())
            }
            SharingCall::SegmentHashes(ticket, segment) => {
                self.hasher.hashes(ticket, content_of(ticket).segment(*segment)).await
            }
        }
    }
}

/// `None` if the node does not know the call, disconnects, or does not reply in time.
async fn call_peer(
    peer: &RemoteNode,
    call: &SharingCall,
    wait_seconds: u32,
) -> Option<Result<Bytes, SharingRefusal>> {
    let mut reply = pin!(async {
        // Dropping a stream before its end would reset it.
        let parts: Vec<Bytes> = peer.report(json_of(call)).await.ok()?.try_collect().await.ok()?;
        let reply = parts.first()?;
        match reply.split_first()? {
            (&SERVED, _) => Some(Ok(reply.slice(1..))),
            (_, refusal) => serde_json::from_slice(refusal).ok().map(Err),
        }
    });
    for _ in (0..wait_seconds).take_while(|_| peer.is_up()) {
        if let Ok(reply) = tokio::time::timeout(Duration::from_secs(1), &mut reply).await {
            return reply;
        }
    }
    None
}

fn content_of(ticket: &ObjectTicket) -> SharedContent {
    shared_content(ticket.content_id.as_bytes(), ticket.size)
}

fn json_of(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the value serializes to JSON")
}

fn admin_error(refusal: SharingRefusal) -> AdminError {
    match refusal {
        SharingRefusal::Invalid(why) => invalid("InvalidArgument", why),
        SharingRefusal::Changed => {
            let why = "the object has been replaced or deleted since the ticket was issued";
            coded("PreconditionFailed", StatusCode::PRECONDITION_FAILED, why)
        }
        SharingRefusal::Unavailable(why) => {
            coded("ServiceUnavailable", StatusCode::SERVICE_UNAVAILABLE, why)
        }
    }
}
