//! An identity provider on the loopback interface, which can be made to misbehave.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use tokio_util::task::AbortOnDropHandle;

use super::signers::Signer;

/// How the provider responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manner {
    /// Responds correctly.
    Good,
    /// Responds after a short delay.
    Slow,
    /// Closes the connection.
    Away,
    /// Accepts the request and never responds.
    Silent,
    /// Sends an endless response quickly.
    Endless,
    /// Sends an endless response, one byte at a time.
    Trickling,
    /// Sends a redirect with a valid body.
    Elsewhere,
    /// Sends an error status with a valid body.
    Failing,
    /// Names a file as the location of its keys.
    KeysInFile,
}

/// A provider that runs until it is dropped.
pub struct TestProvider {
    state: Arc<State>,
    _serving: AbortOnDropHandle<()>,
}

struct State {
    issuer: String,
    keys: Mutex<Vec<Value>>,
    manner: Mutex<Manner>,
    /// The number of requests for the discovery document.
    asked: AtomicUsize,
}

impl TestProvider {
    pub async fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let state = Arc::new(State {
            issuer: format!("http://{}", listener.local_addr().expect("bound")),
            keys: Mutex::default(),
            manner: Mutex::new(Manner::Good),
            asked: AtomicUsize::new(0),
        });
        let serving = state.clone();
        let serving = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let state = serving.clone();
                tokio::spawn(async move { state.answer(stream).await });
            }
        });
        Self { state, _serving: AbortOnDropHandle::new(serving) }
    }

    /// The provider's URL, which is the issuer of its tokens.
    pub fn issuer(&self) -> &str {
        &self.state.issuer
    }

    /// Replaces the published keys.
    pub fn publish<'s>(&self, signers: impl IntoIterator<Item = &'s Signer>) {
        let keys = signers.into_iter().map(|signer| signer.published.clone());
        *self.state.keys.lock() = keys.collect();
    }

    pub fn turn(&self, manner: Manner) {
        *self.state.manner.lock() = manner;
    }

    /// The number of requests for the discovery document.
    pub fn asked(&self) -> usize {
        self.state.asked.load(Ordering::SeqCst)
    }
}

impl State {
    async fn answer(&self, mut stream: TcpStream) -> Option<()> {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.ok()?);
        }
        let wants_keys = head.starts_with(b"GET /keys ");
        if !wants_keys {
            self.asked.fetch_add(1, Ordering::SeqCst);
        }
        let keys = json!({"keys": *self.keys.lock()});
        let document = json!({"issuer": self.issuer, "jwks_uri": format!("{}/keys", self.issuer)});
        let good = if wants_keys { keys } else { document };
        let manner = *self.manner.lock();
        let (status, body) = match manner {
            Manner::Away => return None,
            Manner::Silent => return std::future::pending().await,
            Manner::Endless => return flood(stream, &[b' '; 4096], Duration::ZERO).await,
            Manner::Trickling => return flood(stream, b" ", Duration::from_millis(5)).await,
            Manner::Elsewhere => ("302 Found\r\nlocation: /keys", good),
            Manner::Failing => ("500 Internal Server Error", good),
            Manner::KeysInFile => {
                ("200 OK", json!({"issuer": self.issuer, "jwks_uri": "file:///keys"}))
            }
            Manner::Slow => {
                tokio::time::sleep(Duration::from_millis(100)).await;
                ("200 OK", good)
            }
            Manner::Good => ("200 OK", good),
        };
        let body = body.to_string();
        let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n", body.len());
        stream.write_all(format!("{head}{body}").as_bytes()).await.ok()
    }
}

/// Sends an endless response.
async fn flood(mut stream: TcpStream, piece: &[u8], pause: Duration) -> Option<()> {
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.ok()?;
    loop {
        stream.write_all(piece).await.ok()?;
        tokio::time::sleep(pause).await;
    }
}
