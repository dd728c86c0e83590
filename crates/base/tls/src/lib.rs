//! Builds TLS configurations from PEM files, and explains what is wrong with those files.
//!
//! This crate owns the choice of protocol versions and crypto provider, and the layout of the
//! certificates directory, here called `C`:
//!
//! ```text
//! C/public.crt    this node's certificate, followed by any intermediate certificates
//! C/private.key   its private key
//! C/CAs/*         the CA certificates against which the certificates of peers are verified
//! C/NAME/         public.crt and private.key for an additional host name, selected by SNI
//! ```
//!
//! It never opens a socket, reads no clock but rustls's own, and never falls back to unverified
//! connections.
//!
//! | module | contents |
//! |---|---|
//! | [`certs`] | [`Certs`]: the directory's content, which can be reloaded |
//! | `identity` | a certificate with its key |
//! | `review` | warnings about expiry, missing names and incomplete chains |
//! | `x509` | the fields of a certificate that those warnings need |
//! | [`roots`] | trusted CAs, and client configurations that use them |
//! | `self_signed` | verification of servers whose own certificate is trusted |
//! | [`error`] | [`TlsError`]: a problem with the files, and its fix |
//! | [`peer`] | explanations of failed handshakes |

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

/// The ALPN name of HTTP/2, which the fabric uses.
pub const H2: &[u8] = b"h2";

/// The ALPN name of HTTP/1.1.
pub const HTTP_1: &[u8] = b"http/1.1";

/// The crypto provider: ring, which needs only a C compiler to build. It is never installed as the
/// process default, so each configuration must name it. AES-128-GCM is preferred, because it takes
/// a fifth less CPU time than AES-256-GCM.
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
