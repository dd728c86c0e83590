//! Signed requests, each on a connection of its own. An order is sent with a ticket.

pub(crate) mod pool;

use std::{
    future::Future,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use holdfast_sigv4::{date, sign};
use holdfast_tls::{HTTP_1, TlsError, peer::explain, roots};
use holdfast_types::view::TicketView;
use http::{Method, Request, Response, StatusCode, Uri, header, request};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    body::{Body, Incoming},
    client::conn::http1,
};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, de::DeserializeOwned};
use time::OffsetDateTime;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

/// A node that has not answered after this time is not going to.
const ANSWER_SECONDS_MAX: u64 = 30;

/// The longest response. A cluster of 1,000 drives is described in under a megabyte.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Each entry of an object's user metadata is a header, and 2 KiB allow some hundreds.
const HEADERS_MAX: usize = 1024;

/// Holdfast accepts any region, because it is only part of what is signed.
pub(crate) const REGION: &str = "us-east-1";

/// Gives a ticket for one order.
const TICKET_PATH: &str = "/_admin/v1/ticket";

/// The most tries of an order. A balancer may take it to another node than its ticket, which refuses it.
const TICKETS_MAX: usize = 16;

/// Why there is no answer to print.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("no credentials")]
    NoCredentials,
    #[error("endpoint {endpoint} is not of the form http://HOST:PORT or https://HOST:PORT")]
    BadEndpoint { endpoint: String },
    #[error("cannot reach {endpoint}: {detail}")]
    Unreachable { endpoint: String, detail: String },
    #[error("the node returned {code}: {message}")]
    Refused { code: String, message: String },
    #[error("{0}")]
    Authorities(#[from] TlsError),
    #[error("the response is not a valid Holdfast response: {detail}")]
    Strange { detail: String },
    #[error("{0}")]
    Unknown(String),
    /// Of users and what belongs to them; the field is how the command calls it.
    #[error("there is no {0} {1}")]
    Missing(&'static str, String),
    #[error("{0}")]
    Forgotten(String),
    #[error("{0}")]
    Wrong(String),
    #[error("nothing was changed, because {0}")]
    KeyInUse(String),
    #[error("cannot raise the cluster level:\n{0}")]
    LevelBlocked(String),
    #[error("nothing was changed, because the command was not confirmed")]
    NotConfirmed,
    #[error("cannot write {path}: {detail}")]
    NotWritten { path: String, detail: String },
    #[error("cannot write the output: {0}")]
    Output(#[from] std::io::Error),
    /// The report of a command that did only part of its work. It is printed like any other.
    #[error("{0}")]
    PartlyDone(String),
    #[error("the command failed on every node:\n{0}")]
    Nobody(String),
    #[error("the command failed on some nodes:\n{0}")]
    Some(String),
    #[error("{0}")]
    Import(String),
    /// The source of an import does not accept the credentials.
    #[error("{0}")]
    SourceCredentials(String),
}

/// What a node answers is JSON by agreement.
impl From<serde_json::Error> for ClientError {
    fn from(error: serde_json::Error) -> Self {
        Self::Strange { detail: error.to_string() }
    }
}

impl ClientError {
    /// What to do next.
    pub(crate) fn cure(&self) -> &'static str {
        match self {
            Self::NoCredentials => {
                "set HOLDFAST_ROOT_USER and HOLDFAST_ROOT_PASSWORD, or pass --user and \
                 --password. On a node, run adminctl as root, which can read /etc/default/holdfast"
            }
            Self::BadEndpoint { .. } => {
                "pass the address of any node as --endpoint http(s)://HOST:PORT"
            }
            Self::Authorities(_) => "pass the CA certificate (PEM) as --ca FILE",
            Self::Unreachable { .. } => {
                "check that holdfastd is running there (with TLS for https://; --ca sets the CA \
                 certificate), or pass another node as --endpoint"
            }
            Self::Refused { code, .. } => fix_for_code(code),
            Self::Strange { .. } => {
                "check that --endpoint is a node that runs the same Holdfast version as adminctl"
            }
            Self::PartlyDone(_) => "fix the reported problems and run the command again",
            Self::Nobody(_) => "check the logs on these nodes (`journalctl -u holdfast`) and retry",
            Self::Forgotten(_) => {
                "run `adminctl status request` without an ID to list the recorded requests, or \
                 `adminctl status problems` to list current problems"
            }
            Self::KeyInUse(_) => "pass --force to remove the key anyway",
            Self::LevelBlocked(_) => "nothing was changed; fix that and run the command again",
            Self::SourceCredentials(_) => "check SOURCE_ACCESS_KEY and SOURCE_SECRET_KEY",
            Self::Import(_) => "fix that and run the command again; nothing is copied twice",
            Self::NotConfirmed => "pass --yes to confirm",
            Self::Wrong(_) => "see --help for the expected arguments",
            Self::NotWritten { .. } => "choose another file with --out FILE",
            Self::Output(_) => "redirect the output to a file system with free space",
            Self::Some(_) => "run the command again when all nodes are online",
            Self::Missing("user", _) => "run `adminctl user list` to see all users",
            Self::Missing("group", _) => "run `adminctl group list` to see all groups",
            Self::Missing("policy", _) => "run `adminctl policy list` to see all policies",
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
        "RequestTimeTooSkewed" => "synchronize this machine's clock with NTP",
        "NoSuchBucket" | "NoSuchKey" | "NoSuchVersion" => {
            "check the bucket name and the object key"
        }
        "InvalidArgument" => "check the arguments; --help describes them",
        "InvalidRequest" => "fix that and run the command again",
        "NotImplemented" => {
            "use a node that has drives and runs the same Holdfast version as adminctl"
        }
        _ => "fix that and retry; the node's log (`journalctl -u holdfast`) may say more",
    }
}

type HttpSender = http1::SendRequest<Full<Bytes>>;

/// The endpoint, and the keys that requests are signed with.
pub(crate) struct Client {
    endpoint: String,
    host: String,
    address: String,
    user: String,
    password: String,
    tls: Option<TlsConnector>,
    ca: Option<PathBuf>,
    /// How long an answer may take.
    timeout: Duration,
}

impl Client {
    pub(crate) fn new(
        endpoint: &str,
        ca: Option<&Path>,
        user: String,
        password: String,
    ) -> Result<Self, ClientError> {
        let bad = || ClientError::BadEndpoint { endpoint: endpoint.to_owned() };
        let uri: Uri = endpoint.trim_end_matches('/').parse().map_err(|_| bad())?;
        let default_port = match uri.scheme_str() {
            Some("http") => 80,
            Some("https") => 443,
            _ => return Err(bad()),
        };
        let bare = matches!(uri.path(), "" | "/");
        let authority = uri.authority().filter(|_| bare).ok_or_else(bad)?;
        let host = authority.as_str().to_owned();
        let address = match authority.port() {
            Some(_) => host.clone(),
            None => format!("{host}:{default_port}"),
        };
        let tls = match default_port {
            443 => Some(TlsConnector::from(match ca.filter(|ca| ca.is_dir()) {
                Some(dir) => roots::client_config_of_node(dir, &[HTTP_1])?,
                None => roots::client_config(ca, &[HTTP_1])?,
            })),
            _ => None,
        };
        let ca = ca.map(Path::to_owned);
        let (endpoint, timeout) = (endpoint.to_owned(), Duration::from_secs(ANSWER_SECONDS_MAX));
        Ok(Self { endpoint, host, address, user, password, tls, ca, timeout })
    }

    /// This client, for answers that take up to `timeout`.
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Its endpoint.
    pub(crate) fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// A text without the secret that requests are signed with.
    pub(crate) fn without_secret(&self, text: &str) -> String {
        text.replace(&self.password, "[secret]")
    }

    /// As this client, for another endpoint.
    pub(crate) fn at(&self, endpoint: &str) -> Result<Self, ClientError> {
        let (user, password) = (self.user.clone(), self.password.clone());
        Self::new(endpoint, self.ca.as_deref(), user, password)
    }

    /// The body of a successful response.
    pub(crate) async fn get(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Bytes, ClientError> {
        let asking = async {
            let mut connection = self.connect().await?;
            self.exchange(&mut connection, Method::GET, path, query, Bytes::new()).await
        };
        let (status, body) = self.bounded(asking).await?;
        if status == StatusCode::OK { Ok(body) } else { Err(refusal(status, &body)) }
    }

    /// The view at a path.
    pub(crate) async fn view<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        Ok(serde_json::from_slice(&self.get(path, &[]).await?)?)
    }

    /// The body of a successful response that goes on for as long as both sides are there.
    pub(crate) async fn follow(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Incoming, ClientError> {
        let asking = async {
            let mut connection = self.connect().await?;
            let answer = self.send(&mut connection, Method::GET, path, query, Bytes::new()).await?;
            if answer.status() == StatusCode::OK {
                return Ok(answer.into_body());
            }
            let (status, body) = self.whole(answer).await?;
            Err(refusal(status, &body))
        };
        self.bounded(asking).await
    }

    /// Sends an order to the node, and returns its line of text.
    pub(crate) async fn post(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<String, ClientError> {
        let answer = self.order(path, query, Bytes::new()).await?;
        Ok(String::from_utf8_lossy(&answer).into_owned())
    }

    /// Sends an order with a body, and returns that of the answer.
    pub(crate) async fn order(
        &self,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Bytes, ClientError> {
        for _ in 0..TICKETS_MAX {
            let sending = self.with_ticket(path, query, body.clone());
            let (status, answer) = self.bounded(sending).await?;
            if status == StatusCode::OK {
                return Ok(answer);
            }
            match refusal(status, &answer) {
                ClientError::Refused { code, .. } if code == "StaleTicket" => {}
                refused => return Err(refused),
            }
        }
        Err(self.unreachable(
            "each request is routed to a different node; use one node's own address instead of \
             the load balancer",
        ))
    }

    /// Sends an order with a ticket, so that nobody can send a captured one again.
    async fn with_ticket(
        &self,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), ClientError> {
        let mut connection = self.connect().await?;
        let asked = self.exchange(&mut connection, Method::GET, TICKET_PATH, &[], Bytes::new());
        let (status, answer) = asked.await?;
        let ticket = match status {
            StatusCode::OK => Some(ticket_in(&answer)?),
            // The node's release knows no tickets.
            StatusCode::NOT_IMPLEMENTED => None,
            _ => return Ok((status, answer)),
        };
        let ticket = ticket.as_deref().map(|ticket| ("ticket", ticket));
        let mut query: Vec<_> = query.iter().copied().chain(ticket).collect();
        query.sort_unstable();
        self.exchange(&mut connection, Method::POST, path, &query, body).await
    }

    async fn bounded<T>(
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
        connection: &mut HttpSender,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), ClientError> {
        self.whole(self.send(connection, method, path, query, body).await?).await
    }

    async fn whole(&self, answer: Response<Incoming>) -> Result<(StatusCode, Bytes), ClientError> {
        let status = answer.status();
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
        let body = body.map_err(|error| self.unreachable(error))?;
        Ok((status, body.to_bytes()))
    }

    async fn send(
        &self,
        connection: &mut HttpSender,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Response<Incoming>, ClientError> {
        let request = self
            .signed(REGION, &method, (path, query), &[], &sign::sha256_hex(&body))
            .body(Full::new(body))
            .map_err(|error| ClientError::Strange { detail: error.to_string() })?;
        connection.ready().await.map_err(|error| self.unreachable(error))?;
        connection.send_request(request).await.map_err(|error| self.unreachable(error))
    }

    /// The head of a request. `path` is escaped, and the names of `headers` are in lower case.
    fn signed(
        &self,
        region: &str,
        method: &Method,
        (path, query): (&str, &[(&str, &str)]),
        headers: &[(&str, &str)],
        payload_hash: &str,
    ) -> request::Builder {
        let query = sign::canonical_query(query);
        let date = date::text(OffsetDateTime::now_utc().unix_timestamp());
        let credentials = sign::Credentials {
            access_key: self.user.clone(),
            secret_key: self.password.clone(),
            region: region.to_owned(),
        };
        let own =
            [("host", &*self.host), ("x-amz-content-sha256", payload_hash), ("x-amz-date", &*date)];
        let headers = [&own[..], headers].concat();
        // Values are signed with single spaces, and sent as they are.
        let fold = |value: &str| value.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
        let folded: Vec<_> = headers.iter().map(|(name, value)| (*name, fold(value))).collect();
        let folded: Vec<_> = folded.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let authorization = credentials.authorization(&sign::Request {
            method: method.as_str(),
            path,
            query: &query,
            headers: &folded,
            payload_hash,
            date: &date,
        });
        let target = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
        let request = Request::builder()
            .method(method)
            .uri(target)
            .header(header::AUTHORIZATION, authorization);
        headers
            .iter()
            .fold(request, |request, (name, value)| request.header(*name, value.as_bytes()))
    }

    async fn connect<B>(&self) -> Result<http1::SendRequest<B>, ClientError>
    where
        B: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
    {
        let stream = TcpStream::connect(&self.address).await.map_err(|e| self.unreachable(e))?;
        stream.set_nodelay(true).map_err(|error| self.unreachable(error))?;
        let Some(tls) = &self.tls else { return self.talk(stream).await };
        let name = roots::server_name(&self.host)?;
        let stream = tls
            .connect(name, stream)
            .await
            .map_err(|error| self.unreachable(explain(&error, &self.endpoint, "the --ca file")))?;
        self.talk(stream).await
    }

    async fn talk<S, B>(&self, stream: S) -> Result<http1::SendRequest<B>, ClientError>
    where
        B: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let handshake =
            http1::Builder::new().max_headers(HEADERS_MAX).handshake(TokioIo::new(stream)).await;
        let (sender, connection) = handshake.map_err(|error| self.unreachable(error))?;
        tokio::spawn(connection);
        Ok(sender)
    }
}

/// The documents of an answer, one a line. A node that has none says why, as `node` and `error`.
pub(crate) fn documents<T: DeserializeOwned>(answer: &[u8]) -> Result<Vec<T>, ClientError> {
    let lines = answer.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    lines.map(|line| Ok(serde_json::from_slice(line)?)).collect()
}

fn ticket_in(body: &[u8]) -> Result<String, ClientError> {
    Ok(serde_json::from_slice::<TicketView>(body)?.ticket)
}

/// An error of MinIO's administration, which adminctl's calls about users share.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct JsonError {
    code: String,
    message: String,
}

/// S3's error XML has code and message; anything else has at least a status.
fn refusal(status: StatusCode, body: &[u8]) -> ClientError {
    if let Ok(JsonError { code, message }) = serde_json::from_slice(body) {
        return ClientError::Refused { code, message };
    }
    let text = String::from_utf8_lossy(body);
    let tag = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        Some(unescape(rest.split_once("</")?.0))
    };
    ClientError::Refused {
        code: tag("Code").unwrap_or_else(|| status.as_u16().to_string()),
        // S3's message says less than the server's detail.
        message: tag("Detail").or_else(|| tag("Message")).unwrap_or_else(|| status.to_string()),
    }
}

/// Replaces the entities that S3's responses have in their text.
fn unescape(text: &str) -> String {
    let entities =
        [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&#39;", "'")];
    let text = entities.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    text.replace("&amp;", "&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints() {
        let client = |endpoint: &str| Client::new(endpoint, None, "u".to_owned(), "p".to_owned());
        assert_eq!(client("http://node:9000/").unwrap().address, "node:9000");
        assert_eq!(client("http://[::1]").unwrap().address, "[::1]:80");
        for bad in ["node:9000", "ftp://node:9000", "http://node/bucket", "http://", ""] {
            assert!(client(bad).is_err(), "{bad}");
        }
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
