//! TLS at the listener and towards peers, and the renewal of certificates.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use holdfast_fabric::{Connection, Dialer, client::dial::connect_tcp};
use holdfast_jobs::{Worker, WorkerError, WorkerRunner};
use holdfast_macros::dyn_async;
use holdfast_node::system::sizing::TransferSizes;
use holdfast_tls::{Certs, TlsError, peer::explain, roots::server_name};
use holdfast_tls_stream::{TlsAcceptor, TlsStream};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    signal::unix::{Signal, SignalKind, signal},
};

/// A client has this long for its handshake, so that silent connections do not pile up.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A client that does not use TLS has this long to read the explanation.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);

/// How often the certificate files are checked for changes.
const LOOK_AGAIN: Duration = Duration::from_secs(10);

/// How often the log warns of a certificate that expires soon.
const REMIND: Duration = Duration::from_secs(86_400);

/// Bytes that a connection to a peer encrypts for one system call. A node has only a few such
/// connections for each peer.
const PEER_WRITE_BYTES: usize = 256 << 10;

/// The first byte of a TLS connection: a handshake record (RFC 8446, section 5.1).
const HANDSHAKE_RECORD: u8 = 0x16;

/// Accepts a client's TLS handshake. A client that does not use TLS gets an explanation.
///
/// # Errors
/// When the handshake fails or times out. That affects only this client.
pub async fn accept(
    acceptor: &TlsAcceptor,
    mut stream: TcpStream,
    sizes: TransferSizes,
) -> io::Result<TlsStream<TcpStream>> {
    let shaken = async {
        let mut first = [0];
        if stream.peek(&mut first).await? > 0 && first[0] != HANDSHAKE_RECORD {
            let _ = tokio::time::timeout(FAREWELL_TIMEOUT, reject_plaintext(&mut stream)).await;
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not use TLS"));
        }
        acceptor.accept(stream, sizes.tls_write_bytes).await
    };
    let late = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake timed out"));
    tokio::time::timeout(HANDSHAKE_TIMEOUT, shaken).await.unwrap_or_else(late)
}

/// Rejects a plaintext request in its own HTTP version. The rest of the request is read, because
/// closing with unread data sends a reset that would overtake the response.
async fn reject_plaintext(stream: &mut TcpStream) -> io::Result<()> {
    let mut request = [0; 1024];
    let length = stream.read(&mut request).await?;
    let http_2 = request[..length].starts_with(b"PRI");
    let answer = if http_2 { go_away() } else { bad_request() };
    stream.write_all(&answer).await?;
    stream.shutdown().await?;
    while stream.read(&mut request).await? > 0 {}
    Ok(())
}

/// The message for a client without TLS. Nodes read the HTTP/2 error code instead.
const TLS_MARK: &str = "this port speaks TLS";

/// An S3 error for a client of HTTP/1.1.
fn bad_request() -> Vec<u8> {
    let xml = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>InvalidRequest</Code><Message>\
         {TLS_MARK}: use https://</Message></Error>\n"
    );
    format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: application/xml\r\ncontent-length: {}\r\n\
         connection: close\r\n\r\n{xml}",
        xml.len()
    )
    .into_bytes()
}

/// A SETTINGS frame and a GOAWAY frame with the reason, for an HTTP/2 client (RFC 9113, sections
/// 6.5 and 6.8).
fn go_away() -> Vec<u8> {
    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const INADEQUATE_SECURITY: u32 = 0xc;
    let mut payload = vec![0; 4];
    payload.extend(INADEQUATE_SECURITY.to_be_bytes());
    payload.extend(TLS_MARK.as_bytes());
    let length = u8::try_from(payload.len()).expect("the reason is under 256 bytes");
    let mut frames = SETTINGS.to_vec();
    frames.extend([0, 0, length, 7, 0, 0, 0, 0, 0]);
    frames.extend(payload);
    frames
}

/// Connects to peers over TLS, and verifies them against the CAs in the certificates directory.
pub(crate) struct TlsDialer(pub Arc<Certs>);

impl Dialer for TlsDialer {
    fn connect(&self, uri: http::Uri) -> BoxFuture<'static, io::Result<Box<dyn Connection>>> {
        let certs = self.0.clone();
        Box::pin(async move {
            let connected = connect(&certs, &uri).await?;
            Ok(Box::new(connected) as Box<dyn Connection>)
        })
    }
}

/// A connection to a peer over TLS.
///
/// # Errors
/// When the connection or handshake fails. The message includes a fix if one is known.
async fn connect(certs: &Certs, uri: &http::Uri) -> io::Result<TlsStream<TcpStream>> {
    let wrong = |error: TlsError| io::Error::other(format!("{error}: {}", error.cure()));
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let config = certs.client_config().map_err(wrong)?;
    let name = server_name(authority).map_err(wrong)?;
    let stream = connect_tcp(uri).await?;
    let connected = holdfast_tls_stream::connect(config, name, stream, PEER_WRITE_BYTES).await;
    let authorities = certs.dir().join(holdfast_tls::certs::CA_DIRECTORY);
    connected.map_err(|error| {
        let url = format!("https://{authority}");
        io::Error::other(explain(&error, &url, &authorities.display().to_string()))
    })
}

/// Reloads the certificates when their files change or on SIGHUP, and warns of those that expire
/// soon. The worker also runs without certificates, because SIGHUP must not end the process.
pub(crate) fn keep_renewing(certs: Option<Arc<Certs>>, workers: &Arc<WorkerRunner>) {
    let Ok(hangup) = signal(SignalKind::hangup()) else { return };
    // Startup logs the first warnings itself, once it has accepted the certificates.
    let reminded = Instant::now();
    workers.start_after_pause(CertificateReloader { certs, hangup, is_requested: false, reminded });
}

struct CertificateReloader {
    certs: Option<Arc<Certs>>,
    hangup: Signal,
    /// Whether SIGHUP started this round. If so, the result is logged even if nothing has changed.
    is_requested: bool,
    reminded: Instant,
}

#[dyn_async]
impl Worker for CertificateReloader {
    fn name(&self) -> &'static str {
        "certificates"
    }

    fn pause(&self) -> Duration {
        LOOK_AGAIN
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let is_requested = std::mem::take(&mut self.is_requested);
        let Some(certs) = self.certs.clone() else {
            if is_requested {
                tracing::info!("nothing to reload: no certificates are in use");
            }
            return Ok(());
        };
        if self.reminded.elapsed() >= REMIND {
            self.reminded = Instant::now();
            log_certificate_warnings(&certs);
        }
        let reloading = holdfast_blocking::spawn(move || (certs.reload(), certs)).await;
        let (outcome, certs) = reloading.expect("reading certificates does not panic");
        match outcome {
            Ok(true) => {
                tracing::info!("certificates renewed");
                log_certificate_warnings(&certs);
            }
            Ok(false) if is_requested => tracing::info!("certificates are unchanged"),
            Ok(false) => {}
            Err(error) => {
                let text = format!("cannot reload the certificates: {error}; {}", error.cure());
                let text = format!("{text}; the previous certificates stay in use");
                if is_requested {
                    tracing::warn!("{text}");
                }
                return Err(WorkerError::Failed(text));
            }
        }
        Ok(())
    }

    async fn wait_for_trigger(&mut self) {
        self.hangup.recv().await;
        self.is_requested = true;
    }
}

/// Logs the problems of certificates that are usable, such as an expiry that is near.
pub(crate) fn log_certificate_warnings(certs: &Certs) {
    for warning in certs.warnings() {
        tracing::warn!("{warning}");
    }
}
