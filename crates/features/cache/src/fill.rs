//! [`ContentFill`]: gets a content for the warmer or for a directory, from peers where it can.

use std::ops::Range;

use bytes::Bytes;
use holdfast_peers::{FillOrigin, PeerBytes, PeerFill, SharedContent};
use holdfast_remote::s3::{CONTENT_ID_HEADER, TICKET_HEADER};
use http::{HeaderValue, header};
use http_body_util::{BodyExt as _, Limited};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{
    content::{NOTHING_CACHED, NamedContent},
    limits::OWN_REQUEST_TIMEOUT,
    request::ForwardedRequest,
    service::CacheProxy,
};

/// `None` without peers.
pub(crate) struct ContentFill(Option<PeerFill>);

impl ContentFill {
    /// A fill that does not use peers.
    pub(crate) const ALONE: Self = Self(None);

    pub(crate) fn begin(proxy: &CacheProxy, content: NamedContent) -> Self {
        let machine = proxy.peers.get().filter(|_| content.is_shared());
        let shared = SharedContent { id: PeerBytes(content.id), size: content.size };
        Self(machine.and_then(|machine| PeerFill::begin(machine, shared)))
    }

    /// The blocks of `range`. Keep them until the disk has them.
    pub(crate) async fn fetch<E: Send>(
        &self,
        range: Range<u64>,
        origin: &dyn FillOrigin<Error = E>,
    ) -> Result<Vec<Bytes>, E> {
        if let Some(fill) = &self.0 {
            return fill.fetch(range, origin).await;
        }
        let blocks = Mutex::new(Vec::new());
        origin.fetch(range, &|block| blocks.lock().push(block)).await?;
        Ok(blocks.into_inner())
    }
}

/// Sends `get` for its first byte, and returns the ticket in the response.
pub(crate) async fn request_ticket(
    proxy: &CacheProxy,
    mut get: ForwardedRequest,
) -> Option<String> {
    get.headers.insert(header::RANGE, HeaderValue::from_static("bytes=0-0"));
    get.headers.insert(CONTENT_ID_HEADER, HeaderValue::from_static(NOTHING_CACHED));
    get.headers.insert(TICKET_HEADER, HeaderValue::from_static("wanted"));
    let asking = async {
        let (head, body) = proxy.sources.upstream.send(&get, Bytes::new()).await.ok()?.into_parts();
        // Reading the byte keeps the connection usable.
        let _ = Limited::new(body.incoming, 1).collect().await;
        Some(head.headers.get(TICKET_HEADER)?.to_str().ok()?.to_owned())
    };
    timeout(OWN_REQUEST_TIMEOUT, asking).await.ok()?
}
