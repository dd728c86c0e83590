//! [`Certs`]: the content of a certificates directory, which can be reloaded while it is in use.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, PoisonError, RwLock},
};

use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    pki_types::{ServerName, UnixTime},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

pub use crate::identity::{CA_DIRECTORY, CERTIFICATE, KEY};
use crate::{
    H2, HTTP_1, TlsError,
    identity::{IdentityFiles, ServedCertificate},
    provider,
    review::{CertificateReview, KnownIssuers, fields_of},
    roots::{certificates, host_name, read, system_certificates, trust, trusting},
};

/// The maximum number of files in `CAs/`.
const CA_FILES_MAX: usize = 256;

/// A certificates directory. The content of its files takes effect with [`Certs::open`] and with
/// each successful [`Certs::reload`].
pub struct Certs {
    dir: PathBuf,
    current: RwLock<Arc<Loaded>>,
    /// The host name by which peers reach this node. [`Certs::check_name`] sets it.
    peer_facing_host: OnceLock<String>,
}

/// The raw content of the files, which a reload compares to detect changes.
#[derive(PartialEq, Eq)]
struct CertificateFiles {
    /// `None` if only the CAs are used.
    own: Option<IdentityFiles>,
    further: Vec<IdentityFiles>,
    authorities: Vec<(PathBuf, Vec<u8>)>,
}

/// The parsed content of the files.
struct Loaded {
    files: CertificateFiles,
    own: Option<ServedCertificate>,
    /// The certificates for additional host names.
    further: Vec<ServedCertificate>,
    /// The configuration for connections to peers; `None` if `CAs/` has no certificates.
    client: Option<Arc<ClientConfig>>,
    review: CertificateReview,
}

impl fmt::Debug for Certs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Certs({})", self.dir.display())
    }
}

impl Certs {
    /// Reads and checks the directory.
    ///
    /// # Errors
    /// [`TlsError`] for the first problem found.
    pub fn open(dir: &Path) -> Result<Arc<Self>, TlsError> {
        Self::load(dir, true)
    }

    /// Like [`Self::open`], but a directory with neither a certificate nor a key is used only to
    /// verify peers. A reload then ignores a certificate that was added later.
    ///
    /// # Errors
    /// [`TlsError`] for the first problem found.
    pub fn open_with_optional_certificate(dir: &Path) -> Result<Arc<Self>, TlsError> {
        // A broken link or an unreadable directory must not turn TLS off.
        let is_absent = |name: &str| {
            fs::symlink_metadata(dir.join(name))
                .is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
        };
        Self::load(dir, !(is_absent(CERTIFICATE) && is_absent(KEY)))
    }

    fn load(dir: &Path, has_certificate: bool) -> Result<Arc<Self>, TlsError> {
        let loaded = Loaded::of(dir, CertificateFiles::read(dir, has_certificate)?)?;
        let current = RwLock::new(Arc::new(loaded));
        Ok(Arc::new(Self { dir: dir.to_owned(), current, peer_facing_host: OnceLock::new() }))
    }

    /// Whether there is a certificate to serve.
    #[must_use]
    pub fn has_certificate(&self) -> bool {
        self.current().own.is_some()
    }

    /// The path of the directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Reads the files again, and returns whether they have changed. New connections use the new
    /// content.
    ///
    /// # Errors
    /// [`TlsError`] for the first problem found. The old content stays in effect.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let files = CertificateFiles::read(&self.dir, self.has_certificate())?;
        if files == self.current().files {
            return Ok(false);
        }
        let loaded = Arc::new(Loaded::of(&self.dir, files)?);
        if let Some(host) = self.peer_facing_host.get() {
            loaded.check_name(&self.dir, host)?;
            loaded.client(&self.dir)?;
        }
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = loaded;
        Ok(true)
    }

    /// The server configuration: TLS 1.2 and 1.3, with session tickets. It picks up reloaded
    /// certificates by itself.
    ///
    /// It prefers HTTP/1.1, so that a client that supports both HTTP versions uses one connection
    /// for each request in flight, and large bodies do not delay each other. Peers offer only
    /// HTTP/2.
    #[must_use]
    pub fn server_config(self: &Arc<Self>) -> Arc<ServerConfig> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("ring has suites for TLS 1.2 and 1.3")
            .with_no_client_auth()
            .with_cert_resolver(self.clone());
        config.alpn_protocols = vec![HTTP_1.to_vec(), H2.to_vec()];
        // Use the server's order of cipher suites, because OpenSSL's clients list AES-256 first.
        config.ignore_client_order = true;
        // Tickets cost the server no memory. `Ticketer::new` fails only if there is no randomness,
        // and the server then works without tickets.
        if let Ok(ticketer) = rustls::crypto::ring::Ticketer::new() {
            config.ticketer = ticketer;
        }
        Arc::new(config)
    }

    /// The configuration for connections to peers.
    ///
    /// # Errors
    /// [`TlsError::NoCaCertificates`] when `CAs/` has no certificates.
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        self.current().client(&self.dir)
    }

    /// Checks that the certificate is valid for `host`, by which peers reach this node. After a
    /// success, every reload repeats the check and also requires a CA in `CAs/`.
    ///
    /// # Errors
    /// [`TlsError`] when the certificate is not valid for `host`, or when `host` is not a host name
    /// or IP address.
    pub fn check_name(&self, host: &str) -> Result<(), TlsError> {
        self.current().check_name(&self.dir, host)?;
        // A node has only one name, so a second call has nothing to change.
        let _ = self.peer_facing_host.set(host.to_owned());
        Ok(())
    }

    /// For each file, the earliest expiry time of its certificates that are in use, in seconds
    /// since the Unix epoch. The list includes the file in `CAs/` whose CA issued a served chain.
    #[must_use]
    pub fn expiries(&self) -> Vec<(PathBuf, u64)> {
        self.current().review.expiries.clone().into_iter().collect()
    }

    /// Problems that make clients reject the certificates now or soon, each with its fix.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.current().review.warnings(UnixTime::now().as_secs())
    }

    fn current(&self) -> Arc<Loaded> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl ResolvesServerCert for Certs {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current().identity(hello.server_name())?.key.clone())
    }
}

impl CertificateFiles {
    fn read(dir: &Path, has_certificate: bool) -> Result<Self, TlsError> {
        Ok(Self {
            own: has_certificate.then(|| IdentityFiles::read(dir)).transpose()?,
            further: if has_certificate {
                IdentityFiles::read_additional(dir)?
            } else {
                Vec::new()
            },
            authorities: authorities(&dir.join(CA_DIRECTORY))?,
        })
    }
}

/// Reads the files in `CAs/`, sorted by name. A missing directory counts as empty.
fn authorities(dir: &Path) -> Result<Vec<(PathBuf, Vec<u8>)>, TlsError> {
    let unreadable = |cause: String| TlsError::Unreadable { path: dir.to_owned(), cause };
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(|error| unreadable(error.to_string()))?,
    };
    let mut paths = Vec::new();
    for entry in entries {
        let path = entry.map_err(|error| unreadable(error.to_string()))?.path();
        // Kubernetes and editors keep hidden files of their own there.
        let hidden = path.file_name().is_none_or(|name| name.as_encoded_bytes().starts_with(b"."));
        if !hidden && path.is_file() {
            paths.push(path);
        }
    }
    if paths.len() > CA_FILES_MAX {
        return Err(unreadable(format!("too many files ({})", paths.len())));
    }
    paths.sort();
    paths.into_iter().map(|path| read(&path).map(|bytes| (path, bytes))).collect()
}

impl Loaded {
    fn client(&self, dir: &Path) -> Result<Arc<ClientConfig>, TlsError> {
        self.client
            .clone()
            .ok_or_else(|| TlsError::NoCaCertificates { path: dir.join(CA_DIRECTORY) })
    }

    fn check_name(&self, dir: &Path, host: &str) -> Result<(), TlsError> {
        let name = host_name(host)?;
        if self.identity(Some(host)).is_some_and(|served| served.is_for(&name)) {
            return Ok(());
        }
        if self.own.as_ref().is_some_and(ServedCertificate::lacks_alt_names) {
            return Err(TlsError::NoAltNames { path: dir.join(CERTIFICATE) });
        }
        Err(TlsError::HostMismatch { path: dir.join(CERTIFICATE), host: host.to_owned() })
    }

    /// The certificate for the host that a client requests: the node's own, unless only an
    /// additional one is valid for that name. An IP address always gets the node's own, because
    /// clients do not send addresses in SNI (RFC 6066, section 3).
    fn identity(&self, host: Option<&str>) -> Option<&ServedCertificate> {
        let name = host.filter(|_| !self.further.is_empty()).and_then(|host| host_name(host).ok());
        let name = name.filter(|name| matches!(name, ServerName::DnsName(_)));
        let is_for =
            |identity: &&ServedCertificate| name.as_ref().is_some_and(|name| identity.is_for(name));
        self.own.iter().chain(&self.further).find(is_for).or(self.own.as_ref())
    }

    fn of(dir: &Path, files: CertificateFiles) -> Result<Self, TlsError> {
        let own = files.own.as_ref().map(ServedCertificate::of).transpose()?;
        match &own {
            Some(own) => own.check_time(UnixTime::now())?,
            None if files.authorities.is_empty() => {
                return Err(TlsError::NoCaCertificates { path: dir.join(CA_DIRECTORY) });
            }
            None => {}
        }
        // An expired additional certificate is accepted, because it affects only its own names.
        let further: Vec<_> =
            files.further.iter().map(ServedCertificate::of).collect::<Result<_, _>>()?;
        let mut store = RootCertStore::empty();
        let mut known = KnownIssuers { own: Vec::new(), system: fields_of(&system_certificates()) };
        for (path, pem) in &files.authorities {
            trust(&mut store, path, pem)?;
            let found = fields_of(&certificates(path, pem)?);
            known.own.extend(found.into_iter().map(|ca| (path.clone(), ca)));
        }
        let mut review = CertificateReview::default();
        for served in own.iter().chain(&further) {
            review.add(&served.path, &fields_of(&served.key.cert), &known);
        }
        let client = (!store.is_empty()).then(|| trusting(store, &[H2]));
        Ok(Self { files, own, further, client, review })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_test_certificates::Authority;
    use rustls::pki_types::PrivateKeyDer;

    use super::*;
    use crate::identity::unusable;

    /// Each kind of bad directory is refused with its cause and fix, and a valid one is accepted.
    #[test]
    fn bad_directories_are_refused_with_cause_and_cure() {
        let dir = tempfile::tempdir().expect("a folder");
        let dir = dir.path();
        let authority = Authority::new();
        let good = authority.issue(&["localhost", "127.0.0.1", "::1"], 30);
        let refused = |why: &str| {
            let error = Certs::open(dir).expect_err(why);
            let text = format!("{error} / {}", error.cure());
            assert!(text.contains(why) && !error.cure().is_empty(), "{why}: {text}");
            assert!(text.contains(&dir.display().to_string()), "{text}");
        };
        refused("No such file");
        let put = |name: &str, text: &str| fs::write(dir.join(name), text).expect("written");
        put(CERTIFICATE, &good.certificate);
        refused(KEY);
        put(
            KEY,
            "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAA==\n-----END ENCRYPTED PRIVATE KEY-----\n",
        );
        refused("it is encrypted");
        put(KEY, &good.certificate);
        refused("no usable private key");
        put(KEY, &authority.issue(&["localhost"], 30).key);
        refused("does not match");
        put(KEY, &good.key);
        put(CERTIFICATE, "rubbish");
        refused("no PEM certificate");
        put(CERTIFICATE, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n");
        refused("no PEM certificate");
        let old = authority.issue(&["localhost"], -3);
        put(CERTIFICATE, &old.certificate);
        put(KEY, &old.key);
        refused("expired on 2");
        good.write(dir, &authority).expect("written");
        put("CAs/other.crt", "rubbish");
        refused("other.crt");
        fs::remove_file(dir.join("CAs/other.crt")).expect("removed");
        put("CAs/.hidden", "rubbish");
        put("CAs/public.crt", &good.certificate);
        let certs = Certs::open(dir).expect("a good folder");
        assert!(certs.client_config().is_ok());
        assert_eq!(
            (certs.check_name("localhost"), certs.check_name("127.0.0.1")),
            (Ok(()), Ok(()))
        );
        assert_eq!(certs.check_name("::1"), Ok(()));
        assert!(matches!(certs.check_name("n1"), Err(TlsError::HostMismatch { .. })));
        assert_eq!(certs.warnings(), [""; 0]);
        let own = certs.expiries().into_iter().find(|(path, _)| path.ends_with(CERTIFICATE));
        let days_left = (own.expect("listed").1 - UnixTime::now().as_secs()) / 86_400;
        assert!((28..=29).contains(&days_left), "{days_left}");
        fs::remove_dir_all(dir.join(CA_DIRECTORY)).expect("removed");
        let alone = Certs::open(dir).expect("a single node trusts nobody");
        assert!(matches!(alone.client_config(), Err(TlsError::NoCaCertificates { .. })));
    }

    /// The node's own certificate is served first, whatever the order in the file. The file may
    /// lack a newline between certificates, have a byte-order mark, or be UTF-16. Unsupported keys
    /// are reported with their type.
    #[test]
    fn files_as_people_save_them() {
        let dir = tempfile::tempdir().expect("a folder");
        let authority = Authority::new();
        let good = authority.issue(&["localhost"], 30);
        good.write(dir.path(), &authority).expect("written");
        let served = || {
            let loaded = Certs::open(dir.path()).expect("understood").current();
            loaded.own.as_ref().expect("a certificate").key.cert.clone()
        };
        let own = served()[0].clone();
        let (leaf, root) = (good.certificate.trim_end(), authority.pem());
        let wide = |text: &str| {
            let words = std::iter::once(0xfeff).chain(text.encode_utf16());
            words.flat_map(u16::to_le_bytes).collect::<Vec<u8>>()
        };
        let files = [
            format!("{leaf}{root}").into_bytes(),
            format!("{root}\n{leaf}").into_bytes(),
            format!("\u{feff}{leaf}\r\n{root}").into_bytes(),
            wide(&format!("{leaf}\n{root}")),
        ];
        for (n, file) in files.iter().enumerate() {
            fs::write(dir.path().join(CERTIFICATE), file).expect("written");
            let chain = served();
            assert_eq!((chain.len(), &chain[0]), (2, &own), "file {n}");
        }
        let key = |id: &[u8], len: usize| {
            let bytes =
                [&[0x30, 0x82, 0, 0, 2, 1, 0, 0x30, 0x0d, 6, 9], id, &vec![0; len]].concat();
            unusable(&PrivateKeyDer::Pkcs8(bytes.into()))
        };
        let rsa = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
        assert_eq!(
            (key(&rsa, 2_370), key(&[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1], 140)),
            (None, None)
        );
        assert!(key(&rsa, 4_700).is_some_and(|it| it.contains("4,096 bits")));
        assert!(key(&[0x2b, 0x81, 0x04, 0x00, 0x23], 230).is_some_and(|it| it.contains("P-521")));
    }

    /// A renewed certificate takes effect without a restart, and a broken one changes nothing.
    #[test]
    fn renewed_files_are_taken_over_and_broken_ones_are_not() {
        let dir = tempfile::tempdir().expect("a folder");
        let authority = Authority::new();
        authority.issue(&["localhost"], 30).write(dir.path(), &authority).expect("written");
        let certs = Certs::open(dir.path()).expect("good");
        let shown =
            |certs: &Certs| certs.current().own.as_ref().expect("served").key.cert[0].clone();
        let first = shown(&certs);
        assert_eq!(certs.reload(), Ok(false));
        authority.issue(&["localhost"], 60).write(dir.path(), &authority).expect("written");
        assert_eq!(certs.reload(), Ok(true));
        let second = shown(&certs);
        assert_ne!(second, first);
        // Peers reach the node by this name. A renewal without it is refused, because their next
        // connection would fail, perhaps weeks later.
        assert_eq!(certs.check_name("localhost"), Ok(()));
        authority.issue(&["s3.example.org"], 60).write(dir.path(), &authority).expect("written");
        assert!(matches!(certs.reload(), Err(TlsError::HostMismatch { .. })));
        fs::write(dir.path().join(KEY), "half a ke").expect("written");
        assert!(certs.reload().is_err());
        assert_eq!(shown(&certs), second);
    }

    /// Whether a client that trusts the directory's CAs accepts the server as `host`.
    fn is_found(certs: &Arc<Certs>, host: &str) -> bool {
        let trusting = certs.client_config().expect("authorities");
        let name = host_name(host).expect("a name");
        let mut client = rustls::ClientConnection::new(trusting, name).expect("a client");
        let mut server = rustls::ServerConnection::new(certs.server_config()).expect("a server");
        while client.is_handshaking() {
            let mut wire = Vec::new();
            client.write_tls(&mut wire).expect("memory");
            server.read_tls(&mut &wire[..]).expect("memory");
            server.process_new_packets().expect("a client's hello");
            wire.clear();
            server.write_tls(&mut wire).expect("memory");
            client.read_tls(&mut &wire[..]).expect("memory");
            if client.process_new_packets().is_err() {
                return false;
            }
        }
        true
    }

    /// Each host name is served with its own certificate from a subdirectory, and these
    /// certificates are reloaded too.
    #[test]
    fn further_names_have_their_own_certificates() {
        let dir = tempfile::tempdir().expect("a folder");
        let authority = Authority::new();
        let own = authority.issue(&["localhost", "a.store.example", "127.0.0.1"], 30);
        own.write(dir.path(), &authority).expect("written");
        let further = dir.path().join("s3.example.org");
        let issue = |hosts| authority.issue(hosts, 30).write(&further, &authority);
        issue(&["s3.example.org", "a.store.example", "127.0.0.2"]).expect("written");
        let certs = Certs::open(dir.path()).expect("good");
        for host in
            ["localhost", "a.store.example", "127.0.0.1", "s3.example.org", "S3.Example.ORG"]
        {
            assert!(is_found(&certs, host), "{host}");
        }
        assert!(!is_found(&certs, "b.example") && !is_found(&certs, "127.0.0.2"));
        assert_eq!(certs.check_name("s3.example.org"), Ok(()));
        assert!(certs.check_name("127.0.0.2").is_err(), "peers do not find it by that either");
        issue(&["s3.example.org", "b.example"]).expect("written");
        assert_eq!(certs.reload(), Ok(true));
        assert!(is_found(&certs, "b.example"));
        fs::remove_file(further.join(KEY)).expect("removed");
        let error = certs.reload().expect_err("half of it");
        assert!(error.to_string().contains("s3.example.org/private.key"), "{error}");
        assert!(is_found(&certs, "b.example"), "the last good ones stay");
    }
}
