//! A TLS stream that decrypts in its reader's buffer.
//!
//! rustls copies each received byte at least twice, even with its unbuffered API. Here rustls makes
//! the handshake, derives every key and stores session tickets. This crate owns the records that
//! follow the handshake, and protects them with ring's AEAD. A received byte is copied only if its
//! record crosses the end of a read, and a sent byte is copied once. An idle stream has no buffer.
//!
//! It never chooses versions, cipher suites or certificates, which come with the configuration. It
//! supports neither early data nor renegotiation.
//!
//! | module | contents |
//! |---|---|
//! | `handshake` | [`TlsAcceptor`] and [`connect`] |
//! | `stream` | [`TlsStream`]: the socket and the buffers |
//! | `session` | the rules for alerts, key updates and tickets, without I/O |
//! | `record` | the layout and encryption of one record |

#[cfg(debug_assertions)]
pub mod fuzzing;
mod handshake;
mod record;
mod session;
mod stream;
#[cfg(test)]
mod tests;

pub use handshake::{TlsAcceptor, connect};
pub use stream::TlsStream;
