//! A client for the gateway's tests, which speaks HTTP/1 over an in-memory pipe. Its signer is
//! written from S3's "Authenticating Requests", not from s3s, so that the two check each other.

pub mod sign;

use std::{
    sync::Arc,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use holdfast_admin::AdminConfig;
use holdfast_engine_api::ObjectStore;
use holdfast_iam::directory::{Change, Directory, Secret, UserOrGroup};
use holdfast_memory_cluster::memory_store;
use holdfast_s3_gateway::{GatewayConfig, GatewayService, RootCredentials, service};
use holdfast_services::{Services, ServicesConfig};
use holdfast_types::{
    ClusterLevel,
    seam::{Clock, ManualClock, SeededRandom},
};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;

pub const ACCESS_KEY: &str = "root-user";
pub const SECRET_KEY: &str = "root-password";

/// Seconds since the epoch: s3s compares signatures with the machine's own clock.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// A running clock. The gateway caches users for a short time, and with a stopped clock that cache
/// would never expire.
pub struct Running(Instant);

impl Default for Running {
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl Clock for Running {
    fn wall_micros(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
        since.as_micros() as u64
    }

    fn monotonic_micros(&self) -> u64 {
        self.0.elapsed().as_micros() as u64
    }
}

/// The clock advances this much before each request, so that the cached users are older than the
/// request.
const STEP_MICROS: u64 = 60_000;

/// A gateway over the real engine, with empty in-memory drives.
pub struct Harness {
    pub service: GatewayService,
    clock: ManualClock,
    store: Arc<dyn ObjectStore>,
}

impl Harness {
    pub fn new() -> Self {
        Self::with(|_| {})
    }

    pub fn with(change: impl FnOnce(&mut GatewayConfig)) -> Self {
        Self::with_admin(change, |_| {})
    }

    /// A gateway whose administration has test doubles for drives and nodes.
    pub fn with_admin(
        change: impl FnOnce(&mut GatewayConfig),
        change_admin: impl FnOnce(&mut AdminConfig),
    ) -> Self {
        let clock = ManualClock::at(now() * 1_000_000);
        let store = memory_store(Arc::new(clock.clone()), ClusterLevel::NEWEST);
        Self::over(store, clock, change, change_admin)
    }

    pub fn over(
        store: Arc<dyn ObjectStore>,
        manual: ManualClock,
        change: impl FnOnce(&mut GatewayConfig),
        change_admin: impl FnOnce(&mut AdminConfig),
    ) -> Self {
        Self::build(ACCESS_KEY, store, manual, change, change_admin)
    }

    fn build(
        root_name: &str,
        store: Arc<dyn ObjectStore>,
        manual: ManualClock,
        change: impl FnOnce(&mut GatewayConfig),
        change_admin: impl FnOnce(&mut AdminConfig),
    ) -> Self {
        let clock: Arc<dyn Clock> = Arc::new(manual.clone());
        let root = RootCredentials::new(root_name, SECRET_KEY);
        let mut config = GatewayConfig::new(clock, Arc::new(SeededRandom::new(8)));
        config.ignored_acls = holdfast_s3_gateway::IgnoredAcls::OnRequest;
        change(&mut config);
        let mut admin = AdminConfig::new(store.clone(), &config);
        change_admin(&mut admin);
        let mut shared = ServicesConfig::new(root, config.clock.clone(), config.random.clone());
        shared.event_site.region.clone_from(&config.region);
        let service = service(Services::new(store.clone(), &shared), config);
        holdfast_admin::install(&service, admin);
        Self { service, clock: manual, store }
    }

    /// Another gateway over the same store, with `name` as root's access key.
    pub fn with_root(&self, name: &str) -> Self {
        Self::build(name, self.store.clone(), self.clock.clone(), |_| {}, |_| {})
    }

    /// A gateway with bucket `bkt`.
    pub async fn with_bucket() -> Self {
        let harness = Self::new();
        let made = Call::new("PUT", "/bkt").send(&harness).await;
        assert_eq!(made.status, 200, "{made:?}");
        harness
    }

    /// Creates a user with a policy of these statements. Sign as that user with [`Call::by`].
    pub async fn user(&self, name: &str, statements: &str) {
        let text = format!(r#"{{"Version": "2012-10-17", "Statement": [{statements}]}}"#);
        let (user, policy) = (name.to_owned(), format!("of-{name}"));
        let change = move |directory: &mut Directory, now| {
            let (secret, is_enabled) = (Some(Secret::new(secret_of(&user))), Some(true));
            directory.change(Change::PutUser { user: user.clone(), secret, is_enabled }, now)?;
            if text.contains("Effect") {
                let (policy, text) = (policy.clone(), text.clone());
                directory.change(Change::PutPolicy { policy: policy.clone(), text }, now)?;
                let holder = UserOrGroup::User(user.clone());
                directory.change(Change::SetPolicies { holder, policies: vec![policy] }, now)?;
            }
            Ok(((), false))
        };
        self.clock.advance_micros(STEP_MICROS);
        self.service.users().change(change).await.unwrap();
    }

    /// The gateway's store, and the clock that both use.
    pub fn parts(&self) -> (Arc<dyn ObjectStore>, ManualClock) {
        (self.store.clone(), self.clock.clone())
    }

    /// Advances the clock until revoked permissions are no longer cached.
    pub fn pass_time(&self) {
        self.clock.advance_micros(3_100_000);
    }

    /// Removes a user, so that the name can be reused.
    pub async fn remove_user(&self, name: &str) {
        let change = |directory: &mut Directory, now| {
            directory.change(Change::RemoveUser { user: name.to_owned() }, now)?;
            Ok(((), false))
        };
        self.service.users().change(change).await.unwrap();
    }

    /// Sends a request over a new connection.
    pub async fn exchange(&self, request: Request<Full<Bytes>>) -> Answer {
        self.clock.advance_micros(STEP_MICROS);
        let (ours, theirs) = tokio::io::duplex(256 << 10);
        let service = self.service.clone();
        let server = hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(theirs), service);
        tokio::spawn(server);
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(ours)).await.unwrap();
        tokio::spawn(connection);
        let answer = sender.send_request(request).await.unwrap();
        let (parts, body) = answer.into_parts();
        let body = body.collect().await.map(http_body_util::Collected::to_bytes);
        Answer {
            status: parts.status.as_u16(),
            headers: parts.headers,
            body: body.unwrap_or_default(),
        }
    }
}

/// A complete response.
#[derive(Debug, Clone)]
pub struct Answer {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Answer {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// The first element of that name.
    pub fn tag(&self, name: &str) -> String {
        self.tags(name).into_iter().next().unwrap_or_default()
    }

    /// Every element of that name, undecoded.
    pub fn tags(&self, name: &str) -> Vec<String> {
        let text = self.text();
        let (open, close) = (format!("<{name}>"), format!("</{name}>"));
        let pieces = text.split(&open).skip(1);
        pieces.filter_map(|piece| Some(piece.split_once(&close)?.0.to_owned())).collect()
    }

    /// Asserts an error.
    #[track_caller]
    pub fn refused(&self, status: u16, code: &str) {
        assert_eq!((self.status, self.tag("Code").as_str()), (status, code), "{}", self.text());
    }

    #[track_caller]
    pub fn ok(&self) -> &Self {
        assert!((200..300).contains(&self.status), "{} {}", self.status, self.text());
        self
    }
}

/// The value of `x-amz-content-sha256`.
#[derive(Clone)]
pub enum Payload {
    Hash,
    Literal(&'static str),
}

/// A request to be signed.
#[derive(Clone)]
pub struct Call {
    pub method: String,
    pub host: String,
    pub region: String,
    /// Percent-encoded already.
    pub path: String,
    pub query: Vec<(String, String)>,
    /// Signed.
    pub headers: Vec<(String, String)>,
    /// Headers that are added after signing.
    pub smuggled: Vec<(String, String)>,
    pub body: Bytes,
    pub payload: Payload,
    pub at: u64,
    pub access_key: String,
    pub secret_key: String,
}

impl Call {
    pub fn new(method: &str, path: &str) -> Self {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let query = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (name.to_owned(), value.to_owned())
        });
        Self {
            method: method.to_owned(),
            host: "gateway.test".to_owned(),
            region: "us-east-1".to_owned(),
            path: path.to_owned(),
            query: query.collect(),
            headers: Vec::new(),
            smuggled: Vec::new(),
            body: Bytes::new(),
            payload: Payload::Hash,
            at: now(),
            access_key: ACCESS_KEY.to_owned(),
            secret_key: SECRET_KEY.to_owned(),
        }
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    pub fn smuggle(mut self, name: &str, value: &str) -> Self {
        self.smuggled.push((name.to_owned(), value.to_owned()));
        self
    }

    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    pub fn payload(mut self, literal: &'static str) -> Self {
        self.payload = Payload::Literal(literal);
        self
    }

    pub fn host(mut self, host: &str) -> Self {
        self.host = host.to_owned();
        self
    }

    pub fn at(mut self, seconds: u64) -> Self {
        self.at = seconds;
        self
    }

    /// Signed by a user.
    pub fn by(mut self, user: &str) -> Self {
        (self.access_key, self.secret_key) = (user.to_owned(), secret_of(user));
        self
    }

    /// Sends the request without a signature.
    pub async fn send_unsigned(self, harness: &Harness) -> Answer {
        harness.exchange(sign::unsigned(self)).await
    }

    pub async fn send(self, harness: &Harness) -> Answer {
        harness.exchange(sign::signed(self).request).await
    }

    pub async fn send_presigned(self, harness: &Harness, expires: i64) -> Answer {
        harness.exchange(sign::presigned(self, expires)).await
    }
}

fn secret_of(user: &str) -> String {
    format!("secret-of-{user}")
}

/// Sends a signed GET.
pub async fn get(harness: &Harness, path: &str) -> Answer {
    Call::new("GET", path).send(harness).await
}

pub async fn put(harness: &Harness, path: &str, body: &'static [u8]) -> Answer {
    Call::new("PUT", path).body(body).send(harness).await
}

/// Uploads `v` in one part, after a call that creates the upload.
pub async fn put_in_parts(harness: &Harness, create: Call) {
    begun_in_parts(harness, create).await.send(harness).await.ok();
}

/// Like `put_in_parts`, but returns the call that completes the upload instead of sending it.
pub async fn begun_in_parts(harness: &Harness, create: Call) -> Call {
    let path = create.path.clone();
    let upload = create.send(harness).await.ok().tag("UploadId");
    let part = Call::new("PUT", &format!("{path}?partNumber=1&uploadId={upload}")).body("v");
    let tag = part.send(harness).await.ok().header("etag").to_owned();
    let xml = format!(
        "<CompleteMultipartUpload><Part><ETag>{tag}</ETag><PartNumber>1</PartNumber></Part>\
         </CompleteMultipartUpload>"
    );
    Call::new("POST", &format!("{path}?uploadId={upload}")).body(xml)
}
