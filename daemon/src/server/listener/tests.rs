//! Connections over loopback, mostly in virtual time.

use std::io;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::server::connections::{HEADER_TIMEOUT, IDLE_MAX};

/// A node that restarts at once after a kill waits for its old process to release the port. It
/// fails if the port stays in use.
#[tokio::test(start_paused = true)]
async fn a_port_that_is_being_given_up_is_waited_for() {
    let former = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    let port = former.local_addr().expect("bound").port();
    let listen = Listen { ip: Some(Ipv4Addr::LOCALHOST.into()), port };
    let failure = bind(listen).await.expect_err("it stays in use");
    assert!(failure.cause.contains("in use"), "{failure}");
    tokio::spawn(async move {
        tokio::time::sleep(PORT_WITHIN / 2).await;
        drop(former);
    });
    bind(listen).await.expect("it is free");
}

/// A connection is closed if it sends nothing, or too little to identify its HTTP version.
#[tokio::test(start_paused = true)]
async fn who_says_too_little_is_not_waited_for() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let (stop, stopped) = watch::channel(false);
    let serving = tokio::spawn(serve(
        Listener::Tcp(listener),
        RequestRouter::new(None),
        None,
        8,
        TransferSizes::SMALL,
        stopped,
        Vec::new(),
    ));
    for said in [&b""[..], b"P", b"PRI * HTTP/2.0\r\n"] {
        let began = Instant::now();
        let mut stream = TcpStream::connect(address).await.expect("connected");
        stream.write_all(said).await.expect("sent");
        let mut answer = Vec::new();
        let read = stream.read_to_end(&mut answer);
        let read = tokio::time::timeout(10 * HEADER_TIMEOUT, read).await;
        assert!(read.expect("closed in time").is_ok_and(|n| n == 0), "{said:?}: {answer:?}");
        assert!(began.elapsed() >= HEADER_TIMEOUT, "{said:?}: {:?}", began.elapsed());
    }
    stop.send_replace(true);
    serving.await.expect("ended");
}

/// Clients keep idle connections for minutes, and their next request fails if the server has closed
/// the connection. So an idle connection stays open for longer than that, but not forever.
#[tokio::test(start_paused = true)]
async fn an_idle_connection_outlives_clients_pools() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let (_stop, stopped) = watch::channel(false);
    tokio::spawn(serve(
        Listener::Tcp(listener),
        RequestRouter::new(None),
        None,
        8,
        TransferSizes::SMALL,
        stopped,
        Vec::new(),
    ));
    let mut stream = TcpStream::connect(address).await.expect("connected");
    for _ in 0..2 {
        tokio::time::sleep(HEADER_TIMEOUT / 2).await;
        stream.write_all(b"GET /_health/live HTTP/1.1\r\nhost: x\r\n\r\n").await.expect("sent");
        let mut answer = [0; 1000];
        let length = stream.read(&mut answer).await.expect("answered");
        assert!(answer[..length].starts_with(b"HTTP/1.1 200"), "{length}");
        tokio::time::sleep(IDLE_MAX - HEADER_TIMEOUT).await;
    }
    let ended = tokio::time::timeout(IDLE_MAX, stream.read(&mut [0])).await;
    assert_eq!(ended.expect("ended").expect("in peace"), 0);
}

/// An HTTP/2 connection that only replies to pings is closed, so that it cannot keep its permit.
#[tokio::test(start_paused = true)]
async fn answering_pings_is_not_enough() {
    const PING: u8 = 6;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let (_stop, stopped) = watch::channel(false);
    tokio::spawn(serve(
        Listener::Tcp(listener),
        RequestRouter::new(None),
        None,
        8,
        TransferSizes::SMALL,
        stopped,
        Vec::new(),
    ));
    let mut stream = TcpStream::connect(address).await.expect("connected");
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("sent");
    stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.expect("sent");
    let answering = async {
        let mut head = [0; 9];
        while stream.read_exact(&mut head).await.is_ok() {
            let mut content = vec![0; usize::from(head[2])];
            stream.read_exact(&mut content).await.expect("whole");
            if head[3] == PING && head[4] == 0 {
                head[4] = 1;
                let answer = [&head[..], &content].concat();
                let _ = stream.write_all(&answer).await;
            }
        }
    };
    tokio::time::timeout(10 * HEADER_TIMEOUT, answering).await.expect("ended");
}

#[tokio::test]
async fn heads_are_limited_on_connections_with_large_buffers() {
    let sizes = TransferSizes::of(1 << 30);
    assert!(sizes.for_connection(32).body_read_bytes > HTTP1_HEAD_BYTES);
    assert_eq!(sizes.for_connection(33), sizes);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let (_stop, stopped) = watch::channel(false);
    let router = RequestRouter::new(None);
    tokio::spawn(serve(Listener::Tcp(listener), router, None, 8, sizes, stopped, Vec::new()));
    for (length, status) in [(HTTP1_HEAD_BYTES - 100, b"200"), (HTTP1_HEAD_BYTES, b"431")] {
        let head = format!("GET /_health/live HTTP/1.1\r\nx: {}\r\n\r\n", "x".repeat(length));
        let mut stream = TcpStream::connect(address).await.expect("connected");
        stream.write_all(head.as_bytes()).await.expect("sent");
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).await.expect("answered");
        assert_eq!(&answer[9..], status);
    }
}

/// A listener for `connections` busy clients.
async fn serving(connections: usize) -> (SocketAddr, watch::Sender<bool>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(serve(
        Listener::Tcp(listener),
        RequestRouter::new(None),
        None,
        connections,
        TransferSizes::SMALL,
        stopped,
        Vec::new(),
    ));
    (address, stop)
}

/// An HTTP/2 client that sends raw frames, so that it can misbehave.
struct RawHttp2(TcpStream);

impl RawHttp2 {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const GOAWAY: u8 = 7;

    /// Connects with an initial stream window of `window` bytes.
    async fn connect(address: SocketAddr, window: u32) -> Self {
        let mut stream = TcpStream::connect(address).await.expect("connected");
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("sent");
        let mut client = Self(stream);
        let settings = [&[0, 4][..], &window.to_be_bytes()].concat();
        client.send(Self::SETTINGS, 0, 0, &settings).await.expect("sent");
        client
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u32, content: &[u8]) -> io::Result<()> {
        let length = u32::try_from(content.len()).expect("short").to_be_bytes();
        let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
        self.0.write_all(&[&head, content].concat()).await
    }

    /// `GET /_health/live`.
    async fn ask(&mut self, stream: u32) -> io::Result<()> {
        // HPACK: GET and http from the static table, then a literal path and authority.
        let path = b"/_health/live";
        let head = [&[0x82, 0x86, 0x04, path.len() as u8][..], path, &[0x01, 1, b'x']].concat();
        self.send(Self::HEADERS, 5, stream, &head).await
    }

    /// The kind and content of the next frame.
    async fn next(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let mut head = [0; 9];
        self.0.read_exact(&mut head).await?;
        let mut content = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
        self.0.read_exact(&mut content).await?;
        Ok((head[3], content))
    }

    /// Replies to pings until the connection closes, except to the ping of a graceful shutdown.
    async fn stay(&mut self) {
        const MAY_END: [u8; 8] = [0x0b, 0x7b, 0xa2, 0xf0, 0x8b, 0x9b, 0xfe, 0x54];
        while let Ok((kind, content)) = self.next().await {
            if kind == Self::PING && content != MAY_END {
                let _ = self.send(Self::PING, 1, 0, &content).await;
            }
        }
    }
}

/// A client with a window of 0 never reads its responses. Its connection is closed like one that
/// sends no request. Otherwise unauthenticated clients could hold all permits, and the memory of a
/// thousand responses each.
#[tokio::test(start_paused = true)]
async fn who_takes_no_answer_is_not_kept() {
    let (address, _stop) = serving(8).await;
    let began = Instant::now();
    let mut client = RawHttp2::connect(address, 0).await;
    client.ask(1).await.expect("sent");
    tokio::time::timeout(10 * HEADER_TIMEOUT, client.stay()).await.expect("ended");
    assert!(began.elapsed() >= HEADER_TIMEOUT, "{:?}", began.elapsed());
}

/// A dismissed connection is closed soon, even if it keeps sending health checks. Otherwise such
/// connections could use up the file descriptors.
#[tokio::test(start_paused = true)]
async fn who_is_told_to_leave_leaves() {
    let (address, _stop) = serving(8).await;
    let mut client = RawHttp2::connect(address, 1 << 16).await;
    client.ask(1).await.expect("sent");
    while client.next().await.expect("answered").0 != RawHttp2::DATA {}
    let mut others = Vec::new();
    while tokio::time::timeout(Duration::from_millis(10), async {
        while client.next().await.expect("it stays").0 != RawHttp2::GOAWAY {}
    })
    .await
    .is_err()
    {
        others.push(TcpStream::connect(address).await.expect("connected"));
        assert!(others.len() < 100, "nobody has to leave");
    }
    let staying = async {
        for stream in (3..).step_by(2) {
            let pause = tokio::time::timeout(Duration::from_millis(2_500), client.stay());
            if pause.await.is_ok() || client.ask(stream).await.is_err() {
                return;
            }
        }
    };
    tokio::time::timeout(HEADER_TIMEOUT / 2, staying).await.expect("ended");
}

/// A head with the longest URL and metadata that S3 allows is accepted, and a much larger one is
/// refused.
#[tokio::test(start_paused = true)]
async fn heads_are_bounded_and_legal_ones_fit() {
    let (address, _stop) = serving(8).await;
    for (bytes, is_taken) in [(24 << 10, true), (100 << 10, false)] {
        let mut stream = TcpStream::connect(address).await.expect("connected");
        let long = "y".repeat(bytes);
        let head = format!("GET /_health/live HTTP/1.1\r\nhost: x\r\nx: {long}\r\n\r\n");
        let _ = stream.write_all(head.as_bytes()).await;
        let mut answer = [0; 12];
        let answered = stream.read_exact(&mut answer).await.is_ok() && answer.ends_with(b" 200");
        assert_eq!(answered, is_taken, "{bytes}");
    }
}

/// A recurring error, such as a lack of file descriptors, is logged once a minute.
#[tokio::test(start_paused = true)]
async fn the_log_repeats_itself_seldom() {
    let mut reminder = Reminder::default();
    let mut reported = 0;
    for _ in 0..2 * TELL_AGAIN.as_secs() {
        reported += u32::from(reminder.is_due());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(reported, 2);
}
