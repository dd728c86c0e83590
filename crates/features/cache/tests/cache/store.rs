//! A mock of the store. As Holdfast it knows content IDs. As MinIO it has none, and answers
//! `If-None-Match` before it checks permissions, as the releases of 2023 do.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_remote::StreamedBody;
use holdfast_types::seam::ManualClock;
use http::{HeaderMap, Method, Request, Response, request::Parts, response::Builder};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{net::TcpListener, sync::watch, task::JoinSet};

pub const CHUNK_BYTES: usize = 50_000;

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Flavor {
    Holdfast,
    Minio,
}

pub const FLAVORS: [Flavor; 2] = [Flavor::Holdfast, Flavor::Minio];

#[derive(Clone, Default)]
pub struct Object {
    pub bytes: Bytes,
    pub etag: String,
    pub note: String,
    pub hub_hash: Option<String>,
    pub tag_count: u64,
    pub is_encrypted: bool,
    pub modified: u64,
    pub write: u64,
}

#[derive(Default)]
pub struct State {
    /// In seconds.
    pub now: u64,
    pub writes: u64,
    pub objects: BTreeMap<String, Object>,
    pub revoked: BTreeSet<String>,
    /// Every request but the health checks, with the node that got it.
    pub requests: Vec<(SocketAddr, Parts)>,
    /// The bytes of the bodies that were begun.
    pub body_bytes: usize,
    /// The next body breaks after this many chunks.
    pub cut_after: Option<usize>,
    /// The next body pauses for good after this many chunks.
    pub stall_after: Option<usize>,
    /// The next body of more than a byte has a wrong bit.
    pub is_next_damaged: bool,
    /// These nodes accept requests, and never respond.
    pub frozen: BTreeSet<SocketAddr>,
    /// Each response of this node takes a second on this clock.
    pub slow: Option<(SocketAddr, Arc<ManualClock>)>,
    /// The nodes that run, but refuse all requests.
    pub starting: BTreeSet<SocketAddr>,
}

#[derive(Clone)]
pub struct Store {
    pub flavor: Flavor,
    pub state: Arc<Mutex<State>>,
    /// Bodies stop after their first chunk while this is false.
    pub flows: watch::Sender<bool>,
}

/// A server, which stops when it is dropped.
pub struct Server {
    pub address: SocketAddr,
    _task: JoinSet<()>,
}

pub async fn serve<F, R>(listener: TcpListener, handle: F) -> Server
where
    F: Fn(Request<Incoming>) -> R + Clone + Send + 'static,
    R: Future<Output = Response<StreamedBody>> + Send,
{
    let address = listener.local_addr().unwrap();
    let mut task = JoinSet::new();
    task.spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            stream.set_nodelay(true).unwrap();
            let handle = handle.clone();
            let service = service_fn(move |request| {
                let response = handle(request);
                async { Ok::<_, Infallible>(response.await) }
            });
            connections.spawn(async move {
                let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
    Server { address, _task: task }
}

pub async fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

/// Stands for a signature: it covers the target and the named headers, also those that are absent.
pub fn authorization(user: &str, target: &str, names: &str, headers: &HeaderMap) -> String {
    let values: Vec<_> = names.split(';').map(|name| headers.get(name)).collect();
    format!("AWS4-HMAC-SHA256 {user} SignedHeaders={names}, Signature={target}{values:?}")
}

pub fn whole(head: Builder, text: &'static str) -> Response<StreamedBody> {
    head.body(Full::from(text).map_err(Into::into).boxed_unsync()).unwrap()
}

/// The end of a presigned URL's validity, and its user.
fn presigned(parts: &Parts) -> Option<(u64, &str)> {
    let (expires, user) = parts.uri.query()?.strip_prefix("Expires=")?.split_once("&Signature=")?;
    Some((expires.parse().ok()?, user))
}

fn date(seconds: u64) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds))
}

impl Store {
    pub fn new(flavor: Flavor) -> Self {
        Self { flavor, state: Arc::default(), flows: watch::Sender::new(true) }
    }

    pub async fn node(&self) -> Server {
        let listener = listen().await;
        let address = listener.local_addr().unwrap();
        let store = self.clone();
        serve(listener, move |request| store.clone().handle(address, request)).await
    }

    /// Writes an object, in the current second.
    pub fn write(&self, path: &str, object: Object) {
        let mut state = self.state.lock();
        state.writes += 1;
        let object = Object { modified: state.now, write: state.writes, ..object };
        state.objects.insert(path.to_owned(), object);
    }

    /// Writes an object, and lets some time pass.
    pub fn put(&self, path: &str, bytes: &Bytes) {
        let etag = format!("\"{}\"", self.state.lock().writes);
        self.write(path, Object { bytes: bytes.clone(), etag, ..Object::default() });
        self.state.lock().now += 10;
    }

    /// The bytes of the bodies since the last call.
    pub fn take_body_bytes(&self) -> usize {
        std::mem::take(&mut self.state.lock().body_bytes)
    }

    async fn handle(self, node: SocketAddr, request: Request<Incoming>) -> Response<StreamedBody> {
        if self.state.lock().frozen.contains(&node) {
            return std::future::pending().await;
        }
        let (parts, body) = request.into_parts();
        let head = Response::builder().header("date", date(self.state.lock().now));
        if self.state.lock().starting.contains(&node) {
            let is_health_check = parts.uri.path().contains("health");
            let refusal = if is_health_check || parts.method == Method::PUT { 503 } else { 429 };
            let status = if parts.uri.path() == "/minio/health/live" { 200 } else { refusal };
            return whole(head.status(status), "");
        }
        if parts.uri.path() == "/_health/serving" {
            return whole(head, "");
        }
        self.state.lock().requests.push((node, parts.clone()));
        if let Some((_, clock)) = self.state.lock().slow.as_ref().filter(|(it, _)| *it == node) {
            clock.advance_micros(1_000_000);
        }
        let object = self.state.lock().objects.get(parts.uri.path()).cloned();
        let known = parts.headers.get("if-none-match").filter(|_| self.flavor == Flavor::Minio);
        let is_unchanged = known.zip(object.as_ref()).is_some_and(|(etag, it)| *etag == it.etag);
        if presigned(&parts).is_some_and(|(expires, _)| expires < self.state.lock().now) {
            return whole(head.status(403), "<Message>Request has expired</Message>");
        }
        if !is_unchanged && !self.is_authorized(&parts) {
            return whole(head.status(403), "AccessDenied");
        }
        if parts.method == Method::PUT {
            self.put(parts.uri.path(), &body.collect().await.unwrap().to_bytes());
            return whole(head, "");
        }
        if let Some(location) = parts.uri.query().and_then(|it| it.strip_prefix("redirect=")) {
            return whole(head.status(307).header("location", location), "");
        }
        match object {
            Some(object) => self.read(head, &parts.headers, &object),
            None => whole(head.status(404), "NoSuchKey"),
        }
    }

    fn is_authorized(&self, parts: &Parts) -> bool {
        if let Some((_, user)) = presigned(parts) {
            return !self.state.lock().revoked.contains(user);
        }
        let Some(sent) = parts.headers.get("authorization") else { return false };
        let words: Vec<_> = sent.to_str().unwrap().split([' ', '=', ',']).collect();
        // The cache's own key has a real signature, which the end-to-end tests verify.
        if words[1] == "Credential" {
            return true;
        }
        let expected = authorization(words[1], &parts.uri.to_string(), words[3], &parts.headers);
        *sent == expected && !self.state.lock().revoked.contains(words[1])
    }

    fn read(&self, head: Builder, asked: &HeaderMap, object: &Object) -> Response<StreamedBody> {
        let header = |name: &str| asked.get(name).map(|value| value.to_str().unwrap());
        let mut head =
            head.header("etag", &object.etag).header("last-modified", date(object.modified));
        if header("if-none-match") == Some(&object.etag) {
            return whole(head.status(304), "");
        }
        if header("if-match").is_some_and(|wanted| wanted != object.etag) {
            return whole(head.status(412), "PreconditionFailed");
        }
        let size = object.bytes.len();
        let mut range = 0..size;
        if let Some((first, last)) = header("range").and_then(|it| it[6..].split_once('-')) {
            range = match (first.parse::<usize>(), last.parse::<usize>()) {
                (Ok(first), last) => first..last.map_or(size, |last| size.min(last + 1)),
                (Err(_), length) => size.saturating_sub(length.unwrap())..size,
            };
            if range.is_empty() {
                return whole(head.status(416), "InvalidRange");
            }
            let text = format!("bytes {}-{}/{size}", range.start, range.end - 1);
            head = head.status(206).header("content-range", text);
        } else if header("x-amz-checksum-mode").is_some() {
            head = head.header("x-amz-checksum-crc32", object.write);
        }
        head = head.header("x-amz-meta-note", &object.note);
        head = head.header("x-amz-tagging-count", object.tag_count);
        if let Some(hash) = &object.hub_hash {
            head = head.header("x-amz-meta-hub-hash", hash);
        }
        if object.is_encrypted {
            head = head.header("x-amz-server-side-encryption", "AES256");
        }
        let cached = header("x-holdfast-content-id").filter(|_| self.flavor == Flavor::Holdfast);
        if let Some(cached) = cached {
            head = head.header("x-holdfast-content-id", object.write);
            if cached == object.write.to_string() {
                return whole(head.status(304), "");
            }
        }
        head = head.header("content-type", "a/b").header("content-length", range.len());
        head.body(self.stream(object.bytes.slice(range))).unwrap()
    }

    fn stream(&self, mut bytes: Bytes) -> StreamedBody {
        let mut state = self.state.lock();
        if bytes.len() > 1 && std::mem::take(&mut state.is_next_damaged) {
            bytes = [&[bytes[0] ^ 1], &bytes[1..]].concat().into();
        }
        state.body_bytes += bytes.len();
        let cut_after = state.cut_after.take();
        let stall_after = state.stall_after.take();
        let flows = self.flows.clone();
        let chunks = stream::iter(0..bytes.len().div_ceil(CHUNK_BYTES)).then(move |number| {
            let start = number * CHUNK_BYTES;
            let chunk = bytes.slice(start..bytes.len().min(start + CHUNK_BYTES));
            let mut flows = flows.subscribe();
            async move {
                flows.wait_for(|flows| *flows || number == 0).await.unwrap();
                if stall_after == Some(number) {
                    std::future::pending::<()>().await;
                }
                if cut_after == Some(number) {
                    // Lets the server send what it has.
                    tokio::task::yield_now().await;
                    return Err(io::Error::other("the node has failed").into());
                }
                Ok(Frame::data(chunk))
            }
        });
        StreamedBody::new(StreamBody::new(chunks))
    }
}
