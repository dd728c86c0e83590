//! TLS configurations from PEM files, and explanations of what is wrong with them.
//!
//! Owns the choice of protocol versions and crypto provider, and the certificates folder:
//!
//! ```text
//! C/public.crt    this node's certificate, followed by those between it and its authority
//! C/private.key   its key
//! C/CAs/*         certificates of the authorities that peers' certificates are checked against
//! C/NAME/         public.crt and private.key for a further name, for clients that ask for it
//! ```
//! Never opens a socket, never reads a clock other than rustls's own, and never falls back to unchecked connections.
//!
//! | module | holds |
//! |---|---|
//! | [`certs`] | [`Certs`], the folder, renewed when its files change |
//! | `identity` | a certificate with its key |
//! | `review` | warnings about expiry, missing names and incomplete chains |
//! | `x509` | the fields of a certificate that those warnings need |
//! | [`roots`] | authorities, and the client's configuration that trusts them |
//! | `self_signed` | servers whose own certificate is trusted |
//! | [`error`] | [`TlsError`]: cause and cure |
//! | [`peer`] | why a handshake failed, in words |

pub mod certs;
pub mod error;
mod identity;
pub mod peer;
mod review;
pub mod roots;
mod self_signed;
mod x509;

use std::sync::Arc;

pub use certs::Certs;
pub use error::TlsError;
use rustls::crypto::{CryptoProvider, ring, ring::cipher_suite};

/// HTTP/2, which the fabric speaks.
pub const H2: &[u8] = b"h2";

/// HTTP/1.1.
pub const HTTP_1: &[u8] = b"http/1.1";

/// ring, which builds with the C compiler alone. It is never installed for the whole process: each configuration names
/// its provider. AES-128-GCM comes first, because it takes a fifth less CPU time than AES-256-GCM.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    let preferred = [
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ];
    provider.cipher_suites.sort_by_key(|suite| !preferred.contains(suite));
    Arc::new(provider)
}
