//! The network: one listener for S3 and the fabric, its connections, and TLS.
//!
//! | module | holds |
//! |---|---|
//! | [`listener`] | accepts and closes connections |
//! | [`router`] | passes each request to its service, such as S3 or the fabric |
//! | [`connections`] | the limits on the number and idle time of client connections |
//! | [`idle_timeout`] | the timeout for clients that stop reading |
//! | `gathered_body` | several pieces of a response in one vectored write |
//! | `header_case` | the letter case of response headers |
//! | `sandbox` | the content security policy of responses that may hold stored bytes |
//! | `console`, `console_redirect` | the web console's listener, and the redirect to it |
//! | `cache` | the routes of `holdfastd cache` |
//! | [`health`] | health checks |
//! | [`rollout`] | whether a node should get clients, and whether it may stop |
//! | [`tls`] | TLS at the listener and towards peers, renewal of certificates |

pub(crate) mod cache;
pub mod connections;
pub(crate) mod console;
mod console_redirect;
mod gathered_body;
mod header_case;
pub mod health;
pub mod idle_timeout;
pub mod listener;
pub mod rollout;
pub mod router;
mod sandbox;
pub mod tls;
