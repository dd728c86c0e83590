//! Reads CA certificates, and builds client configurations that trust them.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    ClientConfig, RootCertStore,
    client::WebPkiServerVerifier,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};

use crate::{TlsError, provider, self_signed::SelfSignedVerifier};

/// The maximum size of a PEM file. An operating system's whole CA bundle is about a quarter of this
/// size.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The paths of the operating system's CA bundle on Debian, Red Hat and Alpine.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// Reads a whole file of at most [`FILE_BYTES_MAX`].
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let unreadable = |cause: String| TlsError::Unreadable { path: path.to_owned(), cause };
    let length = fs::metadata(path).map_err(|error| unreadable(error.to_string()))?.len();
    if length > FILE_BYTES_MAX {
        return Err(unreadable(format!("{length} bytes is too large for a PEM file")));
    }
    fs::read(path).map_err(|error| unreadable(error.to_string()))
}

/// Repairs what editors and `cat` do to PEM files: removes a byte-order mark, converts UTF-16 to
/// UTF-8, and separates sections that were joined without a line break.
pub(crate) fn normalize_pem(bytes: &[u8]) -> Vec<u8> {
    let wide = |word: fn([u8; 2]) -> u16| {
        let words: Vec<u16> =
            bytes[2..].chunks_exact(2).map(|pair| word([pair[0], pair[1]])).collect();
        String::from_utf16_lossy(&words)
    };
    let text = match bytes {
        [0xff, 0xfe, ..] => wide(u16::from_le_bytes),
        [0xfe, 0xff, ..] => wide(u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes))
            .into_owned(),
    };
    text.replace("----------BEGIN", "-----\n-----BEGIN").into_bytes()
}

/// The certificates of a PEM text, in order. There is at least one.
pub(crate) fn certificates(
    path: &Path,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let none = |cause: String| TlsError::NoCertificate { path: path.to_owned(), cause };
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&normalize_pem(pem)).collect();
    match read {
        Err(error) => Err(none(error.to_string())),
        Ok(none_there) if none_there.is_empty() => Err(none("no matching PEM section".to_owned())),
        Ok(some) => Ok(some),
    }
}

/// The operating system's CA certificates; none if they cannot be read.
pub(crate) fn system_certificates() -> Vec<CertificateDer<'static>> {
    let mut bundles = SYSTEM_BUNDLES.iter().map(Path::new);
    bundles.find_map(|path| certificates(path, &read(path).ok()?).ok()).unwrap_or_default()
}

/// Adds the certificates in `pem` to `store`. `path` is only for error messages.
pub(crate) fn trust(store: &mut RootCertStore, path: &Path, pem: &[u8]) -> Result<(), TlsError> {
    for certificate in certificates(path, pem)? {
        store.add(certificate).map_err(|error| TlsError::NoCertificate {
            path: path.to_owned(),
            cause: error.to_string(),
        })?;
    }
    Ok(())
}

/// A client configuration that trusts the CAs in the PEM file `ca`, or the operating system's CAs
/// if `ca` is `None`. `alpn` lists the protocols that the client offers.
///
/// # Errors
/// [`TlsError`] when the file cannot be read or holds no certificate.
pub fn client_config(ca: Option<&Path>, alpn: &[&[u8]]) -> Result<Arc<ClientConfig>, TlsError> {
    let Some(path) = ca else { return client_config_with_system(&[], alpn) };
    let mut store = RootCertStore::empty();
    let pem = read(path)?;
    trust(&mut store, path, &pem)?;
    Ok(trusting_self_signed(store, certificates(path, &pem)?, alpn))
}

/// A client configuration that trusts the operating system's CAs and those in `paths`. Each path is
/// a PEM file or a directory of such files. Unreadable files are skipped.
///
/// # Errors
/// [`TlsError::NoCaCertificates`] when no CA certificate is found at all.
pub fn client_config_with_system(
    paths: &[PathBuf],
    alpn: &[&[u8]],
) -> Result<Arc<ClientConfig>, TlsError> {
    let files = paths.iter().flat_map(|path| match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => vec![path.clone()],
    });
    let system = SYSTEM_BUNDLES.iter().map(PathBuf::from).find(|path| path.exists());
    let mut trusted = Vec::new();
    for path in files.chain(system) {
        let found = read(&path).and_then(|pem| certificates(&path, &pem));
        trusted.extend(found.unwrap_or_default());
    }
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(trusted.iter().cloned());
    if store.is_empty() {
        let path = paths.first().cloned().unwrap_or_else(|| SYSTEM_BUNDLES[0].into());
        return Err(TlsError::NoCaCertificates { path });
    }
    Ok(trusting_self_signed(store, trusted, alpn))
}

/// Like [`trusting`], but a server may also present one of the store's own certificates, which are
/// listed in `trusted`.
fn trusting_self_signed(
    store: RootCertStore,
    trusted: Vec<CertificateDer<'static>>,
    alpn: &[&[u8]],
) -> Arc<ClientConfig> {
    let standard = WebPkiServerVerifier::builder_with_provider(Arc::new(store), provider());
    let standard = standard.build().expect("the callers refuse an empty store");
    let mut config = Arc::unwrap_or_clone(trusting(RootCertStore::empty(), alpn));
    config.dangerous().set_certificate_verifier(Arc::new(SelfSignedVerifier { standard, trusted }));
    Arc::new(config)
}

/// `config` with a client certificate, for servers that require one.
///
/// # Errors
/// [`TlsError`] when a file cannot be read, or the key does not belong to the certificate.
pub fn with_client_certificate(
    config: &ClientConfig,
    certificate: &Path,
    key: &Path,
) -> Result<Arc<ClientConfig>, TlsError> {
    let no_key = |cause: String| TlsError::NoKey { path: key.to_owned(), cause };
    let chain = certificates(certificate, &read(certificate)?)?;
    let private = PrivateKeyDer::from_pem_slice(&normalize_pem(&read(key)?));
    let private = private.map_err(|error| no_key(error.to_string()))?;
    let identity = CertifiedKey::from_der(chain, private, &provider());
    let identity = identity.map_err(|error| no_key(error.to_string()))?;
    let mut config = config.clone();
    config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
    Ok(Arc::new(config))
}

/// A client configuration that trusts only the CAs in `pem`, for callers that have no file.
///
/// # Errors
/// [`TlsError`] when `pem` holds no certificate.
pub fn client_config_of(pem: &[u8], alpn: &[&[u8]]) -> Result<Arc<ClientConfig>, TlsError> {
    let mut store = RootCertStore::empty();
    trust(&mut store, Path::new("the given CA certificates"), pem)?;
    Ok(trusting(store, alpn))
}

/// A client configuration that trusts only the CAs in `store`.
#[must_use]
pub fn trusting(store: RootCertStore, alpn: &[&[u8]]) -> Arc<ClientConfig> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has suites for TLS 1.2 and 1.3")
        .with_root_certificates(store)
        .with_no_client_auth();
    config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
    Arc::new(config)
}

/// The name that a server's certificate must be valid for: the host of a URL's `authority`, without
/// port and brackets.
///
/// # Errors
/// [`TlsError::Name`] when the host is neither a DNS name nor an IP address.
pub fn server_name(authority: &str) -> Result<ServerName<'static>, TlsError> {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => host,
        _ => authority,
    };
    host_name(host.trim_start_matches('[').trim_end_matches(']'))
}

/// Parses a DNS name or IP address that has no port and no brackets.
///
/// # Errors
/// [`TlsError::Name`] when `host` is neither.
pub fn host_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(host.to_owned()).map_err(|_| TlsError::Name { host: host.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_from_authorities() {
        let name = |authority| server_name(authority).map(|name| name.to_str().into_owned());
        assert_eq!(name("node1:9000"), Ok("node1".to_owned()));
        assert_eq!(name("10.0.0.1:9000"), Ok("10.0.0.1".to_owned()));
        assert_eq!(name("[::1]:9000"), Ok("::1".to_owned()));
        assert_eq!(name("[::1]"), Ok("::1".to_owned()));
        assert!(matches!(server_name("no host"), Err(TlsError::Name { .. })));
    }

    /// A client trusts the CAs in a file. A file that is missing, too large or without a
    /// certificate is an error.
    #[test]
    fn authorities_come_from_a_file() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("ca");
        let config = || client_config(Some(&path), &[crate::H2]);
        assert!(matches!(config(), Err(TlsError::Unreadable { .. })));
        fs::write(&path, "nothing").expect("written");
        assert!(matches!(config(), Err(TlsError::NoCertificate { .. })));
        fs::write(&path, vec![b'x'; 2 << 20]).expect("written");
        assert!(matches!(config(), Err(TlsError::Unreadable { .. })));
        fs::write(&path, holdfast_test_certificates::Authority::new().pem()).expect("written");
        assert_eq!(config().expect("trusted").alpn_protocols, [b"h2".to_vec()]);
        let pem = fs::read(&path).expect("read");
        assert!(client_config_of(&pem, &[crate::H2]).is_ok());
        assert!(client_config_of(b"nothing", &[crate::H2]).is_err());
    }
}
