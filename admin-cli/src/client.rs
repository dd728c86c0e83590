//! The client that signs admin requests and sends them to one node.
//!
//! A request that changes something carries a *ticket*: a token that the client fetches from the
//! node just before. A ticket is valid once and only at that node, so a captured request cannot be
//! replayed.

pub(crate) mod transport;

use std::{
    marker::PhantomData,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
pub(crate) use holdfast_admin_api::{ApiRoute, AsJson, JsonLines, routes};
use holdfast_admin_api::{BodyFormat, RequestFormat};
use holdfast_model_client::{ModelError, ModelErrorKind};
use holdfast_remote::{
    HttpClient, HttpResponse,
    s3::{CallError, ErrorDocument, PooledClient, S3Endpoint, ServerRole},
};
use holdfast_sigv4::sign;
use holdfast_tls::TlsError;
use holdfast_types::{ErrorCause, view::TicketView};
use http::{Method, StatusCode};
use hyper::body::Incoming;

use self::transport::{AdminHost, open_transport};

/// The default time limit for a response.
const RESPONSE_SECONDS_MAX: u64 = 30;

/// The largest accepted response. The report of a cluster with 1,000 drives is under a megabyte.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The region in signatures. Holdfast accepts any region.
pub(crate) const REGION: &str = "us-east-1";

/// The most attempts at a request with a ticket. A load balancer may route the request to another
/// node than the one that issued the ticket, and that node refuses it.
const TICKETS_MAX: usize = 16;

/// The names and values of a request's parameters.
type QueryPairs<'a> = &'a [(&'a str, &'a str)];

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("no credentials")]
    NoCredentials,
    #[error("endpoint {endpoint} is not of the form http://HOST:PORT or https://HOST:PORT")]
    BadEndpoint { endpoint: String },
    #[error("cannot reach {endpoint}: {detail}")]
    Unreachable { endpoint: String, detail: String },
    #[error("the node returned {code}: {message}")]
    Refused { code: String, message: String, cause: Option<ErrorCause> },
    #[error("{0}")]
    InvalidCa(#[from] TlsError),
    #[error("the response is not a valid Holdfast response: {detail}")]
    InvalidResponse { detail: String },
    #[error("{0}")]
    Unknown(String),
    /// A user, group, policy, access key or target does not exist. These are its kind and name.
    #[error("there is no {0} {1}")]
    Missing(&'static str, String),
    #[error("{0}")]
    RequestNotRecorded(String),
    #[error("{0}")]
    InvalidArguments(String),
    #[error("{0}")]
    InvalidFile(String),
    #[error("nothing was changed, because {0}")]
    KeyInUse(String),
    /// The name of a new application is in use.
    #[error("nothing was changed, because {0}")]
    NameTaken(String),
    #[error("cannot raise the cluster level:\n{0}")]
    LevelBlocked(String),
    #[error("nothing was changed, because the command was not confirmed")]
    NotConfirmed,
    #[error("cannot write {path}: {detail}")]
    NotWritten { path: String, detail: String },
    #[error("cannot write the output: {0}")]
    Output(#[from] std::io::Error),
    /// Unlike [`Self::Output`], this is a failure even if the reader has only closed the pipe.
    #[error("the command stopped before its end, because it cannot write its output: {0}")]
    Interrupted(std::io::Error),
    /// The report of a command that did only part of its work. It is printed as normal output, but
    /// the exit code is 1.
    #[error("{0}")]
    PartlyDone(String),
    #[error("the command failed on every node:\n{0}")]
    FailedOnAllNodes(String),
    #[error("the command failed on some nodes:\n{0}")]
    FailedOnSomeNodes(String),
    #[error("{0}")]
    Import(String),
    #[error("{0}")]
    Hub(String),
    #[error("{0}")]
    Model(#[from] ModelError),
    /// The source of an import does not accept the credentials.
    #[error("{0}")]
    SourceCredentials(String),
}

/// Invalid JSON means that the server is not a compatible Holdfast node.
impl From<serde_json::Error> for ClientError {
    fn from(error: serde_json::Error) -> Self {
        Self::InvalidResponse { detail: error.to_string() }
    }
}

impl From<CallError> for ClientError {
    fn from(error: CallError) -> Self {
        let is_denied =
            error.has_code("SignatureDoesNotMatch") || error.has_code("InvalidAccessKeyId");
        if is_denied && error.is_from(ServerRole::Source) {
            return Self::SourceCredentials(error.to_string());
        }
        Self::Import(error.to_string())
    }
}

impl ClientError {
    /// The next step for the operator, which is printed below the error.
    pub(crate) fn cure(&self) -> &'static str {
        match self {
            Self::NoCredentials => {
                "set HOLDFAST_ROOT_USER and HOLDFAST_ROOT_PASSWORD, or pass --user and \
                 --password. On a node, run adminctl as root, which can read /etc/default/holdfast"
            }
            Self::BadEndpoint { .. } => {
                "pass the address of any node as --endpoint http(s)://HOST:PORT"
            }
            Self::InvalidCa(_) => "pass the CA certificate (PEM) as --ca FILE",
            Self::Unreachable { .. } => {
                "check that holdfastd is running there (with TLS for https://; --ca sets the CA \
                 certificate), or pass another node as --endpoint"
            }
            Self::Refused { cause: Some(ErrorCause::LevelTooLow), .. } => {
                "repeat this command after the raise; see docs/upgrade.md"
            }
            Self::Refused { code, .. } => fix_for_code(code),
            Self::InvalidResponse { .. } => {
                "check that --endpoint is a node that runs the same Holdfast version as adminctl"
            }
            Self::PartlyDone(_) => "fix the reported problems and run the command again",
            Self::FailedOnAllNodes(_) => {
                "check the logs on these nodes (`journalctl -u holdfast`) and retry"
            }
            Self::RequestNotRecorded(_) => {
                "run `adminctl status request` without an ID to list the recorded requests, or \
                 `adminctl status problems` to list current problems"
            }
            Self::KeyInUse(_) => "pass --force to remove the key anyway",
            Self::NameTaken(_) => {
                "choose another name; for an existing application, `adminctl app rotate NAME` \
                 prints its settings with a new key, and `adminctl app remove NAME` frees its name"
            }
            Self::LevelBlocked(_) => "nothing was changed; fix that and run the command again",
            Self::SourceCredentials(_) => "check SOURCE_ACCESS_KEY and SOURCE_SECRET_KEY",
            Self::Import(_) => "fix that and run the command again; nothing is copied twice",
            Self::Model(ModelError { kind: ModelErrorKind::NotACache, .. }) => {
                "pass the cache's address as --endpoint; docs/first-model.md shows how to run a \
                 cache beside a node"
            }
            Self::Model(ModelError { kind: ModelErrorKind::Denied, .. }) => {
                "credentials come from --user and --password (HOLDFAST_ROOT_*), or else HF_TOKEN, \
                 or else AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            }
            Self::Hub(_) | Self::Model(_) => "fix that and run the command again",
            Self::InvalidFile(_) => "nothing was changed; correct the file and apply it again",
            Self::NotConfirmed => "pass --yes to confirm",
            Self::InvalidArguments(_) => "see --help for the expected arguments",
            Self::NotWritten { .. } => "choose another file with --out FILE",
            Self::Output(_) => "redirect the output to a file system with free space",
            Self::Interrupted(_) => "run the command again, and redirect its output to a file",
            Self::FailedOnSomeNodes(_) => "run the command again when all nodes are online",
            Self::Missing("user", _) => "run `adminctl user list` to see all users",
            Self::Missing("application", _) => "run `adminctl app list` to see all applications",
            Self::Missing("group", _) => "run `adminctl group list` to see all groups",
            Self::Missing("policy", _) => "run `adminctl policy list` to see all policies",
            Self::Missing("target", _) => "run `adminctl events list` to see all targets",
            Self::Missing(..) => "run `adminctl accesskey list` to see all access keys",
            Self::Unknown(_) => "look it up with `drive list`, `set list` or `quarantine list`",
        }
    }
}

/// The next step after a node has returned this error code.
fn fix_for_code(code: &str) -> &'static str {
    match code {
        "InvalidAccessKeyId" | "SignatureDoesNotMatch" => {
            "check the user and password; the root credentials are the ones that the \
                     nodes were started with"
        }
        "AccessDenied" => {
            "use the root credentials, or ask an administrator to grant the permission \
                     with `adminctl policy attach`"
        }
        "XMinioAdminNoSuchUser" => "run `adminctl user list` to see all users",
        "XMinioAdminNoSuchGroup" => "run `adminctl group list` to see all groups",
        "XMinioAdminNoSuchPolicy" => "run `adminctl policy list` to see all policies",
        "XMinioInvalidIAMCredentials" => "run `adminctl accesskey list` to see all access keys",
        "XMinioMalformedIAMPolicy" => {
            "fix the policy document; `adminctl policy show readwrite` prints an example"
        }
        "KMS.NotFoundException" | "KMS.AlreadyExistsException" => {
            "run `adminctl kms status` to see all keys"
        }
        "ExpiredToken" => "request new temporary credentials, or unset HOLDFAST_SESSION_TOKEN",
        "RequestTimeTooSkewed" => "synchronize this machine's clock with NTP",
        "NoSuchBucket" | "NoSuchKey" | "NoSuchVersion" => {
            "check the bucket name and the object key"
        }
        "BucketAlreadyExists" | "InvalidBucketName" => "choose another bucket name",
        "InvalidArgument" => "check the arguments; --help describes them",
        "XMinioAdminRemoteTargetNotFoundError" => "run `adminctl replicate list` to see them all",
        "InvalidRequest" | "InvalidDestination" => "fix that and run the command again",
        "NotImplemented" => {
            "use a node that has drives and runs the same Holdfast version as adminctl"
        }
        _ => "fix that and retry; the node's log (`journalctl -u holdfast`) may say more",
    }
}

/// A node's endpoint, and the credentials that sign requests to it.
pub(crate) struct Client {
    host: AdminHost,
    endpoint: String,
    signer: S3Endpoint,
    http: HttpClient,
    ca: Option<PathBuf>,
    /// The time limit for a response.
    timeout: Duration,
}

impl Client {
    pub(crate) fn new(
        host: AdminHost,
        endpoint: &str,
        ca: Option<&Path>,
        user: String,
        password: String,
    ) -> Result<Self, ClientError> {
        let keys =
            sign::Credentials { access_key: user, secret_key: password, region: REGION.to_owned() };
        let (http, signer) = open_transport(&host, endpoint, ca, keys, ServerRole::Destination)?;
        let ca = ca.map(Path::to_owned);
        let timeout = Duration::from_secs(RESPONSE_SECONDS_MAX);
        Ok(Self { host, endpoint: endpoint.to_owned(), signer, http, ca, timeout })
    }

    /// An S3 client for the same node. It has its own connections, so that it never takes the
    /// connection on which a ticket was fetched.
    pub(crate) fn s3(&self) -> Result<PooledClient, ClientError> {
        let Self { http, signer, .. } = self.at(&self.endpoint)?;
        Ok(PooledClient::new(http, signer, ServerRole::Destination))
    }

    /// Sets the time limit for responses.
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the session token of temporary credentials. An empty token counts as none.
    pub(crate) fn with_session_token(mut self, token: Option<String>) -> Self {
        self.signer.session_token = token.filter(|token| !token.is_empty());
        self
    }

    /// The client's keys, or `None` if they are temporary credentials.
    pub(crate) fn permanent_keys(&self) -> Option<&sign::Credentials> {
        self.signer.session_token.is_none().then_some(&self.signer.credentials)
    }

    pub(crate) fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// A PEM file, or a node's certificates directory.
    pub(crate) fn ca(&self) -> Option<&Path> {
        self.ca.as_deref()
    }

    /// Redacts the client's secret key in `text`.
    pub(crate) fn without_secret(&self, text: &str) -> String {
        text.replace(&self.signer.credentials.secret_key, "[secret]")
    }

    /// A client for `endpoint` with the same credentials and CA, and the default time limit.
    pub(crate) fn at(&self, endpoint: &str) -> Result<Self, ClientError> {
        let keys = self.signer.credentials.clone();
        let ca = self.ca.as_deref();
        let client = Self::new(self.host.clone(), endpoint, ca, keys.access_key, keys.secret_key)?;
        Ok(client.with_session_token(self.signer.session_token.clone()))
    }

    /// Sends a GET request for a path outside the admin API, and returns the response's body.
    pub(crate) async fn get(
        &self,
        path: &str,
        query: QueryPairs<'_>,
    ) -> Result<Bytes, ClientError> {
        self.within_timeout(self.exchange(Method::GET, path, query, Bytes::new())).await
    }

    /// Sends a PUT request of the S3 API, without a body.
    pub(crate) async fn put(&self, path: &str) -> Result<(), ClientError> {
        self.within_timeout(self.exchange(Method::PUT, path, &[], Bytes::new())).await.map(drop)
    }

    /// Calls a route whose request has no body, and parses the response.
    pub(crate) async fn call<R: BodyFormat>(
        &self,
        route: &ApiRoute<R>,
        query: QueryPairs<'_>,
    ) -> Result<R::Value, ClientError> {
        self.fetch(route, query, &()).await?.parse()
    }

    /// Calls a route with this body, and returns the response as the node sent it.
    pub(crate) async fn fetch<R, Q: RequestFormat>(
        &self,
        route: &ApiRoute<R, Q>,
        query: QueryPairs<'_>,
        body: &Q::Value,
    ) -> Result<NodeResponse<R>, ClientError> {
        let bytes = match route.address() {
            (Method::GET, path) => self.get(&path, query).await?,
            (_, path) => self.post(&path, query, Q::encode(body)).await?,
        };
        Ok(NodeResponse { bytes, format: PhantomData })
    }

    /// Calls a route whose response is an endless stream, and returns that stream. The time limit
    /// does not apply to reading it.
    pub(crate) async fn follow<T>(
        &self,
        route: &ApiRoute<JsonLines<T>>,
        query: QueryPairs<'_>,
    ) -> Result<Incoming, ClientError> {
        let (method, path) = route.address();
        Ok(self.within_timeout(self.send(method, &path, query, Bytes::new())).await?.body)
    }

    /// Sends a POST request with a ticket. It retries with a new ticket if the node reports a stale
    /// one.
    async fn post(
        &self,
        path: &str,
        query: QueryPairs<'_>,
        body: Bytes,
    ) -> Result<Bytes, ClientError> {
        for _ in 0..TICKETS_MAX {
            match self.within_timeout(self.with_ticket(path, query, body.clone())).await {
                Err(ClientError::Refused { code, .. }) if code == "StaleTicket" => {}
                outcome => return outcome,
            }
        }
        Err(self.unreachable(
            "each request is routed to a different node; use one node's own address instead of \
             the load balancer",
        ))
    }

    /// Makes one attempt: fetches a ticket, and sends the request with it.
    async fn with_ticket(
        &self,
        path: &str,
        query: QueryPairs<'_>,
        body: Bytes,
    ) -> Result<Bytes, ClientError> {
        let (method, issuer) = routes::TICKET.address();
        let issued = self.exchange(method, &issuer, &[], Bytes::new()).await?;
        let ticket = serde_json::from_slice::<TicketView>(&issued)?.ticket;
        let mut query: Vec<_> = query.iter().copied().chain([("ticket", &*ticket)]).collect();
        query.sort_unstable();
        self.exchange(Method::POST, path, &query, body).await
    }

    async fn within_timeout<T>(
        &self,
        exchange: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let late = |_| self.unreachable(format!("no response within {:?}", self.timeout));
        tokio::time::timeout(self.timeout, exchange).await.map_err(late)?
    }

    fn unreachable(&self, detail: impl ToString) -> ClientError {
        ClientError::Unreachable { endpoint: self.endpoint.clone(), detail: detail.to_string() }
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        query: QueryPairs<'_>,
        body: Bytes,
    ) -> Result<Bytes, ClientError> {
        let response = self.send(method, path, query, body).await?;
        response.bytes(RESPONSE_BYTES_MAX).await.map_err(|error| self.unreachable(error))
    }

    /// Sends a request, and returns the response if it has status 200.
    async fn send(
        &self,
        method: Method,
        path: &str,
        query: QueryPairs<'_>,
        body: Bytes,
    ) -> Result<HttpResponse, ClientError> {
        let request = self
            .signer
            .signed(&method, (path, query), &[], &sign::sha256_hex(&body))
            .body(body)
            .map_err(|error| ClientError::InvalidResponse { detail: error.to_string() })?;
        let response = match method {
            Method::GET => self.http.send(request).await,
            _ => self.http.send_once(request).await,
        };
        let response = response.map_err(|error| self.unreachable(error))?;
        let status = response.status;
        if status == StatusCode::OK {
            return Ok(response);
        }
        let body = response.bytes(RESPONSE_BYTES_MAX).await;
        Err(refusal(status, &body.map_err(|error| self.unreachable(error))?))
    }
}

/// The body of a successful response, which should have the format `R`.
pub(crate) struct NodeResponse<R> {
    pub(crate) bytes: Bytes,
    format: PhantomData<fn() -> R>,
}

impl<R: BodyFormat> NodeResponse<R> {
    pub(crate) fn parse(&self) -> Result<R::Value, ClientError> {
        Ok(R::decode(&self.bytes)?)
    }

    /// Formats the response as text or as JSON. The JSON has exactly the fields that the node sent,
    /// whatever its version.
    pub(crate) fn show(
        &self,
        json: bool,
        text: impl FnOnce(&R::Value) -> String,
    ) -> Result<String, ClientError> {
        if json {
            return Ok(format!("{:#}", serde_json::from_slice::<serde_json::Value>(&self.bytes)?));
        }
        Ok(text(&self.parse()?))
    }
}

fn refusal(status: StatusCode, body: &[u8]) -> ClientError {
    let document = ErrorDocument::read(status, body);
    ClientError::Refused { cause: document.cause(), code: document.code, message: document.message }
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::ClusterView;

    use super::*;

    #[test]
    fn endpoints() {
        let client = |endpoint: &str| {
            Client::new(AdminHost::real(), endpoint, None, "u".to_owned(), "p".to_owned())
        };
        assert_eq!(client("http://node:9000/").unwrap().signer.url(), "http://node:9000");
        assert_eq!(client("http://[::1]").unwrap().signer.url(), "http://[::1]");
        for bad in [
            "node:9000",
            "ftp://node:9000",
            "http://node/bucket",
            "http://",
            "",
            "http://node:90000",
        ] {
            assert!(client(bad).is_err(), "{bad}");
        }
    }

    /// Goal: JSON keeps fields that this version does not know, and tables ignore them.
    #[test]
    fn unknown_fields_pass() {
        let bytes = Bytes::from_static(br#"{"cluster":"c","weather":"fine","drives":[]}"#);
        let response = NodeResponse::<AsJson<ClusterView>> { bytes, format: PhantomData };
        assert!(response.show(true, |_| unreachable!()).unwrap().contains("weather"));
        assert_eq!(response.show(false, |view| view.cluster.clone()).unwrap(), "c");
    }

    #[test]
    fn refusals_say_what_the_server_said() {
        let xml = b"<Error><Code>NoSuchKey</Code><Message>key does not exist</Message></Error>";
        let text = refusal(StatusCode::NOT_FOUND, xml).to_string();
        assert_eq!(text, "the node returned NoSuchKey: key does not exist");
        let xml = b"<Message>zzz is no drive&apos;s id &amp;lt; &lt;</Message>";
        let text = refusal(StatusCode::BAD_REQUEST, xml).to_string();
        assert_eq!(text, "the node returned 400: zzz is no drive's id &lt; <");
        let text = refusal(StatusCode::BAD_GATEWAY, b"<html>").to_string();
        assert_eq!(text, "the node returned 502: 502 Bad Gateway");
    }
}
