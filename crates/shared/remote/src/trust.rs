//! The CAs that a connector trusts, and its client certificate.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use holdfast_tls::{TlsError, roots};
use rustls::ClientConfig;

use crate::unverified::unverified_config;

/// The CAs that are trusted in addition to the system's.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrustedCas(Vec<PathBuf>);

impl TrustedCas {
    /// Collects the paths of the CAs from a node's certificates directory, `SSL_CERT_FILE` and
    /// `SSL_CERT_DIR`.
    pub fn read(certs_dir: Option<&Path>, env: impl Fn(&str) -> Option<String>) -> Self {
        let own = certs_dir.into_iter().flat_map(|dir| [dir.join("CAs"), dir.join("public.crt")]);
        let file = env("SSL_CERT_FILE").unwrap_or_default();
        let dirs = env("SSL_CERT_DIR").unwrap_or_default();
        let named = dirs.split(':').chain([file.as_str()]).filter(|path| !path.is_empty());
        Self(own.chain(named.map(PathBuf::from)).collect())
    }
}

/// How TLS with one server differs from the default.
#[derive(Clone, Default)]
pub struct TlsSettings {
    /// A PEM file with the only CAs to trust.
    pub ca_file: Option<PathBuf>,
    /// The place for a missing CA, as error messages name it.
    pub ca_hint: Option<&'static str>,
    /// The files of a client certificate and of its key.
    pub client_certificate: Option<(PathBuf, PathBuf)>,
    /// Whether any certificate is accepted. Only an operator's explicit setting turns this on.
    pub skips_verification: bool,
    /// The protocols to offer.
    pub alpn: &'static [&'static [u8]],
    /// A complete configuration, which replaces the files and protocols above.
    pub config: Option<Arc<ClientConfig>>,
}

impl TlsSettings {
    pub(crate) fn load(&self, cas: &TrustedCas) -> Result<Arc<ClientConfig>, TlsError> {
        let config = match (&self.config, &self.ca_file) {
            (Some(config), _) => return Ok(config.clone()),
            _ if self.skips_verification => unverified_config(self.alpn),
            (None, Some(file)) => roots::client_config(Some(file), self.alpn)?,
            (None, None) => roots::client_config_with_system(&cas.0, self.alpn)?,
        };
        let Some((certificate, key)) = &self.client_certificate else { return Ok(config) };
        roots::with_client_certificate(&config, certificate, key)
    }

    pub(crate) fn place_for_cas(&self) -> String {
        match (self.ca_hint, &self.ca_file) {
            (Some(hint), _) => hint.to_owned(),
            (None, Some(file)) => file.display().to_string(),
            (None, None) => "CAs/ in the certificates directory, or SSL_CERT_FILE".to_owned(),
        }
    }
}
