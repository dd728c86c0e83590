//! The web console: static pages, and the small HTTP API that they call.
//!
//! This crate owns sessions and the safe delivery of object bytes to a browser. It leaves
//! authorization to the gateway: each action becomes an ordinary S3 or admin request, and goes
//! through the gateway with the user's key and the browser's address. Policies, limits and the
//! audit log therefore apply as they do to any client.
//!
//! The pages are ES modules in `web/`, embedded as they are. The header of `web/router.js` says
//! how to add one; a page that uses existing S3 or admin requests needs no Rust beyond a line in
//! `assets`.
//!
//! | module | holds |
//! |---|---|
//! | `service` | [`Console`], the routes |
//! | `config` | [`ConsoleConfig`], and the interfaces that the daemon implements |
//! | `assets` | the embedded files |
//! | `message` | request bodies, responses, errors and security headers |
//! | `cookie` | encrypted cookies |
//! | `session`, `sign_outs` | who is signed in, on every node |
//! | `stored_tokens` | tokens that are too long for a cookie |
//! | `sign_in`, `openid` | sign-in with keys or by OpenID Connect |
//! | `client` | requests to the gateway with a session's key |
//! | `bridge` | a page's S3 or admin request, passed on |
//! | `permissions` | which controls to offer; policy validation |
//! | `objects` | downloads and share links |
//! | `archive`, `zip` | many objects as one streamed zip file |
//! | `hub` | the model hub's repositories and tokens |
//! | `interrupt` | response bodies that end at sign-out |
//! | `overview`, `history` | the cluster's problems, and an hour of request metrics |

mod archive;
mod assets;
mod bridge;
mod client;
mod config;
mod cookie;
mod history;
mod hub;
mod interrupt;
mod message;
mod objects;
mod openid;
mod overview;
mod permissions;
mod service;
mod session;
mod sign_in;
mod sign_outs;
mod stored_tokens;
mod zip;

pub use config::{ConsoleConfig, PeerGateways};
pub use message::ConsoleBody;
pub use service::Console;

/// The formats of this crate's cluster documents.
pub const DOCUMENTS: &[&dyn holdfast_engine_api::documents::AnyDocumentFormat] =
    &[&sign_outs::DOCUMENT, &stored_tokens::DOCUMENTS];
