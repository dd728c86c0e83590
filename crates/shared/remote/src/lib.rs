//! Calls to servers outside the cluster.
//!
//! Owns name lookup, the address guard, trusted CAs, proxies and connection pools. Never follows a
//! redirect, because only the caller knows where its credentials may go.
//!
//! | module | holds |
//! |---|---|
//! | [`network`] | name lookup and TCP, which the simulator replaces |
//! | `guard` | the addresses that must not be used |
//! | `proxy` | `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` |
//! | `trust` | the CAs and the client certificate |
//! | `unverified` | TLS that accepts any certificate |
//! | `origin` | the scheme, host and port of a URL |
//! | `connector` | opening a connection with all of the above |
//! | `pool`, `client` | the HTTP client |
//! | [`s3`] | the S3 client |

mod client;
mod connector;
mod guard;
pub mod network;
mod origin;
mod pool;
mod proxy;
pub mod s3;
mod trust;
mod unverified;

pub use self::{
    client::{HttpClient, HttpError, HttpResponse, StreamFailure, StreamedBody},
    connector::{Connector, within},
    guard::OutboundGuard,
    proxy::ProxySettings,
    trust::{TlsSettings, TrustedCas},
};
