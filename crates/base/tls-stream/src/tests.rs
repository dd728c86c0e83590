//! The stream against rustls and against itself, over a socket that is polled by hand and moves a
//! seeded random number of bytes at a time.

use std::{
    collections::VecDeque,
    io::{self, IoSlice, Read as _, Write as _},
    pin::{Pin, pin},
    sync::{
        Arc, LazyLock, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
};

use futures::FutureExt as _;
use holdfast_test_certificates::{Authority, Issued};
use rand::{Rng as _, RngCore as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use rustls::{
    AlertDescription, ClientConfig, ClientConnection, Connection,
    ContentType::{self, Alert, ApplicationData, ChangeCipherSpec, Handshake},
    Error, HandshakeKind, InvalidMessage, PeerMisbehaved, ServerConfig, ServerConnection,
    SupportedCipherSuite,
    crypto::{CryptoProvider, ring::cipher_suite},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};

use crate::{
    TlsAcceptor, TlsStream, connect,
    record::{CONTENT_BYTES_MAX, unexpected},
    session::RECORDS_WITHOUT_DATA_MAX,
};

const WRITE_BYTES: usize = 64 << 10;
const ROUNDS_MAX: usize = 100_000;
static TLS13: SupportedCipherSuite = cipher_suite::TLS13_AES_128_GCM_SHA256;
static TLS12: SupportedCipherSuite = cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256;
static SUITES: [SupportedCipherSuite; 6] = [
    TLS13,
    cipher_suite::TLS13_AES_256_GCM_SHA384,
    cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    TLS12,
    cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
];

/// For every cipher and both roles, data of any size crosses in both directions, while both ends
/// update their keys, and ends with `close_notify`. Then the stream holds no memory.
#[test]
fn data_crosses_to_and_from_rustls() {
    for seed in 0..48_usize {
        let suite = SUITES[seed % 6];
        let is_server = (seed / 6).is_multiple_of(2);
        let mut random = ChaCha8Rng::seed_from_u64(seed as u64);
        let fragment_bytes = (seed >= 36).then(|| random.random_range(64..2000));
        let mut peer = RustlsPeer::new(&configs(suite, fragment_bytes), !is_server);
        let [ours, theirs] = [(); 2].map(|()| noise(&mut random, 300_000));
        // This leaves with the peer's last handshake message.
        let mut unsent = theirs.as_slice();
        peer.write(unsent.split_off(..100).expect("it is longer"));
        let mut stream = peer.shake_hands(&configs(suite, None), Some(seed as u64)).expect("TLS");
        if suite.tls13().is_some() {
            stream.session.records_per_key_max = 8;
        }
        let mut written = 0;
        let mut received = Vec::new();
        let mut is_closed = false;
        for round in 0.. {
            assert!(round < ROUNDS_MAX, "seed {seed} is stuck");
            let length = any_length(&mut random).min(unsent.len());
            if length > 0 && suite.tls13().is_some() && random.random_ratio(1, 4) {
                peer.connection.refresh_traffic_keys().expect("TLS 1.3");
            }
            peer.write(unsent.split_off(..length).expect("it is that long"));
            if unsent.is_empty() {
                peer.connection.send_close_notify();
            }
            written += write_some(&mut stream, &ours[written..], &mut random);
            let is_shut = written == ours.len() && stream.shutdown().now_or_never().is_some();
            peer.exchange().expect("rustls accepts our records");
            let mut buffer = vec![0; any_length(&mut random)];
            if let Some(read) = stream.read(&mut buffer).now_or_never() {
                let length = read.expect("we accept the records of rustls");
                received.extend_from_slice(&buffer[..length]);
                is_closed = length == 0;
            }
            if is_closed && is_shut {
                break;
            }
        }
        assert!(received == theirs && peer.received == ours && peer.is_closed, "seed {seed}");
        assert_eq!(held_bytes(&stream), 0, "seed {seed}");
    }
}

/// A stream that waits for the next request has no buffer, whatever the size of its reader's.
#[test]
fn an_idle_stream_holds_no_memory() {
    let (mut client, mut server) = pair(TLS13);
    for room in [1_000, 1 << 20] {
        ready(client.write_all(&[7; 200_000])).expect("it is written");
        let mut buffer = vec![0; room];
        while server.read(&mut buffer).now_or_never().is_some() {}
        assert_eq!((held_bytes(&client), held_bytes(&server)), (0, 0));
    }
}

/// hyper enlarges its buffer only after a read has filled it. Only the record that crosses the
/// buffer's end goes through the stream's own buffer.
#[test]
fn a_read_fills_its_buffer() {
    let (mut client, mut server) = pair(TLS13);
    ready(client.write_all(&vec![7; 1 << 20])).expect("it is written");
    for room in [8 << 10, 64 << 10, 512 << 10] {
        assert_eq!(ready(server.read(&mut vec![0; room])).expect("data"), room);
        assert!(server.unread.len() + server.undecrypted.len() < 2 * CONTENT_BYTES_MAX);
    }
}

/// In both roles, a second connection uses a ticket of the first.
#[test]
fn sessions_are_resumed() {
    for (suite, is_client) in [(TLS13, true), (TLS13, false), (TLS12, true), (TLS12, false)] {
        let configs = configs(suite, None);
        for kind in [HandshakeKind::Full, HandshakeKind::Resumed] {
            let mut peer = RustlsPeer::new(&configs, is_client);
            let mut stream = peer.shake_hands(&configs, None).expect("TLS");
            peer.write(b"x");
            peer.exchange().expect("no error");
            assert_eq!(ready(stream.read_u8()).expect("data"), b'x');
            assert_eq!(peer.connection.handshake_kind(), Some(kind), "{suite:?} {is_client}");
        }
    }
}

/// Our error is that of rustls, and the peer learns the reason from an alert.
#[test]
fn a_failed_handshake_is_explained_to_both_ends() {
    let mut configs = configs(TLS13, None);
    let stranger = Authority::new().pem();
    configs.0 = holdfast_tls::roots::client_config_of(stranger.as_bytes(), &[]).expect("a CA");
    let mut peer = RustlsPeer::new(&configs, false);
    let error = peer.shake_hands(&configs, None).err().expect("the CA is unknown");
    assert!(matches!(tls_error(&error), Error::InvalidCertificate(_)), "{error}");
    assert!(matches!(peer.exchange(), Err(Error::AlertReceived(_))));

    let (socket, other) = sockets(None);
    other.outgoing.bytes().extend(b"HTTP/1.1 400 Bad Request\r\n");
    let error = ready(connect(configs.0, name(), socket, 1)).err().expect("it is not TLS");
    assert_eq!(tls_error(&error), InvalidMessage::InvalidContentType.into());
}

/// A bit of each byte of a record is flipped in turn. The data before the record arrives, nothing
/// of it or after it does, and the failure is permanent. A longer length makes it a truncation.
#[test]
fn a_changed_record_is_never_delivered() {
    for suite in [SUITES[0], SUITES[2], SUITES[3], SUITES[5]] {
        for at in 0_usize.. {
            let (mut client, mut server) = pair(suite);
            let wire = client.socket.outgoing.clone();
            ready(client.write_all(b"good")).expect("it is written");
            let start = wire.bytes().len();
            ready(client.write_all(b"evil")).expect("it is written");
            if start + at == wire.bytes().len() {
                break;
            }
            wire.bytes()[start + at] ^= 1 << (at % 8);
            ready(client.shutdown()).expect("it is closed");
            let (data, error) =
                read_all(&mut server, if at.is_multiple_of(2) { 100 } else { 100_000 });
            assert!(data == b"good" && error.is_some(), "{suite:?}, byte {at}");
            assert!(read_all(&mut server, 100).1.is_some());
        }
    }
}

/// A record that is sent twice fails, the sender gets an alert, and nothing more can be written.
#[test]
fn a_replayed_record_ends_the_connection() {
    for suite in [TLS13, TLS12] {
        let (mut client, mut server) = pair(suite);
        ready(client.write_all(b"once")).expect("it is written");
        let record = client.socket.outgoing.bytes().clone();
        client.socket.outgoing.bytes().extend(record);
        let (data, error) = read_all(&mut server, 100);
        assert_eq!(
            (data, error.as_ref().map(tls_error)),
            (b"once".into(), Some(Error::DecryptError))
        );
        assert!(ready(server.write(b"more")).is_err());
        let alert = read_all(&mut client, 100).1.as_ref().map(tls_error);
        assert_eq!(alert, Some(Error::AlertReceived(AlertDescription::BadRecordMac)));
    }
}

/// Wherever the socket ends before `close_notify` is complete, the reader gets an error.
#[test]
fn truncation_is_an_error() {
    for (missing, room) in [1, 20, 24, 30].into_iter().flat_map(|it| [(it, 100), (it, 100_000)]) {
        let (mut client, mut server) = pair(TLS13);
        ready(client.write_all(b"data")).expect("it is written");
        ready(client.shutdown()).expect("it is closed");
        let length = client.socket.outgoing.bytes().len();
        client.socket.outgoing.bytes().truncate(length - missing);
        let kind = read_all(&mut server, room).1.map(|error| error.kind());
        assert_eq!(kind, Some(io::ErrorKind::UnexpectedEof), "{missing} bytes are missing");
    }
}

/// A requested update is sent once, before the next data. No key encrypts more records than its
/// limit, and TLS 1.2, which cannot update keys, stops there.
#[test]
fn keys_are_updated_when_requested_and_at_their_limit() {
    const DATA: usize = 5 + 1 + 1 + 16;
    const UPDATE: usize = 5 + 5 + 1 + 16;
    let configs = configs(TLS13, None);
    let mut peer = RustlsPeer::new(&configs, true);
    let mut stream = peer.shake_hands(&configs, None).expect("TLS");
    assert_eq!(stream.session.records_per_key_max, 1 << 24);
    stream.session.records_per_key_max = 4;
    peer.connection.refresh_traffic_keys().expect("TLS 1.3");
    peer.exchange().expect("no error");
    assert!(stream.read_u8().now_or_never().is_none());
    for expected in [UPDATE + DATA, DATA, DATA, UPDATE + DATA, DATA] {
        ready(stream.write_u8(7)).expect("it is written");
        assert_eq!(stream.socket.outgoing.bytes().len(), expected);
        peer.exchange().expect("rustls follows");
    }
    assert_eq!(peer.received, [7; 5]);

    let (mut client, _server) = pair(TLS12);
    // The handshake has used one record, and one is kept for an alert.
    client.session.records_per_key_max = 4;
    assert_eq!([(); 4].map(|()| ready(client.write_u8(7)).is_ok()), [true, true, false, false]);
}

/// Authentic records that are unusual, but allowed.
#[test]
fn odd_records_are_accepted() {
    let empty = vec![(ApplicationData, &[][..]); RECORDS_WITHOUT_DATA_MAX as usize];
    let accepted = |suite, records: &[(ContentType, &[u8])]| {
        assert_eq!(outcome(suite, records), (b"ab".into(), None), "{records:?}");
    };
    let [a, b] = [b"a", b"b"].map(|data| (ApplicationData, &data[..]));
    accepted(TLS13, &[&empty[..], &[a], &empty, &[b]].concat());
    // The last byte that is not zero is the type.
    accepted(TLS13, &[(ContentType::Unknown(0), b"ab\x17\0\0\0")]);
    accepted(TLS13, &[a, (Alert, &[1, 90]), b]);
    accepted(TLS12, &[a, (Alert, &[1, 100]), b]);
    accepted(TLS13, &[a, b, (Alert, &[1, 0]), a]);
}

/// Authentic records that break the protocol.
#[test]
fn forbidden_records_are_refused() {
    let refused = |suite, records: &[(ContentType, &[u8])], error: Error| {
        let followed = [records, &[(ApplicationData, &b"a"[..])]].concat();
        assert_eq!(outcome(suite, &followed), (Vec::new(), Some(error)));
    };
    let too_many = RECORDS_WITHOUT_DATA_MAX as usize + 1;
    for suite in [TLS13, TLS12] {
        for useless in [(ApplicationData, &[][..]), (Alert, &[1, 90][..])] {
            refused(suite, &vec![useless; too_many], PeerMisbehaved::TooManyEmptyFragments.into());
        }
        for excess in [1, 3000] {
            let long = vec![1; CONTENT_BYTES_MAX + excess];
            let received = outcome(suite, &[(ApplicationData, &long[..])]);
            assert_eq!(received, (Vec::new(), Some(Error::PeerSentOversizedRecord)));
        }
        refused(suite, &[(Alert, &[2, 80])], Error::AlertReceived(AlertDescription::InternalError));
        refused(suite, &[(Alert, &[1])], InvalidMessage::UnexpectedMessage("alert").into());
        refused(suite, &[(ChangeCipherSpec, &[1])], unexpected(ChangeCipherSpec));
        // An empty fragment, a ClientHello, and a ticket for a server.
        for message in [&[][..], &[1, 0, 0, 0], &[4, 0, 0, 0]] {
            refused(suite, &[(Handshake, message)], unexpected(Handshake));
        }
    }
    refused(TLS12, &[(Handshake, &[24, 0, 0, 1, 0])], unexpected(Handshake));
    refused(TLS13, &[(Alert, &[1, 80])], Error::AlertReceived(AlertDescription::InternalError));
    let only_padding = (ContentType::Unknown(0), &[0, 0][..]);
    refused(TLS13, &[only_padding], PeerMisbehaved::IllegalTlsInnerPlaintext.into());
    let messages: [(&[u8], Error); 4] = [
        (&[24, 0, 0, 1, 2], InvalidMessage::InvalidKeyUpdate.into()),
        (&[24, 0, 0, 1, 0, 24], PeerMisbehaved::KeyEpochWithPendingFragment.into()),
        (&[24, 0], PeerMisbehaved::MessageInterleavedWithHandshakeMessage.into()),
        (&[4, 1, 0, 0], InvalidMessage::HandshakePayloadTooLarge.into()),
    ];
    for (message, error) in messages {
        refused(TLS13, &[(Handshake, message)], error);
    }
    // The update is joined from two records, so the old key no longer fits.
    refused(TLS13, &[(Handshake, &[24, 0]), (Handshake, &[0, 1, 0])], Error::DecryptError);
}

/// The fuzzer's stream accepts data around a key update, and refuses it without the update.
#[cfg(debug_assertions)]
#[test]
fn the_fuzz_target_reaches_key_updates() {
    use crate::fuzzing::parse_records;
    assert!(parse_records(true, b"\x17\x01a\x16\x05\x18\0\0\x01\x01\xfe\0\x17\x01b\x15\x02\x01\0"));
    assert!(!parse_records(true, b"\x17\x01a\xfe\0\x17\x01b\x15\x02\x01\0"));
}

/// What a server reads from these records and a `close_notify`.
fn outcome(
    suite: SupportedCipherSuite,
    records: &[(ContentType, &[u8])],
) -> (Vec<u8>, Option<Error>) {
    let (mut client, mut server) = pair(suite);
    for &(kind, content) in records {
        client.session.seal_any(kind, content, &mut client.outgoing);
    }
    ready(client.shutdown()).expect("it is closed");
    let (data, error) = read_all(&mut server, 100_000);
    (data, error.as_ref().map(tls_error))
}

fn read_all(stream: &mut TlsStream<ChoppedSocket>, room: usize) -> (Vec<u8>, Option<io::Error>) {
    let mut data = Vec::new();
    let mut buffer = vec![0; room];
    loop {
        match ready(stream.read(&mut buffer)) {
            Ok(0) => return (data, None),
            Ok(length) => data.extend_from_slice(&buffer[..length]),
            Err(error) => return (data, Some(error)),
        }
    }
}

/// Offers the start of `data` in a few pieces, once. Returns how much was taken.
fn write_some(
    stream: &mut TlsStream<ChoppedSocket>,
    mut data: &[u8],
    random: &mut ChaCha8Rng,
) -> usize {
    if data.is_empty() {
        return 0;
    }
    let pieces = [(); 4].map(|()| {
        let length = (any_length(random) - 1).min(data.len());
        IoSlice::new(data.split_off(..length).expect("it is that long"))
    });
    stream.write_vectored(&pieces).now_or_never().map_or(0, |taken| taken.expect("no error"))
}

fn held_bytes(stream: &TlsStream<ChoppedSocket>) -> usize {
    stream.undecrypted.capacity() + stream.unread.capacity() + stream.outgoing.capacity()
}

fn tls_error(error: &io::Error) -> Error {
    error.get_ref().and_then(|inner| inner.downcast_ref()).cloned().expect("an error of TLS")
}

fn ready<F: Future>(future: F) -> F::Output {
    future.now_or_never().expect("it does not wait")
}

/// From 1 to 128 KiB, with every order of magnitude equally likely.
fn any_length(random: &mut ChaCha8Rng) -> usize {
    let bits = random.random_range(0..=17);
    random.random_range(1..=1 << bits)
}

fn noise(random: &mut ChaCha8Rng, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    random.fill_bytes(&mut bytes);
    bytes
}

fn name() -> ServerName<'static> {
    ServerName::try_from("localhost").expect("a host name")
}

type Configs = (Arc<ClientConfig>, Arc<ServerConfig>);

fn configs(suite: SupportedCipherSuite, fragment_bytes: Option<usize>) -> Configs {
    static FILES: LazyLock<(String, Issued)> = LazyLock::new(|| {
        let authority = Authority::new();
        (authority.pem(), authority.issue(&["localhost"], 30))
    });
    let (ca, issued) = &*FILES;
    let client = holdfast_tls::roots::client_config_of(ca.as_bytes(), &[]).expect("a CA");
    let mut client = Arc::unwrap_or_clone(client);
    let certificate = CertificateDer::from_pem_slice(issued.certificate.as_bytes()).expect("PEM");
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).expect("PEM");
    let ring = rustls::crypto::ring::default_provider();
    let provider = Arc::new(CryptoProvider { cipher_suites: vec![suite], ..ring });
    let builder = ServerConfig::builder_with_provider(provider);
    let builder = builder.with_protocol_versions(&[suite.version()]).expect("its version");
    let server = builder.with_no_client_auth().with_single_cert(vec![certificate], key);
    let mut server = server.expect("a key that fits");
    server.ticketer = rustls::crypto::ring::Ticketer::new().expect("randomness");
    client.max_fragment_size = fragment_bytes;
    server.max_fragment_size = fragment_bytes;
    (Arc::new(client), Arc::new(server))
}

/// A client and a server of this crate.
fn pair(suite: SupportedCipherSuite) -> (TlsStream<ChoppedSocket>, TlsStream<ChoppedSocket>) {
    let (client, server) = configs(suite, None);
    let (near, far) = sockets(None);
    let acceptor = TlsAcceptor::from(server);
    let connecting = connect(client, name(), near, WRITE_BYTES);
    let both = futures::future::try_join(connecting, acceptor.accept(far, WRITE_BYTES));
    poll_until_ready(both, || ()).expect("the handshake succeeds")
}

fn poll_until_ready<F: Future>(future: F, mut between: impl FnMut()) -> F::Output {
    let mut future = pin!(future);
    for _ in 0..ROUNDS_MAX {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
        between();
    }
    panic!("it is stuck");
}

/// The other end of a stream, with rustls's own record layer.
struct RustlsPeer {
    connection: Connection,
    socket: ChoppedSocket,
    received: Vec<u8>,
    is_closed: bool,
}

impl RustlsPeer {
    fn new((client, server): &Configs, is_client: bool) -> Self {
        let mut connection: Connection = match is_client {
            true => ClientConnection::new(client.clone(), name()).expect("a client").into(),
            false => ServerConnection::new(server.clone()).expect("a server").into(),
        };
        connection.set_buffer_limit(None);
        Self { connection, socket: sockets(None).0, received: Vec::new(), is_closed: false }
    }

    /// Returns our end, whose socket is chopped if there is a seed.
    fn shake_hands(
        &mut self,
        (client, server): &Configs,
        seed: Option<u64>,
    ) -> io::Result<TlsStream<ChoppedSocket>> {
        let (near, far) = sockets(seed);
        self.socket = far;
        let acceptor = TlsAcceptor::from(server.clone());
        let shaking = match self.connection {
            Connection::Client(_) => acceptor.accept(near, WRITE_BYTES).left_future(),
            Connection::Server(_) => {
                connect(client.clone(), name(), near, WRITE_BYTES).right_future()
            }
        };
        let stream = poll_until_ready(shaking, || self.exchange().expect("rustls goes on"))?;
        self.exchange().expect("rustls completes the handshake");
        Ok(stream)
    }

    fn write(&mut self, data: &[u8]) {
        self.connection.writer().write_all(data).expect("its buffer has no limit");
    }

    /// Receives and sends all that there is.
    fn exchange(&mut self) -> Result<(), Error> {
        let mut incoming = self.socket.incoming.bytes();
        while !incoming.is_empty() {
            self.connection.read_tls(&mut *incoming).expect("it has room");
            self.connection.process_new_packets()?;
            self.is_closed = self.connection.reader().read_to_end(&mut self.received).is_ok();
        }
        while self.connection.wants_write() {
            self.connection.write_tls(&mut *self.socket.outgoing.bytes()).expect("memory");
        }
        Ok(())
    }
}

/// One direction of a connection.
#[derive(Clone, Default)]
struct ByteQueue {
    bytes: Arc<Mutex<VecDeque<u8>>>,
    is_closed: Arc<AtomicBool>,
}

impl ByteQueue {
    fn bytes(&self) -> MutexGuard<'_, VecDeque<u8>> {
        self.bytes.lock().expect("no test has panicked with it")
    }
}

struct ChoppedSocket {
    incoming: ByteQueue,
    outgoing: ByteQueue,
    random: Option<ChaCha8Rng>,
}

fn sockets(seed: Option<u64>) -> (ChoppedSocket, ChoppedSocket) {
    let [there, back] = <[ByteQueue; 2]>::default();
    let random = seed.map(ChaCha8Rng::seed_from_u64);
    let near = ChoppedSocket { incoming: back.clone(), outgoing: there.clone(), random };
    (near, ChoppedSocket { incoming: there, outgoing: back, random: None })
}

impl ChoppedSocket {
    /// How many of `available` bytes move now.
    fn chop(&mut self, available: usize) -> Poll<usize> {
        let length = self.random.as_mut().map_or(available, |random| {
            if random.random_ratio(1, 4) { 0 } else { any_length(random).min(available) }
        });
        if length == 0 { Poll::Pending } else { Poll::Ready(length) }
    }
}

impl AsyncRead for ChoppedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let available = self.incoming.bytes().len();
        if available == 0 && self.incoming.is_closed.load(Relaxed) {
            return Poll::Ready(Ok(()));
        }
        self.chop(available.min(buffer.remaining())).map(|length| {
            self.incoming.bytes().read_exact(buffer.initialize_unfilled_to(length))?;
            buffer.advance(length);
            Ok(())
        })
    }
}

impl AsyncWrite for ChoppedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.chop(bytes.len()).map(|length| self.outgoing.bytes().write(&bytes[..length]))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.outgoing.is_closed.store(true, Relaxed);
        Poll::Ready(Ok(()))
    }
}
