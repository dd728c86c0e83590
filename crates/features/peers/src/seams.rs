//! What the cache provides: the store, the disk and the network.

use std::{io, net::SocketAddr, ops::Range};

use bytes::Bytes;
use holdfast_macros::dyn_async;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::messages::{HashRequest, PeerAnnouncement, PeerBytes, SharedContent, TrackerReply};

/// A connection between two peers.
pub trait PeerStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> PeerStream for T {}

/// Takes whole blocks, in order.
pub type BlockSink<'a> = dyn Fn(Bytes) + Send + Sync + 'a;

/// The cache around a [`PeerMachine`](crate::PeerMachine).
#[dyn_async]
pub trait PeerHost: Send + Sync {
    /// Calls the tracker with the cache's own key.
    async fn announce(&self, announcement: PeerAnnouncement) -> Result<TrackerReply, String>;

    /// Asks the store for the hashes of a segment.
    async fn hashes(&self, request: HashRequest) -> Result<Bytes, String>;

    /// The contents that are on the disk in full, the newest first.
    fn held(&self) -> Vec<PeerBytes>;

    /// A block from the disk.
    async fn read(&self, content: SharedContent, block: u64) -> Option<Bytes>;

    /// Connects to a peer's port.
    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn PeerStream>>;
}

/// The store's copy of one content, with the credentials of the user who wants it.
#[dyn_async]
pub trait FillOrigin: Send + Sync {
    /// Why the store has not sent a range.
    type Error: Send;

    /// Has the store authorize a GET. `None` if it refuses, or does not let caches share this.
    async fn ticket(&self) -> Option<String>;

    /// Passes all blocks of these bytes to `sink`, each as soon as it has arrived.
    async fn fetch(&self, range: Range<u64>, sink: &BlockSink<'_>) -> Result<(), Self::Error>;
}
