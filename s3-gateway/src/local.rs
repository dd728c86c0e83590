//! The senders of requests from within this process: the hub, the console and websites.
//!
//! Such a request names its identity instead of carrying a signature, and has no host. In every
//! other respect it is admitted, authorized, counted and audited like a request from the network.
//! The identity travels as a request extension of a private type, so no client can claim one.

use std::sync::Arc;

use holdfast_sigv4::{UNSIGNED_PAYLOAD, text};
use http::{
    HeaderMap, HeaderValue, Method, Request,
    request::{Builder, Parts},
};

use crate::activity::{ClientAddress, FORWARDING_HEADERS};

/// The headers that policies, traces and the audit log use, besides the [`FORWARDING_HEADERS`].
const ABOUT_CLIENT: [&str; 4] = ["user-agent", "referer", "traceparent", "tracestate"];

/// The credentials that a client has presented. The gateway checks them for every request, so an
/// expiry, a revocation or a new secret key takes effect as it does for signed requests.
#[derive(Clone)]
pub struct LocalKey {
    /// The access key.
    pub access_key: String,
    /// The secret key.
    pub secret_key: String,
    /// Set for temporary credentials.
    pub session_token: Option<String>,
}

pub(crate) enum LocalIdentity {
    Anonymous,
    Key(LocalKey),
    /// The node itself, under this name.
    Node(&'static str),
}

impl LocalIdentity {
    /// The identity of a request; `None` if it came from the network.
    pub(crate) fn of(parts: &Parts) -> Option<&Self> {
        parts.extensions.get::<Arc<Self>>().map(Arc::as_ref)
    }

    pub(crate) fn is_node(parts: &Parts) -> bool {
        matches!(Self::of(parts), Some(Self::Node(_)))
    }
}

/// An identity, and the circumstances of the client that it acts for.
#[derive(Clone)]
pub struct LocalCaller {
    identity: Arc<LocalIdentity>,
    address: Option<ClientAddress>,
    about_client: HeaderMap,
}

impl LocalCaller {
    /// The sender of the request `client`, who is anonymous without a `key`. Policies see that
    /// request's address and scheme.
    #[must_use]
    pub fn for_client(client: &Parts, key: Option<LocalKey>) -> Self {
        let mut about_client = HeaderMap::new();
        for name in ABOUT_CLIENT.into_iter().chain(FORWARDING_HEADERS) {
            for value in client.headers.get_all(name) {
                about_client.append(name, value.clone());
            }
        }
        let identity = Arc::new(key.map_or(LocalIdentity::Anonymous, LocalIdentity::Key));
        Self { identity, address: client.extensions.get().copied(), about_client }
    }

    /// The node itself. It has root's permissions, counts as using TLS, and appears in traces and
    /// the audit log with `name` as its access key.
    #[must_use]
    pub fn node(name: &'static str) -> Self {
        let identity = Arc::new(LocalIdentity::Node(name));
        Self { identity, address: None, about_client: HeaderMap::new() }
    }

    /// The client's credentials; `None` for an anonymous client and for the node.
    #[must_use]
    pub fn key(&self) -> Option<&LocalKey> {
        match &*self.identity {
            LocalIdentity::Key(key) => Some(key),
            LocalIdentity::Anonymous | LocalIdentity::Node(_) => None,
        }
    }

    /// Makes this caller the sender of a request.
    pub(crate) fn attach(&self, parts: &mut Parts) {
        parts.headers.extend(self.about_client.clone());
        if self.key().is_some() {
            // Policy conditions can test this header, which every signed request has.
            let unsigned = HeaderValue::from_static(UNSIGNED_PAYLOAD);
            parts.headers.insert("x-amz-content-sha256", unsigned);
        }
        if let Some(address) = self.address {
            parts.extensions.insert(address);
        }
        parts.extensions.insert(self.identity.clone());
    }
}

/// Starts a request for [`crate::GatewayService::call_as`]. The path starts with the bucket and is
/// escaped already. The query is not escaped yet.
#[must_use]
pub fn local_request<N: AsRef<str>, V: AsRef<str>>(
    method: Method,
    path: &str,
    query: &[(N, V)],
) -> Builder {
    let request = Request::builder().method(method);
    match query {
        [] => request.uri(path),
        _ => request.uri(format!("{path}?{}", text::query(query))),
    }
}
