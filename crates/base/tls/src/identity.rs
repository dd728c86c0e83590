//! A certificate with its key: the files `public.crt` and `private.key` of one directory.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    CertificateError, Error, RootCertStore,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier, verify_server_name},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
    sign::CertifiedKey,
};
use time::OffsetDateTime;

use crate::{
    TlsError, provider,
    roots::{certificates, normalize_pem, read},
    x509::CertificateFields,
};

/// The name of the certificate file.
pub const CERTIFICATE: &str = "public.crt";

/// The name of the private key file.
pub const KEY: &str = "private.key";

/// The name of the directory with the CA certificates.
pub const CA_DIRECTORY: &str = "CAs";

/// The maximum number of directories with certificates for additional host names.
const ADDITIONAL_CERTIFICATES_MAX: usize = 256;

/// The raw content of both files, which a reload compares to detect changes.
#[derive(PartialEq, Eq)]
pub(crate) struct IdentityFiles {
    dir: PathBuf,
    certificate: Vec<u8>,
    key: Vec<u8>,
}

impl IdentityFiles {
    pub(crate) fn read(dir: &Path) -> Result<Self, TlsError> {
        let (certificate, key) = (read(&dir.join(CERTIFICATE))?, read(&dir.join(KEY))?);
        Ok(Self { dir: dir.to_owned(), certificate, key })
    }

    /// Reads the files of each subdirectory of `dir` that has a certificate, sorted by name.
    pub(crate) fn read_additional(dir: &Path) -> Result<Vec<Self>, TlsError> {
        let unreadable = |cause: String| TlsError::Unreadable { path: dir.to_owned(), cause };
        let entries = fs::read_dir(dir).map_err(|error| unreadable(error.to_string()))?;
        let directories = entries.flatten().map(|entry| entry.path());
        // `CAs/` may have a `public.crt` without a key, copied there to trust a self-signed
        // certificate.
        let directories = directories.filter(|path| !path.ends_with(CA_DIRECTORY));
        // Kubernetes keeps the real files in hidden directories.
        let is_hidden = |path: &PathBuf| {
            path.file_name().is_none_or(|name| name.as_encoded_bytes().starts_with(b"."))
        };
        let mut directories: Vec<PathBuf> = directories
            .filter(|path| !is_hidden(path) && path.join(CERTIFICATE).exists())
            .collect();
        if directories.len() > ADDITIONAL_CERTIFICATES_MAX {
            return Err(unreadable(format!("too many directories ({})", directories.len())));
        }
        directories.sort();
        directories.iter().map(|directory| Self::read(directory)).collect()
    }
}

/// A certificate that can be served.
pub(crate) struct ServedCertificate {
    pub(crate) path: PathBuf,
    pub(crate) key: Arc<CertifiedKey>,
}

impl ServedCertificate {
    pub(crate) fn of(files: &IdentityFiles) -> Result<Self, TlsError> {
        Ok(Self { path: files.dir.join(CERTIFICATE), key: Arc::new(parse(files)?) })
    }

    /// Whether the certificate is valid for `host`.
    pub(crate) fn is_for(&self, host: &ServerName<'_>) -> bool {
        let parsed = self.key.cert.first().map(ParsedCertificate::try_from);
        parsed.is_some_and(|parsed| parsed.is_ok_and(|own| verify_server_name(&own, host).is_ok()))
    }

    /// Whether the certificate has only a common name.
    pub(crate) fn lacks_alt_names(&self) -> bool {
        lacks_alt_names(&self.key.cert)
    }

    /// Checks that the certificate is valid at `time`. The verifier checks the dates before it
    /// looks for an issuer, so it does not need the real CA, and its other errors are ignored.
    pub(crate) fn check_time(&self, time: UnixTime) -> Result<(), TlsError> {
        let Some(own) = self.key.cert.first() else { return Ok(()) };
        let mut store = RootCertStore::empty();
        let malformed = |cause: String| TlsError::NoCertificate { path: self.path.clone(), cause };
        store.add(own.clone()).map_err(|error| malformed(error.to_string()))?;
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(store), provider())
            .build()
            .map_err(|error| malformed(error.to_string()))?;
        let name = ServerName::try_from("any.name").expect("the constant is a valid DNS name");
        let verdict = verifier.verify_server_cert(own, &[], &name, &[], time);
        let untimely = |state, at: Option<UnixTime>| {
            Err(TlsError::OutsideValidity { path: self.path.clone(), state, at: day(at) })
        };
        match verdict {
            Err(Error::InvalidCertificate(why)) => match why {
                CertificateError::Expired => untimely("expired on", None),
                CertificateError::ExpiredContext { not_after, .. } => {
                    untimely("expired on", Some(not_after))
                }
                CertificateError::NotValidYet => untimely("is valid only from", None),
                CertificateError::NotValidYetContext { not_before, .. } => {
                    untimely("is valid only from", Some(not_before))
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

fn lacks_alt_names(chain: &[CertificateDer<'_>]) -> bool {
    let own = chain.first().and_then(|own| CertificateFields::parse(own));
    own.is_some_and(|own| !own.has_alt_names)
}

fn day(at: Option<UnixTime>) -> String {
    let at = at.and_then(|at| OffsetDateTime::from_unix_timestamp(at.as_secs() as i64).ok());
    at.map_or("an unknown date".to_owned(), |at| at.date().to_string())
}

/// Parses the certificate chain and its key. The certificate that matches the key is moved to the
/// front, because clients expect the server's own certificate first.
fn parse(files: &IdentityFiles) -> Result<CertifiedKey, TlsError> {
    let (certificate, key) = (files.dir.join(CERTIFICATE), files.dir.join(KEY));
    let mut chain = certificates(&certificate, &files.certificate)?;
    let no_key = |cause: String| TlsError::NoKey { path: key.clone(), cause };
    let private = PrivateKeyDer::from_pem_slice(&normalize_pem(&files.key)).map_err(|error| {
        let encrypted = files.key.windows(9).any(|word| word == b"ENCRYPTED");
        match error {
            // The parser does not report encryption. It skips an encrypted PKCS #8 section, and
            // fails to decode an encrypted key in the older format.
            _ if encrypted => no_key("it is encrypted".to_owned()),
            other => no_key(other.to_string()),
        }
    })?;
    if let Some(odd) = unusable(&private) {
        return Err(no_key(odd.to_owned()));
    }
    let is_own = |one: &CertificateDer<'static>| {
        CertifiedKey::from_der(vec![one.clone()], private.clone_key(), &provider()).is_ok()
    };
    match chain.iter().position(is_own) {
        // The server's certificate is last, so the whole chain is in reverse order.
        Some(at) if at > 0 && at + 1 == chain.len() => chain.reverse(),
        Some(at) => chain[..=at].rotate_right(1),
        None => {}
    }
    let is_unnamed = lacks_alt_names(&chain);
    CertifiedKey::from_der(chain, private, &provider()).map_err(|error| match error {
        Error::InconsistentKeys(_) => {
            TlsError::Mismatch { certificate: certificate.clone(), key: key.clone() }
        }
        // OpenSSL writes a certificate without extensions as version 1, which rustls rejects.
        Error::InvalidCertificate(_) if is_unnamed => {
            TlsError::NoAltNames { path: certificate.clone() }
        }
        Error::InvalidCertificate(why) => {
            TlsError::NoCertificate { path: certificate.clone(), cause: why.to_string() }
        }
        other => no_key(other.to_string()),
    })
}

/// Why the crypto provider cannot sign with `key`, if it is of a kind known to be unsupported.
pub(crate) fn unusable(key: &PrivateKeyDer<'_>) -> Option<&'static str> {
    /// Object identifiers as they are encoded in a key (RFC 5480, RFC 8017).
    const P_521: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x23];
    const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
    /// An RSA key of 4,096 bits has about 2,380 bytes.
    const RSA_BYTES_MAX: usize = 2_500;
    let bytes = key.secret_der();
    let names = |id: &[u8]| bytes.windows(id.len()).take(64).any(|window| window == id);
    let is_rsa = matches!(key, PrivateKeyDer::Pkcs1(_)) || names(RSA);
    if is_rsa && bytes.len() > RSA_BYTES_MAX {
        Some("it is an RSA key of more than 4,096 bits")
    } else if bytes.windows(P_521.len()).any(|window| window == P_521) && !is_rsa {
        Some("it is an ECDSA key on the curve P-521")
    } else {
        None
    }
}
