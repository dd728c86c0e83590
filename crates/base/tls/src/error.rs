//! [`TlsError`]: why TLS cannot be set up. Each error has one line for its cause and one for its
//! fix.

use std::path::PathBuf;

/// A problem with the certificate files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// A file or directory cannot be read.
    #[error("cannot read {}: {cause}", .path.display())]
    Unreadable {
        /// The file or directory.
        path: PathBuf,
        /// The reason, usually the operating system's error.
        cause: String,
    },
    /// A file contains no valid certificate.
    #[error("cannot use {}: it contains no PEM certificate: {cause}", .path.display())]
    NoCertificate {
        /// The file.
        path: PathBuf,
        /// Why parsing failed.
        cause: String,
    },
    /// The key file contains no usable key.
    #[error("cannot use {}: it contains no usable private key: {cause}", .path.display())]
    NoKey {
        /// The file.
        path: PathBuf,
        /// Why the key cannot be used.
        cause: String,
    },
    /// Certificate and key do not belong together.
    #[error("cannot use {}: its key does not match {}", .key.display(), .certificate.display())]
    Mismatch {
        /// The certificate's file.
        certificate: PathBuf,
        /// The key's file.
        key: PathBuf,
    },
    /// A certificate has expired or is not valid yet.
    #[error("cannot use {}: the certificate {state} {at}", .path.display())]
    OutsideValidity {
        /// The file.
        path: PathBuf,
        /// `expired on` or `is valid only from`.
        state: &'static str,
        /// The date, in UTC.
        at: String,
    },
    /// No CA certificate was found.
    #[error("cannot use {}: no CA certificate was found there", .path.display())]
    NoCaCertificates {
        /// The path that was searched.
        path: PathBuf,
    },
    /// The host is neither a DNS name nor an IP address.
    #[error("cannot check certificates for {host}: that is not a host name or IP address")]
    Name {
        /// The name.
        host: String,
    },
    /// The certificate names its host only in its subject.
    #[error(
        "the certificate in {} has only a common name, and no subject alternative name",
        .path.display()
    )]
    NoAltNames {
        /// The file.
        path: PathBuf,
    },
    /// The certificate is not valid for the required host.
    #[error("cannot use {}: the certificate is not valid for {host}", .path.display())]
    HostMismatch {
        /// The file.
        path: PathBuf,
        /// The required host.
        host: String,
    },
}

impl TlsError {
    /// How to fix the problem.
    #[must_use]
    pub const fn cure(&self) -> &'static str {
        match self {
            Self::Unreadable { .. } => {
                "put public.crt and private.key (PEM) there, readable by this user, or omit \
                 --certs-dir to serve without TLS"
            }
            Self::NoCertificate { .. } => {
                "provide the certificate in PEM format (-----BEGIN CERTIFICATE-----), with the \
                 node's own certificate first"
            }
            Self::NoKey { .. } => {
                "provide the key in PEM format, unencrypted (`openssl pkey -in OLD -out NEW` \
                 asks for the passphrase): ECDSA P-256 or P-384, Ed25519, or RSA of 2048 to 4096 \
                 bits"
            }
            Self::Mismatch { .. } => "use the private key that the certificate was issued for",
            Self::OutsideValidity { .. } => {
                "renew the certificate, or correct this machine's clock"
            }
            Self::NoCaCertificates { .. } => {
                "put the certificate of the CA that issued the nodes' certificates there; for a \
                 self-signed certificate, use that certificate"
            }
            Self::Name { .. } => "use a host name or an IP address",
            Self::NoAltNames { .. } => {
                "TLS clients ignore the common name: reissue the certificate with the extension \
                 subjectAltName=DNS:HOST (or IP:ADDRESS)"
            }
            Self::HostMismatch { .. } => {
                "reissue it with that name or address among its subject alternative names, or \
                 start the nodes with the names that it contains"
            }
        }
    }
}
